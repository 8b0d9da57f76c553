//! Recovery with persistence: decides whether enough copies of a group are present, and which node has the best.
//!
//! A *copy* is a data file or a running replica. Files never vote, and a folder never proves that its process has
//! ended. A recovery waits for all folders that may have a copy, with two exceptions: an operator has given one up, or
//! the others prove that it has no further acknowledged write.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    ClusterMap, ClusterReplicaInfo, Generation, GroupId, NodeId, PersistenceMode, QuorumStatus,
    ReplicaId, ReplicaInfo, SlotRange,
};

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
}

impl CopyInfo {
    /// A running replica as a copy.
    #[must_use]
    pub fn running(replica: ReplicaInfo, slots: SlotRange, node: NodeId) -> Self {
        Self { replica, slots, node, file: None, damage: None }
    }

    /// Increases with the writes that the copy has. A running replica may have writes that are in no log.
    fn rank(&self) -> [u64; 6] {
        let (info, end) = (&self.replica, self.replica.position.unwrap_or_default());
        let (generation, is_whole) = (info.generation.number().into(), (!info.is_partial).into());
        [generation, is_whole, end.term, end.leader.number(), end.index, self.file.is_none().into()]
    }

    fn halves(&self) -> &[BTreeMap<ReplicaId, NodeId>] {
        self.replica.configurations.last().map_or(&[], |newest| &newest.halves)
    }
}

/// The data folder of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderInfo {
    /// The processes that have used it, including the present one.
    pub processes: BTreeSet<NodeId>,
    /// Its files.
    pub copies: Vec<CopyInfo>,
    /// Time since the present process has opened it.
    pub uptime: Duration,
    /// True if the last write to it has failed.
    pub is_failing: bool,
}

/// The data folders at the time of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Folders {
    /// Those of the nodes that answered, members or not.
    pub by_node: BTreeMap<NodeId, FolderInfo>,
    /// Processes whose folders are not waited for: they have left, or an operator has given them up.
    pub given_up: BTreeSet<NodeId>,
    /// True if an operator accepts the loss of everything after the damage in a file.
    pub accepts_damage: bool,
}

impl Folders {
    fn is_failing(&self, node: NodeId) -> bool {
        self.by_node.get(&node).is_some_and(|folder| folder.is_failing)
    }

    /// Returns true if a node that answered has the folder of this process.
    #[must_use]
    pub fn has_folder_of(&self, node: NodeId) -> bool {
        self.by_node.values().any(|folder| folder.processes.contains(&node))
    }
}

impl ClusterMap {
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
            (own, _) => own == group,
        }
    }
}

/// The best copy for each of these slots, with the slots that it provides. This is a single copy, unless the node has
/// only files from before a merge. The generation of a child is higher than those of its parents.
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

/// The copies of one group without a quorum.
pub(crate) struct GroupCopies<'a> {
    map: &'a ClusterMap,
    evidence: &'a ClusterReplicaInfo,
    group: GroupId,
    generation: Generation,
    slots: SlotRange,
    by_holder: BTreeMap<NodeId, Vec<CopyInfo>>,
}

impl<'a> GroupCopies<'a> {
    pub(crate) fn new(
        (map, evidence): (&'a ClusterMap, &'a ClusterReplicaInfo),
        group: GroupId,
        running: &[(NodeId, &ReplicaInfo)],
    ) -> Option<Self> {
        let (generation, slots) = (map.generation(group)?, map.slots_of(group)?);
        let mut by_holder = BTreeMap::<_, Vec<_>>::new();
        // If each commit needs a sync, a node with a failed disk cannot start a generation, and the files have all commits.
        let (folders, promised) = (&evidence.folders, map.persistence.promised);
        let syncs_each = promised == PersistenceMode::Always
            || group == GroupId::Controller && promised != PersistenceMode::Off;
        let has_files = syncs_each && folders.given_up.is_empty() && !folders.accepts_damage;
        for &(node, info) in running.iter().filter(|it| !(has_files && folders.is_failing(it.0))) {
            by_holder.entry(node).or_default().push(CopyInfo::running(info.clone(), slots, node));
        }
        for (&node, folder) in &evidence.folders.by_node {
            let is_own =
                |it: &&CopyInfo| map.is_copy_of(it, group) && it.replica.generation <= generation;
            by_holder.entry(node).or_default().extend(folder.copies.iter().filter(is_own).cloned());
        }
        Some(Self { map, evidence, group, generation, slots, by_holder })
    }

    /// The status of the group. `missing`: the nodes that may still vote in it, of all that may have a copy.
    pub(crate) fn status(
        &self,
        nodes: &BTreeSet<NodeId>,
        mut missing: BTreeSet<NodeId>,
    ) -> QuorumStatus {
        let (map, folders) = (self.map, &self.evidence.folders);
        let is_absent =
            |node: &NodeId| !folders.has_folder_of(*node) && !folders.given_up.contains(node);
        missing.extend(nodes.iter().copied().filter(|&it| map.lists(it)).filter(is_absent));
        // The membership in a file can be newer than every saved map, and name nodes that this one lacks.
        let configurations = self.all().flat_map(|(_, copy)| &copy.replica.configurations);
        let newer = configurations.filter(|it| it.epoch > map.epoch).flat_map(|it| &it.halves);
        missing.extend(newer.flat_map(|half| half.values().copied()).filter(is_absent));

        let survivor = if missing.is_empty() {
            let best = self.best(|copy| copy.damage.is_none() || folders.accepts_damage);
            let parts = best.as_ref().map_or(&[][..], |(_, parts)| parts);
            let needed = self.all().filter(|(_, copy)| !self.is_covered(copy, parts));
            let files =
                Vec::from_iter(needed.filter_map(|(at, it)| Some((at, it.damage.clone()?))));
            if !files.is_empty() && !folders.accepts_damage {
                return QuorumStatus::Damaged { files };
            }
            best.map(|(holder, _)| holder)
        } else {
            let Some(holder) = self.elect_among_ended() else {
                return QuorumStatus::Unknown { missing };
            };
            Some(holder)
        };
        // A new process can recover the controller, and becomes a member by that.
        let can_serve = |node: &NodeId| match self.group {
            GroupId::Controller => !map.removed_members.contains_key(node),
            GroupId::Partition(_) => map.members.contains_key(node),
        };
        match survivor {
            Some(node) if !can_serve(&node) => QuorumStatus::Unknown { missing: [node].into() },
            survivor => QuorumStatus::Lost { survivor },
        }
    }

    fn all(&self) -> impl Iterator<Item = (NodeId, &CopyInfo)> {
        self.by_holder.iter().flat_map(|(&node, copies)| copies.iter().map(move |it| (node, it)))
    }

    /// The node with the best of the usable copies. Among equals the planned leader, so that nodes share the loading.
    fn best(
        &self,
        is_usable: impl Fn(&CopyInfo) -> bool,
    ) -> Option<(NodeId, Vec<(&CopyInfo, SlotRange)>)> {
        let planned = self.map.placement(self.group)?.leader_node();
        let offers = self.by_holder.iter().map(|(&node, copies)| {
            (node, best_copies(self.slots, copies.iter().filter(|it| is_usable(it))))
        });
        offers.filter(|(_, parts)| !parts.is_empty()).max_by_key(|(node, parts)| {
            // Sums over all slots: a node that is best for each slot wins.
            let sums: [u128; 6] = std::array::from_fn(|at| {
                let terms = parts.iter().map(|(it, slots)| (it.rank()[at], slots.len()));
                terms.map(|(rank, count)| u128::from(rank) * u128::from(count)).sum()
            });
            let can_write = !self.evidence.folders.is_failing(*node);
            (
                sums,
                can_write,
                Some(*node) == planned,
                self.map.members.contains_key(node),
                Reverse(*node),
            )
        })
    }

    /// Returns true if the parts have all committed writes that another copy may have had: they are of a later
    /// generation, or every majority of their voters includes one whose copy is intact.
    fn is_covered(&self, copy: &CopyInfo, parts: &[(&CopyInfo, SlotRange)]) -> bool {
        let covers = |part: &CopyInfo| {
            let meets_majorities =
                |half: &BTreeMap<_, _>| 2 * self.count(half, |_| true) >= half.len();
            part.replica.generation > copy.replica.generation
                || part.replica.generation == copy.replica.generation
                    && part.halves().iter().all(meets_majorities)
        };
        let shared = |slots: SlotRange| slots.intersection(copy.slots).map_or(0, SlotRange::len);
        let covered =
            parts.iter().filter(|(part, _)| covers(part)).map(|&(_, slots)| shared(slots));
        covered.sum::<u16>() == shared(self.slots)
    }

    /// The number of voters that have such a copy, and no damaged one. Clones count once.
    fn count(
        &self,
        voters: &BTreeMap<ReplicaId, NodeId>,
        counts: impl Fn(&CopyInfo) -> bool,
    ) -> usize {
        let has_copy = |id: &&ReplicaId| {
            let own = || self.all().map(|(_, copy)| copy).filter(|it| it.replica.replica == **id);
            own().all(|it| it.damage.is_none())
                && own()
                    .any(|it| it.replica.position.is_some() && !it.replica.is_partial && counts(it))
        };
        voters.keys().filter(has_copy).count()
    }

    /// In the mode `always`, after a time: the holder of a file that would win an election among the files of ended
    /// processes. It has every committed entry, and the other voters can never commit again.
    fn elect_among_ended(&self) -> Option<NodeId> {
        let (map, folders) = (self.map, &self.evidence.folders);
        let is_final = |copy: &CopyInfo| {
            (self.evidence.terminated.contains(&copy.node)
                || !map.lists(copy.node) && map.has_placed(copy.replica.replica))
                && copy.file.is_some()
                && copy.damage.is_none()
                && (copy.replica.group, copy.replica.generation) == (self.group, self.generation)
        };
        let (holder, parts) = self.best(is_final)?;
        let (winner, halves) = (parts[0].0, parts[0].0.halves());
        // The winner may be in an old copy of a folder.
        let has_later_voters = |it: &CopyInfo| {
            (it.replica.generation, it.replica.position)
                > (self.generation, winner.replica.position)
                && it.halves() != halves
        };
        let wait = Duration::from_millis(map.settings.replace_after_ms.into());
        // An old copy of the folder of a controller's first voter must not start a cluster alone.
        let present = map.members.keys().filter(|&&node| folders.has_folder_of(node));
        let is_elected = map.persistence.promised == PersistenceMode::Always
            && folders.by_node.get(&holder)?.uptime >= wait
            && 2 * present.count() > map.members.len()
            && !halves.is_empty()
            && !self.all().any(|(_, copy)| has_later_voters(copy))
            && halves.iter().all(|half| 2 * self.count(half, is_final) > half.len());
        is_elected.then_some(holder)
    }
}

#[cfg(test)]
mod tests;
