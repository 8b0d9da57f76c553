//! The next step of a Raft group's leader from its membership towards its placement. The crate `replication` observes the
//! group and executes the step.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Epoch, Placement, ReplicaId};

/// Maximum lag, in entries, of a learner that counts as caught up. It receives them with the next message,
/// and under load a learner is never completely up to date.
const LAG_ENTRIES_MAX: u64 = 64;

/// Time for which a learner that is ready waits for the others. Two voters tolerate no failure, and three do.
const LEARNERS_WAIT_MAX: Duration = Duration::from_secs(5);

/// A Raft group as seen by its leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupView {
    /// The leader.
    pub local_replica: ReplicaId,
    /// The newest membership, committed or not.
    pub voters: BTreeSet<ReplicaId>,
    /// The learners of that membership.
    pub learners: BTreeSet<ReplicaId>,
    /// In a joint configuration: the new voters.
    pub joint: Option<BTreeSet<ReplicaId>>,
    /// True if that membership is committed.
    pub committed: bool,
    /// The epoch of the placement that the membership implements.
    pub epoch: Epoch,
    /// The last index that each replica has acknowledged. A learner is left out until it has its file.
    pub matched: BTreeMap<ReplicaId, u64>,
    /// The end of the leader's log.
    pub last_index: u64,
    /// Other voters that should not lead: slow, silent, or on probation.
    pub unfit: BTreeSet<ReplicaId>,
    /// Those of them that have lagged or lost the leadership. That ends after a time, which grows with each relapse.
    pub on_probation: BTreeSet<ReplicaId>,
    /// Other voters that should not lead only because of their links. They still count for a majority.
    pub poorly_linked: BTreeSet<ReplicaId>,
    /// Other voters that have not answered since this leader got the placement. In an idle group, they still seem caught up.
    pub silent: BTreeSet<ReplicaId>,
    /// Replicas on nodes that are leaving, or are no members any more.
    pub draining: BTreeSet<ReplicaId>,
    /// Learners that are not waited for: their disks fail, or another one has long been ready.
    pub late: BTreeSet<ReplicaId>,
    /// With fewer voters, this replica accepts writes, but a new one would not: the number of replicas has risen since
    /// the partition was recovered.
    pub successor_voters_min: usize,
}

/// The voters that could get the leadership now.
#[derive(Clone, Copy, Debug, Default)]
pub struct Successors {
    /// The best voter that is caught up, responds, and is neither slow nor on probation.
    pub fit: Option<ReplicaId>,
    /// The voter to which the placement requires a transfer as its next step.
    pub planned: Option<ReplicaId>,
}

/// The next reconfiguration step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipStep {
    /// The membership and the leader match the placement.
    Settled,
    /// A change is in progress, or a replica must catch up first.
    Wait,
    /// Add these replicas as learners.
    AddLearners(BTreeSet<ReplicaId>),
    /// Complete an interrupted change: make these replicas the voters.
    FinishChange(BTreeSet<ReplicaId>),
    /// Make exactly these replicas the voters, and remove these learners.
    ReplaceVoters {
        /// The new voters.
        voters: BTreeSet<ReplicaId>,
        /// The learners to remove.
        leaving: BTreeSet<ReplicaId>,
    },
    /// Transfer the leadership.
    TransferLeadership(ReplicaId),
}

impl GroupView {
    /// Returns true if a replica lacks at most a few entries.
    #[must_use]
    pub fn is_caught_up(&self, replica: ReplicaId) -> bool {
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

    /// Marks all learners as late if one has been ready for long. `ready_since` is kept between the calls, and `now`
    /// counts from any fixed time.
    pub fn observe_learners(&mut self, ready_since: &mut Option<Duration>, now: Duration) {
        let is_any_ready = self.learners.iter().any(|&id| self.is_caught_up(id));
        *ready_since = is_any_ready.then(|| ready_since.unwrap_or(now));
        if ready_since.is_some_and(|since| now - since >= LEARNERS_WAIT_MAX) {
            self.late.clone_from(&self.learners);
        }
    }

    /// Returns true if the local replica is the only one, and no change is in progress. The view may be out of date,
    /// but every later change needs a placement with a newer epoch.
    #[must_use]
    pub fn is_sole_as_planned(&self, placement: &Placement) -> bool {
        self.committed
            && self.epoch == placement.epoch
            && placement.replicas.len() == 1
            && self.voters.iter().chain(&self.learners).eq([&self.local_replica])
    }

    /// Checks the conditions that keep the committed entries with a majority, independently of [`next_step`].
    pub fn assert_safe(&self, step: &MembershipStep, placement: &Placement) {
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
    #[must_use]
    pub fn successors(&self, step: &MembershipStep, placement: &Placement) -> Successors {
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

/// Decides the next step towards the placement. A transfer is only proposed: the leader's health decides on it.
///
/// If another replica should lead and can, it gets the leadership first, and then changes the membership: a
/// new replica may need a long time to catch up.
///
/// A voter is removed only in the change that adds its replacements as voters, which have caught up by then.
/// A leader outside the placement first transfers the leadership; the new leader then removes it.
#[must_use]
pub fn next_step(view: &GroupView, placement: &Placement) -> MembershipStep {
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

#[cfg(test)]
mod tests;
