//! Waiting until a queue is written, and the shutdown that flushes.

use std::time::Duration;

use scatterhoard_writes::{Counter, Row, Statement, WaitError, Worker, WorkerBuilder, Writes};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::database::Database;

const ROWS_COUNT: i64 = 300;
const HOUR: Duration = Duration::from_secs(3600);

struct Posts {
    cluster: Cluster,
    database: Database,
    writes: Writes,
}

impl Posts {
    fn new() -> Self {
        let (cluster, mut database) = (Cluster::new(), Database::default());
        database.latency = Some(Duration::from_millis(5));
        (0..ROWS_COUNT).for_each(|id| database.insert(post(id)));
        Self { writes: Writes::builder(cluster.clone()).build(), cluster, database }
    }

    /// Each bucket needs several batches.
    fn worker(&self) -> WorkerBuilder<Database> {
        Worker::builder(&self.writes, self.database.clone()).table("posts").rows_max(2)
    }

    async fn add_to_all(&self) {
        for id in 0..ROWS_COUNT {
            self.writes.add(Counter::new("posts", "likes").row("id", id), 1).await.expect("valid");
        }
    }

    /// Keeps the bucket of a row from becoming empty.
    async fn add_for_ever(&self) -> ! {
        loop {
            self.writes.add(Counter::new("posts", "views").row("id", 0), 1).await.expect("valid");
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn likes(&self) -> i64 {
        (0..ROWS_COUNT).map(|id| self.database.number(&post(id), "likes")).sum()
    }
}

fn post(id: i64) -> Row<'static> {
    Row::new("posts", [("id", id)]).expect("valid")
}

fn after(seconds: u64) -> Instant {
    Instant::now() + Duration::from_secs(seconds)
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_when_earlier_operations_are_written_although_others_follow() {
    let posts = Posts::new();
    posts.add_to_all().await;
    let _worker = posts.worker().start();
    tokio::select! {
        written = posts.writes.wait_until_written(after(30)) => written.unwrap(),
        never = posts.add_for_ever() => never,
    }
    assert_eq!(posts.likes(), ROWS_COUNT);
}

#[tokio::test(start_paused = true)]
async fn the_wait_reports_why_a_queue_is_not_written() {
    let posts = Posts::new();
    let wait = || posts.writes.wait_until_written(after(10));
    assert_eq!(wait().await, Ok(()));
    posts.add_to_all().await;
    assert_eq!(wait().await, Err(WaitError::Deadline { last_error: None }));

    posts.database.set_down(true);
    let _worker = posts.worker().start();
    let last_error = Some("database unavailable: down".to_owned());
    assert_eq!(wait().await, Err(WaitError::Deadline { last_error }));

    posts.database.set_down(false);
    let other_process = Writes::builder(posts.cluster.clone()).build();
    other_process.delete(Row::new("users", [("id", 1)]).unwrap()).await.unwrap();
    assert_eq!(wait().await, Err(WaitError::DeadLetters(1)));
    assert_eq!(posts.likes(), ROWS_COUNT);
}

#[tokio::test(start_paused = true)]
async fn a_flush_writes_the_buckets_of_all_workers_without_waiting_for_the_period() {
    let posts = Posts::new();
    let start = || posts.worker().statement("SELECT 1").period(HOUR).lease(HOUR).start();
    let (worker, _other) = (start(), start());
    sleep(Duration::from_secs(1)).await;
    posts.add_to_all().await;
    posts.writes.execute(Statement::new("SELECT 1").delay(HOUR)).await.unwrap();
    let report = tokio::select! {
        flushed = worker.flush_and_shutdown(after(10)) => flushed.unwrap(),
        never = posts.add_for_ever() => never,
    };
    assert_eq!(posts.likes(), ROWS_COUNT);
    assert!(report.operations >= ROWS_COUNT.cast_unsigned() && report.rejected_rows == 0);
}

#[tokio::test(start_paused = true)]
async fn a_flush_continues_after_a_batch_that_was_frozen_before_it() {
    let posts = Posts::new();
    posts.add_to_all().await;
    posts.database.set_down(true);
    let worker = posts.worker().rows_max(1000).start();
    sleep(Duration::from_secs(1)).await;
    posts.add_to_all().await;
    posts.database.set_down(false);
    worker.flush_and_shutdown(after(10)).await.unwrap();
    assert_eq!((posts.likes(), posts.cluster.pending_rows()), (2 * ROWS_COUNT, 0));
}

#[tokio::test(start_paused = true)]
async fn a_flush_ends_at_its_deadline_and_loses_nothing() {
    let posts = Posts::new();
    posts.writes.add(Counter::new("posts", "likes").row("id", 1), 1).await.unwrap();
    posts.database.set_down(true);
    let deadline = after(10);
    let error = posts.worker().start().flush_and_shutdown(deadline).await.unwrap_err();
    assert_eq!((error.buckets_count, Instant::now()), (1, deadline));

    posts.database.set_down(false);
    posts.worker().start().flush_and_shutdown(after(10)).await.unwrap();
    assert_eq!(posts.likes(), 1);
}
