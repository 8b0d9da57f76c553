//! Active expiry of one slot: a pass over the buckets that removes expired and stale items.

use super::{EntryRef, SlotTable};
use crate::UnixMillis;
use crate::observe::removals::{Removal, RemovalCause, Removals};
use crate::table::bucket::NEVER;
use crate::table::key_hash::KeyHash;
use crate::table::slot_meta::SlotMeta;

/// Cost of the removal of an expired field, relative to the examination of an item.
const FIELD_COST: usize = 16;

impl SlotTable {
    /// Active expiry: removes expired and stale items and frees the memory of removed ones, until about
    /// `budget` items were processed. Continues where the last call stopped. Returns true if there is no more
    /// work at this time.
    pub(crate) fn run_active_expiry(
        &mut self,
        stamp: UnixMillis,
        budget: &mut usize,
        removals: &mut Removals,
    ) -> bool {
        self.free_garbage(budget);
        if self.pending.as_ref().is_some_and(|it| it.next_expiry_ms() <= stamp.millis()) {
            self.update_pending(|pending| pending.remove_idle(stamp));
        }
        if *budget > 0 {
            self.expire_buckets(stamp, budget, removals);
        }
        self.deadline_min() > stamp.millis()
    }

    pub(crate) fn free_garbage(&mut self, budget: &mut usize) {
        self.garbage.take_if(|garbage| garbage.free(budget));
    }

    /// Continues the current pass over the items, or starts one. The budget *must not* be 0: a pass that has
    /// not processed a bucket does not count as started.
    pub(super) fn expire_buckets(
        &mut self,
        stamp: UnixMillis,
        budget: &mut usize,
        removals: &mut Removals,
    ) {
        debug_assert!(*budget > 0, "a budget of 0 would lose the deadlines");
        if self.scanned_buckets == 0 {
            // From here on, the minimum over the processed buckets and the writes during the pass.
            self.deadline_min = NEVER;
            if self.slot_meta.is_some() {
                self.update_slot_meta(|slot_meta| slot_meta.begin_pass(stamp));
            }
        }
        while self.scanned_buckets < self.buckets.len() {
            if *budget == 0 {
                return;
            }
            let at = self.scanned_buckets;
            *budget -= 1;
            if self.buckets[at].deadline_min <= stamp.millis() || self.is_removing_stale() {
                *budget = budget.saturating_sub(self.buckets[at].items().len());
                self.expire_fields(at, stamp, budget, removals);
                self.expire_bucket(at, stamp, removals);
            }
            self.deadline_min = self.deadline_min.min(self.buckets[at].deadline_min);
            self.scanned_buckets += 1;
        }
        self.scanned_buckets = 0;
        if self.slot_meta.is_some() {
            self.update_slot_meta(SlotMeta::end_pass);
        }
        self.merge_surplus_buckets(budget);
    }

    /// Returns true if the current pass removes items that are stale by invalidated tags.
    fn is_removing_stale(&self) -> bool {
        self.slot_meta.as_ref().is_some_and(|slot_meta| slot_meta.swept_index_max > 0)
    }

    /// Removes expired fields from the hashes of a bucket: as many as the budget allows, and at least one from each.
    fn expire_fields(
        &mut self,
        bucket: usize,
        stamp: UnixMillis,
        budget: &mut usize,
        removals: &mut Removals,
    ) {
        self.buckets[bucket].prefetch();
        for index in 0..self.buckets[bucket].items().len() {
            let (at, seed) = (EntryRef { bucket, index }, self.seed);
            let item = self.item(at);
            if item.first_field_deadline().is_some_and(|deadline| deadline <= stamp)
                && self.is_live(item, stamp)
            {
                let count_max = 1 + *budget / FIELD_COST;
                let count = self.modify(at, |item| {
                    item.remove_expired_fields((seed, stamp), count_max, &mut removals.events)
                });
                *budget = budget.saturating_sub(count * FIELD_COST);
                removals.fields_cost += count * FIELD_COST;
            }
        }
    }

    fn expire_bucket(&mut self, at: usize, stamp: UnixMillis, removals: &mut Removals) {
        // Taken out because the closure reads it while `self` is borrowed; the removed items are discounted
        // after it is back.
        let slot_meta = self.slot_meta.take();
        let mut has_stale = false;
        let mut deadline_min = NEVER;
        let removed = self.extract_from_bucket(at, |item| {
            if item.never_expires() {
                return true;
            }
            let entry_meta = item.meta();
            let is_stale =
                slot_meta.as_ref().is_some_and(|slot_meta| slot_meta.is_stale(entry_meta));
            has_stale |= is_stale;
            if is_stale || item.is_expired(stamp) {
                return false;
            }
            deadline_min =
                item.first_deadline().map_or(deadline_min, |it| it.millis().min(deadline_min));
            true
        });
        self.slot_meta = slot_meta;
        // Also if no item was expired: then the bound belonged to a removed key.
        self.buckets[at].deadline_min = deadline_min;
        for (_, item) in removed {
            if has_stale || item.tree().is_some() {
                // A receiver may have these items already, and the next piece may no longer contain the
                // invalidated tags, or the rest of the tree. So the removal is recorded as a change.
                self.record_item_change(&item);
            }
            self.subtract_usage(&item);
            let expired = item.expired_at(stamp);
            removals.events.add_expiry(&item, stamp);
            let removal = match expired {
                Some(time) => Removal { time, cause: RemovalCause::Expired },
                None => Removal { time: stamp, cause: RemovalCause::TagInvalidated },
            };
            removals.add(KeyHash::new(item.key(), self.seed), removal);
            self.discard_item(item);
        }
    }

    /// Removes all stale items and the invalidated tags, without a time limit. Does not record them as removed.
    pub(super) fn remove_stale_items(&mut self) {
        self.scanned_buckets = 0;
        self.expire_buckets(UnixMillis::default(), &mut { usize::MAX }, &mut Removals::default());
    }
}
