//! Estimates the memory that each mode would save. It changes no item, and does not depend on the current mode.
//!
//! Many keys are drawn for their sizes, which tell the memory in strings that may be compressed. So the result does not depend on
//! whether a rare, large collection is among them. Only some of these strings are copied, to measure how they shrink.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::codec::Codec;
use super::compressor::{VALUE_BYTES, compress_with, is_candidate, is_worthwhile};
use super::training::train;
use crate::Store;
use crate::reclaim::candidates::{Candidates, Eligible};
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;

/// Keys that a slice draws, and the plain bytes after which it copies no more: below a millisecond together.
const SLICE_KEYS_COUNT: usize = 1024;
const SLICE_BYTES: usize = 128 << 10;

/// A larger item consists mostly of its key, and cannot save a quarter.
const ITEM_BYTES_MAX: usize = 4 * *VALUE_BYTES.end();

/// One in this many strings is for the training. A dictionary would shrink these far more than others.
const TRAINING_INTERVAL: usize = 3;

/// A sample of stores with similar values, such as the partitions of a database.
pub struct CompressionSample {
    /// Plain copies by the hashes of their keys: each once, in a random order.
    strings: BTreeMap<u64, Item>,
    bytes_left: usize,
    /// Estimated plain memory of the strings that may be compressed.
    eligible_bytes: f64,
}

/// The result of an estimate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompressionSavings {
    /// Plain memory of the strings that may be compressed.
    pub eligible_bytes: u64,
    /// The part of it that the mode `zstd` saves.
    pub zstd_bytes: u64,
    /// The part of it that the mode `dictionary` saves.
    pub dictionary_bytes: u64,
    /// Number of strings that were compressed.
    pub measured_count: usize,
}

impl CompressionSample {
    /// An empty sample. It copies strings until they have this many plain bytes.
    #[must_use]
    pub const fn new(bytes_max: usize) -> Self {
        Self { strings: BTreeMap::new(), bytes_left: bytes_max, eligible_bytes: 0.0 }
    }

    /// Adds one slice of random keys, which stands for `weight` times the store.
    pub fn add_slice(&mut self, store: &Store, weight: f64, random: &mut dyn FnMut() -> u64) {
        let candidates = Candidates::new(store, Eligible::All);
        let drawn = candidates.pool(SLICE_KEYS_COUNT, random);
        let key_weight = weight * candidates.count as f64 / drawn.len().max(1) as f64;
        let end = self.bytes_left.saturating_sub(SLICE_BYTES);
        for (_, item) in drawn.into_iter().filter(|(_, item)| is_eligible(item)) {
            self.eligible_bytes += key_weight * item.expanded_bytes() as f64;
            if self.bytes_left > end
                && let Entry::Vacant(entry) = self.strings.entry(KeyHash::new(item.key(), 0).0)
            {
                let copy = entry.insert(item.expanded());
                self.bytes_left = self.bytes_left.saturating_sub(copy.bytes());
            }
        }
    }

    fn training(&self) -> impl Iterator<Item = (&u64, &Item)> {
        self.strings.iter().skip(1).step_by(TRAINING_INTERVAL)
    }

    fn measured(&self) -> impl Iterator<Item = &Item> {
        let all = self.strings.values().enumerate();
        all.filter(|(at, _)| at % TRAINING_INTERVAL != 1).map(|(_, item)| item)
    }

    fn saved_bytes(&self, codec: &Arc<Codec>) -> f64 {
        let compressed = self.measured().map(|it| compress_with(codec, it, &it.value()));
        let saved_bytes: isize = compressed.filter(is_worthwhile).map(|it| it.saved_bytes()).sum();
        let plain_bytes: usize = self.measured().map(Item::bytes).sum();
        self.eligible_bytes * saved_bytes as f64 / plain_bytes.max(1) as f64
    }
}

impl CompressionSavings {
    /// Trains one dictionary for all samples, and compresses them, which can take a second. They stand for keys with
    /// `plain_bytes` of memory.
    #[must_use]
    pub fn estimate(samples: &[CompressionSample], plain_bytes: u64) -> Self {
        // In a random order, because the training takes only the first ones.
        let training = BTreeMap::from_iter(samples.iter().flat_map(CompressionSample::training));
        let dictionary =
            train(&Vec::from_iter(training.values().map(|it| it.uncompressed_value())));
        let eligible_bytes: f64 = samples.iter().map(|it| it.eligible_bytes).sum();
        // Large strings may have been drawn too often.
        let scale = (plain_bytes as f64 / eligible_bytes.max(1.0)).min(1.0);
        let saved_bytes = |codec| {
            let codec = Arc::new(codec);
            samples.iter().map(|it| (scale * it.saved_bytes(&codec)) as u64).sum::<u64>()
        };
        let zstd_bytes = saved_bytes(Codec::default());
        Self {
            eligible_bytes: (scale * eligible_bytes) as u64,
            zstd_bytes,
            // A node uses no dictionary that is worse than none.
            dictionary_bytes: dictionary.map_or(0, saved_bytes).max(zstd_bytes),
            measured_count: samples.iter().map(|it| it.measured().count()).sum(),
        }
    }
}

fn is_eligible(item: &Item) -> bool {
    (item.is_compressed() || is_candidate(item)) && item.expanded_bytes() <= ITEM_BYTES_MAX
}
