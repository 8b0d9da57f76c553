//! Direct writes, and their results.

use std::time::Duration;

use scatterhoard_writes::{Statement, WriteError};
use serde::Deserialize;

use crate::application::{Application, row};

#[derive(Debug, PartialEq, Deserialize)]
struct User {
    id: i64,
    name: Option<String>,
    is_active: bool,
    photo: Option<Vec<u8>>,
}

async fn applications() -> [Application; 2] {
    let table = |id: &str| {
        format!(
            "CREATE TABLE users (id {id} PRIMARY KEY, mail TEXT UNIQUE, name TEXT, \
             is_active BOOLEAN DEFAULT TRUE, photo BYTEA)"
        )
    };
    let postgres = Application::postgres(&table("BIGINT GENERATED ALWAYS AS IDENTITY")).await;
    [Application::sqlite(&table("INTEGER")).await, postgres]
}

fn upsert(name: &str) -> Statement {
    let insert = Statement::new("INSERT INTO users (mail, name, photo) VALUES (?, ?, ?)");
    insert
        .bind("a@example.com")
        .bind(name)
        .bind(vec![0_u8, 255])
        .on_conflict(["mail"])
        .do_update(["name"])
}

#[tokio::test]
async fn returned_rows_become_structs_tuples_and_single_values() {
    for app in applications().await {
        let sink = &app.sink;
        assert_eq!(sink.query::<i64>(upsert("Ada").returning(["id"])).await, Ok(vec![1]));
        let all = upsert("Eve").returning(["photo", "is_active", "name", "id"]);
        let eve =
            User { id: 1, name: Some("Eve".into()), is_active: true, photo: Some(vec![0, 255]) };
        assert_eq!(sink.query(all).await, Ok(vec![eve]));
        let update = |id: i64| {
            Statement::new(
                "UPDATE users SET name = NULL WHERE id = ? RETURNING id + 1, id * 7, name;",
            )
            .bind(id)
        };
        assert_eq!(sink.query(update(1)).await, Ok(vec![(2, 7, None::<String>)]));
        assert_eq!(sink.query::<(i64, i64, Option<String>)>(update(2)).await, Ok(Vec::new()));
        assert_eq!(sink.execute(Statement::new("DELETE FROM users")).await, Ok(1));
    }
}

#[tokio::test]
async fn put_returns_the_row_with_its_defaults() {
    for app in applications().await {
        for name in ["Ada", "Eve"] {
            let user = User { id: 7, name: Some(name.into()), is_active: true, photo: None };
            assert_eq!(app.sink.put(row("users", 7), [("name", name)]).await, Ok(user));
        }
    }
}

#[tokio::test]
async fn a_write_that_fails_has_no_effect() {
    for app in applications().await {
        let sink = &app.sink;
        let other_type = sink.query::<i64>(upsert("Ada").returning(["name"])).await;
        assert!(
            matches!(&other_type, Err(WriteError::Rejected(text)) if text.contains("column name")),
            "{other_type:?}"
        );
        let delayed = sink.execute(upsert("Ada").delay(Duration::from_secs(1))).await;
        assert!(matches!(delayed, Err(WriteError::InvalidStatement(_))), "{delayed:?}");
        let no_table = sink.execute(Statement::new("DELETE FROM none")).await;
        assert!(matches!(no_table, Err(WriteError::Rejected(_))), "{no_table:?}");
        assert_eq!(app.select("count(*)", "users").await, "0");
    }
}
