//! Writes without a log entry, for a store that has no other replica.
//!
//! They count as part of the last applied entry: a later snapshot contains them, and a replay of the log skips
//! their slots. No snapshot may be in progress, and the store must have applied at least one entry.

use scatterhoard_ring::Slot;

use crate::store::EntryScope;
use crate::table::reader::Tables;
use crate::{CorruptEntry, EntryVersion, LogEntry, Reply, Store, UnixMillis, Write};

impl Store {
    /// Index of the last applied log entry.
    #[must_use]
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Applies an entry that is not in the log, and returns the replies to its steps. It must not
    /// [need an index](LogEntry::needs_index).
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn apply_unlogged(
        &mut self,
        entry: &LogEntry<'_>,
    ) -> Result<Vec<Reply<'static>>, CorruptEntry> {
        let scope = self.unlogged_scope(entry.timestamp(), entry.version());
        let mut replies = Vec::new();
        let steps_count = self.execute_steps(scope, entry, |_, reply| replies.push(reply))?;
        self.versions.last = scope.version + steps_count - 1;
        Ok(replies)
    }

    /// As [`Self::apply_unlogged`], for one step that is too short to reach a limit on elements.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub fn write_unlogged(
        &mut self,
        slot: Slot,
        write: &Write<'_>,
        now: UnixMillis,
    ) -> Result<Reply<'static>, CorruptEntry> {
        let scope = self.unlogged_scope(now, EntryVersion::V1);
        self.revision += 1;
        self.versions.last = scope.version;
        let reply = self.apply_step(scope, slot, write, None)?;
        self.record_removed_keys(scope.stamp, write, &reply);
        self.mark_touched(scope);
        Ok(reply)
    }

    /// As [`Self::write_unlogged`], for a write with keys in any slots of the store. `slots` has one for each key, which
    /// becomes one step. A write that [combines strings](Write::combines_strings) has only a step for its destination.
    ///
    /// # Errors
    /// As [`Self::apply`], or it is another write and has no [division](Write::division).
    pub fn write_unlogged_across_slots(
        &mut self,
        slots: &[Slot],
        write: &Write<'_>,
        now: UnixMillis,
    ) -> Result<Reply<'static>, CorruptEntry> {
        if write.combines_strings() {
            return self.combine_unlogged(slots, write, now);
        }
        let parts = write.division().ok_or(CorruptEntry("a step with several slots"))?.slices(1);
        // Only the tables: for a few keys, the search for their items costs what it saves.
        slots.iter().filter_map(|&it| self.slot_index(it)).for_each(|at| self.slots[at].prefetch());
        let mut whole = Reply::Ok;
        for (at, part) in parts.enumerate() {
            whole = match (whole, self.write_unlogged(slots[at], &part, now)?) {
                (Reply::Int(sum), Reply::Int(count)) => Reply::Int(sum + count),
                (_, reply) => reply,
            };
        }
        Ok(whole)
    }

    fn combine_unlogged(
        &mut self,
        slots: &[Slot],
        write: &Write<'_>,
        now: UnixMillis,
    ) -> Result<Reply<'static>, CorruptEntry> {
        if slots.iter().any(|&slot| !self.range.contains(slot)) {
            return Err(CorruptEntry("a key of another partition"));
        }
        // The time of the store advances, so that a source which has expired stays so.
        let stamp = self.unlogged_scope(now, EntryVersion::V1).stamp;
        let combined = self.reader(Tables::Store(self), stamp).combine_strings(write);
        let combined = combined.expect("the write combines strings");
        if let Some(step @ Write::Replace { key, .. }) = combined.step() {
            self.write_unlogged(Slot::for_key(key), &step, now)?;
        }
        Ok(combined.reply)
    }

    fn unlogged_scope(&mut self, now: UnixMillis, version: EntryVersion) -> EntryScope {
        let scope = self.scope_at(self.applied_index, now, version);
        self.begin_entry(EntryScope { is_logged: false, step_number: scope.version, ..scope })
    }
}
