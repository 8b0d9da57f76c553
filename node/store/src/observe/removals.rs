//! Record of the last removed keys, so that operators can find out why a key is missing.
//!
//! Each replica has its own record. It is bounded, not part of the replicated state, and not in snapshots.
//!
//! For an invalidated tag, the recorded time is that at which the value was freed.

use std::collections::VecDeque;

use scatterhoard_ring::{Slot, SlotRange};

use crate::UnixMillis;
use crate::observe::events::RecordedEvents;
use crate::table::key_hash::KeyHash;

/// Maximum number of recorded keys. Each takes 16 bytes.
const KEYS_COUNT_MAX: usize = 8192;

/// Maximum number of recorded removals of many keys.
const BULK_COUNT_MAX: usize = 32;

/// Longer prefixes are not recorded.
const PREFIX_BYTES_MAX: usize = 1024;

/// Cause of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RemovalCause {
    /// Its time to live ended.
    Expired,
    /// Memory was needed for other keys.
    Evicted,
    /// A command deleted it.
    Deleted,
    /// It was renamed.
    Renamed,
    /// One of its tags was invalidated.
    TagInvalidated,
    /// All keys with a prefix were invalidated.
    PrefixInvalidated,
    /// All keys were deleted.
    Flushed,
}

impl RemovalCause {
    const ALL: [Self; 7] = [
        Self::Expired,
        Self::Evicted,
        Self::Deleted,
        Self::Renamed,
        Self::TagInvalidated,
        Self::PrefixInvalidated,
        Self::Flushed,
    ];
    /// Bits of a cause in a recorded key.
    const BITS: u32 = 3;

    /// The name in replies.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::Evicted => "evicted",
            Self::Deleted => "deleted",
            Self::Renamed => "renamed",
            Self::TagInvalidated => "tag-invalidated",
            Self::PrefixInvalidated => "prefix-invalidated",
            Self::Flushed => "flushed",
        }
    }
}

/// Time and cause of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Removal {
    /// Time of the removal.
    pub time: UnixMillis,
    /// Why the key was removed.
    pub cause: RemovalCause,
}

/// The record of one replica.
#[derive(Default)]
pub(crate) struct Removals {
    /// Hash of the key, and time and cause in one number. Oldest first.
    keys: VecDeque<(u64, u64)>,
    bulk: VecDeque<BulkRemoval>,
    /// Number of all evicted keys, including those that are no longer recorded.
    pub(crate) evicted_count: u64,
    /// The part of them that the node has not counted yet.
    pub(crate) new_evictions_count: u64,
    /// The budget that the current run of active expiry has spent on the fields of hashes.
    pub(crate) fields_cost: usize,
    /// Events for keyspace notifications. They are here because active expiry records both.
    pub(crate) events: RecordedEvents,
}

/// Removal of all keys of some slots, or of those with a prefix.
struct BulkRemoval {
    slots: SlotRange,
    prefix: Option<Box<[u8]>>,
    time: UnixMillis,
}

impl Removals {
    pub(crate) fn add(&mut self, hash: KeyHash, Removal { time, cause }: Removal) {
        if cause == RemovalCause::Evicted {
            self.evicted_count += 1;
            self.new_evictions_count += 1;
        }
        if self.keys.len() == KEYS_COUNT_MAX {
            self.keys.pop_front();
        }
        self.keys.push_back((hash.0, time.millis() << RemovalCause::BITS | cause as u64));
    }

    /// Records the removal of all keys with this prefix, or of all keys.
    pub(crate) fn add_bulk(&mut self, slots: SlotRange, prefix: Option<&[u8]>, time: UnixMillis) {
        if prefix.is_some_and(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
            return;
        }
        // An invalidation consists of many steps, in the order of slots.
        if let Some(last) = self.bulk.back_mut()
            && last.prefix.as_deref() == prefix
            && last.slots.first() <= slots.first()
            && let Some(joined) =
                SlotRange::new(last.slots.first().number(), slots.last().number() + 1)
        {
            (last.slots, last.time) = (joined, time);
            return;
        }
        if self.bulk.len() == BULK_COUNT_MAX {
            self.bulk.pop_front();
        }
        self.bulk.push_back(BulkRemoval { slots, prefix: prefix.map(Into::into), time });
    }

    /// The last recorded removal of this key, or of keys like it.
    pub(crate) fn find(&self, slot: Slot, hash: KeyHash, key: &[u8]) -> Option<Removal> {
        let single = self.keys.iter().rev().find(|(removed, _)| *removed == hash.0);
        let single = single.map(|&(_, packed)| Removal {
            time: UnixMillis::new(packed >> RemovalCause::BITS),
            cause: RemovalCause::ALL[(packed & ((1 << RemovalCause::BITS) - 1)) as usize],
        });
        let bulk = self.bulk.iter().rev().find(|it| {
            it.slots.contains(slot) && it.prefix.as_ref().is_none_or(|it| key.starts_with(it))
        });
        // The key may have been removed again after that, if later records were dropped.
        let oldest = self.keys.front().filter(|_| self.keys.len() == KEYS_COUNT_MAX);
        let complete_since_ms = oldest.map_or(0, |(_, packed)| packed >> RemovalCause::BITS);
        let bulk = bulk.filter(|it| it.time.millis() >= complete_since_ms).map(|it| Removal {
            time: it.time,
            cause: match it.prefix {
                Some(_) => RemovalCause::PrefixInvalidated,
                None => RemovalCause::Flushed,
            },
        });
        single.into_iter().chain(bulk).max_by_key(|removal| removal.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(removals: &Removals, key: &str) -> Option<(u64, &'static str)> {
        let (slot, hash) = (Slot::for_key(key.as_bytes()), KeyHash::new(key.as_bytes(), 7));
        let removal = removals.find(slot, hash, key.as_bytes())?;
        Some((removal.time.millis(), removal.cause.name()))
    }

    fn add(removals: &mut Removals, key: &str, ms: u64, cause: RemovalCause) {
        let removal = Removal { time: UnixMillis::new(ms), cause };
        removals.add(KeyHash::new(key.as_bytes(), 7), removal);
    }

    #[test]
    fn the_last_removal_of_a_key_is_found() {
        let mut removals = Removals::default();
        assert_eq!(find(&removals, "a"), None);
        for (at, cause) in RemovalCause::ALL.into_iter().enumerate() {
            add(&mut removals, "a", 1_700_000_000_000 + at as u64, cause);
            assert_eq!(find(&removals, "a"), Some((1_700_000_000_000 + at as u64, cause.name())));
        }
        assert_eq!(find(&removals, "b"), None);
    }

    #[test]
    fn removals_of_many_keys_apply_to_each_of_them() {
        let mut removals = Removals::default();
        add(&mut removals, "user:1", 5, RemovalCause::Deleted);
        for first in (0..Slot::COUNT).step_by(1024) {
            let slots = SlotRange::new(first, first + 1024).unwrap();
            removals.add_bulk(slots, Some(b"user:"), UnixMillis::new(10));
        }
        assert_eq!(removals.bulk.len(), 1, "one invalidation");
        assert_eq!(find(&removals, "user:1"), Some((10, "prefix-invalidated")));
        assert_eq!(find(&removals, "post:1"), None);
        removals.add_bulk(SlotRange::ALL, None, UnixMillis::new(20));
        assert_eq!(find(&removals, "post:1"), Some((20, "flushed")));
        add(&mut removals, "post:1", 30, RemovalCause::Expired);
        assert_eq!(find(&removals, "post:1"), Some((30, "expired")));
    }

    #[test]
    fn the_record_is_bounded() {
        let mut removals = Removals::default();
        removals.add_bulk(SlotRange::ALL, None, UnixMillis::new(0));
        for number in 0..KEYS_COUNT_MAX + 1 {
            add(&mut removals, &number.to_string(), 1, RemovalCause::Evicted);
        }
        assert_eq!(removals.keys.len(), KEYS_COUNT_MAX);
        assert_eq!(find(&removals, "0"), None);
        assert_eq!(find(&removals, "1"), Some((1, "evicted")));
    }
}
