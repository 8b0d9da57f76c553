//! A file that gets its name only when it is complete.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::PathBuf;

use super::{at, sync_parent};
use crate::storage::FileError;

/// One sync of gigabytes would delay those of the data files for so long that the node rejects writes.
const UNSYNCED_BYTES_MAX: usize = 8 << 20;

/// A temporary file beside its target. It is removed when it is dropped.
pub(crate) struct NewFile {
    file: File,
    pub(super) temporary: PathBuf,
    pub(super) target: PathBuf,
    unsynced_bytes: usize,
}

impl NewFile {
    /// The file gets the permissions of the one that it replaces, so that the same backup jobs can read it.
    pub(super) fn create(target: PathBuf, temporary_name: &str) -> Result<Self, FileError> {
        let temporary = target.with_file_name(temporary_name);
        let _usually_absent = fs::remove_file(&temporary);
        let file = File::create_new(&temporary).map_err(at(&target))?;
        let this = Self { file, temporary, target, unsynced_bytes: 0 };
        if let Ok(replaced) = fs::metadata(&this.target) {
            this.file.set_permissions(replaced.permissions()).map_err(at(&this.target))?;
        }
        Ok(this)
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        self.file.write_all(bytes).map_err(at(&self.target))?;
        self.unsynced_bytes += bytes.len();
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.unsynced_bytes = 0;
            self.sync()?;
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), FileError> {
        self.file.sync_all().map_err(at(&self.target))
    }

    /// Replaces the target. The file must be synced.
    pub(super) fn rename(self) -> Result<(), FileError> {
        fs::rename(&self.temporary, &self.target).map_err(at(&self.target))?;
        sync_parent(&self.target)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        let _renamed = fs::remove_file(&self.temporary);
    }
}
