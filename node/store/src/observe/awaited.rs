//! Keys for which blocked clients wait. Each replica has its own record; it is not part of the replicated state.

use std::collections::HashMap;
use std::sync::Arc;

use crate::collection::Collection;
use crate::table::key_hash::KeyHash;
use crate::table::reader::Tables;
use crate::{Store, StreamId, UnixMillis, ValueType};

/// The elements that a blocked client waits for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Awaited {
    /// Any element of a list.
    ListElement,
    /// Any member of a sorted set.
    SortedSetMember,
    /// An entry of a stream with a greater ID.
    EntryAfter(StreamId),
    /// An entry of a stream that no consumer of this group has received.
    UndeliveredEntry(Arc<[u8]>),
}

/// The state of a key for a blocked client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Supply {
    /// This number of awaited elements exists; 0 if the key does not.
    Elements(usize),
    /// No client has to wait: they do not compete for the elements, or their command fails.
    ForAll,
    /// The key has another type.
    WrongType,
}

/// The awaited keys, by their hashes.
#[derive(Default)]
pub(crate) struct AwaitedKeys {
    /// True for a key in `changed`.
    is_changed: HashMap<u64, bool>,
    changed: Vec<Arc<[u8]>>,
}

impl AwaitedKeys {
    pub(crate) fn record_change(&mut self, key: &[u8], hash: KeyHash) {
        if let Some(is_changed @ false) = self.is_changed.get_mut(&hash.0) {
            *is_changed = true;
            self.changed.push(key.into());
        }
    }
}

impl Store {
    /// Starts to record the writes to a key, for [`Self::take_changed_keys`].
    pub fn begin_awaiting(&mut self, key: &[u8]) {
        self.awaited
            .get_or_insert_default()
            .is_changed
            .entry(KeyHash::new(key, self.seed).0)
            .or_default();
    }

    /// Stops recording the writes to a key.
    pub fn end_awaiting(&mut self, key: &[u8]) {
        self.awaited.take_if(|awaited| {
            awaited.is_changed.remove(&KeyHash::new(key, self.seed).0);
            awaited.is_changed.is_empty()
        });
    }

    /// The awaited keys that were written since the last call, in the order of their first writes. Expiry, flushes
    /// and snapshots do not count.
    pub fn take_changed_keys(&mut self) -> Vec<Arc<[u8]>> {
        let Some(awaited) = &mut self.awaited else { return Vec::new() };
        for key in &awaited.changed {
            awaited.is_changed.entry(KeyHash::new(key, self.seed).0).and_modify(|it| *it = false);
        }
        std::mem::take(&mut awaited.changed)
    }

    /// The state of a key of this store. Not a use of the key.
    #[must_use]
    pub fn supply(&self, key: &[u8], awaited: &Awaited, now: UnixMillis) -> Supply {
        let item = self.reader(Tables::Store(self), now).find(key);
        let of_type = |value_type| Collection::of_type(item, value_type, self.seed).ok();
        let count = match awaited {
            Awaited::ListElement => of_type(ValueType::List).map(Collection::entries_count),
            Awaited::SortedSetMember => {
                of_type(ValueType::SortedSet).map(Collection::entries_count)
            }
            Awaited::EntryAfter(id) => {
                match of_type(ValueType::Stream).map(|stream| stream.count_after(*id)) {
                    Some(1..) => return Supply::ForAll,
                    count => count,
                }
            }
            Awaited::UndeliveredEntry(group) => {
                let count =
                    of_type(ValueType::Stream).and_then(|stream| stream.count_undelivered(group));
                return count.map_or(Supply::ForAll, Supply::Elements);
            }
        };
        count.map_or(Supply::WrongType, Supply::Elements)
    }
}
