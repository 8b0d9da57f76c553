//! The start of a process on a full disk. It serves reads from its files, and acknowledges no write until the start is
//! *recorded*: the file `node` lists the process, and the map with which it has started is saved.
//!
//! While `node` cannot be replaced, the process and its time ceiling are saved in the name of an empty file, a *note*, which
//! needs no space. So the next start still recognizes the folder, and repeats no fencing token.
//!
//! A single node recovers its partitions in memory meanwhile. On a disk that works, writes wait for the record.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};

use openraft::EntryPayload;
use parking_lot::Mutex;
use scatterhoard_ring::{Epoch, NodeId};

use super::Folder;
use super::durability::Stage;
use super::node_file::NodeFile;
use super::states::Bootstrap;
use crate::replica::{RaftReplica, position};

/// The process and the time ceiling follow it.
const NOTE_PREFIX: &str = "started-";

pub(super) struct StartRecord {
    pub(super) process: NodeId,
    is_listed: AtomicBool,
    has_failed: AtomicBool,
    /// See [`Folder::require_map`].
    map_epoch: Mutex<Epoch>,
    /// The names of the notes in the folder.
    notes: Mutex<Vec<String>>,
}

fn parse_note(name: &str) -> Option<(NodeId, u64)> {
    let (process, ceiling_ms) = name.strip_prefix(NOTE_PREFIX)?.split_once('-')?;
    Some((NodeId::new(process.parse().ok()?), ceiling_ms.parse().ok()?))
}

impl StartRecord {
    /// Adds the content of the notes among these names to that of the file `node`.
    pub(super) fn new(process: NodeId, names: &BTreeSet<String>, node: &mut NodeFile) -> Self {
        let mut notes = Vec::new();
        for name in names {
            let Some((earlier, ceiling_ms)) = parse_note(name) else { continue };
            if !node.processes.contains(&earlier) {
                node.processes.push(earlier);
            }
            node.time_ceiling_ms = node.time_ceiling_ms.max(ceiling_ms);
            notes.push(name.clone());
        }
        Self {
            process,
            is_listed: false.into(),
            has_failed: false.into(),
            map_epoch: Mutex::default(),
            notes: notes.into(),
        }
    }
}

impl Folder {
    /// Returns true if the folder has this process, and its [first map](Self::require_map).
    pub fn is_start_recorded(&self) -> bool {
        let epoch = *self.start.map_epoch.lock();
        self.start.is_listed.load(Ordering::SeqCst)
            && self.map().is_none_or(|saved| !saved.persistence.is_on() || saved.epoch >= epoch)
    }

    /// Returns true if the start is not recorded, and the disk is full, has failed, or hangs. It then stays true until the record:
    /// scripts no longer wait after a failure, so their writes must be refused.
    pub(super) fn has_start_failed(&self) -> bool {
        if self.is_start_recorded() {
            return false;
        }
        let has_error = self.statistics.lock().last_error.is_some();
        let fails = has_error || self.changes.hangs();
        self.start.has_failed.fetch_or(fails, Ordering::SeqCst) || fails
    }

    /// Makes the map of this epoch, or a later one, a part of the record of the start.
    pub fn require_map(&self, epoch: Epoch) {
        *self.start.map_epoch.lock() = epoch;
    }

    /// Records that the file `node` was replaced.
    pub(super) fn discard_notes(&self) {
        self.start.is_listed.store(true, Ordering::SeqCst);
        let notes = std::mem::take(&mut *self.start.notes.lock());
        notes.into_iter().for_each(|name| self.discard(name));
    }

    /// Replaces the note of this process, if the disk permits even that. Blocks.
    pub(super) fn write_start_note(&self, ceiling_ms: u64) {
        let StartRecord { process, notes, .. } = &self.start;
        let name = format!("{NOTE_PREFIX}{}-{ceiling_ms}", process.number());
        let mut notes = notes.lock();
        if notes.contains(&name) || self.disk.create(&name).is_err() {
            return;
        }
        if self.disk.sync_folder().is_err() {
            return self.discard(name);
        }
        let is_own = |name: &mut String| parse_note(name).is_some_and(|it| it.0 == *process);
        notes.extract_if(.., is_own).for_each(|earlier| self.discard(earlier));
        notes.push(name);
    }
}

impl RaftReplica {
    /// Records that a new start would reach the initial state of this generation from the same files. So it may be read before
    /// the generation has a file. Must precede the bootstrap.
    pub fn record_saved_origin(&self) {
        *self.durability.bootstrap.lock() = Bootstrap::Repeatable;
    }

    /// Lets this sole voter commit its next entries although its disk fails, if they may be lost. Any other entry still
    /// waits for the disk, and so do all that follow it.
    pub async fn commit_despite_disk(&self, may_be_lost: impl Fn(&[u8]) -> bool) -> Infallible {
        let mut index = self.applied_index();
        loop {
            self.log().wait_for_entry_after(index).await;
            if let Some(entry) = self.log().entries_after(index, index + 1, 0).pop() {
                if matches!(&entry.payload, EntryPayload::Normal(it) if may_be_lost(&it.0)) {
                    self.durability.try_sync(Some(entry.log_id)).await;
                    self.log().record_synced(Some(position(entry.log_id)));
                } else {
                    self.durability.wait_for(Some(entry.log_id), Stage::Synced).await;
                }
            }
            index += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_add_their_processes_and_raise_the_time_ceiling() {
        let names = ["started-1-70", "started-2-90", "started-2-80", "started-x-99", "map"];
        let mut node = NodeFile {
            processes: vec![NodeId::new(1)],
            time_ceiling_ms: 75,
            ..NodeFile::default()
        };
        let record = StartRecord::new(NodeId::new(3), &names.map(String::from).into(), &mut node);
        assert_eq!(node.processes, [1, 2].map(NodeId::new));
        assert_eq!((node.time_ceiling_ms, record.notes.lock().len()), (90, 3));
    }
}
