//! Slots whose keys may or may not expire, depending on entries that are not committed yet.

use scatterhoard_ring::Slot;

use crate::{LogEntry, LoggedStep, Store};

impl Store {
    /// Marks the slots with deadlines that these entries write. The entries have an earlier time than reads, so they may
    /// extend a deadline that a read would see as passed.
    pub fn set_undecided<'e>(&mut self, entries: impl Iterator<Item = &'e [u8]>) {
        let entries = entries.filter_map(|entry| LogEntry::parse(entry).ok());
        let slots =
            entries.flat_map(|entry| entry.steps().flatten()).filter_map(|step| match step {
                LoggedStep::Write(step) => Some(step.slot),
                LoggedStep::Flush { .. }
                | LoggedStep::InvalidateTag { .. }
                | LoggedStep::InvalidatePrefix { .. }
                | LoggedStep::Receipt(_) => None,
            });
        let slots = slots.filter(|&slot| self.slot_table(slot).deadline_min() < u64::MAX);
        self.undecided = Some(slots.collect());
    }

    /// Ends [`Self::set_undecided`].
    pub fn clear_undecided(&mut self) {
        self.undecided = None;
    }

    /// Returns true between [`Self::set_undecided`] and [`Self::clear_undecided`].
    #[must_use]
    #[inline]
    pub fn has_undecided(&self) -> bool {
        self.undecided.is_some()
    }

    /// Returns true if reads of this slot must wait.
    #[must_use]
    pub fn is_undecided(&self, slot: Slot) -> bool {
        self.undecided.as_ref().is_some_and(|slots| slots.contains(&slot))
    }
}
