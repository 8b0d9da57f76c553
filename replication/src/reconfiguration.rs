//! Membership changes of a Raft group (learners, joint consensus), one committed step at a time, until it
//! matches the placement.
//!
//! The cluster map has the planned placement; the group's committed membership is the current state. Only the
//! leader takes steps. Each step is conditional on the log id of the membership on which it was decided, and
//! carries the epoch of its placement. A leader ignores a placement that is older than its membership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use scatterhoard_ring::{
    ClusterMap, Epoch, GroupView, MemberState, MembershipStep, NodeId, Placement, ReplicaId,
    next_step,
};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::joint_change::{self, Changes};
use crate::leader_health::{Action, LeaderHistory, Symptoms, response_age};
use crate::raft::{LogId, ReplicaNode, epoch_of};
use crate::replica::RaftReplica;

/// Interval between checks while a step is pending.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Interval between checks while the membership matches the placement.
const CHECK_INTERVAL_SETTLED: Duration = Duration::from_millis(500);

/// Time for which a request waits for a file. The next request continues to wait.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// A voter without a later answer counts as silent, however old the placement is.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Runs the reconfiguration while this replica leads. Returns when the replica stops.
pub(crate) async fn run_reconfiguration(
    group: Arc<RaftReplica>,
    mut maps: watch::Receiver<Option<Arc<ClusterMap>>>,
) {
    let (mut leadership, mut symptoms) = (group.leadership(), group.health.symptoms());
    let mut history = LeaderHistory::default();
    let started_at = Instant::now();
    let (mut ready_since, mut placed) = (None, (None, started_at));
    loop {
        let mut pause =
            if group.is_bootstrapping() { CHECK_INTERVAL } else { CHECK_INTERVAL_SETTLED };
        let is_stuck = symptoms.borrow_and_update().is_stuck();
        let map = maps.borrow_and_update().clone();
        let placement = map.as_ref().and_then(|map| own_placement(&group, map)).cloned();
        let epoch = placement.as_ref().map(|it| it.epoch);
        if placed.0 != epoch {
            placed = (epoch, Instant::now());
        }
        history.observe(&group, placement.as_ref());
        if is_stuck {
            history.replace_stuck_leader(&group).await;
        } else if let Some((map, placement)) = map.zip(placement)
            && leadership.borrow_and_update().ready
            && !group.is_bootstrapping()
            && let Some((mut view, guard)) = observe_group(&group, &map, placed.1)
        {
            view.observe_learners(&mut ready_since, started_at.elapsed());
            let step = next_step(&view, &placement);
            let step = match history.next_action(&group, view.successors(&step, &placement)) {
                Action::Transfer(successor) => MembershipStep::TransferLeadership(successor),
                Action::PostponeTransfer => MembershipStep::Wait,
                Action::Keep
                | Action::AskFollowers
                | Action::Elect { .. }
                | Action::DeferElections { .. } => step,
            };
            view.assert_safe(&step, &placement);
            if step != MembershipStep::Settled {
                pause = CHECK_INTERVAL;
            } else if view.is_sole_as_planned(&placement) {
                group.begin_sole();
            }
            let is_transfer = matches!(step, MembershipStep::TransferLeadership(_));
            let executed = tokio::select! {
                biased;
                executed = execute_step(&group, &placement, step, guard) => executed,
                // A membership change can take long then. The next leader completes it.
                () = wait_until_successor_needed(&mut symptoms), if !is_transfer => continue,
            };
            if !executed {
                pause = CHECK_INTERVAL_SETTLED;
            }
        }
        tokio::select! {
            biased;
            () = group.stop_token().cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
            changed = symptoms.changed() => if changed.is_err() { return },
            () = group.ticker.tick(pause) => {}
        }
    }
}

fn own_placement<'m>(group: &RaftReplica, map: &'m ClusterMap) -> Option<&'m Placement> {
    let spec = group.spec();
    map.placement(spec.group).filter(|_| map.generation(spec.group) == Some(spec.generation))
}

/// Waits until this leader begins to need a successor. It may have needed one before.
async fn wait_until_successor_needed(symptoms: &mut watch::Receiver<Symptoms>) {
    while symptoms.changed().await.is_ok() {
        if symptoms.borrow_and_update().needs_successor() {
            return;
        }
    }
    std::future::pending().await
}

fn observe_group(
    group: &RaftReplica,
    map: &ClusterMap,
    placed_at: Instant,
) -> Option<(GroupView, Option<LogId>)> {
    let metrics = group.raft().metrics();
    let metrics = metrics.borrow_watched();
    let effective = &metrics.membership_config;
    let membership = effective.membership();
    let matched = metrics.replication.as_ref()?.iter();
    let is_active = |node| map.members.get(node).is_some_and(|it| it.state == MemberState::Active);
    let draining = membership.nodes().filter(|(_, it)| !is_active(&it.node));
    let has_recovered =
        map.recovering_replica(group.spec().group).is_some() && !group.lacks_voters();
    let mut view = GroupView {
        local_replica: group.spec().replica,
        voters: membership.voter_ids().collect(),
        learners: membership.non_write_voter_ids().collect(),
        joint: membership.get_joint_config().get(1..).and_then(|later| later.last().cloned()),
        committed: effective.log_id() == metrics.committed_membership_config.log_id(),
        epoch: epoch_of(membership),
        matched: matched.filter_map(|(&id, at)| Some((id, at.as_ref()?.index))).collect(),
        last_index: metrics.last_log_index.unwrap_or(0),
        unfit: BTreeSet::new(),
        on_probation: BTreeSet::new(),
        poorly_linked: BTreeSet::new(),
        silent: BTreeSet::new(),
        draining: draining.map(|(&id, _)| id).collect(),
        late: membership
            .non_write_voter_ids()
            .filter(|&id| group.durability.has_failed(id))
            .collect(),
        successor_voters_min: if has_recovered { map.voters_after_recovery_count() } else { 0 },
    };
    view.matched.retain(|id, _| view.voters.contains(id) || group.durability.may_vote(*id));
    let others = view.voters.iter().filter(|&&voter| voter != view.local_replica);
    let age_max = placed_at.elapsed().min(SILENCE_MAX);
    let is_silent = |&id: &ReplicaId| response_age(&metrics, id).is_none_or(|age| age > age_max);
    view.silent = others.clone().copied().filter(is_silent).collect();
    let caught_up = others.map(|&voter| (voter, view.is_caught_up(voter))).collect();
    group.health.followers().observe(Instant::now(), &caught_up);
    view.unfit = group.unhealthy_voters(&metrics);
    let is_on_probation = |&id: &ReplicaId| group.health.followers().is_on_probation(id);
    view.on_probation = view.unfit.iter().copied().filter(is_on_probation).collect();
    view.poorly_linked = &group.unfit_voters(&metrics) - &view.unfit;
    Some((view, *effective.log_id()))
}

/// Executes a step. Returns true if it succeeded.
async fn execute_step(
    group: &RaftReplica,
    placement: &Placement,
    step: MembershipStep,
    guard: Option<LogId>,
) -> bool {
    let nodes_of = |ids: &BTreeSet<ReplicaId>| -> BTreeMap<ReplicaId, ReplicaNode> {
        let node_of = |id: ReplicaId| {
            if id == group.spec().replica {
                return Some(group.spec().node);
            }
            placement.replicas.iter().find(|it| it.id == id).map(|it| it.node)
        };
        let replica_node = |node: NodeId| ReplicaNode { node, epoch: placement.epoch };
        ids.iter().filter_map(|&id| Some((id, replica_node(node_of(id)?)))).collect()
    };
    match step {
        MembershipStep::Settled | MembershipStep::Wait => {}
        MembershipStep::FinishChange(voters) => {
            return change_membership(group, Changes::ReplaceAllVoters(voters), guard).await;
        }
        MembershipStep::AddLearners(new_replicas) => {
            return change_membership(group, Changes::AddNodes(nodes_of(&new_replicas)), guard)
                .await;
        }
        MembershipStep::ReplaceVoters { voters, leaving } => {
            // Removed voters keep their entry until the change is complete; openraft then deletes it.
            // Only the leader's entry gets the epoch: openraft restarts the replication to a follower whose entry changes.
            let changes = vec![
                Changes::SetNodes(nodes_of(&[group.spec().replica].into())),
                Changes::ReplaceAllVoters(voters),
                Changes::RemoveNodes(leaving),
            ];
            return change_membership(group, Changes::Batch(changes), guard).await;
        }
        MembershipStep::TransferLeadership(successor) => {
            group.transfer_leadership(Some(successor)).await
        }
    }
    true
}

async fn change_membership(group: &RaftReplica, changes: Changes, guard: Option<LogId>) -> bool {
    let spec = group.spec();
    group.end_sole();
    group.expect_second_voter(guard);
    match joint_change::commit(group.raft(), changes, guard).await {
        Ok(response) => {
            let voters = response.membership.map(|it| it.voter_ids().collect::<Vec<_>>());
            info!(group = %spec.group, ?voters, "membership changed");
            true
        }
        // The outcome is unknown; the next check reads the actual membership.
        Err(error) => {
            warn!(group = %spec.group, %error, "membership change failed");
            false
        }
    }
}

/// A committed membership, used as proof that a replica no longer belongs to the Raft group.
///
/// The membership must implement the placement that omits the replica, or a later one: in an older
/// membership, the replica may not have been added yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedMembership {
    /// The epoch of the placement that the membership implements.
    pub epoch: Epoch,
    /// Number of voters.
    pub voters_count: usize,
    /// Voters and learners.
    pub replicas: BTreeSet<ReplicaId>,
}

impl CommittedMembership {
    /// Returns true if a replica that is not in the placement of `epoch` may be dropped.
    #[must_use]
    pub fn proves_removed(&self, replica: ReplicaId, epoch: Epoch) -> bool {
        self.epoch >= epoch && !self.replicas.contains(&replica)
    }
}

/// As [`committed_membership`], when the replica's file has it and this entry. `None` if that takes long.
pub(crate) async fn saved_membership(
    group: &RaftReplica,
    entry: Option<LogId>,
) -> Option<CommittedMembership> {
    let membership = committed_membership(group);
    let logged = *group.raft().metrics().borrow_watched().committed_membership_config.log_id();
    let synced = tokio::time::timeout(SYNC_TIMEOUT, group.durability.sync(entry.max(logged)));
    group.stop_token().run_until_cancelled(synced).await?.ok()?;
    group.durability.report().synced.map(|_| membership)
}

/// The committed membership of the Raft group, as known to this replica.
pub(crate) fn committed_membership(group: &RaftReplica) -> CommittedMembership {
    let members = group.members();
    let voters_count = members.voters.len();
    CommittedMembership {
        epoch: members.epoch,
        voters_count,
        replicas: members.nodes.into_keys().collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_membership_proves_a_removal_only_from_its_epoch_on() {
        let epoch = |index| Epoch { index, ..Epoch::default() };
        let membership = CommittedMembership {
            epoch: epoch(5),
            voters_count: 3,
            replicas: [1, 2, 3].map(ReplicaId::new).into(),
        };
        assert!(membership.proves_removed(ReplicaId::new(4), epoch(5)));
        assert!(
            !membership.proves_removed(ReplicaId::new(4), epoch(6)),
            "the replica may not have been added yet"
        );
        assert!(!membership.proves_removed(ReplicaId::new(2), epoch(5)));
    }
}
