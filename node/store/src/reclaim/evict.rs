//! Eviction (LRU, LFU, random, TTL): chooses the keys to remove when `maxmemory` is reached. The leader calls
//! it and logs the result.
//!
//! A sample of keys gives the score that one key in sixteen reaches; then random buckets are searched for
//! keys with at least this score. Redis (`evict.c`) samples five keys for each evicted key. The quality is
//! the same, but each sampled key costs a memory latency, while the latencies for the keys of one bucket
//! overlap.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use scatterhoard_ring::Slot;

use crate::table::item::Item;
use crate::table::slot_table::SlotTable;
use crate::{Store, UnixMillis, Usage};

/// Number of keys in a sample. One in `PART_EVICTED` of them has a score that is high enough for eviction.
const SAMPLES_COUNT: usize = 64;
const PART_EVICTED: usize = 16;
/// Number of buckets searched per sample.
const BUCKETS_COUNT: usize = 64;
/// Maximum number of buckets skipped per call in the search for keys that the policy may evict: a few hundred
/// microseconds.
const BUCKETS_SKIPPED_MAX: usize = 1 << 16;

/// Eviction policy, with the names of Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Policy {
    /// No eviction: writes are rejected.
    #[default]
    NoEviction,
    /// Evicts the least recently used keys.
    AllKeysLru,
    /// Evicts the least frequently used keys.
    AllKeysLfu,
    /// Evicts random keys.
    AllKeysRandom,
    /// Evicts the least recently used keys among those with a deadline.
    VolatileLru,
    /// Evicts the least frequently used keys among those with a deadline.
    VolatileLfu,
    /// Evicts random keys among those with a deadline.
    VolatileRandom,
    /// Evicts the keys with the earliest deadline.
    VolatileTtl,
    /// Evicts the least recently modified keys.
    AllKeysLrm,
    /// Evicts the least recently modified keys among those with a deadline.
    VolatileLrm,
}

/// Unknown policy name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown eviction policy")]
pub struct UnknownPolicy;

/// Amount to evict in one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvictionSlice {
    /// Bytes to free.
    pub bytes: u64,
    /// Bytes to free regardless of the number of keys.
    pub bytes_min: u64,
    /// Maximum number of keys once `bytes_min` is freed.
    pub keys_count_max: usize,
}

/// A key to evict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Victim {
    /// Slot of the key.
    pub slot: Slot,
    /// The key.
    pub key: Vec<u8>,
}

impl Policy {
    /// All policies. Not for users of the libraries: its type changes with each new one.
    #[doc(hidden)]
    pub const ALL: [Self; 10] = [
        Self::NoEviction,
        Self::AllKeysLru,
        Self::AllKeysLfu,
        Self::AllKeysRandom,
        Self::VolatileLru,
        Self::VolatileLfu,
        Self::VolatileRandom,
        Self::VolatileTtl,
        Self::AllKeysLrm,
        Self::VolatileLrm,
    ];

    /// The name of the policy in Redis.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoEviction => "noeviction",
            Self::AllKeysLru => "allkeys-lru",
            Self::AllKeysLfu => "allkeys-lfu",
            Self::AllKeysRandom => "allkeys-random",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileLfu => "volatile-lfu",
            Self::VolatileRandom => "volatile-random",
            Self::VolatileTtl => "volatile-ttl",
            Self::AllKeysLrm => "allkeys-lrm",
            Self::VolatileLrm => "volatile-lrm",
        }
    }

    /// Returns true if the policy evicts only keys with a deadline.
    #[must_use]
    pub const fn is_volatile(self) -> bool {
        match self {
            Self::NoEviction
            | Self::AllKeysLru
            | Self::AllKeysLfu
            | Self::AllKeysRandom
            | Self::AllKeysLrm => false,
            Self::VolatileLru
            | Self::VolatileLfu
            | Self::VolatileRandom
            | Self::VolatileTtl
            | Self::VolatileLrm => true,
        }
    }

    /// Returns true if reads must not count as a use of their keys: see [`Store::untouched_if`].
    #[must_use]
    pub const fn ignores_reads(self) -> bool {
        matches!(self, Self::AllKeysLrm | Self::VolatileLrm)
    }

    /// Number of items that the policy may evict.
    const fn candidates_count(self, usage: Usage) -> usize {
        // Negative entries may be evicted under every policy: they are short-lived by design.
        usage.negatives_count
            + if self.is_volatile() { usage.expires_count } else { usage.keys_count }
    }

    /// Eviction score of an item: the highest score is evicted first. Expired and stale items come before all
    /// others.
    ///
    /// Nodes compare scores of different partitions and times, so they contain the time of the last use, not the idle
    /// time. That time has whole seconds, in which a small cache can be replaced completely: frequency breaks its ties.
    fn score(self, table: &SlotTable, item: &Item, now: UnixMillis) -> u64 {
        if !table.is_live(item, now) {
            return u64::MAX;
        }
        let access = item.access();
        let age = || access.idle_secs(now) + UnixMillis::MAX.millis() / 1000 - now.millis() / 1000;
        let rarity = || u64::from(u8::MAX - access.frequency(now));
        match self {
            Self::NoEviction | Self::AllKeysRandom | Self::VolatileRandom => 0,
            Self::AllKeysLru | Self::VolatileLru | Self::AllKeysLrm | Self::VolatileLrm => {
                age() << 8 | rarity()
            }
            Self::AllKeysLfu | Self::VolatileLfu => rarity() << 55 | age(),
            Self::VolatileTtl => {
                item.deadline().map_or(0, |deadline| u64::MAX - 1 - deadline.millis())
            }
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Policy {
    type Err = UnknownPolicy;

    /// Case-insensitive, as in Redis.
    fn from_str(name: &str) -> Result<Self, UnknownPolicy> {
        let has_name = |policy: &Self| policy.name().eq_ignore_ascii_case(name);
        Self::ALL.into_iter().find(has_name).ok_or(UnknownPolicy)
    }
}

impl Store {
    /// Returns keys to evict: as many as the slice requests, or fewer if the policy allows no more. `random`
    /// returns uniformly distributed random numbers. Changes nothing: the leader logs [`crate::Write::Evict`]
    /// for the keys.
    ///
    /// The cost is one access per slot plus a few items per victim, so request many victims at once.
    #[must_use]
    pub fn select_victims(
        &self,
        policy: Policy,
        slice: EvictionSlice,
        random: &mut dyn FnMut() -> u64,
        now: UnixMillis,
    ) -> Vec<Victim> {
        self.select_cold_victims((policy, 0), slice, random, now)
    }

    /// Same as [`Store::select_victims`], but only among the keys with at least this score.
    #[must_use]
    pub fn select_cold_victims(
        &self,
        (policy, score_min): (Policy, u64),
        slice: EvictionSlice,
        random: &mut dyn FnMut() -> u64,
        now: UnixMillis,
    ) -> Vec<Victim> {
        if policy == Policy::NoEviction {
            return Vec::new();
        }
        let candidates = Candidates::from_store(self, policy);
        let is_enough = |freed, count| {
            freed >= slice.bytes || (freed >= slice.bytes_min && count >= slice.keys_count_max)
        };
        let (mut victims, mut chosen, mut bytes_freed) = (Vec::new(), BTreeSet::new(), 0);
        // Stops after too many rounds without a new victim: then all or nearly all candidates are taken.
        let mut empty_rounds = 0;
        while victims.len() < candidates.count && empty_rounds < 100 {
            let scores = candidates.sample_scores(&chosen, random, now);
            let sampled_min = scores
                .get(scores.len() - scores.len().div_ceil(PART_EVICTED))
                .copied()
                .unwrap_or(0);
            empty_rounds += 1;
            for _ in 0..BUCKETS_COUNT {
                let Some((at, items)) = candidates.random_bucket(random) else { break };
                for item in items.iter().filter(|item| candidates.is_candidate(item)) {
                    if is_enough(bytes_freed, victims.len()) {
                        return victims;
                    }
                    let score = policy.score(&self.slots[at], item, now);
                    if score >= sampled_min.max(score_min) && chosen.insert(item.address()) {
                        empty_rounds = 0;
                        bytes_freed += item.bytes() as u64;
                        victims.push(Victim { slot: self.slot_at(at), key: item.key().to_vec() });
                    }
                }
            }
            if empty_rounds > 0 && sampled_min < score_min {
                break;
            }
        }
        victims
    }

    /// Number of keys that a policy may evict, and their memory if they have the average size.
    #[must_use]
    pub fn evictable(&self, policy: Policy) -> (u64, u64) {
        let (count, total) = (policy.candidates_count(self.usage()), self.usage().entries_count());
        (count as u64, self.bytes() / total.max(1) as u64 * count as u64)
    }

    /// Scores of random keys that a policy may evict, ascending. Keys with the highest scores are evicted first.
    /// Scores of one policy can be compared between stores.
    #[must_use]
    pub fn sample_scores(
        &self,
        policy: Policy,
        random: &mut dyn FnMut() -> u64,
        now: UnixMillis,
    ) -> Vec<u64> {
        if policy == Policy::NoEviction || policy.candidates_count(self.usage()) == 0 {
            return Vec::new();
        }
        Candidates::from_store(self, policy).sample_scores(&BTreeSet::new(), random, now)
    }

    /// Number of keys that were evicted from this store. Not part of the replicated state.
    #[must_use]
    pub fn evicted_count(&self) -> u64 {
        self.removals.evicted_count
    }
}

/// The items that a policy may evict.
struct Candidates<'s> {
    slots: &'s [SlotTable],
    /// Cumulative number of candidates, up to and including each slot.
    sums: Vec<usize>,
    count: usize,
    policy: Policy,
    /// Number of buckets that may still be skipped.
    buckets_left: Cell<usize>,
}

impl<'s> Candidates<'s> {
    fn from_store(store: &'s Store, policy: Policy) -> Self {
        let mut count = 0;
        let sums = store.slots.iter().map(|table| {
            count += policy.candidates_count(table.usage());
            count
        });
        let (sums, buckets_left) = (sums.collect(), Cell::new(BUCKETS_SKIPPED_MAX));
        Self { sums, slots: &store.slots, count, policy, buckets_left }
    }

    fn is_candidate(&self, item: &Item) -> bool {
        !self.policy.is_volatile() || item.is_negative() || item.deadline().is_some()
    }

    /// Returns a random bucket that contains candidates, and its slot.
    fn random_bucket(&self, random: &mut dyn FnMut() -> u64) -> Option<(usize, &'s [Item])> {
        let rank = usize::try_from(random().checked_rem(self.count as u64)?).ok()?;
        let at = self.sums.partition_point(|&sum| sum <= rank);
        let table = &self.slots[at];
        let first = random() as usize % table.buckets_count();
        let has_negatives = table.usage().negatives_count > 0;
        let buckets =
            (first..table.buckets_count()).chain(0..first).map(|bucket| table.bucket(bucket));
        let mut buckets = buckets.take_while(|_| {
            self.buckets_left.replace(self.buckets_left.get().saturating_sub(1)) > 0
        });
        let items = buckets.find_map(|(items, may_expire)| {
            let may_have = may_expire || has_negatives || !self.policy.is_volatile();
            (may_have && items.iter().any(|item| self.is_candidate(item))).then_some(items)
        });
        items.map(|items| (at, items))
    }

    /// Scores of random candidates that are not chosen yet, ascending.
    fn sample_scores(
        &self,
        chosen: &BTreeSet<usize>,
        random: &mut dyn FnMut() -> u64,
        now: UnixMillis,
    ) -> Vec<u64> {
        let mut scores = Vec::with_capacity(SAMPLES_COUNT);
        for _ in 0..SAMPLES_COUNT {
            let Some((at, items)) = self.random_bucket(random) else { break };
            let first = random() as usize % items.len();
            let mut rotated = items[first..].iter().chain(&items[..first]);
            let candidate =
                rotated.find(|item| self.is_candidate(item) && !chosen.contains(&item.address()));
            scores.extend(candidate.map(|item| self.policy.score(&self.slots[at], item, now)));
        }
        scores.sort_unstable();
        scores
    }
}
