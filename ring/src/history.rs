//! The ancestry of a cluster map: the last generations of its controller, from cluster version 5 on.
//!
//! Folders that were given up, copied or set back can create a generation a second time, so epochs order only the maps of one
//! history. Two maps are *forks* unless one lists the current generation of the other. The writes of forks are never merged.
//!
//! [`meet`] decides about the map of another node, and [`start`] about the start from a folder.

mod meeting;
mod start;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::meeting::{GivenUp, Lists, Meeting, MeetingAction, Role, Side, meet};
pub use self::start::{Company, Place, StartAction, StartFacts, start};
use crate::{
    ClusterMap, CopyInfo, Epoch, Feature, Generation, GroupId, InvariantError, MapChange, NodeId,
    RemovedMember, ReplicaId,
};

/// Each new map is sent with this many generations. A folder that has missed more counts as a fork.
const ANCESTORS_COUNT_MAX: usize = 64;

/// More than the ids in the first map of a generation: one for each partition.
const FIRST_IDS_COUNT: u64 = 1 << 16;

/// One creation of a generation of the controller. The id of its creator is random, so forks differ in it.
pub type GenerationId = (Generation, NodeId);

/// A generation of the controller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    /// Its number and its creator.
    pub id: GenerationId,
    /// The map from which it was recovered. For the first entry of a cluster: the first map with that entry.
    pub from: Epoch,
    /// The processes whose data an operator has given up for it.
    pub given_up: BTreeMap<NodeId, RemovedMember>,
    /// If its creator had a new address: members whose folders took part at new addresses, with the processes there.
    pub moved: BTreeMap<NodeId, NodeId>,
}

/// The part of the cluster map that identifies its history. Empty in earlier cluster versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Oldest first.
    pub ancestors: Vec<Ancestor>,
    /// The epoch of the last [binding](MapChange::is_binding) change, or of the first map of the generation.
    pub binding: Epoch,
}

impl Ancestor {
    /// The lowest replica id after the first map of a recovery. It depends on the creator, so that the Raft messages of a fork
    /// match no replica.
    fn later_ids_start(&self) -> Option<ReplicaId> {
        let (generation, creator) = self.id;
        let start = u64::from(self.from.generation.number()) << 32;
        let offset = FIRST_IDS_COUNT + creator.number() % (1 << 31);
        (self.from.generation < generation).then(|| ReplicaId::new(start + offset))
    }
}

impl MapChange {
    /// Returns false if a recovery without folders may forget this change. One that admits a member or creates a generation may
    /// have effects at unknown nodes, and so may one that permits other files or messages.
    #[must_use]
    pub const fn is_binding(&self) -> bool {
        match self {
            Self::AddMember { .. }
            | Self::AddMemberWithFolder { .. }
            | Self::RecoverPartition { .. }
            | Self::RecoverAndHold { .. }
            | Self::RecoverFromSource { .. }
            | Self::CreateDatabase { .. }
            | Self::OpenDatabase { .. }
            | Self::FinishReshape { .. }
            | Self::RequireVersion { .. }
            | Self::ActivateVersion { .. }
            | Self::SetPersistence { .. }
            | Self::AdvancePersistence { .. }
            | Self::FinishImport => true,
            Self::MarkLeaving { .. }
            | Self::RemoveMember { .. }
            | Self::RemoveSilentMember { .. }
            | Self::ForgetRemoved { .. }
            | Self::SetPlacement { .. }
            | Self::ReplaceReplica { .. }
            | Self::SetLibraries { .. }
            | Self::SetUsers { .. }
            | Self::SetPartitionCount { .. }
            | Self::BeginReshape { .. }
            | Self::CancelReshape { .. }
            | Self::SetReplicas { .. }
            | Self::EnforceReplicasMin { .. }
            | Self::SetMaster { .. }
            | Self::AllowWrites { .. }
            | Self::ConfirmVoters { .. }
            | Self::SetLostMajority { .. }
            | Self::ForgetSources
            | Self::ChangeDatabases(_) => false,
        }
    }
}

impl ClusterMap {
    /// Records a binding change of the map with the epoch `from`, and adds the current generation if it is new.
    pub(crate) fn extend_history(&mut self, from: Epoch) {
        let creator = self.controller.nodes().next();
        let Some(creator) = creator.filter(|_| self.versions.allows(Feature::Ancestry)) else {
            return;
        };
        let History { ancestors, binding } = &mut self.history;
        *binding = self.epoch;
        if ancestors.last().is_none_or(|it| it.id.0 < self.epoch.generation) {
            let id = (self.epoch.generation, creator);
            let new = Ancestor { id, from, given_up: BTreeMap::new(), moved: BTreeMap::new() };
            self.next_replica = self.next_replica.max(new.later_ids_start().unwrap_or_default());
            ancestors.push(new);
            ancestors.drain(..ancestors.len().saturating_sub(ANCESTORS_COUNT_MAX));
        }
    }

    /// Returns true if the controller was recovered without a folder that has saved this map and these promises.
    #[must_use]
    pub fn was_recovered_without(&self, saved: &Self, promised: &BTreeSet<GenerationId>) -> bool {
        let current = |map: &Self| map.history.ancestors.last().map(|it| it.id);
        match self.epoch.generation.number().saturating_sub(saved.epoch.generation.number()) {
            0 => current(saved).is_some() && current(saved) != current(self),
            1 => !Side::of(self).has_promised_successor(saved.epoch.generation, promised),
            _ => true,
        }
    }

    /// Returns true if the copy has the number of a current generation, but a fork has created it.
    pub(crate) fn is_from_fork(&self, copy: &CopyInfo) -> bool {
        let first_id = match copy.replica.group {
            GroupId::Controller => {
                let current = self.history.ancestors.last().filter(|it| it.id.1 != copy.node);
                current.and_then(Ancestor::later_ids_start)
            }
            GroupId::Partition(id) => self.current_id(id).map(|it| it.first_replica),
        };
        self.generation(copy.replica.group) == Some(copy.replica.generation)
            && first_id.is_some_and(|first| copy.replica.replica < first)
    }

    pub(crate) fn check_history(&self) -> Result<(), InvariantError> {
        let History { ancestors, binding } = &self.history;
        let is_valid = match self.versions.allows(Feature::Ancestry) {
            true => {
                ancestors.len() <= ANCESTORS_COUNT_MAX
                    && ancestors.is_sorted_by(|one, next| one.id.0 < next.id.0)
                    && ancestors.last().is_none_or(|it| it.id.0 == self.epoch.generation)
                    && *binding <= self.epoch
            }
            false => self.history == History::default(),
        };
        if is_valid { Ok(()) } else { Err(InvariantError::Versions) }
    }
}
