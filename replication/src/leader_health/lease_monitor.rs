//! Detects a leader that is without a lease for most of the time because responses are late or lost.
//! It cannot serve, but its followers still receive its messages and elect no other leader. Pure.

use std::time::Duration;

use openraft::alias::SerdeInstantOf;
use tokio::time::Instant;

use super::hold::hold_duration;
use crate::RaftTimers;
use crate::lease::lease_duration;
use crate::raft::Types;

/// The estimate of a [`LeaseMonitor`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LeaseStatus {
    /// The lease has at most short gaps, or is not monitored.
    #[default]
    Sufficient,
    /// It was recently missing for most of the time. This lasts as long as a follower holds appends back, so that every
    /// follower receives a marked one.
    Missing,
    /// It is missing for most of the time, although responses still arrive.
    ResponsesLate,
}

/// Observations of one leader, since its election.
#[derive(Debug, Default)]
pub(crate) struct LeaseMonitor {
    first_wait: Option<ResponseWait>,
    /// Time of the last observation, and the age of the newest acknowledged message then.
    last: Option<(Instant, Duration)>,
    /// Time without a lease minus time with one. A lease that returns for a moment does not reset it.
    deficit: Duration,
    late_response_at: Option<Instant>,
    /// End of [`LeaseStatus::Missing`].
    lacks_lease_until: Option<Instant>,
}

/// The wait of a new leader for the next response of a quorum.
#[derive(Clone, Copy, Debug)]
struct ResponseWait {
    acknowledged: Option<SerdeInstantOf<Types>>,
    observed_at: Instant,
    duration: Duration,
}

impl LeaseMonitor {
    /// Adds an observation of a leader that is not ready, with the send time of the newest message that a quorum has
    /// acknowledged. It needs several round trips for its first lease, so only a single slow one counts against it.
    pub(super) fn observe_new_leader(
        &mut self,
        now: Instant,
        acknowledged: Option<SerdeInstantOf<Types>>,
        timers: RaftTimers,
    ) -> LeaseStatus {
        let continued = self.first_wait.filter(|wait| wait.acknowledged == acknowledged);
        // After a pause of this node, the response may be there, but not yet processed.
        let step = |wait: ResponseWait| (now - wait.observed_at).min(timers.heartbeat());
        let duration = continued.map_or(Duration::ZERO, |wait| wait.duration + step(wait));
        let first_wait = Some(ResponseWait { acknowledged, observed_at: now, duration });
        *self = Self { first_wait, lacks_lease_until: self.lacks_lease_until, ..Self::default() };
        if duration >= Duration::from_millis(timers.election_ms_min.into()) {
            self.lacks_lease_until = Some(now + hold_duration(timers));
        }
        self.recent_status(now)
    }

    /// Adds an observation of a ready leader; `age` is that of the newest message that a quorum has acknowledged.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        age: Duration,
        timers: RaftTimers,
    ) -> LeaseStatus {
        let Some((last_at, last_age)) = self.last.replace((now, age)) else {
            return self.recent_status(now);
        };
        let elapsed = now.saturating_duration_since(last_at);
        let lease = lease_duration(timers.election_ms_max);
        let deficit_max = Duration::from_millis(timers.election_ms_min.into());
        self.deficit = if last_age >= lease {
            (self.deficit + elapsed).min(deficit_max)
        } else {
            self.deficit.saturating_sub(elapsed)
        };
        if self.deficit == deficit_max {
            self.lacks_lease_until = Some(now + hold_duration(timers));
        }
        // With a margin, because `now` and `age` are not measured at exactly the same time.
        let has_response = age + Duration::from_millis(5) < last_age + elapsed;
        if has_response {
            self.late_response_at = (age > timers.round_trip_max()).then_some(now);
        }
        if self.deficit == deficit_max && self.late_response_at.is_some_and(|at| now < at + lease) {
            return LeaseStatus::ResponsesLate;
        }
        self.recent_status(now)
    }

    fn recent_status(&self, now: Instant) -> LeaseStatus {
        let is_missing = self.lacks_lease_until.is_some_and(|until| now < until);
        if is_missing { LeaseStatus::Missing } else { LeaseStatus::Sufficient }
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt;

    use super::*;

    const TIMERS: RaftTimers =
        RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 };

    /// Returns true if a new leader with this round trip time, observed in these steps, counts as without a lease.
    fn lacks_first_lease(round_trip_ms: u64, steps_ms: &[u64]) -> bool {
        let (mut monitor, start, mut now_ms) = (LeaseMonitor::default(), Instant::now(), 0);
        let first_sent = <Types as TypeConfigExt>::now();
        steps_ms.iter().any(|step_ms| {
            now_ms += step_ms;
            let sent_ms =
                (now_ms / round_trip_ms).checked_sub(1).map(|count| count * round_trip_ms);
            let acknowledged = sent_ms.map(|ms| (first_sent + Duration::from_millis(ms)).into());
            let now = start + Duration::from_millis(now_ms);
            monitor.observe_new_leader(now, acknowledged, TIMERS) == LeaseStatus::Missing
        })
    }

    #[test]
    fn a_new_leader_asks_to_be_replaced_only_after_a_slow_round_trip() {
        assert!(lacks_first_lease(380, &[5; 70]));
        assert!(!lacks_first_lease(260, &[5; 1000]));
        assert!(!lacks_first_lease(450, &[5, 400]), "its own pause does not count");
    }

    /// Milliseconds until the transfer, if messages are sent one at a time and have these round trip times.
    fn transfer_ms(round_trips_ms: &[u64]) -> Option<u64> {
        let (mut monitor, start) = (LeaseMonitor::default(), Instant::now());
        let (mut acknowledged, mut sent) = (0, 20);
        for round_trip in round_trips_ms {
            for now in (sent..sent + round_trip).step_by(20) {
                let [now_at, age] = [now, now - acknowledged].map(Duration::from_millis);
                if monitor.observe(start + now_at, age, TIMERS) == LeaseStatus::ResponsesLate {
                    return Some(now);
                }
            }
            (acknowledged, sent) = (sent, sent + round_trip);
        }
        None
    }

    #[test]
    fn a_lease_that_returns_for_moments_does_not_prevent_the_transfer() {
        assert!(transfer_ms(&[340; 10]).is_some_and(|ms| ms < 1000));
    }

    #[test]
    fn a_very_late_response_starts_the_transfer() {
        assert_eq!(transfer_ms(&[1000, 1000]), Some(1020));
    }

    #[test]
    fn a_leader_stays_with_responses_in_time_after_a_single_delay_and_without_any_response() {
        assert_eq!(transfer_ms(&[200; 100]), None);
        assert_eq!(transfer_ms(&[100, 400, 100, 100, 100]), None);
        assert_eq!(transfer_ms(&[100, 60_000]), None);
    }
}
