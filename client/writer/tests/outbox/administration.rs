//! Owners, grants, row security, renames and drops, which must not make the application's writes fail.

use std::thread;

use scatterhoard_launch::wait_until;

use crate::site::{BY_ID, OUTBOX, POSTS, Site, TIMEOUT, send, wait_for_page};

const WRITES: &str = "UPDATE posts SET likes = 1 WHERE id = 1; UPDATE posts SET likes = 2;
    INSERT INTO part VALUES (1); TRUNCATE parts;";

/// The role `owner`, which is no superuser, has installed an outbox for a plain and a partitioned table.
fn owned_site() -> Site {
    let mut site = Site::postgres();
    site.sql(&format!(
        "CREATE ROLE owner LOGIN; CREATE ROLE other LOGIN; GRANT CREATE ON SCHEMA public TO PUBLIC;
        SET LOCAL ROLE owner; {POSTS} CREATE TABLE parts (id integer) PARTITION BY LIST (id);
        CREATE TABLE part PARTITION OF parts DEFAULT"
    ));
    site.log_in("owner");
    site.install(&format!("{BY_ID}{}", BY_ID.replace("post", "part")));
    site
}

#[test]
fn writes_pass_a_broken_outbox_and_each_repair_resets() {
    let mut site = owned_site();
    site.log_in("app");
    // One session, whose plans are older than the faults.
    let mut session = site.session(WRITES);
    for (fault, report, repair) in [
        ("ALTER TABLE @ OWNER TO other", "GRANT INSERT", "ALTER TABLE @ OWNER TO owner"),
        ("REVOKE INSERT ON @ FROM owner", "GRANT INSERT", ""),
        (
            "REVOKE USAGE ON SCHEMA public FROM PUBLIC",
            "GRANT USAGE",
            "GRANT USAGE ON SCHEMA public TO PUBLIC",
        ),
        (
            "ALTER TABLE @ ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
            "row-level security",
            "CREATE POLICY everything ON @ TO owner USING (true)",
        ),
        ("ALTER TABLE @ RENAME TO moved", "not installed", "ALTER TABLE moved RENAME TO @"),
        ("ALTER TABLE @ RENAME TO moved", "not installed", ""),
        ("DROP TABLE @, scatterhoard_templates_cache CASCADE", "not installed", ""),
    ] {
        site.sql(&format!("DELETE FROM {OUTBOX}; {}", fault.replace('@', OUTBOX)));
        site.fails("status", report);
        send(&mut session, WRITES);
        if !repair.is_empty() {
            site.sql(&repair.replace('@', OUTBOX));
            site.fails("status", "skipped entries");
        }
        site.succeeds("install");
        assert_eq!(site.count(&format!("{OUTBOX} WHERE name IN ('post:', 'part:')")), 2, "{fault}");
        send(&mut session, WRITES);
        assert_eq!(
            site.count(&format!("{OUTBOX} WHERE name IN ('post:1', 'part:1')")),
            3,
            "{fault}"
        );
    }
    site.sql(&format!("ALTER TABLE {OUTBOX} RENAME name TO other"));
    site.fails("status", "lost its column name");
    site.sql(&format!("ALTER TABLE {OUTBOX} RENAME other TO name"));
    site.refuses(&format!("DROP TABLE {OUTBOX}"), "depend on it");
    send(
        &mut session,
        &format!("ALTER SCHEMA public RENAME TO shop; SET search_path = shop; {WRITES}"),
    );
    site.fails("status --schema shop", "does not reach the outbox");
    site.succeeds("install --schema shop");
    assert_eq!(site.count(&format!("shop.{OUTBOX} WHERE name = 'post:'")), 2);
}

#[test]
fn a_write_that_waits_for_a_new_owner_passes_and_a_later_relay_resets() {
    let mut site = owned_site();
    site.log_in("app");
    let tables = [OUTBOX, "scatterhoard_templates_cache"];
    let changes = tables.map(|it| format!("ALTER TABLE {it} OWNER TO other;")).concat();
    let mut migration = site.session(&format!("BEGIN; {changes}"));
    thread::scope(|scope| {
        scope.spawn(|| drop(site.session(WRITES)));
        wait_until("it waits", TIMEOUT, || site.count("pg_locks WHERE NOT granted") > 0);
        send(&mut migration, "COMMIT;");
    });
    site.sql(
        &["posts", "parts", "part"].map(|it| format!("ALTER TABLE {it} OWNER TO other;")).concat(),
    );
    site.log_in("other");
    site.cache(&["post:1"]);
    site.sql(&format!("GRANT INSERT ON {OUTBOX} TO owner"));
    let relay = site.relay();
    site.wait_until_removed("post:1");
    wait_for_page(&relay, "/ready", 503, "skipped or hidden");

    // Without its counter, a skipped entry would leave no trace.
    site.sql(&format!(
        "REVOKE ALL ON {OUTBOX} FROM owner; REVOKE ALL ON ALL SEQUENCES IN SCHEMA public FROM PUBLIC"
    ));
    site.refuses(WRITES, "permission denied");
    site.fails("status", "PUBLIC may not use");
    site.succeeds("install");
    wait_for_page(&relay, "/ready", 200, "ok");
    site.check(WRITES, &["post:1"], &[]);
    site.succeeds("uninstall");
    site.sql(WRITES);
}

#[test]
fn a_role_that_may_only_create_triggers_installs_an_edited_file() {
    let mut site = owned_site();
    site.succeeds("uninstall");
    site.sql("GRANT ALL ON posts, parts, part TO other");
    site.log_in("other");
    site.install(&format!("{BY_ID}{}", BY_ID.replace("post", "part")));
    site.install(&BY_ID.replace("post:", "new:"));
    site.sql(WRITES);
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'new:1'")), 2);
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name IN ('post:1', 'part:1')")), 0);

    site.sql(&format!("ALTER TABLE {OUTBOX} DROP CONSTRAINT {OUTBOX}_pkey, ADD PRIMARY KEY (id)"));
    site.fails("install --upgrade", "only the owner of the tables");
    site.succeeds("uninstall --force");
}

#[test]
fn a_role_that_cannot_read_the_count_of_skips_says_so() {
    let mut site = owned_site();
    site.sql(&format!(
        "GRANT SELECT, DELETE ON {OUTBOX} TO other; REVOKE ALL ON ALL SEQUENCES IN SCHEMA public FROM PUBLIC;
        REVOKE INSERT ON {OUTBOX} FROM owner; {WRITES} GRANT INSERT ON {OUTBOX} TO owner"
    ));
    site.log_in("other");
    let repair = "GRANT SELECT ON public.scatterhoard_skipped_cache TO other";
    site.fails("status", repair);
    site.sql(repair);
    site.fails("status", "skipped entries");
}

#[test]
fn a_role_that_may_insert_only_columns_is_repaired() {
    let site = owned_site();
    site.sql(&format!(
        "REVOKE ALL ON {OUTBOX} FROM owner; GRANT SELECT, INSERT (template, name) ON {OUTBOX} TO owner"
    ));
    site.succeeds("install");
    site.sql(WRITES);
    site.succeeds("status");
}

#[test]
fn a_role_that_a_policy_admits_appends_without_a_counter() {
    let site = owned_site();
    site.sql(&format!(
        "DROP SEQUENCE scatterhoard_skipped_cache; CREATE POLICY own ON {OUTBOX} USING (current_user = 'owner');
        ALTER TABLE {OUTBOX} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; {WRITES}"
    ));
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name IN ('post:', 'post:1')")), 2);
}

#[test]
fn default_grants_hidden_entries_and_namesakes_are_reported() {
    let mut site = Site::postgres();
    site.sql(&format!(
        "{POSTS} CREATE ROLE relay LOGIN; ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO relay;
        CREATE SCHEMA acme; CREATE TABLE acme.posts (id integer)"
    ));
    assert!(site.install(BY_ID).contains("the role relay has DELETE, INSERT"));
    site.refuses(
        "SET LOCAL ROLE relay; DELETE FROM scatterhoard_templates_cache",
        "permission denied",
    );
    site.warns("status", "other schemas, such as acme");
    for table in [OUTBOX, "scatterhoard_templates_cache"] {
        site.sql(&format!("ALTER TABLE {table} ENABLE ROW LEVEL SECURITY"));
        site.log_in("app");
        site.warns("status", &format!("hides scatterhoard_outbox.{table}"));
        site.log_in("relay");
        site.fails("status", "row-level security");
        let relay = site.relay();
        wait_for_page(&relay, "/metrics", 200, "ready{outbox=\"cache\"} 0\n");
        site.sql(&format!("CREATE POLICY relays ON {table} TO relay USING (true)"));
        site.succeeds("status");
    }
    site.sql(&format!("REVOKE DELETE ON {OUTBOX} FROM relay"));
    site.warns("status", "GRANT DELETE");
    site.sql(&format!(
        "REVOKE ALL ON {OUTBOX} FROM relay; REVOKE ALL ON SCHEMA public, scatterhoard_outbox FROM PUBLIC"
    ));
    site.fails("status", "GRANT USAGE ON SCHEMA scatterhoard_outbox TO relay");
    site.fails("status", "GRANT SELECT, DELETE");
}

#[test]
fn an_installation_that_is_killed_at_any_step_loses_no_entry() {
    let site = Site::postgres();
    let tables = ["as", "bs", "cs"].map(|it| format!("t{it}"));
    tables.iter().for_each(|it| site.sql(&format!("CREATE TABLE {it} (id integer)")));
    let rule =
        |table: &str, age| BY_ID.replace("posts", table).replace("post", &format!("{age}{table}"));
    site.install(&tables.iter().map(|it| rule(it, "old")).collect::<String>());
    let relay = site.relay();
    site.write_file(&(rule("tas", "new") + &rule("tbs", "new")));
    for (lock, keys) in [
        ("SELECT FROM tas", &["oldtas:1", "oldtbs:1", "oldtcs:1"][..]),
        ("SELECT FROM tbs", &["newtas:1", "oldtbs:1", "oldtcs:1"]),
        ("SELECT FROM tcs", &["newtas:1", "newtbs:1", "oldtcs:1"]),
        ("SELECT FROM scatterhoard_templates_cache FOR SHARE", &["newtas:1", "newtbs:1"]),
    ] {
        let mut blocker = site.session(&format!("BEGIN; {lock};"));
        let installation = site.spawn("install");
        let waiting = "pg_stat_activity WHERE wait_event IN ('PgSleep', 'transactionid')";
        wait_until("it waits", TIMEOUT, || site.count(waiting) > 0);
        drop(installation);
        send(&mut blocker, "COMMIT;");
        wait_until("it ends", TIMEOUT, || site.count("pg_locks WHERE locktype = 'advisory'") == 0);
        site.check(
            &tables.each_ref().map(|it| format!("INSERT INTO {it} VALUES (1);")).concat(),
            keys,
            &[],
        );
    }
    site.succeeds("install");
    wait_for_page(&relay, "/ready", 200, "ok");
    wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 0\n");
}

#[test]
fn triggers_that_miss_replicated_writes_are_reported_and_repaired() {
    let site = Site::postgres();
    site.sql(POSTS);
    site.install(BY_ID);
    site.sql("ALTER TABLE posts ENABLE TRIGGER USER");
    site.warns("status", "session_replication_role");
    site.succeeds("install");
    assert_eq!(site.count("pg_trigger WHERE tgenabled <> 'A'"), 0);
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'post:'")), 1);
}

#[test]
fn a_dropped_outbox_of_sqlite_is_repaired_with_a_reset() {
    let site = Site::sqlite();
    site.sql(POSTS);
    assert!(site.install(BY_ID).contains("BEGIN IMMEDIATE"));
    site.sql(&format!("DROP TABLE {OUTBOX}; DROP TABLE scatterhoard_templates_cache"));
    site.succeeds("install");
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'post:'")), 1);
}

#[test]
fn an_installation_waits_for_a_prepared_transaction_without_blocking_writes() {
    let mut site = Site::postgres();
    drop(site.session("ALTER SYSTEM SET max_prepared_transactions = 1;"));
    let postgres = site.postgres.as_mut().unwrap();
    postgres.kill();
    postgres.start_again();
    let mut session =
        site.session(&format!("{POSTS} BEGIN; DELETE FROM posts; PREPARE TRANSACTION 'open';"));
    site.write_file(BY_ID);
    let _installation = site.spawn("install");
    let waiting = "pg_stat_activity WHERE wait_event = 'PgSleep'";
    wait_until("it waits", TIMEOUT, || site.count(waiting) > 0);
    let write = "DO 'BEGIN PERFORM pg_sleep(0.1); LOCK posts IN ROW EXCLUSIVE MODE NOWAIT; END';";
    send(&mut session, &write.repeat(10));
}
