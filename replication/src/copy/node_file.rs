//! The two small files of a data folder: `node` describes the folder, and `map` has the newest cluster map.
//!
//! Each is replaced as a whole. It has its content twice, each time as a [file](super::format) with one batch, so that
//! damage in one place loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Read};
use std::path::PathBuf;

use bytes::Bytes;
use scatterhoard_ring::codec::Versioned;
use scatterhoard_ring::{Generation, NodeId};
use serde::{Deserialize, Serialize};

use super::format::{FileHeader, FormatError, file_with_records};
use super::reader::Batches;
use super::{Disk, Folder};

pub(super) const NODE_FILE: &str = "node";
pub(super) const MAP_FILE: &str = "map";
/// The end of the name of a file that is not complete yet.
pub(super) const NEW_SUFFIX: &str = ".new";

/// A failure of a file or folder.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct FileError {
    /// The file or folder.
    pub path: PathBuf,
    /// The cause, and the way out if one is known.
    pub problem: String,
}

impl FileError {
    /// A failure of a file in this folder.
    pub fn new(disk: &dyn Disk, name: &str, problem: impl Display) -> Self {
        Self { path: disk.path(name), problem: problem.to_string() }
    }

    pub(super) fn io(disk: &dyn Disk, name: &str, error: &io::Error) -> Self {
        use io::ErrorKind::*;
        let advice = match error.kind() {
            StorageFull | QuotaExceeded => "free some space, or enlarge the disk",
            FileTooLarge => "raise the limit for the size of files",
            ReadOnlyFilesystem => "mount it writable, or choose another --data-dir",
            PermissionDenied => {
                "give the user of this process access, or choose another --data-dir"
            }
            NotFound | NotADirectory | AlreadyExists => {
                "check the path, and that its disk is mounted"
            }
            _ => "check the disk",
        };
        Self::new(disk, name, format_args!("{error}; {advice}"))
    }
}

/// The nodes that may have created a generation of the controller with the promise of this folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedPromises {
    /// The generation.
    pub generation: Generation,
    /// Each of them, with the members whose folder it had.
    pub candidates: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

/// The content of the file `node`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NodeFile {
    /// The processes that have used the folder, oldest first.
    pub(super) processes: Vec<NodeId>,
    /// No partition on this node has used a later time.
    pub(super) time_ceiling_ms: u64,
    pub(super) promises: SavedPromises,
    /// The data files by number, each with a length that is durable. So a file that is absent or shorter is noticed.
    pub(super) files: BTreeMap<u64, (FileHeader, u64)>,
}

impl Versioned for NodeFile {}

/// Replaces a small file durably.
pub(super) fn write(folder: &Folder, name: &str, content: &[u8]) -> io::Result<()> {
    let disk = &folder.disk;
    let half = file_with_records(content);
    let new = format!("{name}{NEW_SUFFIX}");
    let file = disk.create(&new)?;
    file.append(&half.repeat(2))?;
    folder.changes.record_progress();
    file.sync()?;
    folder.changes.record_progress();
    disk.rename(&new, name)?;
    disk.sync_folder()
}

/// The content of a small file, and true if one of its halves is damaged.
pub(super) fn read(disk: &dyn Disk, name: &str) -> Result<(Bytes, bool), FormatError> {
    let mut bytes = Vec::new();
    disk.open(name)?.read_to_end(&mut bytes)?;
    let content = |start: usize| Batches::open(&bytes[start..])?.next();
    match (content(0), content(bytes.len() / 2)) {
        (Ok(content), second) => Ok((content, second.is_err())),
        (Err(error), second) => second.map(|content| (content, true)).map_err(|_| error),
    }
}
