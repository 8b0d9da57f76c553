//! The outbox in MySQL and MariaDB.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;

use scatterhoard_client::cache::Key as _;
use scatterhoard_launch::{Process, wait_until};

use crate::site::{BY_ID, OUTBOX, Site, TIMEOUT, wait_for_log, wait_for_page};

const POSTS: &str = "CREATE TABLE posts (id int PRIMARY KEY, slug varchar(9) UNIQUE, likes int);
    INSERT INTO posts VALUES (1, 'a', 0), (2, 'b', 0), (3, 'c', 0);";

/// Executes a script in the client of the server, which stays open.
pub(crate) fn session(site: &Site, script: &str) -> Process {
    let mut client = site.mysql.as_ref().expect("a server").client();
    let mut session =
        Process::spawn(client.stdin(Stdio::piped()).stdout(Stdio::piped())).expect("installed");
    send(&mut session, script);
    session
}

fn send(session: &mut Process, script: &str) {
    writeln!(session.stdin.as_mut().expect("a pipe"), "{script}\nSELECT 'done';").expect("it runs");
    let mut lines = BufReader::new(session.stdout.as_mut().expect("a pipe")).lines();
    assert!(lines.any(|line| line.expect("text") == "done"), "{script}");
}

fn wait_for_lock_waits(site: &Site, count: i64) {
    wait_until("transactions wait", TIMEOUT, || {
        // The server renews this table only after a pause.
        site.sql("DO SLEEP(0.2)");
        site.count("information_schema.INNODB_TRX WHERE trx_state = 'LOCK WAIT'") >= count
    });
}

fn section(name: &str, key: &str) -> String {
    format!("[tables.{name}s]\nkeys = ['{name}:{key}']\nreset.prefixes = ['{name}:']\n")
}

#[test]
fn each_kind_of_statement_invalidates_the_names_of_its_rows() {
    let site = Site::mysql();
    site.sql(&format!("{POSTS} CREATE TABLE users (id int)"));
    let output = site.install(
        "[tables.posts]\nkeys = ['post:${id}', 'slug:${slug}']\ntags = ['#feed']\nreset.prefixes = ['post:', 'slug:']
        [tables.users]\ntags = ['#user:${id}']\nreset.prefixes = ['user:']",
    );
    for text in ["example slug:a\n", "the column slug ignores case", "ACCOUNT LOCK", "SHOW_ROUTINE"]
    {
        assert!(output.contains(text), "{output}");
    }
    let _relay = site.relay();
    site.check(
        "UPDATE posts SET likes = 1 WHERE id = 1",
        &["post:1", "slug:a", "feed"],
        &["post:2"],
    );
    site.check("SAVEPOINT a; DELETE FROM posts; ROLLBACK TO a", &[], &["post:1", "feed"]);
    site.check(
        "UPDATE posts SET id = 4, slug = 'C' WHERE id = 3",
        &["post:3", "post:4", "slug:c", "slug:C"],
        &["post:1"],
    );
    site.check("INSERT INTO posts (id) VALUES (5)", &["post:5", "feed"], &["slug:"]);
    site.check("REPLACE INTO posts VALUES (6, 'a', 0)", &["post:1", "post:6"], &["post:2"]);
    site.check(
        "INSERT INTO posts VALUES (7, 'b', 0) ON DUPLICATE KEY UPDATE likes = 1",
        &["post:2"],
        &["post:7"],
    );
    site.check("DELETE FROM posts WHERE id < 6", &["post:2", "post:5"], &["post:6"]);
    let many = "INSERT INTO users WITH RECURSIVE n (id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM n WHERE id < 40)
        SELECT a.id * 40 + b.id FROM n AS a, n AS b";
    site.check(many, &["user:0"], &["post:0"]);
}

#[test]
fn names_have_the_spelling_of_the_libraries_also_from_printed_sql() {
    const START: &str = "'a'' \\ // %s ? :x; -- é\n{b}$";
    const VALUE: &str = r"O'x: \ % é";
    const UUID: &str = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    let site = Site::mysql();
    site.sql(
        "CREATE TABLE `My ``T`` é's` (id int(5) zerofill, name varchar(20) CHARSET latin1, a char(32), b binary(16),
        twice int AS (id * 2))",
    );
    let keys = [
        &format!("{START}${{name}}"),
        "t:${ID,name}",
        "t:${a:uuid}/${b:uuid}",
        "t:${name:lower}",
        "t:${twice}",
    ];
    let table = "\"My `T` é's\"";
    site.write_file(&format!(
        "[tables.{table:?}]\nkeys = {keys:?}\nreset.prefixes = [{START:?}, 't:']"
    ));
    let script = site.succeeds("install --print");
    site.fails("status", "not installed");
    drop(session(&site, &script));
    drop(session(&site, &script));
    site.succeeds("status");
    let relay = site.relay();
    let hex = UUID.replace('-', "").to_uppercase();
    let text = VALUE.replace('\\', r"\\").replace('\'', "''");
    let tuple = format!("t:{}", String::from_utf8_lossy(&(17, VALUE).name()));
    site.check(
        &format!("INSERT INTO `My ``T`` é's` VALUES (17, '{text}', '{hex}', x'{hex}', DEFAULT)"),
        &[
            &format!("{START}{VALUE}"),
            &tuple,
            &format!("t:{UUID}/{UUID}"),
            &format!("t:{}", VALUE.to_lowercase()),
            "t:34",
        ],
        &[START, "t:"],
    );
    site.check("UPDATE `My ``T`` é's` SET id = 18", &["t:34", "t:36"], &["t:"]);
    site.sql("TRUNCATE `My ``T`` é's`");
    site.wait_until_removed("t:");
    drop(relay);
    drop(session(&site, &site.succeeds("uninstall --print")));
    assert_eq!(site.count("information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = 'app'"), 0);
    assert_eq!(site.count("information_schema.TABLES WHERE TABLE_SCHEMA = 'app'"), 1);
}

#[test]
fn cascades_invalidate_the_children() {
    let site = Site::mysql();
    site.sql(
        "CREATE TABLE users (id int PRIMARY KEY);
        CREATE TABLE posts (id int PRIMARY KEY, user int, FOREIGN KEY (user) REFERENCES users (id) ON DELETE CASCADE);
        CREATE TABLE notes (id int PRIMARY KEY, post int, editor int,
          FOREIGN KEY (post) REFERENCES posts (id) ON DELETE CASCADE ON UPDATE CASCADE,
          FOREIGN KEY (editor) REFERENCES users (id) ON DELETE SET NULL);
        CREATE TABLE nodes (id int PRIMARY KEY, parent int, FOREIGN KEY (parent) REFERENCES nodes (id) ON DELETE CASCADE);
        INSERT INTO users VALUES (1), (2), (3); INSERT INTO posts VALUES (1, 1), (2, 1), (3, 1), (4, 1);
        INSERT INTO notes VALUES (1, 1, NULL), (2, 1, NULL), (3, 2, 2), (4, 3, NULL);
        INSERT INTO nodes VALUES (1, NULL), (2, 1), (3, 2), (4, 2)",
    );
    site.install(&(section("note", "${id}") + &section("node", "${id}")));
    site.succeeds("status");
    let _relay = site.relay();
    site.check("DELETE FROM posts WHERE id = 1", &["note:1", "note:2"], &["note:3"]);
    site.check("DELETE FROM users WHERE id = 2", &["note:3"], &["note:4"]);
    site.check("DELETE FROM users WHERE id = 3; UPDATE posts SET user = 1", &[], &["note:3"]);
    site.check("UPDATE posts SET id = 9 WHERE id = 3", &["note:4"], &["node:1"]);

    let mut older = session(&site, "BEGIN; SELECT count(*) FROM notes;");
    site.check("INSERT INTO notes VALUES (5, 4, NULL)", &["note:5"], &[]);
    site.cache(&["note:5"]);
    send(&mut older, "DELETE FROM posts WHERE id = 4; COMMIT;");
    site.wait_until_removed("note:5");

    site.check("DELETE FROM users", &["note:3", "note:4"], &["node:1"]);
    site.check("DELETE FROM nodes WHERE id = 4", &["node:4"], &["node:3"]);
    site.check("DELETE FROM nodes WHERE id = 1", &["node:1", "node:2", "node:3"], &["note:1"]);

    site.sql("ALTER TABLE nodes ADD owner int, ADD FOREIGN KEY (owner) REFERENCES users (id) ON DELETE SET NULL");
    site.fails("status", "on users is missing");
}

#[test]
fn open_transactions_stall_neither_the_relay_nor_other_writes() {
    let site = Site::mysql();
    site.sql(&format!(
        "{POSTS} CREATE TABLE notes (id int PRIMARY KEY, post int, FOREIGN KEY (post) REFERENCES posts (id) ON DELETE CASCADE);
        INSERT INTO notes VALUES (1, 1), (2, 2)"
    ));
    site.install(&(section("note", "${id}") + BY_ID));
    site.sql("UPDATE posts SET likes = 1");
    let mut late = session(&site, "BEGIN; INSERT INTO posts (id) VALUES (4);");
    site.sql("UPDATE posts SET likes = 2 WHERE id = 3");
    let _relay = site.relay();
    site.check("UPDATE posts SET likes = 3 WHERE id = 3", &["post:3"], &["post:4"]);

    // This statement has appended the entries of post 1 and its note, and waits at post 2.
    send(&mut late, "SELECT id FROM posts WHERE id = 2 FOR UPDATE;");
    let mut bulk = session(&site, "");
    writeln!(bulk.stdin.as_mut().unwrap(), "DELETE FROM posts WHERE id IN (1, 2);").unwrap();
    wait_for_lock_waits(&site, 1);
    site.check("INSERT INTO posts (id) VALUES (9)", &["post:9"], &["post:4", "note:1", "note:2"]);
    send(&mut late, "COMMIT;");
    ["post:4", "note:1", "note:2"].into_iter().for_each(|key| site.wait_until_removed(key));
}

const NOTES: &str = "CREATE TABLE notes (id int PRIMARY KEY, post int, likes int,
      FOREIGN KEY (post) REFERENCES posts (id) ON DELETE CASCADE);
    INSERT INTO notes VALUES (1, 1, 0), (2, 1, 0), (3, 2, 0), (4, 2, 0);";

#[test]
fn sessions_of_dumps_and_tools_work_as_without_triggers() {
    let site = Site::mysql();
    site.sql(&format!("{POSTS} {NOTES}"));
    site.install(&(section("note", "${id}") + BY_ID));
    let _relay = site.relay();
    let mut load = session(
        &site,
        "SET unique_checks = 0, foreign_key_checks = 0; BEGIN; INSERT INTO posts (id) VALUES (4);",
    );
    site.check("UPDATE posts SET likes = 1 WHERE id = 3", &["post:3"], &["post:4"]);
    send(&mut load, "COMMIT;");
    site.cache(&["post:5", "note:1", "note:2", "note:3", "note:4"]);
    drop(session(
        &site,
        "LOCK TABLES posts WRITE; INSERT INTO posts (id) VALUES (5); DELETE FROM posts WHERE id = 2; UNLOCK TABLES;
        SET sql_select_limit = 1; DELETE p FROM posts AS p JOIN notes ON notes.post = p.id;",
    ));
    ["post:5", "note:1", "note:2", "note:3", "note:4"]
        .into_iter()
        .for_each(|key| site.wait_until_removed(key));
}

#[test]
fn the_deletion_of_a_parent_aborts_no_update_of_its_children() {
    let site = Site::mysql();
    site.sql(&format!("{POSTS} {NOTES}"));
    site.install(&section("note", "${id}:${likes}"));
    let mut first = session(&site, "BEGIN; UPDATE notes SET likes = 1 WHERE id = 2;");
    let mut waiting = Vec::new();
    for sql in ["DELETE FROM posts WHERE id = 1;", "UPDATE notes SET likes = 1 WHERE id = 1;"] {
        let mut other = session(&site, "");
        writeln!(other.stdin.as_mut().unwrap(), "{sql}").unwrap();
        waiting.push(other);
        wait_for_lock_waits(&site, waiting.len() as i64);
    }
    send(&mut first, "COMMIT;");
    waiting.iter_mut().for_each(|it| send(it, ""));
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'note:2:1'")), 2);
}

#[test]
fn writes_pass_while_columns_or_the_outbox_are_missing() {
    let site = Site::mysql();
    site.sql(POSTS);
    site.install(&section("post", "${slug}"));
    site.cache(&["post:x"]);
    site.sql("ALTER TABLE posts RENAME COLUMN slug TO name; UPDATE posts SET likes = 1");
    site.fails("status", "no column \"slug\"");
    let relay = site.relay();
    site.wait_until_removed("post:x");
    drop(relay);
    site.sql("ALTER TABLE posts RENAME COLUMN name TO slug");

    for (change, repair) in [
        (format!("RENAME TABLE {OUTBOX} TO away"), format!("RENAME TABLE away TO {OUTBOX}")),
        ("DROP PROCEDURE scatterhoard_append_cache".to_owned(), "DO 1".to_owned()),
        (format!("DROP TABLE {OUTBOX}, scatterhoard_skipped_cache"), "DO 1".to_owned()),
    ] {
        site.sql(&format!(
            "DELETE FROM {OUTBOX}; {change}; UPDATE posts SET likes = likes + 1; {repair}"
        ));
        site.fails("status", "outbox install");
        site.succeeds("install");
        site.succeeds("status");
        assert_eq!(site.count(&format!("{OUTBOX} WHERE name = 'post:'")), 1, "{change}");
    }
}

#[test]
fn a_relay_with_few_rights_notices_truncations_and_swapped_tables() {
    let mut site = Site::mysql();
    site.sql(&format!(
        "{POSTS} CREATE TABLE parts (id int) PARTITION BY HASH (id) PARTITIONS 2; CREATE USER relay; CREATE USER owner;
        GRANT ALL ON app.* TO owner"
    ));
    site.write_file(&(section("part", "${id}") + BY_ID));
    site.log_in("owner");
    site.fails("install", "an account needs SUPER");
    site.sql("SET GLOBAL log_bin_trust_function_creators = 1");
    site.warns("install", "lacks the right PROCESS");
    site.sql(&format!(
        "GRANT PROCESS ON *.* TO owner; GRANT SELECT, DELETE ON {OUTBOX} TO relay;
        GRANT SELECT ON scatterhoard_templates_cache TO relay"
    ));
    site.log_in("relay");
    site.fails("status", "GRANT EXECUTE ON PROCEDURE scatterhoard_inspect_cache TO 'relay'@'%'");
    site.sql("GRANT EXECUTE ON PROCEDURE scatterhoard_inspect_cache TO relay");
    let relay = site.relay();
    site.check("UPDATE posts SET likes = 1 WHERE id = 1", &["post:1"], &["post:0", "part:0"]);
    site.sql("ALTER TABLE parts TRUNCATE PARTITION p1");
    site.wait_until_removed("part:0");
    assert_eq!(site.cached(&["post:0"]), ["post:0"]);
    site.sql("TRUNCATE posts");
    site.wait_until_removed("post:0");
    wait_for_log(&relay, "it was truncated");

    site.sql("CREATE TABLE new LIKE posts; RENAME TABLE posts TO old, new TO posts");
    wait_for_page(&relay, "/ready", 503, "do not match");
    site.log_in("owner");
    site.succeeds("install");
    wait_for_page(&relay, "/ready", 200, "ok");
    assert_eq!(site.count("information_schema.TRIGGERS WHERE EVENT_OBJECT_TABLE = 'old'"), 0);
    site.check("INSERT INTO posts (id) VALUES (1)", &["post:1"], &[]);

    site.sql("DROP USER owner");
    site.log_in("root");
    site.fails("status", "definer");
    site.succeeds("install");
    site.sql("DELETE FROM posts");
}

#[test]
fn an_installation_lets_reads_pass_and_its_reset_outlasts_a_kill() {
    let site = Site::mysql();
    site.sql(&format!(
        "{POSTS} CREATE TABLE users (id int); CREATE TABLE logs (id int) ENGINE = MyISAM; CREATE VIEW views AS SELECT 1 AS id"
    ));
    for (name, cause) in [
        ("log", "logs has the engine MyISAM"),
        ("view", "views is a view"),
        ("none", "does not exist"),
    ] {
        site.write_file(&section(name, "${id}"));
        site.fails("install", cause);
    }
    site.install(&(section("user", "${id}") + BY_ID));
    site.succeeds("install");
    assert_eq!(site.count(OUTBOX), 0);

    site.write_file(&(section("user", "v2:${id}") + &section("post", "${slug}")));
    let mut reader = session(&site, "BEGIN; SELECT * FROM users;");
    let install = site.spawn("install");
    let waiting = "information_schema.PROCESSLIST WHERE STATE LIKE '%metadata lock'";
    wait_until("it waits for the second table", TIMEOUT, || site.count(waiting) > 0);
    assert_eq!(site.count("users"), 0);
    drop(install);
    site.sql("UPDATE posts SET likes = 1 WHERE id = 1");
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name IN ('post:1', 'post:a')")), 2);
    send(&mut reader, "COMMIT;");
    site.fails("status", "has not finished");
    site.succeeds("install");
    assert_eq!(site.count(&format!("{OUTBOX} WHERE name IN ('post:', 'user:')")), 2);
    site.succeeds("uninstall --nodes NODE");
    assert_eq!(site.count("information_schema.ROUTINES WHERE ROUTINE_SCHEMA = 'app'"), 0);
}
