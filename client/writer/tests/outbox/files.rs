//! Invalid and edited files, and the end of an outbox.

use std::fs;

use crate::site::{BY_ID, OUTBOX, POSTS, Site, wait_for_page};

#[test]
fn an_invalid_file_names_its_fault_and_installs_nothing() {
    for site in Site::both() {
        site.sql("CREATE TABLE posts (id integer, price real); CREATE VIEW recent AS SELECT * FROM posts");
        for (from, to, cause) in [
            ("posts", "post", "table post does not exist"),
            ("posts", "recent", "recent is a view"),
            ("{id}", "{slug}", "no column \"slug\", only id, price"),
            ("{id}", "{price}", "\"price\" has the type"),
            ("{id}", "{id:uuid}", "must be a UUID"),
            ("{id}", "{id:hex}", "unknown format"),
            ("{id}", "{id", "has no }"),
            ("{id}", "{id,}", "a name is empty"),
            ("post:$", "$", "must begin with literal text"),
            ("'post:'", "''", "must begin with literal text"),
            ("'post:'", "'post:*'", "does not cover"),
            ("'post:'", "'post:${id}'", "cannot have a column"),
            ("reset", "#", "needs a reset"),
            ("[tables", "reset_after = ['skips']\n[tables", "`columns`, `failover`, `recovery`"),
            ("[tables", "repeat_after_ms = 30001\n[tables", "at most 30000"),
            ("keys", "key", "unknown field `key`"),
        ] {
            site.write_file(&BY_ID.replace(from, to));
            site.fails("install", cause);
        }
        site.write_file(BY_ID);
        site.fails("run --nodes NODE", "not installed");
        assert!(site.succeeds("install").contains("for example post:17\n"));
    }
}

#[test]
fn an_edited_file_leaves_nothing_stale() {
    for site in Site::both() {
        site.sql(POSTS);
        site.install(&BY_ID.replace("post:", "old:"));
        site.succeeds("install");
        assert_eq!(site.count(OUTBOX), 0, "a repetition resets nothing");

        // An entry of a removed template is pending.
        let keys = ["old:1", "old:2", "post:1"];
        site.cache(&keys);
        site.sql("UPDATE posts SET likes = 1 WHERE id = 1");
        site.write_file(BY_ID);
        site.fails("status", "is not the installed file");
        site.succeeds("install");
        site.succeeds("install");
        let relay = site.relay();
        site.wait_until_relayed();
        assert_eq!(site.cached(&keys), ["old:2"]);
        site.check("UPDATE posts SET likes = 2", &["post:1"], &["old:1"]);

        // The relay gets the next file only after its installation.
        let newer = site.file().with_file_name("newer.toml");
        let text = "name = 'cache'\n[tables.posts]\nkeys = ['post:${id}', 'new:${slug}']\nreset.prefixes = ['post:', 'new:']";
        fs::write(&newer, text).unwrap();
        site.succeeds("install newer.toml");
        wait_for_page(&relay, "/ready", 503, "do not match the file");
        site.cache(&["post:1", "new:a"]);
        site.sql("UPDATE posts SET likes = 3");
        site.wait_until_removed("post:1");
        assert_eq!(site.cached(&["new:a"]), ["new:a"]);
        fs::rename(newer, site.file()).unwrap();
        site.wait_until_removed("new:a");
        wait_for_page(&relay, "/metrics", 200, "discarded_total{outbox=\"cache\"} 0\n");
    }
}

#[test]
fn uninstall_relays_the_last_entries_and_leaves_nothing() {
    for site in Site::both() {
        site.sql(POSTS);
        for (line, left) in
            [("uninstall --force", 1), ("uninstall --nodes NODE", 0), ("uninstall", 0)]
        {
            site.install(BY_ID);
            let _relay = (line == "uninstall").then(|| site.relay());
            site.cache(&["post:1"]);
            site.sql("UPDATE posts SET likes = 1");
            site.succeeds(line);
            assert_eq!(site.cached(&["post:1"]).len(), left, "{line}");
            site.sql("UPDATE posts SET likes = 2");
            let objects = match site.postgres {
                Some(_) => {
                    "(SELECT relname AS name FROM pg_class UNION SELECT proname FROM pg_proc) AS objects"
                }
                None => "sqlite_master",
            };
            assert_eq!(site.count(&format!("{objects} WHERE name LIKE 'scatterhoard%'")), 0);
        }
        site.succeeds("uninstall");
        let scripts = ["install --print", "uninstall --print"].map(|it| site.succeeds(it));
        scripts.iter().for_each(|it| site.sql(it));
        site.sql("UPDATE posts SET likes = 3");
        site.fails("status", "not installed");
    }
}

#[test]
fn templates_that_would_miss_their_values_get_a_warning() {
    for site in Site::both() {
        if site.postgres.is_some() {
            site.sql(
                "CREATE EXTENSION citext; CREATE TABLE users (id integer, name text, mail citext);
                CREATE MATERIALIZED VIEW posts AS TABLE users",
            );
            site.write_file(BY_ID);
            site.fails("install", "after each refresh");
        } else {
            site.sql("CREATE TABLE users (id integer, name text, mail text COLLATE NOCASE)");
        }
        let file = |keys: &str| {
            format!("[tables.users]\nkeys = ['{keys}']\nreset.prefixes = ['user', ':', 'django:']")
        };
        for (key, warning) in [
            ("user:${id}:*", "wildcard"),
            ("user:${id}:{name}", "a column is written as"),
            ("user-${id}", "name of its cache"),
            (":1:user-${id}", "name of its cache"),
            ("user:${mail}", "use ${mail:lower}"),
        ] {
            site.write_file(&file(key));
            site.warns("install --print", warning);
        }
        let output =
            site.install(&file("user:${mail:lower}', 'user:{${name}}', 'django::1:u-${id}"));
        assert!(!output.contains("warning"), "{output}");
        let _relay = site.relay();
        for sql in ["INSERT INTO users VALUES (1, 'A', 'Ada@X')", "UPDATE users SET id = 1"] {
            site.check(sql, &["user:ada@x", "user:{A}"], &["user:Ada@X"]);
        }
    }
}
