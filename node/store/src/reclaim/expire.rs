//! Active expiry: frees expired items, stale items, and items removed in bulk. Each replica runs it
//! independently at its own time, since it has no effect on the results of reads and writes.

use crate::observe::removals::Removals;
use crate::table::bucket::NEVER;
use crate::{Store, UnixMillis};

/// Result of a run of active expiry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpireStats {
    /// Number of removed expired and stale keys.
    pub keys_count: usize,
    /// Number of freed bytes.
    pub bytes: usize,
    /// Number of examined or freed items. One costs 10 to 100 ns.
    pub examined_count: usize,
    /// The part of `examined_count` that has removed something: keys, negative entries, or fields of hashes.
    pub removed_count: usize,
    /// True if nothing is left to free at the current timestamp. Otherwise the budget is used up.
    pub is_done: bool,
}

impl Store {
    /// Frees keys whose deadline is not after [`Store::stamp`], keys with invalidated tags, and cleared
    /// items. Examines about `budget` items and continues where the last call stopped. Very cheap if there is
    /// no work.
    pub fn run_active_expiry(&mut self, budget: usize) -> ExpireStats {
        if !self.may_reclaim() {
            return ExpireStats { is_done: true, ..ExpireStats::default() };
        }
        let (before, garbage_before) = (self.usage(), self.garbage_bytes());
        let (mut budget_left, mut removals) = (budget, std::mem::take(&mut self.removals));
        removals.fields_cost = 0;
        let is_done = self.expire_slots(&mut budget_left, &mut removals);
        self.removals = removals;
        let (after, garbage_after) = (self.usage(), self.garbage_bytes());
        let bytes_before = before.bytes as u64 + garbage_before;
        ExpireStats {
            keys_count: before.keys_count - after.keys_count,
            bytes: bytes_before.saturating_sub(after.bytes as u64 + garbage_after) as usize,
            examined_count: budget - budget_left,
            removed_count: before.entries_count() - after.entries_count()
                + self.removals.fields_cost,
            is_done,
        }
    }

    /// Returns true if [`Store::run_active_expiry`] may free something at the current timestamp. Very cheap. May return a
    /// false positive once after a key with a deadline was removed or changed.
    #[must_use]
    pub fn may_reclaim(&self) -> bool {
        self.deadline_min <= self.stamp.millis()
    }

    /// Returns false if it is certain that no key expires until this time and that no expired key is left to
    /// remove.
    #[must_use]
    pub fn may_expire_by(&self, time: UnixMillis) -> bool {
        self.deadline_min <= time.millis()
    }

    /// Returns true if a later timestamp would allow replicas to remove something: a key has expired by
    /// `now`, but not by the last timestamp. The leader then logs an entry without steps. May return a false
    /// positive until active expiry is done: the work that is left in a slot hides its later deadlines.
    #[must_use]
    pub fn is_expiry_due(&self, now: UnixMillis) -> bool {
        self.stamp < now
            && self.deadline_min <= now.millis()
            && self.slots.iter().any(|table| table.deadline_min() <= now.millis())
    }

    /// Returns true if no slot has work left. A slot without work costs a few nanoseconds, which the budget
    /// does not count.
    fn expire_slots(&mut self, budget: &mut usize, removals: &mut Removals) -> bool {
        let (stamp, mut deadline_min) = (self.stamp, NEVER);
        for step in 0..self.slots.len() {
            let at = (self.expire_from + step) % self.slots.len();
            while self.slots[at].deadline_min() <= stamp.millis() {
                if *budget == 0 {
                    // A slot that has had a whole budget goes last, so that it cannot delay the others.
                    self.expire_from = at + usize::from(step == 0);
                    return false;
                }
                self.update_slot(at, |table| table.run_active_expiry(stamp, budget, removals));
            }
            deadline_min = deadline_min.min(self.slots[at].deadline_min());
        }
        self.deadline_min = deadline_min;
        true
    }
}
