//! Estimates the hit ratio with less and with more memory.
//!
//! Keys are sampled by their hash, and run through miniature caches whose capacity is scaled down by the sampling
//! rate (Waldspurger et al., SHARDS, FAST '15). Each miniature has its own deadlines: a cache that keeps a value does
//! not load it again, so the value expires earlier there. A miniature also drops deleted and invalidated keys, so only
//! misses after an eviction become gains. Misses that wait for the same load count once.
//!
//! The miniatures give only *differences*, which are added to the hit ratio of all real reads. That replaces the
//! adjustment of SHARDS for very hot keys, which hit at each size and so cancel out. It also keeps the curve close for
//! policies that the miniatures only approximate by LRU.

mod miniature;
mod recent_misses;
pub(crate) mod sampler;
#[cfg(test)]
mod tests;
mod tracked;

use self::miniature::{Miniature, Order};
use self::recent_misses::RecentMisses;
use self::tracked::{KeyTraits, SampledKey, SampledValue, TrackedKeys};

/// The sizes of the estimate, as multiples of the current memory.
pub const MEMORY_FACTORS: [f64; SIZES_COUNT] = [0.5, 1.0, 2.0, 4.0];
const SIZES_COUNT: usize = 4;
const CURRENT: usize = 1;
const LARGEST: usize = SIZES_COUNT - 1;

/// The sampling rate is halved after this many observations between two updates. That bounds the cost at any
/// load, and also if a sampled key is very hot.
const OBSERVATIONS_COUNT_MAX: u32 = 6000;

/// Keeps shifts within 64 bits.
const HALVINGS_MAX: u32 = 48;

/// Observations lose half of their weight in ten minutes.
const FADING_MS: f64 = 600_000.0 / std::f64::consts::LN_2;

/// With fewer sampled reads, or fewer sampled keys that fit into the current memory, errors exceed three points.
const SAMPLES_COUNT_MIN: f64 = 1000.0;
const CACHED_COUNT_MIN: usize = 64;

/// While more of the sampled reads find a key that was never observed, the history is too short.
const UNKNOWN_SHARE_MAX: f64 = 0.05;

/// A small sample starts again with all keys after this time with few observations. The rate cannot simply be raised:
/// the added keys would have no history.
const QUIET_MS_MAX: u64 = 60_000;

/// One sampled value stands for at most this part of the memory, unless it is larger itself.
const VALUE_PARTS: u64 = 16;

/// For each size, true if its miniature has a key.
type Hits = [bool; SIZES_COUNT];

/// Numbers of reads of all keys, not only the sampled ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCounts {
    /// Reads that found their key.
    pub hits: u64,
    /// Other reads.
    pub misses: u64,
}

/// The estimate for recent reads.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HitCurve {
    /// Number of reads, with less weight for older ones.
    pub reads: f64,
    /// The hit ratio, from 0 to 1, for each of [`MEMORY_FACTORS`]. `None`: there are too few samples.
    pub ratios: Option<[f64; SIZES_COUNT]>,
}

/// Counts of reads, which fade.
#[derive(Default)]
struct Counts {
    hits: f64,
    misses: f64,
    samples: f64,
    /// Sampled hits of keys that no miniature has.
    unknown_samples: f64,
    /// For each miniature, its hits; and those reads whose real outcome differs in the direction of its size. Both are
    /// scaled to all keys.
    simulated_hits: [f64; SIZES_COUNT],
    changed: [f64; SIZES_COUNT],
}

/// The estimator for the keys that one node leads. It takes less than 2 MiB, and nothing before its first key.
#[derive(Default)]
pub struct HitEstimator {
    /// One in 2 to this power of the keys is sampled.
    halvings: u32,
    capacities: [u64; SIZES_COUNT],
    keys: TrackedKeys,
    miniatures: [Miniature; SIZES_COUNT],
    misses: RecentMisses,
    counts: Counts,
    /// True if the largest miniature was full, so that a longer history would not change it.
    is_warm: bool,
    observations_count: u32,
    updated_ms: u64,
    quiet_ms: u64,
    curve: HitCurve,
}

impl HitEstimator {
    /// The estimate at the last [update](Self::update).
    #[must_use]
    pub const fn curve(&self) -> HitCurve {
        self.curve
    }

    /// Sets the memory for the observed keys, in bytes. `fixed_bytes` of it hold keys that cannot be evicted.
    pub fn set_memory(&mut self, bytes: u64, fixed_bytes: u64) {
        let capacity = |factor: f64| ((bytes as f64 * factor) as u64).saturating_sub(fixed_bytes);
        self.capacities = MEMORY_FACTORS.map(capacity);
        self.evict(self.updated_ms);
    }

    fn set_order(&mut self, order: Order) {
        self.miniatures.iter_mut().for_each(|miniature| miniature.order = order);
    }

    /// Forgets the outcome of earlier reads, but not the keys.
    pub fn reset_counts(&mut self) {
        (self.counts, self.curve) = Default::default();
        self.misses = RecentMisses::default();
    }

    /// Forgets the keys for whose database and slot `is_observed` returns false. The other slots may include new ones.
    pub fn retain_slots(&mut self, is_observed: impl Fn(u8, u16) -> bool) {
        self.remove_if(|key| !is_observed(key.database, key.slot));
        self.is_warm = false;
    }

    /// Adds the reads since the last call, and computes the estimate. Must be called about twice in a second.
    pub fn update(&mut self, reads: ReadCounts, now_ms: u64) {
        let elapsed_ms = now_ms.saturating_sub(std::mem::replace(&mut self.updated_ms, now_ms));
        self.counts.hits += reads.hits as f64;
        self.counts.misses += reads.misses as f64;
        // The first call has no elapsed time.
        if elapsed_ms < now_ms {
            self.counts.fade(1.0 / (1.0 + elapsed_ms as f64 / FADING_MS));
        }
        for size in 0..SIZES_COUNT {
            for at in self.miniatures[size].expired(now_ms) {
                self.remove_from(size, at);
            }
        }
        let is_quiet = std::mem::take(&mut self.observations_count) < OBSERVATIONS_COUNT_MAX / 8;
        let is_small = self.halvings > 0 && self.miniatures[CURRENT].len() < 4 * CACHED_COUNT_MIN;
        self.quiet_ms = if is_quiet && is_small { self.quiet_ms + elapsed_ms } else { 0 };
        if self.quiet_ms >= QUIET_MS_MAX {
            let (capacities, order) = (self.capacities, self.miniatures[CURRENT].order);
            *self = Self { capacities, updated_ms: now_ms, ..Self::default() };
            self.set_order(order);
        }
        let ratios = self.has_enough_samples().then(|| self.counts.ratios());
        self.curve = HitCurve { reads: self.counts.reads(), ratios };
    }

    fn has_enough_samples(&self) -> bool {
        let Counts { samples, unknown_samples, .. } = self.counts;
        samples >= SAMPLES_COUNT_MIN
            && (self.halvings == 0 || self.miniatures[CURRENT].len() >= CACHED_COUNT_MIN)
            && (self.is_warm || unknown_samples <= samples * UNKNOWN_SHARE_MAX)
    }

    /// The highest id of a sampled key.
    const fn id_max(&self) -> u64 {
        u64::MAX >> self.halvings
    }

    /// Number of keys for which a sampled one stands.
    fn scale(&self) -> f64 {
        (1_u64 << self.halvings) as f64
    }

    /// Observes a read, and the value that it has found.
    fn read(&mut self, key: SampledKey<'_>, found: Option<&SampledValue>, now_ms: u64) {
        if !self.admit(key.id) {
            return;
        }
        let hits = self.promote(key.id, now_ms);
        self.counts.add_sample(hits, found.is_some(), self.scale());
        self.counts.samples += 1.0;
        let Some(value) = found else { return self.misses.add(key.id, hits, now_ms) };
        self.counts.unknown_samples += f64::from(!hits.contains(&true));
        if hits.contains(&false) {
            // After a miss, the client would have loaded the value, with its whole time to live.
            let ttl_ms = self.keys.find(key.id).and_then(|at| self.keys.ttl_ms(at));
            let deadline_ms = ttl_ms.map_or(value.deadline_ms, |it| now_ms.saturating_add(it));
            self.put(key, &SampledValue { deadline_ms, ..*value }, hits, ttl_ms, now_ms);
        }
    }

    /// Observes a use of a key that is no read.
    fn touch(&mut self, id: u64, now_ms: u64) {
        if self.admit(id) {
            self.promote(id, now_ms);
        }
    }

    /// Observes a write, and the value after it.
    fn write(&mut self, key: SampledKey<'_>, value: &SampledValue, now_ms: u64) {
        if !self.admit(key.id) {
            return;
        }
        let load = self.misses.end(key.id, now_ms).unwrap_or_default();
        // Reads that waited for the same load are one miss.
        let repeated = f64::from(load.repeated_count) * self.scale();
        self.counts.add_sample(load.hits, false, -repeated);
        self.counts.misses -= repeated;
        self.put(key, value, load.hits, Some(value.deadline_ms.saturating_sub(now_ms)), now_ms);
    }

    /// Observes a removal that would also happen with more memory.
    fn remove(&mut self, id: u64) {
        if self.admit(id)
            && let Some(at) = self.keys.find(id)
        {
            self.forget(at);
        }
    }

    fn remove_if(&mut self, is_removed: impl Fn(&KeyTraits) -> bool) {
        for at in self.keys.matching(is_removed) {
            self.forget(at);
        }
    }

    /// Counts an observation. Returns true if its key is sampled, and there is room for it.
    fn admit(&mut self, id: u64) -> bool {
        self.observations_count += u32::from(id <= self.id_max());
        if self.observations_count > OBSERVATIONS_COUNT_MAX || self.keys.is_full() {
            self.observations_count = 0;
            self.halvings = HALVINGS_MAX.min(self.halvings + 1);
            let id_max = self.id_max();
            self.remove_if(|key| key.id > id_max);
            self.evict(self.updated_ms);
        }
        id <= self.id_max() && !self.keys.is_full()
    }

    /// Makes a key the most recent one of the miniatures that have it.
    fn promote(&mut self, id: u64, now_ms: u64) -> Hits {
        let Some(at) = self.keys.find(id) else { return Hits::default() };
        self.miniatures.each_mut().map(|miniature| miniature.promote(at, now_ms))
    }

    /// Stores a value in all miniatures. Those with `kept` would not have loaded it, and keep their deadline.
    fn put(
        &mut self,
        key: SampledKey<'_>,
        value: &SampledValue,
        kept: Hits,
        ttl_ms: Option<u64>,
        now_ms: u64,
    ) {
        let at = self.keys.put(key, value.tags, ttl_ms);
        let bytes_max = value.bytes.max(self.capacities[CURRENT] / VALUE_PARTS) >> self.halvings;
        let bytes = value.bytes.min(bytes_max.max(1));
        for (miniature, is_kept) in self.miniatures.iter_mut().zip(kept) {
            if !(is_kept && miniature.resize(at, bytes)) {
                miniature.put(at, bytes, value.deadline_ms, now_ms);
            }
        }
        self.evict(now_ms);
    }

    fn evict(&mut self, now_ms: u64) {
        for size in 0..SIZES_COUNT {
            let capacity = self.capacities[size] >> self.halvings;
            while let Some(at) = self.miniatures[size].victim(capacity, now_ms) {
                self.is_warm |= size == LARGEST;
                self.remove_from(size, at);
            }
        }
    }

    fn remove_from(&mut self, size: usize, at: u16) {
        self.miniatures[size].remove(at);
        if self.miniatures.iter().all(|miniature| !miniature.contains(at)) {
            self.forget(at);
        }
    }

    fn forget(&mut self, at: u16) {
        self.miniatures.iter_mut().for_each(|miniature| miniature.forget(at));
        self.keys.remove(at);
    }
}

impl Counts {
    fn add_sample(&mut self, hits: Hits, is_real_hit: bool, weight: f64) {
        for (size, is_hit) in hits.into_iter().enumerate() {
            let is_changed = is_hit != is_real_hit && is_hit == (size > CURRENT);
            self.simulated_hits[size] += weight * f64::from(is_hit);
            self.changed[size] += weight * f64::from(is_changed);
        }
    }

    fn fade(&mut self, factor: f64) {
        let Self { hits, misses, samples, unknown_samples, simulated_hits, changed } = self;
        let single = [hits, misses, samples, unknown_samples];
        for count in single.into_iter().chain(simulated_hits).chain(changed) {
            *count *= factor;
        }
    }

    fn reads(&self) -> f64 {
        self.hits + self.misses.max(0.0)
    }

    /// The hit ratios, ascending.
    fn ratios(&self) -> [f64; SIZES_COUNT] {
        let mut previous = 0.0;
        std::array::from_fn(|size| {
            let difference = self.simulated_hits[size] - self.simulated_hits[CURRENT];
            // A better policy than LRU already has some of the hits that LRU gains.
            let changed = self.changed[size].max(0.0);
            let (min, max) = if size < CURRENT { (-changed, 0.0) } else { (0.0, changed) };
            let ratio = (self.hits + difference.clamp(min, max)) / self.reads().max(1.0);
            previous = ratio.clamp(previous, 1.0);
            previous
        })
    }
}
