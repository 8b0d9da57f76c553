//! Automatic partitions in a cluster in which every node stores everything: one partition for each node, sized by its
//! weight, and led by it.

use super::auto::Auto;
use super::layout::{self, Part};
use super::{fixed_count, led_slots};
use crate::{MapChange, NodeId, Slot};

pub(super) fn balance(auto: &Auto<'_>) -> Option<MapChange> {
    let Auto { load, shares, parts } = auto;
    if !shares.nodes.iter().all(|&node| load.is_fit(node)) {
        return led_slots::move_leader(auto);
    }
    // In the order of the weights, so that the ranges do not depend on ids or names, which a restart can change.
    let mut weights: Vec<_> = shares.nodes.iter().map(|&node| load.weight(node)).collect();
    weights.sort_unstable();
    let start = |at: usize| {
        let before: i64 = weights[..at].iter().sum();
        u16::try_from(before * i64::from(Slot::COUNT) / weights.iter().sum::<i64>()).ok()
    };
    let cuts: Vec<_> = (0..weights.len()).filter_map(start).collect();
    if !parts.iter().map(Part::start).eq(cuts.iter().copied()) {
        // With all partitions at once, clients see fewer pauses.
        let is_ready = parts.iter().all(|part| layout::is_ready(load, part));
        let reshape = is_ready.then(|| fixed_count::approach(load, &cuts)).flatten();
        return reshape.or_else(|| led_slots::move_leader(auto));
    }
    let mut idle = shares.nodes.clone();
    let mut take = |weight: i64, is_wanted: &dyn Fn(NodeId) -> bool| {
        let at = idle.iter().position(|&node| load.weight(node) == weight && is_wanted(node));
        at.map(|at| idle.remove(at))
    };
    let misled: Vec<_> = (parts.iter().zip(weights))
        .filter(|(part, weight)| {
            take(*weight, &|it| part.placement.leader_node() == Some(it)).is_none()
        })
        .collect();
    misled.into_iter().find_map(|(part, weight)| {
        take(weight, &|node| part.has_replica_on(node)).map(|leader| part.led_by(leader))
    })
}
