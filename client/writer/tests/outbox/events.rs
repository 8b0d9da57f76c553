//! Values that become old without an entry, or after its invalidation.

use std::fs;

use scatterhoard_launch::{Server, hoard, wait_ready, wait_until};

use crate::site::{
    BY_ID, OUTBOX, POSTS, Site, TIMEOUT, hoard_program, insert_posts, wait_for_log, wait_for_page,
};

#[track_caller]
fn wait_for_count(relay: &Server, series: &str, cause: &str, count: u32) {
    let line = format!("{series}_total{{outbox=\"cache\",cause=\"{cause}\"}} {count}\n");
    wait_for_page(relay, "/metrics", 200, &line);
}

fn wait_for_stamp(site: &Site, cause: &str) {
    let pattern = format!("scatterhoard:outbox:cache:{cause}:*");
    wait_until(cause, TIMEOUT, || !site.call::<Vec<String>>(&["KEYS", &pattern]).is_empty());
}

#[test]
fn changed_columns_and_a_promotion_cause_a_warning_or_a_reset() {
    let mut site = Site::postgres();
    site.sql(POSTS);
    site.install(&format!("reset_after = []\n{BY_ID}"));
    site.cache(&["post:1"]);
    let warning = site.relay();
    site.sql("ALTER TABLE posts ADD briefly integer; ALTER TABLE posts DROP briefly");
    wait_for_log(&warning, "may be old, because its columns");
    assert_eq!(site.call::<Vec<String>>(&["KEYS", "*"]), ["post:1"]);

    site.write_file(BY_ID);
    let resetting = site.writer(2, "outbox run --nodes NODE");
    wait_for_stamp(&site, "columns");
    drop(resetting);
    site.sql("ALTER TABLE posts ALTER likes TYPE integer USING likes + 1");
    let resetting = site.writer(2, "outbox run --nodes NODE");
    site.wait_until_removed("post:1");
    wait_for_count(&resetting, "resets", "columns", 1);

    site.cache(&["post:1"]);
    site.sql("CREATE INDEX ON posts (likes); GRANT SELECT ON posts TO PUBLIC; ANALYZE posts");
    fs::write(site.postgres_folder().join("standby.signal"), "").unwrap();
    site.postgres.as_mut().unwrap().kill();
    site.postgres.as_mut().unwrap().start_again();
    site.fails("status", "standby");
    drop(site.session("SELECT pg_promote();"));
    site.wait_until_removed("post:1");
    wait_for_count(&warning, "resets_omitted", "failover", 1);
    wait_for_count(&resetting, "resets", "columns", 1);
    wait_for_page(&warning, "/ready", 200, "ok");
}

#[test]
fn a_start_from_an_old_snapshot_resets_but_a_reshape_does_not() {
    let mut site = Site::sqlite();
    site.node.kill();
    let mut command = hoard::command(&hoard_program(), site.node.ports);
    command.args(["--data-dir", "data", "--fsync", "snapshot", "--partitions", "1"]);
    site.node.start(command).unwrap();
    wait_ready([&mut site.node], hoard::check_ready).unwrap();
    site.sql(POSTS);
    site.install(BY_ID);
    site.cache(&["post:1"]);
    site.call::<()>(&["SAVE"]);
    let relay = site.relay();
    site.check("UPDATE posts SET likes = 1", &["post:1"], &[]);
    site.node.kill();
    site.node.restart().unwrap();
    wait_ready([&mut site.node], hoard::check_ready).unwrap();
    wait_for_count(&relay, "resets", "recovery", 1);
    assert_eq!(site.cached(&["post:1"]), [""; 0]);

    site.cache(&["post:1"]);
    let mut reshape = scatterhoard_launch::command(&hoard_program());
    reshape.args(["partitions", "4", "--http", &site.node.ports.http().to_string()]);
    assert!(reshape.output().unwrap().status.success());
    wait_until("the stamp has four partitions", TIMEOUT, || {
        let keys: Vec<String> = site.call(&["KEYS", "*:recovery:*"]);
        keys.iter().any(|key| site.call::<String>(&["GET", key]).matches(',').count() == 4)
    });
    assert_eq!(site.cached(&["post:1"]), ["post:1"]);

    // A restart of the relay is no event, whichever stamps it may read and store.
    drop(relay);
    for (user, rights) in [
        ("all", "+@all"),
        ("least", "+select"),
        ("probe", "+hoard.probe"),
        ("read", "+hoard.probe +get"),
    ] {
        let rules = format!(
            "ACL SETUSER {user} on >secret ~* +cluster|slots +del +hoard.invalidate {rights}"
        );
        site.call::<()>(&Vec::from_iter(rules.split(' ')));
        if user == "read" {
            site.call::<Vec<String>>(&["KEYS", "scatterhoard:*"])
                .iter()
                .for_each(|key| site.call::<()>(&["DEL", key]));
        }
        let _relay =
            site.writer(1, &format!("outbox run --nodes NODE --user {user} --password secret"));
        site.check("UPDATE posts SET likes = 2 WHERE id = 2", &["post:2"], &[]);
        site.check("UPDATE posts SET likes = 3 WHERE id = 2", &["post:2"], &[]);
        assert_eq!(site.cached(&["post:1"]), ["post:1"], "{user}");
    }
}

#[test]
fn by_default_a_row_from_an_older_snapshot_does_not_stay_cached() {
    let site = Site::sqlite();
    site.sql(POSTS);
    fs::write(site.file(), format!("name = 'cache'\n{BY_ID}")).unwrap();
    site.succeeds("install");
    let _relay = site.relay();
    site.check("DELETE FROM posts WHERE id = 1", &["post:1"], &["post:2"]);
    assert!(site.call::<String>(&["INFO", "commandstats"]).contains("cmdstat_del:calls=2,"));
}

#[test]
fn the_second_invalidation_survives_its_relay_and_delays_no_other_entry() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(&format!("repeat_after_ms = 30000\n{BY_ID}tags = ['#feed']"));
    let relay = site.relay();
    for (key, sql) in [("post:1500", insert_posts(4, 1500)), ("post:0", insert_posts(0, 0))] {
        site.cache(&[key]);
        site.sql(&sql);
        site.wait_until_removed(key);
    }
    drop(relay);
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'post:0'")), 1);
    site.cache(&["post:0", "feed"]);
    site.write_file(&format!("repeat_after_ms = 300\n{BY_ID}tags = ['#feed']"));
    let _relay = site.relay();
    site.wait_until_relayed();
    assert_eq!(site.cached(&["post:0", "feed", "post:1"]), [""; 0]);
    site.call::<()>(&["CONFIG", "RESETSTAT"]);
    site.check("DELETE FROM posts WHERE id = 1", &["post:1"], &["post:2"]);
    assert!(site.call::<String>(&["INFO", "commandstats"]).contains("cmdstat_del:calls=2,"));
}

#[test]
fn a_template_whose_keys_never_exist_is_named() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(&BY_ID.replace("}'", "}', 'post:v2:${id}'"));
    let relay = site.relay();
    site.check(&insert_posts(4, 203), &["post:4"], &[]);
    wait_for_log(&relay, "keys of \"post:v2:${id}\" existed");
    assert!(!relay.log().contains("\"post:${id}\""));
    wait_for_page(
        &relay,
        "/metrics",
        200,
        "found_total{outbox=\"cache\",template=\"post:${id}\"} 1\n",
    );
    wait_for_page(&relay, "/ready", 200, "ok");
}
