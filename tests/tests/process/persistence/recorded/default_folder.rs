//! A single node without `--data-dir` finds its keys at the place where release 0.1.6 has saved them.
//!
//! Each recording is the whole home of a user, so it also has the path and the name of the folder. That name contains the peer
//! address, which is therefore fixed, and outside of the ports that other tests get.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use scatterhoard_tests::process::{Cluster, hoard_path};
use tempfile::TempDir;

use super::{compare_and_upgrade, write_recorded_data};
use crate::backup::recorded::recording_path;
use crate::persistence::{End, Stored, copy_folder};
use crate::release::V0_1_6;

/// The default of `--state-dir`, relative to the home.
const STATE_DIR: &str = ".local/state/hoard";

#[test]
fn a_single_node_finds_its_default_folder_after_a_stop() {
    verify("0.1.6/home/stopped", "127.39.2.1:32379", End::Stop);
}

#[test]
fn a_single_node_finds_its_default_folder_after_a_kill() {
    verify("0.1.6/home/killed", "127.39.2.2:32379", End::Kill);
}

fn verify(name: &str, peer: &str, end: End) {
    let path = recording_path(name);
    if !path.exists() {
        record(&path, peer, end);
        panic!("{} was missing, and is recorded now; run the test again", path.display());
    }
    let folder = format!("{}.data", peer.replace(':', "_"));
    assert!(path.join(STATE_DIR).join(folder).join("map").exists());
    for locate in [by_home, by_state_dir] {
        let home = TempDir::new().expect("a temporary folder");
        copy_folder(&path, home.path());
        let stored = start(hoard_path(), peer, &locate(home.path()), home);
        let status = stored.cluster.status(0);
        assert_eq!(status["persistence"]["mode"], "snapshot");
        assert_eq!(status["cluster_version"]["required"], V0_1_6.cluster_version);
        compare_and_upgrade(stored, &as_user(), None);
    }
}

fn record(to: &Path, peer: &str, end: End) {
    let home = TempDir::new().expect("a temporary folder");
    let mut stored = start(&V0_1_6.binary(), peer, &by_home(home.path()), home);
    write_recorded_data(&mut stored);
    if end == End::Kill {
        stored.make_durable("snapshot");
    }
    stored.end_all(end);
    copy_folder(stored.root.path(), to);
}

fn by_home(home: &Path) -> String {
    format!("HOME={}", home.display())
}

fn by_state_dir(home: &Path) -> String {
    format!("--state-dir={}", home.join(STATE_DIR).display())
}

/// `location` is a flag or a variable that leads the node to `home`.
fn start(binary: &Path, peer: &str, location: &str, home: TempDir) -> Stored {
    let cluster = Cluster::create(&as_user(), Ipv4Addr::LOCALHOST.into(), 1, |_, _| {
        vec![format!("PROGRAM={}", binary.display()), format!("--peer={peer}"), location.to_owned()]
    });
    Stored { cluster, root: home }
}

fn as_user() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/process/persistence/recorded/as-user")
}
