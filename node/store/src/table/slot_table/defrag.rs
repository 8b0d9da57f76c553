//! [Defragmentation](crate::reclaim::defrag) of a slot: its vectors and items keep their order and their sizes.

use super::SlotTable;
use crate::reclaim::defrag::{DefragCursor, Mover};
use crate::table::item::Item;

impl SlotTable {
    /// Advances the cursor by at least one step. Returns true at the end of the slot.
    pub(crate) fn defragment(&mut self, cursor: &mut DefragCursor, mover: &mut Mover<'_>) -> bool {
        if (cursor.bucket, cursor.item, cursor.record) == (0, 0, 0) {
            mover.vec(&mut self.buckets);
            self.slot_meta.iter_mut().for_each(|slot_meta| mover.boxed(slot_meta));
        }
        while let Some(bucket) = self.buckets.get_mut(cursor.bucket) {
            if (cursor.item, cursor.record) == (0, 0) {
                bucket.defragment(mover);
                bucket.prefetch();
            }
            if cursor.item < bucket.items().len() {
                defragment_item(bucket.item_mut(cursor.item), cursor, mover);
            } else {
                (cursor.bucket, cursor.item, cursor.record) = (cursor.bucket + 1, 0, 0);
            }
            if mover.is_exhausted() {
                return false;
            }
        }
        true
    }
}

/// Advances the cursor to the next item, or within the tree of this one.
fn defragment_item(item: &mut Item, cursor: &mut DefragCursor, mover: &mut Mover<'_>) {
    let moved_count = mover.counts.moved_count;
    if cursor.record == 0 {
        cursor.has_moved = false;
        mover.item(item);
    }
    let next = item.tree_mut().and_then(|tree| tree.defragment(cursor.record, mover));
    cursor.has_moved |= mover.counts.moved_count > moved_count;
    cursor.record = next.unwrap_or(0);
    if next.is_none() {
        cursor.item += 1;
        mover.counts.moved_keys_count += u64::from(cursor.has_moved);
        mover.counts.kept_keys_count += u64::from(!cursor.has_moved);
    }
}
