//! After a clean stop, the files of Redis have all writes, or are renamed.

use std::fs;

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::wait_until;

use super::{AOF, Site, TIMEOUT, UP, commands};

#[test]
fn the_files_have_each_write_that_was_acknowledged_until_the_stop() {
    for (directives, flags) in
        [("save 3600 1", &[][..]), ("appendonly yes", &["--appendonly", "yes"])]
    {
        let mut site = Site::new(directives);
        site.write(AOF, commands("SET other 1"));
        site.take_over("dump.rdb");
        site.server().run("SET k 0");
        let mut writer = Connection::open(site.addr(), TIMEOUT).unwrap();
        let mut increment = || matches!(writer.call(&[b"INCR", b"k"]), Ok(Value::Integer(_)));
        assert!(increment());
        let count = std::thread::scope(|scope| {
            let writing = scope.spawn(|| (0..).take_while(|_| increment()).count());
            site.stop();
            1 + writing.join().unwrap()
        });
        assert_eq!(site.saved_value(flags), count.to_string(), "{directives}");
        assert!(site.has("redis-originals/dump.rdb"));
        site.start();
        assert_eq!(site.server().run("GET k"), Value::bulk(count.to_string()));
    }
}

#[test]
fn a_member_of_a_cluster_writes_its_dump_too() {
    let mut site = Site::new("");
    site.take_over("dump.rdb");
    let (seed, folder) = (site.cluster.ports(0).peer().to_string(), site.path("second"));
    site.cluster.add_node(&["--join", &seed, "--data-dir", &folder, "--max-value", "512mb"]);
    wait_until("a second member", TIMEOUT, || site.cluster.log(1).contains(UP));
    site.cluster.wait_ready();
    site.server().run("SET k new");
    site.stop();
    assert_eq!(site.saved_value(&[]), "new");
}

#[test]
fn a_dump_that_cannot_be_replaced_is_renamed() {
    let mut site = Site::new("save 3600 1");
    site.start();
    site.server().run("SAVE");
    let last_good = site.read("dump.rdb");
    site.server().run("BF.ADD filter a");
    site.stop();
    assert!(!site.has("dump.rdb") && site.read("dump.rdb.outdated") == last_good);
    site.start();
    assert_eq!(site.server().number("EXISTS filter"), 1);
}

#[test]
fn a_dump_stays_after_nosave_without_persistence_and_if_it_was_put_there_for_a_restore() {
    let mut site = Site::new("save 3600 1");
    let original = site.take_over("dump.rdb");
    site.server().run("SAVE");
    let saved = site.read("dump.rdb");
    site.server().run("FLUSHALL");
    site.stop_without_dump();
    assert!(site.read("dump.rdb") == saved);

    site.start();
    assert_eq!(site.server().number("DBSIZE"), 0);
    site.write("dump.rdb", &original);
    site.stop();
    site.assert_refused("was restored");

    let mut site = Site::new("save \"\"");
    let original = site.take_over("dump.rdb");
    site.server().run("FLUSHALL");
    site.stop();
    assert!(site.read("dump.rdb") == original);
}

#[test]
fn a_dump_is_imported_if_appendonly_has_no_files_yet() {
    let mut earlier = Site::new("");
    earlier.start();
    earlier.server().run("SET k dumped");
    earlier.server().run("SAVE");
    let mut site = Site::new("appendonly yes");
    site.write("dump.rdb", earlier.read("dump.rdb"));
    site.start();
    assert_eq!(site.server().run("GETSET k newer"), Value::bulk("dumped"));
    site.restart();
    site.cluster.wait_ready();
    assert_eq!(site.server().run("GET k"), Value::bulk("newer"));
}

#[test]
fn the_restore_of_the_latest_requested_dump_is_not_ignored() {
    let mut site = Site::new("appendonly yes\nsave \"\"");
    site.start();
    site.server().run("SET k nightly");
    site.server().run("SAVE");
    let nightly = site.read("dump.rdb");
    site.server().run("FLUSHALL");
    site.stop();
    site.write("dump.rdb", nightly);
    site.configure("appendonly no\nsave \"\"");
    site.assert_refused("was restored");
    fs::remove_dir_all(site.data_dir()).unwrap();
    site.start();
    assert_eq!(site.server().run("GET k"), Value::bulk("nightly"));
}
