//! Schedule of a run: the start time and size of each batch. Does no I/O.
//!
//! All times are relative to the start of the run.

use std::time::Duration;

use crate::workload::{Load, Pacing, StopWhen};

const NS_PER_SECOND: u128 = 1_000_000_000;

/// The next step of an idle client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Sends this number of requests. Their latency is measured from `due`.
    Send { requests: u64, due: Duration },
    /// Waits until this time.
    Wait(Duration),
    /// Sends no more requests.
    Done,
}

pub(crate) struct Schedule {
    pacing: Pacing,
    pipeline: u64,
    requests_sent: u64,
    requests_max: u64,
    end: Duration,
}

impl Schedule {
    pub(crate) fn new(load: &Load) -> Self {
        let (requests_max, end) = match load.until {
            StopWhen::Requests(requests) => (requests, Duration::MAX),
            StopWhen::Elapsed(time) => (u64::MAX, time),
        };
        Self { pacing: load.pacing, pipeline: load.pipeline, requests_sent: 0, requests_max, end }
    }

    /// Returns the next step, and counts its requests as sent.
    pub(crate) fn next_step(&mut self, now: Duration) -> Step {
        let requests = self.pipeline.min(self.requests_max - self.requests_sent);
        if requests == 0 || now >= self.end {
            return Step::Done;
        }
        let due = match self.pacing {
            Pacing::ClosedLoop => now,
            Pacing::OpenLoop(rate) => Duration::from_secs(self.requests_sent) / rate.get(),
        };
        if due > now {
            return Step::Wait(due.min(self.end));
        }
        self.requests_sent += requests;
        Step::Send { requests, due }
    }

    /// Starts no batch from now on.
    pub(crate) fn finish(&mut self, now: Duration) {
        self.end = self.end.min(now);
    }

    /// Number of requests that are due but were not sent.
    pub(crate) fn backlog(&self, now: Duration) -> u64 {
        let Pacing::OpenLoop(rate) = self.pacing else { return 0 };
        let due = now.min(self.end).as_nanos() * u128::from(rate.get()) / NS_PER_SECOND;
        let due = u64::try_from(due).unwrap_or(u64::MAX).min(self.requests_max);
        due.saturating_sub(self.requests_sent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::{Command, KeyOrder, Workload};

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn schedule(pacing: Pacing, until: StopWhen) -> Schedule {
        let workload = Workload::example(Command::Get, KeyOrder::Random);
        Schedule::new(&Load { workload, clients: 1, pipeline: 2, pacing, until })
    }

    fn open_loop() -> Schedule {
        schedule(Pacing::OpenLoop(100.try_into().unwrap()), StopWhen::Elapsed(ms(1000)))
    }

    #[test]
    fn a_closed_loop_sends_exactly_its_requests_without_waiting() {
        let mut schedule = schedule(Pacing::ClosedLoop, StopWhen::Requests(3));
        assert_eq!(schedule.next_step(ms(5)), Step::Send { requests: 2, due: ms(5) });
        assert_eq!(schedule.next_step(ms(5)), Step::Send { requests: 1, due: ms(5) });
        assert_eq!(schedule.next_step(ms(5)), Step::Done);
    }

    #[test]
    fn a_late_batch_of_an_open_loop_keeps_its_intended_time() {
        let mut schedule = open_loop();
        assert_eq!(schedule.next_step(ms(0)), Step::Send { requests: 2, due: ms(0) });
        assert_eq!(schedule.next_step(ms(1)), Step::Wait(ms(20)));
        assert_eq!(schedule.next_step(ms(50)), Step::Send { requests: 2, due: ms(20) });
        assert_eq!(schedule.next_step(ms(50)), Step::Send { requests: 2, due: ms(40) });
        assert_eq!(schedule.next_step(ms(50)), Step::Wait(ms(60)));
    }

    #[test]
    fn requests_that_were_due_before_the_end_are_the_backlog() {
        let mut schedule = open_loop();
        schedule.next_step(ms(0));
        schedule.finish(ms(500));
        assert_eq!(schedule.next_step(ms(500)), Step::Done);
        assert_eq!(schedule.backlog(ms(900)), 48);
    }
}
