//! The part of the cluster map that recoveries need, from cluster version 4 on.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::change::check_current;
use crate::{
    ChangeError, ClusterMap, Epoch, Feature, Generation, GroupId, InvariantError, LeaderReport,
    MemberState, NodeId, PartitionId, RemovedMember, Replica,
};

/// Each restart adds a former replica while its partition is down. With more, its voters count as unknown.
const FORMER_COUNT_MAX: usize = 32;

/// Most silent members never return, so only the latest are remembered. An earlier one exits when it returns.
const SILENT_COUNT_MAX: usize = 64;

/// The behaviour of a partition that has lost its majority for good, while an absent node may have its last writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LostMajority {
    /// It waits for that node, or for an operator.
    #[default]
    Wait,
    /// It continues without these writes, except in the mode `always`.
    Continue,
}

impl LostMajority {
    /// The name in flags and settings.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Continue => "continue",
        }
    }
}

/// The records. All are empty in earlier cluster versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRecords {
    /// The setting.
    pub lost_majority: LostMajority,
    /// See [`ClusterMap::holds_writes`].
    pub held: BTreeSet<PartitionId>,
    /// A partition without an entry may have any voters, also a single one.
    pub(crate) voters: BTreeMap<PartitionId, PossibleVoters>,
    /// No placement after this epoch was lost with a controller.
    complete_since: Epoch,
    /// The members that were removed for their silence, oldest first. They may join again.
    pub silent: Vec<NodeId>,
    /// The silent third of two members with folders. Both then vote in the controller, and its folder decides which of them
    /// may recover that without the other.
    pub tie_breaker: Option<(NodeId, RemovedMember)>,
    /// The members that had stopped cleanly before the last start at new addresses. For this cluster id, they have ended.
    pub relocated: BTreeSet<NodeId>,
    /// The processes that took part in that start. Only their folders follow to the new cluster id.
    pub relocated_by: BTreeSet<NodeId>,
}

/// Bounds for every membership that a partition has or can reach, whatever its copies say: after a crash, they may lack changes.
///
/// A leader adds only voters of a placement, and removes voters only down to the size of a placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PossibleVoters {
    /// Each voter is in the placement, or one of these.
    pub(crate) former: BTreeSet<Replica>,
    /// The nodes of those that were not replaced by a restart. They may have deleted their files.
    pub(crate) moved_from: BTreeSet<NodeId>,
    /// Each half has at least this many voters.
    pub(crate) count_min: usize,
}

/// A committed membership of a partition whose voters are all in its placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmedVoters {
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the membership, and of the placement.
    pub epoch: Epoch,
    /// The number of voters.
    pub count: usize,
}

impl ClusterMap {
    /// Sets the setting of a new cluster.
    ///
    /// # Errors
    /// Its cluster version lacks it.
    pub fn with_lost_majority(mut self, value: LostMajority) -> Result<Self, InvariantError> {
        self.recovery.lost_majority = value;
        self.check()?;
        Ok(self)
    }

    /// Returns true while a recovered partition must not acknowledge writes, because it tolerates no failure yet.
    #[must_use]
    pub fn holds_writes(&self, group: GroupId) -> bool {
        matches!(group, GroupId::Partition(id) if self.recovery.held.contains(&id))
            && self.needs_holds()
    }

    fn needs_holds(&self) -> bool {
        self.persistence.is_on()
            && self.recovery.lost_majority == LostMajority::Wait
            && self.members.len().min(self.settings.replicas.into()) > 1
    }

    /// The voters in a report, if they narrow those that the map considers possible.
    #[must_use]
    pub fn unconfirmed_voters(
        &self,
        partition: PartitionId,
        report: &LeaderReport,
    ) -> Option<ConfirmedVoters> {
        let current = self.partitions.get(&partition)?;
        let (epoch, count) = (current.placement.epoch, report.voters.len());
        let known = self.recovery.voters.get(&partition);
        let narrows = self.versions.allows(Feature::RecoveryRecords)
            && (report.generation, report.epoch) == (current.generation, epoch)
            && epoch >= self.recovery.complete_since
            && report.voters.iter().all(|&id| current.placement.node_of(id).is_some())
            && count > 1
            && known.is_none_or(|it| !it.former.is_empty() || it.count_min < count);
        narrows.then_some(ConfirmedVoters { partition, epoch, count })
    }

    /// Records in the first map of a generation that changes of the previous one may be lost. Leaders may have followed them.
    pub fn forget_voters(&mut self) {
        if self.versions.allows(Feature::RecoveryRecords) {
            self.recovery.voters.clear();
            self.recovery.complete_since = self.epoch;
        }
    }

    pub(crate) fn confirm_voters(&mut self, all: &[ConfirmedVoters]) {
        for &ConfirmedVoters { partition, epoch, count } in all {
            if self.partitions.get(&partition).is_some_and(|it| it.placement.epoch == epoch) {
                let voters = PossibleVoters { count_min: count, ..PossibleVoters::default() };
                self.recovery.voters.insert(partition, voters);
            }
        }
    }

    pub(crate) fn hold_writes(
        &mut self,
        partition: PartitionId,
        placement: Option<Epoch>,
    ) -> Result<(), ChangeError> {
        let current = self.partitions.get(&partition).map(|it| it.placement.epoch);
        check_current(placement.or(current), current)?;
        if self.needs_holds() {
            self.recovery.held.insert(partition);
        }
        Ok(())
    }

    pub(crate) fn allow_writes(
        &mut self,
        partition: PartitionId,
        generation: Generation,
    ) -> Result<(), ChangeError> {
        check_current(Some(generation), self.generation(GroupId::Partition(partition)))?;
        self.recovery.held.remove(&partition).then_some(()).ok_or(ChangeError::Unchanged)
    }

    /// Must precede the removal.
    pub(crate) fn record_silence(&mut self, node: NodeId) {
        let Some(member) = self.members.get(&node).filter(|it| it.state == MemberState::Active)
        else {
            return;
        };
        let RecoveryRecords { silent, tie_breaker, .. } = &mut self.recovery;
        silent.push(node);
        silent.drain(..silent.len().saturating_sub(SILENT_COUNT_MAX));
        let record = RemovedMember { name: member.name.clone(), peer: member.endpoints.peer };
        *tie_breaker = Some((node, record));
    }

    /// Keeps the records true after any change.
    pub(crate) fn update_records(&mut self, before: &Self) {
        let RecoveryRecords { held, voters, tie_breaker, .. } = &mut self.recovery;
        tie_breaker.take_if(|_| self.members.len() != 2 || !self.persistence.is_on());
        for (&child, origin) in &self.partitioning.origins {
            if origin.parents.iter().any(|parent| held.contains(parent)) {
                held.insert(child);
            }
            let settled =
                PossibleVoters { count_min: origin.voters.len(), ..PossibleVoters::default() };
            if !before.partitions.contains_key(&child)
                && origin.parents.iter().all(|it| voters.get(it) == Some(&settled))
            {
                voters.insert(child, settled);
            }
        }
        held.retain(|id| self.partitions.contains_key(id));
        voters.retain(|id, PossibleVoters { former, moved_from, count_min }| {
            let Some((old, new)) = before.partitions.get(id).zip(self.partitions.get(id)) else {
                return self.partitions.contains_key(id);
            };
            let placed = &new.placement.replicas;
            for &replica in old.placement.replicas.iter().filter(|it| !placed.contains(it)) {
                former.insert(replica);
                if self.members.contains_key(&replica.node)
                    || self.removed_members.contains_key(&replica.node)
                {
                    moved_from.insert(replica.node);
                }
            }
            *count_min = placed.len().min(*count_min);
            old.generation == new.generation && *count_min > 1 && former.len() <= FORMER_COUNT_MAX
        });
    }

    pub(crate) fn check_records(&self) -> Result<(), InvariantError> {
        let RecoveryRecords { held, voters, .. } = &self.recovery;
        let is_valid = match self.versions.allows(Feature::RecoveryRecords) {
            true => held.iter().chain(voters.keys()).all(|id| self.partitions.contains_key(id)),
            false => self.recovery == RecoveryRecords::default(),
        };
        if is_valid { Ok(()) } else { Err(InvariantError::Versions) }
    }
}
