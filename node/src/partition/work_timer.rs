//! The time that a leader needs to apply a write that may be slow. Its wait for other nodes, disks and scripts does not count.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A partition has the original, and each session with such a write has a clone. Without clones, it reads no clock.
#[derive(Clone, Default)]
pub(crate) struct WorkTimer(Arc<AtomicU64>);

impl WorkTimer {
    /// Times the entries from now on, until the result is dropped.
    pub(crate) fn start(&self) -> Self {
        if !self.is_running() {
            self.0.store(0, Ordering::Relaxed);
        }
        self.clone()
    }

    /// Executes a part of the work for an entry.
    #[inline]
    pub(super) fn time<T>(&self, work: impl FnOnce() -> T) -> T {
        let start = self.is_running().then(Instant::now);
        let result = work();
        if let Some(start) = start {
            self.0.fetch_add(start.elapsed().as_micros() as u64, Ordering::Relaxed);
        }
        result
    }

    /// The time that no other session has taken. Sessions get their results in the order of the entries.
    pub(crate) fn take(self) -> Duration {
        Duration::from_micros(self.0.swap(0, Ordering::Relaxed))
    }

    fn is_running(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}
