//! Buffered rows in the order of their arrival, divided into batches. Pure: time is an argument.
//!
//! A batch is complete as soon as it has enough rows or bytes, so that after a long failure the sink gets many
//! batches of the usual size, and not a single one with everything.

use std::collections::VecDeque;
use std::mem;
use std::time::Duration;

use tokio::time::Instant;

use crate::PushError;
use crate::stats::Counts;

/// Conditions for a flush: the first one that is true completes a batch. The buffer is also flushed by
/// [`flush_now`](crate::BatchSink::flush_now) and [`shutdown`](crate::BatchSink::shutdown).
///
/// ```
/// use std::time::Duration;
/// use scatterhoard_writes::Batching;
///
/// let often = Batching { period: Duration::from_millis(100), ..Batching::default() };
/// # let _ = often;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Batching {
    /// Maximum number of rows in a batch. Default: 1000.
    pub count: usize,
    /// Maximum number of bytes in a batch; a larger row is a batch of its own. Default: 1 MiB. See
    /// [`row_bytes`](crate::BatchSinkBuilder::row_bytes) for the size of a row.
    pub bytes: usize,
    /// Maximum age of the oldest row when its batch is flushed, if the sink is not busy. Default: 1 s. This
    /// is also how much a crash can lose while the sink works.
    #[serde(with = "humantime_serde")]
    pub period: Duration,
}

impl Default for Batching {
    fn default() -> Self {
        Self { count: 1000, bytes: 1 << 20, period: Duration::from_secs(1) }
    }
}

/// Maximum content of a buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(crate) count: usize,
    pub(crate) bytes: usize,
}

pub(crate) struct Buffer<T> {
    batching: Batching,
    capacity: Capacity,
    /// The newest rows.
    open: Batch<T>,
    /// Arrival of the first row in `open`.
    open_since: Option<Instant>,
    /// Complete batches, oldest first.
    complete: VecDeque<Batch<T>>,
    /// Rows in memory, including those of the batch that is being written.
    count: usize,
    bytes: usize,
    /// The empty vector of a written batch. It saves an allocation while producers wait for the lock.
    spare: Vec<T>,
    is_closed: bool,
    /// Here because most changes of them happen together with those of the buffer.
    pub(crate) counts: Counts,
}

pub(crate) struct Batch<T> {
    pub(crate) rows: Vec<T>,
    pub(crate) bytes: usize,
}

/// The next action of the task that writes the batches.
pub(crate) enum Next<T> {
    Write(Batch<T>),
    /// There is no batch before this time, or at all, unless producers add rows.
    Wait(Option<Instant>),
    /// The buffer is empty and closed.
    Stop,
}

impl<T> Buffer<T> {
    pub(crate) fn new(batching: Batching, capacity: Capacity) -> Self {
        Self {
            batching,
            capacity,
            open: Batch::default(),
            open_since: None,
            complete: VecDeque::new(),
            count: 0,
            bytes: 0,
            spare: Vec::new(),
            is_closed: false,
            counts: Counts::default(),
        }
    }

    /// Adds a row. Returns true if the next action has changed. Reads the clock only for the first row of a
    /// batch.
    pub(crate) fn push(
        &mut self,
        row: T,
        bytes: usize,
        now: impl FnOnce() -> Instant,
    ) -> Result<bool, PushError<T>> {
        if self.is_closed {
            return Err(PushError::Closed(row));
        }
        // A row that is larger than the whole buffer must fit into an empty one, or it could never be written.
        let has_bytes = self.count == 0 || self.bytes.saturating_add(bytes) <= self.capacity.bytes;
        if self.count >= self.capacity.count || !has_bytes {
            return Err(PushError::Full(row));
        }
        let mut is_changed = false;
        if self.open.bytes.saturating_add(bytes) > self.batching.bytes {
            is_changed = self.complete_batch();
        }
        if self.open.rows.is_empty() {
            self.open_since = Some(now());
            is_changed = true;
        }
        self.open.rows.push(row);
        self.open.bytes = self.open.bytes.saturating_add(bytes);
        self.count += 1;
        self.bytes = self.bytes.saturating_add(bytes);
        self.counts.enqueued += 1;
        if self.open.rows.len() >= self.batching.count || self.open.bytes >= self.batching.bytes {
            is_changed = self.complete_batch();
        }
        Ok(is_changed)
    }

    /// Completes the newest batch. Returns false if it is empty.
    pub(crate) fn complete_batch(&mut self) -> bool {
        if self.open.rows.is_empty() {
            return false;
        }
        let mut rows = mem::take(&mut self.spare);
        rows.reserve(self.open.rows.len());
        let open = mem::replace(&mut self.open, Batch { rows, bytes: 0 });
        self.complete.push_back(open);
        self.open_since = None;
        true
    }

    pub(crate) fn next(&mut self, now: Instant) -> Next<T> {
        // `None` if the period is so long that the time cannot be represented.
        let due = self.open_since.and_then(|since| since.checked_add(self.batching.period));
        if self.complete.is_empty() && due.is_some_and(|due| due <= now) {
            self.complete_batch();
        }
        match self.complete.pop_front() {
            Some(batch) => Next::Write(batch),
            None if self.is_closed => Next::Stop,
            None => Next::Wait(due),
        }
    }

    /// Frees the space of a batch after it was written. `spare` is its empty vector.
    pub(crate) fn release(&mut self, count: usize, bytes: usize, spare: Vec<T>) {
        self.count -= count;
        self.bytes = self.bytes.saturating_sub(bytes);
        self.spare = spare;
    }

    /// Rejects further rows.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        self.complete_batch();
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self { rows: Vec::new(), bytes: 0 }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BATCHING: Batching = Batching { count: 4, bytes: 100, period: Duration::from_secs(5) };
    const CAPACITY: Capacity = Capacity { count: 10, bytes: 300 };

    fn take<T>(buffer: &mut Buffer<T>, now: Instant) -> Option<Vec<T>> {
        match buffer.next(now) {
            Next::Write(batch) => {
                buffer.release(batch.rows.len(), batch.bytes, Vec::new());
                Some(batch.rows)
            }
            Next::Wait(_) | Next::Stop => None,
        }
    }

    #[test]
    fn a_batch_is_due_when_its_oldest_row_has_reached_the_period() {
        let start = Instant::now();
        let mut buffer = Buffer::new(BATCHING, CAPACITY);
        assert!(matches!(buffer.next(start), Next::Wait(None)));
        assert!(buffer.push('a', 1, || start).unwrap());
        assert!(
            !buffer.push('b', 1, || unreachable!("only the first row needs the time")).unwrap()
        );
        let due = start + BATCHING.period;
        assert!(matches!(buffer.next(start), Next::Wait(Some(at)) if at == due));
        assert_eq!(take(&mut buffer, due), Some(vec!['a', 'b']));
        assert!(matches!(buffer.next(due), Next::Wait(None)));
    }

    #[test]
    fn a_row_larger_than_the_buffer_is_accepted_if_the_buffer_is_empty() {
        let now = Instant::now();
        let mut buffer = Buffer::new(BATCHING, CAPACITY);
        buffer.push('a', usize::MAX, || now).unwrap();
        assert!(matches!(buffer.push('b', 1, || now), Err(PushError::Full('b'))));
        assert_eq!(take(&mut buffer, now), Some(vec!['a']));
        buffer.push('b', 1, || now).unwrap();
        assert_eq!(buffer.len(), 1);
        assert_eq!(buffer.bytes(), 1);
    }

    #[test]
    fn a_period_that_cannot_be_represented_never_ends() {
        let now = Instant::now();
        let mut buffer = Buffer::new(Batching { period: Duration::MAX, ..BATCHING }, CAPACITY);
        buffer.push('a', 1, || now).unwrap();
        assert!(matches!(buffer.next(now), Next::Wait(None)));
        buffer.close();
        assert_eq!(take(&mut buffer, now), Some(vec!['a']));
        assert!(matches!(buffer.next(now), Next::Stop));
    }

    proptest! {
        /// Each operation adds a row of this size, or takes a batch.
        #[test]
        fn batches_have_all_accepted_rows_in_order_and_within_the_limits(
            operations in prop::collection::vec(prop::option::weighted(0.8, 0usize..150), 0..200),
        ) {
            let now = Instant::now();
            let mut buffer = Buffer::new(BATCHING, CAPACITY);
            let (mut accepted, mut taken) = (Vec::new(), Vec::new());
            let mut check = |batch: Vec<(usize, usize)>| {
                let bytes: usize = batch.iter().map(|(_, bytes)| bytes).sum();
                prop_assert!(!batch.is_empty() && batch.len() <= BATCHING.count);
                prop_assert!(bytes <= BATCHING.bytes || batch.len() == 1);
                taken.extend(batch);
                Ok(())
            };
            for (number, operation) in operations.into_iter().enumerate() {
                match operation {
                    Some(bytes) => match buffer.push((number, bytes), bytes, || now) {
                        Ok(_) => accepted.push((number, bytes)),
                        Err(error) => prop_assert_eq!(error.into_inner(), (number, bytes)),
                    },
                    None => take(&mut buffer, now).map(&mut check).transpose()?.unwrap_or(()),
                }
                prop_assert!(buffer.len() <= CAPACITY.count);
                prop_assert!(buffer.bytes() <= CAPACITY.bytes);
            }
            buffer.close();
            while let Some(batch) = take(&mut buffer, now) {
                check(batch)?;
            }
            prop_assert_eq!(taken, accepted);
            prop_assert_eq!((buffer.len(), buffer.bytes()), (0, 0));
        }
    }
}
