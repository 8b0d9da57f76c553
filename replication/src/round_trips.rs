//! The round trips from a leader to its followers. They decide whether appends and entries overlap. Pure.
//!
//! Only the fastest recent heartbeat counts. The others have also waited for busy processors, which more messages would
//! only keep busier.

use std::collections::BTreeMap;
use std::time::Duration;

use scatterhoard_ring::ReplicaId;
use tokio::time::Instant;

/// On such a link, another message costs about as much as it saves.
const FAST_ROUND_TRIP_MAX: Duration = Duration::from_micros(500);

/// A heartbeat counts for its own period and the next one.
const PERIOD: Duration = Duration::from_secs(2);

/// The round trips of a leader that needs a slow link for its majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlowLinks {
    /// Until a majority has responded.
    pub majority: Duration,
    /// Until all followers and learners that respond have done so.
    pub farthest: Duration,
}

#[derive(Default)]
pub(crate) struct RoundTrips {
    links: BTreeMap<ReplicaId, Link>,
    /// The result of the last [`Self::update`].
    pub(crate) slow_links: Option<SlowLinks>,
}

struct Link {
    period_start: Instant,
    fastest: Duration,
    /// That of the period before.
    previous: Duration,
}

impl Link {
    fn round_trip(&self) -> Duration {
        self.fastest.min(self.previous)
    }
}

impl RoundTrips {
    /// Records a heartbeat that was answered.
    pub(crate) fn record(&mut self, follower: ReplicaId, time: Duration, now: Instant) {
        let after = |previous| Link { period_start: now, fastest: time, previous };
        let link = self.links.entry(follower).or_insert(after(time));
        if now >= link.period_start + PERIOD {
            *link = after(link.fastest);
        }
        link.fastest = link.fastest.min(time);
    }

    pub(crate) fn is_slow(&self, follower: ReplicaId) -> bool {
        self.links.get(&follower).is_some_and(|it| it.round_trip() > FAST_ROUND_TRIP_MAX)
    }

    /// Forgets silent followers, and finds the majority among these voters, of which the leader is one.
    pub(crate) fn update(&mut self, voters: impl Iterator<Item = ReplicaId>, now: Instant) {
        self.links.retain(|_, link| now < link.period_start + 2 * PERIOD);
        let mut times = Vec::from_iter(voters.map(|id| self.links.get(&id).map(Link::round_trip)));
        times.sort_unstable_by_key(|time| time.unwrap_or(Duration::MAX));
        let majority = times[..times.len() / 2].last().copied().flatten();
        let farthest = self.links.values().map(Link::round_trip).max().unwrap_or_default();
        self.slow_links = majority
            .filter(|&time| time > FAST_ROUND_TRIP_MAX)
            .map(|majority| SlowLinks { majority, farthest });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn links_are_slow_if_the_fastest_majority_needs_a_slow_one() {
        let now = Instant::now();
        for (case, voters_count, times_ms, expected_ms) in [
            ("a learner", 1, &[5][..], None),
            ("two voters", 2, &[5], Some((5, 5))),
            ("a near follower", 3, &[5, 0], None),
            ("three zones", 3, &[5, 2], Some((2, 5))),
            ("a silent follower", 3, &[5], Some((5, 5))),
            ("a near and a far learner", 3, &[5, 2, 0, 9], Some((2, 9))),
            ("five voters", 5, &[0, 7, 3, 4], Some((3, 7))),
            ("no majority", 5, &[3], None),
        ] {
            let mut trips = RoundTrips::default();
            (2..)
                .zip(times_ms)
                .for_each(|(id, &ms)| trips.record(ReplicaId::new(id), ms * MS, now));
            trips.update((1..=voters_count).map(ReplicaId::new), now);
            let found =
                trips.slow_links.map(|it| (it.majority.as_millis(), it.farthest.as_millis()));
            assert_eq!(found, expected_ms, "{case}");
        }
    }

    #[test]
    fn only_the_fastest_recent_heartbeat_counts() {
        let (mut trips, follower, start) =
            (RoundTrips::default(), ReplicaId::new(2), Instant::now());
        for (at_ms, time_ms, is_slow) in
            [(0, 9, true), (50, 0, false), (2000, 9, false), (4000, 9, true)]
        {
            trips.record(follower, time_ms * MS, start + at_ms * MS);
            assert_eq!(trips.is_slow(follower), is_slow, "at {at_ms} ms");
        }
        trips.update(std::iter::empty(), start + 8000 * MS);
        assert!(!trips.is_slow(follower));
    }
}
