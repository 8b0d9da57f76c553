//! Late commits, foreign entries, and servers that fail.

use scatterhoard_launch::{Signal, wait_until};

use crate::site::{BY_ID, OUTBOX, POSTS, Site, TIMEOUT, insert_posts, send, wait_for_page};

#[test]
fn a_commit_between_a_reset_and_its_deletion_keeps_its_entry() {
    let site = Site::postgres();
    site.sql("CREATE TABLE posts (id integer)");
    site.install(BY_ID);
    site.sql(&insert_posts(2, 55_000));
    let mut late = site.session("BEGIN; INSERT INTO posts VALUES (1);");
    site.sql(&insert_posts(55_001, 110_000));
    // The deletion of the first page waits for this lock.
    let mut lock = site.session(&format!("BEGIN; SELECT FROM {OUTBOX} WHERE id = 1 FOR UPDATE;"));
    site.cache(&["post:1"]);
    let _relay = site.relay();
    site.wait_until_removed("post:1");
    site.cache(&["post:1"]);
    send(&mut late, "COMMIT;");
    send(&mut lock, "COMMIT;");
    site.wait_until_removed("post:1");

    send(&mut late, "BEGIN; INSERT INTO posts VALUES (1);");
    site.check("INSERT INTO posts VALUES (2)", &["post:2"], &["post:1"]);
    send(&mut late, "COMMIT;");
    site.wait_until_removed("post:1");
}

#[test]
fn entries_outside_of_the_templates_are_discarded_and_reported() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(BY_ID);
    let relay = site.relay();
    let foreign = format!(
        "INSERT INTO {OUTBOX} (template, name) SELECT id, 'jobs' FROM scatterhoard_templates_cache;
        INSERT INTO {OUTBOX} (name) VALUES ('jobs'), (''); DELETE FROM posts"
    );
    site.check(&foreign, &["post:1"], &["jobs"]);
    wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 4\n");
    wait_until("a warning", TIMEOUT, || relay.log().contains("discarded entries"));
}

#[test]
fn entries_wait_for_a_hanging_node_and_a_killed_database() {
    let mut site = Site::postgres();
    site.sql(POSTS);
    site.install(BY_ID);
    let relay = site.relay();
    site.cache(&["post:1"]);
    site.node.signal(Signal::STOP).unwrap();
    site.sql(&format!(
        "UPDATE posts SET likes = 1; UPDATE {OUTBOX} SET created = now() - interval '1000 s'"
    ));
    site.fails("status", "older than a minute");
    wait_for_page(&relay, "/metrics", 200, "lag_seconds{outbox=\"cache\"} 10");
    wait_for_page(&relay, "/ready", 503, "cannot be relayed");
    assert_eq!(site.count(OUTBOX), 3);
    site.postgres.as_mut().unwrap().kill();
    site.node.signal(Signal::CONT).unwrap();
    wait_for_page(&relay, "/ready", 503, "cannot be read");
    site.postgres.as_mut().unwrap().start_again();
    site.wait_until_removed("post:1");
    wait_for_page(&relay, "/ready", 200, "ok");
    site.check("UPDATE posts SET likes = 2", &["post:1"], &[]);
}

#[test]
fn keys_that_keep_failing_do_not_hide_later_ones() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(BY_ID);
    site.call::<()>(&["ACL", "SETUSER", "relay", "on", "nopass", "+@all", "~post:?"]);
    site.cache(&["post:1"]);
    site.sql(&(insert_posts(10, 2109) + "DELETE FROM posts WHERE id = 1"));
    let _relay = site.writer(1, "outbox run --nodes NODE --user relay");
    site.wait_until_removed("post:1");
    wait_until("only the refused keys remain", TIMEOUT, || site.count(OUTBOX) == 2100);
}

#[test]
fn an_installation_yields_to_a_transaction_and_a_wider_key_causes_no_resets() {
    let site = Site::postgres();
    site.sql("CREATE TABLE posts (id integer); CREATE TABLE parts (id integer, kind integer) PARTITION BY LIST (kind);
        CREATE TABLE part PARTITION OF parts DEFAULT");
    site.write_file(&format!("{BY_ID}{}", BY_ID.replace("post", "part")));
    let mut session = site.session("BEGIN; INSERT INTO posts VALUES (1);");
    std::thread::scope(|scope| {
        scope.spawn(|| site.succeeds("install"));
        wait_until("it waits", TIMEOUT, || site.count("pg_locks WHERE NOT granted") > 0);
        send(&mut session, "SELECT pg_sleep(1.2); INSERT INTO parts VALUES (1); COMMIT;");
    });
    send(
        &mut session,
        "UPDATE parts SET id = 2; ALTER TABLE parts ALTER id TYPE bigint; UPDATE parts SET id = 3;",
    );
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name IN ('part:2', 'part:3')")), 3);
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'part:'")), 0);
}

#[test]
fn polls_skip_deleted_entries_but_no_late_commit_and_no_repeated_id() {
    let site = Site::postgres();
    site.sql("CREATE TABLE posts (id integer)");
    site.install(BY_ID);
    site.sql(&insert_posts(1, 200));
    let _snapshot = site.session("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT txid_current();");
    drop(site.session("ALTER SYSTEM SET log_statement = 'all'; SELECT pg_reload_conf();"));
    let wait_for_floor = |id: u32| {
        let poll = format!("WHERE id > {id} AND NOT");
        wait_until(&poll, TIMEOUT, || site.postgres_log().contains(&poll));
    };
    let _relay = site.relay();
    wait_for_floor(200);
    let mut late = site.session("BEGIN; INSERT INTO posts VALUES (0);");
    site.check(&insert_posts(1, 200), &["post:1"], &["post:0"]);
    let checks_count = || site.postgres_log().matches("FROM pg_locks").count();
    let before = checks_count();
    wait_until("the floor could have risen", TIMEOUT, || checks_count() > before + 2);
    assert!(!site.postgres_log().contains("id > 401"));
    send(&mut late, "COMMIT;");
    site.wait_until_removed("post:0");
    wait_for_floor(401);

    // As from a publisher: one id twice, of which the older entry commits during the deletion of the newer.
    let entry = |key: &str, age: &str| {
        format!(
            "INSERT INTO {OUTBOX} OVERRIDING SYSTEM VALUE SELECT 7, id, now() - interval '{age}', '{key}'
            FROM scatterhoard_templates_cache WHERE kind = 'key';"
        )
    };
    site.check(&entry("post:1", "0"), &["post:1"], &["post:2"]);
    site.cache(&["post:1"]);
    let lock = format!("BEGIN; LOCK TABLE {OUTBOX} IN SHARE MODE;");
    send(&mut late, &[entry("post:1", "0"), lock, entry("post:2", "20 s")].concat());
    site.wait_until_removed("post:1");
    send(&mut late, "COMMIT;");
    site.wait_until_removed("post:2");
    site.check(&format!("TRUNCATE {OUTBOX} RESTART IDENTITY; DELETE FROM posts"), &["post:1"], &[]);
}
