//! Events that only SQLite has.

use crate::site::{BY_ID, POSTS, Site, wait_for_page};

#[test]
fn replace_invalidates_the_rows_that_it_deletes() {
    let site = Site::sqlite();
    site.sql("CREATE TABLE Posts (ID integer PRIMARY KEY, slug text COLLATE NOCASE UNIQUE, mail text, live integer);
        CREATE UNIQUE INDEX \"a (b\" ON posts (live, /* ), */ lower(trim([mail], ',''')) DESC) WHERE posts.live = 1 -- end
        ;
        INSERT INTO posts VALUES (1, 'a', 'a', 1), (2, 'b', 'b', 1), (3, 'c', 'c', 1), (4, 'd', 'c', 0);
        CREATE TABLE pairs (a text PRIMARY KEY ON CONFLICT REPLACE, b blob) WITHOUT ROWID;
        INSERT INTO pairs VALUES ('a', x'a0eebc999c0b4ef8bb6d6bb9bd380a11')");
    site.install(
        "[tables]
        posts = { keys = ['post:${id}', 'post:${slug}'], reset.prefixes = ['post:'] }
        'main.pairs' = { keys = ['pair:${b:uuid}'], reset.prefixes = ['pair:'] }",
    );
    let _relay = site.relay();
    site.check("REPLACE INTO posts (id, slug) VALUES (1, 'x')", &["post:a", "post:x"], &["post:2"]);
    site.check(
        "REPLACE INTO posts (slug) VALUES ('B')",
        &["post:2", "post:b", "post:5"],
        &["post:1"],
    );
    site.check("REPLACE INTO posts VALUES (6, 'y', 'C,', 1)", &["post:3"], &["post:4"]);
    site.check(
        "UPDATE OR REPLACE posts SET live = 1 WHERE id = 4",
        &["post:4", "post:6"],
        &["post:1"],
    );
    site.check("UPDATE posts SET slug = 'X' WHERE id = 1", &["post:x", "post:X"], &["post:4"]);
    site.check(
        "UPDATE posts SET slug = CAST(x'ff00' AS text) WHERE id = 1",
        &["post:X"],
        &["post:4"],
    );
    site.check(
        "INSERT INTO pairs VALUES ('a', NULL)",
        &["pair:a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"],
        &["pair:"],
    );
    site.check("DELETE FROM posts", &["post:1", "post:4"], &["post:9"]);
    site.succeeds("status");
    site.sql("CREATE UNIQUE INDEX later ON posts (mail)");
    site.fails("status", "is outdated");
}

#[test]
fn a_rebuilt_table_is_reported_and_install_repairs_it() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.install(BY_ID);
    let relay = site.relay();
    site.cache(&["post:1"]);
    site.sql("CREATE TABLE new__posts (id integer PRIMARY KEY, likes integer);
        INSERT INTO new__posts SELECT id, 7 FROM posts; DROP TABLE posts; ALTER TABLE new__posts RENAME TO posts");
    site.fails("status", "is missing");
    wait_for_page(&relay, "/metrics", 200, "installed{outbox=\"cache\"} 0\n");
    site.succeeds("install");
    site.wait_until_removed("post:1");
    wait_for_page(&relay, "/ready", 200, "ok");
    site.check(
        "ALTER TABLE posts RENAME id TO number; DELETE FROM posts WHERE number = 1",
        &["post:1"],
        &["post:2"],
    );
    site.fails("status", "no column \"id\"");
}

#[test]
fn an_index_on_an_expression_makes_no_valid_write_fail() {
    let site = Site::sqlite();
    site.sql(POSTS);
    site.sql("CREATE UNIQUE INDEX a ON posts (json_extract(slug, '$.a')) WHERE json_valid(slug)");
    site.install(BY_ID);
    site.sql("INSERT INTO posts VALUES (4, 'no JSON', 0)");
    // As if another program had created it, with its own function.
    site.sql("PRAGMA writable_schema = ON;
        UPDATE sqlite_master SET sql = replace(sql, 'json_extract', 'own_function') WHERE name = 'a';
        PRAGMA writable_schema = RESET");
    site.succeeds("install");
    let _relay = site.relay();
    site.check("UPDATE posts SET likes = 1 WHERE id = 4", &["post:4"], &["post:1"]);
}
