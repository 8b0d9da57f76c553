//! Circuit breaker: stops calls for a while after several consecutive failures.
//!
//! It has no clock: the time is an argument. A closed breaker allows all calls, an open one none. After the
//! pause it allows one trial call at a time; the first success closes it.

use std::time::Duration;

use parking_lot::Mutex;

use crate::level::MonotonicNanos;

/// Threshold and pause of a circuit breaker: see [`super::Builder::breaker`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize), serde(deny_unknown_fields))]
pub struct BreakerSettings {
    /// Number of consecutive failures that open it. At least 1.
    pub failures: u32,
    /// Time without calls after it opened; also the time after which an unfinished trial call is followed by
    /// another.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub pause: Duration,
}

#[derive(Debug)]
pub(crate) struct Breaker {
    settings: BreakerSettings,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Closed {
        failures: u32,
    },
    /// No call is allowed before this time, then one.
    Open {
        until: MonotonicNanos,
    },
}

impl Breaker {
    pub(crate) fn new(settings: BreakerSettings) -> Self {
        Self { settings, state: Mutex::new(State::Closed { failures: 0 }) }
    }

    /// Returns true if a call is allowed. The caller must report the result. A cancelled call without a
    /// result uses up the trial of one pause.
    pub(crate) fn allows_call(&self, now: MonotonicNanos) -> bool {
        let mut state = self.state.lock();
        match *state {
            State::Closed { .. } => true,
            State::Open { until } if now < until => false,
            State::Open { .. } => {
                *state = State::Open { until: now.after(self.settings.pause) };
                true
            }
        }
    }

    /// Closes it. Returns true if it was open.
    pub(crate) fn record_success(&self) -> bool {
        let before = std::mem::replace(&mut *self.state.lock(), State::Closed { failures: 0 });
        matches!(before, State::Open { .. })
    }

    /// Counts a failure. Returns true if it was closed and is open now.
    pub(crate) fn record_failure(&self, now: MonotonicNanos) -> bool {
        let mut state = self.state.lock();
        let (failures, was_closed) = match *state {
            State::Closed { failures } => (failures + 1, true),
            State::Open { .. } => (self.settings.failures, false),
        };
        let opens = failures >= self.settings.failures;
        *state = if opens {
            State::Open { until: now.after(self.settings.pause) }
        } else {
            State::Closed { failures }
        };
        opens && was_closed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> MonotonicNanos {
        MonotonicNanos::from_nanos(second * 1_000_000_000)
    }

    fn breaker() -> Breaker {
        Breaker::new(BreakerSettings { failures: 3, pause: Duration::from_secs(10) })
    }

    #[test]
    fn it_opens_only_after_consecutive_failures() {
        let breaker = breaker();
        for _ in 0..5 {
            breaker.record_failure(at(0));
            breaker.record_failure(at(0));
            breaker.record_success();
        }
        assert!(breaker.allows_call(at(0)));
        breaker.record_failure(at(0));
        breaker.record_failure(at(0));
        assert!(breaker.allows_call(at(0)));
        breaker.record_failure(at(0));
        assert!(!breaker.allows_call(at(0)));
        assert!(!breaker.allows_call(at(9)));
    }

    #[test]
    fn an_open_breaker_allows_one_trial_at_a_time() {
        let breaker = breaker();
        for _ in 0..3 {
            breaker.record_failure(at(0));
        }
        assert!(breaker.allows_call(at(10)));
        assert!(!breaker.allows_call(at(10)), "a trial is in progress");
        breaker.record_failure(at(11));
        assert!(!breaker.allows_call(at(20)));
        assert!(breaker.allows_call(at(21)));
        breaker.record_success();
        assert!(breaker.allows_call(at(21)));
        assert!(breaker.allows_call(at(21)));
    }

    #[test]
    fn a_cancelled_trial_is_followed_by_another() {
        let breaker = breaker();
        for _ in 0..3 {
            breaker.record_failure(at(0));
        }
        assert!(breaker.allows_call(at(10)));
        assert!(!breaker.allows_call(at(19)));
        assert!(breaker.allows_call(at(20)));
    }
}
