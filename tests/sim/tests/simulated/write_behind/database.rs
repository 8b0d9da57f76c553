//! A transactional database in simulated time.
//!
//! It never fails, but its connections do. As with a real one, a transaction has two steps: its statements, which lock the
//! receipt, and the commit. After a commit was sent, it takes effect even if its client is killed.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_pending::{Batch, BatchNumber, Changes, Row, RowContent, WorkerToken};
use scatterhoard_sim::Cluster;
use scatterhoard_writes::{BatchCounts, RejectedRow, SinkError, TransactionalSink};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;

use super::operations::FEEDS;

/// A handle of the database, for workers and producers.
#[derive(Clone)]
pub(super) struct Database {
    tables: Arc<Mutex<Tables>>,
    transactions: mpsc::UnboundedSender<Transaction>,
}

/// The committed state.
struct Tables {
    rows: HashMap<Row<'static>, RowContent>,
    receipts: HashMap<String, Receipt>,
    /// Locks of the receipts, by bucket.
    locks: HashMap<String, Arc<tokio::sync::Mutex<()>>>,
    faults: DatabaseFaults,
    /// Batches of which a row is rejected, per thousand.
    rejected_permille: u32,
    counts: DatabaseCounts,
    rng: StdRng,
}

#[derive(Clone, Copy, Debug, Default)]
struct Receipt {
    number: BatchNumber,
    /// 0 before the first worker.
    token: u64,
}

/// Faults of the connections.
#[derive(Clone, Copy, Debug)]
pub(super) struct DatabaseFaults {
    /// Maximum latency of a message.
    pub(super) latency_ms_max: u64,
    /// Messages with which their connection is lost, per thousand.
    pub(super) lost_permille: u32,
}

impl DatabaseFaults {
    pub(super) const NONE: Self = Self { latency_ms_max: 5, lost_permille: 0 };
}

/// Numbers of events.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DatabaseCounts {
    pub(super) commits: u64,
    /// Commits whose clients did not get the reply.
    pub(super) unknown_commits: u64,
    /// Transactions of workers that had lost their lease, or whose batch was written already.
    pub(super) fenced: u64,
    pub(super) rejected_rows: u64,
    pub(super) direct_writes: u64,
}

struct Transaction {
    /// Empty for a transaction without a receipt.
    bucket: String,
    statements: Statements,
    executed: oneshot::Sender<Result<(), SinkError>>,
    /// Closed if the client is killed, or has lost the connection: then the transaction is rolled back.
    commit: oneshot::Receiver<()>,
    committed: oneshot::Sender<BatchNumber>,
}

enum Statements {
    Fence(WorkerToken),
    WriteBatch(Batch),
    WriteRow(Row<'static>, Changes),
}

impl Database {
    /// Starts the database on this client host.
    pub(super) fn start(cluster: &mut Cluster, host: usize, seed: u64) -> Self {
        let tables = Arc::new(Mutex::new(Tables {
            rows: HashMap::new(),
            receipts: HashMap::new(),
            locks: HashMap::new(),
            faults: DatabaseFaults::NONE,
            rejected_permille: 0,
            counts: DatabaseCounts::default(),
            rng: StdRng::seed_from_u64(seed),
        }));
        let (transactions, mut requests) = mpsc::unbounded_channel();
        let served = Arc::clone(&tables);
        let _runs_forever = cluster.spawn(host, async move {
            while let Some(transaction) = requests.recv().await {
                tokio::task::spawn_local(execute(Arc::clone(&served), transaction));
            }
        });
        Self { tables, transactions }
    }

    pub(super) fn set_faults(&self, faults: DatabaseFaults) {
        self.tables.lock().faults = faults;
    }

    /// Sets the number of batches of which a row is rejected, per thousand.
    pub(super) fn set_rejected(&self, permille: u32) {
        self.tables.lock().rejected_permille = permille;
    }

    pub(super) fn counts(&self) -> DatabaseCounts {
        self.tables.lock().counts
    }

    /// Returns a row, and the number of the last batch of this bucket.
    pub(super) fn read(
        &self,
        row: &Row<'static>,
        bucket: &str,
    ) -> (Option<RowContent>, BatchNumber) {
        let tables = self.tables.lock();
        let receipt = tables.receipts.get(bucket).copied().unwrap_or_default();
        (Some(tables.rows.get(row).cloned().unwrap_or_default()), receipt.number)
    }

    async fn run(&self, bucket: &str, statements: Statements) -> Result<BatchNumber, SinkError> {
        let (executed, statements_reply) = oneshot::channel();
        let (commit, commit_request) = oneshot::channel();
        let (committed, commit_reply) = oneshot::channel();
        let transaction = Transaction {
            bucket: bucket.to_owned(),
            statements,
            executed,
            commit: commit_request,
            committed,
        };
        let unavailable = || SinkError::Unavailable("connection lost".to_owned());
        self.transactions.send(transaction).map_err(|_| unavailable())?;
        statements_reply.await.map_err(|_| unavailable())??;
        commit.send(()).map_err(|()| unavailable())?;
        commit_reply.await.map_err(|_| SinkError::InDoubt("connection lost".to_owned()))
    }
}

impl TransactionalSink for Database {
    async fn fence(&self, bucket: &str, token: WorkerToken) -> Result<BatchNumber, SinkError> {
        self.run(bucket, Statements::Fence(token)).await
    }

    async fn write(&self, bucket: &str, batch: &Batch) -> Result<BatchCounts, SinkError> {
        self.run(bucket, Statements::WriteBatch(batch.clone())).await?;
        Ok(BatchCounts::default())
    }

    async fn write_row(&self, row: Row<'static>, changes: Changes) -> Result<(), SinkError> {
        self.run("", Statements::WriteRow(row, changes)).await.map(drop)
    }
}

/// Executes a transaction. Returns `None` if its connection was lost before the commit.
async fn execute(tables: Arc<Mutex<Tables>>, transaction: Transaction) -> Option<()> {
    let Transaction { bucket, statements, executed, commit, committed } = transaction;
    transmit(&tables).await?;
    let lock = Arc::clone(tables.lock().locks.entry(bucket.clone()).or_default());
    let _locked = lock.lock().await;
    let result = tables.lock().check(&bucket, &statements);
    transmit(&tables).await?;
    executed.send(result).ok()?;
    commit.await.ok()?;
    transmit(&tables).await?;
    let number = tables.lock().commit(&bucket, statements);
    let is_known = transmit(&tables).await.is_some() && committed.send(number).is_ok();
    tables.lock().counts.unknown_commits += u64::from(!is_known);
    Some(())
}

/// The way of a message. Returns `None` if the connection is lost.
async fn transmit(tables: &Mutex<Tables>) -> Option<()> {
    let (latency_ms, is_lost) = {
        let tables = &mut *tables.lock();
        let DatabaseFaults { latency_ms_max, lost_permille } = tables.faults;
        let latency_ms = tables.rng.random_range(1..=latency_ms_max);
        (latency_ms, tables.rng.random_range(0..1000) < lost_permille)
    };
    sleep(Duration::from_millis(latency_ms)).await;
    (!is_lost).then_some(())
}

impl Tables {
    /// Executes the statements of a transaction, except for the changes, which are visible after the commit.
    fn check(&mut self, bucket: &str, statements: &Statements) -> Result<(), SinkError> {
        let receipt = self.receipts.get(bucket).copied().unwrap_or_default();
        let is_current = match statements {
            Statements::Fence(token) => token.0 >= receipt.token,
            Statements::WriteBatch(batch) => {
                batch.token.0 == receipt.token && batch.number > receipt.number
            }
            Statements::WriteRow(..) => true,
        };
        if !is_current {
            self.counts.fenced += 1;
            return Err(SinkError::Fenced);
        }
        let Statements::WriteBatch(batch) = statements else { return Ok(()) };
        // A rejected row is written later than others. So it must not be one whose order is checked.
        let position = batch.rows.iter().position(|row| row.row.table() != FEEDS);
        match position {
            Some(position) if self.rng.random_range(0..1000) < self.rejected_permille => {
                self.counts.rejected_rows += 1;
                let error = "a constraint is violated".to_owned();
                Err(SinkError::Rejected(vec![RejectedRow { position, error }]))
            }
            _ => Ok(()),
        }
    }

    fn commit(&mut self, bucket: &str, statements: Statements) -> BatchNumber {
        let receipt = self.receipts.entry(bucket.to_owned()).or_default();
        match statements {
            Statements::Fence(token) => receipt.token = token.0,
            Statements::WriteBatch(batch) => {
                receipt.number = batch.number;
                self.counts.commits += 1;
                for row in batch.rows.iter() {
                    self.write(&row.row, &row.changes);
                }
                return batch.number;
            }
            Statements::WriteRow(row, changes) => {
                self.counts.direct_writes += 1;
                self.write(&row, &changes);
                return BatchNumber::default();
            }
        }
        receipt.number
    }

    /// Every row exists.
    fn write(&mut self, row: &Row<'static>, changes: &Changes) {
        let content = self.rows.remove(row).unwrap_or_default();
        let written = changes.apply_to(Some(content)).expect("all operations fit their columns");
        self.rows.insert(row.clone(), written.expect("no row is deleted"));
    }
}
