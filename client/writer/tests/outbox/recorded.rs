//! Outboxes that release 0.1.4 has installed, with pending entries. The script `record` beside them has their history.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use crate::site::{BY_ID, OUTBOX, POSTS, Site, WRITER, wait_for_page};

const ODD: &str = r"é's %?;\$ :xa0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
const PAIR: &str = "pair:a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
const POST_1: &[&str] = &["post:1", r"post:a:x\:\\y", "post:a/1.html", "site:a", "front", "feed"];

/// The values that a reset would remove, but no pending entry.
const FRESH: &[&str] =
    &["post:4", "site:d", "posts", "odd", "first:2", "first-all", "user:2", "order:2", "pair:2"];

/// The values that the pending entries invalidate.
fn stale(site: &Site) -> Vec<&'static str> {
    let groups: [&[&str]; _] = [
        POST_1,
        &["post:b:two", "post:b:zwei", "post:3", "post:5", "post:6", "user:1", ODD],
        // Retired templates.
        &["first:1", "first-tag:1", "first-constant", "second:9", "second-all"],
        // Resets by an installation and by a long key.
        &["third:9", "third-all", "third-constant", "note:9"],
        if site.postgres.is_some() { &["order:1", "log:9"] } else { &["user:3", PAIR] },
    ];
    groups.concat()
}

fn read(name: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/recorded/0.1.4/outbox");
    fs::read_to_string(folder.join(name)).expect(name)
}

/// Loads the recording, and caches the stale and the fresh values.
fn restore(site: Site) -> Site {
    let file = if site.postgres.is_some() {
        drop(site.session(&read("postgres.sql")));
        "postgres.toml"
    } else {
        site.sql(&read("sqlite.sql"));
        "sqlite.toml"
    };
    fs::write(site.file(), read(file)).expect("writable");
    site.cache(&stale(&site));
    site.cache(FRESH);
    site
}

#[test]
fn an_outbox_of_0_1_4_works_without_a_new_installation() {
    for site in Site::both().map(restore) {
        let relay = site.relay();
        site.wait_until_relayed();
        assert_eq!(site.cached(&stale(&site)), [""; 0], "{}", site.url);
        assert_eq!(site.cached(FRESH), FRESH, "{}", site.url);
        site.succeeds("status");
        check_writes(&site);
        site.succeeds("reset");
        assert_eq!(site.cached(&["post:4", "posts", "odd", "first:2"]), ["first:2"]);
        wait_for_page(&relay, "/ready", 200, "ok");
        wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 0\n");
        site.succeeds("uninstall");
        drain_printed(&site);
        assert_uninstalled(&site);
    }
}

#[test]
fn an_installation_over_an_outbox_of_0_1_4_keeps_its_entries() {
    for site in Site::both().map(restore) {
        let count = site.count(OUTBOX);
        site.succeeds("install");
        assert_eq!(site.count(OUTBOX), count, "it resets nothing");
        if site.postgres.is_some() {
            upgrade_under_load(&site);
        }
        let _relay = site.relay();
        site.wait_until_relayed();
        assert_eq!(site.cached(&stale(&site)), [""; 0], "{}", site.url);
        site.succeeds("status");
        check_writes(&site);
    }
}

fn upgrade_under_load(site: &Site) {
    let changed = "pg_trigger JOIN pg_proc f ON f.oid = tgfoid WHERE tgqual IS NOT NULL OR prosrc LIKE '%skips%'";
    assert_eq!(site.count(changed), 0);
    site.warns("install", "install --upgrade");
    thread::scope(|scope| {
        let upgrade = scope.spawn(|| site.succeeds("install --upgrade"));
        let mut count = 0;
        while !upgrade.is_finished() {
            site.sql("INSERT INTO users VALUES (77); SELECT pg_sleep(0.02); INSERT INTO notes VALUES ('77')");
            count += 2;
        }
        assert!(upgrade.join().expect("it works").contains("resets table notes: prefix note:\n"));
        assert_eq!(site.count(&format!("{OUTBOX} WHERE name LIKE '%:77'")), count);
    });
    site.refuses(&format!("DROP TABLE {OUTBOX}"), "depend on it");
    let count = site.count(OUTBOX);
    assert!(!site.succeeds("install --upgrade").contains("resets"));
    assert_eq!(site.count(OUTBOX), count);
}

/// `hoard-writer` of 0.1.4, which is built first if it is missing.
fn released_writer() -> PathBuf {
    let build = || {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scripts/release-binary");
        let output =
            Command::new(script).args(["e2645dc0", "hoard-writer"]).output().expect("it runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim_end().into()
    };
    env::var_os("HOARD_RELEASED_WRITER_BIN").map_or_else(build, PathBuf::from)
}

#[test]
fn the_released_writer_relays_and_removes_an_upgraded_outbox() {
    let released = released_writer();
    for mut site in Site::both() {
        site.sql(POSTS);
        site.program.clone_from(&released);
        site.install(BY_ID);
        let relay = site.relay();
        site.program = WRITER.into();
        site.sql(&site.succeeds("install --upgrade --print"));
        site.program.clone_from(&released);
        site.check("UPDATE posts SET likes = 1", &["post:1"], &["jobs"]);
        site.succeeds("status");
        wait_for_page(&relay, "/ready", 200, "ok");
        wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 0\n");
        site.succeeds("uninstall");
        assert_uninstalled(&site);
    }
}

/// Fires each form of trigger.
fn check_writes(site: &Site) {
    let check = |sql, removed: &[&str]| site.check(sql, removed, &["post:4", "posts", "user:9"]);
    check("UPDATE posts SET likes = 2 WHERE id = 1", POST_1);
    check("UPDATE posts SET id = id + 2 WHERE id > 4", &["post:5", "post:6", "post:7", "post:8"]);
    check("INSERT INTO posts VALUES (9, 'e', 'nine', 0)", &["post:9", "post:e:nine", "site:e"]);
    check("DELETE FROM \"Odd.Name\"", &[ODD]);
    if site.postgres.is_some() {
        check("UPDATE \"Shop\".orders SET id = 11", &["order:1", "order:11"]);
        check("TRUNCATE high", &["order:11"]);
        check("DELETE FROM users", &["user:1"]);
        check("TRUNCATE edited", &["third:9", "third-all", "third-constant"]);
    } else {
        check("UPDATE OR REPLACE posts SET slug = 'nine' WHERE id = 2", &["post:2", "post:9"]);
        check("UPDATE OR REPLACE users SET live = 1 WHERE id = 2", &["user:2", "user:3"]);
        check("REPLACE INTO pairs VALUES ('A', NULL)", &[PAIR]);
    }
}

/// Relays and removes the second outbox, which a migration has installed.
fn drain_printed(site: &Site) {
    fs::write(site.file(), read("printed.toml")).expect("writable");
    let (flags, table) = match site.postgres {
        Some(_) => ("--schema Shop", "\"Shop\".items"),
        None => ("", "items"),
    };
    let keys = ["item:1", "item:2", "item:3"];
    site.cache(&keys);
    let _relay = site.writer(2, &format!("outbox run {flags} --nodes NODE"));
    site.wait_until_removed("item:1");
    // The relay deletes the old entry, for which the status would fail, before it reads this one.
    site.sql(&format!("INSERT INTO {table} VALUES (2)"));
    site.wait_until_removed("item:2");
    site.succeeds(&format!("status {flags}"));
    site.succeeds(&format!("uninstall {flags}"));
    assert_eq!(site.cached(&keys), ["item:3"]);
}

fn assert_uninstalled(site: &Site) {
    let objects = match site.postgres {
        Some(_) => "(SELECT proname FROM pg_proc UNION SELECT relname FROM pg_class) o (name)",
        None => "sqlite_master",
    };
    assert_eq!(site.count(&format!("{objects} WHERE name LIKE 'scatterhoard%'")), 0);
}
