//! Domains, identity columns, and the parameters of statements.

use scatterhoard_client::cache::DataSource;
use scatterhoard_writes::{Counter, Json, Row, SqlSink, SqlSource, Statement, Value};
use serde::{Deserialize, Serialize};

use crate::application::{Application, row};

const DOMAINS: &str = "CREATE DOMAIN code AS varchar(5); CREATE DOMAIN short AS code; \
    CREATE TABLE items (code short PRIMARY KEY, label code, likes INTEGER, id UUID); \
    INSERT INTO items VALUES ('ABCDE', 'old', 0, '6e9ae0f5-9ab0-4b24-9c5d-1a0b8c1f9a11')";
const UUID: &str = "6e9ae0f5-9ab0-4b24-9c5d-1a0b8c1f9a11";

#[tokio::test]
async fn a_long_key_does_not_match_the_row_of_its_prefix() {
    let app = Application::postgres(DOMAINS).await;
    let likes = Counter::new("items", "likes");
    app.writes.add(likes.row("code", "ABCDE-other"), 1).await.expect("accepted");
    let report = app.write_all(&["items"]).await;
    assert_eq!((&*app.select("likes", "items").await, report.missing_rows), ("0", 1));

    let update = "UPDATE items SET label = ? WHERE id = ?";
    app.writes.execute(Statement::new(update).bind("much too long").bind(UUID)).await.expect("ok");
    assert_eq!(app.write_all(&[update]).await.rejected_rows, 1);
    assert_eq!(app.select("label", "items").await, "old");
}

#[tokio::test]
async fn values_are_not_truncated_or_rounded() {
    let app = Application::postgres(DOMAINS).await;
    for column in [("likes", Value::Float(1.5)), ("label", "much too long".into())] {
        let item = Row::new("items", [("code", "ABCDE")]).expect("valid");
        app.writes.put(item, [column]).await.expect("accepted");
        let report = app.write_all(&["items"]).await;
        assert_eq!(app.select("likes || label", "items").await, "0old");
        assert_eq!(report.rejected_rows, 1);
    }
}

#[tokio::test]
async fn keys_can_be_generated_always() {
    #[derive(Serialize, Deserialize)]
    struct User {
        id: i64,
        name: String,
    }
    let app = Application::postgres(
        "CREATE TABLE users (id BIGINT GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name TEXT); \
         INSERT INTO users (name) VALUES ('old')",
    )
    .await;
    let users = SqlSource::new(app.sink.clone(), |&id: &i64| Ok(row("users", id)));
    let users = users.write_behind(&app.writes);
    // Few rows, and many.
    for ids in [1..3, 1..9] {
        for id in ids {
            users.store(&id, &User { id, name: format!("u{id}") }).await.expect("accepted");
        }
        assert_eq!(app.write_all(&["users"]).await.rejected_rows, 0);
    }
    for id in [1, 9] {
        app.writes.put(row("users", id), [("id", id)]).await.expect("accepted");
    }
    assert_eq!(app.write_all(&["users"]).await.rejected_rows, 0);
    assert_eq!(app.replay("users", r#"{"id":10,"name":"r"}"#).await.rows, 1);
    assert_eq!(app.select("name", "users ORDER BY id").await, "u1,u2,u3,u4,u5,u6,u7,u8,NULL,r");
}

#[tokio::test]
async fn parameters_of_statements_get_the_types_that_the_statement_needs() {
    let app =
        Application::postgres("CREATE TABLE feeds (id UUID PRIMARY KEY, data JSONB, n INTEGER)")
            .await;
    let document = Json::new(r#"{"a":1}"#).expect("valid");
    let add = "UPDATE feeds SET n = n + 1";
    let statements = [
        Statement::new("INSERT INTO feeds VALUES (?, ?, 0)").bind(UUID).bind(document.as_str()),
        Statement::new(format!("{add} WHERE id = ?")).bind(UUID),
        Statement::new(format!("{add} WHERE id = ?::uuid AND data ?? ?")).bind(UUID).bind("a"),
        Statement::new(format!("{add} WHERE data ? $1")).bind("a"),
        Statement::new(format!("{add} WHERE data @> ?")).bind(document),
        Statement::new(format!("{add} -- don't ask why?\nWHERE n > ? /* it's? */")).bind(0),
        Statement::new(format!(r"{add} WHERE E'\'?' || $a$'$1?$a$ <> ?")).bind("a"),
        // It needs the type `text`.
        Statement::new(format!("{add} WHERE to_jsonb(?) IS NOT NULL")).bind("a"),
    ];
    let mut rejected = Vec::new();
    for statement in statements {
        let sql = statement.sql().to_owned();
        app.writes.execute(statement).await.expect("accepted");
        if app.write_all(&[&sql]).await.rejected_rows > 0 {
            rejected.push(sql);
        }
    }
    assert_eq!(rejected, [""; 0]);
    assert_eq!(app.select("n", "feeds").await, "7");
}

#[tokio::test]
async fn a_statement_with_too_few_or_many_values_is_not_accepted() {
    let app = Application::sqlite("CREATE TABLE posts (id BIGINT)").await;
    let delete = || Statement::new("DELETE FROM posts WHERE id = ?");
    for statement in [delete(), delete().bind(1).bind(2)] {
        let error = app.writes.execute(statement).await.expect_err("it can never be executed");
        assert!(error.to_string().contains("placeholder"), "{error}");
    }
    assert_eq!(app.cluster.pending_rows(), 0);
}

#[tokio::test]
async fn a_write_that_the_workers_of_its_handle_do_not_allow_is_not_accepted() {
    let app = Application::sqlite("CREATE TABLE posts (id BIGINT PRIMARY KEY)").await;
    let worker = app.worker(&app.sink, &["posts"]).start();
    app.writes.delete(row("posts", 1)).await.expect("allowed");
    let error = app.writes.delete(row("users", 1)).await.expect_err("not allowed");
    assert!(error.to_string().contains("users"), "{error}");
    app.writes.execute(Statement::new("DELETE FROM posts")).await.expect_err("not allowed");
    assert_eq!(app.finish(worker).await.rejected_rows, 0);
    app.writes.delete(row("users", 1)).await.expect("a worker of another process may allow it");
}

#[tokio::test]
async fn a_value_for_a_queue_is_checked_before_and_accepted_while_the_database_is_down() {
    #[derive(Serialize, Deserialize)]
    struct Item {
        label: String,
    }
    let app = Application::postgres(DOMAINS).await;
    let pool = sqlx::PgPool::connect(&app.server().url()).await.expect("started");
    let sink = SqlSink::postgres(pool.clone()).await.expect("the tables exist");
    let source = || {
        let row = |code: &String| Row::new("items", [("code", code.as_str())]);
        SqlSource::new(sink.clone(), row).write_behind(&app.writes)
    };
    let store = async |source: &SqlSource<String>, label: &str| {
        source.store(&"ABCDE".to_owned(), &Item { label: label.to_owned() }).await
    };
    let items = source();
    let error = store(&items, "much too long").await.expect_err("it would be a dead letter");
    assert!(error.to_string().contains("column label"), "{error}");
    pool.close().await;
    store(&items, "much too long").await.expect_err("the types are known");
    store(&source(), "17").await.expect_err("a number or a text, depending on the unknown type");
    store(&source(), "new").await.expect("a text");
    store(&items, "17").await.expect("the types are known");
    app.write_all(&["items"]).await;
    assert_eq!(app.select("label", "items").await, "17");
}

#[tokio::test]
async fn a_column_that_was_just_changed_gets_values_by_its_new_type() {
    const PRICES: &str = "CREATE TABLE prices (id bigint PRIMARY KEY, price decimal(9, 3))";
    for app in [Application::postgres(PRICES).await, Application::mysql(PRICES).await] {
        let alter = if app.is_mysql() {
            "ALTER TABLE prices MODIFY price"
        } else {
            "ALTER TABLE prices ALTER price TYPE"
        };
        for ids in [1..2, 2..5] {
            app.run(&format!("{alter} decimal(9, 3)")).await;
            app.sink.put::<()>(row("prices", 0), [("price", "1.125")]).await.expect("it fits");
            app.run(&format!("{alter} decimal(9, 1)")).await;
            for id in ids.clone() {
                app.writes.put(row("prices", id), [("price", "1.125")]).await.expect("accepted");
            }
            assert_eq!(app.flush(&app.sink, "prices").await.rejected_rows, ids.count() as u64);
        }
        app.run(&format!("{alter} decimal(9, 0)")).await;
        app.sink
            .put::<()>(row("prices", 0), [("price", "1.5")])
            .await
            .expect_err("it would be rounded");
    }
}

#[tokio::test]
async fn a_key_can_use_a_character_set_that_its_table_has_just_got() {
    let app = Application::mysql(
        "CREATE TABLE reactions (name varchar(9) PRIMARY KEY, n int) CHARSET utf8mb3",
    )
    .await;
    let sink =
        SqlSink::connect(&format!("{}?connection_limit=1", app.url())).await.expect("it runs");
    for name in ["+1", "🍵"] {
        app.writes
            .put(Row::new("reactions", [("name", name)]).expect("valid"), [("n", 1)])
            .await
            .expect("accepted");
        assert_eq!(app.flush(&sink, "reactions").await.rejected_rows, 0);
        app.run("ALTER TABLE reactions CONVERT TO CHARSET utf8mb4").await;
    }
}
