//! Writes a large file without stalling its disk, which a node on this machine may share.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};

/// One sync of gigabytes would delay those of a node for so long that it rejects writes.
const UNSYNCED_BYTES_MAX: u64 = 8 << 20;

/// Appends bytes, and syncs the file at intervals. The caller syncs the rest.
pub(crate) fn append(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    file.write_all(bytes)?;
    let has_passed_limit = file.stream_position()? % UNSYNCED_BYTES_MAX < bytes.len() as u64;
    if has_passed_limit { file.sync_data() } else { Ok(()) }
}
