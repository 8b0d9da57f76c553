//! The tables that `hoard-writer` of release 0.1.5 has left in MariaDB.
//!
//! Its worker has written one like of post 1. The recorded fallback files were replayed into the table `events`, up to the
//! rows 4 and 7.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use scatterhoard_launch::mysql::MySql;
use scatterhoard_pending::{Identifier, Operation};
use scatterhoard_writes::{
    Batch, BatchNumber, BatchRow, Changes, Replay, SinkError, SqlSink, SqlTable,
    TransactionalSink as _, Value, WorkerToken,
};
use sqlx::{AssertSqlSafe, MySqlPool};

use crate::application::row;

const BUCKET: &str = "likes:23";
const TOKEN: u64 = 3_684_553_646_841_856;
const NUMBER: u64 = 3_684_553_648_893_956;

fn like(token: u64, number: u64) -> Batch {
    let mut changes = Changes::default();
    changes.merge(Operation::add(Identifier::new("likes").expect("valid"), 1), 0).expect("fits");
    let like = BatchRow { row: row("posts", 1), changes, operations_count: 1, since_ms: 0 };
    Batch { token: WorkerToken(token), number: BatchNumber(number), rows: Arc::new(vec![like]) }
}

async fn likes(sink: &SqlSink) -> (Value, BatchNumber) {
    let (content, number) = sink.load(&row("posts", 1), BUCKET.to_owned()).await.expect("readable");
    (content.expect("the row exists")["likes"].clone(), number)
}

#[tokio::test]
async fn work_continues_on_the_tables_of_0_1_5() {
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/recorded");
    let server = MySql::start(&[]);
    let pool = Box::pin(MySqlPool::connect(&server.url())).await.unwrap();
    let dump = fs::read_to_string(recorded.join("0.1.5/mysql.sql")).unwrap();
    sqlx::raw_sql(AssertSqlSafe(dump)).execute(&pool).await.unwrap();
    let sink = SqlSink::connect(&server.url()).await.unwrap();

    assert_eq!(likes(&sink).await, (Value::Int(1), BatchNumber(NUMBER)));
    assert_eq!(sink.fence(BUCKET, WorkerToken(TOKEN - 1)).await, Err(SinkError::Fenced));
    assert_eq!(sink.write(BUCKET, &like(TOKEN, NUMBER)).await, Err(SinkError::Fenced));
    assert_eq!(sink.fence(BUCKET, WorkerToken(TOKEN + 1)).await, Ok(BatchNumber(NUMBER)));
    sink.write(BUCKET, &like(TOKEN + 1, NUMBER + 1)).await.expect("the next batch");
    assert_eq!(likes(&sink).await, (Value::Int(2), BatchNumber(NUMBER + 1)));

    let directory = tempfile::tempdir().unwrap();
    let files = ["events.20261222.log", "events.20261223.log"].map(|name| {
        let copy = directory.path().join(name);
        fs::copy(recorded.join("5078941/fallback").join(name), &copy).unwrap();
        copy
    });
    Replay::new(files, SqlTable::new(sink, "events").unwrap()).await.unwrap();
    let ids = sqlx::query_scalar::<_, i64>("SELECT id FROM events ORDER BY id");
    assert_eq!(ids.fetch_all(&pool).await.unwrap(), Vec::from_iter(1..=9));
    SqlSink::mysql_migrator().run(&pool).await.expect("the checksums are those of this build");
}
