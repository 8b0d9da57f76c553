//! `hoard shard` as an operator sees it, and the backups and exports of such a cluster.

use std::fs;

use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, hoard_path, http_get};

use super::{assert_fails, backup, hoard, open, restore};
use crate::import::contents::{Server, assert_same};

fn standalone(flags: &[&str]) -> Cluster {
    Cluster::with_flags(1, &[&["--any-key-database-0", "unsharded"], flags].concat())
}

fn run(cluster: &Cluster, line: &str) -> ToolOutput {
    let http = cluster.ports(0).http().to_string();
    tool::run(hoard_path(), line.split(' ').chain(["--http", &http]))
}

fn with_jobs_and_cache() -> Cluster {
    let cluster = standalone(&["--sharded-database", "1", "--noeviction-databases", "0"]);
    open(&cluster, 0).run("SET key1 job");
    open(&cluster, 1).run_each(50, |i| format!("SET key{i} cached"));
    cluster
}

fn assert_same_keys(old: &Cluster, new: &Cluster) {
    for database in [0, 1] {
        assert_same(&[old.ports(0).any_key()], new.ports(0).any_key(), database);
    }
}

#[test]
fn hoard_shard_says_what_is_not_atomic() {
    let cluster = standalone(&[]);
    Server::open(cluster.ports(0).listen(), 0).run("SET key v");
    assert_fails(&run(&cluster, "shard 2"), "confirm with --yes");
    for (line, part) in [
        ("shard", "has no sharded database"),
        ("shard 2 --yes", "not atomic (divide-plain-multi yes)"),
        ("shard 2 --divide-plain-multi no", "(divide-plain-multi no)"),
        ("shard 2", "(divide-plain-multi no)"),
        ("status", "database 2 is sharded"),
    ] {
        let text = run(&cluster, line).expect_success();
        assert!(text.contains(part), "{line}: {text}");
    }
    let events = http_get(cluster.ports(0).http(), "/api/events").unwrap().body;
    assert_eq!(events.matches("sharded-database was set to 2").count(), 1, "{events}");
}

#[test]
fn a_restore_keeps_the_numbers_and_keeps_the_settings_or_warns() {
    let (old, new) = (with_jobs_and_cache(), standalone(&["--noeviction-databases", "5"]));
    let dir = old.dir().join("backup");
    let _saved = backup(&old, &dir, &[]).expect_success();
    let manifest = fs::read_to_string(dir.join("manifest.json")).unwrap();
    assert!(manifest.contains("\"version\": 2"), "earlier releases must refuse it");
    let _restored = restore(&new, &dir, &[]).expect_success();
    assert_same_keys(&old, &new);
    assert_eq!(
        new.status(0)["database_settings"],
        serde_json::json!({"sharded_database": 1, "noeviction_databases": [0, 5], "divide_plain_multi": true})
    );

    let other = Cluster::new(1);
    let output = restore(&other, &dir, &["--replace"]);
    for part in ["database 1 was sharded", "may be evicted"] {
        assert!(output.status == Some(0) && output.stderr.contains(part), "{output:?}");
    }
    assert_same_keys(&old, &other);
}

#[test]
fn a_restore_does_not_merge_two_databases() {
    let (old, new) = (standalone(&[]), standalone(&["--sharded-database", "1"]));
    open(&old, 1).run("SET key unsharded");
    Server::open(old.ports(0).listen(), 0).run("SET key sharded");
    let dir = old.dir().join("backup");
    let _saved = backup(&old, &dir, &[]).expect_success();
    assert!(fs::read_to_string(dir.join("manifest.json")).unwrap().contains("\"version\": 1"));
    assert_fails(&restore(&new, &dir, &[]), "which are one database in the target");
}

#[test]
fn an_export_and_its_import_use_the_number() {
    let (old, new) = (with_jobs_and_cache(), standalone(&["--sharded-database", "1"]));
    let file = old.dir().join("dump.rdb");
    let output = hoard("export", &file, old.ports(0).http(), &[]);
    assert!(output.status == Some(0) && !output.stderr.contains("cluster port"), "{output:?}");
    let to = new.ports(0).any_key().to_string();
    let _imported =
        tool::run(hoard_path(), ["import", "--from", file.to_str().unwrap(), "--to", &to])
            .expect_success();
    assert_same_keys(&old, &new);
}
