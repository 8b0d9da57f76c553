//! Number and pauses of the attempts to write a batch.

use std::time::Duration;

use backon::ExponentialBuilder;
use tokio::time::Instant;

/// Attempts to write a batch. The pause doubles after each attempt, from `delay_min` to `delay_max`; a random
/// part of up to the same length is added, so that many processes do not retry at the same time.
///
/// After a batch has failed, the next ones get a single attempt each until one succeeds. From the second
/// failed batch on, there is at most one attempt per `delay_max`. All other batches go to the next step
/// immediately, so that a long failure does not fill the buffer.
///
/// During a shutdown, a pause takes at most half of the time until the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retry {
    /// Maximum number of attempts, including the first one. Default: 5.
    pub attempts: u32,
    /// Pause after the first attempt. Default: 100 ms.
    #[serde(with = "humantime_serde")]
    pub delay_min: Duration,
    /// Maximum pause. Default: 5 s.
    #[serde(with = "humantime_serde")]
    pub delay_max: Duration,
}

impl Default for Retry {
    fn default() -> Self {
        Self {
            attempts: 5,
            delay_min: Duration::from_millis(100),
            delay_max: Duration::from_secs(5),
        }
    }
}

impl Retry {
    pub(crate) fn policy(&self, attempts: u32) -> ExponentialBuilder {
        ExponentialBuilder::new()
            .with_min_delay(self.delay_min)
            .with_max_delay(self.delay_max)
            .with_max_times(attempts.saturating_sub(1) as usize)
            .with_jitter()
    }
}

/// Reduces the attempts while the sink fails.
///
/// A single failed batch does not stop the attempts: its rows may be invalid, while the sink works.
#[derive(Debug, Default)]
pub(crate) struct Breaker {
    /// Consecutive failed batches.
    failed_count: u32,
    retry_at: Option<Instant>,
}

impl Breaker {
    /// Number of attempts for the next batch; 0 if it goes to the next step immediately.
    pub(crate) fn attempts(&self, retry: &Retry, now: Instant) -> u32 {
        match self.failed_count {
            0 => retry.attempts.max(1),
            1 => 1,
            _ => u32::from(self.retry_at.is_none_or(|at| now >= at)),
        }
    }

    /// Records a batch that failed in all attempts. Returns true for the first one after a success.
    pub(crate) fn record_failure(&mut self, retry: &Retry, now: Instant) -> bool {
        self.failed_count = self.failed_count.saturating_add(1);
        self.retry_at = now.checked_add(retry.delay_max);
        self.failed_count == 1
    }

    /// Allows the next attempt now.
    pub(crate) fn end_pause(&mut self) {
        self.retry_at = None;
    }

    /// Records a written batch. Returns true for the first one after a failure.
    pub(crate) fn record_success(&mut self) -> bool {
        std::mem::take(&mut self.failed_count) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY: Retry = Retry {
        attempts: 4,
        delay_min: Duration::from_millis(10),
        delay_max: Duration::from_secs(1),
    };

    #[test]
    fn one_failed_batch_does_not_stop_the_attempts() {
        let (now, mut breaker) = (Instant::now(), Breaker::default());
        assert_eq!(breaker.attempts(&RETRY, now), 4);
        assert!(breaker.record_failure(&RETRY, now));
        assert_eq!(breaker.attempts(&RETRY, now), 1);
        assert!(breaker.record_success());
        assert_eq!(breaker.attempts(&RETRY, now), 4);
        assert!(!breaker.record_success());
    }

    #[test]
    fn from_the_second_failed_batch_on_there_is_one_attempt_per_maximum_delay() {
        let (now, mut breaker) = (Instant::now(), Breaker::default());
        assert!(breaker.record_failure(&RETRY, now));
        for round in 0..3 {
            let now = now + round * RETRY.delay_max;
            assert_eq!(breaker.attempts(&RETRY, now), 1);
            assert!(!breaker.record_failure(&RETRY, now));
            assert_eq!(breaker.attempts(&RETRY, now), 0);
            assert_eq!(breaker.attempts(&RETRY, now + RETRY.delay_max / 2), 0);
        }
    }

    #[test]
    fn at_least_one_attempt_is_made() {
        let retry = Retry { attempts: 0, ..RETRY };
        assert_eq!(Breaker::default().attempts(&retry, Instant::now()), 1);
    }
}
