//! Waiting until a queue is written.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::try_join_all;
use parking_lot::Mutex;
use scatterhoard_client::Error;
use scatterhoard_pending::{Answer, Query, Statistics};
use tokio::time::{Instant, sleep, timeout_at};

use super::Writes;

/// Pauses between two queries of a bucket. A query examines all its rows, so long waits ask less often.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Error of [`Writes::wait_until_written`]. Nothing is lost: the operations remain in the queue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// Operations may still be pending at the deadline: no worker runs, it cannot write, a statement is not due yet, or
    /// the cluster does not answer.
    #[error(
        "the queue is not written at the deadline; last error: {}",
        last_error.as_deref().unwrap_or("none (is a worker running?)")
    )]
    Deadline {
        /// The last error of a worker or of a request to the cluster.
        last_error: Option<String>,
    },
    /// Everything else is written, but the queue has this number of rejected rows, from any time.
    #[error("{0} rows were rejected, and are dead letters: see `hoard queues dead-letters`")]
    DeadLetters(u64),
    /// The cluster refuses the query.
    #[error(transparent)]
    Cluster(Error),
}

impl Writes {
    /// Waits until the database has all operations of this queue that were acknowledged before the call, to any process.
    /// That includes delayed statements. Later operations do not prolong the wait, except on a row that always has a
    /// delayed statement: it never counts as written.
    ///
    /// A [`Worker`](crate::Worker) must be running, in any process.
    ///
    /// # Errors
    /// See [`WaitError`].
    pub async fn wait_until_written(&self, deadline: Instant) -> Result<(), WaitError> {
        let (last_error, dead_letters_count) = (Mutex::new(None), AtomicU64::new(0));
        let buckets = self.shared.producers.iter().map(|producer| async {
            let statistics = self.wait_for_bucket(producer.bucket(), &last_error).await?;
            dead_letters_count.fetch_add(statistics.dead_letters_count, Relaxed);
            Ok(())
        });
        match timeout_at(deadline, try_join_all(buckets)).await {
            Ok(waited) => waited.map_err(WaitError::Cluster)?,
            Err(_) => return Err(WaitError::Deadline { last_error: last_error.lock().take() }),
        };
        match dead_letters_count.load(Relaxed) {
            0 => Ok(()),
            count => Err(WaitError::DeadLetters(count)),
        }
    }

    /// Returns the statistics of the bucket as soon as it is empty, or has only operations from after the call.
    async fn wait_for_bucket(
        &self,
        bucket: &str,
        last_error: &Mutex<Option<String>>,
    ) -> Result<Statistics, Error> {
        let (mut called_ms, mut pause) = (None, PAUSE_MIN);
        loop {
            match self.statistics(bucket).await {
                Ok(statistics) => {
                    let Some(oldest_ms) = statistics.oldest_ms else { return Ok(statistics) };
                    if called_ms.is_none() {
                        called_ms = self.shared.transport.time_ms(bucket).await;
                    }
                    if called_ms.is_some_and(|called_ms| oldest_ms > called_ms) {
                        return Ok(statistics);
                    }
                    // An older error did not concern these operations.
                    if let Some((error, _)) = statistics.last_error.filter(|it| it.1 >= oldest_ms) {
                        *last_error.lock() = Some(error);
                    }
                }
                Err(Error::NotDone(error)) => *last_error.lock() = Some(error),
                Err(error) => return Err(error),
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn statistics(&self, bucket: &str) -> Result<Statistics, Error> {
        match self.query(bucket, &Query::Statistics).await? {
            Some(Answer::Statistics(statistics)) => Ok(statistics),
            _ => Err(Error::BadReply("not the statistics of a bucket".to_owned())),
        }
    }
}
