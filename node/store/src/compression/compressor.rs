//! The compressor of a node: its mode, its dictionaries, and the choice of values that are worth an attempt.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::codec::Codec;
use super::training::{Review, Trainer};
use crate::Store;
use crate::reclaim::candidates::{Candidates, Eligible};
use crate::table::item::{Frame, Item, ItemParts, ItemValue, ValueKind};
use crate::table::key_hash::KeyHash;

/// Shorter values gain too little. A longer one would take more than a few milliseconds.
pub(crate) const VALUE_BYTES: RangeInclusive<usize> = 128..=256 << 10;

/// After this many failures in a row, only one in [`PROBE_INTERVAL`] values of that size is tried, until one shrinks.
const FAILURES_MAX: u32 = 64;
const PROBE_INTERVAL: u32 = 128;

/// Keys that are drawn for the samples of a whole store, and the bytes that are expanded.
const DRAWN_COUNT: usize = 8192;
const DRAWN_BYTES: usize = 4 << 20;

/// The compression of strings in memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Compression {
    /// New values stay plain.
    #[default]
    No,
    /// Each value is compressed on its own.
    Zstd,
    /// Values are compressed with a dictionary that the node trains on them.
    Dictionary,
}

impl Compression {
    /// All modes, from the weakest.
    pub const ALL: &[Self] = &[Self::No, Self::Zstd, Self::Dictionary];

    /// The name in `--compression`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::No => "no",
            Self::Zstd => "zstd",
            Self::Dictionary => "dictionary",
        }
    }
}

/// For tests: strings are compressed by their write, even if they grow, and each review replaces the dictionary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForcedCompression {
    /// One in this many writes is affected.
    pub one_in: u64,
    /// Selects them.
    pub seed: u64,
}

/// The compressor of all stores of a node.
#[derive(Default)]
pub struct Compressor {
    state: Mutex<State>,
    is_on: AtomicBool,
    is_limit_strict: AtomicBool,
    /// Increases when values may shrink further.
    epoch: AtomicU64,
    /// Values that were not compressed since the last success, by the logarithm of their length.
    failures: [AtomicU32; VALUE_BYTES.end().ilog2() as usize + 1],
    pub(super) forced: Option<ForcedCompression>,
}

#[derive(Default)]
struct State {
    mode: Compression,
    codec: Arc<Codec>,
    /// Each ends with its last value.
    dictionaries: Vec<Weak<Codec>>,
    /// Only in the mode `dictionary`.
    trainer: Option<Trainer>,
}

impl Compressor {
    /// A compressor in the mode `no`.
    #[must_use]
    pub fn new(forced: Option<ForcedCompression>) -> Self {
        Self { forced, ..Self::default() }
    }

    /// Sets the mode. Values that are compressed stay so.
    pub fn set_mode(&self, mode: Compression) {
        let mut state = self.lock();
        if std::mem::replace(&mut state.mode, mode) != mode {
            state.trainer = (mode == Compression::Dictionary).then(Trainer::default);
            state.codec = Arc::default();
            self.is_on.store(mode != Compression::No, Ordering::Relaxed);
            self.begin_epoch();
        }
    }

    /// Tells whether the node evicts nothing. New strings then count in full even before the first dictionary: if that did not
    /// shrink them, the node would stay above its limit.
    pub fn set_strict_limit(&self, is_strict: bool) {
        self.is_limit_strict.store(is_strict, Ordering::Relaxed);
    }

    pub(super) fn is_limit_strict(&self) -> bool {
        self.is_limit_strict.load(Ordering::Relaxed)
    }

    /// Number of dictionaries in memory.
    #[must_use]
    pub fn dictionaries_count(&self) -> usize {
        self.lock().dictionaries.iter().filter(|it| it.strong_count() > 0).count()
    }

    /// Makes a review with random strings of a loaded store due, if it needed several dictionaries. Its log may have had one kind
    /// of values after the other, so that none of them suits all.
    pub fn review_contents(&self, store: &Store) {
        if self.dictionaries_count() < 2 {
            return;
        }
        let mut number = 0;
        let random = &mut || {
            number = KeyHash::new(b"", number).0;
            number
        };
        let drawn = Candidates::new(store, Eligible::All).pool(DRAWN_COUNT, random);
        let strings = drawn
            .into_iter()
            .map(|(_, item)| item)
            .filter(|it| it.is_compressed() || is_candidate(it));
        let values = Vec::from_iter(strings.scan(DRAWN_BYTES, |left, item| {
            *left = left.checked_sub(item.value_len())?;
            Some(item.value())
        }));
        self.lock().trainer.iter_mut().for_each(|it| it.replace_samples(&values));
    }

    /// Returns a review of the dictionary if one is due. Pass it to [`Self::review`].
    #[must_use]
    pub fn due_review(&self) -> Option<Review> {
        let state = &mut *self.lock();
        state.trainer.as_mut()?.due_review(&state.codec, &state.dictionaries, self.forced.is_some())
    }

    /// Runs a review, which can take a second. Returns true if it has replaced the dictionary.
    pub fn review(&self, review: Review) -> bool {
        let verdict = review.run();
        let state = &mut *self.lock();
        let Some(codec) = state.trainer.as_mut().and_then(|it| it.finish(verdict)) else {
            return false;
        };
        let current = Arc::downgrade(&codec);
        state.codec = codec;
        state.dictionaries.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&current));
        state.dictionaries.push(current);
        self.begin_epoch();
        true
    }

    /// Returns false in the mode `no`.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }

    /// Returns true if the first dictionary is still to come.
    pub(super) fn is_untrained(&self) -> bool {
        self.lock().trainer.as_ref().is_some_and(Trainer::is_untrained)
    }

    /// The part of these bytes that the next dictionary might save: all if it is the first, and otherwise half.
    pub(super) fn possible_gain(&self, bytes: usize) -> usize {
        self.lock()
            .trainer
            .as_ref()
            .map_or(0, |it| if it.is_untrained() { bytes } else { bytes / 2 })
    }

    /// Asks for a review with the latest values.
    pub(super) fn request_review(&self) {
        self.lock().trainer.iter_mut().for_each(Trainer::request_review);
    }

    /// Returns true if no review is requested or running, and this is still the epoch.
    pub(super) fn is_settled_in(&self, epoch: u64) -> bool {
        let state = self.lock();
        state.trainer.as_ref().is_none_or(Trainer::is_settled) && self.epoch() == epoch
    }

    /// Returns true if a value of this length is worth an attempt. Otherwise it counts as a failure.
    #[inline]
    pub(super) fn admits(&self, length: usize) -> bool {
        if !VALUE_BYTES.contains(&length) {
            return false;
        }
        let failures = &self.failures[length.ilog2() as usize];
        let count = failures.load(Ordering::Relaxed);
        if count >= FAILURES_MAX {
            failures.store(count.wrapping_add(1), Ordering::Relaxed);
        }
        count < FAILURES_MAX || count.is_multiple_of(PROBE_INTERVAL)
    }

    /// Returns false for a probe that fails. It must not wait in a queue: the values of its size are skipped meanwhile.
    pub(super) fn may_shrink(&self, item: &Item) -> bool {
        !self.is_probe(item) || self.shrink(item, None).is_some()
    }

    fn is_probe(&self, item: &Item) -> bool {
        self.failures_of(item).load(Ordering::Relaxed) > FAILURES_MAX
    }

    /// Returns true if an item is compressed, but not with the current codec.
    pub(super) fn is_outdated(&self, item: &Item) -> bool {
        item.frame().is_some_and(|it| !std::ptr::eq(it.codec(), &*self.lock().codec))
    }

    /// Returns a better form of a string. `earlier` is the codec of the value that it has replaced.
    pub(super) fn shrink(&self, item: &Item, earlier: Option<&Arc<Codec>>) -> Option<Item> {
        let mut compressed = self.compress(item);
        if item.is_compressed() {
            return (compressed.bytes() <= item.bytes()).then_some(compressed);
        }
        if let Some(earlier) = earlier.filter(|_| self.lock().mode == Compression::Dictionary) {
            let other = compress_with(earlier, item, &item.value());
            compressed = std::cmp::min_by_key(compressed, other, Item::bytes);
        }
        let failures = self.failures_of(item);
        if is_worthwhile(&compressed) {
            failures.store(0, Ordering::Relaxed);
            self.lock().trainer.iter_mut().for_each(Trainer::record_success);
            return Some(compressed);
        }
        // Small values shrink only with a dictionary.
        if failures.load(Ordering::Relaxed) < FAILURES_MAX && !self.is_untrained() {
            failures.fetch_add(1, Ordering::Relaxed);
        }
        None
    }

    /// Compresses a hot string again. A pass may have skipped it, so it also tries the current codec.
    pub(super) fn restore(&self, item: &Item, earlier: Option<Arc<Codec>>) -> Option<Item> {
        let current = Arc::clone(&self.lock().codec);
        let earlier = earlier.filter(|it| !Arc::ptr_eq(it, &current));
        std::iter::once(current)
            .chain(earlier)
            .map(|it| compress_with(&it, item, &item.value()))
            .min_by_key(Item::bytes)
            .filter(is_worthwhile)
    }

    /// Returns the form of a string with the current codec. It becomes a sample if it is plain, or no training has happened.
    pub(super) fn compress(&self, item: &Item) -> Item {
        let (value, mut state) = (item.value(), self.lock());
        match &mut state.trainer {
            Some(trainer) if item.is_compressed() && !trainer.is_untrained() => {
                trainer.add_debt(value.len())
            }
            Some(trainer) => trainer
                .add_sample(&value, if self.is_probe(item) { PROBE_INTERVAL as usize } else { 1 }),
            None => {}
        }
        let codec = Arc::clone(&state.codec);
        drop(state);
        compress_with(&codec, item, &value)
    }

    fn failures_of(&self, item: &Item) -> &AtomicU32 {
        &self.failures[item.value_len().clamp(1, *VALUE_BYTES.end()).ilog2() as usize]
    }

    fn begin_epoch(&self) {
        self.failures.iter().for_each(|count| count.store(0, Ordering::Relaxed));
        self.epoch.fetch_add(1, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns true for a plain string that may be compressed. `PFADD` changes a HyperLogLog in place, whatever has written it.
pub(super) fn is_candidate(item: &Item) -> bool {
    item.kind() == ValueKind::Plain
        && item.frame().is_none()
        && VALUE_BYTES.contains(&item.value_len())
        && !item.value().starts_with(b"HYLL")
}

/// The compressed form of an item with this value.
pub(super) fn compress_with(codec: &Arc<Codec>, item: &Item, value: &[u8]) -> Item {
    codec.compress(value, |bytes| {
        Item::new(ItemParts {
            value: ItemValue::Compressed(Frame::new(codec, bytes)),
            ..item.parts()
        })
    })
}

/// Returns true if a compressed item saves a quarter. Less is not worth the time of its reads.
pub(super) fn is_worthwhile(item: &Item) -> bool {
    4 * item.bytes() <= 3 * item.expanded_bytes()
}
