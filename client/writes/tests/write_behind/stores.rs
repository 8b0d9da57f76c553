//! Stores of whole values: omitted fields, defaults of pending rows, and rejected values.

use std::time::Duration;

use scatterhoard_client::cache::{AfterStore, Cache, DataSource as _};
use scatterhoard_writes::{List, SqlOptions, SqlSink, SqlSource};
use serde::{Deserialize, Serialize};
use sqlx::Executor as _;

use crate::application::{Application, row};
use crate::log::Log;

const USERS: &str = "CREATE TABLE users (id bigint PRIMARY KEY, name text UNIQUE, token text, \
    credit bigint DEFAULT '100', created timestamp DEFAULT CURRENT_TIMESTAMP, settings jsonb, \
    double bigint GENERATED ALWAYS AS (credit * 2) STORED); \
    INSERT INTO users (id, name, token, settings) VALUES (1, 'ada', 't', '{\"size\": 1}'), (2, 'bob', NULL, NULL)";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct User {
    name: String,
    credit: i64,
    created: Option<String>,
    settings: Option<String>,
    double: i64,
}

fn users(app: &Application) -> SqlSource<i64> {
    SqlSource::new(app.sink.clone(), |&id| Ok(row("users", id)))
}

#[tokio::test]
async fn a_field_that_is_not_serialized_is_an_error_unless_it_is_declared() {
    #[derive(Serialize, Deserialize)]
    struct Skipping {
        #[serde(skip_serializing_if = "Option::is_none")]
        token: Option<String>,
    }
    #[derive(Serialize, Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        reset: Option<Skipping>,
    }
    for app in Application::both(USERS).await {
        let clear = async |source: SqlSource<i64>| {
            let skipped = source.store(&1, &Skipping { token: None }).await;
            let flattened = source.store(&1, &Flattened { reset: None }).await;
            [skipped, flattened]
                .map(|it| it.map_err(|error| error.to_string().contains("column token")))
        };
        assert_eq!(clear(users(&app)).await, [Err(true); 2]);
        assert_eq!(clear(users(&app).write_behind(&app.writes)).await, [Err(true); 2]);
        assert_eq!(clear(users(&app).partial().whole_rows()).await, [Err(true); 2]);
        assert_eq!(clear(users(&app).read_only(["token"])).await, [Ok(()); 2]);
        assert_eq!(clear(users(&app).partial()).await, [Ok(()); 2]);
        assert_eq!(app.select("token", "users WHERE id = 1").await, "t");
    }
}

#[tokio::test]
async fn a_pending_new_row_keeps_the_defaults_of_its_table() {
    for app in Application::both(USERS).await {
        let log = Log::start();
        let source = users(&app).write_behind(&app.writes);
        app.writes.put(row("users", 3), [("name", "cy")]).await.unwrap();
        let user: User = source.load(&3).await.unwrap().unwrap();
        source.store(&3, &user).await.unwrap();
        assert_eq!(app.flush(&app.sink, "users").await.rejected_rows, 0);
        assert_eq!(app.select("double", "users WHERE id = 3 AND created IS NOT NULL").await, "200");
        assert_eq!(log.count("without the default"), 1);
    }
}

#[tokio::test]
async fn a_document_that_is_edited_as_a_text_stays_a_document() {
    let app = Application::postgres(USERS).await;
    let mut user: User = users(&app).load(&1).await.unwrap().unwrap();
    user.settings = user.settings.map(|it| it.replace('1', "2"));
    users(&app).store(&1, &user).await.unwrap();
    assert_eq!(app.select("settings -> 'size'", "users WHERE id = 1").await, "2");
}

#[tokio::test]
async fn a_rejected_value_leaves_the_cache() {
    let app = Application::sqlite(USERS).await;
    let cache = Cache::<i64, User>::builder("user").near_bytes(1 << 20).build().unwrap();
    let users = cache.with_source(users(&app).write_behind(&app.writes));
    let name = async |id: i64| users.load(&id).await.unwrap().unwrap().name.clone();
    users
        .store(&2, User { name: "ada".to_owned(), ..User::default() }, AfterStore::Load)
        .await
        .unwrap();
    assert_eq!([name(1).await, name(2).await], ["ada", "ada"]);
    assert_eq!(app.flush(&app.sink, "users").await.rejected_rows, 1);
    app.run("UPDATE users SET name = 'eve' WHERE id = 1").await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    assert_eq!([name(1).await, name(2).await], ["ada", "bob"], "other rows stay cached");
}

#[tokio::test]
async fn a_list_that_was_stored_unchanged_accepts_further_elements() {
    #[derive(Serialize, Deserialize)]
    struct Lists {
        token: Vec<i64>,
        settings: Option<Vec<i64>>,
    }
    let app = Application::postgres(&format!(
        "{USERS}; UPDATE users SET token = '[1, 2]', settings = 'null'"
    ))
    .await;
    let source = users(&app).write_behind(&app.writes);
    let lists: Lists = source.load(&1).await.unwrap().unwrap();
    source.store(&1, &lists).await.unwrap();
    for column in ["token", "settings"] {
        app.writes.push(List::new("users", column).row("id", 1).with_group(0), 3).await.unwrap();
    }
    app.flush(&app.sink, "users").await;
    assert_eq!(app.select("token || settings::text", "users WHERE id = 1").await, "[1,2,3][3]");
}

#[tokio::test]
async fn a_plain_field_keeps_the_computed_default_of_a_pending_row() {
    #[derive(Serialize, Deserialize)]
    struct Invited {
        #[serde(default)]
        token: String,
    }
    let schema =
        "CREATE TABLE users (id bigint PRIMARY KEY, name text, token text DEFAULT (upper('a')))";
    for app in Application::both(schema).await {
        let source = users(&app).write_behind(&app.writes);
        app.writes.put(row("users", 3), [("name", "cy")]).await.unwrap();
        let user: Invited = source.load(&3).await.unwrap().unwrap();
        source.store(&3, &user).await.unwrap();
        app.flush(&app.sink, "users").await;
        assert_eq!(app.select("token", "users").await, "A");
    }
}

#[tokio::test]
async fn a_store_of_plain_fields_reads_no_row() {
    #[derive(Default, Serialize, Deserialize)]
    struct Order {
        id: i64,
        note: Option<String>,
        price: rust_decimal::Decimal,
        total: bigdecimal::BigDecimal,
        paid: chrono::DateTime<chrono::Utc>,
    }
    let app = Application::postgres(
        "CREATE TABLE users (id bigserial PRIMARY KEY, note text, price numeric(9,2), total numeric(9,2), paid timestamptz); \
         CREATE ROLE producer",
    )
    .await;
    let sink = app.connect("options[role]=producer").await;
    let source = SqlSource::new(sink, |&id| Ok(row("users", id))).write_behind(&app.writes);
    source.store(&0_i64, &Order::default()).await.unwrap();
    let error =
        source.partial().store(&0, &serde_json::json!({ "note": "any type" })).await.unwrap_err();
    assert!(error.to_string().starts_with("not done: the current row is unknown"), "{error}");
}

#[tokio::test]
async fn a_load_needs_no_right_for_the_type_of_a_default() {
    let app = Application::postgres(
        "CREATE SCHEMA types; CREATE TYPE types.state AS ENUM ('new'); \
         CREATE TABLE users (id bigint PRIMARY KEY, name text, state types.state DEFAULT 'new'); \
         INSERT INTO users VALUES (1); CREATE ROLE reader; GRANT SELECT ON ALL TABLES IN SCHEMA public TO reader",
    )
    .await;
    let sink = app.connect("options[role]=reader").await;
    for id in [1, 2] {
        app.writes.put(row("users", id), [("name", "cy")]).await.unwrap();
        let user = sink.load_with_pending(&app.writes, &row("users", id)).await.unwrap().unwrap();
        assert_eq!(user["name"], "cy".into());
    }
}

#[tokio::test]
async fn a_time_without_an_offset_is_not_loaded_from_another_zone() {
    #[derive(Serialize, Deserialize)]
    struct Seen {
        at: chrono::NaiveDateTime,
    }
    let app = Application::postgres(
        "CREATE TABLE users (id bigint PRIMARY KEY, at timestamptz); INSERT INTO users VALUES (1, '2026-06-01 12:00Z')",
    )
    .await;
    let pool = sqlx::postgres::PgPoolOptions::new().after_connect(|connection, _| {
        Box::pin(async { connection.execute("SET TIME ZONE 'Europe/Berlin'").await.map(drop) })
    });
    let sink = SqlSink::postgres(pool.connect(&app.server().url()).await.unwrap()).await.unwrap();
    let loaded: Result<Option<Seen>, _> =
        SqlSource::new(sink, |&id: &i64| Ok(row("users", id))).load(&1).await;
    assert!(loaded.is_err_and(|error| error.to_string().contains("both have a time zone")));
}

#[tokio::test]
async fn unchanged_fields_keep_the_columns_that_are_converted() {
    #[derive(Serialize, Deserialize)]
    struct Converted {
        is_admin: bool,
        extra: String,
    }
    let schema = |declared: &str, text: &str| {
        format!(
            "CREATE TABLE users (id bigint PRIMARY KEY, is_admin smallint, extra {declared}); \
             INSERT INTO users VALUES (1, 1, '{text}')"
        )
    };
    let sqlite = Application::sqlite(&schema("datetime", "2026-01-02T03:04:05+02:00")).await;
    let postgres = Application::postgres("CREATE EXTENSION hstore").await;
    postgres.run(&schema("hstore", "a=>1")).await;
    let with_times = sqlite.sink.with_options(SqlOptions::new().sqlite_times()).await.unwrap();
    for (app, sink) in [(&sqlite, with_times), (&postgres, postgres.sink.clone())] {
        let before = app.select("extra", "users").await;
        let source = SqlSource::new(sink, |&id: &i64| Ok(row("users", id)));
        let user: Converted = source.load(&1).await.unwrap().unwrap();
        source.store(&1, &user).await.unwrap();
        assert_eq!(app.select("extra", "users WHERE is_admin = 1").await, before);
    }
}

#[tokio::test]
async fn each_call_of_read_only_adds_its_columns() {
    let app = Application::sqlite(USERS).await;
    let log = Log::start();
    let source = users(&app).read_only(["credit"]).read_only(["created"]).write_behind(&app.writes);
    source.store(&3, &User::default()).await.unwrap();
    let user: User = source.load(&3).await.unwrap().unwrap();
    assert_eq!((user.credit, log.count("without the default")), (100, 0));
}
