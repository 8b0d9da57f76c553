//! The tables in which write-behind keeps its receipts, its positions of replays and its migrations.
//!
//! In each recorded database, a worker has written one batch, which added one like. The recorded fallback files were replayed
//! into the table `events`, up to the rows 4 and 7.

use std::fs;
use std::sync::Arc;

use scatterhoard_pending::{
    Batch, BatchNumber, BatchRow, Changes, Identifier, Operation, Row, Value, WorkerToken,
};
use scatterhoard_writes::{Replay, SinkError, SqlSink, SqlTable, TransactionalSink as _};
use sqlx::{AssertSqlSafe, SqlitePool};

use crate::fallback::{list, recorded_files};

const EVENTS: &str = "SELECT id FROM events ORDER BY id";
const RECEIPT_OF_0_1_0: Receipt = Receipt { bucket: "likes:1", token: 7, number: 10 };

/// The row of a recording in `scatterhoard_batches`.
struct Receipt {
    bucket: &'static str,
    token: u64,
    number: u64,
}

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

async fn likes(sink: &SqlSink, bucket: &str) -> (Value, BatchNumber) {
    let (content, number) = sink.load(&post(), bucket.to_owned()).await.expect("readable");
    (content.expect("the row exists")["likes"].clone(), number)
}

async fn continue_work(sink: SqlSink, Receipt { bucket, token, number }: Receipt) {
    assert_eq!(likes(&sink, bucket).await, (Value::Int(1), BatchNumber(number)));
    assert_eq!(sink.fence(bucket, WorkerToken(token - 1)).await, Err(SinkError::Fenced));
    assert_eq!(sink.write(bucket, &like(token, number)).await, Err(SinkError::Fenced));
    assert_eq!(sink.fence(bucket, WorkerToken(token + 1)).await, Ok(BatchNumber(number)));
    assert_eq!(sink.write(bucket, &like(token, number + 1)).await, Err(SinkError::Fenced));
    sink.write(bucket, &like(token + 1, number + 1)).await.expect("a batch of the new worker");
    assert_eq!(likes(&sink, bucket).await, (Value::Int(2), BatchNumber(number + 1)));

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
    continue_work(SqlSink::connect(&url).await.unwrap(), RECEIPT_OF_0_1_0).await;
    let ids: Vec<i64> = sqlx::query_scalar(EVENTS).fetch_all(&pool).await.unwrap();
    assert_eq!(ids, Vec::from_iter(1..=9));
    SqlSink::migrator().run(&pool).await.expect("the recorded checksums are those of this build");
}

mod postgres {
    use scatterhoard_launch::postgres::Postgres;
    use scatterhoard_writes::SqlSink;
    use sqlx::PgPool;

    use super::{EVENTS, RECEIPT_OF_0_1_0, Receipt, continue_work, dump};

    async fn restore_and_continue(server: &Postgres, name: &str, receipt: Receipt) -> PgPool {
        let pool = PgPool::connect(&server.url()).await.expect("started");
        sqlx::raw_sql(dump(name)).execute(&pool).await.expect("a valid dump");
        continue_work(SqlSink::connect(&server.url()).await.expect("connected"), receipt).await;
        let ids: Vec<i64> = sqlx::query_scalar(EVENTS).fetch_all(&pool).await.expect("readable");
        assert_eq!(ids, Vec::from_iter(1..=9));
        pool
    }

    #[tokio::test]
    async fn work_continues_in_the_schema_public() {
        let server = Postgres::start();
        let pool = restore_and_continue(&server, "5078941/postgres.sql", RECEIPT_OF_0_1_0).await;
        SqlSink::migrator()
            .run(&pool)
            .await
            .expect("the recorded checksums are those of this build");
    }

    #[tokio::test]
    async fn work_continues_in_the_own_schema_of_0_1_6() {
        const NUMBER: u64 = 3_685_417_519_417_344;
        const TABLES: &str = "SELECT schemaname || '.' || tablename FROM pg_tables \
            WHERE tablename LIKE 'scatterhoard%' ORDER BY 1";
        let server = Postgres::start();
        let receipt = Receipt { bucket: "likes:23", token: NUMBER, number: NUMBER };
        let pool = restore_and_continue(&server, "0.1.6/postgres.sql", receipt).await;
        let tables: Vec<String> = sqlx::query_scalar(TABLES).fetch_all(&pool).await.unwrap();
        assert_eq!(
            tables,
            [
                "scatterhoard_writes.scatterhoard_batches",
                "scatterhoard_writes.scatterhoard_replays"
            ]
        );
        // The manual reads the receipts through their view.
        let number = sqlx::query_scalar::<_, i64>("SELECT number FROM public.scatterhoard_batches");
        assert_eq!(number.fetch_one(&pool).await.unwrap(), NUMBER.cast_signed() + 1);
    }
}
