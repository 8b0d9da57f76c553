//! One slot's part of the switch to a new log: see [`crate::log::log_switch`].

use super::SlotTable;
use crate::UnixMillis;
use crate::observe::removals::Removals;

/// The next work in a slot.
#[derive(Clone, Copy)]
pub(crate) enum SwitchPhase {
    Start,
    RemoveStale,
    ResetIndexes { bucket: usize },
}

impl SlotTable {
    /// Does some work of this phase. Returns the next one; `None` if the slot is done. The budget *must not* be 0.
    pub(crate) fn switch_log(
        &mut self,
        phase: SwitchPhase,
        budget: &mut usize,
    ) -> Option<SwitchPhase> {
        match phase {
            SwitchPhase::Start => {
                (self.applied_index, self.changes) = (0, None);
                *budget -= 1;
                *budget = budget.saturating_sub(self.slot_meta.as_ref()?.leases().len());
                self.update_slot_meta(|slot_meta| slot_meta.retain_leases(|_, _| false));
                // A pass in progress may have begun before the last invalidation.
                self.scanned_buckets = 0;
                Some(SwitchPhase::RemoveStale)
            }
            SwitchPhase::RemoveStale => {
                self.expire_buckets(UnixMillis::default(), budget, &mut Removals::default());
                let is_done = self.scanned_buckets == 0;
                Some(if is_done { SwitchPhase::ResetIndexes { bucket: 0 } } else { phase })
            }
            SwitchPhase::ResetIndexes { bucket: at } => {
                let bucket = self.buckets.get_mut(at)?;
                *budget = budget.saturating_sub(1 + bucket.items().len());
                (0..bucket.items().len()).for_each(|at| bucket.item_mut(at).set_written_index(0));
                Some(SwitchPhase::ResetIndexes { bucket: at + 1 })
            }
        }
    }
}
