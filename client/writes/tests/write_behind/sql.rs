//! The same tests for SQLite and PostgreSQL.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_pending::{
    Batch, BatchNumber, BatchRow, Changes, Identifier, Json, Operation, Row, Value, WorkerToken,
};
use scatterhoard_writes::{
    FallbackFiles, Replay, ReplayError, ReplayReport, SinkError, SqlSink, SqlTable, Statement,
    TransactionalSink as _,
};
use sqlx::AssertSqlSafe;
use sqlx::postgres::PgPoolOptions;
use tokio::time::timeout;

const TABLES: &str = "\
    CREATE TABLE parents (id BIGINT PRIMARY KEY); \
    CREATE TABLE items ( \
    id BIGINT, \
    kind TEXT, \
    likes BIGINT NOT NULL DEFAULT 100, \
    name VARCHAR(20) NOT NULL, \
    data BYTEA, \
    json JSONB, \
    at TIMESTAMPTZ, \
    price DOUBLE PRECISION, \
    parent BIGINT REFERENCES parents (id) DEFERRABLE INITIALLY DEFERRED, \
    PRIMARY KEY (id, kind))";

/// A database with these tables.
trait TestDatabase {
    async fn sink(&self) -> SqlSink;
    /// Returns the first column of the first row as text.
    async fn text(&self, select: &str) -> Option<String>;
}

async fn test_all(database: &impl TestDatabase) {
    let sink = database.sink().await;
    values_keep_type_and_content(database, &sink).await;
    columns_of_missing_rows_are_not_written(database, &sink).await;
    a_batch_is_written_once_and_only_by_the_last_worker(database, &sink).await;
    rejected_rows_are_found(database, &sink).await;
    statements_are_executed(database, &sink).await;
    files_are_replayed_once(database, &sink).await;
    unknown_and_ambiguous_keys_are_rejected(database, &sink).await;
}

fn item(id: i64) -> Row<'static> {
    Row::new("items", [("id", Value::Int(id)), ("kind", "it's".into())]).expect("valid")
}

fn name(column: &'static str) -> Identifier<'static> {
    Identifier::new(column).expect("valid")
}

fn json(text: &str) -> Json {
    Json::new(text).expect("valid")
}

fn changes(operations: impl IntoIterator<Item = Operation<'static>>) -> Changes {
    let mut changes = Changes::default();
    for operation in operations {
        changes.merge(operation, 0).expect("fits");
    }
    changes
}

fn put(columns: impl IntoIterator<Item = (&'static str, Value)>) -> Operation<'static> {
    Operation::Put(columns.into_iter().map(|(column, value)| (name(column), value)).collect())
}

fn batch(number: u64, rows: Vec<(Row<'static>, Changes)>) -> Batch {
    let row = |(row, changes)| BatchRow { row, changes, operations_count: 1, since_ms: 0 };
    let rows = Arc::new(rows.into_iter().map(row).collect());
    Batch { token: WorkerToken(7), number: BatchNumber(number), rows }
}

async fn values_keep_type_and_content(database: &impl TestDatabase, sink: &SqlSink) {
    let values = [
        ("name", "O'Hara ?".into()),
        ("likes", Value::Int(i64::MAX - 1)),
        ("data", Value::Bytes(vec![0, 255, 39])),
        ("json", Value::Json(json(r#"{"big": 12345678901234567890}"#))),
        // 2026-12-23 01:20:42.123456 UTC.
        ("at", Value::Timestamp(1_797_988_842_123_456)),
        ("price", Value::Float(0.1)),
    ];
    // The second write finds the row, the third one sets all values to NULL that can be.
    for _ in 0..2 {
        sink.write_row(item(1), changes([put(values.clone())])).await.expect("valid");
    }
    sink.write_row(item(1), changes([Operation::add(name("likes"), 1)])).await.expect("fits");
    let select = "SELECT CAST(likes AS TEXT) || name || CAST(price AS TEXT) FROM items \
                  WHERE kind = 'it''s' AND at > '2026-12-23T01:20:42.123455+00:00' \
                  AND at < '2026-12-23T01:20:42.123457+00:00' AND length(data) = 3";
    let expected = format!("{}O'Hara ?0.1", i64::MAX);
    assert_eq!(database.text(select).await.as_deref(), Some(&*expected));
    let big = database.text("SELECT CAST(json AS TEXT) FROM items WHERE id = 1").await;
    assert!(big.as_ref().is_some_and(|text| text.contains("12345678901234567890")), "{big:?}");

    let overflow = sink.write_row(item(1), changes([Operation::add(name("likes"), 1)])).await;
    assert!(matches!(overflow, Err(SinkError::Rejected(_))), "{overflow:?}");
    let nulls = ["data", "json", "at", "price"].map(|column| (column, Value::Null));
    sink.write_row(item(1), changes([put(nulls)])).await.expect("valid");
    let select = "SELECT name FROM items WHERE id = 1 AND data IS NULL AND json IS NULL \
                  AND at IS NULL AND price IS NULL";
    assert_eq!(database.text(select).await.as_deref(), Some("O'Hara ?"));
    sink.write_row(item(1), changes([Operation::Delete])).await.expect("valid");
    assert_eq!(database.text("SELECT name FROM items").await, None);
}

async fn columns_of_missing_rows_are_not_written(database: &impl TestDatabase, sink: &SqlSink) {
    let like = Operation::add(name("likes"), 1);
    sink.write_row(item(2), changes([like.clone()])).await.expect("no effect");
    assert_eq!(database.text("SELECT name FROM items").await, None);
    let created = changes([put([("name", "new".into())]), like]);
    sink.write_row(item(2), created).await.expect("valid");
    let likes = database.text("SELECT CAST(likes AS TEXT) FROM items WHERE id = 2").await;
    assert_eq!(likes.as_deref(), Some("101"), "the default, and one");
}

async fn a_batch_is_written_once_and_only_by_the_last_worker(
    database: &impl TestDatabase,
    sink: &SqlSink,
) {
    let rows = || vec![(item(2), changes([Operation::add(name("likes"), 1)]))];
    assert_eq!(sink.fence("likes:1", WorkerToken(7)).await, Ok(BatchNumber(0)));
    let counts = sink.write("likes:1", &batch(10, rows())).await.expect("the first time");
    assert_eq!((counts.statements, counts.missing_rows), (counts.statements.min(2), 0));
    assert_eq!(sink.write("likes:1", &batch(10, rows())).await, Err(SinkError::Fenced));
    assert_eq!(sink.fence("likes:1", WorkerToken(7)).await, Ok(BatchNumber(10)));
    assert_eq!(sink.fence("likes:1", WorkerToken(8)).await, Ok(BatchNumber(10)));
    assert_eq!(sink.fence("likes:1", WorkerToken(7)).await, Err(SinkError::Fenced));
    assert_eq!(sink.write("likes:1", &batch(11, rows())).await, Err(SinkError::Fenced));
    let likes = database.text("SELECT CAST(likes AS TEXT) FROM items WHERE id = 2").await;
    assert_eq!(likes.as_deref(), Some("102"));
}

async fn rejected_rows_are_found(database: &impl TestDatabase, sink: &SqlSink) {
    sink.fence("likes:2", WorkerToken(7)).await.expect("new");
    let valid = || (item(2), changes([Operation::add(name("likes"), 1)]));
    let without_name = (item(3), changes([put([("likes", 1.into())])]));
    let other_column = (item(2), changes([Operation::add(name("none"), 1)]));
    let orphan = (item(4), changes([put([("name", "x".into()), ("parent", 17.into())])]));
    let rejected = async |rows| match sink.write("likes:2", &batch(1, rows)).await {
        Err(SinkError::Rejected(rows)) => rows.iter().map(|row| row.position).collect::<Vec<_>>(),
        other => panic!("{other:?}"),
    };
    assert_eq!(rejected(vec![valid(), without_name, valid(), other_column]).await, [1, 3]);
    assert_eq!(rejected(vec![valid(), orphan, valid()]).await, [1], "found by the commit");
    let likes = database.text("SELECT CAST(likes AS TEXT) FROM items WHERE id = 2").await;
    assert_eq!(likes.as_deref(), Some("102"), "rolled back");
}

async fn statements_are_executed(database: &impl TestDatabase, sink: &SqlSink) {
    let statement = Statement::new("INSERT INTO items (id, kind, name, json) VALUES (?, ?, ?, ?)")
        .on_conflict(["id", "kind"])
        .do_update(["json"]);
    let execute = async |parameters: Vec<Value>| {
        let statement =
            scatterhoard_pending::Statement { sql: statement.sql().to_owned(), parameters };
        let changes = changes([Operation::Statement { statement, delay_ms: 0 }]);
        sink.write_row(item(5), changes).await
    };
    let values = |json| vec![5.into(), "?".into(), "five".into(), json];
    // Values of different types for the same text.
    execute(values(Value::Json(json("[1]")))).await.expect("valid");
    execute(values(Value::Null)).await.expect("valid");
    execute(values(Value::Json(json("[2]")))).await.expect("valid");
    let select = "SELECT CAST(json AS TEXT) FROM items WHERE id = 5";
    assert_eq!(database.text(select).await.as_deref(), Some("[2]"));
    let missing = execute(vec![5.into()]).await;
    assert!(matches!(missing, Err(SinkError::Rejected(_))), "{missing:?}");
}

async fn files_are_replayed_once(database: &impl TestDatabase, sink: &SqlSink) {
    let directory = tempfile::tempdir().expect("writable");
    let file = directory.path().join("items.20261222.log");
    let lines = concat!(
        r#"{"time":"2026-12-22T10:15:00Z","data":[{"id":10,"kind":"a","name":"x","json":{"a":1}}]}"#,
        "\n",
        r#"{"time":"2026-12-22T10:15:00Z","data":{"id":11,"kind":"a","name":"y","price":0.5}}"#,
        "\n",
        r#"{"time":"2026-12-22T10:15:00Z","data":[{"id":10,"kind":"a","name":"again"},{"i d":1}]}"#,
        "\n",
    );
    std::fs::write(&file, lines).expect("writable");
    let mistyped = SqlTable::new(sink.clone(), "itemz").expect("valid");
    Replay::new([&file], mistyped).await.expect_err("there is no such table");
    for expected in [(2, 2), (0, 0)] {
        let table = SqlTable::new(sink.clone(), "items").expect("valid");
        let report = Replay::new([&file], table).await.expect("valid");
        assert_eq!((report.rows, report.rejected_rows), expected);
    }
    let select = "SELECT CAST(count(*) AS TEXT) FROM items WHERE kind = 'a'";
    assert_eq!(database.text(select).await.as_deref(), Some("2"));
    let rejected = FallbackFiles::new(directory.path().join("items.20261222.log.rejected"));
    assert_eq!(rejected.list().expect("readable").len(), 1);
}

async fn unknown_and_ambiguous_keys_are_rejected(database: &impl TestDatabase, sink: &SqlSink) {
    sink.write_row(row("parents", 1), changes([put([])])).await.expect("valid");
    for (table, key) in [("parents", ("x", "x")), ("items", ("kind", "a"))] {
        let row = Row::new(table, [key]).expect("valid");
        for operation in [Operation::Delete, Operation::add(name("likes"), 1), put([])] {
            let written = sink.write_row(row.clone(), changes([operation])).await;
            assert!(matches!(written, Err(SinkError::Rejected(_))), "{key:?}: {written:?}");
        }
        sink.load(&row, String::new()).await.expect_err("it is not one row");
    }
    let select = "SELECT CAST(sum(likes) AS TEXT) FROM items, parents WHERE kind = 'a'";
    assert_eq!(database.text(select).await.as_deref(), Some("200"));
}

fn row(table: &str, id: i64) -> Row<'static> {
    Row::new(table, [("id", id)]).expect("valid")
}

/// Writes a batch that creates these rows, and returns the positions of the rejected ones.
async fn rejected_puts(sink: &SqlSink, table: &str, ids: &[i64]) -> Vec<usize> {
    let written = sink.fence(table, WorkerToken(7)).await.expect("the only worker");
    let rows = ids.iter().map(|&id| (row(table, id), changes([put([])]))).collect();
    match sink.write(table, &batch(written.0 + 1, rows)).await {
        Ok(_) => Vec::new(),
        Err(SinkError::Rejected(rows)) => rows.iter().map(|row| row.position).collect(),
        Err(error) => panic!("{error}"),
    }
}

async fn replay_rows(sink: &SqlSink, table: &str, rows: &str) -> Result<ReplayReport, ReplayError> {
    let directory = tempfile::tempdir().expect("writable");
    let file = directory.path().join("rows.log");
    std::fs::write(&file, format!("{{\"data\":[{rows}]}}\n")).expect("writable");
    Replay::new([file], SqlTable::new(sink.clone(), table).expect("valid")).await
}

struct Sqlite(sqlx::SqlitePool);

impl TestDatabase for Sqlite {
    async fn sink(&self) -> SqlSink {
        SqlSink::sqlite(self.0.clone()).await.expect("migrated")
    }

    async fn text(&self, select: &str) -> Option<String> {
        let query = sqlx::query_scalar(AssertSqlSafe(select.to_owned()));
        query.fetch_optional(&self.0).await.expect("valid")
    }
}

struct Postgres(sqlx::PgPool);

impl TestDatabase for Postgres {
    async fn sink(&self) -> SqlSink {
        SqlSink::postgres(self.0.clone()).await.expect("migrated")
    }

    async fn text(&self, select: &str) -> Option<String> {
        let query = sqlx::query_scalar(AssertSqlSafe(select.to_owned()));
        query.fetch_optional(&self.0).await.expect("valid")
    }
}

#[tokio::test]
async fn sqlite() {
    let directory = tempfile::tempdir().expect("writable");
    let url = format!("sqlite://{}/app.db?mode=rwc", directory.path().display());
    let pool = sqlx::SqlitePool::connect(&url).await.expect("created");
    sqlx::raw_sql(TABLES).execute(&pool).await.expect("new");
    test_all(&Sqlite(pool)).await;
    SqlSink::connect(&url).await.expect("the tables exist");
}

#[tokio::test]
async fn postgres() {
    let server = scatterhoard_launch::postgres::Postgres::start();
    let pool = sqlx::PgPool::connect(&server.url()).await.expect("started");
    sqlx::raw_sql(TABLES).execute(&pool).await.expect("new");
    test_all(&Postgres(pool.clone())).await;

    // An application without the right to create tables.
    let role = "CREATE ROLE worker LOGIN; \
                GRANT SELECT, INSERT, UPDATE ON scatterhoard_batches, scatterhoard_replays \
                TO worker";
    sqlx::raw_sql(role).execute(&pool).await.expect("new");
    let url = server.url().replace("app@", "worker@");
    let sink = SqlSink::connect(&url).await.expect("the tables exist");
    sink.fence("queue:9", WorkerToken(1)).await.expect("it has the rights for this table");
    let error = replay_rows(&sink, "parents", r#"{"id":2}"#).await.expect_err("no right");
    assert!(error.to_string().contains("permission denied for table parents"), "{error}");
}

#[tokio::test]
async fn a_row_that_rolls_back_the_transaction_of_sqlite_is_rejected() {
    const TABLE: &str = "CREATE TABLE posts (id BIGINT PRIMARY KEY ON CONFLICT ROLLBACK); \
        CREATE TRIGGER positive BEFORE INSERT ON posts WHEN new.id < 0 \
        BEGIN SELECT RAISE(ROLLBACK, 'negative'); END";
    let directory = tempfile::tempdir().expect("writable");
    let url = format!("sqlite://{}/app.db?mode=rwc", directory.path().display());
    let database = Sqlite(sqlx::SqlitePool::connect(&url).await.expect("created"));
    sqlx::raw_sql(TABLE).execute(&database.0).await.expect("new");
    let sink = database.sink().await;
    assert_eq!(rejected_puts(&sink, "main.posts", &[10, -1, 20]).await, [1]);
    assert!(rejected_puts(&sink, "main.posts", &[1]).await.is_empty());
    let rows = r#"{"id":2},{"id":1},{"id":-1},{"id":3}"#;
    let report = replay_rows(&sink, "posts", rows).await.expect("valid");
    assert_eq!((report.rows, report.rejected_rows), (2, 2));
    let ids = database.text("SELECT group_concat(id) FROM posts").await;
    assert_eq!(ids.as_deref(), Some("1,2,3"));
}

#[tokio::test]
async fn concurrent_workers_create_the_tables_of_sqlite_once() {
    for _ in 0..5 {
        let directory = tempfile::tempdir().expect("writable");
        let url = format!("sqlite://{}/app.db?mode=rwc", directory.path().display());
        let connect = || SqlSink::connect(&url);
        tokio::try_join!(connect(), connect(), connect()).expect("migrated");
    }
}

#[tokio::test]
async fn special_cases_of_postgres() {
    const SETUP: &str = "SET synchronous_commit = off; \
        CREATE TABLE posts (id BIGINT PRIMARY KEY, amount NUMERIC, \
        mode TEXT DEFAULT current_setting('synchronous_commit')); \
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
        IF new.id = -1 THEN RAISE SQLSTATE '55000'; END IF; \
        IF new.id = -2 THEN RAISE SQLSTATE 'XX000'; END IF; \
        IF new.id = -3 THEN PERFORM pg_sleep(600); END IF; \
        RETURN new; END $$; \
        CREATE TRIGGER fail BEFORE INSERT ON posts FOR EACH ROW EXECUTE FUNCTION fail()";
    let server = scatterhoard_launch::postgres::Postgres::start();
    let pool = PgPoolOptions::new().max_connections(1).connect(&server.url()).await;
    let database = Postgres(pool.expect("started"));
    sqlx::raw_sql(SETUP).execute(&database.0).await.expect("new");
    let sink = database.sink().await;
    commits_are_durable(&database, &sink).await;
    assert_eq!(rejected_puts(&sink, "public.posts", &[-1, 2, -2]).await, [0, 2]);
    replayed_numbers_keep_all_digits(&database, &sink).await;
    a_cancelled_call_and_its_locks_block_no_other_call(&server.url(), &sink).await;
}

async fn commits_are_durable(database: &Postgres, sink: &SqlSink) {
    assert!(rejected_puts(sink, "posts", &[1]).await.is_empty());
    assert_eq!(database.text("SELECT mode FROM posts").await.as_deref(), Some("on"));
    assert_eq!(database.text("SHOW synchronous_commit").await.as_deref(), Some("off"));
}

async fn replayed_numbers_keep_all_digits(database: &Postgres, sink: &SqlSink) {
    let amounts = ["18446744073709551615", "-0.12345678901234567890123", "12345678901234.56"];
    for (id, amount) in (10..).zip(amounts) {
        let row = format!(r#"{{"id":{id},"amount":{amount}}}"#);
        replay_rows(sink, "posts", &row).await.expect("valid");
        let select = format!("SELECT amount::text FROM posts WHERE id = {id}");
        assert_eq!(database.text(&select).await.as_deref(), Some(amount));
    }
}

async fn a_cancelled_call_and_its_locks_block_no_other_call(url: &str, sink: &SqlSink) {
    const SLEEPING: &str = "SELECT query FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    let monitor = Postgres(sqlx::PgPool::connect(url).await.expect("started"));
    tokio::select! {
        _ = rejected_puts(sink, "posts", &[-3]) => panic!("it hangs"),
        () = async { while monitor.text(SLEEPING).await.is_none() {} } => {}
    }
    // The pool has only one connection, and the server still locks the receipt.
    let fenced = timeout(Duration::from_secs(60), sink.fence("posts", WorkerToken(8))).await;
    let error = fenced.expect("it returns").expect_err("locked");
    assert!(error.to_string().contains("lock timeout"), "{error}");
}
