//! Timer coalescing: periodic tasks of a node wake up together. On an idle node, a wake-up costs more than their work,
//! and messages to the same peer then share a packet.

use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// The common origin of periodic timers. Intervals should be multiples of [`Self::BASE_INTERVAL`].
#[derive(Clone, Copy, Debug)]
pub struct Ticker {
    origin: Instant,
}

impl Ticker {
    /// The shortest interval of an idle node with default settings.
    pub const BASE_INTERVAL: Duration = Duration::from_millis(100);

    pub(crate) fn new(origin: Instant) -> Self {
        Self { origin }
    }

    /// The first multiple of `interval` after `now`.
    #[must_use]
    pub fn next(self, interval: Duration, now: Instant) -> Instant {
        let passed =
            now.saturating_duration_since(self.origin).as_nanos() % interval.as_nanos().max(1);
        now + (interval - Duration::from_nanos_u128(passed))
    }

    /// Sleeps until the next multiple of `interval`. Missed ticks are skipped.
    pub fn tick(self, interval: Duration) -> Sleep {
        tokio::time::sleep_until(self.next(interval, Instant::now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_that_start_at_different_times_end_together() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        for (interval, now) in [(100, 900), (100, 999), (200, 801), (500, 730), (1000, 0)] {
            assert_eq!(Ticker::new(origin).next(ms(interval), origin + ms(now)), origin + ms(1000));
        }
    }
}
