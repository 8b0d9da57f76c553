//! Deferred freeing: a bulk removal only moves the items here; active expiry frees their memory in slices.
//!
//! Freeing a million items takes about 50 ms, which would delay heartbeats too much. So the removal of a
//! whole slot or of a large collection does not free them immediately.

use crate::collection::tree::Subtree;
use crate::table::bucket::Bucket;
use crate::table::item::Item;
use crate::table::slot_meta::SlotMeta;

/// Cost of freeing a node of a tree, relative to an item.
const NODE_COST: usize = 4;

/// Items, parts of collections and load leases that are no longer reachable.
#[derive(Default)]
pub(crate) struct Garbage {
    /// One vector per removal of a whole slot.
    buckets: Vec<Vec<Bucket>>,
    subtrees: Vec<Subtree>,
    slot_metas: Vec<SlotMeta>,
    bytes: usize,
}

impl Garbage {
    /// Adds the contents of a slot. `bytes` is their total size.
    pub(crate) fn add(
        &mut self,
        buckets: Vec<Bucket>,
        slot_meta: Option<Box<SlotMeta>>,
        bytes: usize,
    ) {
        self.buckets.push(buckets);
        self.slot_metas.extend(slot_meta.map(|slot_meta| *slot_meta));
        self.bytes += bytes;
    }

    pub(crate) fn add_subtree(&mut self, subtree: Subtree) {
        self.bytes += subtree.bytes();
        self.subtrees.push(subtree);
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.buckets.extend(other.buckets);
        self.subtrees.extend(other.subtrees);
        self.slot_metas.extend(other.slot_metas);
        self.bytes += other.bytes;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.buckets.is_empty() && self.subtrees.is_empty() && self.slot_metas.is_empty()
    }

    /// Frees nodes of trees, the latest first, until the budget is used up.
    pub(crate) fn free_subtrees(&mut self, budget: &mut usize) {
        while *budget > 0
            && let Some(subtree) = self.subtrees.pop()
        {
            *budget = budget.saturating_sub(NODE_COST);
            self.bytes -= subtree.bytes();
            subtree.release().into_iter().for_each(|child| self.add_subtree(child));
        }
    }

    /// Bytes that are not freed yet.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Frees items until the budget is used up. Returns true if nothing is left.
    pub(crate) fn free(&mut self, budget: &mut usize) -> bool {
        while *budget > 0 {
            let Some(buckets) = self.buckets.last_mut() else { break };
            if let Some(bucket) = buckets.pop() {
                *budget = budget.saturating_sub(1 + bucket.items().len());
                self.bytes -= bucket.bytes();
                let trees = bucket.into_items().into_iter().filter_map(Item::into_tree);
                trees.for_each(|tree| self.add_subtree(tree.into_root()));
            } else {
                self.bytes -= buckets.capacity() * size_of::<Bucket>();
                self.buckets.pop();
            }
        }
        self.free_subtrees(budget);
        while *budget > 0
            && let Some(mut slot_meta) = self.slot_metas.pop()
        {
            self.bytes -= slot_meta.bytes();
            if slot_meta.free_item_tags(budget) {
                *budget = budget.saturating_sub(1 + slot_meta.leases().len());
            } else {
                self.bytes += slot_meta.bytes();
                self.slot_metas.push(slot_meta);
            }
        }
        self.is_empty()
    }
}
