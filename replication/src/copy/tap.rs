//! A queue of the entries that a log gets, for a file. The log is purged without regard to it.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Interrupted;
use crate::log::entry_bytes;
use crate::raft::LogEntry;

/// A file that lags more is given up, and replaced by a new snapshot.
const QUEUE_BYTES_MAX: usize = 128 << 20;
/// Size of the entries in one batch of a file, or that of a single larger entry.
const BATCH_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Tap {
    queue: Mutex<Result<Queue, Interrupted>>,
    /// Notified when the queue is no longer empty, or has ended.
    changed: Arc<Notify>,
    _counted_by_log: Weak<()>,
}

#[derive(Default)]
struct Queue {
    entries: VecDeque<LogEntry>,
    bytes: usize,
}

impl Tap {
    pub(crate) fn new(changed: Arc<Notify>, token: Weak<()>) -> Self {
        Self { queue: Mutex::new(Ok(Queue::default())), changed, _counted_by_log: token }
    }

    /// Adds an entry instead of all from its index on.
    pub(crate) fn push(&self, entry: &LogEntry) {
        let mut guard = self.queue.lock();
        let Ok(queue) = &mut *guard else { return };
        if queue.bytes > QUEUE_BYTES_MAX {
            drop(guard);
            return self.end(Interrupted::TooSlow);
        }
        while let Some(old) = queue.entries.pop_back_if(|it| it.log_id.index >= entry.log_id.index)
        {
            queue.bytes -= entry_bytes(&old);
        }
        if queue.entries.is_empty() {
            self.changed.notify_one();
        }
        queue.bytes += entry_bytes(entry);
        queue.entries.push_back(entry.clone());
    }

    pub(crate) fn end(&self, reason: Interrupted) {
        *self.queue.lock() = Err(reason);
        self.changed.notify_one();
    }

    /// Removes the first entries up to an index, as many as one batch has. Returns true with them if more remain.
    pub(super) fn take(&self, last: u64) -> Result<(Vec<LogEntry>, bool), Interrupted> {
        let mut guard = self.queue.lock();
        let queue = guard.as_mut().map_err(|reason| *reason)?;
        let (mut taken, bytes_min) = (Vec::new(), queue.bytes.saturating_sub(BATCH_BYTES_MAX));
        while queue.bytes > bytes_min
            && let Some(entry) = queue.entries.pop_front_if(|it| it.log_id.index <= last)
        {
            queue.bytes -= entry_bytes(&entry);
            taken.push(entry);
        }
        Ok((taken, queue.entries.front().is_some_and(|it| it.log_id.index <= last)))
    }

    /// The index of the last entry, if the queue has any.
    pub(super) fn last_index(&self) -> Result<Option<u64>, Interrupted> {
        let guard = self.queue.lock();
        Ok(guard.as_ref().map_err(|reason| *reason)?.entries.back().map(|it| it.log_id.index))
    }
}
