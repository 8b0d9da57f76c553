//! Collects the [`Symptoms`] of a leader from openraft's metrics and the estimators.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, RaftMetrics};
use scatterhoard_ring::ReplicaId;
use tokio::time::Instant;

use super::decision::{Role, Symptoms};
use super::lease_monitor::{LeaseMonitor, LeaseStatus};
use crate::raft::Types;
use crate::replica::RaftReplica;

/// A voter counts as failed if the last message that it has acknowledged is older.
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(3);

impl RaftReplica {
    /// Updates the symptoms. Called after each update of the lease.
    pub(crate) fn observe_symptoms(&self, monitor: &mut LeaseMonitor) {
        let (state, spec) = (self.leader_state(), self.spec());
        let leads = state.leader.is_some_and(|it| it.replica == spec.replica);
        let acked = self.raft().metrics().borrow_watched().last_quorum_acked;
        // A sole voter needs no acknowledgements, so its last one may be old.
        let is_monitored =
            leads && !self.lease.is_term_revoked(state.term) && self.voters_count() > 1;
        let now = Instant::now();
        let lease = match acked {
            _ if is_monitored && !state.ready => {
                monitor.observe_new_leader(now, acked, spec.timers)
            }
            Some(at) if is_monitored => monitor.observe(now, at.elapsed(), spec.timers),
            _ => {
                *monitor = LeaseMonitor::default();
                LeaseStatus::Sufficient
            }
        };
        let role = match (leads, state.ready) {
            (false, _) => Role::Follower,
            (true, false) => Role::NewLeader,
            (true, true) => Role::Leader { can_others_elect: self.can_others_elect() },
        };
        let is_node_unfit = self.health.unfit_nodes.borrow().contains(spec.group, spec.node);
        let stuck_for = if leads { self.observe_applied(now) } else { Duration::ZERO };
        let symptoms = Symptoms { role, lease, is_node_unfit, stuck_for };
        self.health.symptoms.send_if_modified(|before| {
            std::mem::replace(before, symptoms).needs_successor() != symptoms.needs_successor()
        });
    }

    /// Compares the applied indexes of all replicas. Returns the time for which this one has been stuck.
    fn observe_applied(&self, now: Instant) -> Duration {
        let mut applied = self.pressure.applied_indexes();
        applied.insert(self.spec().replica, self.applied_index());
        let mut stuck = self.health.stuck.lock();
        stuck.observe(now, &applied);
        stuck.stuck_for(now, self.spec().replica)
    }

    /// Returns true if the other voters that respond are a majority.
    pub(crate) fn can_others_elect(&self) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let responds = |&id: &ReplicaId| {
            id != self.spec().replica
                && response_age(&metrics, id).is_some_and(|age| age < RESPONSE_AGE_MAX)
        };
        let membership = metrics.membership_config.membership();
        is_quorum(membership.get_joint_config(), &membership.voter_ids().filter(responds).collect())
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
pub(crate) fn response_age(metrics: &RaftMetrics<Types>, id: ReplicaId) -> Option<Duration> {
    Some(metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?.elapsed())
}
