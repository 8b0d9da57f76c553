//! Switches a store to a new log, whose indexes start again. A recovery after quorum loss does this.
//!
//! Values, access statistics, the timestamp and the last version remain. Stale values are removed, load leases are voided
//! and the write indexes of values with tags are reset, because all refer to indexes of the old log. This examines every
//! item of the slots that have tags, so it is done in slices.

use crate::operation::pending::PendingBuckets;
use crate::table::slot_table::SwitchPhase;
use crate::{Store, UnixMillis};

/// A store that is being switched. It owns the store, which *must not* be used between two slices.
pub struct LogSwitch {
    store: Store,
    slot: usize,
    phase: SwitchPhase,
}

impl LogSwitch {
    /// Starts the switch.
    #[must_use]
    pub fn new(store: Store) -> Self {
        Self { store, slot: 0, phase: SwitchPhase::Start }
    }

    /// Examines about this many items. Returns true if the switch is complete.
    pub fn run_slice(&mut self, items_count: usize) -> bool {
        self.store.continue_switch((&mut self.slot, &mut self.phase), items_count)
    }

    /// Does the rest of the work at once, and returns the store.
    #[must_use]
    pub fn finish(mut self) -> Store {
        self.run_slice(usize::MAX);
        self.store
    }
}

impl Store {
    /// Switches to a new log in one step: see [`LogSwitch`].
    pub fn begin_log(&mut self) {
        self.continue_switch((&mut 0, &mut SwitchPhase::Start), usize::MAX);
    }

    /// The time in the last version. It is that of the last entry, unless that has been set back.
    #[must_use]
    pub fn version_time(&self) -> UnixMillis {
        self.versions.time()
    }

    /// Omits all versions before this time. Like [`Self::set_time`], this is for a store that has no other replica yet.
    pub fn skip_versions(&mut self, until: UnixMillis) {
        self.versions.skip_to(until);
    }

    /// Sets the timestamp. No log has this change, so each replica and file must begin with a later snapshot.
    ///
    /// # Panics
    /// The time goes back, and [expired keys](Self::run_active_expiry) are left. They would return.
    pub fn set_time(&mut self, time: UnixMillis) {
        let back_ms = self.stamp.millis().saturating_sub(time.millis());
        if back_ms > 0 {
            assert!(!self.may_reclaim(), "expired keys are removed before the time goes back");
            for at in 0..self.slots.len() {
                if self.slots[at].pending().is_some() {
                    let set_back = |it: &mut PendingBuckets| it.set_time_back(back_ms);
                    self.update_slot(at, |table| table.update_pending(set_back));
                }
            }
        }
        self.stamp = time;
    }

    /// Applies an entry that sets the time back. Expired keys are removed first, because they would return.
    pub(crate) fn step_back(&mut self, latest: UnixMillis, time: UnixMillis) {
        self.stamp = self.stamp.max(latest);
        self.revision += 1;
        self.skip_versions(self.stamp);
        while !self.run_active_expiry(usize::MAX).is_done {}
        self.set_time(time);
    }

    fn continue_switch(
        &mut self,
        (slot, phase): (&mut usize, &mut SwitchPhase),
        mut budget: usize,
    ) -> bool {
        self.abandon_slices();
        self.applied_index = 0;
        self.revision += 1;
        self.versions.begin_log();
        while *slot < self.slots.len() && budget > 0 {
            let next = self.update_slot(*slot, |table| table.switch_log(*phase, &mut budget));
            *slot += usize::from(next.is_none());
            *phase = next.unwrap_or(SwitchPhase::Start);
        }
        *slot == self.slots.len()
    }
}
