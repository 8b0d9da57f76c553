//! Balance, as operators see it: the slots of each member, and whether the leaders are spread well enough for readiness.
//!
//! The planner decides what moves. The tolerances here are wider than its bounds, because readiness must not wait for a
//! change that the planner never makes.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_ring::{
    ClusterMap, Database, MemberState, NodeId, PARTITIONS_MAX, PartitionCount, PartitionId,
};

use crate::admin::partitioning;

/// Tolerated difference between the led slots of a member and its share, relative to the share.
const SLOTS_TOLERANCE: f64 = 0.12;

/// Further tolerated difference, because shares are rounded to whole slots.
const ROUNDED_SLOTS: f64 = 2.0;

/// Slots of the sharded database on one member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SlotCounts {
    /// As placed by the cluster map.
    pub(super) stored: u32,
    pub(super) led: u32,
}

/// The slots of each member, with these leaders.
pub(super) fn slot_counts(
    map: &ClusterMap,
    leader_of: impl Fn(PartitionId) -> Option<NodeId>,
) -> BTreeMap<NodeId, SlotCounts> {
    let mut counts: BTreeMap<_, _> =
        map.members.keys().map(|&node| (node, SlotCounts::default())).collect();
    for (&id, partition) in map.partitions_of(Database::ZERO) {
        let slots_count = u32::from(partition.slots.len());
        for node in partition.placement.nodes() {
            counts.entry(node).and_modify(|it| it.stored += slots_count);
        }
        if let Some(node) = leader_of(id) {
            counts.entry(node).and_modify(|it| it.led += slots_count);
        }
    }
    counts
}

/// Returns true if the cluster has too few ids left to count on further reshapes.
fn lacks_ids(map: &ClusterMap) -> bool {
    map.partitioning.ids_left() < 2 * usize::from(PARTITIONS_MAX)
}

/// The reason against readiness while the partitions approach a fixed number.
pub(super) fn count_problem(map: &ClusterMap) -> Option<String> {
    let PartitionCount::Fixed(intended) = map.partitioning.count else { return None };
    let count = map.partitions_of(Database::ZERO).count();
    (count != usize::from(intended) && !lacks_ids(map))
        .then(|| format!("the number of partitions is changing from {count} to {intended}"))
}

/// The reason against readiness if one of the `healthy` members leads too much or too little.
pub(super) fn leaders_problem(
    map: &ClusterMap,
    leaders: &BTreeMap<PartitionId, NodeId>,
    healthy: &BTreeSet<NodeId>,
) -> Option<String> {
    let active_count = map.members.values().filter(|it| it.state == MemberState::Active).count();
    let partitions_count = map.partitions_of(Database::ZERO).count();
    let can_split = !lacks_ids(map) && partitions_count < usize::from(PARTITIONS_MAX) * 9 / 10;
    let problem = match map.partitioning.count {
        // Unless slow members are a minority, leaders stay where they are.
        PartitionCount::Fixed(_) if 2 * healthy.len() > active_count => {
            uneven_counts(map, leaders, healthy)
        }
        // No partition is split because of a member that may be back soon.
        PartitionCount::Auto if healthy.len() == active_count && can_split => {
            uneven_slots(map, leaders, healthy)
        }
        PartitionCount::Fixed(_) | PartitionCount::Auto => None,
    };
    problem.map(|problem| format!("leaders are not balanced: {problem}"))
}

fn weight_of(map: &ClusterMap, node: &NodeId) -> f64 {
    partitioning::factor(map.members[node].weight())
}

/// Describes the numbers of led partitions, if moving one leadership would bring them closer to the weights.
fn uneven_counts(
    map: &ClusterMap,
    leaders: &BTreeMap<PartitionId, NodeId>,
    nodes: &BTreeSet<NodeId>,
) -> Option<String> {
    let mut counts: BTreeMap<_, _> = nodes.iter().map(|&node| (node, 0_u32)).collect();
    for &node in leaders.values() {
        counts.entry(node).and_modify(|count| *count += 1);
    }
    let (min, max) = (counts.values().min()?, counts.values().max()?);
    // The Sainte-Laguë method, as in the planner. The margin covers its rounding.
    let heights = |half: f64| {
        counts.iter().map(move |(node, &count)| (f64::from(count) + half) / weight_of(map, node))
    };
    let is_even =
        heights(-0.5).fold(f64::MIN, f64::max) <= heights(0.5).fold(f64::MAX, f64::min) + 0.01;
    (!is_even).then(|| format!("between {min} and {max} per node"))
}

/// Describes the member whose led slots are furthest from its share, if they are not close to it.
fn uneven_slots(
    map: &ClusterMap,
    leaders: &BTreeMap<PartitionId, NodeId>,
    nodes: &BTreeSet<NodeId>,
) -> Option<String> {
    let counts = slot_counts(map, |id| leaders.get(&id).copied());
    let databases = map.partitions.iter().filter(|(id, _)| !id.database().is_sharded());
    let with_database: BTreeSet<_> = databases.flat_map(|(_, it)| it.placement.nodes()).collect();
    let mut compared = nodes.clone();
    let slots_per_weight = loop {
        let led: u32 = compared.iter().map(|node| counts[node].led).sum();
        let per_weight = f64::from(led) / compared.iter().map(|it| weight_of(map, it)).sum::<f64>();
        // Beside a large unsharded database, a member stores too few slots to lead its share.
        let is_limited = |node: &&NodeId| {
            let part = (2.0 / f64::from(map.settings.replicas)).min(1.0);
            let limit = f64::from(counts[*node].stored) * part * (1.0 - 2.0 * SLOTS_TOLERANCE);
            with_database.contains(*node)
                && nodes.len() > map.settings.replicas.into()
                && limit < per_weight * weight_of(map, node)
        };
        let Some(&limited) = compared.iter().find(is_limited) else { break per_weight };
        compared.remove(&limited);
    };
    // The mean of only some members can itself be at a bound.
    let tolerance = SLOTS_TOLERANCE * if compared.len() < nodes.len() { 2.0 } else { 1.0 };
    let excesses = compared.iter().map(|node| {
        let (led, share) = (counts[node].led, slots_per_weight * weight_of(map, node));
        (node, led, share, (f64::from(led) - share).abs() - share * tolerance - ROUNDED_SLOTS)
    });
    let (node, led, share, excess) = excesses.max_by(|a, b| a.3.total_cmp(&b.3))?;
    let name = &map.members[node].name;
    (excess > 0.0).then(|| format!("{name} leads {led} slots, and its share is {share:.0}"))
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{Generation, MapChange};

    use super::*;
    use crate::admin::fixture::{apply, begin_split, finish_reshape, map};

    /// The problem if the partitions have these leaders, in the order of their ids.
    fn problem(map: &ClusterMap, leaders: &[u64], slow: &[u64]) -> Option<String> {
        let leaders = map.partitions.keys().copied().zip(leaders.iter().copied().map(NodeId::new));
        let healthy = map.members.keys().copied().filter(|node| !slow.contains(&node.number()));
        leaders_problem(map, &leaders.collect(), &healthy.collect())
    }

    fn automatic(mut map: ClusterMap) -> ClusterMap {
        apply(&mut map, &MapChange::SetPartitionCount { count: PartitionCount::Auto });
        map
    }

    #[test]
    fn a_fixed_number_of_partitions_is_spread_as_evenly_as_it_can_be() {
        let eight = map(&[100; 3], 8);
        assert_eq!(problem(&eight, &[1, 1, 1, 2, 2, 2, 3, 3], &[]), None);
        assert_eq!(
            problem(&eight, &[1, 1, 1, 1, 2, 2, 3, 3], &[]).as_deref(),
            Some("leaders are not balanced: between 2 and 4 per node")
        );
        assert_eq!(problem(&map(&[100; 3], 1), &[1], &[]), None);
        assert!(problem(&map(&[100; 3], 3), &[1, 1, 2], &[]).is_some());
        assert_eq!(problem(&eight, &[1; 8], &[2, 3]), None, "most members are slow");
        let weighted = map(&[200, 100, 100], 8);
        assert_eq!(problem(&weighted, &[1, 1, 1, 1, 2, 2, 3, 3], &[]), None);
        assert!(problem(&weighted, &[1, 1, 2, 2, 2, 3, 3, 3], &[]).is_some());
    }

    #[test]
    fn automatic_partitions_are_balanced_by_slots_and_weights() {
        assert_eq!(
            problem(&automatic(map(&[100; 3], 1)), &[1], &[]).as_deref(),
            Some("leaders are not balanced: n1 leads 16384 slots, and its share is 5461")
        );
        assert_eq!(problem(&automatic(map(&[100; 3], 3)), &[1, 2, 2], &[3]), None);
        let mut weighted = automatic(map(&[200, 100, 100], 2));
        begin_split(&mut weighted, 1);
        finish_reshape(&mut weighted);
        assert_eq!(problem(&weighted, &[1, 2, 3], &[]), None);
        assert!(problem(&weighted, &[2, 1, 3], &[]).is_some());
    }

    #[test]
    fn a_member_that_a_database_fills_need_not_lead() {
        let mut map = automatic(map(&[100; 4], 3));
        assert!(problem(&map, &[1, 2, 3], &[]).is_some());
        let (partition, generation) = (PartitionId::new(2001), Generation::new(1));
        apply(&mut map, &MapChange::CreateDatabase { partition, generation, node: NodeId::new(4) });
        assert_eq!(problem(&map, &[1, 2, 3, 4], &[]), None);
        assert!(problem(&map, &[1, 2, 2, 4], &[]).is_some());
    }

    #[test]
    fn another_number_than_the_fixed_one_is_not_ready() {
        let mut map = map(&[100], 2);
        assert_eq!(count_problem(&map), None);
        apply(&mut map, &MapChange::SetPartitionCount { count: PartitionCount::Fixed(5) });
        assert!(count_problem(&map).is_some_and(|text| text.ends_with("from 2 to 5")));
        assert_eq!(count_problem(&automatic(map)), None);
    }
}
