//! Election timer: a follower starts an election as soon as the lease of its leader has expired.
//!
//! openraft's own timer waits for another election timeout after that, although the old leader already rejects
//! writes. It wakes up 50 times per second, so it runs only without a leader, to repeat elections without a
//! winner. Safety does not depend on either timer: a voter rejects candidates until its own lease has expired.
//!
//! A replica on a slow node leaves elections to the other voters. A slow leader delays all writes and soon
//! loses the leadership again, but it is better than none. So after a time without a leader, or once another
//! candidate turns out to lack entries, the replica starts elections like any other. It always votes, and it
//! always accepts a leadership transfer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use scatterhoard_ring::{NodeId, ReplicaId};
use tokio::time::Instant;
use tracing::info;

use super::transfer::is_quorum;
use crate::raft::{Types, Vote};
use crate::replica::RaftReplica;

/// Time without a leader after which a replica on a slow node starts elections, in maximum election timeouts.
/// The other voters have had several attempts by then.
const DEFERRED_TIMEOUTS_COUNT: u32 = 2;

/// Delay of the first candidate after the end of its lease. Other voters may have received the leader's last
/// message slightly later.
const FIRST_CANDIDATE_DELAY: Duration = Duration::from_millis(10);

/// Delay between one candidate and the next. An election in a local network takes less.
const CANDIDATE_SPACING: Duration = Duration::from_millis(40);

impl RaftReplica {
    /// Records that this replica leads, or has received a message from its leader.
    pub(crate) fn record_leader_contact(&self) {
        *self.leader_contact.lock() = Instant::now();
    }

    /// Records that this replica has rejected a candidate because its log is behind.
    pub(crate) fn record_outdated_candidate(&self) {
        self.outdated_candidate.notify_one();
    }

    /// Waits before a marked append is processed, so that another leader can be elected. Only a voter that follows the
    /// sender waits.
    pub(crate) async fn hold_impaired_append(&self, vote: Vote) {
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        if metrics.vote != vote || candidate_delay(&metrics).is_none() {
            return;
        }
        let health = *self.transport.health.lock();
        let on_hold =
            || info!(group = %self.spec.group, "the leader cannot serve, waiting for an election");
        let round_trip = || self.reach_electorate(&metrics);
        let term = vote.leader_id.term;
        let hold = self.replacement.hold(term, health, self.spec.timers, round_trip, on_hold);
        self.stop_token.run_until_cancelled(hold).await;
    }

    /// Sends a request to the other followers that vote. Completes with true when those that have responded could elect
    /// a leader together with this replica.
    fn reach_electorate(&self, metrics: &RaftServerMetrics<Types>) -> BoxFuture<'static, bool> {
        let membership = metrics.membership_config.membership();
        let others = membership.voter_ids();
        let others = others.filter(|&id| id != metrics.id && Some(id) != metrics.current_leader);
        let request = |id| {
            let node = membership.get_node(&id)?.node;
            let response = self.transport.request_membership(node, self.spec.header(id));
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

    /// Starts and defers elections by this replica. Runs until the replica stops.
    pub(crate) async fn control_elections(self: Arc<Self>) {
        let (mut changes, mut slow_nodes) = (self.raft.server_metrics(), self.slow_nodes.clone());
        let lease = Duration::from_millis(self.spec.timers.election_ms_max.into());
        let retry_interval = self.spec.timers.heartbeat();
        let (mut was_leader, mut last_leader) = (false, None);
        // Time when a candidate without all entries was rejected.
        let mut rejected_at = None;
        let mut retry_at = Instant::now();
        loop {
            let (defers, delay) = {
                let metrics = changes.borrow_watched();
                let is_leader = metrics.state == ServerState::Leader;
                if is_leader || was_leader {
                    self.record_leader_contact();
                }
                (was_leader, last_leader) = (is_leader, metrics.current_leader.or(last_leader));
                let slow_nodes = slow_nodes.borrow_and_update();
                (
                    self.defers_elections(&metrics, last_leader, &slow_nodes),
                    candidate_delay(&metrics),
                )
            };
            let (now, contact) = (Instant::now(), *self.leader_contact.lock());
            let is_needed = rejected_at.is_some_and(|at| at > contact);
            let deferred_until = Some(contact + DEFERRED_TIMEOUTS_COUNT * lease)
                .filter(|&until| defers && !is_needed && now < until);
            self.raft.runtime_config().elect(deferred_until.is_none());
            let has_leader = was_leader || delay.is_some() && now < contact + lease;
            self.raft.runtime_config().tick(!has_leader);
            // A candidate that cannot win has used its turn.
            let delay = delay.map(|delay| if is_needed { FIRST_CANDIDATE_DELAY } else { delay });
            let election_at = delay.map(|delay| retry_at.max(contact + lease + delay));
            let wake_at = deferred_until.or(election_at);
            if wake_at.is_some_and(|at| at <= now) {
                // With a pre-vote, so that a leader that others still follow is not disturbed.
                if self.raft.trigger().elect(true).await.is_err() {
                    return;
                }
                retry_at = Instant::now() + retry_interval;
                continue;
            }
            // First at the last tick before that time, when the leader has usually sent another message.
            let wake_at = wake_at.map(|at| {
                let tick = self.ticker.next(retry_interval, at) - retry_interval;
                if tick > now { tick } else { at }
            });
            tokio::select! {
                biased;
                () = self.stop_token.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                changed = slow_nodes.changed() => if changed.is_err() { break },
                () = self.outdated_candidate.notified() => rejected_at = Some(Instant::now()),
                () = tokio::time::sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            }
        }
        self.raft.runtime_config().elect(true);
        self.raft.runtime_config().tick(true);
    }

    /// Returns true if the local node is slow, and a voter on another node can replace the last leader.
    fn defers_elections(
        &self,
        metrics: &RaftServerMetrics<Types>,
        last_leader: Option<ReplicaId>,
        slow_nodes: &BTreeSet<NodeId>,
    ) -> bool {
        let membership = metrics.membership_config.membership();
        let is_healthy = |id| {
            membership
                .get_node(&id)
                .is_some_and(|replica_node| !slow_nodes.contains(&replica_node.node))
        };
        let can_win = |id| id != self.spec.replica && Some(id) != last_leader && is_healthy(id);
        slow_nodes.contains(&self.spec.node) && membership.voter_ids().any(can_win)
    }
}

/// Time that a follower waits after the end of its lease. It differs for each follower, so that they do not compete.
///
/// `None` if the replica is not a voter that follows a leader. In particular, an election in progress must not be
/// interrupted by another one, however slow the network is.
fn candidate_delay(metrics: &RaftServerMetrics<Types>) -> Option<Duration> {
    let leader = metrics.current_leader?;
    let followers = || metrics.membership_config.voter_ids().filter(|&id| id != leader);
    let position = followers().position(|id| id == metrics.id)? as u64;
    // Rotated, so that the leaderships of a failed node do not all go to the same node.
    let rank = position.wrapping_add(leader.number()) % followers().count() as u64;
    Some(FIRST_CANDIDATE_DELAY + CANDIDATE_SPACING * rank as u32)
}
