//! Rows per second that `SqlSink` writes, and statements per batch, for 1,000 different rows of one table.
//!
//! `cargo bench --features long --bench rows`. It starts a PostgreSQL server without
//! `fsync`, so it measures statements and not the disk. The rows are one batch, or 64: a queue has 64 parts.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_launch::postgres::Postgres;
use scatterhoard_pending::{
    Batch, BatchNumber, BatchRow, Changes, Identifier, Operation, Row, Statement, WorkerToken,
};
use scatterhoard_writes::{Reason, SqlSink, TransactionalSink as _};
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use tokio::time::Instant;

const ROWS_COUNT: usize = 1000;
const ROUNDS_COUNT: usize = 9;
const TOKEN: WorkerToken = WorkerToken(1);
const TABLE: &str = "CREATE TABLE posts (id BIGINT PRIMARY KEY, likes BIGINT, title TEXT); \
    WITH RECURSIVE ids (id) AS (SELECT 0 UNION ALL SELECT id + 1 FROM ids WHERE id < 99999) \
    INSERT INTO posts SELECT id, 0, '' FROM ids; ANALYZE";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Reason> {
    println!("| database | operation | batches | rows per second | statements per batch |");
    println!("|---|---|---|---|---|");
    let server = Postgres::start();
    let pool = sqlx::PgPool::connect(&server.url()).await?;
    sqlx::raw_sql(TABLE).execute(&pool).await?;
    measure("PostgreSQL", &SqlSink::postgres(pool).await?).await?;

    let directory = tempfile::tempdir()?;
    let options = SqliteConnectOptions::new().filename(directory.path().join("app.db"));
    let options = options.journal_mode(SqliteJournalMode::Wal).synchronous(SqliteSynchronous::Off);
    let pool = sqlx::SqlitePool::connect_with(options.create_if_missing(true)).await?;
    sqlx::raw_sql(TABLE).execute(&pool).await?;
    measure("SQLite", &SqlSink::sqlite(pool).await?).await
}

async fn measure(database: &str, sink: &SqlSink) -> Result<(), Reason> {
    let mut number = sink.fence("bench", TOKEN).await?;
    let sql = "UPDATE posts SET likes = likes + 1 WHERE id = ?".to_owned();
    let statement = Statement { sql, parameters: vec![1.into()] };
    for (name, operation) in [
        ("add", Operation::add(Identifier::new("likes")?, 1)),
        ("put", Operation::Put(vec![(Identifier::new("title")?, "a title".into())])),
        ("execute", Operation::Statement { statement, delay_ms: 0 }),
    ] {
        for batches_count in [1, 64] {
            let batches = batches(&operation, batches_count)?;
            let (mut durations, mut statements) = (Vec::<Duration>::new(), 0);
            for _ in 0..ROUNDS_COUNT {
                let start = Instant::now();
                for rows in &batches {
                    number = BatchNumber(number.0 + 1);
                    let batch = Batch { token: TOKEN, number, rows: Arc::clone(rows) };
                    statements = sink.write("bench", &batch).await?.statements;
                }
                durations.push(start.elapsed());
            }
            durations.sort();
            let rate = ROWS_COUNT as f64 / durations[ROUNDS_COUNT / 2].as_secs_f64();
            println!("| {database} | `{name}` | {batches_count} | {rate:.0} | {statements} |");
        }
    }
    Ok(())
}

fn batches(
    operation: &Operation<'static>,
    count: usize,
) -> Result<Vec<Arc<Vec<BatchRow>>>, Reason> {
    let mut batches = vec![Vec::new(); count];
    for position in 0..ROWS_COUNT {
        let mut changes = Changes::default();
        changes.merge(operation.clone(), 0)?;
        let row = Row::new("posts", [("id", i64::try_from(position * 100)?)])?;
        batches[position % count].push(BatchRow { row, changes, operations_count: 1, since_ms: 0 });
    }
    Ok(batches.into_iter().map(Arc::new).collect())
}
