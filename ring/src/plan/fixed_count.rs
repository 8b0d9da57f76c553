//! Reshapes towards a fixed number of equal partitions: splits at the intended boundaries, moves of the pieces of each
//! intended range to the nodes of its largest piece, and merges.
//!
//! Each reshape adds an intended boundary or removes another one, and never does the opposite, so this ends.

use super::cluster_load::ClusterLoad;
use super::layout::{self, Part, RESHAPE_PARTITIONS_MAX};
use crate::{MapChange, NodeId, PartitionCount, Slot};

/// The first slots of the intended partitions, if the map has others and reshapes can change that.
pub(super) fn pending_cuts(load: &ClusterLoad<'_>) -> Option<Vec<u16>> {
    let PartitionCount::Fixed(count) = load.cluster_map.partitioning.count else { return None };
    if !layout::has_reshapes(load) {
        return None;
    }
    let start = |at| u16::try_from(u32::from(at) * u32::from(Slot::COUNT) / u32::from(count)).ok();
    let cuts: Vec<_> = (0..count).filter_map(start).collect();
    let is_reached = layout::parts(load).iter().map(Part::start).eq(cuts.iter().copied());
    (!is_reached).then_some(cuts)
}

/// The next step towards partitions that start at these slots.
pub(super) fn approach(load: &ClusterLoad<'_>, cuts: &[u16]) -> Option<MapChange> {
    let parts = layout::parts(load);
    let is_joinable = |one: &Part<'_>, next: &Part<'_>| {
        one.has_nodes_of(next) && layout::is_ready(load, one) && layout::is_ready(load, next)
    };
    let mut runs = parts.chunk_by(is_joinable).filter(|run| layout::is_ready(load, &run[0]));
    runs.find_map(|run| reshape(load, &parts, run, cuts)).or_else(|| gather(load, &parts, cuts))
}

/// Reshapes the first partitions of a run on the same nodes that are not as intended.
fn reshape(
    load: &ClusterLoad<'_>,
    parts: &[Part<'_>],
    run: &[Part<'_>],
    cuts: &[u16],
) -> Option<MapChange> {
    let room = layout::room(parts);
    let parents = first_parents(run, cuts, room);
    let (start, end) = (parents.first()?.start(), parents.last()?.end());
    let inner = cuts_in(cuts, parents);
    let (kept, new): (Vec<u16>, Vec<u16>) =
        inner.iter().partition(|&&cut| parents.iter().any(|it| it.start() == cut));
    // Of too many new cuts, evenly spaced ones: later reshapes split those children again.
    let children_max = RESHAPE_PARTITIONS_MAX.min(parents.len() + room);
    let new_count = new.len().min(children_max - 1 - kept.len());
    let new = (1..=new_count).map(|at| new[at * (new.len() + 1) / (new_count + 1) - 1]);
    let mut chosen: Vec<_> = new.chain(kept).collect();
    chosen.sort_unstable();
    let children =
        layout::with_leaders(load, parts, parents, &layout::ranges(start, &chosen, end))?;
    layout::begin_reshape(load, parents, children)
}

/// The first partitions of a run that a reshape can improve, as many as fit into one.
fn first_parents<'a, 'b>(run: &'a [Part<'b>], cuts: &[u16], room: usize) -> &'a [Part<'b>] {
    let can_split = |parts: &[Part<'_>]| room > 0 && !cuts_in(cuts, parts).is_empty();
    // A section lies between boundaries that stay.
    let sections = run.chunk_by(|_, next| cuts.binary_search(&next.start()).is_err());
    let changes = |section: &&[Part<'_>]| section.len() > 1 || can_split(section);
    let skipped = sections.clone().take_while(|it| !changes(it)).count();
    let available: usize = sections.skip(skipped).take_while(changes).map(<[_]>::len).sum();
    let rest = &run[skipped..skipped + available];
    let count_min = if rest.get(..1).is_some_and(can_split) { 1 } else { 2 };
    let fits = |&count: &usize| cuts_in(cuts, &rest[..count]).len() < RESHAPE_PARTITIONS_MAX;
    let count = (1..=RESHAPE_PARTITIONS_MAX.min(available)).take_while(fits).count();
    &rest[..count.max(count_min).min(available)]
}

/// The cuts that are inside of these adjacent partitions.
fn cuts_in<'a>(cuts: &'a [u16], parts: &[Part<'_>]) -> &'a [u16] {
    let Some((first, last)) = parts.first().zip(parts.last()) else { return &[] };
    &cuts[cuts.partition_point(|&it| it <= first.start())
        ..cuts.partition_point(|&it| it < last.end())]
}

/// Moves a piece of an intended range to the nodes of its largest piece.
fn gather(load: &ClusterLoad<'_>, parts: &[Part<'_>], cuts: &[u16]) -> Option<MapChange> {
    if !load.can_start_move() {
        return None;
    }
    let is_cut = |slot| cuts.binary_search(&slot).is_ok();
    let to_largest = |pieces: &[Part<'_>]| {
        let goal = pieces.iter().max_by_key(|it| it.slots.len())?;
        pieces.iter().find_map(|part| {
            let leader = part.placement.leader_node();
            let moves_leader = |nodes: &[NodeId]| leader.is_some_and(|it| !nodes.contains(&it));
            let nodes = layout::closer_nodes(load, part, goal, moves_leader)?;
            Some(load.set_placement(part.group(), nodes))
        })
    };
    let sections = || parts.chunk_by(|_, next| !is_cut(next.start())).filter(|it| it.len() > 1);
    let mut whole_ranges = sections().filter(|it| cuts_in(cuts, it).is_empty());
    whole_ranges.find_map(to_largest).or_else(|| {
        // A merge must make room for the splits.
        let pair = &sections().next()?[..2];
        (layout::room(parts) == 0).then(|| to_largest(pair)).flatten()
    })
}
