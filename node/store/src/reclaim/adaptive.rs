//! The policy `allkeys-adaptive`: evicts the key with the highest `idle time / (1 + weight × hits)`.
//!
//! Keys that were used again outlast a scan. A history of evicted keys gives a key its hits back when it returns, and
//! steers the weight, as the ghost lists of ARC do (Megiddo and Modha, FAST '03). If the keys that return have fewer hits than
//! the average evicted key, hits protect the wrong keys, and the weight falls: at 0, the policy is LRU. With a fixed weight,
//! a former hot set stays for many turnovers of the cache.
//!
//! Each replica has its own state, and no step depends on it. Followers keep it too, from the evictions in the log: after a
//! failover, they know the keys that return often, and leaders need no more memory than they do.

use crate::table::access::{Access, HITS_MAX};
use crate::table::key_hash::{KeyHash, bucket_index, previous_power};
use crate::{Policy, Store, UnixMillis};

/// A key with all hits may be idle 29 times as long as one without.
const WEIGHT_MAX: f64 = 4.0;

/// Change of the weight if all keys return with one hit more than the average. The result depends little on it.
const WEIGHT_GAIN: f64 = 8.0 * WEIGHT_MAX;

/// Scores count in this part of a millisecond.
const SCORE_PARTS: f64 = 16.0;

/// Size of the history, for each key of the store.
const CELLS_PER_KEY: usize = 2;

/// The history grows by this much for each eviction: by fewer bytes than the smallest item has.
const CELLS_PER_EVICTION: usize = 4;

const PAGE_CELLS: usize = 512;

/// Maximum number of pages that are freed at once: a few hundred microseconds.
const FREED_PAGES_MAX: usize = 4096;

/// Bits of the hash of an evicted key, and its hits in the lowest bits. 0 if it is empty.
type HistoryCell = u16;
type Page = [HistoryCell; PAGE_CELLS];

/// The state of the policy in one store.
pub(crate) struct Adaptive {
    /// The history: a linear hash table of pages, in which a key replaces the one in its cell.
    #[expect(clippy::vec_box, reason = "growth must not copy all pages")]
    pages: Vec<Box<Page>>,
    /// The part of the history that evictions have paid for.
    earned_cells: usize,
    /// Number of items in the store, at least 1. It is the time scale of the averages.
    keys_count: f64,
    /// Moving average of the hits of evicted keys.
    evicted_hits: f64,
    weight: f64,
    /// Idle times count from here: any key may have been read just before, and those that were kept longest would go first.
    pub(crate) leader_since: UnixMillis,
}

impl Store {
    /// Makes the store record what this policy needs, and no more. Call it regularly: it also frees the history of keys
    /// that were flushed or have expired. No step depends on it.
    #[inline]
    pub fn follow_policy(&mut self, policy: Policy) {
        if policy == Policy::AllKeysAdaptive {
            let keys_count = self.usage().entries_count();
            self.adaptive.get_or_insert_with(|| Box::new(Adaptive::NEW)).resize(keys_count);
        } else if self.adaptive.is_some() {
            self.adaptive = None;
        }
    }

    /// Memory of the history of evicted keys. Not part of [`Store::bytes`], because it differs between replicas.
    #[must_use]
    pub fn history_bytes(&self) -> u64 {
        let pages = self.adaptive.as_ref().map(|adaptive| &adaptive.pages);
        pages.map_or(0, |it| it.len() * size_of::<Page>() + it.capacity() * size_of::<Box<Page>>())
            as u64
    }
}

impl Adaptive {
    /// The state before the first eviction.
    pub(crate) const NEW: Self = Self {
        pages: Vec::new(),
        earned_cells: 0,
        keys_count: 1.0,
        evicted_hits: 0.0,
        weight: WEIGHT_MAX,
        leader_since: UnixMillis::new(0),
    };

    /// Eviction score of a live item, below 2^62. It grows with time.
    pub(crate) fn score(&self, access: Access, now: UnixMillis) -> u64 {
        let leader_ms = now.millis().saturating_sub(self.leader_since.millis());
        let idle_ms = access.idle_ms(now).min(leader_ms) + 1;
        let divisor = 1.0 + self.weight * f64::from(access.hits());
        ((idle_ms as f64 * SCORE_PARTS / divisor) as u64) << 24 | access.idle_secs(now)
    }

    /// Adjusts the history to a store with this many items.
    pub(crate) fn resize(&mut self, keys_count: usize) {
        self.keys_count = keys_count.max(1) as f64;
        self.earned_cells = self.earned_cells.min(keys_count * CELLS_PER_KEY);
        let (count, wanted) = (self.pages.len(), self.earned_cells.div_ceil(PAGE_CELLS));
        // With a margin, because the number of keys varies all the time.
        if count > wanted + wanted.div_ceil(8) {
            self.pages.truncate(wanted.max(count.saturating_sub(FREED_PAGES_MAX)));
            self.pages.shrink_to(self.pages.len() * 2);
        } else if count < wanted {
            // The new page gets half of the keys of this one. In both, the other half is replaced in time.
            let source = (count > 0).then(|| self.pages[count - previous_power(count)].clone());
            self.pages.push(source.unwrap_or_else(|| Box::new([0; PAGE_CELLS])));
        }
    }

    /// Records the eviction of a key.
    pub(crate) fn remember(&mut self, hash: KeyHash, hits: u8) {
        self.earned_cells += CELLS_PER_EVICTION;
        self.evicted_hits += (f64::from(hits) - self.evicted_hits) / self.keys_count;
        // Nothing returns during a scan, and the weight must recover before the keys with hits are gone.
        self.weight = WEIGHT_MAX.min(self.weight + WEIGHT_MAX / self.keys_count);
        if let Some(cell) = self.cell(hash) {
            *cell = fingerprint(hash) | HistoryCell::from(hits);
        }
    }

    /// Records the creation of a key. Returns its hits if it was evicted recently.
    pub(crate) fn recall(&mut self, hash: KeyHash) -> Option<u8> {
        let is_of_key =
            |cell: HistoryCell| cell & !HistoryCell::from(HITS_MAX) == fingerprint(hash);
        let cell = self.cell(hash).filter(|cell| is_of_key(**cell))?;
        let hits = std::mem::take(cell) as u8 & HITS_MAX;
        let change = WEIGHT_GAIN * (f64::from(hits) - self.evicted_hits) / self.keys_count;
        self.weight = (self.weight + change).clamp(0.0, WEIGHT_MAX);
        // The return is a hit, except for a quarter of the keys. In a loop over more keys than fit, all would otherwise
        // have the same hits, and each would be evicted before its next use.
        let is_hit = (hash.0 >> 41) & 3 != 3;
        Some(HITS_MAX.min(hits + u8::from(is_hit)))
    }

    fn cell(&mut self, hash: KeyHash) -> Option<&mut HistoryCell> {
        let page = (!self.pages.is_empty()).then(|| bucket_index(hash, self.pages.len()))?;
        Some(&mut self.pages[page][(hash.0 >> 32) as usize % PAGE_CELLS])
    }
}

/// The part of a cell that identifies a key. Never 0. One of 4,096 new keys is mistaken for an evicted one.
fn fingerprint(hash: KeyHash) -> HistoryCell {
    ((hash.0 >> 51) as HistoryCell | 1) << HITS_MAX.count_ones()
}
