//! The changes at the source that have not been copied yet.

use std::collections::{BTreeMap, HashSet};

use crate::data::transfer::source::Slots;

/// Memory for the names of changed keys. Beyond it, a scan finds them.
const KEYS_BYTES_MAX: usize = 256 << 20;
/// Memory of an entry, without the name.
const ENTRY_BYTES: usize = 64;

/// A database of the source; `None` if it may be any of them.
pub(super) type Place = Option<u32>;

#[derive(Default)]
pub(super) struct Changes {
    pub(super) keys: BTreeMap<Place, HashSet<Vec<u8>>>,
    /// Any key of these slots may have changed.
    pub(super) slots: BTreeMap<Place, Slots>,
    keys_bytes: usize,
}

impl Changes {
    pub(super) fn add_key(&mut self, place: Place, key: Vec<u8>) {
        let bytes = key.len() + ENTRY_BYTES;
        if self.keys.entry(place).or_default().insert(key) {
            self.keys_bytes += bytes;
        }
        if self.keys_bytes > KEYS_BYTES_MAX {
            *self = Self::default();
            self.add_slots(None, &Slots::all());
        }
    }

    pub(super) fn add_slots(&mut self, place: Place, slots: &Slots) {
        if !slots.is_empty() {
            self.slots.entry(place).or_insert_with(Slots::none).unite(slots);
        }
    }

    /// Adds the changes of a node with these slots.
    pub(super) fn merge(&mut self, other: Self, owned: &Slots) {
        for (place, keys) in other.keys {
            keys.into_iter().for_each(|key| self.add_key(place, key));
        }
        for (place, mut slots) in other.slots {
            slots.intersect(owned);
            self.add_slots(place, &slots);
        }
    }

    pub(super) fn keys_count(&self) -> usize {
        self.keys.values().map(HashSet::len).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.slots.is_empty()
    }
}
