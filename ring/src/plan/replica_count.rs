//! Number of replicas: the configured number, on nodes that are not leaving.

use std::collections::BTreeSet;

use super::cluster_load::ClusterLoad;
use crate::{GroupId, MapChange, NodeId, Placement, REPLICAS_MAX};

/// Adds missing replicas, and moves replicas away from leaving nodes.
pub(super) fn restore_replicas(load: &ClusterLoad<'_>) -> Option<MapChange> {
    load.groups().find_map(|(group, placement)| {
        let is_full = group != GroupId::Controller
            && placement.replicas.len() >= load.cluster_map.settings.replicas.into();
        if is_full && placement.nodes().all(|node| load.eligible.contains(&node)) {
            return None;
        }
        let nodes = restored_nodes(load, group, placement);
        let same = placement.nodes().collect::<BTreeSet<_>>() == nodes.iter().copied().collect();
        (!same).then(|| load.set_placement(group, nodes))
    })
}

/// Removes surplus replicas. Not while one of them is on an unresponsive node: the others may then be needed.
pub(super) fn remove_surplus_replica(cluster_load: &ClusterLoad<'_>) -> Option<MapChange> {
    cluster_load.groups().find_map(|(group, placement)| {
        let replicas = usize::from(cluster_load.cluster_map.settings.replicas);
        if group != GroupId::Controller && placement.replicas.len() <= replicas {
            return None;
        }
        let mut nodes: Vec<_> = placement.nodes().collect();
        let all_alive = nodes.iter().all(|node| cluster_load.eligible.contains(node));
        if !all_alive || nodes.len() <= replicas_wanted(cluster_load, group, &nodes) {
            return None;
        }
        let leader = placement.leader_node().or_else(|| cluster_load.reported_leader(group));
        let removable = placement.nodes().filter(|&node| !cluster_load.is_starting(group, node));
        let surplus = removable.max_by_key(|&node| {
            let zone_count = cluster_load.count_in_zone(&nodes, cluster_load.zone(node));
            let load = cluster_load.load(group, node);
            (leader != Some(node), zone_count, load, cluster_load.rank(group, node))
        })?;
        nodes.retain(|&node| node != surplus);
        Some(cluster_load.set_placement(group, nodes))
    })
}

/// Nodes for a complete placement: current nodes that stay, then the best candidates, then leaving nodes
/// whose replica no other node can take.
fn restored_nodes(load: &ClusterLoad<'_>, group: GroupId, placement: &Placement) -> Vec<NodeId> {
    let (mut nodes, mut leaving): (Vec<_>, Vec<_>) =
        placement.nodes().partition(|&node| load.is_active(node) || load.is_starting(group, node));
    let (target_count, attainable_count) =
        (replicas_wanted(load, group, &nodes), replicas_attainable(load, group, &nodes));
    while nodes.len() < target_count {
        let others = load.eligible.iter().copied();
        let others = others.filter(|&node| !nodes.contains(&node) && load.can_host(group, node));
        let best = others.min_by_key(|&node| {
            let zone_count = load.count_in_zone(&nodes, load.zone(node));
            (zone_count, load.is_slow(node), load.load(group, node), load.rank(group, node))
        });
        match best {
            Some(node) => nodes.push(node),
            None => break,
        }
    }
    let is_alive = |node: &NodeId| load.observed.alive.contains(node);
    leaving.sort_by_key(|node| (load.observed.departing.contains(node), !is_alive(node)));
    while nodes.len() < attainable_count
        && leaving.first().is_some_and(|node| !load.observed.departing.contains(node))
    {
        nodes.push(leaving.remove(0));
    }
    // Without the leaving nodes, the rest must still have a majority: a group with an unresponsive majority
    // could neither complete this change nor revert it.
    if 2 * nodes.iter().filter(|node| is_alive(node)).count() <= nodes.len() {
        nodes.extend(leaving);
        nodes.truncate(REPLICAS_MAX.into());
    }
    nodes
}

/// Number of controller voters for this number of members: 1, 3 or 5.
#[must_use]
pub const fn controller_voters_count(members_count: usize) -> usize {
    match members_count {
        0..3 => 1,
        3..5 => 3,
        5.. => 5,
    }
}

/// Maximum number of replicas for the group. `kept`: the nodes that have one and stay.
fn replicas_wanted(load: &ClusterLoad<'_>, group: GroupId, kept: &[NodeId]) -> usize {
    match group {
        GroupId::Partition(_) => load.cluster_map.settings.replicas.into(),
        GroupId::Controller => {
            let unresponsive_count =
                kept.iter().filter(|node| !load.eligible.contains(node)).count();
            controller_voters_count(load.eligible.len() + unresponsive_count)
        }
    }
}

/// Number of replicas that the group could have with unlimited memory, but at least as many as writes need.
/// `kept`: the nodes that have one and stay.
fn replicas_attainable(load: &ClusterLoad<'_>, group: GroupId, kept: &[NodeId]) -> usize {
    let target_count = replicas_wanted(load, group, kept);
    match group {
        GroupId::Controller => target_count,
        GroupId::Partition(_) => {
            let unresponsive_count =
                kept.iter().filter(|node| !load.eligible.contains(node)).count();
            let nodes_max = load.eligible.len() + unresponsive_count;
            target_count.min(nodes_max).max(load.cluster_map.settings.replicas_min.into())
        }
    }
}
