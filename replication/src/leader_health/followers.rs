//! Fitness of followers to lead, as tracked by their leader. A follower that lagged or lost the leadership
//! may lead again only after it has been caught up for a probation time. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use scatterhoard_ring::ReplicaId;
use tokio::time::Instant;

use super::probation::Probation;

/// A follower that lags for less than this is busy, not slow.
const LAG_MAX: Duration = Duration::from_secs(1);

/// Probation time after the first failure, and its maximum.
const PROBATION_MIN: Duration = Duration::from_secs(3);
const PROBATION_MAX: Duration = Duration::from_secs(60);

/// The followers in a replica's Raft group. Kept across terms.
#[derive(Debug, Default)]
pub(crate) struct FollowerStates(BTreeMap<ReplicaId, Follower>);

#[derive(Debug)]
struct Follower {
    /// `None` while it is caught up.
    behind_since: Option<Instant>,
    probation: Probation,
}

impl Default for Follower {
    fn default() -> Self {
        Self { behind_since: None, probation: Probation::new(PROBATION_MIN, PROBATION_MAX) }
    }
}

impl Follower {
    fn observe(&mut self, now: Instant, caught_up: bool) {
        if caught_up {
            if self.behind_since.take().is_some() {
                self.probation.reset_timer(now);
            }
            self.probation.observe_healthy(now);
        } else if now.saturating_duration_since(*self.behind_since.get_or_insert(now)) >= LAG_MAX {
            self.probation.start(now);
        }
    }

    fn reset_timers(&mut self, now: Instant) {
        self.behind_since = self.behind_since.and(Some(now));
        self.probation.reset_timer(now);
    }
}

impl FollowerStates {
    /// Records whether each voter is caught up, and removes replicas that are not listed.
    pub(crate) fn observe(&mut self, now: Instant, voters: &BTreeMap<ReplicaId, bool>) {
        self.0.retain(|replica, _| voters.contains_key(replica));
        for (&replica, &caught_up) in voters {
            self.0.entry(replica).or_default().observe(now, caught_up);
        }
    }

    /// Records that a replica that should lead has lost the leadership, or has not taken it.
    pub(crate) fn record_lost_leadership(&mut self, now: Instant, replica: ReplicaId) {
        let follower = self.0.entry(replica).or_default();
        follower.reset_timers(now);
        follower.probation.start(now);
    }

    /// Restarts all times: this replica was not the leader and did not observe the followers meanwhile.
    pub(crate) fn reset_timers(&mut self, now: Instant) {
        for follower in self.0.values_mut() {
            follower.reset_timers(now);
        }
    }

    /// Returns true if the replica is on probation and must not lead.
    pub(crate) fn is_on_probation(&self, replica: ReplicaId) -> bool {
        self.0.get(&replica).is_some_and(|follower| follower.probation.is_active())
    }

    /// Time since the replica fell behind; `None` if it is caught up.
    pub(crate) fn lag_time(&self, now: Instant, replica: ReplicaId) -> Option<Duration> {
        Some(now.saturating_duration_since(self.0.get(&replica)?.behind_since?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const ONE: ReplicaId = ReplicaId::new(1);
    const TWO: ReplicaId = ReplicaId::new(2);

    /// Followers that are observed every 50 ms.
    struct Observed {
        followers: FollowerStates,
        now: Instant,
    }

    impl Observed {
        fn new() -> Self {
            let mut observed = Self { followers: FollowerStates::default(), now: Instant::now() };
            observed.for_ms(50, true);
            observed
        }

        fn for_ms(&mut self, ms: u32, caught_up: bool) {
            for _ in 0..ms / 50 {
                self.now += 50 * MS;
                self.followers.observe(self.now, &[(ONE, caught_up), (TWO, true)].into());
            }
        }

        /// Time that the follower must be caught up before it may lead.
        fn ms_until_fit(&mut self) -> u32 {
            let mut ms = 0;
            while self.followers.is_on_probation(ONE) {
                self.for_ms(50, true);
                ms += 50;
            }
            ms
        }
    }

    #[tokio::test(start_paused = true)]
    async fn each_lag_doubles_the_probation_of_a_follower() {
        let mut observed = Observed::new();
        assert!(
            !observed.followers.is_on_probation(ONE),
            "a new voter is caught up before it is added"
        );
        for required_ms in [3000, 6000, 12_000, 24_000, 48_000, 60_000, 60_000] {
            observed.for_ms(1100, false);
            assert_eq!(observed.followers.lag_time(observed.now, ONE), Some(1050 * MS));
            assert!(observed.followers.is_on_probation(ONE));
            assert!(!observed.followers.is_on_probation(TWO));
            let ms = observed.ms_until_fit();
            assert!((required_ms..=required_ms + 50).contains(&ms), "{ms} for {required_ms}");
            assert_eq!(observed.followers.lag_time(observed.now, ONE), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_lag_starts_no_probation() {
        let mut observed = Observed::new();
        for _ in 0..100 {
            observed.for_ms(900, false);
            observed.for_ms(50, true);
            assert!(!observed.followers.is_on_probation(ONE));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn lag_during_the_probation_restarts_it_and_does_not_lengthen_it() {
        let mut observed = Observed::new();
        observed.followers.record_lost_leadership(observed.now, ONE);
        observed.for_ms(2000, true);
        observed.for_ms(2000, false);
        assert!((3000..=3050).contains(&observed.ms_until_fit()));
    }

    #[tokio::test(start_paused = true)]
    async fn time_without_observations_does_not_count() {
        let mut observed = Observed::new();
        observed.followers.record_lost_leadership(observed.now, ONE);
        observed.now += 10_000 * MS;
        observed.followers.reset_timers(observed.now);
        observed.for_ms(2000, true);
        assert!(observed.followers.is_on_probation(ONE));
    }
}
