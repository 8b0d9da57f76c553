//! Bounded loads: a node's slots, stored or led, against its share and its bounds; and the effect of a transfer of slots
//! between two nodes.
//!
//! Every transfer that is allowed here reduces the slots outside of the bounds, or keeps their number and reduces the
//! squared deviations from the shares. So any sequence of them ends.

/// A transfer must leave this much of the difference between two nodes' ratios unused to count as levelling. Sizes of
/// databases must then change by twice as much before it is reversed.
pub(super) const HYSTERESIS: f64 = 0.02;

/// The slots of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Level {
    pub(super) slots: i64,
    /// Its part of all slots; positive.
    pub(super) share: f64,
    pub(super) slots_min: i64,
    pub(super) slots_max: i64,
}

impl Level {
    /// A level whose bounds differ from the share by this part of it, or are the integers next to it.
    pub(super) fn new(slots: i64, share: f64, tolerance: f64) -> Self {
        let slots_min = (share * (1.0 - tolerance)).ceil().min(share.floor()) as i64;
        let slots_max = (share * (1.0 + tolerance)).floor().max(share.ceil()) as i64;
        Self { slots, share: share.max(1.0), slots_min, slots_max }
    }

    pub(super) fn ratio(&self) -> f64 {
        self.slots as f64 / self.share
    }

    /// Slots above the upper bound.
    pub(super) fn excess(&self) -> i64 {
        (self.slots - self.slots_max).max(0)
    }

    /// Slots that are missing to the lower bound.
    pub(super) fn deficit(&self) -> i64 {
        (self.slots_min - self.slots).max(0)
    }

    /// Distance from the bounds; 0 within them.
    pub(super) fn violation(&self) -> i64 {
        self.excess() + self.deficit()
    }

    /// Slots that it can take within its bounds; negative above them.
    pub(super) fn room(&self) -> i64 {
        self.slots_max - self.slots
    }

    /// Slots that it can give within its bounds; negative below them.
    pub(super) fn spare(&self) -> i64 {
        self.slots - self.slots_min
    }

    pub(super) fn plus(self, slots: i64) -> Self {
        Self { slots: self.slots + slots, ..self }
    }
}

/// Two nodes, for a transfer of slots from one to the other.
#[derive(Clone, Copy)]
pub(super) struct Pair {
    pub(super) source: Level,
    pub(super) target: Level,
}

impl Pair {
    pub(super) fn of(levels: &[Level], source: usize, target: usize) -> Self {
        Self { source: levels[source], target: levels[target] }
    }

    /// Difference of the ratios.
    pub(super) fn gap(&self) -> f64 {
        self.source.ratio() - self.target.ratio()
    }

    /// Reduction of the slots outside of the bounds.
    pub(super) fn gain(&self, slots: i64) -> i64 {
        self.source.violation() + self.target.violation()
            - self.source.plus(-slots).violation()
            - self.target.plus(slots).violation()
    }

    /// Returns true if the transfer helps a node outside of its bounds, and takes neither past its other bound.
    pub(super) fn fits(&self, slots: i64) -> bool {
        slots <= self.source.spare().min(self.target.room())
            && (self.source.excess() > 0 || self.target.deficit() > 0)
    }

    /// Returns true if the transfer brings the nodes clearly closer to each other, and not further from their bounds.
    pub(super) fn levels(&self, slots: i64) -> bool {
        let after = Self { source: self.source.plus(-slots), target: self.target.plus(slots) };
        slots > 0 && self.gap() + after.gap() >= HYSTERESIS && self.gain(slots) >= 0
    }

    /// The number of slots after which both have the same ratio.
    fn even(&self) -> f64 {
        self.gap() / (1.0 / self.source.share + 1.0 / self.target.share)
    }

    /// A piece for a link of a longer chain. It may pass a violation on to the next node: otherwise a large one would
    /// need many pieces, each as small as that node's distance to its bound.
    fn passed_piece(&self) -> Option<i64> {
        let Self { source, target } = self;
        let most =
            (source.excess() + target.room().max(0)).min(target.deficit() + source.spare().max(0));
        let slots = most.min(self.even().round() as i64);
        self.levels(slots).then_some(slots).max(self.piece())
    }

    /// The best number of slots for a piece that is cut for this transfer; `None` if the nodes are about level.
    pub(super) fn piece(&self) -> Option<i64> {
        let Self { source, target } = self;
        let even = self.even();
        // A node at its bound would be outside of it after the next small change of the shares.
        let spare = source.slots as f64 - (source.share + 3.0 * source.slots_min as f64) / 4.0;
        let room = (target.share + 3.0 * target.slots_max as f64) / 4.0 - target.slots as f64;
        let within_bounds = (even.round() as i64).min(source.spare()).min(target.room());
        let with_margin = even.min(spare).min(room).round() as i64;
        let slots = if 2 * with_margin >= within_bounds { with_margin } else { within_bounds };
        self.levels(slots).then_some(slots)
    }
}

/// Slots that should go from one node to another; both are indexes of levels.
#[derive(Clone, Copy)]
pub(super) struct Transfer {
    pub(super) source: usize,
    pub(super) target: usize,
    pub(super) slots: i64,
}

/// The next transfer on a chain that leads from a node outside of its bounds to one that can
/// compensate. `links` has the pairs between which slots can be transferred.
///
/// It is the most effective one on a shortest chain. Without a chain, the bounds cannot be reached, and levelling the nodes
/// would only cut more and more pieces.
pub(super) fn next_transfer(
    levels: &[Level],
    links: impl Iterator<Item = (usize, usize)>,
) -> Option<Transfer> {
    let (mut targets, mut sources) =
        (vec![Vec::new(); levels.len()], vec![Vec::new(); levels.len()]);
    for (source, target) in links {
        targets[source].push(target);
        sources[target].push(source);
    }
    let mut outside: Vec<_> = (0..levels.len()).filter(|&at| levels[at].violation() > 0).collect();
    outside.sort_by_key(|&at| -levels[at].violation());
    let effect = |it: &Transfer| Pair::of(levels, it.source, it.target).gap() * it.slots as f64;
    outside.into_iter().find_map(|start| {
        let links = match levels[start].excess() > 0 {
            true => chain(start, &targets, |at| (levels[at].room(), 1.0 - levels[at].ratio())),
            false => chain(start, &sources, |at| (levels[at].spare(), levels[at].ratio() - 1.0))
                .into_iter()
                .map(|(target, source)| (source, target))
                .collect(),
        };
        let transfers = links.iter().filter_map(|&(source, target)| {
            let pair = Pair::of(levels, source, target);
            let slots = if links.len() > 1 { pair.passed_piece() } else { pair.piece() }?;
            Some(Transfer { source, target, slots })
        });
        transfers.max_by(|one, other| effect(one).total_cmp(&effect(other)))
    })
}

/// The links of a shortest chain to a node on the other side of its share; else to the best one within its bounds.
/// `slack`: a node's distance to its bound in slots, and to its share as a ratio.
fn chain(
    start: usize,
    neighbours: &[Vec<usize>],
    slack: impl Fn(usize) -> (i64, f64),
) -> Vec<(usize, usize)> {
    let mut previous = vec![None; neighbours.len()];
    let (mut frontier, mut end) = (vec![start], None);
    while !frontier.is_empty() && end.is_none_or(|at| slack(at).1 <= 0.0) {
        for from in std::mem::take(&mut frontier) {
            for &at in neighbours[from].iter().filter(|&&at| at != start) {
                if previous[at].is_none() {
                    previous[at] = Some(from);
                    frontier.push(at);
                }
            }
        }
        let ends = frontier.iter().copied().chain(end).filter(|&at| slack(at).0 > 0);
        end = ends.max_by(|&one, &other| slack(one).1.total_cmp(&slack(other).1));
    }
    let link_to = |at: usize| Some((previous[at]?, at));
    std::iter::successors(end.and_then(link_to), |&(from, _)| link_to(from)).collect()
}
