//! Databases that write each batch exactly once.

use std::collections::HashMap;

use scatterhoard_pending::{Batch, BatchNumber, Changes, Row, WorkerToken};

/// A database with transactions, which stores a *receipt* for each bucket: the number of the last written batch, and the
/// token of the worker's lease. `SqlSink` is the usual implementation; tests can use a model.
///
/// The methods are called for many buckets concurrently, but for one bucket one after the other.
/// A worker drops the future of a call that exceeds its [timeout](crate::WorkerBuilder::timeout), and treats the outcome
/// as unknown.
pub trait TransactionalSink: Send + Sync + 'static {
    /// Stores the token in the receipt of the bucket, and returns the number of the last written batch, or 0. Afterwards,
    /// workers with a lower token cannot write batches of the bucket. A transaction of such a worker that is being
    /// committed is finished before.
    ///
    /// # Errors
    /// [`SinkError::Fenced`]: the receipt has a higher token.
    fn fence(
        &self,
        bucket: &str,
        token: WorkerToken,
    ) -> impl Future<Output = Result<BatchNumber, SinkError>> + Send;

    /// Returns the number of the last written batch, or 0. Workers ask every ten seconds, to detect a database that has lost
    /// batches. The default is [`Self::fence`]; a read is enough.
    ///
    /// # Errors
    /// See [`SinkError`].
    fn last_written_batch(
        &self,
        bucket: &str,
        token: WorkerToken,
    ) -> impl Future<Output = Result<BatchNumber, SinkError>> + Send {
        self.fence(bucket, token)
    }

    /// Returns the numbers in the receipts of these buckets, from one query. Buckets without a receipt are left out. The
    /// default is `None`: workers then call [`Self::last_written_batch`] for each bucket, and cannot tell that a receipt
    /// is missing.
    ///
    /// # Errors
    /// See [`SinkError`].
    fn last_written_batches(
        &self,
        _buckets: &[String],
    ) -> impl Future<Output = Result<Option<HashMap<String, BatchNumber>>, SinkError>> + Send {
        std::future::ready(Ok(None))
    }

    /// Writes a batch in one transaction: stores its number in the receipt, which must have the token of the batch and a
    /// lower number; then writes the rows in their order. A batch without rows stores its number, too.
    ///
    /// # Errors
    /// See [`SinkError`].
    fn write(
        &self,
        bucket: &str,
        batch: &Batch,
    ) -> impl Future<Output = Result<BatchCounts, SinkError>> + Send;

    /// Writes one row, without a receipt.
    ///
    /// # Errors
    /// See [`SinkError`].
    fn write_row(
        &self,
        row: Row<'static>,
        changes: Changes,
    ) -> impl Future<Output = Result<(), SinkError>> + Send;
}

/// Numbers of a written batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BatchCounts {
    /// SQL statements for the rows.
    pub statements: u64,
    /// Rows with changes to columns that had no effect, because the row does not exist.
    pub missing_rows: u64,
    /// Rows whose deletions had no effect, because of either a trigger or row-level security.
    pub possibly_hidden_rows: u64,
}

/// Error of a [`TransactionalSink`]. It shows if the transaction was committed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SinkError {
    /// Not committed. The database cannot be reached, or is overloaded.
    #[error("database unavailable: {0}")]
    Unavailable(String),
    /// The connection was lost during the commit, which may have succeeded.
    #[error("outcome of the commit unknown: {0}")]
    InDoubt(String),
    /// Not committed. The receipt has another token, or the number of this batch or a later one.
    #[error("the receipt of the bucket belongs to another worker or batch")]
    Fenced,
    /// Not committed. The database rejects these rows, at least one.
    #[error("{} rows rejected", .0.len())]
    Rejected(Vec<RejectedRow>),
}

/// A row that the database rejects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RejectedRow {
    /// Position in the batch.
    pub position: usize,
    /// Message of the database.
    pub error: String,
}
