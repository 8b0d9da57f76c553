//! Reads of compressed values: finds the keys that are read often, and estimates the cost of expansions.

use std::borrow::Cow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use scatterhoard_ring::Slot;

use super::compressor::VALUE_BYTES;
use crate::operation::description::ValueUse;
use crate::table::item::{Item, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::table::reader::Reader;
use crate::{Store, Write, keys_of_write};

/// A key is hot if it is expanded this often, each time within about `RECENT_COUNT` expansions.
const HOT_READS_COUNT: u16 = 3;
const RECENT_COUNT: usize = 8192;

/// A hot key may replace another one after this many expansions, because that costs a compression.
const EXPANSIONS_PER_REPLACEMENT: usize = 64;

/// Maximum number of hot keys that wait to become plain. The others will be read again.
const HOT_COUNT_MAX: usize = 1024;

/// The expansion of a byte takes about as long as a scan of this many.
pub const EXPANSION_COST: usize = 4;

/// The recent expansions of a store.
#[derive(Default)]
pub(crate) struct HotKeys(Mutex<Expansions>);

#[derive(Default)]
struct Expansions {
    /// A part of each hash and its reads, at the position that another part gives. Empty until the first read.
    recent: Vec<(u16, u16)>,
    /// With repetitions, so that the hottest keys have the best chance.
    hot: Vec<(Slot, KeyHash)>,
    /// Expansions that have not paid for a replacement.
    credit: usize,
}

impl HotKeys {
    #[cold]
    fn record(&self, key: &[u8], seed: u64) {
        let (hash, Expansions { recent, hot, credit }) =
            (KeyHash::new(key, seed), &mut *self.lock());
        *credit = (*credit + 1).min(HOT_COUNT_MAX * EXPANSIONS_PER_REPLACEMENT);
        recent.resize(RECENT_COUNT, (0, 0));
        let (cell, part) = (&mut recent[hash.0 as usize % RECENT_COUNT], (hash.0 >> 32) as u16);
        *cell = (part, if cell.0 == part { cell.1.saturating_add(1) } else { 1 });
        if cell.1 >= HOT_READS_COUNT && hot.len() < HOT_COUNT_MAX {
            hot.push((Slot::for_key(key), hash));
        }
    }

    /// Returns true if the expansions pay for another replacement.
    pub(super) fn pay_replacement(&self) -> bool {
        let credit = &mut self.lock().credit;
        credit.checked_sub(EXPANSIONS_PER_REPLACEMENT).map(|left| *credit = left).is_some()
    }

    pub(super) fn pop(&self) -> Option<(Slot, KeyHash)> {
        self.lock().hot.pop()
    }

    fn lock(&self) -> MutexGuard<'_, Expansions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<'s> Reader<'s> {
    /// The value of a string for a client.
    #[inline]
    pub(crate) fn string_of(&self, item: &'s Item) -> Cow<'s, [u8]> {
        self.record_expansion(item);
        item.value()
    }

    #[inline]
    pub(crate) fn record_expansion(&self, item: &Item) {
        if item.is_compressed()
            && let Some(schedule) = self.compression
        {
            schedule.hot_keys.record(item.key(), self.seed);
        }
    }
}

/// Returns false if a write certainly reads no string.
pub(super) fn may_expand(write: &Write<'_>) -> bool {
    !matches!(write.describe().value, ValueUse::Ignored | ValueUse::Unread | ValueUse::Element(_))
}

impl Store {
    /// Bytes that any replica may have to expand for a write. Others may have compressed a value that is plain here.
    #[must_use]
    pub fn expansion_bytes(&self, write: &Write<'_>) -> usize {
        if !may_expand(write) {
            return 0;
        }
        let strings = keys_of_write(write)
            .filter_map(|key| self.item_of(key))
            .filter(|it| it.kind() == ValueKind::Plain);
        strings.map(Item::value_len).filter(|length| VALUE_BYTES.contains(length)).sum()
    }
}
