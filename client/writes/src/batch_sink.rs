//! The handle of producers, and the state that it shares with the task that writes the batches.

use std::fmt;
use std::iter;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::buffer::{Batch, Buffer, Next};
use crate::stats::{Exporter, Snapshot};
use crate::{BatchSinkBuilder, Batching, Closed, PushError, Reason, Report};

/// Time to write the buffered rows after the last handle was dropped without a shutdown. Within it, a database
/// can be restarted.
const DROP_TIMEOUT: Duration = Duration::from_secs(30);

/// Buffers rows in memory, and writes them in batches. See the [crate](crate) for the guarantees.
///
/// Clones are handles of the same sink. The batches are written one after the other, in the order of their
/// rows, by a task on the runtime in which the sink was created.
///
/// If the last handle is dropped without [`shutdown`](Self::shutdown), the task continues for up to 30 s to
/// write the buffered rows.
pub struct BatchSink<T> {
    shared: Arc<Shared<T>>,
    _close_on_drop: Arc<CloseOnDrop<T>>,
}

/// Returns the size of a row in bytes.
pub(crate) type RowBytes<T> = Box<dyn Fn(&T) -> usize + Send + Sync>;

pub(crate) struct Shared<T> {
    pub(crate) name: Arc<str>,
    /// `None` for `size_of::<T>()`.
    pub(crate) row_bytes: Option<RowBytes<T>>,
    pub(crate) buffer: Mutex<Buffer<T>>,
    /// Wakes the task that writes the batches.
    pub(crate) work: Notify,
    /// Wakes the producer that waits for space. There is only one: the others wait for `turn`, in the order of
    /// their calls. So free space does not wake all of them.
    pub(crate) space: Notify,
    pub(crate) turn: Semaphore,
    /// End of the shutdown. `None` while the sink is open.
    pub(crate) deadline: watch::Sender<Option<Instant>>,
    pub(crate) progress: watch::Sender<Progress>,
    pub(crate) exporter: Exporter,
}

/// Progress of the task that writes the batches.
#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    /// Number of rows that have left the buffer. They are the oldest ones, because the order is kept.
    pub(crate) count: u64,
    pub(crate) has_ended: bool,
}

struct CloseOnDrop<T>(Arc<Shared<T>>);

impl<T: Send + Sync + 'static> BatchSink<T> {
    /// Creates a sink that writes batches with this function.
    ///
    /// If the function fails five times, the rows stay in memory, and it is called again every 5 s. Then a
    /// single invalid row blocks all others, so production code should use [`Self::builder`] to add a fallback
    /// file.
    ///
    /// ```
    /// use std::sync::Arc;
    /// use std::time::Duration;
    /// use scatterhoard_writes::{BatchSink, Batching};
    /// use tokio::time::Instant;
    ///
    /// /// Represents an `INSERT` with many rows.
    /// async fn insert(rows: Arc<[u64]>) -> Result<(), std::io::Error> {
    ///     println!("{} rows", rows.len());
    ///     Ok(())
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let batching = Batching { count: 1000, bytes: 1 << 20, period: Duration::from_secs(5) };
    /// let sink = BatchSink::new(batching, |rows| async move { insert(rows).await });
    /// sink.push(17)?;
    /// let report = sink.shutdown(Instant::now() + Duration::from_secs(10)).await;
    /// assert_eq!(report.delivered, 1);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    /// If it is not called in a tokio runtime.
    pub fn new<F, Fut, E>(batching: Batching, write: F) -> Self
    where
        F: Fn(Arc<[T]>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), E>> + Send,
        E: Into<Reason>,
    {
        Self::builder(batching, write).build()
    }

    /// Creates a builder for a sink that writes batches with this function. For a type that implements
    /// [`Sink`](crate::Sink), use [`BatchSinkBuilder::new`].
    pub fn builder<F, Fut, E>(batching: Batching, write: F) -> BatchSinkBuilder<T>
    where
        F: Fn(Arc<[T]>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), E>> + Send,
        E: Into<Reason>,
    {
        BatchSinkBuilder::new(batching, write)
    }
}

impl<T> BatchSink<T> {
    pub(crate) fn from_shared(shared: Arc<Shared<T>>) -> Self {
        Self { _close_on_drop: Arc::new(CloseOnDrop(Arc::clone(&shared))), shared }
    }

    /// Adds a row to the buffer. Never waits for the sink.
    ///
    /// # Errors
    /// The buffer is full, or the sink is closed. The error contains the row.
    pub fn push(&self, row: T) -> Result<(), PushError<T>> {
        self.try_push(row).inspect_err(|error| self.count_rejected(error, 1))
    }

    /// Adds rows to the buffer until it is full. Never waits for the sink: see [`Self::push_all_wait`].
    ///
    /// # Errors
    /// The buffer is full, or the sink is closed. The error contains the rows that were not accepted, in their
    /// order. All rows before them were accepted.
    pub fn push_all(&self, rows: impl IntoIterator<Item = T>) -> Result<(), PushError<Vec<T>>> {
        let mut rows = rows.into_iter();
        while let Some(row) = rows.next() {
            if let Err(error) = self.try_push(row) {
                let mut rest = Vec::new();
                let error = error.map(|row| rest.extend(iter::once(row).chain(rows)));
                self.count_rejected(&error, rest.len() as u64);
                return Err(error.map(|()| rest));
            }
        }
        Ok(())
    }

    /// Adds a row to the buffer; waits for space if it is full. Waiting producers are served in the order of
    /// their calls. If the future is dropped before it has finished, so is the row.
    ///
    /// # Errors
    /// The sink is closed. The error contains the row.
    pub async fn push_wait(&self, row: T) -> Result<(), Closed<T>> {
        let _turn = self.shared.turn.acquire().await;
        self.push_in_turn(row).await
    }

    /// Adds any number of rows, also more than the buffer holds: it waits for space as [`Self::push_wait`] does. The
    /// iterator advances only as rows are accepted. If the future is dropped before it has finished, so are the
    /// remaining rows.
    ///
    /// # Errors
    /// The sink is closed. The error contains the rows that were not accepted, in their order.
    pub async fn push_all_wait(
        &self,
        rows: impl IntoIterator<Item = T>,
    ) -> Result<(), Closed<Vec<T>>> {
        let mut rows = rows.into_iter();
        let _turn = self.shared.turn.acquire().await;
        while let Some(row) = rows.next() {
            if let Err(Closed(row)) = self.push_in_turn(row).await {
                return Err(Closed(iter::once(row).chain(rows).collect()));
            }
        }
        Ok(())
    }

    async fn push_in_turn(&self, mut row: T) -> Result<(), Closed<T>> {
        loop {
            match self.try_push(row) {
                Ok(()) => return Ok(()),
                Err(PushError::Closed(row)) => return Err(Closed(row)),
                Err(PushError::Full(returned)) => row = returned,
            }
            self.shared.space.notified().await;
        }
    }

    /// Number of rows in memory, including those that are being written.
    #[must_use]
    pub fn len(&self) -> usize {
        self.shared.buffer.lock().len()
    }

    /// Returns true if there are no rows in memory.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of rows by their outcome until now.
    #[must_use]
    pub fn report(&self) -> Report {
        self.shared.buffer.lock().counts.rows
    }

    /// Writes all buffered rows now. Returns when they have left the memory: delivered, handed over or written
    /// to a file. While none of this is possible, it waits.
    ///
    /// Must not be called by the function that writes the batches: it would wait for itself.
    pub async fn flush_now(&self) {
        let accepted_count = {
            let mut buffer = self.shared.buffer.lock();
            buffer.complete_batch();
            buffer.counts.enqueued
        };
        self.shared.work.notify_one();
        self.wait_for(|progress| progress.count >= accepted_count).await;
    }

    /// Rejects further rows, writes all buffered ones, and returns the number of rows by their outcome.
    ///
    /// At the deadline, a running call of the sink is cancelled, and all remaining rows are written to the
    /// fallback file, however long that takes. Without one they are lost. The cancelled call may have had an
    /// effect, so these rows may be written again when the file is replayed.
    ///
    /// Later calls return the same report. Of several concurrent calls, the earliest deadline is used.
    pub async fn shutdown(&self, deadline: Instant) -> Report {
        self.shared.close(deadline);
        self.wait_for(|_| false).await;
        self.report()
    }

    /// Waits until the condition is true, or the task has ended.
    async fn wait_for(&self, is_reached: impl Fn(&Progress) -> bool) {
        let mut progress = self.shared.progress.subscribe();
        // It cannot fail, because the sender is in `self`.
        let _ = progress.wait_for(|progress| progress.has_ended || is_reached(progress)).await;
    }

    fn try_push(&self, row: T) -> Result<(), PushError<T>> {
        let shared = &*self.shared;
        let bytes = match &shared.row_bytes {
            Some(row_bytes) => row_bytes(&row),
            None => size_of::<T>(),
        };
        let is_changed = shared.buffer.lock().push(row, bytes, Instant::now)?;
        if is_changed {
            shared.work.notify_one();
        }
        Ok(())
    }

    fn count_rejected<R>(&self, error: &PushError<R>, count: u64) {
        match error {
            PushError::Full(_) => self.shared.buffer.lock().counts.rows.rejected += count,
            PushError::Closed(_) => {}
        }
    }
}

impl<T> Shared<T> {
    /// Returns the next batch when it is due; `None` if the sink is closed and all rows were written.
    pub(crate) async fn next_batch(&self) -> Option<Batch<T>> {
        loop {
            let next = self.buffer.lock().next(Instant::now());
            match next {
                Next::Write(batch) => return Some(batch),
                Next::Stop => return None,
                Next::Wait(None) => self.work.notified().await,
                Next::Wait(Some(due)) => tokio::select! {
                    () = self.work.notified() => {}
                    () = sleep_until(due) => {}
                },
            }
        }
    }

    pub(crate) fn is_past_deadline(&self) -> bool {
        self.deadline.borrow().is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Waits until the deadline of the shutdown has passed.
    pub(crate) async fn deadline_passed(&self) {
        let mut deadline = self.deadline.subscribe();
        loop {
            let until = *deadline.borrow_and_update();
            let passed = async {
                match until {
                    Some(until) => sleep_until(until).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = passed => return,
                // It cannot fail, because the sender is in `self`.
                _ = deadline.changed() => {}
            }
        }
    }

    /// Waits between two attempts. During a shutdown, it leaves half of the remaining time for the next one.
    pub(crate) async fn pause(self: Arc<Self>, duration: Duration) {
        /// A later attempt would probably be cancelled.
        const TIME_LEFT_MIN: Duration = Duration::from_millis(20);
        let mut deadline = self.deadline.subscribe();
        let mut full_pause = std::pin::pin!(sleep(duration));
        loop {
            let until = *deadline.borrow_and_update();
            let time_left =
                until.map_or(Duration::ZERO, |until| until.duration_since(Instant::now()));
            tokio::select! {
                () = &mut full_pause => return,
                () = sleep(time_left / 2), if time_left >= TIME_LEFT_MIN => return,
                _ = deadline.changed() => {}
            }
        }
    }

    pub(crate) fn export_metrics(&self) {
        let snapshot = {
            let buffer = self.buffer.lock();
            let (buffer_count, buffer_bytes) = (buffer.len(), buffer.bytes());
            Snapshot { counts: buffer.counts, buffer_count, buffer_bytes }
        };
        self.exporter.export(&snapshot);
    }

    fn close(&self, deadline: Instant) {
        self.buffer.lock().close();
        self.deadline.send_if_modified(|current| {
            let is_earlier = current.is_none_or(|current| deadline < current);
            if is_earlier {
                *current = Some(deadline);
            }
            is_earlier
        });
        self.work.notify_one();
        // The producer that waits for space gets an error; then the next one has its turn.
        self.space.notify_one();
    }
}

impl<T> Drop for CloseOnDrop<T> {
    fn drop(&mut self) {
        self.0.close(Instant::now() + DROP_TIMEOUT);
    }
}

impl<T> Clone for BatchSink<T> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), _close_on_drop: Arc::clone(&self._close_on_drop) }
    }
}

impl<T> fmt::Debug for BatchSink<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BatchSink")
            .field("name", &self.shared.name)
            .field("len", &self.len())
            .finish_non_exhaustive()
    }
}
