//! The saves of a node with a `redis.conf` write the files that backup jobs copy.

use std::fs;

use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{http_get, wait_until};

use super::{AOF, Site, TIMEOUT, UP, commands, dump};
use crate::import::contents::{Server, text};

impl Site {
    /// Takes over a dump in which `k` is `old`, and returns its bytes.
    pub(super) fn take_over(&mut self, name: &str) -> Vec<u8> {
        let redis = RedisServer::start();
        Server::open(redis.addr(), 0).run("SET k old");
        dump(&redis, self);
        fs::rename(self.path("dump.rdb"), self.path(name)).expect("the folder is writable");
        self.start();
        self.read(name)
    }

    pub(super) fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    pub(super) fn has(&self, name: &str) -> bool {
        fs::exists(self.path(name)).expect("the folder is readable")
    }

    /// The value of `k` in a Redis that loads the files.
    pub(super) fn saved_value(&self, flags: &[&str]) -> String {
        let redis = RedisServer::with_flags(&[&["--dir", &self.path("")], flags].concat());
        text(&Server::open(redis.addr(), 0).run("GET k"))
    }

    pub(super) fn wait_for_saves(&self) -> String {
        let (mut server, mut info) = (self.server(), String::new());
        wait_until("the end of the saves", TIMEOUT, || {
            info = text(&server.run("INFO persistence"));
            !info.contains("in_progress:1")
        });
        info
    }

    /// Returns `LASTSAVE`, when a new save would change it.
    fn last_save(&self) -> i64 {
        let mut server = self.server();
        let last = server.number("LASTSAVE");
        wait_until("the next second", TIMEOUT, || {
            let Value::Array(time) = server.run("TIME") else { panic!("not a time") };
            text(&time[0]).parse::<i64>().expect("seconds") > last
        });
        last
    }

    fn wait_for_dump_with(&self, value: &str) {
        wait_until(value, TIMEOUT, || {
            self.read("dump.rdb").windows(value.len()).any(|it| it == value.as_bytes())
        });
    }

    #[track_caller]
    fn assert_reports_failed_dump(&self, has_failed: bool) {
        let summary = self.cluster.status(0)["summary"].to_string();
        assert_eq!(summary.contains("files of Redis"), has_failed, "{summary}");
        let metrics = http_get(self.cluster.ports(0).http(), "/metrics").expect("it answers").body;
        assert!(metrics.contains(&format!("\nhoard_dump_failed {}\n", u8::from(has_failed))));
    }

    pub(super) fn error_of(&self, line: &str) -> String {
        let mut client = Connection::open(self.addr(), TIMEOUT).expect("the node listens");
        client.send_raw(&commands(line)).expect("the node reads");
        let Value::Error(text) = client.receive().expect("it answers") else {
            panic!("{line} succeeds")
        };
        text
    }
}

#[test]
fn a_job_finds_a_current_dump_and_the_original_is_kept() {
    let mut site = Site::new("save 3600 1\ndbfilename a.rdb");
    let (original, flags) = (site.take_over("a.rdb"), ["--dbfilename", "a.rdb"]);
    let mut server = site.server();
    let dir = site.cluster.dir().display().to_string();
    let names = ["dbfilename", "a.rdb", "dir", &dir].map(|it| Value::bulk(it.to_owned()));
    assert_eq!(server.run("CONFIG GET dir dbfilename"), Value::Array(names.to_vec()));

    server.run("SET k polled");
    let last = site.last_save();
    server.run("BGSAVE");
    wait_until("LASTSAVE", TIMEOUT, || server.number("LASTSAVE") != last);
    assert_eq!(site.saved_value(&flags), "polled");
    server.run("SET k scheduled");
    server.run("BGSAVE SCHEDULE");
    assert!(site.wait_for_saves().contains("rdb_last_bgsave_status:ok"));
    assert_eq!(site.saved_value(&flags), "scheduled");
    server.run("SET k saved");
    Server::open(site.cluster.ports(0).listen(), 0).run("SAVE");
    assert_eq!(site.saved_value(&flags), "saved");

    // The dump is newer than the last sign of life of the node.
    site.restart();
    assert_eq!(site.server().run("GET k"), Value::bulk("saved"));
    assert!(site.read("redis-originals/a.rdb") == original && !site.has("redis-originals-2"));
    site.stop();
    fs::remove_dir_all(site.data_dir()).unwrap();
    site.start();
    assert_eq!(site.server().run("GET k"), Value::bulk("saved"), "a new node restores it");
}

#[test]
fn a_key_that_rdb_cannot_hold_leaves_no_dump_and_is_saved_in_the_data_files() {
    let mut site = Site::new("");
    let original = site.take_over("dump.rdb");
    site.server().run("BF.ADD secret a");
    let last = site.last_save();
    assert!(site.error_of("SAVE").contains("Bloom filter"));
    let info = site.wait_for_saves();
    assert!(info.contains("rdb_last_bgsave_status:err") && info.contains("Bloom filter"), "{info}");
    site.wait_for_log("is a Bloom filter");
    site.assert_reports_failed_dump(true);
    assert!(!info.contains("secret") && !site.cluster.log(0).contains("\"secret"));
    assert_eq!(site.server().number("LASTSAVE"), last);
    assert!(!site.has("dump.rdb") && site.read("redis-originals/dump.rdb") == original);

    site.restart();
    let mut server = site.server();
    assert_eq!(server.number("DEL secret"), 1);
    for line in ["HSET h f v", "HEXPIRE h 1000 FIELDS 1 f", "SAVE"] {
        server.run(line);
    }
    let last_good = site.read("dump.rdb");
    assert!(last_good.starts_with(b"REDIS0012"), "a later format holds the deadline");
    server.run("BF.ADD secret a");
    server.run("BGSAVE");
    assert!(site.wait_for_saves().contains("rdb_last_bgsave_status:err"));
    assert!(!site.has("dump.rdb") && !site.has("redis-originals-2"));
    assert!(site.read("dump.rdb.outdated") == last_good);
}

#[test]
fn the_dump_returns_after_a_failed_first_save_and_a_restart() {
    let mut site = Site::new("save 3600 1");
    let original = site.take_over("dump.rdb");
    site.server().run("BF.ADD filter a");
    assert!(site.error_of("SAVE").contains("Bloom filter"));
    site.server().run("DEL filter");
    site.stop_without_dump();
    site.configure("save 1 1");
    site.start();
    wait_until("a new dump", TIMEOUT, || site.has("dump.rdb"));
    assert!(
        site.read("dump.rdb.outdated").ends_with(b"redis-originals.\n")
            && site.read("redis-originals/dump.rdb") == original
    );
}

#[test]
fn a_good_save_brings_back_the_append_only_files() {
    let mut site = Site::new("appendonly yes\nsave \"\"");
    site.start();
    site.server().run("BGREWRITEAOF");
    site.wait_for_saves();
    site.server().run("BF.ADD filter a");
    assert!(site.error_of("SAVE").contains("Bloom filter"));
    for line in ["DEL filter", "SET k saved", "SAVE"] {
        site.server().run(line);
    }
    assert_eq!(site.saved_value(&["--appendonly", "yes"]), "saved");
}

#[test]
fn without_persistence_a_node_loads_its_last_dump_until_it_has_another_member() {
    let mut site = Site::new("save \"\"");
    let original = site.take_over("dump.rdb");
    site.server().run("SET k saved");
    let last = site.last_save();
    site.server().run("BGSAVE");
    assert!(site.wait_for_saves().contains("rdb_last_bgsave_status:ok"));
    assert_ne!(site.server().number("LASTSAVE"), last);
    assert_eq!(site.saved_value(&[]), "saved");
    assert!(site.read("redis-originals/dump.rdb") == original);
    site.server().run("BF.ADD filter a");
    assert!(site.error_of("SAVE").contains("Bloom filter"));
    site.assert_reports_failed_dump(true);
    site.server().run("DEL filter");
    site.server().run("SAVE");
    site.assert_reports_failed_dump(false);
    site.server().run("BF.ADD filter a");
    assert!(site.error_of("SAVE").contains("Bloom filter"));
    for _ in 0..2 {
        site.restart();
        assert_eq!(site.server().run("GETSET k unsaved"), Value::bulk("saved"));
    }

    let seed = site.cluster.ports(0).peer().to_string();
    site.cluster.add_node(&["--join", &seed, "--max-value", "512mb"]);
    site.wait_for_log("no longer loads the dump");
    site.cluster.kill(1);
    site.cluster.kill(0);
    site.launch(&[]);
    site.wait_for_log("does not import it");
}

#[test]
fn a_tag_invalidates_its_keys_after_a_restart_from_the_dump() {
    let mut site = Site::new("save \"\"");
    site.start();
    for line in ["HOARD.SET s old TAGS 1 t", "HSET h f old", "HOARD.TAG h t", "SET plain 1", "SAVE"]
    {
        site.server().run(line);
    }
    site.restart();
    assert_eq!(site.server().number("EXISTS s h plain"), 3);
    site.server().run("HOARD.INVALIDATE TAG t");
    assert_eq!(site.server().number("EXISTS s h plain"), 1);
}

#[test]
fn a_node_with_a_join_list_creates_no_empty_cluster_beside_its_only_copy() {
    let mut site = Site::new("save \"\"");
    site.start();
    site.server().run("SET k saved");
    site.server().run("SAVE");
    site.stop();
    site.launch(&["--join", &site.cluster.ports(0).peer().to_string()]);
    site.wait_for_log("creates no cluster");
    site.restart();
    assert_eq!(site.server().run("GET k"), Value::bulk("saved"));
    site.server().run("SAVE");
    assert!(!site.has("redis-originals"));
}

#[test]
fn an_only_copy_that_a_start_has_not_loaded_is_set_aside() {
    let mut site = Site::new("save \"\"");
    site.start();
    site.server().run("SET k saved");
    site.server().run("SAVE");
    let saved = site.read("dump.rdb");
    site.stop();
    site.cluster.add_node(&["--any-key-database-0", "unsharded"]);
    site.launch(&["--join", &site.cluster.ports(1).peer().to_string()]);
    site.wait_for_log(UP);
    site.server().run("SAVE");
    assert!(site.read("redis-originals/dump.rdb") == saved);
}

#[test]
fn a_node_that_starts_empty_and_alone_sets_its_last_dump_aside() {
    let mut site = Site::new("save 3600 1");
    site.start();
    site.server().run("SET k saved");
    site.server().run("SAVE");
    site.end_persistence();
    site.stop();
    let last = site.read("dump.rdb");
    site.start();
    assert_eq!(site.server().number("DBSIZE"), 0);
    site.server().run("SAVE");
    assert!(site.read("redis-originals/dump.rdb") == last);
}

#[test]
fn an_automatic_dump_covers_the_keys_of_the_last_command_also_after_a_restart() {
    let mut site = Site::new("cluster-enabled yes\nsave 3600 1");
    site.start();
    site.server().run("SAVE");
    Server::open(site.addr(), 1).run("SET k in-database-1");
    site.stop_without_dump();
    site.configure("cluster-enabled yes\nsave 1 1");
    site.start();
    site.wait_for_dump_with("in-database-1");
}

#[test]
fn a_rewrite_gives_append_only_files_with_which_redis_continues() {
    let (mut site, original) = (Site::new("appendonly yes"), commands("SET k old"));
    site.write(AOF, &original);
    site.start();
    site.server().run("SET k new");
    site.server().run("BGREWRITEAOF");
    assert!(site.wait_for_saves().contains("aof_last_bgrewrite_status:ok"));
    assert!(site.read("redis-originals/appendonly.aof") == original && !site.has("dump.rdb"));
    site.restart();
    site.server().run("SET k newer");
    site.server().run("SAVE");
    site.stop();
    assert_eq!(site.saved_value(&[]), "newer");
    assert_eq!(site.saved_value(&["--appendonly", "yes"]), "newer");
}

#[test]
fn a_save_rule_replaces_the_dump_after_a_restart_and_in_a_mode_with_a_log() {
    let mut site = Site::new("save 3600 1");
    site.start();
    site.server().run("SAVE");
    site.server().run("SET k before-stop");
    site.stop_without_dump();
    site.configure("save 1 1");
    site.start();
    site.wait_for_dump_with("before-stop");

    let mut site = Site::new("appendonly yes\nsave 1 1");
    site.start();
    site.server().run("SET k saved");
    site.server().run("BGSAVE SCHEDULE");
    site.wait_for_saves();
    for value in ["first-write", "second-write"] {
        site.server().run(&format!("SET k {value}"));
        site.wait_for_dump_with(value);
    }
}

#[test]
fn a_dump_follows_other_snapshots_and_is_not_imported_after_a_leave() {
    let mut site = Site::new("");
    site.take_over("dump.rdb");
    let (seed, folder) = (site.cluster.ports(0).peer().to_string(), site.path("second"));
    site.cluster.add_node(&["--join", &seed, "--data-dir", &folder, "--max-value", "512mb"]);
    wait_until("a second member", TIMEOUT, || site.cluster.log(1).contains(UP));
    site.cluster.wait_ready();

    site.server().run("SET k new");
    let last = site.last_save();
    Server::open(site.cluster.ports(1).any_key(), 0).run("SAVE");
    wait_until("LASTSAVE", TIMEOUT, || site.server().number("LASTSAVE") != last);
    assert_eq!(site.saved_value(&[]), "new");

    let _leaving = site.cluster.hoard(0, "leave").expect_success();
    wait_until("the node exits", TIMEOUT, || site.cluster.exit_status(0).is_some());
    site.launch(&[]);
    site.wait_for_log("does not import it");
}
