//! Workers: write the pending operations of a queue to a database.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_client::Error;
use scatterhoard_metrics::Series;
use scatterhoard_pending::{Batch, BucketNumber, WorkerId};
use tokio::sync::{Semaphore, SetOnce};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::warnings::Warnings;
use crate::{BatchCounts, TransactionalSink, Transport, Writes};

mod allow_list;
mod bucket;
mod checks;
mod config;

use allow_list::AllowList;
pub(crate) use allow_list::RunningWorkers;
use bucket::{BucketWorker, Next};
use checks::Checks;
pub use config::WorkerConfig;

/// Maximum pause after an error: after an outage, all batches are written within seconds.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Pause during a flush, while another worker writes a batch of the bucket.
const FLUSH_PAUSE: Duration = Duration::from_millis(50);

/// The ids of a flush are higher than those of all ranks, except for a chance of 1 in 2^18.
const FLUSHING_ID_MIN: u64 = u64::MAX << 40;

/// Writes the pending operations of a queue to a database, each exactly once.
///
/// Any number of processes can run workers of the same queue: they share its buckets about evenly. If a worker is killed,
/// the others continue when its leases expire.
///
/// Needs cluster version 5. Until the cluster has it, the worker logs a warning, and operations wait in the queue.
///
/// ```no_run
/// # #[cfg(feature = "sqlite")]
/// # async fn example() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// use std::time::Duration;
/// use scatterhoard_writes::{SqlSink, Worker, Writes};
/// use tokio::time::Instant;
///
/// let writes = Writes::connect(["127.0.0.1:7001"]).await?;
/// let sink = SqlSink::connect("sqlite://app.db").await?;
/// let worker = Worker::builder(&writes, sink).table("posts").start();
///
/// // Before the process ends:
/// worker.flush_and_shutdown(Instant::now() + Duration::from_secs(10)).await?;
/// # Ok(())
/// # }
/// ```
///
/// If the worker is dropped without [`shutdown`](Self::shutdown), running transactions are rolled back, and other workers
/// continue when its leases expire.
#[derive(Debug)]
pub struct Worker {
    /// Empty after a shutdown.
    tasks: Mutex<JoinSet<()>>,
    flush: CancellationToken,
    /// Buckets that were not flushed yet.
    unflushed_count: Arc<AtomicUsize>,
    stop: CancellationToken,
    report: Arc<Mutex<WorkerReport>>,
    /// The first `NOPERM` of the cluster.
    denial: Arc<SetOnce<Error>>,
    failing_count: Arc<AtomicUsize>,
}

/// Error of [`Worker::flush_and_shutdown`]: the worker has stopped before everything was written. Nothing is lost: the
/// operations remain in the cluster, for other workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{buckets_count} of 64 buckets were not flushed; their operations remain in the queue")]
#[non_exhaustive]
pub struct FlushError {
    /// Buckets that may have operations from before the call.
    pub buckets_count: usize,
    /// Numbers since the worker was started.
    pub report: WorkerReport,
}

/// Numbers since the worker was started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkerReport {
    /// Written operations, before merging.
    pub operations: u64,
    /// SQL statements that wrote them.
    pub statements: u64,
    /// Written rows.
    pub rows: u64,
    /// Transactions.
    pub batches: u64,
    /// Rows whose changes to columns had no effect, because the row does not exist.
    pub missing_rows: u64,
    /// Rows that are dead letters now.
    pub rejected_rows: u64,
    /// Errors after which a batch is repeated.
    pub failures: u64,
    /// Operations that may be written twice, because the confirmation or the receipt of a batch is lost.
    pub possibly_repeated_operations: u64,
    /// Times that the database lacked batches of a bucket which it had committed. Their operations are lost.
    pub outdated_receipts: u64,
}

/// Builder for a [`Worker`]: allowed tables and statements, limits and times.
#[must_use]
pub struct WorkerBuilder<S> {
    writes: Writes,
    sink: S,
    allow_list: AllowList,
    period: Duration,
    lease: Duration,
    timeout: Duration,
    rows_max: u32,
    concurrency: usize,
    has_idle_checks: bool,
}

struct Shared<S> {
    transport: Arc<dyn Transport>,
    queue: String,
    /// The names of its buckets.
    buckets: Vec<String>,
    sink: S,
    allow_list: Arc<AllowList>,
    period: Duration,
    lease_ms: u64,
    timeout: Duration,
    rows_max: u32,
    /// Permits for work on a bucket. Without one, leases are not renewed, so other workers get them.
    permits: Semaphore,
    /// The same for buckets whose last step failed, so that they do not delay the others.
    retry_permits: Semaphore,
    report: Arc<Mutex<WorkerReport>>,
    /// The first `NOPERM` of the cluster.
    denial: Arc<SetOnce<Error>>,
    /// Buckets whose last step failed.
    failing_count: Arc<AtomicUsize>,
    /// True if the user of the cluster may not read buckets.
    is_query_denied: AtomicBool,
    has_idle_checks: bool,
    checks: Checks,
    warnings: Warnings,
}

impl Worker {
    /// Creates a builder for a worker of this queue.
    pub fn builder<S: TransactionalSink>(writes: &Writes, sink: S) -> WorkerBuilder<S> {
        WorkerBuilder {
            writes: writes.clone(),
            sink,
            allow_list: AllowList::default(),
            period: Duration::from_secs(1),
            lease: Duration::from_secs(5),
            timeout: Duration::from_secs(30),
            rows_max: 1000,
            concurrency: 4,
            has_idle_checks: true,
        }
    }

    /// Numbers since the worker was started.
    #[must_use]
    pub fn report(&self) -> WorkerReport {
        *self.report.lock()
    }

    /// Returns the number of buckets, of 64, whose last step failed in the cluster or in the database.
    #[must_use]
    pub fn failing_buckets(&self) -> usize {
        self.failing_count.load(Relaxed)
    }

    /// Waits until the cluster refuses a request because its user lacks a permission, and returns the error. The worker
    /// keeps running, and writes again when the rules allow it.
    pub async fn permission_denied(&self) -> Error {
        self.denial.wait().await.clone()
    }

    /// Finishes the current batches and releases all leases. Pending operations remain in the cluster, for other workers:
    /// see [`Self::flush_and_shutdown`].
    ///
    /// At the deadline, running transactions are rolled back, and the remaining leases expire.
    ///
    /// Later calls only return the report.
    pub async fn shutdown(&self, deadline: Instant) -> WorkerReport {
        self.stop.cancel();
        self.join(deadline).await
    }

    /// Writes all operations of the queue that were acknowledged before the call, without waiting for the
    /// [period](WorkerBuilder::period), and then shuts down. It takes over the buckets of other workers for this.
    /// Statements that are not due yet remain, with the later operations on their rows. Rejected rows become dead letters.
    ///
    /// # Errors
    /// The deadline has passed, or the worker was shut down before.
    pub async fn flush_and_shutdown(&self, deadline: Instant) -> Result<WorkerReport, FlushError> {
        self.flush.cancel();
        let report = self.join(deadline).await;
        match self.unflushed_count.load(Relaxed) {
            0 => Ok(report),
            buckets_count => Err(FlushError { buckets_count, report }),
        }
    }

    async fn join(&self, deadline: Instant) -> WorkerReport {
        let mut tasks = std::mem::take(&mut *self.tasks.lock());
        let stopped = async { while tasks.join_next().await.is_some() {} };
        if timeout_at(deadline, stopped).await.is_err() {
            tasks.shutdown().await;
        }
        self.report()
    }
}

impl<S: TransactionalSink> WorkerBuilder<S> {
    /// Allows changes to this table: `name` or `schema.name`. Rows of other tables become dead letters.
    pub fn table(mut self, name: impl Into<String>) -> Self {
        self.allow_list.tables.insert(name.into());
        self
    }

    /// Allows a statement with exactly this text: see [`Statement::sql`](crate::Statement::sql).
    pub fn statement(mut self, sql: impl Into<String>) -> Self {
        self.allow_list.statements.insert(sql.into());
        self
    }

    /// Sets the time between two batches of a bucket, in which operations are merged. Default: 1 s.
    pub fn period(self, period: Duration) -> Self {
        Self { period, ..self }
    }

    /// Sets the duration of the leases: if a worker is killed, others continue after it. Default: 5 s.
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
    }

    /// Sets the time after which a call of the sink is cancelled, and its batch is repeated. Default: 30 s. It doubles with
    /// each repetition, up to 16 times its value, so that a slow batch is written eventually.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the maximum number of rows in a transaction. Default: 1000.
    pub fn rows_max(self, rows_max: u32) -> Self {
        Self { rows_max: rows_max.max(1), ..self }
    }

    /// Sets the maximum number of concurrent transactions. Default: 4. As many can repeat failed batches beside them.
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency: concurrency.clamp(1, usize::from(BucketNumber::COUNT)), ..self }
    }

    /// Sends nothing to the database while no operation is pending, so that a serverless one can be suspended. By default,
    /// one query every 10 s looks for batches that the database has lost.
    ///
    /// The worker still checks at its start, and while it writes. After a restore of the database, loads with pending
    /// operations can fail until then.
    pub fn no_idle_checks(self) -> Self {
        Self { has_idle_checks: false, ..self }
    }

    /// Starts the worker on the current runtime.
    ///
    /// # Panics
    /// If it is not called in a tokio runtime.
    #[must_use]
    pub fn start(self) -> Worker {
        let report = Arc::<Mutex<WorkerReport>>::default();
        let name = |number: BucketNumber| format!("{}:{}", self.writes.queue(), number.number());
        let shared = Arc::new(Shared {
            transport: Arc::clone(self.writes.transport()),
            queue: self.writes.queue().to_owned(),
            buckets: BucketNumber::all().map(name).collect(),
            sink: self.sink,
            allow_list: self.writes.workers().register(self.allow_list),
            period: self.period,
            lease_ms: u64::try_from(self.lease.as_millis()).unwrap_or(u64::MAX),
            timeout: self.timeout,
            rows_max: self.rows_max,
            permits: Semaphore::new(self.concurrency),
            retry_permits: Semaphore::new(self.concurrency),
            report: Arc::clone(&report),
            denial: Arc::default(),
            failing_count: Arc::default(),
            is_query_denied: AtomicBool::new(false),
            has_idle_checks: self.has_idle_checks,
            checks: Checks::new(),
            warnings: Warnings::default(),
        });
        shared.register_counters();
        let (flush, stop) = (CancellationToken::new(), CancellationToken::new());
        let unflushed_count = Arc::new(AtomicUsize::new(BucketNumber::COUNT.into()));
        let mut tasks = JoinSet::new();
        // Each worker has high ids for as many buckets as the others, but in another order.
        let mut buckets = shared.buckets.clone();
        buckets.sort_by_cached_key(|_| random());
        for (rank, bucket) in (1..).zip(buckets) {
            let worker = BucketWorker::new(Arc::clone(&shared), bucket, rank);
            tasks.spawn(work(worker, flush.clone(), stop.clone(), Arc::clone(&unflushed_count)));
        }
        let denial = Arc::clone(&shared.denial);
        let failing_count = Arc::clone(&shared.failing_count);
        Worker {
            tasks: Mutex::new(tasks),
            flush,
            unflushed_count,
            stop,
            report,
            denial,
            failing_count,
        }
    }
}

/// Creates an id for a worker of one bucket: higher than all ids with a lower rank. `rank`: 1 to 64, or 0 after an error.
fn worker_id(rank: u64) -> WorkerId {
    const STEP: u64 = u64::MAX / (BucketNumber::COUNT as u64 + 1);
    WorkerId(rank * STEP + random() % STEP)
}

fn flushing_worker_id() -> WorkerId {
    WorkerId(FLUSHING_ID_MIN | random())
}

fn random() -> u64 {
    // Each `RandomState` has different keys, the first of a thread from the operating system.
    RandomState::new().hash_one(())
}

async fn work<S: TransactionalSink>(
    mut worker: BucketWorker<S>,
    flush: CancellationToken,
    stop: CancellationToken,
    unflushed_count: Arc<AtomicUsize>,
) {
    let shared = Arc::clone(&worker.shared);
    // During a flush: the last step has confirmed a batch, so the next one is frozen after the start of the flush.
    let mut is_next_new = false;
    while !stop.is_cancelled() {
        let (is_flushing, next) = {
            let permits = if worker.has_failed { &shared.retry_permits } else { &shared.permits };
            let _permit = permits.acquire().await;
            let is_flushing = flush.is_cancelled();
            worker.is_ending = is_flushing || stop.is_cancelled();
            if is_flushing {
                worker.take_over();
            }
            (is_flushing, worker.step().await)
        };
        let pause = match (next, is_flushing) {
            (Next::Empty | Next::Written, true) if next == Next::Empty || is_next_new => {
                unflushed_count.fetch_sub(1, Relaxed);
                break;
            }
            (Next::WrittenFull, _) | (Next::Empty | Next::Written, true) => Duration::ZERO,
            (Next::Busy, true) => FLUSH_PAUSE,
            (Next::Empty | Next::Written | Next::Busy, false) => shared.period,
            (Next::Retry(pause), _) => pause,
        };
        is_next_new = is_flushing && matches!(next, Next::Written | Next::WrittenFull);
        tokio::select! {
            () = stop.cancelled() => {}
            () = flush.cancelled(), if !is_flushing => {}
            () = sleep(pause) => {}
        }
    }
    worker.release().await;
}

impl<S> Shared<S> {
    fn retry_pause(&self, failed_count: u32) -> Duration {
        let pause = Duration::from_millis(100) * 2u32.saturating_pow(failed_count.min(10) - 1);
        pause.min(RETRY_PAUSE_MAX)
    }

    /// An alert on the increase of a counter needs its 0.
    fn register_counters(&self) {
        for name in [
            "scatterhoard_worker_operations_total",
            "scatterhoard_worker_rejected_rows_total",
            "scatterhoard_worker_possibly_repeated_operations_total",
            "scatterhoard_worker_outdated_receipts_total",
            "scatterhoard_worker_failures_total",
        ] {
            self.count(name, 0);
        }
    }

    fn count_written(&self, batch: &Batch, counts: BatchCounts, duration: Duration) {
        let operations = batch.rows.iter().map(|row| row.operations_count).sum();
        let rows = batch.rows.len() as u64;
        self.count("scatterhoard_worker_operations_total", operations);
        self.count("scatterhoard_worker_statements_total", counts.statements);
        self.count("scatterhoard_worker_rows_total", rows);
        self.count("scatterhoard_worker_batches_total", 1);
        let labels = [("queue", &*self.queue)];
        Series("scatterhoard_worker_batch_duration_seconds", &labels).record(duration);
        self.count("scatterhoard_worker_missing_rows_total", counts.missing_rows);
        let mut report = self.report.lock();
        report.operations += operations;
        report.statements += counts.statements;
        report.rows += rows;
        report.missing_rows += counts.missing_rows;
        report.batches += 1;
    }

    fn count_rejected(&self) {
        self.count("scatterhoard_worker_rejected_rows_total", 1);
        self.report.lock().rejected_rows += 1;
    }

    fn count_possibly_repeated(&self, operations: u64) {
        self.count("scatterhoard_worker_possibly_repeated_operations_total", operations);
        self.report.lock().possibly_repeated_operations += operations;
    }

    fn count_outdated_receipt(&self) {
        self.count("scatterhoard_worker_outdated_receipts_total", 1);
        self.report.lock().outdated_receipts += 1;
    }

    fn count_failure(&self) {
        self.count("scatterhoard_worker_failures_total", 1);
        self.report.lock().failures += 1;
    }

    fn count(&self, name: &'static str, count: u64) {
        Series(name, &[("queue", &self.queue)]).add(count);
    }
}
