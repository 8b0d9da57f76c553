//! Iteration over the keys of a store: `SCAN`, `KEYS`, `RANDOMKEY`, and the keys of a slot.

use scatterhoard_ring::Slot;

use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::slot_table::SlotTable;
use crate::{Store, UnixMillis};

/// Number of attempts to find a random key that has not expired. Each attempt reads the counts of all slots.
/// Redis, `dbRandomKey`, makes 100 attempts, but has one table.
const RANDOM_KEY_TRIES: u64 = 32;

/// Minimum number of items that one page may examine, even if the requested count is lower.
const PAGE_ENTRIES_MIN: usize = 2048;

/// Position of a scan: the slot, and the place within it. It is valid on every replica as long as the hash
/// seed stays the same, even if the store grows or shrinks.
///
/// As a number it is below 2^62. 0 is both the start and the end; no other cursor is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor(u64);

/// Result of one scan step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<'a> {
    /// Cursor of the next step; [`Cursor::START`] after the last one.
    pub next: Cursor,
    /// The matching keys.
    pub keys: Vec<&'a [u8]>,
    /// Number of examined keys that have not expired, including those that do not match.
    pub live_count: usize,
}

impl Cursor {
    /// Start of a scan. Also marks its end.
    pub const START: Self = Self(0);

    /// The upper 16 bits of a cursor are the slot, the others are the upper 48 bits of a place.
    const PLACE_BITS: u32 = 48;

    /// A cursor that a client sent. Every number is accepted; it may be after the end.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Cursor at the start of this slot. For slot 0 this is [`Self::START`].
    #[must_use]
    pub const fn at_slot(slot: Slot) -> Self {
        Self((slot.number() as u64) << Self::PLACE_BITS)
    }

    /// The cursor as a number for the client.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.0
    }

    /// Slot of the cursor; a scan over several partitions uses it to select the partition. `None` if the
    /// cursor is invalid.
    #[must_use]
    pub fn slot(self) -> Option<Slot> {
        u16::try_from(self.0 >> Self::PLACE_BITS).ok().and_then(Slot::new)
    }

    fn place(self) -> u64 {
        self.0 << (u64::BITS - Self::PLACE_BITS)
    }

    fn at_place(slot: Slot, place: u64) -> Self {
        let bits = u64::BITS - Self::PLACE_BITS;
        debug_assert!(place.trailing_zeros() >= bits, "a slot has fewer than 2^48 buckets");
        Self(Self::at_slot(slot).0 | place >> bits)
    }
}

/// A random number for each attempt to find a key.
pub(crate) fn random_tries(random: u64) -> impl Iterator<Item = u64> {
    (0..RANDOM_KEY_TRIES).map(move |attempt| KeyHash::new(&attempt.to_le_bytes(), random).0)
}

impl Store {
    /// Examines about `count` keys from the cursor on and returns those that match. Expired and stale keys do
    /// not count towards `count`, but one page examines at most about 2048 items, or `count` if that is
    /// larger.
    ///
    /// A key that exists during the whole scan is returned at least once, even if other keys are added or
    /// removed meanwhile and each step runs on another replica. One step may examine a few dozen keys more,
    /// up to the end of a bucket.
    #[must_use]
    pub fn scan(
        &self,
        cursor: Cursor,
        count: usize,
        matches: &dyn Fn(&[u8]) -> bool,
        now: UnixMillis,
    ) -> Page<'_> {
        let mut keys = Vec::new();
        let (next, live_count) = self.visit(cursor, count, now, |item| {
            if matches(item.key()) {
                keys.push(item.key());
            }
        });
        Page { next, keys, live_count }
    }

    /// Passes the items of one page to `each`. Returns the next cursor and the number of keys that have not expired.
    pub(crate) fn visit<'s>(
        &'s self,
        cursor: Cursor,
        count: usize,
        now: UnixMillis,
        each: impl FnMut(&'s Item),
    ) -> (Cursor, usize) {
        self.visit_until(cursor, self.slots.len(), count, now, each)
    }

    /// The same for a scan that ends before the slot with the index `end`.
    pub(crate) fn visit_until<'s>(
        &'s self,
        cursor: Cursor,
        end: usize,
        count: usize,
        now: UnixMillis,
        mut each: impl FnMut(&'s Item),
    ) -> (Cursor, usize) {
        let first = self.range.first();
        let cursor = cursor.max(Cursor::at_slot(first));
        let Some(start) = cursor.slot().and_then(|slot| self.slot_index(slot)) else {
            return (Cursor::START, 0);
        };
        let (mut live_count, mut examined_count) = (0, 0);
        let mut place = cursor.place();
        for at in start..end {
            for (range, items) in self.slots[at].buckets_from(place) {
                let live = items.iter().filter(|item| self.slots[at].is_visible(item, now));
                let live = live.inspect(|_| live_count += 1);
                // A cursor may point into the middle of a bucket if buckets were merged since.
                let remaining = live.filter(|item| {
                    range.first >= place || KeyHash::new(item.key(), self.seed).place() >= place
                });
                remaining.for_each(&mut each);
                examined_count += items.len();
                if live_count >= count.max(1) || examined_count >= count.max(PAGE_ENTRIES_MIN) {
                    return (self.cursor_after(at, range.last), live_count);
                }
            }
            place = 0;
        }
        (Cursor::START, live_count)
    }

    /// A random key that has not expired. `random` is a uniformly distributed random number. Returns `None`
    /// if there is no such key, or if nearly all keys have expired: then use a scan.
    #[must_use]
    pub fn random_key(&self, random: u64, now: UnixMillis) -> Option<&[u8]> {
        random_tries(random).find_map(|random| {
            let (table, item) = self.random_item(random)?;
            table.is_visible(item, now).then_some(item.key())
        })
    }

    /// Keys of one slot that have not expired, at most `count`.
    #[must_use]
    pub fn keys_in_slot(&self, slot: Slot, count: usize, now: UnixMillis) -> Vec<&[u8]> {
        self.slot_index(slot)
            .map_or_else(Vec::new, |at| self.live_keys(at, now).take(count).collect())
    }

    /// Number of keys in a slot, including expired and stale ones that active expiry has not removed yet.
    #[must_use]
    pub fn count_in_slot(&self, slot: Slot) -> usize {
        self.slot_index(slot).map_or(0, |at| self.slots[at].usage().keys_count)
    }

    fn live_keys(&self, at: usize, now: UnixMillis) -> impl Iterator<Item = &[u8]> {
        let table = &self.slots[at];
        let items = table.buckets_from(0).flat_map(|(_, items)| items);
        items.filter(move |item| table.is_visible(item, now)).map(Item::key)
    }

    /// The item whose rank is this number, modulo the number of items.
    pub(crate) fn random_item(&self, random: u64) -> Option<(&SlotTable, &Item)> {
        let entries_count = self.usage().entries_count();
        let mut rank = usize::try_from(random % entries_count.max(1) as u64).ok()?;
        let table = self.slots.iter().find(|table| {
            let count = table.usage().entries_count();
            let is_here = rank < count;
            rank -= if is_here { 0 } else { count };
            is_here
        })?;
        let mut buckets = table.buckets_unordered();
        let item = buckets.find_map(|(items, _)| {
            let found = items.get(rank);
            rank = rank.saturating_sub(items.len());
            found
        });
        item.map(|item| (table, item))
    }

    /// Cursor after this place of a slot.
    fn cursor_after(&self, at: usize, place: u64) -> Cursor {
        match place.checked_add(1) {
            Some(place) => Cursor::at_place(self.slot_at(at), place),
            None if at + 1 < self.slots.len() => Cursor::at_slot(self.slot_at(at + 1)),
            None => Cursor::START,
        }
    }
}
