//! Failover from a leader that cannot renew its lease, because its node lacks CPU time or its link loses packets.
//!
//! Its late messages still prevent an election. A leadership transfer takes it seconds, because each of the steps waits
//! for a turn of its event loop or for a retransmission. So it only marks its appends, and healthy followers that reach
//! each other quickly hold them back until they have elected another leader. That is as safe as any delay in the network.
//! If all nodes or links are slow, the leader stays. If all links lose packets, the followers may still replace it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use crate::RaftTimers;
use crate::lease::AtomicLease;

/// Time for which appends are held back, in maximum election timeouts: one for the follower's lease to end, and one
/// for the elections.
const HOLD_TIMEOUTS_COUNT: u32 = 2;

/// Minimum time between two attempts in one term. If no other replica can be elected, an impaired leader is better than
/// none.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum time between two checks of the links to the other voters, in heartbeat intervals. A failed check delays the
/// leader's appends. But an election needs followers that hold them back at the same time, so the next one must be soon.
const CHECK_HEARTBEATS_COUNT: u32 = 2;

/// Number of successive round trips in a check. A single one often succeeds on a link that loses packets.
const ROUND_TRIPS_COUNT: usize = 3;

/// The health of the local node's event loop, as measured by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum NodeHealth {
    /// No recent delays.
    #[default]
    Healthy,
    /// It was late in the last seconds.
    Degraded,
    /// It is late again and again.
    Starved,
}

/// Time for which a follower holds appends back.
pub(crate) fn hold_duration(timers: RaftTimers) -> Duration {
    HOLD_TIMEOUTS_COUNT * Duration::from_millis(timers.election_ms_max.into())
}

/// The conditions under which a leader marks its appends.
#[derive(Debug, Default)]
pub(crate) struct LeaderCondition {
    is_replaceable: AtomicBool,
    cannot_serve: AtomicBool,
}

impl LeaderCondition {
    /// Records whether the other voters could elect a leader without this one, and whether it has recently been
    /// without a lease for most of the time.
    pub(crate) fn update(&self, is_replaceable: bool, cannot_serve: bool) {
        self.is_replaceable.store(is_replaceable, Ordering::Relaxed);
        self.cannot_serve.store(cannot_serve, Ordering::Relaxed);
    }

    /// Returns true if the leader marks its appends. A starved one does not wait for the next update, which is late, too.
    pub(crate) fn is_impaired(&self, health: NodeHealth, lease: &AtomicLease) -> bool {
        self.is_replaceable.load(Ordering::Relaxed)
            && (self.cannot_serve.load(Ordering::Relaxed)
                || health == NodeHealth::Starved && lease.has_expired(Instant::now()))
    }
}

/// A follower's attempts to replace an impaired leader.
#[derive(Debug, Default)]
pub(crate) struct Replacement {
    /// A term, and the earliest time of the next attempt in it. Locked during an attempt: large appends use another
    /// connection, and wait here.
    next_attempt: tokio::sync::Mutex<Option<(u64, Instant)>>,
}

impl Replacement {
    /// Waits until a marked append of this term may be processed. `round_trip` completes with true when enough
    /// other voters for an election have responded; `on_hold` is called if an attempt starts.
    pub(crate) async fn hold(
        &self,
        term: u64,
        follower: NodeHealth,
        timers: RaftTimers,
        round_trip: impl Fn() -> BoxFuture<'static, bool>,
        on_hold: impl FnOnce(),
    ) {
        let mut next_attempt = self.next_attempt.lock().await;
        let start = Instant::now();
        let is_due = next_attempt.is_none_or(|(tried, at)| tried < term || at <= start);
        if follower != NodeHealth::Healthy || !is_due {
            return;
        }
        *next_attempt = Some((term, start + CHECK_HEARTBEATS_COUNT * timers.heartbeat()));
        for _ in 0..ROUND_TRIPS_COUNT {
            if tokio::time::timeout(timers.heartbeat(), round_trip()).await != Ok(true) {
                return;
            }
        }
        *next_attempt = Some((term, start + ATTEMPT_INTERVAL));
        on_hold();
        tokio::time::sleep_until(start + hold_duration(timers)).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const TIMERS: RaftTimers =
        RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 };

    /// Milliseconds for which an append is held back.
    async fn held_ms(replacement: &Replacement, health: NodeHealth, round_trip_ms: u64) -> u128 {
        let start = Instant::now();
        let round_trip =
            || tokio::time::sleep(Duration::from_millis(round_trip_ms)).map(|()| true).boxed();
        replacement.hold(1, health, TIMERS, round_trip, || {}).await;
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_healthy_follower_holds_appends_back_and_only_once_in_a_while() {
        let replacement = Replacement::default();
        assert_eq!(held_ms(&replacement, NodeHealth::Degraded, 1).await, 0);
        assert_eq!(held_ms(&replacement, NodeHealth::Starved, 1).await, 0);
        let hold = || held_ms(&replacement, NodeHealth::Healthy, 1);
        assert_eq!(tokio::join!(hold(), hold()), (900, 900));
        assert_eq!(hold().await, 0);
        tokio::time::sleep(ATTEMPT_INTERVAL).await;
        assert_eq!(hold().await, 900);
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_leader_can_be_replaced_at_once() {
        let (replacement, start) = (Replacement::default(), Instant::now());
        for term in [1, 2, 1] {
            let round_trip = || std::future::ready(true).boxed();
            replacement.hold(term, NodeHealth::Healthy, TIMERS, round_trip, || {}).await;
        }
        assert_eq!(start.elapsed(), 2 * hold_duration(TIMERS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_with_slow_links_to_the_other_voters_keeps_its_leader() {
        let replacement = Replacement::default();
        assert_eq!(held_ms(&replacement, NodeHealth::Healthy, 300).await, 100);
        assert_eq!(held_ms(&replacement, NodeHealth::Healthy, 1).await, 0);
        tokio::time::sleep(TIMERS.heartbeat()).await;
        assert_eq!(held_ms(&replacement, NodeHealth::Healthy, 1).await, 900);
    }
}
