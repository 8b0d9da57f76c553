//! Slots whose keys may or may not expire, depending on entries that are not committed yet.

use std::collections::BTreeSet;

use scatterhoard_ring::Slot;

use crate::{LogEntry, LoggedStep, Store, UnixMillis};

/// The time of the oldest entry, and the slots that all write.
pub(crate) struct Undecided {
    time: UnixMillis,
    slots: BTreeSet<Slot>,
}

impl Store {
    /// Records entries with an earlier time than reads. They may extend a deadline that a read would see as passed.
    pub fn set_undecided<'e>(&mut self, time: UnixMillis, entries: impl Iterator<Item = &'e [u8]>) {
        let entries = entries.filter_map(|entry| LogEntry::parse(entry).ok());
        let slots =
            entries.flat_map(|entry| entry.steps().flatten()).filter_map(|step| match step {
                LoggedStep::Write(step) => Some(step.slot),
                LoggedStep::Flush { .. }
                | LoggedStep::InvalidateTag { .. }
                | LoggedStep::InvalidatePrefix { .. }
                | LoggedStep::Receipt(_) => None,
            });
        self.undecided = Some(Undecided { time, slots: slots.collect() });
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
        self.undecided.as_ref().is_some_and(|it| it.slots.contains(&slot))
            && self.slot_table(slot).deadline_min() < u64::MAX
    }

    /// A time between the applied entries and the others, if any slot is undecided.
    /// A read of many slots that uses it omits no key that may stay.
    #[must_use]
    pub fn undecided_time(&self) -> Option<UnixMillis> {
        let Undecided { time, slots } = self.undecided.as_ref()?;
        slots.iter().any(|&slot| self.is_undecided(slot)).then_some(self.stamp.max(*time))
    }
}
