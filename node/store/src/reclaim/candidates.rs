//! Random samples of the items that a policy may evict. Each item has about the same chance, however unequal the slots are.
//!
//! The time of a sample is that of cache misses. So it consists of short runs of neighbours, which share their tables, and
//! is collected in stages, whose misses overlap (see [`crate::table::prefetch`]). Neighbours are unrelated unless they have
//! the same hash tag.

use std::cell::Cell;

use crate::table::item::{Item, prefetch};
use crate::table::slot_table::SlotTable;
use crate::{Store, Usage};

/// Number of slots that are counted together. A draw reads the counts of all blocks, and the slots of only one.
const BLOCK_SLOTS: usize = 16;

/// Number of neighbours in a pool. With more, a few hash tags could provide all of it.
const RUN_ITEMS: usize = 8;

/// Maximum number of buckets skipped in the search for keys that the policy may evict: a few hundred microseconds.
const BUCKETS_SKIPPED_MAX: usize = 1 << 16;

/// The items that a policy may evict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Eligible {
    All,
    /// Keys with a deadline, and negative entries: they are short-lived by design.
    Volatile,
}

impl Eligible {
    pub(crate) const fn count(self, usage: Usage) -> usize {
        usage.negatives_count
            + match self {
                Self::All => usage.keys_count,
                Self::Volatile => usage.expires_count,
            }
    }
}

/// The number of items of each kind of [`Eligible`] in each block of slots.
pub(crate) struct BlockCounts([Vec<usize>; 2]);

impl BlockCounts {
    pub(crate) fn new(slots_count: usize) -> Self {
        Self(std::array::from_fn(|_| vec![0; slots_count.div_ceil(BLOCK_SLOTS)]))
    }

    /// Records a change of the slot with this index.
    #[inline]
    pub(crate) fn update(&mut self, at: usize, before: Usage, after: Usage) {
        for eligible in [Eligible::All, Eligible::Volatile] {
            let (before, after) = (eligible.count(before), eligible.count(after));
            if before != after {
                let count = &mut self.0[eligible as usize][at / BLOCK_SLOTS];
                *count = *count + after - before;
            }
        }
    }
}

/// An item, and the index of its slot.
pub(crate) type Candidate<'s> = (usize, &'s Item);

/// The source of samples of one store.
pub(crate) struct Candidates<'s> {
    slots: &'s [SlotTable],
    eligible: Eligible,
    blocks: &'s [usize],
    /// Cumulative number of candidates, up to and including each block.
    sums: Vec<usize>,
    pub(crate) count: usize,
    /// Number of buckets that may still be skipped.
    buckets_left: Cell<usize>,
}

/// The first candidate of a run: its block, the candidates before it there, and a random number.
#[derive(Clone, Copy)]
struct RunStart {
    block: usize,
    skipped: usize,
    number: usize,
}

/// The part of a run that is in one slot.
struct RunPart {
    at: usize,
    count: usize,
    first_bucket: usize,
    /// A random number that selects the first item of each bucket.
    rotation: usize,
}

impl<'s> Candidates<'s> {
    pub(crate) fn new(store: &'s Store, eligible: Eligible) -> Self {
        let blocks = &store.block_counts.0[eligible as usize];
        let mut count = 0;
        let sums = blocks.iter().map(|block| {
            count += block;
            count
        });
        let sums = sums.collect();
        assert_eq!(count, eligible.count(store.usage()), "each change of a slot is counted");
        let buckets_left = Cell::new(BUCKETS_SKIPPED_MAX);
        Self { slots: &store.slots, eligible, blocks, sums, count, buckets_left }
    }

    /// Draws each of this many candidates on its own. Some may be equal.
    pub(crate) fn sample(
        &self,
        count: usize,
        random: &mut dyn FnMut() -> u64,
    ) -> Vec<Candidate<'s>> {
        self.draw((0..count).map(|_| random()), 1)
    }

    /// Draws about this many candidates, of which some may be equal, or all if there are no more.
    pub(crate) fn pool(&self, count: usize, random: &mut dyn FnMut() -> u64) -> Vec<Candidate<'s>> {
        if count < self.count {
            return self.draw((0..count.div_ceil(RUN_ITEMS)).map(|_| random()), RUN_ITEMS);
        }
        let mut all = self.draw(std::iter::once(0), self.count);
        let first = (random() as usize).checked_rem(all.len()).unwrap_or(0);
        all.rotate_left(first);
        all
    }

    /// Returns a run of this length for each random number. Runs are shorter after too many buckets were skipped.
    fn draw(&self, starts: impl Iterator<Item = u64>, run_items: usize) -> Vec<Candidate<'s>> {
        let items_count = starts.size_hint().0 * run_items;
        let mut parts = Vec::with_capacity(items_count);
        let starts = Vec::from_iter(starts.filter_map(|random| self.start_of(random)));
        for start in starts {
            self.add_run(&mut parts, start, run_items);
        }
        for part in &parts {
            prefetch(self.slots[part.at].bucket(part.first_bucket).0);
        }
        let mut candidates = Vec::with_capacity(items_count);
        for part in &parts {
            self.add_items(&mut candidates, part);
        }
        candidates
    }

    /// Selects a random candidate, and starts to load the slots of its block.
    fn start_of(&self, random: u64) -> Option<RunStart> {
        let rank = (random as usize).checked_rem(self.count)?;
        let block = self.sums.partition_point(|&sum| sum <= rank);
        self.slots[block * BLOCK_SLOTS..]
            .iter()
            .take(BLOCK_SLOTS)
            .for_each(SlotTable::prefetch_buckets_address);
        Some(RunStart {
            block,
            skipped: rank - (self.sums[block] - self.blocks[block]),
            number: (random >> 32) as usize,
        })
    }

    /// Divides a run among the slots, from that of its first candidate on.
    fn add_run(&self, parts: &mut Vec<RunPart>, start: RunStart, mut missing: usize) {
        let RunStart { block: first, mut skipped, number } = start;
        let blocks = (first..self.blocks.len()).chain(0..first);
        for block in blocks.filter(|&block| self.blocks[block] > 0) {
            for at in block * BLOCK_SLOTS..self.slots.len().min((block + 1) * BLOCK_SLOTS) {
                let table = &self.slots[at];
                let in_slot = self.eligible.count(table.usage());
                let count = in_slot.saturating_sub(skipped).min(missing);
                skipped = skipped.saturating_sub(in_slot);
                if count > 0 {
                    let buckets_count = table.buckets_count();
                    let (first_bucket, rotation) = (number % buckets_count, number / buckets_count);
                    table.prefetch_bucket(first_bucket);
                    parts.push(RunPart { at, count, first_bucket, rotation });
                    missing -= count;
                }
                if missing == 0 {
                    return;
                }
            }
        }
    }

    fn add_items(&self, candidates: &mut Vec<Candidate<'s>>, part: &RunPart) {
        let (table, end) = (&self.slots[part.at], candidates.len() + part.count);
        let usage = table.usage();
        // Then the items need not be read.
        let are_all_eligible = self.eligible.count(usage) == usage.entries_count();
        let is_eligible =
            |item: &&Item| are_all_eligible || item.is_negative() || item.deadline().is_some();
        for bucket in (part.first_bucket..table.buckets_count()).chain(0..part.first_bucket) {
            let (items, may_expire) = table.bucket(bucket);
            let before = candidates.len();
            if are_all_eligible || may_expire || usage.negatives_count > 0 {
                let (last, first) =
                    items.split_at(part.rotation.checked_rem(items.len()).unwrap_or(0));
                let found = first.iter().chain(last).filter(is_eligible).take(end - before);
                candidates.extend(found.map(|item| (part.at, item)));
            }
            if candidates.len() == end || candidates.len() == before && !self.may_skip_bucket() {
                return;
            }
        }
    }

    fn may_skip_bucket(&self) -> bool {
        self.buckets_left.replace(self.buckets_left.get().saturating_sub(1)) > 0
    }
}
