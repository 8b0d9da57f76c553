//! Pure decisions of defragmentation: when a pass starts, and how fast it runs.

use std::time::Duration;

use scatterhoard_store::DefragCounts;
use tokio::time::Instant;

use super::AllocatorUsage;

/// Timers have a resolution of one millisecond.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// A slice that seems to need a longer pause was probably suspended.
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A pass is futile unless it moves more than one allocation for this many that stay.
const KEPT_PER_MOVED_MAX: u64 = 100;

/// Time after which a futile pass is repeated, because a snapshot may have released its nodes.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// The settings `active-defrag-*`, with the meanings of Redis.
#[derive(Clone, Copy)]
pub(super) struct Thresholds {
    pub(super) ignored_bytes: u64,
    /// Waste, relative to the allocated memory, at which a pass starts with `cpu_percent_min`.
    pub(super) waste_percent_min: u32,
    /// Waste from which it gets `cpu_percent_max`.
    pub(super) waste_percent_max: u32,
    pub(super) cpu_percent_min: u32,
    pub(super) cpu_percent_max: u32,
}

impl Thresholds {
    /// The share of a core for a pass; 0 if none is needed.
    pub(super) fn cpu_percent(self, usage: AllocatorUsage) -> u32 {
        let percent = usage.wasted_bytes.saturating_mul(100) / usage.allocated_bytes.max(1);
        let percent = u32::try_from(percent).unwrap_or(u32::MAX);
        if usage.wasted_bytes <= self.ignored_bytes || percent < self.waste_percent_min {
            return 0;
        }
        if percent >= self.waste_percent_max || self.cpu_percent_min >= self.cpu_percent_max {
            return self.cpu_percent_max;
        }
        let cpu_range = self.cpu_percent_max - self.cpu_percent_min;
        let waste_range = self.waste_percent_max - self.waste_percent_min;
        self.cpu_percent_min + cpu_range * (percent - self.waste_percent_min) / waste_range
    }
}

/// The pause after a slice, so that slices take this share of the time: 1 to 99.
pub(super) fn pause(slice: Duration, cpu_percent: u32) -> Duration {
    (slice * (100 - cpu_percent) / cpu_percent).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// Delays the next pass after a futile one. Its waste is in memory that does not move, such as the near cache.
#[derive(Clone, Copy)]
pub(super) struct Backoff {
    wasted_bytes: u64,
    until: Instant,
}

impl Backoff {
    /// Takes the counts of a pass, and the waste that has outlasted it. `None`: it was not futile.
    pub(super) fn after(counts: DefragCounts, wasted_bytes: u64, now: Instant) -> Option<Self> {
        let is_futile = counts.moved_count * KEPT_PER_MOVED_MAX <= counts.kept_count;
        is_futile.then_some(Self { wasted_bytes, until: now + RETRY_INTERVAL })
    }

    /// Returns false after its time, or if the waste has grown by a quarter.
    pub(super) fn delays(self, wasted_bytes: u64, now: Instant) -> bool {
        now < self.until && wasted_bytes <= self.wasted_bytes + self.wasted_bytes / 4
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Thresholds = Thresholds {
        ignored_bytes: 50,
        waste_percent_min: 10,
        waste_percent_max: 100,
        cpu_percent_min: 1,
        cpu_percent_max: 25,
    };

    #[test]
    fn the_share_of_a_core_grows_with_the_waste_above_both_thresholds() {
        for (thresholds, allocated_bytes, wasted_bytes, expected) in [
            (USUAL, 0, 0, 0),
            (USUAL, 10, 50, 0),
            (USUAL, 1000, 99, 0),
            (USUAL, 1000, 100, 1),
            (USUAL, 1000, 550, 13),
            (USUAL, 1000, 1000, 25),
            (USUAL, 0, u64::MAX, 25),
            (Thresholds { ignored_bytes: 0, waste_percent_min: 0, ..USUAL }, 1000, 0, 0),
            (Thresholds { waste_percent_max: 10, ..USUAL }, 1000, 100, 25),
            (Thresholds { waste_percent_max: 0, ..USUAL }, 1000, 99, 0),
            (Thresholds { cpu_percent_min: 90, ..USUAL }, 1000, 100, 25),
        ] {
            let usage = AllocatorUsage { allocated_bytes, wasted_bytes, ..Default::default() };
            assert_eq!(thresholds.cpu_percent(usage), expected, "{usage:?}");
        }
    }

    #[test]
    fn a_pause_keeps_slices_to_their_share() {
        for (slice_ms, cpu_percent, pause_ms) in
            [(1, 25, 3), (1, 1, 99), (1, 99, 1), (0, 25, 1), (60_000, 1, 250)]
        {
            let pause = pause(Duration::from_millis(slice_ms), cpu_percent);
            assert_eq!(pause, Duration::from_millis(pause_ms));
        }
    }

    #[test]
    fn a_futile_pass_is_repeated_only_later_or_with_more_waste() {
        let now = Instant::now();
        let after = |moved_count, kept_count| {
            let counts = DefragCounts { moved_count, kept_count, ..DefragCounts::default() };
            Backoff::after(counts, 1000, now)
        };
        assert!(after(11, 1000).is_none());
        for backoff in [after(10, 1000).unwrap(), after(0, 0).unwrap()] {
            assert!(backoff.delays(1250, now + RETRY_INTERVAL / 2));
            assert!(!backoff.delays(1251, now));
            assert!(!backoff.delays(1000, now + RETRY_INTERVAL));
        }
    }
}
