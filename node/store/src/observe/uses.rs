//! The uses of keys that a replica knows. Only a leader sees reads, and files have only those before their snapshot.
//!
//! So any key may have been read just before a replica began to lead, and its idle time counts from then at most. A leader
//! that stops logs the uses that it has seen, so that the next one evicts in the same order.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use scatterhoard_ring::Slot;

use crate::table::access::{Access, Counting};
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::reader::Reader;
use crate::table::writer::Writer;
use crate::{Cursor, Store, UnixMillis};

/// Maximum number of keys whose idle time from `RESTORE` may be longer than the leadership. They take about 100 kB.
const RESTORED_COUNT_MAX: usize = 10_000;

/// One use in [`Write::RecordUses`](crate::Write::RecordUses): `hash u64, access u32`, both little-endian.
const USE_BYTES: usize = 12;

/// Not part of the replicated state.
#[derive(Default)]
pub(crate) struct KnownUses {
    /// This replica has seen all reads since this time.
    since: UnixMillis,
    /// The hashes of keys that have got their idle time from `RESTORE` since then.
    restored: HashSet<u64>,
    reads_count: AtomicU64,
}

/// The last uses of some keys.
#[derive(Debug)]
pub struct UsesPage {
    /// The content of a [`Write::RecordUses`](crate::Write::RecordUses) for each slot.
    pub slots: Vec<(Slot, Vec<u8>)>,
    /// The start of the next page; [`Cursor::START`] after the last one.
    pub next: Cursor,
}

impl KnownUses {
    /// Returns a number that differs for each read.
    #[inline(always)]
    pub(crate) fn count_read(&self) -> u64 {
        // A locked addition would take longer than the rest of a use, and a node locks a store for each read.
        let count = self.reads_count.load(Ordering::Relaxed);
        self.reads_count.store(count.wrapping_add(1), Ordering::Relaxed);
        count
    }

    #[cold]
    pub(crate) fn record_restored(&mut self, hash: KeyHash) {
        if self.restored.len() < RESTORED_COUNT_MAX {
            self.restored.insert(hash.0);
        }
    }

    fn known_secs(&self, now: UnixMillis) -> u64 {
        (now.millis() / 1000).saturating_sub(self.since.millis() / 1000)
    }

    /// The seconds for which an item has certainly not been used.
    pub(crate) fn idle_secs(&self, item: &Item, seed: u64, now: UnixMillis) -> u64 {
        let recorded = item.access().idle_secs(now);
        let is_restored =
            !self.restored.is_empty() && self.restored.contains(&KeyHash::new(item.key(), seed).0);
        if is_restored { recorded } else { recorded.min(self.known_secs(now)) }
    }
}

/// Records a use of an item that a write has only read, moved or copied. One use in this second suffices: the write may count
/// it, too.
pub(crate) fn note_use(item: &Item, counting: Counting, now: UnixMillis) {
    let access = item.access();
    if access.is_before_second_of(now) {
        item.set_access(counting.touched(access, access.0.into(), now));
    }
}

impl Reader<'_> {
    /// The reply of `OBJECT IDLETIME`.
    pub(crate) fn idle_secs(&self, item: &Item) -> u64 {
        self.uses.map_or(0, |uses| uses.idle_secs(item, self.seed, self.now))
    }
}

impl Writer<'_> {
    /// Applies logged uses. A key that was used later keeps its statistics.
    pub(crate) fn record_uses(&self, mut uses: &[u8]) {
        while let Some((hash, rest)) = uses.split_first_chunk()
            && let Some((access, rest)) = rest.split_first_chunk()
        {
            let access = Access(u32::from_le_bytes(*access));
            for item in self.table.items_with_hash(KeyHash(u64::from_le_bytes(*hash))) {
                if !item.access().is_later_than(access) {
                    item.set_access(access);
                }
            }
            uses = rest;
        }
    }
}

impl Store {
    /// As [`note_use`], if the key exists.
    pub(crate) fn note_use(&self, key: &[u8], now: UnixMillis) {
        if let Some(at) = self.slot_index(Slot::for_key(key))
            && let Some(item) = self.slots[at].find(KeyHash::new(key, self.seed), key)
        {
            note_use(item, self.counting(), now);
        }
    }

    /// Records that this replica serves the reads from now on.
    pub fn note_leadership(&mut self, now: UnixMillis) {
        self.uses.since = now;
        self.uses.restored = HashSet::new();
        if let Some(adaptive) = &mut self.adaptive {
            adaptive.leader_since = now;
        }
    }

    /// Examines about `count` keys from the cursor on, and returns those that were used during this leadership.
    #[must_use]
    pub fn recent_uses(&self, cursor: Cursor, count: usize, now: UnixMillis) -> UsesPage {
        let known_secs = self.uses.known_secs(now);
        let mut slots: Vec<(Slot, Vec<u8>)> = Vec::new();
        let (next, _) = self.visit(cursor, count, now, |item| {
            if item.access().idle_secs(now) > known_secs {
                return;
            }
            let slot = Slot::for_key(item.key());
            if slots.last().is_none_or(|last| last.0 != slot) {
                slots.push((slot, Vec::with_capacity(8 * USE_BYTES)));
            }
            let (_, uses) = slots.last_mut().expect("it was just added");
            uses.extend(KeyHash::new(item.key(), self.seed).0.to_le_bytes());
            uses.extend(item.access().0.to_le_bytes());
        });
        UsesPage { slots, next }
    }
}
