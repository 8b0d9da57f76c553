//! Shares and bounds of the nodes in a cluster with an automatic number of partitions.
//!
//! Shares follow the weights, as far as zones allow and no node would store a slot twice. Members that are unresponsive
//! or slow for a while keep their shares, so the others have no reason to change. An unsharded database counts as the
//! number of slots that has as many bytes.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_load::ClusterLoad;
use super::level::Level;
use crate::{Database, GroupId, NodeId, Placement, Slot};

/// Led slots may differ from the share by this part of it.
const LED_TOLERANCE: f64 = 0.1;

/// The same for stored slots. It is less, because a node can only lead slots that it stores.
pub(super) const STORED_TOLERANCE: f64 = 0.09;

/// The same where each zone stores each slot once. A zone with one node more than another has smaller shares, and its
/// nodes should still be near the mean of the cluster.
const STORED_TOLERANCE_IN_ZONE: f64 = 0.06;

/// The sharded database counts as at least this large. Otherwise a few keys in a new cluster would move all its slots.
const SHARDED_BYTES_MIN: u64 = 8 << 20;

const SLOTS: f64 = Slot::COUNT as f64;

/// The nodes that have a share. All vectors have the order of `nodes`.
pub(super) struct Shares {
    /// Ascending.
    pub(super) nodes: Vec<NodeId>,
    /// Stored slots, including unsharded databases.
    pub(super) stored: Vec<Level>,
    /// Led slots of the sharded database.
    pub(super) led: Vec<Level>,
    /// The part of the stored slots that stands for unsharded databases.
    pub(super) database_slots: Vec<i64>,
    /// The stored slots that the weight alone would give each node.
    pub(super) by_weight: Vec<f64>,
    /// False while reports are missing that could change the sizes of unsharded databases.
    pub(super) is_certain: bool,
    sizes: BTreeMap<GroupId, i64>,
}

impl Shares {
    pub(super) fn new(load: &ClusterLoad<'_>) -> Self {
        let map = load.cluster_map;
        let is_relieved = |node| {
            load.is_slow_for_long(node)
                && map.partitions.values().all(|it| it.placement.replica_on(node).is_none())
        };
        let members = map.members.keys().copied();
        let nodes: Vec<_> = members.filter(|&it| load.is_active(it) && !is_relieved(it)).collect();
        let (sizes, is_certain) = database_sizes(load);
        let none = vec![0; nodes.len()];
        let (mut stored, mut led, mut database_slots) = (none.clone(), none.clone(), none);
        for (&id, partition) in &map.partitions {
            let (size, leader) = (sizes.get(&GroupId::Partition(id)), partition.placement.leader);
            for replica in &partition.placement.replicas {
                let Ok(at) = nodes.binary_search(&replica.node) else { continue };
                let slots = size.copied().unwrap_or(partition.slots.len().into());
                stored[at] += slots;
                match size {
                    Some(_) => database_slots[at] += slots,
                    None if leader == Some(replica.id) => led[at] += slots,
                    None => {}
                }
            }
        }
        let weights: Vec<_> = nodes.iter().map(|&node| load.weight(node) as f64).collect();
        let offsets: Vec<_> = database_slots.iter().map(|&slots| slots as f64).collect();
        let sharded = sharded_shares(load, &nodes, &weights, &offsets);
        let per_weight = sharded.iter().chain(&offsets).sum::<f64>() / weights.iter().sum::<f64>();
        let by_weight: Vec<_> = weights.iter().map(|weight| weight * per_weight).collect();
        let tolerance = stored_tolerance(load, &nodes);
        let stored = (0..nodes.len())
            .map(|at| Level::new(stored[at], sharded[at] + offsets[at], tolerance))
            .collect();
        let led = led.into_iter().zip(led_shares(load, &nodes, &sharded, &offsets));
        let led = led.map(|(slots, share)| Level::new(slots, share, LED_TOLERANCE));
        Self { nodes, stored, led: led.collect(), database_slots, by_weight, is_certain, sizes }
    }

    pub(super) fn index(&self, node: NodeId) -> Option<usize> {
        self.nodes.binary_search(&node).ok()
    }

    /// The size of an unsharded database in slots; at least 1, so that empty ones are spread too.
    pub(super) fn database_size(&self, group: GroupId) -> Option<i64> {
        self.sizes.get(&group).copied()
    }

    /// Returns true if all nodes are within their bounds.
    pub(super) fn is_balanced(&self) -> bool {
        self.stored.iter().chain(&self.led).all(|level| level.violation() == 0)
    }
}

fn stored_tolerance(load: &ClusterLoad<'_>, nodes: &[NodeId]) -> f64 {
    let zones: BTreeSet<_> = nodes.iter().map(|&node| load.zone(node)).collect();
    let has_all = zones.len() > 1 && zones.len() == load.cluster_map.settings.replicas.into();
    if has_all { STORED_TOLERANCE_IN_ZONE } else { STORED_TOLERANCE }
}

/// The size of each unsharded database in slots, and true if the reports suffice for that.
fn database_sizes(load: &ClusterLoad<'_>) -> (BTreeMap<GroupId, i64>, bool) {
    let map = load.cluster_map;
    // A group that waits for its operator must not stop all balancing.
    let is_expected = |placement: &Placement| {
        let running = placement.nodes().filter(|node| load.observed.alive.contains(node));
        2 * running.count() > placement.replicas.len()
    };
    let databases = || map.partitions.iter().filter(|(id, _)| !id.database().is_sharded());
    if databases().next().is_none() {
        return (BTreeMap::new(), true);
    }
    let (mut bytes, mut slots) = (0.0, 0.0);
    for (&id, partition) in map.partitions_of(Database::ZERO) {
        if let Some(report) = load.report(GroupId::Partition(id)) {
            (bytes, slots) =
                (bytes + report.bytes as f64, slots + f64::from(partition.slots.len()));
        }
    }
    let slot_bytes = (bytes / f64::max(slots, 1.0)).max(SHARDED_BYTES_MIN as f64 / SLOTS);
    let size = |group| {
        let bytes = load.report(group).map_or(0, |report| report.bytes);
        (group, (bytes as f64 / slot_bytes).clamp(1.0, f64::from(u32::MAX)) as i64)
    };
    let sizes = databases().map(|(&id, _)| size(GroupId::Partition(id))).collect();
    let is_certain = map.partitions.iter().all(|(&id, it)| {
        load.report(GroupId::Partition(id)).is_some() || !it.is_open || !is_expected(&it.placement)
    });
    (sizes, is_certain)
}

/// The slots of the sharded database that each node should store. `offsets`: its unsharded databases.
fn sharded_shares(
    load: &ClusterLoad<'_>,
    nodes: &[NodeId],
    weights: &[f64],
    offsets: &[f64],
) -> Vec<f64> {
    let mut zones: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for (at, &node) in nodes.iter().enumerate() {
        zones.entry(load.zone(node)).or_default().push(at);
    }
    let replicas = nodes.len().min(load.cluster_map.settings.replicas.into());
    // Each partition has `depth` replicas in each zone that has as many nodes, and one more in some.
    let placed = |depth: usize| zones.values().map(|zone| zone.len().min(depth)).sum::<usize>();
    let depth = (0..=replicas).rfind(|&depth| placed(depth) <= replicas).unwrap_or(0);
    let of_node = |at: usize, height: f64| (height * weights[at] - offsets[at]).clamp(0.0, SLOTS);
    let of_nodes = |zone: &[usize], height| zone.iter().map(|&at| of_node(at, height)).sum::<f64>();
    let of_zone = |zone: &[usize], height| {
        let slots = |depth: usize| zone.len().min(depth) as f64 * SLOTS;
        of_nodes(zone, height).clamp(slots(depth), slots(depth + 1))
    };
    let top = SLOTS + offsets.iter().sum::<f64>();
    let of_all = |height| zones.values().map(|zone| of_zone(zone, height)).sum();
    let height = solve(top, replicas as f64 * SLOTS, of_all);
    let mut shares = vec![0.0; nodes.len()];
    for zone in zones.values() {
        let height = solve(top, of_zone(zone, height), |height| of_nodes(zone, height));
        zone.iter().for_each(|&at| shares[at] = of_node(at, height));
    }
    shares
}

/// The slots that each node should lead. `sharded`: those that it should store.
fn led_shares(
    load: &ClusterLoad<'_>,
    nodes: &[NodeId],
    sharded: &[f64],
    offsets: &[f64],
) -> Vec<f64> {
    // Nodes that store few slots beside a large database have some of them in common, so they cannot lead all.
    let part = (2.0 / f64::from(load.cluster_map.settings.replicas)).min(1.0);
    let limits: Vec<_> = (nodes.iter().zip(sharded).zip(offsets))
        .map(|((&node, &stored), &offset)| {
            let limit = if offset > stored { stored * part } else { stored };
            (load.weight(node) as f64, if load.is_slow_for_long(node) { 0.0 } else { limit })
        })
        .collect();
    let shares = |height: f64| limits.iter().map(move |(weight, limit)| limit.min(height * weight));
    shares(solve(SLOTS, SLOTS, |height| shares(height).sum())).collect()
}

/// The least argument up to `top` at which a rising function reaches the value, by bisection.
fn solve(top: f64, value: f64, function: impl Fn(f64) -> f64) -> f64 {
    let (mut low, mut high) = (0.0, top);
    while high - low > 1e-7 * f64::max(high, 1e-3) {
        let middle = f64::midpoint(low, high);
        *(if function(middle) < value { &mut low } else { &mut high }) = middle;
    }
    high
}
