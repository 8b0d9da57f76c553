//! Directories whose entries survive a power failure: a synchronized file can still be missing in its directory.

use std::fs::DirBuilder;
use std::io;
use std::path::Path;

/// Returns the directory that contains a path.
pub(crate) fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Synchronizes the entry of a new file or directory to the disk.
pub(crate) fn sync_entry(path: &Path) -> io::Result<()> {
    // Other systems cannot open a directory as a file.
    if cfg!(unix) { std::fs::File::open(parent(path))?.sync_all() } else { Ok(()) }
}

/// Creates a directory and its missing parents, and synchronizes their entries.
pub(crate) fn create(builder: &mut DirBuilder, directory: &Path) -> io::Result<()> {
    let is_missing = |path: &&Path| !path.as_os_str().is_empty() && !path.exists();
    let missing: Vec<_> = directory.ancestors().take_while(is_missing).collect();
    builder.recursive(true).create(directory)?;
    missing.into_iter().try_for_each(sync_entry)
}
