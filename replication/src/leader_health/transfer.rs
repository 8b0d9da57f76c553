//! Leadership transfers: the choice of the next leader, and the recovery from a failed transfer.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics, ServerState};
use scatterhoard_ring::ReplicaId;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::failpoints::{self, TraceEvent};
use crate::raft::Types;
use crate::replica::RaftReplica;

/// A voter counts as failed if the last message that it has acknowledged is older.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(3);

/// A transfer: to the first replica, or to the second one if the first does not take over in time.
struct Successors {
    term: u64,
    first: ReplicaId,
    second: Option<ReplicaId>,
}

impl RaftReplica {
    /// Transfers the leadership to `target`, or to the voter with the longest log if `target` is none or
    /// another voter is fitter. Lease reads stop at once, for the rest of the term.
    ///
    /// openraft never ends a transfer: this leader rejects writes and sends no heartbeats until another one
    /// is elected. So if the target does not take over in time, another fit voter gets the leadership. A leader that
    /// is becoming the only voter does not transfer.
    #[must_use]
    pub fn transfer_leadership(&self, target: Option<ReplicaId>) -> BoxFuture<'_, ()> {
        Box::pin(self.transfer(target))
    }

    async fn transfer(&self, target: Option<ReplicaId>) {
        let Some(Successors { term, first, second }) = self.successors(target) else { return };
        self.revoke_lease(term);
        // The timeout that openraft has for the request.
        let timeout = Duration::from_millis(self.spec.timers.election_ms_min.into());
        for target in [first].into_iter().chain(second) {
            info!(group = %self.spec.group, %target, "transferring leadership");
            failpoints::emit(|| TraceEvent::TransfersLeadership {
                group: self.spec.incarnation(),
                to: target,
            });
            if self.raft.trigger().transfer_leader(target).await.is_err() {
                return;
            }
            let has_ended = |metrics: &RaftMetrics<Types>| {
                metrics.state != ServerState::Leader || metrics.current_term != term
            };
            if self.raft.wait(Some(timeout)).metrics(has_ended, "transfer").await.is_ok() {
                return;
            }
            warn!(group = %self.spec.group, %target, "leadership transfer timed out");
            self.followers.lock().record_lost_leadership(Instant::now(), target);
        }
    }

    fn successors(&self, preferred: Option<ReplicaId>) -> Option<Successors> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.state != ServerState::Leader {
            return None;
        }
        // The last step of such a change may be queued before the transfer. Then no voter is left who could end it.
        let next_voters = metrics.membership_config.membership().get_joint_config().last()?;
        if next_voters.iter().all(|&id| id == self.spec.replica) {
            return None;
        }
        let unfit = self.unfit_voters(&metrics);
        let matched = |id: &ReplicaId| metrics.replication.as_ref()?.get(id).copied()?;
        let others = || metrics.membership_config.voter_ids().filter(|&id| id != self.spec.replica);
        let first =
            others().max_by_key(|id| (!unfit.contains(id), Some(*id) == preferred, matched(id)))?;
        let second = others().filter(|id| *id != first && !unfit.contains(id)).max_by_key(matched);
        Some(Successors { term: metrics.current_term, first, second })
    }

    /// True while this replica leads, but another one would serve better.
    pub(crate) fn impaired(&self) -> watch::Receiver<bool> {
        self.impaired.subscribe()
    }

    /// Returns true if the other voters that respond are a majority. Otherwise a successor would need the slow link to
    /// this node, too, and its election might time out.
    pub(crate) fn can_others_elect(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let responds = |&id: &ReplicaId| {
            id != self.spec.replica
                && response_age(&metrics, id).is_some_and(|age| age < RESPONSE_AGE_MAX)
        };
        let membership = metrics.membership_config.membership();
        is_quorum(membership.get_joint_config(), &membership.voter_ids().filter(responds).collect())
    }

    /// Returns true if the local node is too slow to lead.
    pub(crate) fn is_on_slow_node(&self) -> bool {
        self.slow_nodes.borrow().contains(&self.spec.node)
    }

    /// The other voters that should not get the leadership from this leader: their node is slow, they are on
    /// probation, or they have not responded recently.
    pub(crate) fn unfit_voters(&self, metrics: &RaftMetrics<Types>) -> BTreeSet<ReplicaId> {
        // Lock order: metrics before followers, as everywhere.
        let (slow_nodes, followers) = (self.slow_nodes.borrow(), self.followers.lock());
        let membership = metrics.membership_config.membership();
        let others = || membership.voter_ids().filter(|&id| id != self.spec.replica);
        let is_slow = |id| {
            membership
                .get_node(&id)
                .is_some_and(|replica_node| slow_nodes.contains(&replica_node.node))
        };
        let age = |id| response_age(metrics, id);
        let mut age_max = self.spec.timers.round_trip_max();
        if *self.impaired.borrow() {
            // This leader processes or receives all responses late, so only the differences between them count.
            age_max += others().filter_map(age).min().unwrap_or_default();
        }
        let is_silent = |id| age(id).is_none_or(|age| age > age_max);
        others()
            .filter(|&id| is_slow(id) || followers.is_on_probation(id) || is_silent(id))
            .collect()
    }
}

/// Returns true if these replicas are a majority of the voters; during a change, of the old and of the new ones.
pub(super) fn is_quorum(
    configurations: &[BTreeSet<ReplicaId>],
    replicas: &BTreeSet<ReplicaId>,
) -> bool {
    configurations.iter().all(|voters| 2 * voters.intersection(replicas).count() > voters.len())
}

/// Time since the last message was sent that a replica has acknowledged.
fn response_age(metrics: &RaftMetrics<Types>, id: ReplicaId) -> Option<Duration> {
    Some(metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?.elapsed())
}
