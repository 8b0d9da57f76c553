//! Fewer partitions after a cluster has shrunk: a partition gets the nodes and the leader of its neighbour, where the
//! bounds allow that, and the two are merged.
//!
//! The pair that needs the least movement is chosen. Each step makes it cheaper, so it is chosen again until it is merged.

use super::auto::Auto;
use super::layout::{self, Part, RESHAPE_PARTITIONS_MAX};
use super::level::Level;
use crate::{Child, MapChange, NodeId, SlotRange};

/// Children of splits that have one of this many newest ids are merged last, so that a split is not undone at once.
const FRESH_IDS: u16 = 32;

/// The number of partitions above which they are merged: 4 for each node in a cluster of 4, and 8 from 64 nodes on. A
/// growing cluster needs fewer, so it does not merge the pieces that it has just cut.
fn partitions_max(nodes_count: usize) -> usize {
    let count = nodes_count as f64;
    (count * (2.0 + count.log2()).min(8.0)) as usize
}

pub(super) fn reduce_partitions(auto: &Auto<'_>) -> Option<MapChange> {
    let Auto { load, shares, parts } = auto;
    let is_wanted = parts.len() > partitions_max(shares.nodes.len())
        && layout::has_reshapes(load)
        && shares.is_balanced()
        && auto.is_steady()
        && auto.is_settled();
    if !is_wanted {
        return None;
    }
    let newest = parts.iter().map(|part| part.id.number()).max()?;
    let is_fresh = |part: &Part<'_>| {
        let origin = load.cluster_map.partitioning.origins.get(&part.id);
        newest - part.id.number() < FRESH_IDS && origin.is_some_and(|it| it.parents.len() == 1)
    };
    let is_alike = |one: &Part<'_>, next: &Part<'_>| {
        one.has_nodes_of(next)
            && one.placement.leader_node() == next.placement.leader_node()
            && !(is_fresh(one) || is_fresh(next))
    };
    let runs =
        parts.chunk_by(is_alike).filter(|run| run.len() > 1 && layout::is_ready(load, &run[0]));
    match runs.max_by_key(|run| run.len()) {
        Some(run) => merge(auto, &run[..run.len().min(RESHAPE_PARTITIONS_MAX)]),
        None => gather(auto, is_fresh),
    }
}

fn merge(auto: &Auto<'_>, parents: &[Part<'_>]) -> Option<MapChange> {
    let slots = SlotRange::joined(parents.iter().map(|it| it.slots))?;
    let leader = parents.first()?.placement.leader_node()?;
    layout::begin_reshape(auto.load, parents, vec![Child { slots, leader }])
}

/// Makes a partition more like one of its neighbours, or merges them.
fn gather(auto: &Auto<'_>, is_fresh: impl Fn(&Part<'_>) -> bool) -> Option<MapChange> {
    let Auto { load, shares, parts } = auto;
    // More members may come or go, and the merge would have to wait anyway.
    if load.observed.has_changing_members || load.observed.defers_reshapes {
        return None;
    }
    let takes = |levels: &[Level], node: NodeId, slots: i64| {
        shares.index(node).is_some_and(|at| levels[at].plus(slots).violation() == 0)
    };
    let cost = |part: &Part<'_>, goal: &Part<'_>| {
        let slots = i64::from(part.slots.len());
        let (from, to) = part.placement.leader_node().zip(goal.placement.leader_node())?;
        let mut sources = part.placement.nodes().filter(|&node| !goal.has_replica_on(node));
        let moved_count = sources.clone().count();
        let mut targets = goal.placement.nodes().filter(|&node| !part.has_replica_on(node));
        let fits = (from == to
            || takes(&shares.led, from, -slots) && takes(&shares.led, to, slots))
            && sources.all(|node| takes(&shares.stored, node, -slots))
            && targets.all(|node| takes(&shares.stored, node, slots));
        let moved_slots = moved_count * usize::from(part.slots.len());
        fits.then_some((is_fresh(part) || is_fresh(goal), moved_slots, from != to, slots))
    };
    let pairs = parts.windows(2).flat_map(|it| [(&it[0], &it[1]), (&it[1], &it[0])]);
    let mut pairs: Vec<_> =
        pairs.filter_map(|(part, goal)| Some((cost(part, goal)?, part, goal))).collect();
    pairs.sort_by_key(|&(cost, ..)| cost);
    pairs.into_iter().find_map(|(_, part, goal)| {
        let leader = goal.placement.leader_node()?;
        if part.has_nodes_of(goal) && part.placement.leader_node() == Some(leader) {
            let mut parents = [*part, *goal];
            parents.sort_by_key(Part::start);
            return merge(auto, &parents);
        }
        if part.has_nodes_of(goal) {
            return layout::is_ready(load, part).then(|| part.led_by(leader));
        }
        // The new leader comes first, so that no third node leads meanwhile.
        let nodes = layout::closer_nodes(load, part, goal, |nodes| !nodes.contains(&leader))?;
        let leader = Some(leader).filter(|it| nodes.contains(it));
        leader.map(|_| MapChange::SetPlacement { group: part.group(), nodes, leader })
    })
}
