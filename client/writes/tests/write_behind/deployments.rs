//! Poolers, missing tables and rights, and failovers.

use scatterhoard_writes::{Counter, Row, SqlSink, Statement, Value};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};

use crate::application::{Application, row};

const COUNTERS: &str = "CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT); \
    CREATE TABLE accounts (id BIGINT PRIMARY KEY, credit BIGINT); \
    INSERT INTO posts VALUES (1, 0); INSERT INTO accounts VALUES (1, 0)";

async fn like(app: &Application, table: &'static str) {
    let likes = Counter::new(table, "likes").row("id", 1);
    app.writes.add(likes, 1000).await.expect("accepted");
}

#[tokio::test]
async fn workers_start_together_behind_a_pooler_with_default_settings() {
    let app = Application::postgres(COUNTERS).await;
    app.run("DROP SCHEMA scatterhoard_writes CASCADE; DROP DOMAIN scatterhoard_migrations").await;
    let pooler = app.server().pooler(2, "");
    let url = pooler.url();
    let connect = || SqlSink::connect(&url);
    let (sink, ..) = tokio::try_join!(connect(), connect(), connect()).expect("migrated");
    like(&app, "posts").await;
    app.finish(app.worker(&sink, &["posts"]).start()).await;
    assert_eq!(app.select("likes", "posts").await, "1000");

    // Each load gets its own row, although they share two connections.
    let load = async |table, column| {
        for _ in 0..50 {
            let (content, _) = sink.load(&row(table, 1), String::new()).await.expect("it works");
            assert!(content.expect("it exists").contains_key(column));
        }
    };
    let (post, account) = (|| load("posts", "likes"), || load("accounts", "credit"));
    tokio::join!(post(), account(), post(), account(), post(), account());
}

#[tokio::test]
async fn pools_that_share_a_connection_of_a_pooler_do_not_run_the_statements_of_each_other() {
    let app = Application::postgres(COUNTERS).await;
    let pooler = app.server().pooler(1, "ignore_startup_parameters = extra_float_digits");
    let options: PgConnectOptions = pooler.url().parse().expect("valid");
    for (table, column, amount) in [("accounts", "credit", 1), ("posts", "likes", 1000)] {
        let pool = PgPoolOptions::new().max_connections(1).connect_with(options.clone()).await;
        let sink = SqlSink::postgres(pool.expect("started")).await.expect("the tables exist");
        app.writes.add(Counter::new(table, column).row("id", 1), amount).await.expect("accepted");
        app.finish(app.worker(&sink, &[table]).start()).await;
    }
    assert_eq!(app.select("likes || ' ' || credit", "posts, accounts").await, "1000 1");
}

#[tokio::test]
async fn repeated_statements_neither_use_nor_leave_prepared_ones_behind_a_pooler() {
    const LIKE: &str = "UPDATE posts SET likes = likes + ?";
    const OTHER: &str = "UPDATE accounts SET credit = credit + $1::bigint";
    let app = Application::postgres(COUNTERS).await;
    let pooler = app.server().pooler(1, "");
    let options = pooler.url().parse::<PgConnectOptions>().expect("valid").extra_float_digits(None);
    let other = PgPoolOptions::new().connect_with(options).await.expect("started");
    sqlx::query(OTHER).bind(0_i64).execute(&other).await.expect("it leaves the first name");
    let sink = SqlSink::connect(&pooler.url()).await.expect("the tables exist");
    for invalid_count in [0, 0, 1, 0] {
        let amounts = [
            [Value::Int(1), 1.into(), 1.into(), 1.into()].to_vec(),
            vec![true.into(); invalid_count],
        ];
        for (id, amount) in (0..).zip(amounts.concat()) {
            let like = Statement::new(LIKE).bind(amount).of_row(row("posts", id));
            app.writes.execute(like).await.expect("accepted");
        }
        let report = app.finish(app.worker(&sink, &[LIKE]).start()).await;
        assert_eq!((report.failures, report.rejected_rows), (0, invalid_count as u64));
    }
    assert_eq!(app.select("likes || ' ' || credit", "posts, accounts").await, "16 0");
    let prepared = Statement::new("SELECT statement FROM pg_prepared_statements");
    assert_eq!(sink.query(prepared).await, Ok(vec![OTHER.to_owned()]));
}

#[tokio::test]
async fn a_pooler_without_transactions_is_refused_with_the_reason() {
    let app = Application::postgres(COUNTERS).await;
    let settings = "pool_mode = statement\nignore_startup_parameters = extra_float_digits";
    let pooler = app.server().pooler(1, settings);
    let error = SqlSink::connect(&pooler.url()).await.expect_err("no transactions");
    assert!(error.to_string().contains("statement pooling"), "{error}");
}

/// Waits until the queue shows an error with this text.
async fn wait_for_error(app: &Application, text: &str) {
    let is_shown = || format!("{:?}", app.cluster.statistics()).contains(text);
    app.wait_until(|| is_shown() || app.cluster.dead_letters() > 0).await;
    assert_eq!((app.cluster.pending_rows(), app.cluster.dead_letters()), (1, 0));
}

#[tokio::test]
async fn rows_wait_visibly_for_their_table() {
    for app in Application::all(COUNTERS).await {
        app.writes.put(row("later", 1), [("likes", 7)]).await.expect("accepted");
        let worker = app.worker(&app.sink, &["later"]).start();
        wait_for_error(&app, "later").await;
        app.run("CREATE TABLE later (id BIGINT PRIMARY KEY, likes BIGINT)").await;
        app.finish(worker).await;
        assert_eq!(app.select("likes", "later").await, "7");
    }
}

#[tokio::test]
async fn rows_wait_visibly_for_a_grant_but_not_for_a_policy() {
    let app = Application::postgres(COUNTERS).await;
    app.run(
        "CREATE ROLE worker LOGIN; GRANT ALL ON scatterhoard_batches TO worker; \
         ALTER TABLE posts ENABLE ROW LEVEL SECURITY; CREATE POLICY small ON posts USING (id < 9)",
    )
    .await;
    let url = app.server().url().replace("app@", "worker@");
    let sink = SqlSink::connect(&url).await.expect("the tables exist");
    like(&app, "posts").await;
    let worker = app.worker(&sink, &["posts"]).start();
    wait_for_error(&app, "permission denied for table posts").await;
    app.run("GRANT ALL ON posts TO worker").await;
    app.writes.put(row("posts", 9), [("likes", 1)]).await.expect("accepted");
    assert_eq!(app.finish(worker).await.rejected_rows, 1);
    assert_eq!(app.select("likes", "posts").await, "1000");
}

#[tokio::test]
async fn connections_that_cannot_write_are_replaced() {
    let app = Application::postgres(COUNTERS).await;
    // As after a failover: the connection of the pool is read-only, and new ones are not.
    app.run("ALTER ROLE app SET default_transaction_read_only = on").await;
    let pool = PgPoolOptions::new().max_connections(1).connect(&app.server().url()).await;
    let sink = SqlSink::postgres(pool.expect("started")).await.expect("the tables exist");
    app.run("BEGIN READ WRITE; ALTER ROLE app RESET ALL; COMMIT").await;
    like(&app, "posts").await;
    assert!(app.finish(app.worker(&sink, &["posts"]).start()).await.failures > 0);
    assert_eq!(app.select("likes", "posts").await, "1000");
}

#[tokio::test]
async fn new_columns_and_types_are_used_at_once() {
    let app = Application::postgres(COUNTERS).await;
    let post = || Row::new("posts", [("id", 1)]).expect("valid");
    app.writes.put(post(), [("likes", "1")]).await.expect("accepted");
    app.write_all(&["posts"]).await;
    app.run("ALTER TABLE posts ADD day DATE, ALTER likes TYPE NUMERIC").await;
    let columns = [("likes", Value::Float(1.5)), ("day", "2026-12-24".into())];
    app.writes.put(post(), columns).await.expect("accepted");
    app.write_all(&["posts"]).await;
    assert_eq!(app.select("likes || ' ' || day", "posts").await, "1.5 2026-12-24");
}
