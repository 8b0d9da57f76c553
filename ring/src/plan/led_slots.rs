//! Led slots within their bounds, with an automatic number of partitions: leaderships of whole partitions move where
//! that suffices; otherwise a piece is cut off for another leader.
//!
//! While a member is unresponsive or slow, only its own leaderships move. When it is back, the previous assignment is
//! among those that the search tries, so no partition needs to be split.

use super::auto::Auto;
use super::layout;
use super::level::{self, Level, Pair, Transfer};
use crate::{Child, MapChange};

/// Maximum number of moves that one search tries. It takes about a millisecond.
const TRIES_MAX: usize = 5000;

/// A possible change of a partition's leader. Nodes are indexes of the shares.
#[derive(Clone, Copy)]
struct Handover {
    /// Index of the partition.
    part: usize,
    slots: i64,
    source: usize,
    target: usize,
}

impl Handover {
    fn pair(&self, levels: &[Level]) -> Pair {
        Pair::of(levels, self.source, self.target)
    }
}

/// Moves the leadership of a whole partition.
pub(super) fn move_leader(auto: &Auto<'_>) -> Option<MapChange> {
    let (levels, handovers) = (&auto.shares.led, handovers(auto));
    handovers.first()?;
    let levelling = || handovers.iter().filter(|it| it.pair(levels).levels(it.slots)).copied();
    let gain = |it: &Handover| it.pair(levels).gain(it.slots);
    let handover = Search::first_move(levels, &handovers)
        .or_else(|| levelling().filter(|it| gain(it) > 0).max_by_key(gain))
        .or_else(|| {
            // Without any candidate, the search for a chain is not worth its time.
            levelling().next().filter(|_| auto.can_split())?;
            let link = next_transfer(levels, &handovers).map(|it| (it.source, it.target))?;
            levelling().filter(|it| (it.source, it.target) == link).max_by_key(|it| it.slots)
        })?;
    Some(auto.parts[handover.part].led_by(auto.shares.nodes[handover.target]))
}

/// Splits a partition, so that another of its nodes leads a piece of it.
pub(super) fn cut(auto: &Auto<'_>) -> Option<MapChange> {
    let Auto { load, shares, parts } = auto;
    if !(auto.can_split() && auto.is_steady()) {
        return None;
    }
    let handovers = handovers(auto);
    let Transfer { source, target, slots } = next_transfer(&shares.led, &handovers)?;
    let on_link = handovers.iter().filter(|it| (it.source, it.target) == (source, target));
    let part = parts[on_link.filter(|it| it.slots > slots).max_by_key(|it| it.slots)?.part];
    let cut = part.end() - u16::try_from(slots).ok()?;
    let children =
        layout::ranges(part.start(), &[cut], part.end()).into_iter().zip([source, target]);
    let children = children.map(|(slots, at)| Child { slots, leader: shares.nodes[at] });
    layout::begin_reshape(load, &[part], children.collect())
}

fn next_transfer(levels: &[Level], handovers: &[Handover]) -> Option<Transfer> {
    level::next_transfer(levels, handovers.iter().map(|it| (it.source, it.target)))
}

/// All possible handovers; none if leaderships should stay where they are.
fn handovers(auto: &Auto<'_>) -> Vec<Handover> {
    let Auto { load, shares, parts } = auto;
    let is_healthy: Vec<_> = shares.nodes.iter().map(|it| load.healthy.contains(it)).collect();
    let mut nodes = shares.nodes.iter().zip(&is_healthy);
    let is_complete = nodes.all(|(&node, &is_healthy)| is_healthy || load.is_slow_for_long(node));
    if load.mostly_slow || !is_complete || shares.led.iter().all(|it| it.violation() == 0) {
        return Vec::new();
    }
    let index = |node| shares.index(node).filter(|&at| is_healthy[at]);
    let mut handovers = Vec::new();
    for (at, part) in parts.iter().enumerate() {
        let Some(source) = part.placement.leader_node().and_then(index) else { continue };
        let slots = part.slots.len().into();
        let targets = part.placement.nodes().filter_map(index).filter(|&it| it != source);
        handovers.extend(targets.map(|target| Handover { part: at, slots, source, target }));
    }
    handovers
}

/// Depth-first search for the handovers that leave the fewest slots outside of the bounds. Each of them fits the bounds
/// of both nodes, so the first one is progress even if the next plan finds others.
struct Search<'a> {
    levels: Vec<Level>,
    handovers: &'a [Handover],
    /// For each node outside of its bounds, the indexes of the handovers that could help it.
    options: Vec<(usize, Vec<usize>)>,
    /// Indexes of the handovers made so far.
    made: Vec<usize>,
    /// For each handover, true if an earlier branch has tried all combinations with it.
    is_excluded: Vec<bool>,
    tries_left: usize,
    /// The highest reduction of the slots outside of the bounds, and its first handover.
    best: (i64, Option<usize>),
}

impl<'a> Search<'a> {
    fn first_move(levels: &[Level], handovers: &'a [Handover]) -> Option<Handover> {
        let mut options: Vec<_> = (0..levels.len()).map(|node| (node, Vec::new())).collect();
        for (at, it) in
            handovers.iter().enumerate().filter(|(_, it)| it.pair(levels).fits(it.slots))
        {
            for node in [it.source, it.target].into_iter().filter(|&it| levels[it].violation() > 0)
            {
                options[node].1.push(at);
            }
        }
        options.retain(|(_, options)| !options.is_empty());
        options.sort_by_key(|(_, options)| options.len());
        for (_, options) in &mut options {
            options.sort_by_key(|&at| -handovers[at].pair(levels).gain(handovers[at].slots));
        }
        let mut search = Self {
            levels: levels.to_vec(),
            handovers,
            options,
            made: Vec::new(),
            is_excluded: vec![false; handovers.len()],
            tries_left: TRIES_MAX,
            best: (0, None),
        };
        search.visit(0, 0);
        search.best.1.map(|at| handovers[at])
    }

    /// Tries the handovers for the nodes from this index of `options` on. `gain`: that of those made so far.
    fn visit(&mut self, from: usize, gain: i64) {
        if gain > self.best.0 {
            self.best = (gain, self.made.first().copied());
        }
        let violation = |at: usize| self.levels[self.options[at].0].violation();
        let Some(next) = (from..self.options.len()).find(|&at| violation(at) > 0) else { return };
        let attainable = gain + (next..self.options.len()).map(violation).sum::<i64>();
        let mut tried = Vec::new();
        for option in 0..self.options[next].1.len() {
            let at = self.options[next].1[option];
            let handover @ Handover { part, slots, source, target } = self.handovers[at];
            let pair = handover.pair(&self.levels);
            if self.tries_left == 0 || attainable <= self.best.0 {
                break;
            }
            let is_moved = || self.made.iter().any(|&it| self.handovers[it].part == part);
            if self.is_excluded[at] || !pair.fits(slots) || is_moved() {
                continue;
            }
            self.tries_left -= 1;
            self.made.push(at);
            (self.levels[source], self.levels[target]) =
                (pair.source.plus(-slots), pair.target.plus(slots));
            self.visit(next, gain + pair.gain(slots));
            (self.levels[source], self.levels[target]) = (pair.source, pair.target);
            self.made.pop();
            self.is_excluded[at] = true;
            tried.push(at);
        }
        if self.tries_left > 0 && attainable > self.best.0 {
            self.visit(next + 1, gain);
        }
        tried.into_iter().for_each(|at| self.is_excluded[at] = false);
    }
}
