//! Copies of a group's data, and their order. A *copy* is a data file or a running replica.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{LogPosition, ReplicaInfo};
use crate::{ClusterMap, Generation, GroupId, NodeId, Replica, ReplicaId, SlotRange};

/// A copy of a group's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyInfo {
    /// Its replica. For a damaged file, the state before the damage.
    pub replica: ReplicaInfo,
    /// Its slots; all for the controller.
    pub slots: SlotRange,
    /// The process of the replica.
    pub node: NodeId,
    /// The number of the file in its folder. `None` for a running replica.
    pub file: Option<u64>,
    /// The path of the file and its defect, if it has lost data that was synced.
    pub damage: Option<String>,
    /// True for a file that has all of a replica that has stopped for good. It is sent beside the copy, from cluster
    /// version 3 on.
    #[serde(skip)]
    pub is_final: bool,
}

/// The order of copies with the same slots: a higher one has the committed writes of a lower one. The first field counts most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    /// That of a child is higher than those of its parents.
    generation: Generation,
    /// A copy with a part of a snapshot has slots of different ages, so it is the last resort.
    is_whole: bool,
    end: Option<LogPosition>,
    /// A running replica may have writes that are in no log.
    is_running: bool,
    /// A replica may have failed because of its state.
    votes: bool,
}

impl CopyInfo {
    /// A running replica as a copy.
    #[must_use]
    pub fn running(replica: ReplicaInfo, slots: SlotRange, node: NodeId) -> Self {
        Self { replica, slots, node, file: None, damage: None, is_final: false }
    }

    pub(super) fn rank(&self) -> Rank {
        let ReplicaInfo { generation, position, votes, .. } = self.replica;
        Rank {
            generation,
            is_whole: self.is_whole(),
            end: position,
            is_running: self.file.is_none(),
            votes,
        }
    }

    pub(super) fn is_whole(&self) -> bool {
        self.replica.position.is_some() && !self.replica.is_partial
    }

    /// The halves of its newest membership.
    pub(super) fn halves(&self) -> &[BTreeMap<ReplicaId, NodeId>] {
        self.replica.configurations.last().map_or(&[], |newest| &newest.halves)
    }
}

impl ClusterMap {
    /// The initial replica of a recovered partition, while it is in the placement.
    #[must_use]
    pub fn recovering_replica(&self, group: GroupId) -> Option<Replica> {
        let GroupId::Partition(id) = group else { return None };
        let partition = self.partitions.get(&id).filter(|it| it.generation > Generation::new(1))?;
        partition.placement.replicas.iter().copied().find(|it| it.id == partition.initial_replica)
    }

    /// The slots of a group; all for the controller.
    #[must_use]
    pub fn slots_of(&self, group: GroupId) -> Option<SlotRange> {
        match group {
            GroupId::Controller => Some(SlotRange::ALL),
            GroupId::Partition(id) => Some(self.partitions.get(&id)?.slots),
        }
    }

    /// Returns true if the replica is not from a later map.
    #[must_use]
    pub fn has_placed(&self, replica: ReplicaId) -> bool {
        replica < self.next_replica
    }

    /// Returns true if the copy is of this group, or of a partition that reshapes have turned into it.
    #[must_use]
    pub fn is_copy_of(&self, copy: &CopyInfo, group: GroupId) -> bool {
        match (copy.replica.group, group) {
            (GroupId::Partition(old), GroupId::Partition(id)) if self.is_replaced(old) => {
                id.database().is_sharded()
                    && self.slots_of(group).is_some_and(|slots| slots.overlaps(copy.slots))
            }
            (own, _) => own == group && !self.is_from_fork(copy),
        }
    }
}

/// The best copy for each of these slots, with the slots that it provides. This is a single copy, unless the node has
/// only files from before a merge.
pub fn best_copies<'a>(
    slots: SlotRange,
    copies: impl IntoIterator<Item = &'a CopyInfo>,
) -> Vec<(&'a CopyInfo, SlotRange)> {
    let mut copies = Vec::from_iter(copies.into_iter().filter(|it| it.replica.position.is_some()));
    copies.sort_by_key(|it| Reverse((it.rank(), it.damage.is_none(), it.file)));
    let (mut open, mut parts) = (vec![slots], Vec::new());
    for copy in copies {
        for range in std::mem::take(&mut open) {
            let Some(part) = range.intersection(copy.slots) else {
                open.push(range);
                continue;
            };
            parts.push((copy, part));
            open.extend(SlotRange::new(range.first().number(), part.first().number()));
            open.extend(SlotRange::new(part.last().number() + 1, range.last().number() + 1));
        }
    }
    parts
}
