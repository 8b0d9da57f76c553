//! Locks and slow rows in PostgreSQL: they delay neither other buckets nor the application.

use scatterhoard_writes::{Counter, Row};
use sqlx::{Connection as _, Executor as _, PgConnection};

use crate::application::Application;

const SCHEMA: &str = "CREATE TABLE posts (id bigint PRIMARY KEY, likes bigint DEFAULT 0); \
    CREATE TABLE videos (LIKE posts INCLUDING ALL); \
    INSERT INTO posts SELECT generate_series(1, 9999); INSERT INTO videos VALUES (1); ANALYZE";

async fn transaction(app: &Application, sql: &'static str) -> PgConnection {
    let mut connection = PgConnection::connect(&app.server().url()).await.expect("it runs");
    connection.execute("BEGIN").await.expect("it runs");
    connection.execute(sql).await.expect(sql);
    connection
}

async fn like_in_one_batch(app: &Application, ids: [i64; 3]) {
    for id in ids {
        let likes = Counter::new("posts", "likes").row("id", id).with_group(0);
        app.writes.add(likes, 1).await.expect("accepted");
    }
}

#[tokio::test]
async fn a_locked_table_does_not_stop_other_buckets() {
    let app = Application::postgres(SCHEMA).await;
    let mut migration = transaction(&app, "CREATE INDEX ON posts (likes)").await;
    let bucket = |table, id: i64| Row::new(table, [("id", id)]).unwrap().bucket();
    let ids: Vec<_> = (1..300).filter(|&id| bucket("posts", id) != bucket("videos", 1)).collect();
    for &id in &ids {
        app.writes.add(Counter::new("posts", "likes").row("id", id), 1).await.unwrap();
    }
    let worker = app.worker(&app.sink, &["posts", "videos"]).start();
    for count in 1..=20 {
        app.writes.add(Counter::new("videos", "likes").row("id", 1), 1).await.unwrap();
        app.wait_until(|| worker.report().operations == count).await;
    }
    assert!(worker.report().failures < 600, "each like has waited for all failing buckets");
    app.wait_until(|| app.cluster.errors().contains("table \"posts\"")).await;
    migration.execute("COMMIT").await.unwrap();
    app.finish(worker).await;
    assert_eq!(app.select("sum(likes)", "posts").await, ids.len().to_string());
}

#[tokio::test]
async fn a_batch_that_waits_for_a_row_holds_no_other_one() {
    let app = Application::postgres(SCHEMA).await;
    like_in_one_batch(&app, [3, 1, 2]).await;
    let mut other = transaction(&app, "UPDATE posts SET likes = 10 WHERE id = 2").await;
    let mut earlier = transaction(&app, "SELECT FROM posts WHERE id = 1 FOR UPDATE").await;
    let worker = app.worker(&app.sink, &["posts"]).start();
    earlier.execute("SELECT pg_sleep(0.8); COMMIT").await.unwrap();
    // After the worker's own check for a deadlock, the application would be the victim.
    let waiting = "pg_stat_activity WHERE wait_event_type = 'Lock' AND query_start < now() - interval '1.2 s'";
    while app.select("count(*)", waiting).await == "0" {
        app.run("SELECT pg_sleep(0.05)").await;
    }
    other.execute("UPDATE posts SET likes = 10 WHERE id IN (1, 3); COMMIT").await.unwrap();
    app.finish(worker).await;
    assert_eq!(app.select("likes", "posts WHERE id <= 3").await, "11,11,11");
}

#[tokio::test]
async fn a_batch_gives_up_the_row_that_it_has_waited_for_before_it_locks_a_lower_one() {
    let app = Application::postgres(SCHEMA).await;
    like_in_one_batch(&app, [1, 2, 3]).await;
    let mut first = transaction(&app, "SELECT FROM posts WHERE id = 2 FOR UPDATE").await;
    let worker = app.worker(&app.sink, &["posts"]).start();
    let wait_for = async |query: &str| {
        let waiting = format!("pg_stat_activity WHERE wait_event_type = 'Lock' AND {query}");
        while app.select("count(*)", &waiting).await == "0" {
            app.run("SELECT pg_sleep(0.02)").await;
        }
    };
    wait_for("query LIKE 'SELECT __ FROM%'").await;
    let mut second = transaction(&app, "SELECT FROM posts WHERE id = 1 FOR UPDATE").await;
    first.execute("COMMIT").await.unwrap();
    wait_for("query LIKE '%ORDER BY%'").await;
    second.execute("SELECT FROM posts WHERE id = 2 FOR UPDATE NOWAIT; COMMIT").await.unwrap();
    app.finish(worker).await;
    assert_eq!(app.select("sum(likes)", "posts").await, "3");
}

#[tokio::test]
async fn a_row_that_times_out_waits_and_is_named() {
    let app = Application::postgres(SCHEMA).await;
    app.run(
        "ALTER TABLE posts ADD CONSTRAINT slow CHECK (id <> 2 OR pg_sleep(60) IS NULL) NOT VALID",
    )
    .await;
    like_in_one_batch(&app, [1, 2, 3]).await;
    let worker =
        app.worker(&app.connect("options[statement_timeout]=1000").await, &["posts"]).start();
    app.wait_until(|| app.cluster.errors().contains("row posts id=2")).await;
    assert!(!app.cluster.errors().contains("at line"), "{}", app.cluster.errors());
    app.run("ALTER TABLE posts DROP CONSTRAINT slow").await;
    assert_eq!(app.finish(worker).await.rejected_rows, 0);
    assert_eq!(app.select("sum(likes)", "posts").await, "3");
}

#[tokio::test]
async fn a_batch_is_written_although_its_rows_are_never_free() {
    let app = Application::postgres(SCHEMA).await;
    like_in_one_batch(&app, [1, 2, 3]).await;
    let hold = async |id: i64| loop {
        app.run(&format!("SELECT FROM posts WHERE id = {id} FOR UPDATE; SELECT pg_sleep(0.5)"))
            .await;
    };
    tokio::select! {
        biased;
        _ = futures_util::future::join_all([1, 1, 1, 2, 2, 2].map(hold)) => unreachable!(),
        _ = async { app.run("SELECT pg_sleep(0.3)").await; app.write_all(&["posts"]).await } => {}
    }
    assert_eq!(app.select("sum(likes)", "posts").await, "3");
}

#[tokio::test]
async fn initial_values_do_not_replace_a_row_that_another_transaction_creates() {
    let app = Application::postgres(SCHEMA).await;
    // One row has other statements than several.
    for (ids, expected) in [(2..3, "41"), (2..4, "41,8")] {
        app.run("DELETE FROM videos").await;
        let mut other = transaction(&app, "INSERT INTO videos VALUES (2, 40)").await;
        for id in ids {
            let likes = Counter::new("videos", "likes").row("id", id).with_group(0);
            app.writes.add(likes.or_insert([("likes", 7)]), 1).await.unwrap();
        }
        let worker = app.worker(&app.sink, &["videos"]).start();
        while app.select("count(*)", "pg_stat_activity WHERE wait_event_type = 'Lock'").await == "0"
        {
            app.run("SELECT pg_sleep(0.01)").await;
        }
        other.execute("COMMIT").await.unwrap();
        app.finish(worker).await;
        assert_eq!(app.select("likes", "videos ORDER BY id").await, expected);
    }
}
