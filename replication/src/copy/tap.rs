//! Queues of the entries that logs get, for files and backups. A log is purged without regard to them.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Interrupted;
use crate::log::entry_bytes;
use crate::raft::LogEntry;

/// Limit of all queues of a node together. Beyond it, the longest one ends, and its file is replaced by a new snapshot.
const QUEUED_BYTES_MAX: usize = 128 << 20;
/// Leaders delay writes if the queues for files have this size at a majority. The rest is for the entries on their way.
const CONGESTED_BYTES_MIN: usize = 32 << 20;
/// Size of the entries in one batch of a file, or that of a single larger entry.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The taps of one node.
#[derive(Default)]
pub(crate) struct Taps {
    all: Mutex<Vec<Weak<Tap>>>,
    bytes: AtomicUsize,
}

pub(crate) struct Tap {
    taps: Arc<Taps>,
    queue: Mutex<Result<Queue, Interrupted>>,
    /// Notified when the queue is no longer empty, or has ended.
    changed: Arc<Notify>,
    /// A slow backup delays no writes.
    pub(super) is_for_backup: AtomicBool,
    _counted_by_log: Weak<()>,
}

struct Queue {
    taps: Arc<Taps>,
    entries: VecDeque<LogEntry>,
    bytes: usize,
}

impl Taps {
    pub(crate) fn add(self: &Arc<Self>, changed: Arc<Notify>, token: Weak<()>) -> Arc<Tap> {
        let queue = Queue { taps: Arc::clone(self), entries: VecDeque::new(), bytes: 0 };
        let queue = Mutex::new(Ok(queue));
        let tap = Arc::new(Tap {
            taps: Arc::clone(self),
            queue,
            changed,
            is_for_backup: false.into(),
            _counted_by_log: token,
        });
        let mut all = self.all.lock();
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&tap));
        tap
    }

    /// The size of all queued entries.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns true if the files of this node lack so many bytes that a queue may soon end.
    pub(crate) fn is_congested(&self) -> bool {
        self.bytes() >= CONGESTED_BYTES_MIN && self.bytes_for_files() >= CONGESTED_BYTES_MIN
    }

    #[cold]
    fn bytes_for_files(&self) -> usize {
        let all = self.all.lock();
        let taps = all.iter().filter_map(Weak::upgrade);
        taps.filter(|it| !it.is_for_backup.load(Ordering::Relaxed)).map(|it| it.bytes()).sum()
    }

    #[cold]
    fn end_longest(&self) {
        let all = self.all.lock();
        // Another thread may have made room.
        let longest = all.iter().filter_map(Weak::upgrade).max_by_key(|it| it.bytes());
        if let Some(tap) = longest.filter(|_| self.bytes() > QUEUED_BYTES_MAX) {
            tap.end(Interrupted::TooSlow);
        }
    }
}

impl Queue {
    fn record_added(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.taps.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn record_removed(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.taps.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.record_removed(self.bytes);
    }
}

impl Tap {
    fn bytes(&self) -> usize {
        self.queue.lock().as_ref().map_or(0, |queue| queue.bytes)
    }

    /// Adds an entry instead of all from its index on.
    pub(crate) fn push(&self, entry: &LogEntry) {
        if self.taps.bytes() > QUEUED_BYTES_MAX {
            self.taps.end_longest();
        }
        let mut guard = self.queue.lock();
        let Ok(queue) = &mut *guard else { return };
        while let Some(old) = queue.entries.pop_back_if(|it| it.log_id.index >= entry.log_id.index)
        {
            queue.record_removed(entry_bytes(&old));
        }
        if queue.entries.is_empty() {
            self.changed.notify_one();
        }
        queue.record_added(entry_bytes(entry));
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
            queue.record_removed(entry_bytes(&entry));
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::{LeaderId, LogId, Payload};

    #[test]
    fn all_queues_of_a_node_share_one_limit_and_the_longest_ends() {
        let (taps, payload) = (Arc::<Taps>::default(), Bytes::from(vec![0; 1 << 20]));
        let entry = |index| LogEntry {
            log_id: LogId::new(LeaderId { term: 1, node_id: Default::default() }, index),
            payload: EntryPayload::Normal(Payload(payload.clone())),
        };
        let [idle, busy, healthy] = [(); 3].map(|()| taps.add(Arc::default(), Weak::new()));
        (1..=100).for_each(|index| idle.push(&entry(index)));
        for index in 1..=100 {
            [&busy, &healthy].into_iter().for_each(|tap| tap.push(&entry(index)));
            assert!(taps.bytes() <= QUEUED_BYTES_MAX + entry_bytes(&entry(1)));
            assert_eq!(healthy.take(index).unwrap().0.len(), 1);
        }
        assert_eq!(idle.last_index(), Err(Interrupted::TooSlow));
        assert_eq!(busy.last_index(), Ok(Some(100)));
        assert!(taps.is_congested());
        busy.is_for_backup.store(true, Ordering::Relaxed);
        assert!(!taps.is_congested());
        drop(busy);
        assert_eq!(taps.bytes(), 0);
    }
}
