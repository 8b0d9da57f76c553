//! Compares the receipt in the database with the last batch that the bucket has confirmed.
//!
//! | the receipt is | cause | action |
//! |---|---|---|
//! | missing | its table was emptied or dropped, or the bucket is new | As for a lower one. A batch that may be committed counts as possibly repeated. |
//! | lower | the database has lost batches | It is raised, because loads refuse an outdated receipt. |
//! | higher, and below the next batch | the cluster has lost steps, or another queue has this name | Older operations count as possibly repeated. |
//! | above the next batch | the same | The rows become dead letters. |

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use scatterhoard_pending::{Answer, Batch, BatchNumber, POSSIBLY_WRITTEN, Query, Row, WorkerToken};
use tracing::info;

use super::{BucketError, BucketWorker, Lease};
use crate::TransactionalSink;

/// The number of a batch is a version of its partition: the time in milliseconds, followed by so many bits.
const SEQUENCE_BITS: u32 = 11;

/// The causes of a receipt that the cluster does not know.
pub(super) const FOREIGN_RECEIPT: &str = "another cluster or database uses the same queue name for this SQL database, \
    or the cluster has lost recent writes";

const MISSING_RECEIPT: &str = "their batch was begun before, and its bucket has no receipt; \
    unless this is its first batch, scatterhoard_batches was dropped or emptied";

impl<S: TransactionalSink> BucketWorker<S> {
    /// Checks the receipt of a bucket without a batch, if that is due.
    pub(super) async fn check_idle(&mut self, token: WorkerToken) -> Result<(), BucketError> {
        if self.shared.has_idle_checks {
            self.shared.checks.start_round_if_due();
        }
        let round = self.shared.checks.round();
        if self.is_ending || self.checked_at >= Some(round.started_at) {
            return Ok(());
        }
        let confirmed = self.query_confirmed().await.unwrap_or(self.confirmed);
        if confirmed > BatchNumber(0) {
            let sink = &self.shared.sink;
            let receipts =
                round.receipts.get_or_try_init(|| sink.last_written_batches(&self.shared.buckets));
            let written = match self.with_timeout(receipts).await?? {
                Some(receipts) => receipts.get(&self.bucket).copied().unwrap_or_default(),
                None => self.with_timeout(sink.last_written_batch(&self.bucket, token)).await??,
            };
            // Another worker may have written since the query, so only the fence decides.
            if written < confirmed {
                self.lease = Some(Lease { token, written: Some(self.fence(token).await?) });
            }
        }
        self.checked_at = Some(round.started_at);
        Ok(())
    }

    /// As [`Self::fence`], and reports a batch whose commit no receipt rules out. It is still written: dead letters would
    /// also be made of all batches that have only waited for the table of receipts.
    pub(super) async fn fence_for(&self, batch: &Batch) -> Result<BatchNumber, BucketError> {
        if self.unwritten == Some(batch.number) {
            return self.fence(batch.token).await;
        }
        // First, because the fence creates it.
        let receipts = self.shared.sink.last_written_batches(std::slice::from_ref(&self.bucket));
        let is_missing =
            self.with_timeout(receipts).await??.is_some_and(|it| !it.contains_key(&self.bucket));
        let written = self.fence(batch.token).await?;
        if is_missing && written < batch.number {
            let operations = batch.rows.iter().map(|row| row.operations_count).sum();
            self.report_repetitions(batch.number, operations, MISSING_RECEIPT).await;
        }
        Ok(written)
    }

    /// Fences older workers, and returns the number in the receipt: at least that of the last confirmed batch.
    async fn fence(&self, token: WorkerToken) -> Result<BatchNumber, BucketError> {
        // Before the receipt is read: a batch is confirmed only after its commit.
        let confirmed = self.query_confirmed().await.unwrap_or(self.confirmed);
        let written = self.with_timeout(self.shared.sink.fence(&self.bucket, token)).await??;
        if written >= confirmed {
            return Ok(written);
        }
        // First, because nothing shows the loss afterwards.
        self.shared.count_outdated_receipt();
        self.report(
            "the database has lost batches that it had committed: it was restored or emptied, or has failed over; \
             or this queue has written to another database before; or only their receipts in scatterhoard_batches are gone",
        )
        .await;
        let empty = Batch { token, number: confirmed, rows: Arc::default() };
        self.with_timeout(self.shared.sink.write(&self.bucket, &empty)).await??;
        Ok(confirmed)
    }

    /// Counts the operations of a batch that were pending at the time of a written batch which the cluster does not know.
    pub(super) async fn check_repetitions(&self, batch: &Batch, written: BatchNumber) {
        let older = batch.rows.iter().filter(|row| row.since_ms <= written.0 >> SEQUENCE_BITS);
        let operations = older.map(|row| row.operations_count).sum();
        if operations > 0 && self.query_confirmed().await.is_some_and(|it| it < written) {
            self.report_repetitions(written, operations, FOREIGN_RECEIPT).await;
        }
    }

    /// `unknown`: the written batch that the cluster does not know. It is reported once.
    pub(super) async fn report_repetitions(
        &self,
        unknown: BatchNumber,
        operations: u64,
        cause: &str,
    ) {
        if self.last_unknown.swap(unknown.0, Relaxed) != unknown.0 {
            self.shared.count_possibly_repeated(operations);
            self.report(&format!("operations may be written twice: {cause}")).await;
        }
    }

    /// Moves all rows to the dead letters, because the database has a later batch.
    pub(super) async fn reject_overtaken(&self, batch: &mut Batch) -> Result<(), BucketError> {
        let error =
            format!("{POSSIBLY_WRITTEN}: the database has a later batch; {FOREIGN_RECEIPT}");
        self.reject(batch, (0..batch.rows.len()).map(|at| (at, error.clone())).collect()).await?;
        self.report(&error).await;
        Ok(())
    }

    /// Returns `None` if the cluster does not answer, or its user may not ask. Batches are written without the answer.
    async fn query_confirmed(&self) -> Option<BatchNumber> {
        if self.shared.is_query_denied.load(Relaxed) {
            return None;
        }
        // The answer for any row has the number.
        let mut query = Vec::new();
        Query::Row(Row::new("any", [("id", 0)]).expect("valid names")).encode(&mut query);
        match self.shared.transport.query(&self.bucket, &query).await {
            Ok(answer) => match Answer::decode(&answer).ok()? {
                Answer::Row(row) => Some(row.confirmed),
                Answer::DeadLetters(_) | Answer::Statistics(_) => None,
            },
            Err(error) => {
                if error.is_permission_denied() && !self.shared.is_query_denied.swap(true, Relaxed)
                {
                    info!(
                        "without +hoard.pending.read, some lost or repeated batches are not detected"
                    );
                }
                None
            }
        }
    }
}
