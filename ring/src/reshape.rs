//! Reshapes in the cluster map: adjacent partitions on the same nodes, the *parents*, are replaced by new ones with the
//! same slots, the *children*. This splits and merges partitions, and moves no data.
//!
//! An attempt begins with a change of the map. The leader of each parent then logs a *seal*, and serves nothing until a
//! map ends the attempt. It is finished if all voters of all parents have their seals: then each node has the same data,
//! and starts the children from it. Any change of a parent's placement cancels the attempt, because a new voter might
//! lack the seal.
//!
//! Children get new ids, so the slots of a partition never change, and no late message matches a later group.
//!
//! Rejected: a split inside the parent's log, which could be missed through a snapshot, and would change ranges under
//! running requests; and moving slots between groups, which needs a handover between two logs that survives the loss of
//! either.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::change::allocate_replica_id;
use crate::{
    ChangeError, ClusterMap, Database, Epoch, Generation, GroupId, InvariantError, NodeId,
    PARTITIONS_MAX, Partition, PartitionId, Placement, Replica, ReplicaId, SlotRange,
};

/// Default number of points of a node on the ring. With 64, shares of the ring differ by about 1/8 from the mean, and
/// fifty nodes need only 3200 points.
pub const VIRTUAL_NODES_DEFAULT: u16 = 64;

/// Maximum number of points of a node with weight 1. The ring is built for each plan.
pub const VIRTUAL_NODES_MAX: u16 = 1024;

/// The intended number of partitions of the sharded database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PartitionCount {
    /// As many as the balance of the nodes needs.
    Auto,
    /// This many of equal size: `1..=1024`.
    Fixed(u16),
}

impl fmt::Display for PartitionCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(count) => count.fmt(f),
        }
    }
}

/// The part of the cluster map that decides on the slots of partitions, and on the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partitioning {
    /// The intended number of partitions.
    pub count: PartitionCount,
    /// Points of a node with weight 1 on the ring: `1..=1024`.
    pub virtual_nodes: u16,
    /// The attempts in progress. No partition is a parent in two of them.
    pub reshapes: Vec<Reshape>,
    /// The origin of each partition that a reshape has created.
    pub origins: BTreeMap<PartitionId, Origin>,
    /// No partition of the sharded database has had this id, or a higher one.
    next_id: u32,
}

/// An attempt to replace partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reshape {
    /// Epoch of the map that began it. It identifies the attempt, also in the seals.
    pub attempt: Epoch,
    /// The partitions to replace, in the order of their slots.
    pub parents: Vec<PartitionId>,
    /// The new partitions, in the order of their slots.
    pub children: Vec<Child>,
}

/// A partition that a reshape is to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Child {
    /// Its slots.
    pub slots: SlotRange,
    /// Its planned leader, one of the parents' nodes.
    pub leader: NodeId,
}

/// The initial state of a child. It stays in the map as long as the partition does, because a node may be
/// disconnected for any time, and its replica of a parent is then a copy of this partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The attempt that created it: the epoch of the parents' seals, and of its first membership.
    pub attempt: Epoch,
    /// The parents that had some of its slots, in their order.
    pub parents: Vec<PartitionId>,
    /// Its first generation, higher than those of all parents.
    pub generation: Generation,
    /// Some of its slots were in a partition that was recovered.
    pub follows_recovery: bool,
    /// Its first voters. Only these start with the data of the parents.
    pub voters: Vec<Replica>,
    /// The voter that starts the first election.
    pub leader: Replica,
    /// Its log begins after this index, which is higher than those of all seals. So the indexes in its slots, which
    /// order values and invalidations of tags, stay valid.
    pub start_index: u64,
}

impl Origin {
    /// The first voter on this node.
    #[must_use]
    pub fn voter_on(&self, node: NodeId) -> Option<ReplicaId> {
        self.voters.iter().find(|voter| voter.node == node).map(|voter| voter.id)
    }
}

impl Partitioning {
    /// The state of a cluster whose partitions were never reshaped. Maps of the first cluster version have no other.
    pub(crate) fn fixed<'a>(ids: impl Iterator<Item = &'a PartitionId>) -> Self {
        let ids: Vec<_> = ids.filter(|id| id.database().is_sharded()).collect();
        Self {
            count: PartitionCount::Fixed(u16::try_from(ids.len()).unwrap_or(u16::MAX)),
            virtual_nodes: VIRTUAL_NODES_DEFAULT,
            reshapes: Vec::new(),
            origins: BTreeMap::new(),
            next_id: ids.iter().map(|id| u32::from(id.number()) + 1).max().unwrap_or(0),
        }
    }

    /// The attempt in progress with this parent.
    #[must_use]
    pub fn reshape_of(&self, parent: PartitionId) -> Option<&Reshape> {
        self.reshapes.iter().find(|reshape| reshape.parents.contains(&parent))
    }

    /// Number of partitions that reshapes can still create. Ids have 16 bits, and are never reused.
    #[must_use]
    pub fn ids_left(&self) -> usize {
        let skipped = Database::UNSHARDED_ZERO.partition().map_or(0, PartitionId::number);
        let skipped_count = if self.next_id <= skipped.into() { Database::COUNT } else { 0 };
        (1_usize << u16::BITS).saturating_sub(self.next_id as usize + usize::from(skipped_count))
    }

    fn allocate_id(&mut self) -> Option<PartitionId> {
        let mut ids = (u16::try_from(self.next_id).ok()?..=u16::MAX).map(PartitionId::new);
        let id = ids.find(|id| id.database().is_sharded())?;
        self.next_id = u32::from(id.number()) + 1;
        Some(id)
    }
}

impl ClusterMap {
    /// The first map of a cluster, with other settings for its partitions and its ring.
    ///
    /// # Errors
    /// A number is out of range, or the cluster version lacks reshapes.
    pub fn with_partitioning(
        mut self,
        count: PartitionCount,
        virtual_nodes: u16,
    ) -> Result<Self, InvariantError> {
        (self.partitioning.count, self.partitioning.virtual_nodes) = (count, virtual_nodes);
        self.check()?;
        Ok(self)
    }

    /// Returns true if a finished reshape has replaced this partition.
    #[must_use]
    pub fn is_replaced(&self, id: PartitionId) -> bool {
        id.database().is_sharded()
            && u32::from(id.number()) < self.partitioning.next_id
            && !self.partitions.contains_key(&id)
    }

    /// Returns true if a partition may have been recovered since an earlier map.
    #[must_use]
    pub fn may_follow_recovery_since(&self, earlier: &Self) -> bool {
        self.partitions.iter().any(|(&id, now)| match earlier.partitions.get(&id) {
            Some(before) => before.is_open && before.generation < now.generation,
            None => {
                // The recovery of a parent would have cancelled an attempt that the earlier map has.
                let is_next =
                    |it: &Origin| it.attempt <= earlier.epoch && it.generation == now.generation;
                self.follows_recovery(id, now.generation)
                    && !self.partitioning.origins.get(&id).is_some_and(is_next)
            }
        })
    }

    /// Returns true if this generation of a partition may lack acknowledged writes: it, or a partition that it
    /// descends from, was recovered.
    #[must_use]
    pub fn follows_recovery(&self, id: PartitionId, generation: Generation) -> bool {
        match self.partitioning.origins.get(&id) {
            Some(origin) => origin.follows_recovery || generation > origin.generation,
            None => generation.number() > 1,
        }
    }

    /// Returns true if this map ends a seal of the partition: the attempt is over, and the partition remains.
    ///
    /// Nothing else may end it. After a timeout, the attempt could still be finished, and later writes would be lost.
    #[must_use]
    pub fn ends_seal(&self, id: PartitionId, attempt: Epoch) -> bool {
        self.epoch >= attempt
            && self.partitions.contains_key(&id)
            && self.partitioning.reshape_of(id).is_none_or(|reshape| reshape.attempt != attempt)
    }

    pub(crate) fn set_partition_count(&mut self, count: PartitionCount) -> Result<(), ChangeError> {
        if self.partitioning.count == count {
            return Err(ChangeError::Unchanged);
        }
        self.partitioning.count = count;
        Ok(())
    }

    pub(crate) fn begin_reshape(&mut self, parents: &[PartitionId], children: &[Child]) {
        let (parents, children) = (parents.to_vec(), children.to_vec());
        self.partitioning.reshapes.push(Reshape { attempt: self.epoch, parents, children });
    }

    /// Removes an attempt, and returns it.
    pub(crate) fn end_reshape(&mut self, attempt: Epoch) -> Result<Reshape, ChangeError> {
        let reshapes = &mut self.partitioning.reshapes;
        let at = reshapes.iter().position(|reshape| reshape.attempt == attempt);
        Ok(reshapes.remove(at.ok_or(ChangeError::Outdated)?))
    }

    pub(crate) fn finish_reshape(
        &mut self,
        attempt: Epoch,
        seal_index: u64,
    ) -> Result<(), ChangeError> {
        let reshape = self.end_reshape(attempt)?;
        let mut parents = Vec::new();
        let mut recovered = BTreeSet::new();
        for id in reshape.parents {
            self.record_parent(id);
            let parent = self.partitions.remove(&id).ok_or(InvariantError::Reshape)?;
            recovered.extend(self.follows_recovery(id, parent.generation).then_some(id));
            self.partitioning.origins.remove(&id);
            parents.push((id, parent));
        }
        let newest = parents.iter().map(|(_, parent)| parent.generation.number()).max();
        let generation = newest.and_then(|number| number.checked_add(1)).map(Generation::new);
        let (generation, start_index) =
            generation.zip(seal_index.checked_add(1)).ok_or(InvariantError::Reshape)?;
        for Child { slots, leader } in reshape.children {
            let id = self.partitioning.allocate_id().ok_or(InvariantError::Reshape)?;
            let voters: Vec<_> = (parents[0].1.placement.nodes())
                .map(|node| Replica { id: allocate_replica_id(&mut self.next_replica), node })
                .collect();
            let leader = voters.iter().copied().find(|voter| voter.node == leader);
            let leader = leader.ok_or(InvariantError::Reshape)?;
            let placement =
                Placement { replicas: voters.clone(), leader: Some(leader.id), epoch: attempt };
            // No replica has this id: otherwise it would create the group alone, beside the first voters.
            let initial_replica = ReplicaId::default();
            let child = Partition { slots, generation, initial_replica, placement, is_open: true };
            let overlapping = parents.iter().filter(|(_, parent)| parent.slots.overlaps(slots));
            let parents: Vec<_> = overlapping.map(|&(id, _)| id).collect();
            let follows_recovery = parents.iter().any(|parent| recovered.contains(parent));
            let origin = Origin {
                attempt,
                parents,
                generation,
                follows_recovery,
                voters,
                leader,
                start_index,
            };
            self.partitions.insert(id, child);
            self.partitioning.origins.insert(id, origin);
        }
        self.index_slots();
        Ok(())
    }

    /// Cancels the attempts whose parents have got another placement in this epoch.
    pub(crate) fn cancel_disturbed_reshapes(&mut self) {
        let is_changed =
            |id| self.partitions.get(id).is_some_and(|it| it.placement.epoch == self.epoch);
        let reshapes = std::mem::take(&mut self.partitioning.reshapes);
        let kept = reshapes.iter().filter(|reshape| !reshape.parents.iter().any(is_changed));
        self.partitioning.reshapes = kept.cloned().collect();
    }

    pub(crate) fn check_partitioning(&self) -> Result<(), InvariantError> {
        let Partitioning { count, virtual_nodes, reshapes, origins, next_id } = &self.partitioning;
        if let PartitionCount::Fixed(count) = *count
            && !(1..=PARTITIONS_MAX).contains(&count)
        {
            return Err(InvariantError::PartitionCount(count.into()));
        }
        if !(1..=VIRTUAL_NODES_MAX).contains(virtual_nodes) {
            return Err(InvariantError::VirtualNodes(*virtual_nodes));
        }
        if self.versions.is_first()
            && self.partitioning != Partitioning::fixed(self.partitions.keys())
        {
            return Err(InvariantError::Versions);
        }
        let ids = || self.partitions_of(Database::ZERO).map(|(id, _)| u32::from(id.number()));
        let parents = || reshapes.iter().flat_map(|reshape| &reshape.parents);
        let children_count = reshapes.iter().map(|reshape| reshape.children.len()).sum::<usize>();
        let added_count = |it: &Reshape| it.children.len().saturating_sub(it.parents.len());
        // Any of the attempts may be finished without the others.
        let count_max = ids().count() + reshapes.iter().map(added_count).sum::<usize>();
        let is_valid = ids().all(|id| id < *next_id)
            && reshapes.is_sorted_by(|one, next| one.attempt < next.attempt)
            && reshapes.iter().all(|reshape| self.is_valid_reshape(reshape))
            && parents().collect::<BTreeSet<_>>().len() == parents().count()
            && children_count <= self.partitioning.ids_left()
            && count_max <= PARTITIONS_MAX.into()
            && origins.iter().all(|(&id, origin)| self.is_valid_origin(id, origin));
        if is_valid { Ok(()) } else { Err(InvariantError::Reshape) }
    }

    fn is_valid_reshape(&self, Reshape { attempt, parents, children }: &Reshape) -> bool {
        let parent =
            |id: &PartitionId| self.partitions.get(id).filter(|_| id.database().is_sharded());
        let Some(parents) = parents.iter().map(parent).collect::<Option<Vec<_>>>() else {
            return false;
        };
        let Some(slots) = SlotRange::joined(parents.iter().map(|parent| parent.slots)) else {
            return false;
        };
        let nodes_of = |parent: &Partition| parent.placement.nodes().collect::<BTreeSet<_>>();
        let nodes = nodes_of(parents[0]);
        *attempt <= self.epoch
            && SlotRange::joined(children.iter().map(|child| child.slots)) == Some(slots)
            && parents.iter().all(|it| nodes_of(it) == nodes && it.placement.epoch < *attempt)
            && nodes.iter().all(|node| self.members.contains_key(node))
            && children.iter().all(|child| nodes.contains(&child.leader))
    }

    fn is_valid_origin(&self, id: PartitionId, origin: &Origin) -> bool {
        let generation = self.generation(GroupId::Partition(id));
        generation.is_some_and(|generation| generation >= origin.generation)
            && origin.attempt <= self.epoch
            && origin.start_index < u64::MAX / 4
            && !origin.parents.is_empty()
            && origin.parents.iter().all(|&parent| self.is_replaced(parent))
            && origin.voters.contains(&origin.leader)
            && origin.voters.iter().all(|voter| voter.id < self.next_replica)
    }
}

#[cfg(test)]
mod tests;
