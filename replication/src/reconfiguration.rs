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
use scatterhoard_ring::{ClusterMap, Epoch, MemberState, NodeId, Placement, ReplicaId};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use crate::joint_change::{self, Changes};
use crate::leader_health::{Action, LeaderHistory, Successors, Symptoms, response_age};
use crate::raft::{LogId, ReplicaNode, epoch_of};
use crate::replica::RaftReplica;

/// Interval between checks while a step is pending.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Interval between checks while the membership matches the placement.
const CHECK_INTERVAL_SETTLED: Duration = Duration::from_millis(500);

/// Time for which a request waits for a file. The next request continues to wait.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum lag, in entries, of a learner that counts as caught up. It receives them with the next message,
/// and under load a learner is never completely up to date.
const LAG_ENTRIES_MAX: u64 = 64;

/// Time for which a learner that is ready waits for the others. Two voters tolerate no failure, and three do.
const LEARNERS_WAIT_MAX: Duration = Duration::from_secs(5);

/// A voter without a later answer counts as silent, however old the placement is.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// A Raft group as seen by its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
struct GroupView {
    local_replica: ReplicaId,
    /// The newest membership, committed or not.
    voters: BTreeSet<ReplicaId>,
    learners: BTreeSet<ReplicaId>,
    /// In a joint configuration: the new voters.
    joint: Option<BTreeSet<ReplicaId>>,
    committed: bool,
    /// The epoch of the placement that the membership implements.
    epoch: Epoch,
    /// The last index that each replica has acknowledged. A learner is left out until it has its file.
    matched: BTreeMap<ReplicaId, u64>,
    last_index: u64,
    /// Other voters that should not lead: slow, silent, or on probation.
    unfit: BTreeSet<ReplicaId>,
    /// Those of them that have lagged or lost the leadership. That ends after a time, which grows with each relapse.
    on_probation: BTreeSet<ReplicaId>,
    /// Other voters that should not lead only because of their links. They still count for a majority.
    poorly_linked: BTreeSet<ReplicaId>,
    /// Other voters that have not answered since this leader got the placement. In an idle group, they still seem caught up.
    silent: BTreeSet<ReplicaId>,
    /// Replicas on nodes that are leaving, or are no members any more.
    draining: BTreeSet<ReplicaId>,
    /// Learners that are not waited for: their disks fail, or another one has long been ready.
    late: BTreeSet<ReplicaId>,
    /// With fewer voters, this replica accepts writes, but a new one would not: the number of replicas has risen since
    /// the partition was recovered.
    successor_voters_min: usize,
}

/// The next reconfiguration step.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipStep {
    /// The membership and the leader match the placement.
    Settled,
    /// A change is in progress, or a replica must catch up first.
    Wait,
    /// Add these replicas as learners.
    AddLearners(BTreeSet<ReplicaId>),
    /// Complete an interrupted change: make these replicas the voters.
    FinishChange(BTreeSet<ReplicaId>),
    /// Make exactly these replicas the voters, and remove these learners.
    ReplaceVoters { voters: BTreeSet<ReplicaId>, leaving: BTreeSet<ReplicaId> },
    /// Transfer the leadership.
    TransferLeadership(ReplicaId),
}

impl GroupView {
    fn is_caught_up(&self, replica: ReplicaId) -> bool {
        replica == self.local_replica
            || self.matched.get(&replica).is_some_and(|&at| at + LAG_ENTRIES_MAX >= self.last_index)
    }

    /// A has just died, and B leaves. A change to A and C could be neither committed nor undone.
    fn is_majority_caught_up(&self, voters: &BTreeSet<ReplicaId>) -> bool {
        let answers = |id| *voters == self.voters || !self.silent.contains(&id);
        voters.iter().filter(|&&id| self.is_caught_up(id) && answers(id)).count() > voters.len() / 2
    }

    /// Returns true if these voters would need an unfit one for their majority, although a fit voter could stay.
    /// A placement is that small for a moment when the target of a move is removed from the cluster.
    fn drops_needed_voter(&self, voters: &BTreeSet<ReplicaId>) -> bool {
        let is_fit = |id: &&ReplicaId| !self.unfit.contains(id) && self.is_caught_up(**id);
        voters.iter().filter(is_fit).count() <= voters.len() / 2
            && self.voters.difference(voters).filter(is_fit).any(|id| !self.draining.contains(id))
    }

    /// The step for learners of which some are not ready. Those that are ready fill the gaps among the voters, or replace
    /// unresponsive ones, if the others are late.
    fn promote_ready(&self, target: &BTreeSet<ReplicaId>) -> MembershipStep {
        let (ready, others): (BTreeSet<_>, BTreeSet<_>) =
            target.difference(&self.voters).partition(|&&id| self.is_caught_up(id));
        let mut voters = &self.voters | &ready;
        let is_gone = |id: &&ReplicaId| self.unfit.contains(id) || !self.is_caught_up(**id);
        for id in self.voters.difference(target).filter(is_gone) {
            if voters.len() > target.len() {
                voters.remove(id);
            }
        }
        let helps = !ready.is_empty()
            && others.is_subset(&self.late)
            && voters.len() <= target.len()
            && self.is_majority_caught_up(&voters);
        match helps {
            true => MembershipStep::ReplaceVoters { voters, leaving: BTreeSet::new() },
            false => MembershipStep::Wait,
        }
    }

    /// Marks all learners as late if one has been ready for long. `ready_since` is kept between the calls.
    fn observe_learners(&mut self, ready_since: &mut Option<Instant>, now: Instant) {
        let is_any_ready = self.learners.iter().any(|&id| self.is_caught_up(id));
        *ready_since = is_any_ready.then(|| ready_since.unwrap_or(now));
        if ready_since.is_some_and(|since| now - since >= LEARNERS_WAIT_MAX) {
            self.late.clone_from(&self.learners);
        }
    }

    /// Returns true if the local replica is the only one, and no change is in progress. The view may be out of date,
    /// but every later change needs a placement with a newer epoch.
    fn is_sole_as_planned(&self, placement: &Placement) -> bool {
        self.committed
            && self.epoch == placement.epoch
            && placement.replicas.len() == 1
            && self.voters.iter().chain(&self.learners).eq([&self.local_replica])
    }

    /// Checks the conditions that keep the committed entries with a majority, independently of [`next_step`].
    fn assert_safe(&self, step: &MembershipStep, placement: &Placement) {
        match step {
            MembershipStep::Settled | MembershipStep::Wait => return,
            MembershipStep::TransferLeadership(to) => {
                assert!(
                    *to != self.local_replica && self.voters.contains(to),
                    "a successor is another voter"
                );
                return;
            }
            MembershipStep::AddLearners(new) => {
                assert!(
                    new.is_disjoint(&self.voters) && new.is_disjoint(&self.learners),
                    "a learner is new"
                );
            }
            MembershipStep::FinishChange(voters) => assert_eq!(self.joint.as_ref(), Some(voters)),
            MembershipStep::ReplaceVoters { voters, leaving } => {
                let is_ready =
                    |id: &ReplicaId| self.learners.contains(id) && self.is_caught_up(*id);
                let mut new =
                    voters.difference(&self.voters).filter(|&&id| id != self.local_replica);
                assert!(new.all(is_ready), "a new voter has caught up as a learner");
                assert!(self.joint.is_none(), "a joint configuration is finished first");
                assert!(leaving.is_disjoint(voters), "no voter is removed as a learner");
            }
        }
        assert!(self.committed, "the membership changes one committed step at a time");
        assert!(placement.epoch >= self.epoch, "no change follows an outdated placement");
    }

    fn can_lead(&self, replica: ReplicaId) -> bool {
        replica != self.local_replica
            && self.voters.contains(&replica)
            && self.is_caught_up(replica)
            && !self.unfit.contains(&replica)
            && !self.poorly_linked.contains(&replica)
    }

    /// The voters that could get the leadership, if this is the next step. The fit one is the planned leader if it can
    /// lead, or else another voter, preferably of the placement.
    fn successors(&self, step: &MembershipStep, placement: &Placement) -> Successors {
        let is_planned = |id| placement.replicas.iter().any(|replica| replica.id == id);
        // Such a voter would return the leadership at once, and so never be removed.
        let is_removed = |id| matches!(step, MembershipStep::ReplaceVoters { voters, .. } if !voters.contains(&id));
        let able = self.voters.iter().copied().filter(|&id| self.can_lead(id) && !is_removed(id));
        let fit = able.max_by_key(|&id| {
            (Some(id) == placement.leader, is_planned(id), self.matched.get(&id).copied())
        });
        let planned =
            if let MembershipStep::TransferLeadership(to) = *step { Some(to) } else { None };
        Successors { fit, planned }
    }
}

/// Decides the next step towards the placement. A transfer is only proposed: [`crate::leader_health`] decides on it.
///
/// If another replica should lead and can, it gets the leadership first, and then changes the membership: a
/// new replica may need a long time to catch up.
///
/// A voter is removed only in the change that adds its replacements as voters, which have caught up by then.
/// A leader outside the placement first transfers the leadership; the new leader then removes it.
fn next_step(view: &GroupView, placement: &Placement) -> MembershipStep {
    let target: BTreeSet<_> = placement.replicas.iter().map(|replica| replica.id).collect();
    if placement.epoch < view.epoch || target.is_empty() {
        return MembershipStep::Settled;
    }
    if !view.committed {
        return MembershipStep::Wait;
    }
    if let Some(voters) = &view.joint {
        // The previous leader was lost during a change. Complete that change first, to its original voters:
        // only those are known to have caught up.
        return MembershipStep::FinishChange(voters.clone());
    }
    let planned = placement.leader.filter(|leader| target.contains(leader));
    let planned = planned.filter(|_| view.voters.len() >= view.successor_voters_min);
    if let Some(successor) = planned.filter(|&leader| view.can_lead(leader)) {
        if view.epoch == placement.epoch {
            return MembershipStep::TransferLeadership(successor);
        }
        // Record the epoch first. Otherwise, a successor with an older cluster map could return the
        // leadership.
        let (voters, leaving) = (view.voters.clone(), BTreeSet::new());
        return MembershipStep::ReplaceVoters { voters, leaving };
    }
    let missing: BTreeSet<_> =
        target.difference(&view.voters).filter(|id| !view.learners.contains(id)).copied().collect();
    if !missing.is_empty() {
        return MembershipStep::AddLearners(missing);
    }
    let new_voters = target.difference(&view.voters).copied().collect::<Vec<_>>();
    if !new_voters.iter().all(|&replica| view.is_caught_up(replica)) {
        return view.promote_ready(&target);
    }
    let mut voters = target.clone();
    voters.insert(view.local_replica);
    let recorded = view.epoch == placement.epoch && view.learners.is_empty();
    if view.voters != voters || (!recorded && target.contains(&view.local_replica)) {
        let leaving = view.learners.difference(&voters).copied().collect();
        let safe = view.is_majority_caught_up(&voters) && !view.drops_needed_voter(&voters);
        return if safe {
            MembershipStep::ReplaceVoters { voters, leaving }
        } else {
            MembershipStep::Wait
        };
    }
    if target.contains(&view.local_replica) {
        let leads_as_planned = placement.leader.is_none_or(|leader| leader == view.local_replica);
        return if leads_as_planned { MembershipStep::Settled } else { MembershipStep::Wait };
    }
    // A leader outside the placement does not wait for a fit successor, because it blocks the membership
    // change. It only waits for the end of a probation, since each failed attempt interrupts the service; and not
    // even for that if its node is leaving, and may have little time.
    let is_leaving = view.draining.contains(&view.local_replica);
    let may_try = |id: &ReplicaId| is_leaving || !view.on_probation.contains(id);
    let rank = |id: &ReplicaId| {
        let is_fit = !view.unfit.contains(id) && !view.poorly_linked.contains(id);
        (is_fit, Some(*id) == placement.leader, view.matched.get(id).copied())
    };
    match target.iter().copied().filter(may_try).max_by_key(rank) {
        Some(successor) if view.is_caught_up(successor) => {
            MembershipStep::TransferLeadership(successor)
        }
        _ => MembershipStep::Wait,
    }
}

/// Runs the reconfiguration while this replica leads. Returns when the replica stops.
pub(crate) async fn run_reconfiguration(
    group: Arc<RaftReplica>,
    mut maps: watch::Receiver<Option<Arc<ClusterMap>>>,
) {
    let (mut leadership, mut symptoms) = (group.leadership(), group.health.symptoms());
    let mut history = LeaderHistory::default();
    let (mut ready_since, mut placed) = (None, (None, Instant::now()));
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
            view.observe_learners(&mut ready_since, Instant::now());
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
mod tests;
