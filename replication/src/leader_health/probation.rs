//! Back-off for members and replicas that repeatedly become slow: the time that each must be healthy before
//! it may lead. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// The required healthy time after a relapse. It doubles with each relapse, and is reset to the minimum after
/// a long time without one.
#[derive(Clone, Debug)]
pub(super) struct Probation {
    duration_min: Duration,
    duration_max: Duration,
    last: Option<(Instant, Duration)>,
}

impl Probation {
    /// The required time is reset if the last relapse was longer ago than this multiple of the maximum.
    const RESET_AFTER_FACTOR: u32 = 3;

    /// Creates a probation without relapses. `duration_min` and `duration_max` are the minimum and maximum of
    /// the required time.
    pub(super) const fn new(duration_min: Duration, duration_max: Duration) -> Self {
        Self { duration_min, duration_max, last: None }
    }

    /// Records a relapse.
    pub(super) fn record_relapse(&mut self, now: Instant) {
        let forgiven_after = Self::RESET_AFTER_FACTOR * self.duration_max;
        let length = match self.last {
            Some((at, length)) if now.saturating_duration_since(at) < forgiven_after => {
                (2 * length).min(self.duration_max)
            }
            _ => self.duration_min,
        };
        self.last = Some((now, length));
    }

    /// The healthy time required by the last relapse; zero if there was none.
    pub(super) fn duration(&self) -> Duration {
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
            [(0, 5), (40, 10), (80, 20), (120, 30), (209, 30), (299, 5), (300, 10)]
        {
            probation.record_relapse(start + at * SECOND);
            assert_eq!(probation.duration(), required * SECOND, "after {at} s");
        }
    }
}
