//! Election timer: a follower starts an election as soon as the lease of its leader has expired.
//!
//! openraft's own timer waits for another election timeout after that, although the old leader already rejects
//! writes. So it only repeats elections without a winner, and ends a failed transfer.
//! Safety does not depend on either timer: a voter rejects candidates until its own lease has expired.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;
use scatterhoard_ring::{NodeId, ReplicaId};
use tokio::time::Instant;

use super::decision::{Action, Observations, Silence, decide};
use crate::raft::Types;
use crate::replica::RaftReplica;

impl RaftReplica {
    /// Records that this replica leads, or has received a message from its leader.
    pub(crate) fn record_leader_contact(&self) {
        *self.health.leader_contact.lock() = Instant::now();
    }

    pub(crate) fn time_without_leader(&self) -> Duration {
        self.health.leader_contact.lock().elapsed()
    }

    /// Records that this replica has rejected a candidate because its log is behind.
    pub(crate) fn record_outdated_candidate(&self) {
        self.health.outdated_candidate.notify_one();
    }

    /// Starts and defers elections by this replica. Runs until the replica stops.
    pub(crate) async fn control_elections(self: Arc<Self>) {
        let (mut changes, mut unfit_nodes) = (self.role.clone(), self.health.unfit_nodes.clone());
        let lease = Duration::from_millis(self.spec().timers.election_ms_max.into());
        let retry_interval = self.spec().timers.heartbeat();
        let (mut was_leader, mut last_leader) = (false, None);
        // Time when a candidate without all entries was rejected.
        let mut rejected_at = None;
        let mut retry_at = Instant::now();
        loop {
            let (silence, now, contact) = {
                let metrics = changes.borrow();
                let is_leader = metrics.state == ServerState::Leader;
                if is_leader || was_leader {
                    self.record_leader_contact();
                }
                (was_leader, last_leader) = (is_leader, metrics.current_leader.or(last_leader));
                let unfit = unfit_nodes.borrow_and_update();
                let is_unfit = |node| unfit.contains(self.spec().group, node);
                let (now, contact) = (Instant::now(), *self.health.leader_contact.lock());
                let silence = Silence {
                    duration: now.saturating_duration_since(contact),
                    election_timeout: lease,
                    rank: candidate_rank(&metrics),
                    // A leader defers nothing: only its election ends a transfer whose result does not reach it.
                    is_node_unfit: !is_leader && is_unfit(self.spec().node),
                    has_healthy_candidate: has_healthy_candidate(&metrics, last_leader, is_unfit),
                    has_outdated_candidate: rejected_at.is_some_and(|at| at > contact),
                };
                (silence, now, contact)
            };
            let (may_elect, wake_at) = schedule(silence, contact, retry_at);
            // Each call of `elect` wakes the core.
            if self.raft().runtime_config().is_elect_enabled() != may_elect {
                self.raft().runtime_config().elect(may_elect);
            }
            if wake_at.is_some_and(|at| at <= now) {
                // With a pre-vote, so that a leader that others still follow is not disturbed.
                if self.raft().trigger().elect(true).await.is_err() {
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
                () = self.stop_token().cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                changed = unfit_nodes.changed() => if changed.is_err() { break },
                () = self.health.outdated_candidate.notified() => rejected_at = Some(Instant::now()),
                () = tokio::time::sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            }
        }
        self.raft().runtime_config().elect(true);
    }
}

/// Returns true if openraft may start elections, and the time of the next action. `contact` is the start of the silence.
fn schedule(silence: Silence, contact: Instant, retry_at: Instant) -> (bool, Option<Instant>) {
    match decide(Observations::Silence(silence)) {
        Action::Elect { after } => (true, Some(retry_at.max(contact + after))),
        Action::DeferElections { until } => (false, Some(contact + until)),
        Action::Keep | Action::Transfer(_) | Action::PostponeTransfer | Action::AskFollowers => {
            (true, None)
        }
    }
}

/// Returns true if another voter, on a fit node, can replace the last leader.
fn has_healthy_candidate(
    metrics: &RaftServerMetrics<Types>,
    last_leader: Option<ReplicaId>,
    is_unfit: impl Fn(NodeId) -> bool,
) -> bool {
    let membership = metrics.membership_config.membership();
    let is_healthy = |id| membership.get_node(&id).is_some_and(|it| !is_unfit(it.node));
    membership.voter_ids().any(|id| id != metrics.id && Some(id) != last_leader && is_healthy(id))
}

/// Position of this replica among the candidates. It differs for each follower, so that they do not compete. `None` if
/// the replica is not a voter that follows a leader.
pub(super) fn candidate_rank(metrics: &RaftServerMetrics<Types>) -> Option<u32> {
    let leader = metrics.current_leader?;
    let followers = || metrics.membership_config.voter_ids().filter(|&id| id != leader);
    let position = followers().position(|id| id == metrics.id)? as u64;
    // Rotated, so that the leaderships of a failed node do not all go to the same node.
    Some((position.wrapping_add(leader.number()) % followers().count() as u64) as u32)
}
