//! Changes of rows, and the names that they invalidate, in both databases.

use scatterhoard_client::Cluster;
use scatterhoard_client::cache::Key as _;
use scatterhoard_launch::Signal;
use scatterhoard_writes::{Counter, Writes};

use crate::site::{BY_ID, OUTBOX, POSTS, Site, TIMEOUT, insert_posts};

#[test]
fn a_change_invalidates_the_names_of_its_old_and_new_rows() {
    for site in Site::both() {
        site.sql(POSTS);
        site.sql("CREATE TABLE notes (id integer, post integer REFERENCES posts ON DELETE CASCADE ON UPDATE CASCADE);
            INSERT INTO notes VALUES (7, 3), (8, 3), (9, 2)");
        let output = site.install(
            "[tables.posts]
            keys = ['post:${id}', 'django::1:${slug}']
            tags = ['#feed']
            reset.prefixes = ['post:', 'django:']
            [tables.notes]
            tags = ['#note:${post,id}']
            reset.prefixes = ['note:']",
        );
        assert!(
            output.contains("example django::1:a\n") && output.contains("example #note:2:9\n"),
            "{output}"
        );
        let _relay = site.relay();
        site.check(
            "UPDATE posts SET likes = 1 WHERE id = 1",
            &["post:1", "django::1:a", "feed"],
            &["post:2"],
        );
        site.check("UPDATE posts SET likes = 1 WHERE id = 0", &[], &["post:0", "feed"]);
        site.check("SAVEPOINT a; DELETE FROM posts; ROLLBACK TO a", &[], &["post:1", "feed"]);
        site.check(
            "UPDATE posts SET id = 4 WHERE id = 3",
            &["post:3", "post:4", "note:3:7", "note:4:8"],
            &["note:2:9"],
        );
        site.check("INSERT INTO posts (id) VALUES (5)", &["post:5", "feed"], &["django::1:"]);
        site.check("UPDATE posts SET likes = 1 WHERE id = 5", &["post:5"], &["django::1:"]);
        site.check("UPDATE posts SET slug = '' WHERE id = 5", &["django::1:"], &["post:1"]);
        site.check(
            "INSERT INTO posts VALUES (1, 'x', 0), (6, 'y', 0) ON CONFLICT (id) DO UPDATE SET slug = excluded.slug",
            &["post:1", "post:6", "django::1:a", "django::1:x", "django::1:y"],
            &["post:2"],
        );
        let long = format!("django::1:{}", "x".repeat(20_000));
        site.check(
            &format!("UPDATE posts SET slug = '{}' WHERE id = 6", &long[10..]),
            &[&long],
            &["jobs"],
        );
        site.check(
            "DELETE FROM posts WHERE id < 6",
            &["post:2", "note:2:9", "note:4:7"],
            &["post:99"],
        );
    }
}

#[test]
fn names_and_values_stay_text_in_printed_sql() {
    const TABLE: &str = r#""My ""T"" $$ $outbox$ 'a.b' %s\""#;
    const START: &str = "'a'' \\ $$ $outbox$ %s ? :x; -- é\n{b}$";
    const VALUE: &str = r"O'x: \ $$ % ${id} 猫";
    const UUID: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    for site in Site::both() {
        site.sql(&format!(
            r#"CREATE TABLE {TABLE} ("userId" bigint, "a,""b}}" text, names char(32), name uuid)"#
        ));
        let keys = [
            &format!(r#"{START}${{"a,""b}}"}}'"#),
            r#"t:${ userId , "a,""b}" }"#,
            "t:${names:uuid}/${name}",
        ];
        site.write_file(&format!(
            "[tables.{TABLE:?}]\nkeys = {keys:?}\nreset.prefixes = [{START:?}, 't:']"
        ));
        let script = site.succeeds("install --print");
        site.fails("status", "not installed");
        site.sql(&script.replace('\n', "\r\n    "));
        site.sql(&script.replace('\n', "\n\t"));
        site.succeeds("status");
        let _relay = site.relay();
        let hex = UUID.replace('-', "").to_uppercase();
        let insert = format!(
            "INSERT INTO {TABLE} VALUES ({}, '{}', '{hex}', '{UUID}')",
            i64::MIN,
            VALUE.replace('\'', "''")
        );
        let tuple = format!("t:{}", String::from_utf8_lossy(&(i64::MIN, VALUE).name()));
        for sql in [insert, format!("UPDATE {TABLE} SET name = name")] {
            site.check(
                &sql,
                &[&format!("{START}{VALUE}'"), &tuple, &format!("t:{UUID}/{UUID}")],
                &[START, "t:"],
            );
        }
    }
}

#[test]
fn keys_tags_and_resets_void_loads_in_progress() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(&format!("{BY_ID}tags = ['feed']"));
    let _relay = site.relay();
    let lease = |key| site.call::<(String, String, i64)>(&["HOARD.GET", key, "LEASE", "600000"]).1;
    let fills = |key, token: &str, tag| {
        site.call::<bool>(&["HOARD.FILL", key, token, "old", "TAGS", "1", tag])
    };
    let [one, two, three, page] = ["post:1", "post:2", "post:3", "page"].map(lease);
    site.check("UPDATE posts SET likes = 1 WHERE id = 1", &[], &[]);
    assert!(
        !fills("post:1", &one, "other")
            && !fills("page", &page, "feed")
            && fills("post:2", &two, "other")
    );
    site.succeeds("reset");
    assert!(!fills("post:3", &three, "other") && site.cached(&["post:2"]).is_empty());
    site.cache(&["post:2", "jobs"]);
    site.succeeds("reset --nodes NODE");
    assert_eq!(site.cached(&["post:2", "jobs"]), ["jobs"]);
}

#[test]
fn a_large_backlog_becomes_a_reset_of_its_table() {
    for site in Site::both() {
        site.sql("CREATE TABLE posts (id integer); CREATE TABLE users (id integer)");
        site.install(&format!(
            "{BY_ID}[tables.users]\ntags = ['#user:${{id}}']\nreset.prefixes = ['user:']"
        ));
        let _relay = site.relay();
        let users = |first, last| insert_posts(first, last).replace("posts", "users");
        site.check(
            &(users(1, 30) + &insert_posts(1, 2500)),
            &["post:2500", "user:30"],
            &["post:0", "user:0"],
        );
        let posts = insert_posts(1, 60_000) + &users(1, 1) + &insert_posts(60_001, 130_000);
        site.check(&posts, &["post:0", "user:1"], &["user:0"]);
        site.check(&(users(1, 900) + &users(901, 1800)), &["user:0"], &["post:0"]);
    }
}

#[test]
fn one_process_writes_a_like_and_invalidates_its_post() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(BY_ID);
    site.cache(&["post:1"]);
    let line = format!("--nodes NODE --table posts --period 50 --outbox {}", site.file().display());
    let mut writer = site.writer(1, &line);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let cluster = Cluster::connect([site.node.ports.listen().to_string()]).await.unwrap();
        Writes::builder(cluster)
            .build()
            .add(Counter::new("posts", "likes").row("id", 1), 5)
            .await
            .unwrap();
    });
    site.wait_until_removed("post:1");
    site.wait_until_relayed();
    assert!(writer.stop(Signal::TERM, TIMEOUT).unwrap().success());
    assert_eq!((site.count("posts WHERE likes = 5"), site.count(OUTBOX)), (1, 0));
}
