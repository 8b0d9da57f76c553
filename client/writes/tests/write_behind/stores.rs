//! Stores of whole values: omitted fields, defaults of pending rows, and rejected values.

use std::time::Duration;

use scatterhoard_client::cache::{AfterStore, Cache, DataSource as _};
use scatterhoard_writes::{List, SqlSource};
use serde::{Deserialize, Serialize};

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
async fn a_field_that_is_not_serialized_gets_a_warning_or_an_error() {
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
        let log = Log::start();
        let clear = async |source: SqlSource<i64>| {
            let skipped = source.store(&1, &Skipping { token: None }).await;
            let flattened = source.store(&1, &Flattened { reset: None }).await;
            [skipped, flattened]
                .map(|it| it.map_err(|error| error.to_string().contains("column token")))
        };
        assert_eq!(clear(users(&app).whole_rows()).await, [Err(true); 2]);
        assert_eq!(clear(users(&app).whole_rows().write_behind(&app.writes)).await, [Err(true); 2]);
        assert_eq!(clear(users(&app).whole_rows().read_only(["token"])).await, [Ok(()); 2]);
        assert_eq!(clear(users(&app).partial()).await, [Ok(()); 2]);
        assert_eq!(log.count("not serialized"), 0);
        assert_eq!(clear(users(&app)).await, [Ok(()); 2]);
        assert_eq!(log.count("not serialized"), 1);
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
