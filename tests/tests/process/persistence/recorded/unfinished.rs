//! Operations that a crash has interrupted: finds them in data folders, and kills nodes at such a moment.
//!
//! A released binary has no hooks. So it repeats the operation, and is suspended again and again until its files match.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use scatterhoard_replication::copy::{
    Content, FileReader, InspectedFile, Inspection, SystemDisk, inspect,
};
use scatterhoard_ring::{Database, GroupId, PartitionId, Slot};
use scatterhoard_store::{MoveDecision, SnapshotInstall, Store};
use scatterhoard_tests::process::resp::Connection;
use scatterhoard_tests::process::{StopGuard, hoard_path, sleep_for, tool};

use crate::persistence::{End, Stored, TIMEOUT};

/// Maximum number of looks at the files for one recording, and the pause while there is nothing to see.
const LOOKS_MAX: usize = 10_000;
const LOOK_PAUSE: Duration = Duration::from_millis(3);

#[derive(Clone, Copy)]
pub(super) enum Unfinished {
    /// Two keys are locked in database 0. Database 3 has inserted `decided`, and has not answered for `undecided`.
    Moves,
    /// The parents have their seals, and the controller has logged nothing since the begin.
    SealedReshape,
    /// The map has the children, but the keys of one are only in the files of its parents.
    DecidedReshape,
}

impl Unfinished {
    /// The commands before the operation.
    pub(super) fn writes(self) -> &'static [&'static str] {
        match self {
            Self::Moves => {
                &["RPUSH decided a b", "PEXPIREAT decided 4000000000002", "RPUSH undecided c"]
            }
            Self::SealedReshape | Self::DecidedReshape => &[],
        }
    }

    /// Commands with the effect that the operation must have after a start.
    pub(super) fn outcome(self) -> &'static [&'static str] {
        match self {
            Self::Moves => &["MOVE decided 3"],
            Self::SealedReshape | Self::DecidedReshape => &[],
        }
    }

    /// Writes that a remaining lock or seal would block.
    pub(super) fn probes(self) -> &'static [&'static str] {
        match self {
            Self::Moves => &[
                "RPUSHX decided d",
                "RPUSHX undecided d",
                "SELECT 3",
                "RPUSHX decided e",
                "RPUSHX undecided e",
                "MOVE decided 0",
                "SELECT 0",
                "MOVE undecided 3",
            ],
            // One key in each quarter of the slots.
            Self::SealedReshape | Self::DecidedReshape => {
                &["SET b 1", "SET c 1", "SET d 1", "SET a 1"]
            }
        }
    }

    /// Returns true if a folder shows this state. Those of other nodes may be a step ahead or behind.
    pub(super) fn is_in(self, folders: &[PathBuf]) -> bool {
        folders.iter().any(|path| {
            Folder::read(path).is_some_and(|folder| match self {
                Self::Moves => folder.has_moves(),
                Self::SealedReshape => folder.has_sealed_reshape(),
                Self::DecidedReshape => folder.has_decided_reshape(),
            })
        })
    }

    /// Kills all nodes in this state.
    pub(super) fn kill_during(self, stored: &mut Stored) {
        let nodes = 0..stored.cluster.len();
        let folders = Vec::from_iter(nodes.clone().map(|node| stored.folder(node)));
        let ports = stored.cluster.ports(0);
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let _finish = StopGuard::new(is_over);
            match self {
                Self::Moves => {
                    for key in ["decided", "undecided"] {
                        scope.spawn(move || move_back_and_forth(ports.any_key(), key));
                    }
                }
                Self::SealedReshape | Self::DecidedReshape => {
                    scope.spawn(move || split_and_merge(ports.http(), is_over));
                }
            }
            for _ in 0..LOOKS_MAX {
                // Nodes that are suspended all the time count as slow, and begin no reshape.
                let is_near = matches!(self, Self::Moves)
                    || Folder::read(&folders[0]).is_some_and(|it| it.is_reshaping());
                if !is_near {
                    sleep_for(LOOK_PAUSE);
                    continue;
                }
                nodes.clone().for_each(|node| stored.cluster.pause(node));
                if self.is_in(&folders) {
                    break;
                }
                nodes.clone().for_each(|node| stored.cluster.resume(node));
            }
            stored.end_all(End::Kill);
        });
        assert!(self.is_in(&folders), "the moment was missed; run the test again");
    }
}

/// Returns when the node has ended.
fn move_back_and_forth(addr: SocketAddr, key: &str) {
    let mut connection = Connection::open(addr, TIMEOUT).expect("it listens");
    for to in [b"3", b"0"].into_iter().cycle() {
        let moved = connection.call(&[b"MOVE", key.as_bytes(), to]);
        if moved.and_then(|_| connection.call(&[b"SELECT", to])).is_err() {
            return;
        }
    }
}

fn split_and_merge(http: SocketAddr, is_over: &AtomicBool) {
    for count in ["2", "1"].into_iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
        tool::run(hoard_path(), ["partitions", count, "--wait", "3s", "--http", &http.to_string()]);
    }
}

/// The data folder of a node that does not run.
struct Folder<'a> {
    path: &'a Path,
    inspection: Inspection,
}

impl<'a> Folder<'a> {
    fn read(path: &'a Path) -> Option<Self> {
        let inspection = inspect(&SystemDisk::new(path.to_owned()), &AtomicU64::new(0)).ok()?;
        Some(Self { path, inspection })
    }

    fn has_moves(&self) -> bool {
        let partitions = self.inspection.map.iter().flat_map(|map| map.partitions.keys());
        let stores = Vec::from_iter(partitions.filter_map(|&id| self.store(id)));
        [("decided", Some(MoveDecision::Inserted)), ("undecided", None)].into_iter().all(
            |(key, expected)| {
                let slot = Slot::for_key(key.as_bytes());
                let locks =
                    Vec::from_iter(stores.iter().filter_map(|it| it.move_locks().get(&slot)));
                let [lock] = locks[..] else { return false };
                let last = stores.iter().find_map(|it| it.last_move_decision(slot, Database::ZERO));
                let decision = last.and_then(|(id, decision)| (id >= lock.id).then_some(decision));
                lock.to != Database::ZERO && decision == expected
            },
        )
    }

    fn is_reshaping(&self) -> bool {
        self.inspection.map.iter().any(|map| !map.partitioning.reshapes.is_empty())
            || self.has_decided_reshape()
    }

    fn has_sealed_reshape(&self) -> bool {
        let controller_end =
            self.newest_file(GroupId::Controller).and_then(|it| it.summary.position);
        self.inspection.map.iter().flat_map(|map| &map.partitioning.reshapes).any(|reshape| {
            let is_sealed =
                |&id| self.store(id).is_some_and(|it| it.seal() == Some(reshape.attempt));
            controller_end.is_some_and(|end| end.index == reshape.attempt.index)
                && reshape.parents.iter().all(is_sealed)
        })
    }

    fn has_decided_reshape(&self) -> bool {
        let mut children =
            self.inspection.map.iter().flat_map(|map| map.partitioning.origins.keys());
        children.any(|&id| {
            self.newest_file(GroupId::Partition(id)).is_none_or(|it| it.header.base.is_some())
        })
    }

    fn newest_file(&self, group: GroupId) -> Option<&InspectedFile> {
        self.inspection.files.values().rfind(|file| file.header.group == group)
    }

    /// The state at the end of the newest file. `None` if that continues other files.
    fn store(&self, id: PartitionId) -> Option<Store> {
        let file =
            self.newest_file(GroupId::Partition(id)).filter(|it| it.header.base.is_none())?;
        let header = &file.header;
        let mut store = Store::new(header.slots, header.hash_seed, header.value_bytes_max as usize);
        let mut install = SnapshotInstall::default();
        let reader = FileReader::open(File::open(self.path.join(&file.name)).ok()?).ok()?;
        let (_, error) = reader.read(0, &mut |content| {
            let is_valid = match content {
                Content::Piece(index, piece) => {
                    store.install_piece(&mut install, index.max(1), piece).is_ok()
                }
                Content::SnapshotEntry(index, entry) => {
                    store.install_entry(&mut install, index, entry).is_ok()
                }
                Content::SnapshotEnd(index) => {
                    store.finish_install(std::mem::take(&mut install), index);
                    true
                }
                Content::Entry(index, entry) => store.apply(index, entry, None).is_ok(),
            };
            assert!(is_valid, "{}", file.name);
            Ok(())
        });
        error.is_none().then_some(store)
    }
}
