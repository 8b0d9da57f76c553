//! The records of earlier releases that a start could ignore without losing a key. Each test shows the effect of one.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use scatterhoard_replication::copy::{Folder, SystemDisk};
use scatterhoard_ring::NodeId;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, runtime, wait_until};
use tempfile::TempDir;

use super::{kill_and_start, start_on_copies};
use crate::backup::recorded::recording_path;
use crate::backup::restore;
use crate::import::contents::{Server, text};
use crate::persistence::{check, copy_folder, files};
use crate::upgrade::complete_upgrade;

#[test]
fn files_are_final_after_a_stop_and_not_after_a_kill() {
    for (end, is_final) in [("stopped", true), ("killed", false)] {
        for recorded in files(&recording_path(&format!("0.1.2/data/cluster-everysec-{end}"))) {
            let copies = read_copy(&recorded, |it| it.copies(it.map().as_deref()).unwrap());
            let has_final = copies.iter().any(|file| file.info().is_final);
            assert_eq!(has_final, is_final, "{}", recorded.display());
        }
    }
}

#[test]
fn a_clean_stop_is_known_and_a_kill_is_not() {
    for (end, count) in [("stopped", 1), ("killed", 0)] {
        for recorded in files(&recording_path(&format!("0.1.4/data/cluster-everysec-{end}"))) {
            let stopped = read_copy(&recorded, Folder::stopped_processes);
            assert_eq!(stopped.len(), count, "{}", recorded.display());
        }
    }
}

fn read_copy<T>(recorded: &Path, read: impl FnOnce(&Folder) -> T) -> T {
    let copy = TempDir::new().expect("writable");
    copy_folder(recorded, copy.path());
    runtime().block_on(async {
        let disk = Arc::new(SystemDisk::new(copy.path().to_owned()));
        let folder = Folder::open(disk, NodeId::new(1)).await.expect("it opens");
        folder.verify(Arc::default()).await.expect("it is intact");
        read(&folder)
    })
}

/// Runs `verify` now, and again after an upgrade, a write and a crash.
fn verify_and_upgrade(cluster: &mut Cluster, verify: impl Fn(&Cluster)) {
    verify(cluster);
    complete_upgrade(cluster, 0);
    open(cluster).run("SET upgraded value");
    open(cluster).run("SAVE");
    kill_and_start(cluster);
    assert_eq!(open(cluster).run("GET upgraded"), Value::bulk("value"));
    verify(cluster);
}

fn open(cluster: &Cluster) -> Server {
    Server::open(cluster.ports(0).any_key(), 0)
}

#[test]
fn a_node_keeps_its_compression_and_the_files_that_it_has_set_aside() {
    let mut stored = start_on_copies(&[recording_path("0.1.4/data/single-always-set-aside")]);
    let sets = stored.folder(0).join("set-aside");
    verify_and_upgrade(&mut stored.cluster, |cluster| {
        assert_setting(cluster, "compression", "zstd");
        assert_eq!(open(cluster).run("GET k"), Value::bulk("new"));
        wait_until("the warning", Duration::from_secs(60), || {
            cluster.status(0).to_string().contains("has set aside")
        });
        let _report = check(&files(&sets)[0]).expect_success();
    });
}

/// Without the record of the earlier flags, a weaker mode would not count as an edit.
#[test]
fn a_flag_that_was_edited_since_the_last_start_applies() {
    let mut cluster = Cluster::new(0);
    let folder = cluster.dir().join("data");
    copy_folder(&recording_path("0.1.6/data/single-always-stopped/0"), &folder);
    cluster.add_node(&["--fsync=everysec", "--data-dir", folder.to_str().unwrap()]);
    cluster.wait_ready();
    verify_and_upgrade(&mut cluster, |cluster| {
        wait_until("the mode", Duration::from_secs(60), || {
            cluster.status(0)["persistence"]["mode"] == "everysec"
        });
    });
}

/// The third node had missed a recovery, and was killed before it had judged its old files.
#[test]
fn a_pending_set_is_deleted_if_the_cluster_has_its_writes() {
    let recorded = files(&recording_path("0.1.5/data/cluster-always-pending-set"));
    assert_eq!(files(&recorded[2].join("set-aside")).len(), 1);
    let mut stored = start_on_copies(&recorded);
    let sets = stored.folder(2).join("set-aside");
    verify_and_upgrade(&mut stored.cluster, |cluster| {
        assert_eq!(open(cluster).run("GET k"), Value::bulk("new"));
        wait_until("the deletion", Duration::from_secs(60), || {
            !fs::read_dir(&sets).is_ok_and(|mut it| it.next().is_some())
        });
    });
}

/// The clock of one process was in the year 2070. `token` is a fencing token of the release from the start of that year.
#[test]
fn fencing_tokens_stay_ahead_after_a_time_reset_and_after_a_start_on_a_full_disk() {
    for name in ["0.1.2/data/single-always-time-reset", "0.1.2/data/single-always-full-disk"] {
        let mut stored = start_on_copies(&files(&recording_path(name)));
        verify_and_upgrade(&mut stored.cluster, |cluster| {
            let mut server = open(cluster);
            let earlier: i64 = text(&server.run("GET token")).parse().expect("a number");
            let token = server.number("HOARD.SET lock me VERSION");
            assert!(token > earlier, "{name}: {token} follows {earlier}");
            server.run(&format!("SET token {token}"));
        });
    }
}

/// The release took over the files of a Redis, ran `ACL SETUSER kept +set` and `SET k new`, and wrote such files itself.
#[test]
fn a_node_that_replaced_redis_recognizes_its_own_files_and_the_edits_of_its_redis_conf() {
    ["0.1.2/takeover", "0.1.3/takeover", "0.1.6/takeover"].into_iter().for_each(continue_takeover);
}

fn continue_takeover(recording: &str) {
    let mut cluster = Cluster::new(0);
    let dir = cluster.dir().join("redis");
    copy_folder(&recording_path(recording), &dir);
    let path = dir.join("redis.conf");
    let edited = fs::read_to_string(&path).expect("recorded").replace("user removed", "user added");
    fs::write(&path, format!("{edited}dir {dir:?}\n")).expect("writable");
    cluster.add_node(&["--config", path.to_str().expect("a text")]);
    cluster.wait_ready();

    verify_and_upgrade(&mut cluster, |cluster| {
        let mut server = open(cluster);
        assert_eq!(server.run("GET k"), Value::bulk("new"));
        let users = ["added", "default", "kept"].map(Value::bulk);
        assert_eq!(server.run("ACL USERS"), Value::Array(users.to_vec()));
        assert_eq!(server.run("ACL DRYRUN kept SET k v"), Value::ok());
        server.run("SAVE");
        assert!(!dir.join("redis-originals-2").exists(), "its own files count as those of Redis");
    });
}

#[test]
fn a_node_that_replaced_redis_recognizes_the_files_that_it_has_imported() {
    let mut cluster = Cluster::new(0);
    let dir = cluster.dir().join("redis");
    copy_folder(&recording_path("0.1.2/takeover"), &dir);
    // As before its first save.
    fs::remove_file(dir.join("hoard-data/redis-files-written")).unwrap();
    fs::remove_dir_all(dir.join("appendonlydir")).unwrap();
    fs::rename(dir.join("redis-originals/appendonlydir"), dir.join("appendonlydir")).unwrap();
    start_in(&mut cluster, &dir);
    cluster.wait_ready();
    wait_until("the decision", Duration::from_secs(60), || {
        cluster.log(0).contains("knows the file")
    });
}

/// The record says that the release has seen all files, so an unknown one has come later, whatever its time.
#[test]
fn a_complete_record_of_the_files_of_redis_reveals_a_restored_one() {
    let mut cluster = Cluster::new(0);
    let dir = cluster.dir().join("redis");
    copy_folder(&recording_path("0.1.3/takeover"), &dir);
    let restored = dir.join("appendonlydir");
    fs::remove_dir_all(&restored).unwrap();
    copy_folder(&recording_path("0.1.2/takeover/redis-originals/appendonlydir"), &restored);
    for file in files(&restored) {
        File::open(file).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    }
    start_in(&mut cluster, &dir);
    wait_until("the refusal", Duration::from_secs(60), || cluster.exit_status(0).is_some());
    assert!(cluster.log(0).contains("appendonly.aof.manifest"), "{}", cluster.log(0));
}

fn start_in(cluster: &mut Cluster, dir: &Path) {
    let path = dir.join("redis.conf");
    let [path, dir] = [&path, dir].map(|it| it.to_str().expect("a text"));
    cluster.add_node(&["--config", path, "--dir", dir]);
}

#[test]
fn the_settings_of_version_4_return_from_a_folder_and_from_a_backup() {
    const UNSHARDED: &str = "--any-key-database-0=unsharded";
    let mut started = Cluster::new(0);
    let folder = started.dir().join("data");
    copy_folder(&recording_path("0.1.3/settings/data"), &folder);
    started.add_node(&[UNSHARDED, "--data-dir", folder.to_str().unwrap()]);
    started.wait_ready();
    verify_and_upgrade(&mut started, |cluster| {
        assert_setting(cluster, "lost-majority", "continue");
        assert_settings_of_databases(cluster);
    });

    let restored = Cluster::with_flags(1, &[UNSHARDED]);
    let backup = recording_path("0.1.3/settings/backup");
    let _report = restore(&restored, &backup, &[]).expect_success();
    assert_settings_of_databases(&restored);
}

fn assert_settings_of_databases(cluster: &Cluster) {
    assert_setting(cluster, "noeviction-databases", "0");
    assert_setting(cluster, "divide-plain-multi", "yes");
    let ports = cluster.ports(0);
    for (addr, database, value) in
        [(ports.any_key(), 0, "job"), (ports.any_key(), 1, "cached"), (ports.listen(), 0, "cached")]
    {
        assert_eq!(Server::open(addr, database).run("GET k"), Value::bulk(value));
    }
}

fn assert_setting(cluster: &Cluster, name: &'static str, value: &'static str) {
    let reply = Server::open(cluster.ports(0).any_key(), 0).run(&format!("CONFIG GET {name}"));
    assert_eq!(reply, Value::Array(vec![Value::bulk(name), Value::bulk(value)]));
}
