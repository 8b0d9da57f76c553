//! Adds likes to 100 posts from 64 concurrent tasks, while a worker writes them. Prints the rate of acknowledged likes,
//! and the number of SQL statements.
//!
//! ```sh
//! scripts/cluster up 3
//! cargo run --release -p scatterhoard-writes --features postgres,sqlite --example likes -- \
//!     20 'sqlite:///tmp/likes.db?mode=rwc' 127.0.0.1:7001
//! ```
//!
//! It creates the table `liked_posts`, and uses the queue `likes`.

use std::env;
use std::time::Duration;

use scatterhoard_client::Cluster;
use scatterhoard_writes::{
    Counter, Reason, Row, SqlSink, Statement, Worker, WorkerReport, WriteError, Writes,
};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

const USAGE: &str = "usage: likes SECONDS DATABASE NODE…";
const TABLE: &str = "liked_posts";
const CREATE: &str = "CREATE TABLE IF NOT EXISTS liked_posts (id BIGINT PRIMARY KEY, likes BIGINT)";
const TIMEOUT: Duration = Duration::from_secs(60);
const TASKS_COUNT: i64 = 64;
const POSTS_COUNT: i64 = 100;

#[tokio::main]
async fn main() -> Result<(), Reason> {
    let mut arguments = env::args().skip(1);
    let seconds = arguments.next().ok_or(USAGE)?.parse()?;
    let sink = SqlSink::connect(&arguments.next().ok_or(USAGE)?).await?;
    let writes = Writes::builder(Cluster::connect(arguments).await?).queue("likes")?.build();
    let worker = Worker::builder(&writes, sink).table(TABLE).statement(CREATE).start();
    writes.execute(Statement::new(CREATE)).await?;
    wait_until_written(&worker, 1).await?;
    for id in 0..POSTS_COUNT {
        writes.put(Row::new(TABLE, [("id", id)])?, [("likes", 0)]).await?;
    }
    let before = wait_until_written(&worker, 1 + POSTS_COUNT.cast_unsigned()).await?;

    let start = Instant::now();
    let end = start + Duration::from_secs(seconds);
    let mut tasks = JoinSet::new();
    for first in 0..TASKS_COUNT {
        tasks.spawn(add_likes(writes.clone(), first, end));
    }
    let (mut acknowledged, mut in_doubt) = (0, 0);
    while let Some(counts) = tasks.join_next().await {
        let counts = counts??;
        acknowledged += counts.0;
        in_doubt += counts.1;
    }
    let rate = acknowledged as f64 / start.elapsed().as_secs_f64();
    println!("{acknowledged} likes, {rate:.0} per second, {in_doubt} in doubt");

    wait_until_written(&worker, before.operations + acknowledged).await?;
    let after = worker.shutdown(Instant::now() + TIMEOUT).await;
    let thousands = (after.operations - before.operations) as f64 / 1000.0;
    println!(
        "per 1,000 likes: {:.1} SQL statements for rows, in {:.1} transactions",
        (after.statements - before.statements) as f64 / thousands,
        (after.batches - before.batches) as f64 / thousands,
    );
    Ok(())
}

async fn wait_until_written(worker: &Worker, operations: u64) -> Result<WorkerReport, Reason> {
    let deadline = Instant::now() + TIMEOUT;
    while worker.report().operations < operations {
        if Instant::now() >= deadline {
            return Err("not all operations were written: see `hoard queues`".into());
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(worker.report())
}

/// Returns the numbers of acknowledged likes and of those in doubt.
async fn add_likes(writes: Writes, first: i64, end: Instant) -> Result<(u64, u64), WriteError> {
    let likes = Counter::new(TABLE, "likes");
    let (mut acknowledged, mut in_doubt) = (0, 0);
    for id in (first..).map(|number| number % POSTS_COUNT) {
        if Instant::now() >= end {
            break;
        }
        match writes.add(likes.row("id", id), 1).await {
            Ok(()) => acknowledged += 1,
            Err(WriteError::InDoubt(_)) => in_doubt += 1,
            // The cluster elects a new leader.
            Err(WriteError::NotDone(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok((acknowledged, in_doubt))
}
