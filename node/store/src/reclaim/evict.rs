//! Eviction (LRU, LFU, random, TTL, [adaptive](super::adaptive)): chooses the keys to remove when `maxmemory` is reached.
//! The leader calls it and logs the result.
//!
//! It draws a pool of five keys for each victim, and takes those with the highest scores. Redis (`evict.c`) samples
//! as many, but each of them costs a memory latency, while those of a pool overlap.

use std::collections::{BTreeSet, BinaryHeap};
use std::fmt;
use std::str::FromStr;

use scatterhoard_ring::Slot;

use super::adaptive::Adaptive;
use super::candidates::{Candidate, Candidates, Eligible};
use crate::table::item::Item;
use crate::table::slot_table::SlotTable;
use crate::{Store, UnixMillis};

/// Number of keys in a sample.
const SAMPLES_COUNT: usize = 64;
/// Number of keys in a pool for each victim. More hardly raise the hit ratios on traces, and the cost grows with them.
const POOL_KEYS_PER_VICTIM: usize = 5;
/// The smallest pools. The search starts with the second, and returns to the first after each pool with a victim: that one
/// only completes a slice. It ends after the last: nearly all keys are taken, or not cold enough.
const POOL_KEYS_MIN: [usize; 5] = [32, 80, 256, 256, 256];
/// More victims come from several pools, so that the tables of a pool stay in the processor's caches.
const POOL_VICTIMS_MAX: usize = 32;
/// Number of items that are loaded ahead of the one that is scored. Large items are aligned to pages, so their headers
/// compete for the same few lines of the first cache.
const PREFETCHED_ITEMS: usize = 8;

/// Eviction policy, with the names of Redis, which lacks [`Policy::AllKeysAdaptive`].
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
    /// Evicts by recency and frequency, and adapts their balance to the workload.
    AllKeysAdaptive,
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

impl EvictionSlice {
    /// Number of further victims of this size that complete the slice.
    fn missing_count(self, victims_count: usize, freed_bytes: u64, key_bytes: u64) -> usize {
        let count_for = |bytes: u64| bytes.saturating_sub(freed_bytes).div_ceil(key_bytes) as usize;
        let allowed_count = self.keys_count_max.saturating_sub(victims_count);
        count_for(self.bytes).min(count_for(self.bytes_min).max(allowed_count))
    }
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
    pub const ALL: [Self; 11] = [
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
        Self::AllKeysAdaptive,
    ];

    /// The name of the policy in `maxmemory-policy`.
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
            Self::AllKeysAdaptive => "allkeys-adaptive",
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
            | Self::AllKeysLrm
            | Self::AllKeysAdaptive => false,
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

    /// Returns true if the order of eviction depends on reads.
    #[must_use]
    pub const fn ranks_by_reads(self) -> bool {
        match self {
            Self::AllKeysLru
            | Self::AllKeysLfu
            | Self::AllKeysAdaptive
            | Self::VolatileLru
            | Self::VolatileLfu => true,
            Self::NoEviction
            | Self::AllKeysRandom
            | Self::AllKeysLrm
            | Self::VolatileRandom
            | Self::VolatileTtl
            | Self::VolatileLrm => false,
        }
    }

    /// Returns true if the score of an unused key grows with time. Only scores of about the same time can be compared then.
    #[must_use]
    pub const fn has_aging_scores(self) -> bool {
        matches!(self, Self::AllKeysAdaptive)
    }

    const fn eligible(self) -> Eligible {
        if self.is_volatile() { Eligible::Volatile } else { Eligible::All }
    }

    /// Eviction score of an item: the highest score is evicted first. Expired and stale items come before all
    /// others.
    ///
    /// Nodes compare scores of different partitions and times, so those of LRU and LFU contain the time of the last use,
    /// not the idle time. That time has whole seconds, in which a small cache can be replaced completely: frequency breaks
    /// its ties.
    fn score(self, adaptive: &Adaptive, table: &SlotTable, item: &Item, now: UnixMillis) -> u64 {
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
            Self::AllKeysAdaptive => adaptive.score(access, now),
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
    /// The cost is a few microseconds, plus a few items per victim.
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
        let candidates = Candidates::new(self, policy.eligible());
        let key_bytes = self.average_key_bytes().max(1);
        let (mut victims, mut chosen, mut freed_bytes) = (Vec::new(), BTreeSet::new(), 0);
        let mut attempt = 1;
        while victims.len() < candidates.count
            && let Some(&count_min) = POOL_KEYS_MIN.get(attempt)
        {
            let wanted =
                slice.missing_count(victims.len(), freed_bytes, key_bytes).min(POOL_VICTIMS_MAX);
            if wanted == 0 {
                break;
            }
            let pool_count = (wanted * POOL_KEYS_PER_VICTIM).max(count_min).min(candidates.count);
            let pool = candidates.pool(pool_count, random);
            let scores = self.scores(policy, &pool, now).zip(0_usize..);
            let mut cold: BinaryHeap<_> = scores.filter(|&(score, _)| score >= score_min).collect();
            // A pool that is too small gives fewer victims, not worse ones.
            let end = victims.len() + (wanted * pool.len()).div_ceil(pool_count);
            attempt += 1;
            while victims.len() < end
                && slice.missing_count(victims.len(), freed_bytes, key_bytes) > 0
                && let Some((_, index)) = cold.pop()
            {
                let (at, item) = pool[index];
                if chosen.insert(item.address()) {
                    self.slots[at].prefetch();
                    attempt = 0;
                    freed_bytes += item.bytes() as u64;
                    victims.push(Victim { slot: self.slot_at(at), key: item.key().to_vec() });
                }
            }
        }
        victims
    }

    fn scores(
        &self,
        policy: Policy,
        candidates: &[Candidate<'_>],
        now: UnixMillis,
    ) -> impl Iterator<Item = u64> {
        let adaptive = self.adaptive.as_deref().unwrap_or(const { &Adaptive::NEW });
        let (first, rest) = candidates.split_at(PREFETCHED_ITEMS.min(candidates.len()));
        first.iter().for_each(|(_, item)| item.prefetch_header());
        candidates.iter().enumerate().map(move |(index, &(at, item))| {
            if let Some((_, later)) = rest.get(index) {
                later.prefetch_header();
            }
            policy.score(adaptive, &self.slots[at], item, now)
        })
    }

    fn average_key_bytes(&self) -> u64 {
        self.bytes() / self.usage().entries_count().max(1) as u64
    }

    /// Number of keys that a policy may evict, and their memory if they have the average size.
    #[must_use]
    pub fn evictable(&self, policy: Policy) -> (u64, u64) {
        let count = policy.eligible().count(self.usage()) as u64;
        (count, self.average_key_bytes() * count)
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
        if policy == Policy::NoEviction || policy.eligible().count(self.usage()) == 0 {
            return Vec::new();
        }
        let sample = Candidates::new(self, policy.eligible()).sample(SAMPLES_COUNT, random);
        let mut scores: Vec<_> = self.scores(policy, &sample, now).collect();
        scores.sort_unstable();
        scores
    }

    /// Number of keys that were evicted from this store. Not part of the replicated state.
    #[must_use]
    pub fn evicted_count(&self) -> u64 {
        self.removals.evicted_count
    }

    /// Number of keys that were evicted since the last call.
    #[inline]
    pub fn take_new_evictions_count(&mut self) -> u64 {
        std::mem::take(&mut self.removals.new_evictions_count)
    }
}
