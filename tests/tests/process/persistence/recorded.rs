//! Every release starts from the data folders of earlier ones. `tests/recorded/README.md` explains how to record one.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, wait_until};

use super::{Stored, TIMEOUT, check, copy_folder, files};
use crate::backup::recorded::fill;
use crate::import::contents::{Server, assert_same};

/// Folders in `tests/recorded`. Each has the data of [`fill`] and of [`LATER`], which therefore never change.
const RECORDINGS: [&str; 1] = ["data-1"];
const LATER: [&str; 3] = ["SET later value", "RPUSH list b", "SREM tree m1"];

/// Records a folder with snapshots, entries, and files that continue others after a recovery and after a split.
fn record(to: &Path) {
    // A node contacts the address in its folder, so that must not be one of another test.
    let mut stored = Stored::at(Ipv4Addr::new(127, 39, 0, 1), 1, "always");
    fill(&mut stored.open(0, 0));
    stored.open(0, 0).run("SAVE");
    stored.cluster.stop(0);
    stored.cluster.start(0);
    stored.cluster.wait_ready();
    let folder = stored.folder(0);
    let keep_files = |stored: &mut Stored| {
        stored.cluster.pause(0);
        copy_folder(&folder, to);
        stored.cluster.resume(0);
    };
    keep_files(&mut stored);
    let _split = stored.hoard(0, &["partitions", "2"]).expect_success();
    keep_files(&mut stored);
    wait_until("the old files are deleted", TIMEOUT, || files(&folder).len() == 6);
    LATER.iter().for_each(|line| drop(stored.open(0, 0).run(line)));
    keep_files(&mut stored);
    let unfinished =
        files(to).into_iter().filter(|it| it.extension().is_some_and(|it| it == "new"));
    unfinished.for_each(|file| drop(fs::remove_file(file)));
}

#[test]
fn a_node_starts_from_recorded_folders() {
    for name in RECORDINGS {
        let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded").join(name);
        if !recorded.exists() {
            record(&recorded);
            panic!("{} was missing, and is recorded now; run the test again", recorded.display());
        }
        assert!(!check(&recorded).expect_success().contains("move it away"));
        let mut stored =
            Stored { cluster: Cluster::new(1), root: tempfile::TempDir::new().unwrap() };
        fill(&mut stored.open(0, 0));
        LATER.iter().for_each(|line| drop(stored.open(0, 0).run(line)));
        copy_folder(&recorded, &stored.folder(1));
        stored.add_node(&stored.folder(1), &[]);
        stored.cluster.wait_ready();

        let [witness, loaded] = [0, 1].map(|node| stored.cluster.ports(node).any_key());
        let (mut expected, mut server) = (Server::open(witness, 0), Server::open(loaded, 0));
        for line in [
            "FCALL seven 0",
            "ACL LIST",
            "HPEXPIRETIME hash FIELDS 2 lasting expiring",
            "BF.MADD filter a c d",
            "DEL filter",
        ] {
            assert_eq!(server.run(line), expected.run(line), "{line}");
        }
        [0, 3].into_iter().for_each(|database| assert_same(&[witness], loaded, database));
        assert!(
            matches!(server.run("HOARD.QUEUES"), Value::Array(queues) if queues[0] == Value::bulk("likes"))
        );
        server.run("HOARD.INVALIDATE TAG tag");
        assert_eq!(server.number("EXISTS soft hash string"), 1);
    }
}
