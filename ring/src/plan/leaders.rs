//! Leader placement and leader balancing: a node that is alive, not leaving and not slow. Leaders are spread
//! evenly. A leadership moves without data, so nothing here waits.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster_load::ClusterLoad;
use crate::{GroupId, MapChange, NodeId};

/// Chooses a new leader for a partition that has none, or whose leader should not lead.
pub(super) fn assign_leader(load: &ClusterLoad<'_>) -> Option<MapChange> {
    load.partitions().find_map(|(group, placement)| {
        let nodes: Vec<_> = placement.nodes().collect();
        let current = placement.leader_node().filter(|node| load.eligible.contains(node));
        if load.mostly_slow {
            // An elected leader is kept.
            let elected = load.reported_leader(group).filter(|node| load.eligible.contains(node));
            let leader = elected.or(current).or_else(|| load.choose_leader(group, &nodes))?;
            let changes = current != Some(leader);
            return changes.then_some(MapChange::SetPlacement {
                group,
                nodes,
                leader: Some(leader),
            });
        }
        if current.is_some_and(|node| load.healthy.contains(&node)) {
            return None;
        }
        let leader = load.choose_leader(group, &nodes)?;
        if current.is_some() && !load.healthy.contains(&leader) {
            // All its replicas are on slow members, so a change would not help.
            return None;
        }
        Some(MapChange::SetPlacement { group, nodes, leader: Some(leader) })
    })
}

/// Moves a counted leadership from a node to one with at least two fewer, or the equivalent for their weights: directly if
/// a partition has replicas on both, else along a chain of nodes, starting with its last link. Each such move makes the
/// counts more even or the chain shorter.
pub(super) fn balance_leaders(load: &ClusterLoad<'_>) -> Option<MapChange> {
    if load.mostly_slow {
        return None;
    }
    let heights: BTreeSet<_> = load.healthy.iter().map(|&node| height(load, node, 0)).collect();
    let lowest = load.healthy.iter().map(|&node| height(load, node, 1)).min()?;
    if *heights.last()? <= lowest {
        return None;
    }
    let moves = leader_moves(load);
    let next_move = heights.iter().rev().find_map(|&top| last_move(load, &moves, top))?;
    let group = *moves.get(&next_move)?.iter().min_by_key(|&&group| {
        let leads_already = load.reported_leader(group) == Some(next_move.target);
        (!leads_already, load.rank(group, next_move.target), group)
    })?;
    let nodes = load.cluster_map.placement(group)?.nodes().collect();
    Some(MapChange::SetPlacement { group, nodes, leader: Some(next_move.target) })
}

/// The [height](ClusterLoad::height) of the node's last leadership, after it has got `added` more.
fn height(load: &ClusterLoad<'_>, node: NodeId, added: usize) -> i64 {
    load.height(node, load.leader_counts.get(&node).copied().unwrap_or(0) + added)
}

/// `source` leads a partition that also has a replica on `target`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct LeaderMove {
    source: NodeId,
    target: NodeId,
}

fn leader_moves(load: &ClusterLoad<'_>) -> BTreeMap<LeaderMove, Vec<GroupId>> {
    let mut links: BTreeMap<LeaderMove, Vec<GroupId>> = BTreeMap::new();
    for (group, placement) in load.partitions().filter(|&(group, _)| load.is_counted(group)) {
        let Some(source) = placement.leader_node() else { continue };
        if !load.healthy.contains(&source) {
            continue;
        }
        let others = placement.nodes().filter(|&it| it != source && load.healthy.contains(&it));
        for target in others {
            links.entry(LeaderMove { source, target }).or_default().push(group);
        }
    }
    links
}

/// The last link of a shortest chain from a node whose last leadership has the height `top` to one where another would be
/// lower. Called with the highest first, so no node of the chain is above `top`.
fn last_move(
    load: &ClusterLoad<'_>,
    moves: &BTreeMap<LeaderMove, Vec<GroupId>>,
    top: i64,
) -> Option<LeaderMove> {
    let mut reached: BTreeSet<NodeId> =
        load.healthy.iter().copied().filter(|&node| height(load, node, 0) == top).collect();
    let mut frontier = reached.clone();
    while !frontier.is_empty() {
        let new_moves = moves.keys().filter(|it| frontier.contains(&it.source)).copied();
        let new_moves: Vec<_> = new_moves.filter(|it| !reached.contains(&it.target)).collect();
        let last_moves = new_moves.iter().copied().filter(|it| height(load, it.target, 1) < top);
        if let Some(next_move) =
            last_moves.min_by_key(|it| (height(load, it.target, 1), it.source, it.target))
        {
            return Some(next_move);
        }
        frontier = new_moves.iter().map(|it| it.target).collect();
        reached.extend(&frontier);
    }
    None
}
