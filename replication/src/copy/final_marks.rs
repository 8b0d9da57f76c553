//! The small file `final`: the data files that have all of a replica that has retired, or whose node has stopped cleanly.
//!
//! A mark names one state of one file, so it stays true whatever happens later. Its loss only makes a recovery wait for
//! more nodes.
//!
//! From cluster version 5 on, it also has the members that have stopped cleanly, since they may have no data file yet.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::Arc;

use scatterhoard_ring::codec::{Versioned, decode, encode};
use scatterhoard_ring::{Feature, NodeId};
use serde::{Deserialize, Serialize};

use super::{DataFile, FileError, Folder, node_file};

pub(super) const FINAL_FILE: &str = "final";

/// The number in the mark of a clean stop. Those of files begin at 1.
const NO_FILE: u64 = 0;

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Mark {
    /// The process that has written the file. Another one may use its number again.
    node: NodeId,
    file: u64,
    bytes: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Marks(BTreeSet<Mark>);

impl Versioned for Marks {}

fn mark_of(file: &DataFile) -> Mark {
    Mark { node: file.header.node, file: file.number, bytes: file.bytes() }
}

impl Folder {
    /// The processes of this folder that are known to have stopped cleanly.
    pub fn stopped_processes(&self) -> BTreeSet<NodeId> {
        self.stopped.lock().clone()
    }

    /// Saves which files are final, if the cluster version of the saved map has that.
    ///
    /// # Errors
    /// The next start treats these files like those of a crash.
    pub(crate) async fn save_final_marks(self: &Arc<Self>) -> Result<(), FileError> {
        self.change(Self::write_final_marks).await
    }

    pub(super) fn write_final_marks(&self) -> Result<(), FileError> {
        let _only_writer = self.saved.lock();
        let map = self.map().filter(|map| map.versions.allows(Feature::Retiring));
        let Some(files) = self.copies(map.as_deref()) else { return Ok(()) };
        let mut marks =
            Marks(files.iter().filter(|it| it.is_final()).map(|it| mark_of(it)).collect());
        if let Some(map) = map.filter(|map| map.versions.allows(Feature::Ancestry)) {
            let members =
                self.stopped_processes().into_iter().filter(|it| map.members.contains_key(it));
            marks.0.extend(members.map(|node| Mark { node, file: NO_FILE, bytes: 0 }));
        }
        let written = match marks.0.is_empty() {
            true => self.disk.remove(FINAL_FILE).or_else(|error| match error.kind() {
                ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            }),
            false => node_file::write(self, FINAL_FILE, &encode(&marks)),
        };
        self.named(FINAL_FILE, written)
    }

    /// Blocks.
    pub(super) fn read_final_marks<'a>(&self, files: impl Iterator<Item = &'a Arc<DataFile>>) {
        let content = node_file::read(&*self.disk, FINAL_FILE).ok();
        let Marks(marks) = content.and_then(|(bytes, _)| decode(&bytes).ok()).unwrap_or_default();
        self.stopped.lock().extend(marks.iter().filter(|it| it.file == NO_FILE).map(|it| it.node));
        files.filter(|it| marks.contains(&mark_of(it))).for_each(|it| it.set_final());
    }
}
