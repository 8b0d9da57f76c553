//! Every release starts from the data folders of earlier ones, and upgrades them. `tests/recorded/README.md` explains how
//! to record one.
//!
//! Each [`Recording`] has the data of [`fill`], of [`LATER`] and of [`Unfinished::writes`], which therefore never change.

mod default_folder;
mod earlier_version;
mod metadata;
mod unfinished;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread;

use scatterhoard_ring::Feature;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, hoard_path};

use self::unfinished::Unfinished;
use super::{End, Stored, check, copy_folder, files};
use crate::backup::recorded::{fill, recording_path};
use crate::import::contents::{Server, assert_same};
use crate::release::{RECORDED, Release};
use crate::upgrade::{LATEST, complete_upgrade};

const LATER: [&str; 3] = ["SET later value", "RPUSH list b", "SREM tree m1"];

/// Changes of recorded data, after the upgrade.
const UPGRADED: [&str; 10] = [
    "SELECT 3",
    "APPEND string more",
    "SELECT 0",
    "HOARD.INVALIDATE TAG tag",
    "SET upgraded value",
    "RPUSH list c",
    "SREM tree m2",
    "XADD stream 2-1 name value",
    "ACL SETUSER reader +set",
    "MOVE zset 3",
];

/// A node contacts the addresses in its folder, so no other test may use this one.
pub(crate) const RECORDED_IP: Ipv4Addr = Ipv4Addr::new(127, 39, 1, 1);

/// The folders of all nodes of a cluster.
#[derive(Clone, Copy)]
struct Recording {
    release: Release,
    nodes_count: usize,
    mode: &'static str,
    moment: Moment,
}

/// The moment that a recording shows.
#[derive(Clone, Copy)]
enum Moment {
    After(End),
    KilledDuring(Unfinished),
}

const STOPPED: Moment = Moment::After(End::Stop);
const KILLED: Moment = Moment::After(End::Kill);

/// It has snapshots, entries, and files that continue others after a recovery and after a split.
#[test]
fn a_node_starts_from_a_folder_whose_files_continue_each_other() {
    compare_and_upgrade(start_on_copies(&[recording_path("data-1")]), hoard_path(), None);
}

#[test]
fn a_node_starts_from_the_folder_of_each_mode_after_a_stop_and_after_a_kill() {
    let cases = ["always", "everysec", "snapshot"].map(|mode| [(mode, STOPPED), (mode, KILLED)]);
    verify_all(&RECORDED, 1, cases.as_flattened());
}

#[test]
fn a_cluster_starts_from_the_folders_of_each_mode_after_a_stop() {
    verify_all(&RECORDED, 3, &["always", "everysec", "snapshot"].map(|mode| (mode, STOPPED)));
}

#[test]
fn a_cluster_starts_from_the_folders_of_each_mode_after_a_kill() {
    verify_all(&RECORDED, 3, &["always", "everysec", "snapshot"].map(|mode| (mode, KILLED)));
}

#[test]
fn unfinished_moves_end_with_each_key_in_one_database() {
    let moment = Moment::KilledDuring(Unfinished::Moves);
    verify_all(&RECORDED, 1, &[("always", moment), ("everysec", moment)]);
}

#[test]
fn unfinished_moves_are_read_from_the_excerpts_after_a_snapshot() {
    let releases = Vec::from_iter(RECORDED.into_iter().filter(|it| it.has(Feature::Excerpts)));
    verify_all(&releases, 1, &[("snapshot", Moment::KilledDuring(Unfinished::Moves))]);
}

#[test]
fn an_unfinished_reshape_loses_no_key() {
    let cases = [Unfinished::SealedReshape, Unfinished::DecidedReshape];
    for nodes_count in [1, 3] {
        verify_all(&RECORDED, nodes_count, &cases.map(|it| ("always", Moment::KilledDuring(it))));
    }
}

/// Runs the cases of a release at the same time, because a start mostly waits.
fn verify_all(releases: &[Release], nodes_count: usize, cases: &[(&'static str, Moment)]) {
    for &release in releases {
        thread::scope(|scope| {
            for &(mode, moment) in cases {
                let recording = Recording { release, nodes_count, mode, moment };
                let thread = thread::Builder::new().name(recording.name());
                thread.spawn_scoped(scope, move || recording.verify()).expect("a thread starts");
            }
        });
    }
}

impl Recording {
    fn name(self) -> String {
        let moment = match self.moment {
            Moment::After(End::Stop) => "stopped",
            Moment::After(End::Kill) => "killed",
            Moment::KilledDuring(Unfinished::Moves) => "moves",
            Moment::KilledDuring(Unfinished::SealedReshape) => "sealed-reshape",
            Moment::KilledDuring(Unfinished::DecidedReshape) => "decided-reshape",
        };
        let size = if self.nodes_count == 1 { "single" } else { "cluster" };
        format!("{}/data/{size}-{}-{moment}", self.release.number, self.mode)
    }

    fn verify(self) {
        let path = recording_path(&self.name());
        if !path.exists() {
            self.record(&path);
            panic!("{} was missing, and is recorded now; run the test again", path.display());
        }
        let folders = files(&path);
        assert_eq!(folders.len(), self.nodes_count);
        let unfinished = match self.moment {
            Moment::After(_) => None,
            Moment::KilledDuring(unfinished) => Some(unfinished),
        };
        assert!(unfinished.is_none_or(|it| it.is_in(&folders)), "the operation is not unfinished");
        let stored = start_on_copies(&folders);
        let status = stored.cluster.status(0);
        assert_eq!(status["persistence"]["mode"], self.mode);
        assert_eq!(status["cluster_version"]["required"], self.release.cluster_version);
        compare_and_upgrade(stored, hoard_path(), unfinished);
    }

    fn record(self, to: &Path) {
        let Self { release, nodes_count, mode, moment } = self;
        let mut stored = Stored::create(&release.binary(), RECORDED_IP, nodes_count, |node, _| {
            [vec![format!("--fsync={mode}")], name_flags(node, nodes_count)].concat()
        });
        write_recorded_data(&mut stored);
        match moment {
            Moment::After(End::Stop) => stored.end_all(End::Stop),
            Moment::After(End::Kill) => {
                stored.make_durable(mode);
                stored.end_all(End::Kill);
            }
            Moment::KilledDuring(unfinished) => {
                unfinished.writes().iter().for_each(|line| drop(stored.open(0, 0).run(line)));
                stored.make_durable(mode);
                unfinished.kill_during(&mut stored);
            }
        }
        (0..nodes_count)
            .for_each(|node| copy_folder(&stored.folder(node), &to.join(node.to_string())));
    }
}

/// Some of it is in a snapshot, and the rest follows that.
fn write_recorded_data(stored: &mut Stored) {
    fill(&mut stored.open(0, 0));
    stored.cluster.wait_ready();
    stored.open(0, 0).run("SAVE");
    LATER.iter().for_each(|line| drop(stored.open(0, 0).run(line)));
}

/// Exclusive names let several nodes start at other addresses than the recorded ones.
fn name_flags(node: usize, nodes_count: usize) -> Vec<String> {
    match nodes_count {
        1 => Vec::new(),
        _ => vec![format!("--name=node-{node}"), "--exclusive-name=yes".to_owned()],
    }
}

pub(crate) fn start_on_copies(folders: &[PathBuf]) -> Stored {
    Stored::create(hoard_path(), Ipv4Addr::LOCALHOST, folders.len(), |node, copy| {
        copy_folder(&folders[node], copy);
        let report = check(copy).expect_success();
        assert!(!report.contains("move it away"), "{report}");
        name_flags(node, folders.len())
    })
}

/// Ends all nodes as `kill -9` does, and starts them again. They must have kept the latest cluster version.
pub(crate) fn kill_and_start(cluster: &mut Cluster) {
    kill_and_start_binary(cluster, hoard_path());
}

fn kill_and_start_binary(cluster: &mut Cluster, binary: &Path) {
    (0..cluster.len()).for_each(|node| cluster.kill(node));
    (0..cluster.len()).for_each(|node| cluster.start_binary(node, binary));
    cluster.wait_ready();
    assert_eq!(cluster.status(0)["cluster_version"]["active"], LATEST);
}

/// Compares everything with a node that has executed the recorded commands. Compares again after an upgrade, further
/// writes, a crash, and a start of `binary`.
fn compare_and_upgrade(mut stored: Stored, binary: &Path, unfinished: Option<Unfinished>) {
    let other = Cluster::new(1);
    let [witness, loaded] = [&other, &stored.cluster].map(|it| it.ports(0).any_key());
    fill(&mut Server::open(witness, 0));
    let mut expected = Server::open(witness, 0);
    LATER.iter().for_each(|line| drop(expected.run(line)));
    if let Some(unfinished) = unfinished {
        unfinished
            .writes()
            .iter()
            .chain(unfinished.outcome())
            .for_each(|line| drop(expected.run(line)));
    }
    let pair = Pair { witness, loaded };
    // `assert_same` cannot read a filter.
    pair.run(&["BF.MADD filter a c d", "MOVE filter 5"]);
    pair.run(unfinished.map_or(&[], Unfinished::probes));
    pair.assert_same();

    complete_upgrade(&stored.cluster, 0);
    pair.run(&UPGRADED);
    let status = stored.cluster.status(0);
    stored.make_durable(status["persistence"]["mode"].as_str().expect("a text"));
    kill_and_start_binary(&mut stored.cluster, binary);
    pair.assert_same();
    assert_eq!(stored.open(0, 0).number("EXISTS soft hash string"), 1);
}

/// The any-key ports of a node that has executed the recorded commands, and of one that has loaded a recording.
#[derive(Clone, Copy)]
struct Pair {
    witness: SocketAddr,
    loaded: SocketAddr,
}

impl Pair {
    /// Runs commands on both, and compares their replies.
    fn run(self, lines: &[&str]) {
        let [mut expected, mut server] = [self.witness, self.loaded].map(|it| Server::open(it, 0));
        for line in lines {
            assert_eq!(server.run(line), expected.run(line), "{line}");
        }
    }

    fn assert_same(self) {
        self.run(&[
            "FCALL seven 0",
            "ACL LIST",
            "HPEXPIRETIME hash FIELDS 2 lasting expiring",
            "SELECT 5",
            "BF.MEXISTS filter a b c d e",
        ]);
        for database in [0, 3] {
            assert_same(&[self.witness], self.loaded, database);
        }
        let queues = Server::open(self.loaded, 0).run("HOARD.QUEUES");
        assert!(matches!(queues, Value::Array(queues) if queues[0] == Value::bulk("likes")));
    }
}
