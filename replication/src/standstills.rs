//! Standstills: the periods in which this process did not run, as during the migration of its machine.
//!
//! They count against neither a disk nor the deadline of a command. They *must* count against leases and against the loss that a
//! mode of persistence permits, because other nodes and clients have kept running.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A timer that is later than this shows a standstill. The other members may have elected new leaders by then.
const DELAY_MIN: Duration = Duration::from_millis(250);
/// Earlier periods count as running time, so every deadline of a starved process still ends.
const PERIODS_COUNT_MAX: usize = 32;

/// The standstills that a periodic timer has shown.
#[derive(Debug, Default)]
pub struct Standstills(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    due: Option<Instant>,
    periods: VecDeque<Range<Instant>>,
}

impl State {
    /// Other tasks may run before that of the timer.
    fn unrecorded(&self, now: Instant) -> Option<Range<Instant>> {
        self.due.filter(|&due| now >= due + DELAY_MIN).map(|due| due..now)
    }
}

impl Standstills {
    /// Records that the process runs, and the time of the next call.
    pub fn tick(&self, now: Instant, due: Instant) {
        let mut state = self.0.lock();
        if let Some(period) = state.unrecorded(now) {
            if state.periods.len() == PERIODS_COUNT_MAX {
                state.periods.pop_front();
            }
            state.periods.push_back(period);
        }
        state.due = Some(due);
    }

    /// The end of the last standstill.
    #[must_use]
    pub fn resumed_at(&self, now: Instant) -> Option<Instant> {
        let state = self.0.lock();
        state.unrecorded(now).map(|it| it.end).or_else(|| state.periods.back().map(|it| it.end))
    }

    /// The time since `start` in which the process has run.
    #[must_use]
    pub fn running_time(&self, start: Instant, now: Instant) -> Duration {
        now.saturating_duration_since(start).saturating_sub(self.sum_since(start, now))
    }

    /// The end of a timeout of this length, if standstills do not count. Without them, it ends at `deadline`.
    #[must_use]
    pub fn postpone(&self, deadline: Instant, timeout: Duration, now: Instant) -> Instant {
        deadline + self.sum_since(deadline.checked_sub(timeout).unwrap_or(deadline), now)
    }

    fn sum_since(&self, start: Instant, now: Instant) -> Duration {
        let state = self.0.lock();
        let all = state.unrecorded(now).into_iter().chain(state.periods.iter().rev().cloned());
        all.take_while(|it| it.end > start).map(|it| it.end - it.start.max(start)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standstill_counts_once_and_even_before_the_timer_has_run() {
        let (origin, ms) = (Instant::now(), Duration::from_millis);
        let (at, standstills) = (|it| origin + ms(it), Standstills::default());
        standstills.tick(at(0), at(100));
        assert_eq!(standstills.running_time(at(0), at(300)), ms(300));
        for _ in 0..2 {
            assert_eq!(standstills.running_time(at(0), at(5100)), ms(100));
            assert_eq!(standstills.postpone(at(2000), ms(2000), at(5100)), at(7000));
            assert_eq!(standstills.resumed_at(at(5100)), Some(at(5100)));
            standstills.tick(at(5100), at(5200));
        }
        assert_eq!(standstills.postpone(at(7150), ms(2000), at(5200)), at(7150));
    }
}
