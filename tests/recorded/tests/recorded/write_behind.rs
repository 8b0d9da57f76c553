//! The tables in which write-behind keeps its receipts, its positions of replays and its migrations.
//!
//! In the recorded databases, the worker with token 7 has written batch 10 of the bucket `likes:1`, which added one like.
//! The recorded fallback files were replayed into the table `events`, up to the rows 4 and 7.

use std::fs;
use std::sync::Arc;

use scatterhoard_launch::postgres::Postgres;
use scatterhoard_pending::{
    Batch, BatchNumber, BatchRow, Changes, Identifier, Operation, Row, Value, WorkerToken,
};
use scatterhoard_writes::{Replay, SinkError, SqlSink, SqlTable, TransactionalSink as _};
use sqlx::{AssertSqlSafe, PgPool, SqlitePool};

use crate::fallback::{list, recorded_files};

const BUCKET: &str = "likes:1";
const EVENTS: &str = "SELECT id FROM events ORDER BY id";

fn post() -> Row<'static> {
    Row::new("posts", [("id", 1)]).expect("valid")
}

fn like(token: u64, number: u64) -> Batch {
    let mut changes = Changes::default();
    changes.merge(Operation::add(Identifier::new("likes").expect("valid"), 1), 0).expect("fits");
    let rows = Arc::new(vec![BatchRow { row: post(), changes, operations_count: 1, since_ms: 0 }]);
    Batch { token: WorkerToken(token), number: BatchNumber(number), rows }
}

fn dump(name: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(fs::read_to_string(scatterhoard_recorded::path(name)).expect("it exists"))
}

async fn likes(sink: &SqlSink) -> (Value, BatchNumber) {
    let (content, number) = sink.load(&post(), BUCKET.to_owned()).await.expect("readable");
    (content.expect("the row exists")["likes"].clone(), number)
}

async fn continue_work(sink: SqlSink) {
    assert_eq!(likes(&sink).await, (Value::Int(1), BatchNumber(10)));
    assert_eq!(sink.fence(BUCKET, WorkerToken(6)).await, Err(SinkError::Fenced));
    assert_eq!(sink.write(BUCKET, &like(7, 10)).await, Err(SinkError::Fenced));
    assert_eq!(sink.fence(BUCKET, WorkerToken(8)).await, Ok(BatchNumber(10)));
    assert_eq!(sink.write(BUCKET, &like(7, 11)).await, Err(SinkError::Fenced));
    sink.write(BUCKET, &like(8, 11)).await.expect("the next batch of the new worker");
    assert_eq!(likes(&sink).await, (Value::Int(2), BatchNumber(11)));

    let directory = recorded_files();
    let table = SqlTable::new(sink, "events").expect("valid");
    let report = Replay::new(list(&directory.path().join("events")), table).await.expect("valid");
    assert_eq!((report.rows, report.rejected_rows), (4, 0));
}

#[tokio::test]
async fn work_continues_in_sqlite() {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("sqlite://{}/app.db?mode=rwc", directory.path().display());
    let pool = SqlitePool::connect(&url).await.unwrap();
    sqlx::raw_sql(dump("5078941/sqlite.sql")).execute(&pool).await.unwrap();
    continue_work(SqlSink::connect(&url).await.unwrap()).await;
    let ids: Vec<i64> = sqlx::query_scalar(EVENTS).fetch_all(&pool).await.unwrap();
    assert_eq!(ids, Vec::from_iter(1..=9));
    SqlSink::migrator().run(&pool).await.expect("the recorded checksums are those of this build");
}

#[tokio::test]
async fn work_continues_in_postgres() {
    let server = Postgres::start();
    let pool = PgPool::connect(&server.url()).await.unwrap();
    sqlx::raw_sql(dump("5078941/postgres.sql")).execute(&pool).await.unwrap();
    continue_work(SqlSink::connect(&server.url()).await.unwrap()).await;
    let ids: Vec<i64> = sqlx::query_scalar(EVENTS).fetch_all(&pool).await.unwrap();
    assert_eq!(ids, Vec::from_iter(1..=9));
    SqlSink::migrator().run(&pool).await.expect("the recorded checksums are those of this build");
}
