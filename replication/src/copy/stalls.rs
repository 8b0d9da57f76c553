//! Detection of a disk that is slow or hangs, from the durations of the changes in progress. Reading a large file may take any time.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::durability::CHECK_INTERVAL;
use crate::Standstills;

/// Recoveries and new replicas avoid a disk that completes no write or sync for this time. Each has at most a few megabytes.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(3);
/// Writes no longer wait for a disk that completes nothing for this time.
pub(super) const HANG_TIME: Duration = Duration::from_secs(30);
/// A disk counts as slow for this time after a change has taken a whole [`CHECK_INTERVAL`].
const SLOW_TIME: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Changes {
    /// Those of the changes in progress, the oldest first.
    starts: Mutex<BTreeMap<u64, Instant>>,
    progress_at: Mutex<Option<Instant>>,
    slow_at: Mutex<Option<Instant>>,
    standstills: Standstills,
}

/// Lists a change until it is dropped.
struct Listed<'a>(&'a Changes, u64);

impl Changes {
    /// Runs and measures a change.
    pub(super) async fn watch<T>(&self, change: impl Future<Output = T>) -> T {
        let (_listed, mut change) = (self.begin(), pin!(change));
        loop {
            let now = Instant::now();
            self.standstills.tick(now, now + CHECK_INTERVAL);
            if let Ok(result) = timeout(CHECK_INTERVAL, &mut change).await {
                self.record_progress();
                return result;
            }
            *self.slow_at.lock() = Some(Instant::now());
        }
    }

    /// Records the end of a change, or of one of its syncs.
    pub(super) fn record_progress(&self) {
        *self.progress_at.lock() = Some(Instant::now());
    }

    fn begin(&self) -> Listed<'_> {
        let mut all = self.starts.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, Instant::now());
        Listed(self, number)
    }

    pub(super) fn stalled_for(&self) -> Option<Duration> {
        let start = *self.starts.lock().values().next()?;
        let progress_at = self.progress_at.lock().map_or(start, |it| it.max(start));
        let [time, silence] =
            [start, progress_at].map(|it| self.standstills.running_time(it, Instant::now()));
        // One file may hang while others work.
        (silence >= CHANGE_TIME_MAX || time >= HANG_TIME).then_some(time)
    }

    /// Returns true if no change is in progress, and the recent ones were fast.
    pub(super) fn is_idle(&self) -> bool {
        self.starts.lock().is_empty() && !self.is_slow()
    }

    pub(super) fn hangs(&self) -> bool {
        self.stalled_for() >= Some(HANG_TIME)
    }

    pub(super) fn is_slow(&self) -> bool {
        self.slow_at.lock().is_some_and(|at| at.elapsed() < SLOW_TIME) && !self.hangs()
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.starts.lock().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn neither_several_slow_syncs_nor_a_standstill_are_a_stall() {
        let changes = Changes::default();
        let change = async {
            for _ in 0..3 {
                sleep(CHANGE_TIME_MAX * 2 / 3).await;
                assert!(changes.is_slow() && changes.stalled_for().is_none());
                changes.record_progress();
            }
            advance(2 * HANG_TIME).await;
            assert_eq!(changes.stalled_for(), None);
            sleep(CHANGE_TIME_MAX).await;
            assert!(changes.stalled_for().is_some() && !changes.hangs());
            sleep(HANG_TIME).await;
            assert!(changes.hangs() && !changes.is_slow());
        };
        changes.watch(change).await;
    }
}
