//! Every release restores the backups of earlier ones. `tests/recorded/README.md` explains how to record one.

use std::path::{Path, PathBuf};

use scatterhoard_pending::{Identifier, Operation, Reply, Request, Row};
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, tool};

use super::{open, restore};
use crate::import::contents::{Server, assert_same, text};
use crate::release::{RECORDED, Release};

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";

const COMMANDS: &str = "\
SET string value PXAT 4000000000000
RPUSH list a 1 a
SADD integers 1 2 3
SADD set a b
ZADD zset 0.1 a -inf b
HSET hash lasting 1
HSETEX hash PXAT 4000000000001 FIELDS 1 expiring 2
HOARD.TAG hash tag
XADD stream 1-1 name value
XGROUP CREATE stream group 0
PFADD visitors a b
HOARD.SET soft value SOFT 1 TAGS 1 tag
HOARD.SET invalidated value TAGS 1 old
HOARD.INVALIDATE TAG old
HOARD.GET loading LEASE 600000
BF.RESERVE filter 0.001 2
BF.MADD filter a b c
ACL SETUSER reader on >password ~app:* +get
ACL SETUSER default -flushall
SELECT 3
SET string other";

pub(crate) fn recording_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("recorded").join(name)
}

/// Writes the data that each recording has, and therefore never changes.
pub(crate) fn fill(server: &mut Server) {
    server.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    // Its order depends on the hash seed.
    server.run_each(600, |i| format!("SADD tree m{i}"));
    let mut send = |request: Request<'_>| {
        let mut encoded = Vec::new();
        request.encode(&mut encoded);
        let reply = server.call(&[b"HOARD.PENDING", b"likes:1", &encoded]);
        let Value::Bulk(Some(reply)) = reply else { panic!("{reply:?}") };
        Reply::decode(&reply).expect("a valid reply")
    };
    let Reply::Registered(producer) = send(Request::Register) else { panic!("no id") };
    let like = Operation::add(Identifier::new("likes").expect("a valid name"), 1);
    let operations = vec![(Row::new("posts", [("id", 1_i64)]).expect("a valid row"), like)];
    send(Request::Write { producer, sequence: 1, operations });
    for line in COMMANDS.lines() {
        server.run(line);
    }
}

/// The folder with the backup of a release. Records a missing one, and then fails.
fn backup_of(release: Release) -> PathBuf {
    let dir = recording_path(release.number).join("backup");
    if !dir.exists() {
        let cluster = Cluster::of_binary(&release.binary(), 3, &[]);
        fill(&mut open(&cluster, 0));
        let http = cluster.ports(0).http().to_string();
        let args = ["backup", dir.to_str().expect("a text"), "--http", &http];
        let _saved = tool::run(release.binary(), args).expect_success();
        panic!("{} was missing, and is recorded now; run the test again", dir.display());
    }
    dir
}

#[test]
fn recorded_backups_are_restored() {
    for dir in RECORDED.map(backup_of).into_iter().chain([recording_path("backup-1")]) {
        let (old, new) = (Cluster::with_flags(1, &["--partitions", "2"]), Cluster::new(1));
        fill(&mut open(&old, 0));
        let out = restore(&new, &dir, &["--users"]).expect_success();
        assert!(out.contains("queue \"likes\" had 1 pending row"), "{out}");

        let (mut source, mut target) = (open(&old, 0), open(&new, 0));
        for line in [
            "FCALL seven 0",
            "ACL LIST",
            "HPEXPIRETIME hash FIELDS 2 lasting expiring",
            "SMISMEMBER tree m1 m600 m601",
            "BF.INFO filter",
            "BF.MADD filter a c d",
            "DEL filter",
        ] {
            assert_eq!(target.run(line), source.run(line), "{line}");
        }
        for database in [0, 3] {
            assert_same(&[old.ports(0).any_key()], new.ports(0).any_key(), database);
        }
        assert_eq!(target.run("HOARD.QUEUES"), Value::Array(Vec::new()));
        for (line, state) in [("HOARD.GET soft", "stale"), ("HOARD.GET loading LEASE 1", "load")] {
            assert!(
                matches!(target.run(line), Value::Array(it) if text(&it[0]) == state),
                "{line}"
            );
        }
        target.run("HOARD.INVALIDATE TAG tag");
        assert_eq!(target.number("EXISTS soft hash"), 0);
    }
}
