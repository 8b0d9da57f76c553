//! Marked appends: failover from a leader that cannot renew its lease, because its node lacks CPU time or its link loses
//! packets.
//!
//! Its late messages still prevent an election. A leadership transfer takes it seconds, because each of the steps waits
//! for a turn of its event loop or for a retransmission. So it only marks its appends, and healthy followers that reach
//! each other quickly hold them back until they have elected another leader. That is as safe as any delay in the network.
//! If all nodes or links are slow, the leader stays. If all links lose packets, the followers may still replace it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tokio::time::Instant;
use tracing::info;

use super::decision::{Action, Leader, Observations, Symptoms, decide};
use super::elections::candidate_rank;
use super::slow_node::NodeHealth;
use super::symptoms::is_quorum;
use crate::RaftTimers;
use crate::lease::AtomicLease;
use crate::raft::{Types, Vote};
use crate::replica::RaftReplica;

/// Time for which appends are held back, in maximum election timeouts: one for the follower's lease to end, and one
/// for the elections.
const HOLD_TIMEOUTS_COUNT: u32 = 2;

/// Minimum time between two attempts in one term. If no other replica can be elected, a leader without a lease is
/// better than none.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);

/// Minimum time between two checks of the links to the other voters, in heartbeat intervals. A failed check delays the
/// leader's appends. But an election needs followers that hold them back at the same time, so the next one must be soon.
const CHECK_HEARTBEATS_COUNT: u32 = 2;

/// Number of successive round trips in a check. A single one often succeeds on a link that loses packets.
const ROUND_TRIPS_COUNT: usize = 3;

/// Time for which a follower holds appends back.
pub(super) fn hold_duration(timers: RaftTimers) -> Duration {
    HOLD_TIMEOUTS_COUNT * Duration::from_millis(timers.election_ms_max.into())
}

/// Returns true if a leader marks the append that it sends now. It does not wait for a transfer, which may never start.
pub(crate) fn marks_appends(
    symptoms: Symptoms,
    event_loop: NodeHealth,
    lease: &AtomicLease,
) -> bool {
    let has_lease_expired = lease.has_expired(Instant::now());
    let leader = Leader { symptoms, event_loop, has_lease_expired, ..Leader::default() };
    decide(Observations::Leader(leader)) == Action::AskFollowers
}

impl RaftReplica {
    /// Waits before a marked append is processed, so that another leader can be elected. Only a voter that follows the
    /// sender waits.
    pub(crate) async fn hold_marked_append(&self, vote: Vote) {
        let metrics = self.raft().server_metrics().borrow_watched().clone();
        if metrics.vote != vote || candidate_rank(&metrics).is_none() {
            return;
        }
        let health = *self.transport.health.lock();
        let on_hold = || info!(group = %self.spec().group, "the leader cannot serve, waiting for an election");
        let round_trip = || self.reach_electorate(&metrics);
        let term = vote.leader_id.term;
        let hold = self.health.hold.hold(term, health, self.spec().timers, round_trip, on_hold);
        self.stop_token().run_until_cancelled(hold).await;
    }

    /// Sends a request to the other followers that vote. Completes with true when those that have responded could elect
    /// a leader together with this replica.
    fn reach_electorate(&self, metrics: &RaftServerMetrics<Types>) -> BoxFuture<'static, bool> {
        let membership = metrics.membership_config.membership();
        let others = membership.voter_ids();
        let others = others.filter(|&id| id != metrics.id && Some(id) != metrics.current_leader);
        let request = |id| {
            let node = membership.get_node(&id)?.node;
            let response = self.transport.request_membership(node, self.spec().header(id));
            Some(response.map(move |response| response.ok().map(|_| id)))
        };
        let mut responses: FuturesUnordered<_> = others.filter_map(request).collect();
        let configurations = membership.get_joint_config().clone();
        let mut reached = BTreeSet::from([metrics.id]);
        Box::pin(async move {
            while !is_quorum(&configurations, &reached) {
                let Some(response) = responses.next().await else { return false };
                reached.extend(response);
            }
            true
        })
    }
}

/// A follower's attempts to replace a leader that marks its appends.
#[derive(Debug, Default)]
pub(super) struct AppendHold {
    /// A term, and the earliest time of the next attempt in it. Locked during an attempt: large appends use another
    /// connection, and wait here.
    next_attempt: tokio::sync::Mutex<Option<(u64, Instant)>>,
}

impl AppendHold {
    /// Waits until a marked append of this term may be processed. `round_trip` completes with true when enough
    /// other voters for an election have responded; `on_hold` is called if an attempt starts.
    async fn hold(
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
    use super::*;

    const TIMERS: RaftTimers =
        RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 };

    /// Milliseconds for which an append is held back.
    async fn held_ms(attempts: &AppendHold, health: NodeHealth, round_trip_ms: u64) -> u128 {
        let start = Instant::now();
        let round_trip =
            || tokio::time::sleep(Duration::from_millis(round_trip_ms)).map(|()| true).boxed();
        attempts.hold(1, health, TIMERS, round_trip, || {}).await;
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_healthy_follower_holds_appends_back_and_only_once_in_a_while() {
        let attempts = AppendHold::default();
        assert_eq!(held_ms(&attempts, NodeHealth::Degraded, 1).await, 0);
        assert_eq!(held_ms(&attempts, NodeHealth::Starved, 1).await, 0);
        let hold = || held_ms(&attempts, NodeHealth::Healthy, 1);
        assert_eq!(tokio::join!(hold(), hold()), (900, 900));
        assert_eq!(hold().await, 0);
        tokio::time::sleep(ATTEMPT_INTERVAL).await;
        assert_eq!(hold().await, 900);
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_leader_can_be_replaced_at_once() {
        let (attempts, start) = (AppendHold::default(), Instant::now());
        for term in [1, 2, 1] {
            let round_trip = || std::future::ready(true).boxed();
            attempts.hold(term, NodeHealth::Healthy, TIMERS, round_trip, || {}).await;
        }
        assert_eq!(start.elapsed(), 2 * hold_duration(TIMERS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_with_slow_links_to_the_other_voters_keeps_its_leader() {
        let attempts = AppendHold::default();
        assert_eq!(held_ms(&attempts, NodeHealth::Healthy, 300).await, 100);
        assert_eq!(held_ms(&attempts, NodeHealth::Healthy, 1).await, 0);
        tokio::time::sleep(TIMERS.heartbeat()).await;
        assert_eq!(held_ms(&attempts, NodeHealth::Healthy, 1).await, 900);
    }
}
