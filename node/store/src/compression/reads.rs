//! Reads of compressed values: finds the keys that are read often, and estimates the cost of expansions.

use std::borrow::Cow;
use std::sync::{Mutex, MutexGuard, PoisonError};

use scatterhoard_ring::Slot;

use super::compressor::VALUE_BYTES;
use crate::operation::description::ValueUse;
use crate::table::item::{Item, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::table::reader::Reader;
use crate::{SetCondition, SetReply, Store, Write, keys_of_write};

/// A key is hot if it is expanded twice within about this many expansions.
const RECENT_COUNT: usize = 4096;

/// Maximum number of hot keys that wait to become plain. The others will be read again.
const HOT_COUNT_MAX: usize = 1024;

/// The expansion of a byte takes about as long as a scan of this many.
pub const EXPANSION_COST: usize = 4;

/// The recent expansions of a store.
#[derive(Default)]
pub(crate) struct HotKeys(Mutex<Expansions>);

#[derive(Default)]
struct Expansions {
    /// Half of each hash, at the position that the other half gives. Empty until the first read.
    recent: Vec<u32>,
    hot: Vec<(Slot, KeyHash)>,
}

impl HotKeys {
    #[cold]
    fn record(&self, key: &[u8], seed: u64) {
        let (hash, Expansions { recent, hot }) = (KeyHash::new(key, seed), &mut *self.lock());
        recent.resize(RECENT_COUNT, 0);
        let (cell, half) = (&mut recent[hash.0 as usize % RECENT_COUNT], (hash.0 >> 32) as u32);
        if std::mem::replace(cell, half) == half && hot.len() < HOT_COUNT_MAX {
            hot.push((Slot::for_key(key), hash));
        }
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
    let is_blind = matches!(
        write,
        Write::Set { when: SetCondition::Always, reply: SetReply::Done, .. } | Write::Expire { .. }
    );
    !is_blind && !matches!(write.describe().value, ValueUse::Ignored | ValueUse::Element(_))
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
