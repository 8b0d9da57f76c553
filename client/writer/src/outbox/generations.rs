//! The generations of the cluster's partitions, which tell a recovery from a reshape or a change of leaders. Pure.
//!
//! `HOARD.PROBE` reports 1 until a partition is recovered, as at each start from files. From then on, a split or merge also
//! adds one. Rejected: `slot_recoveries` of `INFO`, which cannot tell these apart.

use std::fmt;

use scatterhoard_client::Value;

const SLOTS_COUNT: u32 = 16_384;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Partition {
    first: u32,
    last: u32,
    generation: u32,
}

/// Partitions that do not overlap, in order.
#[derive(Default)]
pub(super) struct Generations(Vec<Partition>);

impl Partition {
    fn new(mut numbers: impl Iterator<Item = Option<u32>>) -> Option<Self> {
        let it =
            Self { first: numbers.next()??, last: numbers.next()??, generation: numbers.next()?? };
        (it.first <= it.last && it.last < SLOTS_COUNT).then_some(it)
    }

    fn slots_count(self) -> u32 {
        self.last - self.first + 1
    }

    fn overlaps(self, other: Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// The highest generation that splits or merges of this partition explain for a later one.
    fn reshaped_to(self, later: Self) -> u32 {
        let [old, new] = [self, later].map(Self::slots_count);
        let steps = old.max(new).div_ceil(old.min(new)).next_power_of_two().ilog2().max(1);
        if self.generation == 1 { 1 } else { self.generation.saturating_add(steps) }
    }
}

impl Generations {
    pub(super) fn parse(text: &str) -> Self {
        let partition = |text: &str| Partition::new(text.split(' ').map(|it| it.parse().ok()));
        Self(text.split(',').filter_map(partition).collect())
    }

    /// Adds a reply to `HOARD.PROBE`.
    pub(super) fn add(&mut self, reply: Value) {
        let items = |value| if let Value::Array(items) = value { items } else { Vec::new() };
        let number = |value: Value| value.into_integer().ok()?.try_into().ok();
        for row in items(reply) {
            let Some(new) = Partition::new(items(row).into_iter().map(number)) else { continue };
            self.0.retain(|it| !it.overlaps(new));
            self.0.push(new);
        }
        self.0.sort_unstable();
    }

    pub(super) fn is_complete(&self) -> bool {
        self.0.iter().map(|it| it.slots_count()).sum::<u32>() == SLOTS_COUNT
    }

    pub(super) fn is_recovery_of(&self, earlier: &Self) -> bool {
        self.0.iter().any(|&now| {
            let parents = || earlier.0.iter().filter(|it| it.overlaps(now));
            match parents().find(|it| it.first == now.first && it.last == now.last) {
                Some(same) => same.generation != now.generation,
                None => now.generation > parents().map(|it| it.reshaped_to(now)).max().unwrap_or(1),
            }
        })
    }
}

impl fmt::Display for Generations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|it| write!(f, "{} {} {},", it.first, it.last, it.generation))
    }
}
