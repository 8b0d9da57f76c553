//! Back-off for nodes, replicas and links that fail repeatedly: the time that each must be healthy before
//! a leadership depends on it. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The required time is reset if the last relapse was longer ago than this multiple of the maximum.
const RESET_AFTER_FACTOR: u32 = 3;

/// A probation ends after a healthy time. That doubles with each relapse, and is reset to the minimum after a long time
/// without one.
#[derive(Debug)]
pub struct Probation {
    duration_min: Duration,
    duration_max: Duration,
    /// The last relapse, and the healthy time that it requires.
    last: Option<(Instant, Duration)>,
    /// Start of the healthy time; `None` without a probation.
    healthy_since: Option<Instant>,
}

impl Probation {
    /// Creates an inactive probation, with the minimum and maximum of the required time.
    pub const fn new(duration_min: Duration, duration_max: Duration) -> Self {
        Self { duration_min, duration_max, last: None, healthy_since: None }
    }

    /// Starts a probation. An active one starts again, but does not become longer.
    pub fn start(&mut self, now: Instant) {
        if self.healthy_since.replace(now).is_some() {
            return;
        }
        let forgiven_after = RESET_AFTER_FACTOR * self.duration_max;
        let length = match self.last {
            Some((at, length)) if now.saturating_duration_since(at) < forgiven_after => {
                (2 * length).min(self.duration_max)
            }
            _ => self.duration_min,
        };
        self.last = Some((now, length));
    }

    /// Discards the healthy time so far.
    pub fn reset_timer(&mut self, now: Instant) {
        self.healthy_since = self.healthy_since.and(Some(now));
    }

    /// Ends the probation if the healthy time suffices.
    pub fn observe_healthy(&mut self, now: Instant) {
        let required = self.duration();
        self.healthy_since.take_if(|since| now.saturating_duration_since(*since) >= required);
    }

    /// Returns true from the start until the healthy time suffices.
    pub fn is_active(&self) -> bool {
        self.healthy_since.is_some()
    }

    /// The healthy time required by the last relapse; zero if there was none.
    pub fn duration(&self) -> Duration {
        self.last.map_or(Duration::ZERO, |(_, length)| length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_relapse_doubles_the_required_time_until_a_long_time_passes_without_one() {
        const SECOND: Duration = Duration::from_secs(1);
        let (mut probation, start) = (Probation::new(5 * SECOND, 30 * SECOND), Instant::now());
        assert_eq!(probation.duration(), Duration::ZERO);
        for (at, required) in
            [(0, 5), (40, 10), (80, 20), (120, 30), (209, 30), (299, 5), (305, 10)]
        {
            probation.start(start + at * SECOND);
            probation.observe_healthy(start + (at + required - 1) * SECOND);
            assert!(probation.is_active(), "after {at} s");
            probation.observe_healthy(start + (at + required) * SECOND);
            assert!(!probation.is_active(), "after {at} s");
        }
    }
}
