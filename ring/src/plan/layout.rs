//! The partitions of the sharded database in slot order, and the steps that all rules for reshapes share.

use std::collections::BTreeMap;

use super::cluster_load::ClusterLoad;
use crate::preference::slot_position;
use crate::{
    Child, Database, GroupId, MapChange, NodeId, PARTITIONS_MAX, PartitionId, Placement, SlotRange,
};

/// Maximum number of parents, and of children, in one reshape. All its slots pause until the slowest parent is sealed.
pub(super) const RESHAPE_PARTITIONS_MAX: usize = 16;

/// Parents with up to this many bytes are reshaped while members still come and go: moving them again costs little.
const SMALL_BYTES_MAX: u64 = 4 << 20;

/// A partition of the sharded database.
#[derive(Clone, Copy)]
pub(super) struct Part<'a> {
    pub(super) id: PartitionId,
    pub(super) slots: SlotRange,
    pub(super) placement: &'a Placement,
}

impl Part<'_> {
    pub(super) fn group(&self) -> GroupId {
        GroupId::Partition(self.id)
    }

    pub(super) fn start(&self) -> u16 {
        self.slots.first().number()
    }

    /// The number after its last slot.
    pub(super) fn end(&self) -> u16 {
        self.slots.last().number() + 1
    }

    pub(super) fn has_replica_on(&self, node: NodeId) -> bool {
        self.placement.replica_on(node).is_some()
    }

    /// The change that gives it this leader, on the same nodes.
    pub(super) fn led_by(&self, leader: NodeId) -> MapChange {
        let nodes = self.placement.nodes().collect();
        MapChange::SetPlacement { group: self.group(), nodes, leader: Some(leader) }
    }

    pub(super) fn has_nodes_of(&self, other: &Self) -> bool {
        self.placement.replicas.len() == other.placement.replicas.len()
            && self.placement.nodes().all(|node| other.has_replica_on(node))
    }
}

/// The partitions of the sharded database, in slot order.
pub(super) fn parts<'a>(load: &ClusterLoad<'a>) -> Vec<Part<'a>> {
    let partitions = load.cluster_map.partitions_of(Database::ZERO);
    let mut parts: Vec<_> = partitions
        .map(|(&id, it)| Part { id, slots: it.slots, placement: &it.placement })
        .collect();
    parts.sort_unstable_by_key(Part::start);
    parts
}

/// Returns true if the cluster can reshape partitions at all.
pub(super) fn has_reshapes(load: &ClusterLoad<'_>) -> bool {
    load.cluster_map.partitioning.ids_left() >= RESHAPE_PARTITIONS_MAX
}

/// Number of partitions that splits may add.
pub(super) fn room(parts: &[Part<'_>]) -> usize {
    usize::from(PARTITIONS_MAX).saturating_sub(parts.len())
}

/// Returns true if the partition has all its replicas, on nodes that would log a seal without delay.
pub(super) fn is_ready(load: &ClusterLoad<'_>, part: &Part<'_>) -> bool {
    let count = load.eligible.len().min(load.cluster_map.settings.replicas.into());
    part.placement.replicas.len() == count
        && part.placement.nodes().all(|node| load.is_responsive(node))
        && load.is_settled(part.group(), part.placement)
}

/// The ranges from `start` to `end` with these cuts, which are ascending and between them.
pub(super) fn ranges(start: u16, cuts: &[u16], end: u16) -> Vec<SlotRange> {
    let starts = std::iter::once(start).chain(cuts.iter().copied());
    let ends = cuts.iter().copied().chain([end]);
    starts.zip(ends).filter_map(|(start, end)| SlotRange::new(start, end)).collect()
}

/// Children with these slots. Each is led by the node that then leads the fewest slots for its weight.
pub(super) fn with_leaders(
    load: &ClusterLoad<'_>,
    parts: &[Part<'_>],
    parents: &[Part<'_>],
    ranges: &[SlotRange],
) -> Option<Vec<Child>> {
    let mut led: BTreeMap<_, _> = parents.first()?.placement.nodes().map(|it| (it, 0)).collect();
    for part in parts.iter().filter(|part| parents.iter().all(|it| it.id != part.id)) {
        if let Some(slots) = part.placement.leader_node().and_then(|node| led.get_mut(&node)) {
            *slots += u64::from(part.slots.len());
        }
    }
    let child = |&slots: &SlotRange| {
        let parent = parents.iter().find(|it| it.slots.contains(slots.first()))?;
        let order = load.ring().order_from(slot_position(load.cluster_map, slots.first()));
        let leader =
            order.into_iter().filter(|node| led.contains_key(node)).min_by_key(|node| {
                let weight = load.weight(*node).unsigned_abs();
                let after = led[node] + u64::from(slots.len());
                (1000 * after / weight, parent.placement.leader_node() != Some(*node))
            })?;
        *led.get_mut(&leader)? += u64::from(slots.len());
        Some(Child { slots, leader })
    };
    // The largest first, so that it goes to the node with the highest weight.
    let mut ranges = ranges.to_vec();
    ranges.sort_by_key(|slots| std::cmp::Reverse(slots.len()));
    let mut children = ranges.iter().map(child).collect::<Option<Vec<_>>>()?;
    children.sort_by_key(|child| child.slots);
    Some(children)
}

/// Begins a reshape of adjacent partitions on the same nodes, if that is possible now.
pub(super) fn begin_reshape(
    load: &ClusterLoad<'_>,
    parents: &[Part<'_>],
    children: Vec<Child>,
) -> Option<MapChange> {
    let reports = parents.iter().filter_map(|it| load.report(it.group()));
    let is_small = reports.map(|it| it.bytes).fold(0, u64::saturating_add) <= SMALL_BYTES_MAX;
    let waits = load.is_auto() && load.observed.has_changing_members && !is_small;
    let is_possible = has_reshapes(load)
        && !waits
        && !load.observed.defers_reshapes
        && parents.iter().all(|it| is_ready(load, it));
    let parents = parents.iter().map(|it| it.id).collect();
    is_possible.then_some(MapChange::BeginReshape { parents, children })
}

/// The nodes of a partition after one of its replicas has moved to a node of `goal`, so that the two can be merged in the
/// end. Keeps the spread over zones, and avoids placements that are `unwanted`.
pub(super) fn closer_nodes(
    load: &ClusterLoad<'_>,
    part: &Part<'_>,
    goal: &Part<'_>,
    is_unwanted: impl Fn(&[NodeId]) -> bool,
) -> Option<Vec<NodeId>> {
    let targets = || goal.placement.nodes().filter(|&node| !part.has_replica_on(node));
    let fits = targets().all(|node| load.can_host(part.group(), node));
    if !(fits && is_ready(load, part) && is_ready(load, goal)) {
        return None;
    }
    let sources = part.placement.nodes().filter(|&node| !goal.has_replica_on(node));
    let moves = sources.flat_map(|source| targets().map(move |target| (source, target)));
    let placements = moves.map(|(source, target)| -> Vec<_> {
        part.placement.nodes().map(|it| if it == source { target } else { it }).collect()
    });
    let crowding = |nodes: &[NodeId]| -> usize {
        nodes.iter().map(|&node| load.count_in_zone(nodes, load.zone(node))).sum()
    };
    let current = crowding(&part.placement.nodes().collect::<Vec<_>>());
    placements.filter(|nodes| crowding(nodes) <= current).min_by_key(|nodes| is_unwanted(nodes))
}
