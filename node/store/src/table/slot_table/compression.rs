//! The part of a slot in [compression](crate::compression): its items keep their order.

use super::{EntryRef, SlotTable};
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;

impl EntryRef {
    /// The position after all items.
    pub(crate) const END: Self = Self { bucket: usize::MAX, index: 0 };
}

impl SlotTable {
    /// The position of an item with this hash.
    pub(crate) fn locate_hash(&self, hash: KeyHash) -> Option<EntryRef> {
        self.locate(hash, self.items_with_hash(hash).next()?.key())
    }

    /// The item before a position that may be outdated. Removals move items to the front, so a walk in this direction misses
    /// only those that a split or merge of buckets moves.
    pub(crate) fn entry_before(&self, after: EntryRef) -> Option<EntryRef> {
        let buckets = self.buckets.iter().enumerate().take(after.bucket.saturating_add(1));
        buckets.rev().find_map(|(at, bucket)| {
            let end = if at == after.bucket { after.index } else { usize::MAX };
            Some(EntryRef { bucket: at, index: end.min(bucket.items().len()).checked_sub(1)? })
        })
    }

    /// Replaces an item by another form of it. That is no change for a snapshot in progress.
    pub(crate) fn change_form(&mut self, at: EntryRef, item: Item) {
        self.usage.add(&item);
        let before = std::mem::replace(self.buckets[at.bucket].item_mut(at.index), item);
        self.usage.subtract(&before);
    }
}
