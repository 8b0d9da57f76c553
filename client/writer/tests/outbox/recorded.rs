//! Outboxes that earlier releases have installed, with pending entries. The script `record` beside them has their history.

use std::path::Path;
use std::{fs, thread};

use scatterhoard_launch::mysql::MySql;
use scatterhoard_launch::wait_until;

use crate::mysql;
use crate::site::{OUTBOX, Site, TIMEOUT, wait_for_page};

const ODD: &str = r"é's %?;\$ :xa0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
const PAIR: &str = "pair:a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
const POST_1: &[&str] = &["post:1", r"post:a:x\:\\y", "post:a/1.html", "site:a", "front", "feed"];

/// The values that a reset would remove, but no pending entry.
const FRESH: &[&str] =
    &["post:4", "site:d", "posts", "odd", "first:2", "first-all", "user:2", "order:2", "pair:2"];

/// The values that the pending entries invalidate.
fn stale(release: &str, site: &Site) -> Vec<&'static str> {
    let groups: [&[&str]; _] = [
        POST_1,
        &["post:b:two", "post:b:zwei", "post:3", "post:5", "post:6", "user:1", ODD],
        // Retired templates.
        &["first:1", "first-tag:1", "first-constant", "second:9", "second-all"],
        // Resets by an installation and by a long key.
        &["third:9", "third-all", "third-constant", "note:9"],
        match (&site.postgres, &site.mysql) {
            (Some(_), _) => &["order:1", "log:9"],
            (_, Some(_)) => &["order:1", "log:9", PAIR],
            (None, None) => &["user:3", PAIR],
        },
        if release == "0.1.4" { &[] } else { &["mail:ann@example"] },
    ];
    groups.concat()
}

fn read(release: &str, name: &str) -> String {
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/recorded");
    fs::read_to_string(recorded.join(release).join("outbox").join(name)).expect(name)
}

/// Loads the recording, and caches the stale and the fresh values.
fn restore(release: &str, site: &Site) {
    let file = if site.postgres.is_some() {
        drop(site.session(&read(release, "postgres.sql")));
        "postgres.toml"
    } else if site.mysql.is_some() {
        drop(mysql::session(site, &read(release, "mysql.sql")));
        "mysql.toml"
    } else {
        site.sql(&read(release, "sqlite.sql"));
        "sqlite.toml"
    };
    fs::write(site.file(), read(release, file)).expect("writable");
    site.cache(&stale(release, site));
    site.cache(FRESH);
}

/// The databases of the recordings from 0.1.5 on. MySQL cannot load a dump of MariaDB.
fn all_sites() -> impl Iterator<Item = Site> {
    Site::both().chain(MySql::is_mariadb().then_some(()).into_iter().map(|()| Site::mysql()))
}

#[test]
fn an_outbox_of_0_1_4_works_without_a_new_installation() {
    Site::both().for_each(|site| work_without_installation("0.1.4", &site));
}

#[test]
fn an_outbox_of_0_1_5_works_without_a_new_installation() {
    all_sites().for_each(|site| work_without_installation("0.1.5", &site));
}

#[test]
fn an_outbox_of_0_1_6_works_without_a_new_installation() {
    all_sites().for_each(|site| work_without_installation("0.1.6", &site));
}

fn work_without_installation(release: &str, site: &Site) {
    restore(release, site);
    let relay = site.relay();
    check_pending_entries(release, site);
    assert_eq!(site.cached(FRESH), FRESH, "{}", site.url);
    check_writes(site);
    site.succeeds("reset");
    assert_eq!(site.cached(&["post:4", "posts", "odd", "first:2"]), ["first:2"]);
    wait_for_page(&relay, "/ready", 200, "ok");
    wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 0\n");
    uninstall(release, site);
}

#[test]
fn an_installation_over_an_outbox_of_0_1_4_keeps_its_entries() {
    for site in Site::both() {
        restore("0.1.4", &site);
        install_without_reset(&site);
        if site.postgres.is_some() {
            upgrade_under_load(&site);
        }
        let _relay = site.relay();
        check_pending_entries("0.1.4", &site);
        check_writes(&site);
    }
}

#[test]
fn a_printed_upgrade_of_an_outbox_of_0_1_4_keeps_its_entries() {
    for site in Site::both() {
        restore("0.1.4", &site);
        site.sql(&site.succeeds("install --upgrade --print"));
        let _relay = site.relay();
        check_pending_entries("0.1.4", &site);
        check_writes(&site);
        uninstall("0.1.4", &site);
    }
}

#[test]
fn an_installation_over_an_outbox_of_0_1_5_keeps_its_entries() {
    all_sites().for_each(|site| work_after_installation("0.1.5", &site));
}

#[test]
fn an_installation_over_an_outbox_of_0_1_6_keeps_its_entries_and_its_schema() {
    for site in all_sites() {
        work_after_installation("0.1.6", &site);
        if site.postgres.is_some() {
            let outboxes = format!("pg_tables WHERE tablename = '{OUTBOX}'");
            assert_eq!(site.count(&outboxes), 1);
            assert_eq!(
                site.count(&format!("{outboxes} AND schemaname = 'scatterhoard_outbox'")),
                1
            );
        }
    }
}

fn work_after_installation(release: &str, site: &Site) {
    restore(release, site);
    install_without_reset(site);
    let _relay = site.relay();
    check_pending_entries(release, site);
    assert_eq!(site.cached(FRESH), FRESH, "{}", site.url);
    check_writes(site);
}

#[test]
fn the_stamps_of_0_1_6_reset_only_the_table_whose_columns_changed_while_no_relay_ran() {
    let site = Site::sqlite();
    restore("0.1.6", &site);
    for line in read("0.1.6", "sqlite.stamps").lines() {
        let (key, text) = line.split_once(' ').expect("a key and its text");
        site.call::<()>(&["SET", key, text]);
    }
    site.sql("ALTER TABLE users ADD later integer");
    let relay = site.relay();
    site.wait_until_removed("user:2");
    wait_for_page(&relay, "/metrics", 200, "resets_total{outbox=\"cache\",cause=\"columns\"} 1\n");
    assert_eq!(site.cached(&["post:4", "odd", "pair:2"]), ["post:4", "odd", "pair:2"]);
}

fn install_without_reset(site: &Site) {
    let count = site.count(OUTBOX);
    site.succeeds("install");
    assert_eq!(site.count(OUTBOX), count, "{}", site.url);
}

/// Needs a running relay.
fn check_pending_entries(release: &str, site: &Site) {
    site.wait_until_relayed();
    assert_eq!(site.cached(&stale(release, site)), [""; 0], "{}", site.url);
    site.succeeds("status");
}

/// Removes both outboxes of the recording. Needs a running relay of the first.
fn uninstall(release: &str, site: &Site) {
    site.succeeds("uninstall");
    drain_printed(release, site);
    assert_uninstalled(site);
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

/// Fires each form of trigger.
fn check_writes(site: &Site) {
    let check =
        |sql: &str, removed: &[&str]| site.check(sql, removed, &["post:4", "posts", "user:9"]);
    check("UPDATE posts SET likes = 2 WHERE id = 1", POST_1);
    check("UPDATE posts SET id = id + 2 WHERE id > 4", &["post:5", "post:6", "post:7", "post:8"]);
    check("INSERT INTO posts VALUES (9, 'e', 'nine', 0)", &["post:9", "post:e:nine", "site:e"]);
    let odd = if site.mysql.is_some() { "`Odd.Name`" } else { "\"Odd.Name\"" };
    check(&format!("DELETE FROM {odd}"), &[ODD]);
    if site.postgres.is_some() {
        check("UPDATE \"Shop\".orders SET id = 11", &["order:1", "order:11"]);
        check("TRUNCATE high", &["order:11"]);
        check("DELETE FROM users", &["user:1"]);
        check("TRUNCATE edited", &["third:9", "third-all", "third-constant"]);
    } else if site.mysql.is_some() {
        check("DELETE FROM users WHERE id = 2", &["user:2", "order:2"]);
        check("UPDATE users SET id = 4 WHERE id = 3", &["user:3", "user:4", "order:3"]);
        check("DELETE FROM pairs", &[PAIR]);
    } else {
        check("UPDATE OR REPLACE posts SET slug = 'nine' WHERE id = 2", &["post:2", "post:9"]);
        check("UPDATE OR REPLACE users SET live = 1 WHERE id = 2", &["user:2", "user:3"]);
        check("REPLACE INTO pairs VALUES ('A', NULL)", &[PAIR]);
    }
}

/// Relays and removes the second outbox, which a migration has installed.
fn drain_printed(release: &str, site: &Site) {
    fs::write(site.file(), read(release, "printed.toml")).expect("writable");
    let (flags, table) = match site.postgres {
        Some(_) => ("--schema Shop", "\"Shop\".items"),
        None => ("", "items"),
    };
    let keys = ["item:1", "item:2", "item:3"];
    site.cache(&keys);
    let _relay = site.writer(2, &format!("outbox run {flags} --nodes NODE"));
    site.wait_until_removed("item:1");
    site.sql(&format!("INSERT INTO {table} VALUES (2)"));
    site.wait_until_removed("item:2");
    // The status would fail for the old entry.
    let outbox = match site.postgres {
        Some(_) => r#""Shop"."scatterhoard_outbox_printed-2""#,
        None => "`scatterhoard_outbox_printed-2`",
    };
    wait_until("the outbox is empty", TIMEOUT, || site.count(outbox) == 0);
    site.succeeds(&format!("status {flags}"));
    site.succeeds(&format!("uninstall {flags}"));
    assert_eq!(site.cached(&keys), ["item:3"]);
}

pub(crate) fn assert_uninstalled(site: &Site) {
    let objects = match (&site.postgres, &site.mysql) {
        (Some(_), _) => "(SELECT proname FROM pg_proc UNION SELECT relname FROM pg_class) o (name)",
        (_, Some(_)) => {
            "(SELECT TABLE_NAME AS name FROM information_schema.TABLES
            UNION SELECT ROUTINE_NAME FROM information_schema.ROUTINES
            UNION SELECT TRIGGER_NAME FROM information_schema.TRIGGERS) AS o"
        }
        (None, None) => "sqlite_master",
    };
    assert_eq!(site.count(&format!("{objects} WHERE name LIKE 'scatterhoard%'")), 0);
}
