//! Detection of a disk that hangs, from the durations of the changes in progress. Reading a large file may take any time.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A disk that needs longer for one change counts as failed. A change has at most a few megabytes.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(3);

/// The starts of the changes in progress, the oldest first.
#[derive(Default)]
pub(super) struct Changes(Mutex<BTreeMap<u64, Instant>>);

/// Lists a change until it is dropped.
pub(super) struct Listed<'a>(&'a Changes, u64);

impl Changes {
    pub(super) fn begin(&self) -> Listed<'_> {
        let mut all = self.0.lock();
        let number = all.last_key_value().map_or(0, |(last, _)| last + 1);
        all.insert(number, Instant::now());
        Listed(self, number)
    }

    pub(super) fn stalled_for(&self) -> Option<Duration> {
        self.0.lock().values().next().map(Instant::elapsed).filter(|&it| it >= CHANGE_TIME_MAX)
    }
}

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
