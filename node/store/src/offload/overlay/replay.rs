//! An overlay for an entry whose predecessors are logged, but not all applied: it executes their writes first.
//!
//! It then has a copy of each key that they change, so the store may apply them at any time. That does not hold for scans
//! and counts of keys. Rejected: one overlay for all entries in flight, which would need pruning and its own rollback.

use super::Overlay;
use crate::offload::work::LONG_WORK_BYTES;
use crate::operation::description::ValueUse;
use crate::store::EntryScope;
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::{LogEntry, LoggedStep, Store, Write, keys_of_write};

/// The work that a replay may do. Each entry repeats it, while the store is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayBudget {
    steps_count: usize,
    copied_bytes: usize,
    work_bytes: usize,
}

impl ReplayBudget {
    /// For entries that were replayed before.
    pub const UNLIMITED: Self =
        Self { steps_count: usize::MAX, copied_bytes: usize::MAX, work_bytes: usize::MAX };

    /// This many short steps on small values. A step with several keys counts once for each.
    #[must_use]
    pub const fn of_steps(steps_count: usize) -> Self {
        Self { steps_count, copied_bytes: 256 << 10, work_bytes: LONG_WORK_BYTES / 4 }
    }
}

impl Overlay {
    /// Creates an overlay for an entry with this header. `earlier` has entries with their indexes, in order: at least all
    /// before it that the store has not applied.
    ///
    /// `None`: they exceed the budget, or have a step that only a store can execute.
    #[must_use]
    pub fn after<'e>(
        store: &Store,
        earlier: impl Iterator<Item = (u64, &'e [u8])>,
        entry: &LogEntry<'_>,
        mut budget: ReplayBudget,
    ) -> Option<Self> {
        let mut overlay = Self::for_entry(store, entry);
        let mut scope = EntryScope { stamp: store.stamp, ..overlay.scope };
        let mut versions = store.versions;
        for (index, bytes) in earlier.filter(|&(index, _)| index > store.applied_index) {
            let earlier = LogEntry::parse(bytes).ok().filter(|it| !it.has_many_keys())?;
            scope = scope.followed_by(&earlier, versions);
            overlay.scope = scope;
            let mut steps_count = 0;
            for step in earlier.steps() {
                overlay.replay(store, &step.ok()?, steps_count, &mut budget)?;
                steps_count += 1;
            }
            versions.advance(index, scope.version, steps_count as u64);
        }
        overlay.scope = scope.followed_by(entry, versions);
        overlay.keys.end_entry();
        Some(overlay)
    }

    /// Returns true if the last change of a key is from an earlier entry.
    #[must_use]
    pub fn has_replayed_change(&self, key: &[u8]) -> bool {
        self.changes_of(key).is_some_and(|it| it.last_step.is_none())
    }

    fn replay(
        &mut self,
        store: &Store,
        step: &LoggedStep<'_>,
        number: usize,
        budget: &mut ReplayBudget,
    ) -> Option<()> {
        let write = match step {
            LoggedStep::Write(step) => &step.write,
            LoggedStep::Receipt(_) => return Some(()),
            LoggedStep::Flush { .. }
            | LoggedStep::InvalidateTag { .. }
            | LoggedStep::InvalidatePrefix { .. } => return None,
        };
        budget.steps_count = budget.steps_count.checked_sub(keys_of_write(write).count().max(1))?;
        if !Self::supports(write) {
            let is_write_behind = write.describe().keys.bucket().is_some()
                && !matches!(write, Write::RecordMove { .. });
            return is_write_behind.then_some(());
        }
        if write.sort_with_patterns().is_some() || write.derivation().ok()?.is_some() {
            return None;
        }
        let work_bytes = self.reader(store).immediate_work_bytes(write);
        budget.work_bytes = budget.work_bytes.checked_sub(work_bytes.max(write.work_bytes()))?;
        for key in keys_of_write(write) {
            if self.bytes() + self.uncopied_bytes(store, key, write) > budget.copied_bytes {
                return None;
            }
            self.prepare(store, key, write);
        }
        self.write(write, number);
        (self.bytes() <= budget.copied_bytes).then_some(())
    }

    /// Length of the value that [`Self::prepare`] would copy, or of a long value that the write would read.
    fn uncopied_bytes(&self, store: &Store, key: &[u8], write: &Write<'_>) -> usize {
        let value_use = write.describe().value;
        if value_use == ValueUse::Ignored {
            return 0;
        }
        let is_copied = |item: &&Item| match item.is_long() {
            true => !matches!(value_use, ValueUse::Unread | ValueUse::Edited),
            false => {
                item.tree().is_none() && !self.keys.contains(KeyHash::new(key, self.seed), key)
            }
        };
        self.reader(store).find(key).filter(is_copied).map_or(0, Item::value_len)
    }
}
