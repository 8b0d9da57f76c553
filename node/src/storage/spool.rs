//! A temporary file without a name, which stays in memory while it is small. All methods block.

use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::PathBuf;

use tempfile::SpooledTempFile;

use super::{Disk as _, DiskSpace, SystemDisk};

/// Size from which the content is in a file, and between two checks of the free space.
const STEP_BYTES: usize = 8 << 20;

/// Twice the reserve below which a disk is nearly full, because its space is measured only now and then.
const RESERVE_BYTES_MAX: u64 = 512 << 20;
const RESERVE_DIVISOR: u64 = 5;

/// The space that files other than data files must leave free, or writes would stop.
pub(crate) fn reserve_bytes(space: DiskSpace) -> u64 {
    RESERVE_BYTES_MAX.min(space.total_bytes / RESERVE_DIVISOR)
}

/// A write fails with [`ErrorKind::StorageFull`] instead of using up the [reserve](reserve_bytes).
pub(crate) struct Spool {
    file: SpooledTempFile,
    folder: Option<PathBuf>,
    unchecked_bytes: usize,
}

impl Spool {
    /// Without a folder, all content stays in memory.
    pub(crate) fn new(folder: Option<PathBuf>) -> Self {
        let file = match &folder {
            Some(folder) => SpooledTempFile::new_in(STEP_BYTES, folder),
            None => SpooledTempFile::new(usize::MAX),
        };
        Self { file, folder, unchecked_bytes: 0 }
    }

    /// An empty one in the same folder.
    pub(super) fn sibling(&self) -> Self {
        Self::new(self.folder.clone())
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.file.write(bytes)?;
        self.unchecked_bytes += count;
        if let Some(folder) = self.folder.as_ref().filter(|_| self.unchecked_bytes > STEP_BYTES) {
            self.unchecked_bytes = 0;
            let space = SystemDisk::new(folder.clone()).space();
            if space.is_ok_and(|it| it.free_bytes < reserve_bytes(it)) {
                return Err(io::Error::new(ErrorKind::StorageFull, "its disk is nearly full"));
            }
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Read for Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Seek for Spool {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}
