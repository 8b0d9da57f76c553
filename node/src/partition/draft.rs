//! The next log entry of a leader while scripts and transactions are evaluated: their writes so far (*effects*),
//! and the state that these produce.
//!
//! Most writes are logged as they are: they have the same result when the entry is applied, because the state and
//! the time are the same. A step has one slot, so a write to several slots is split, or logged as writes to single
//! keys with the same effect, or as the new content of each changed key.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_command::{CrossSlot, Split, keys_of_write, slot_of_write, split_write};
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    LogEntry, LoggedStep, MultiKeyWrite, Overlay, Receipt, ReplaceCause, Reply, Step, Store,
    UnixMillis, Write, encode_flush, encode_receipt, encode_step, hyperloglog_add_work_bytes,
};

use super::weight;

/// The time to apply a write to one key, as a [`weight`].
const KEY_WEIGHT: usize = 256;

/// The time to apply a flush, which visits every slot.
const FLUSH_WEIGHT: usize = 1 << 20;

/// Bytes of values that a write reads or creates in one unit of weight.
const BYTES_PER_WEIGHT: usize = 4;

/// Values below this size are covered by [`KEY_WEIGHT`].
const SMALL_BYTES: usize = 4096;

/// A log entry under construction.
pub(crate) struct Draft {
    store: Arc<Mutex<Store>>,
    overlay: Overlay,
    entry: Vec<u8>,
    steps_count: usize,
    weight: usize,
}

/// The size of a draft. It also identifies a state to return to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DraftSize {
    pub(crate) steps_count: usize,
    /// Length of the entry.
    pub(crate) bytes: usize,
    /// The time to apply the entry, in addition to its length: see [`weight`].
    pub(crate) weight: usize,
    /// Memory of the written values.
    pub(crate) copied_bytes: usize,
}

impl Draft {
    /// Continues an entry that has a header, and may have evictions or the steps of an earlier draft. It must be
    /// the next one that the store applies.
    pub(crate) fn new(store: Arc<Mutex<Store>>, entry: Vec<u8>) -> Self {
        let parsed = LogEntry::parse(&entry).expect("the proposer has encoded the header");
        let overlay = Overlay::new(&store.lock(), parsed.timestamp());
        let mut draft = Self { store, overlay, entry: Vec::new(), steps_count: 0, weight: 0 };
        for step in parsed.steps() {
            match step {
                Ok(LoggedStep::Write(step)) => drop(draft.execute(&step.write, usize::MAX)),
                Ok(LoggedStep::Flush { .. }) => draft.overlay.flush(),
                Ok(LoggedStep::Receipt(_)) => {}
                Ok(_) | Err(_) => unreachable!("a draft has no other steps"),
            }
            draft.steps_count += 1;
        }
        Self { entry, weight: 0, ..draft }
    }

    pub(crate) fn into_entry(self) -> Vec<u8> {
        self.entry
    }

    /// The time of all reads and writes.
    pub(crate) fn time(&self) -> UnixMillis {
        self.overlay.stamp()
    }

    pub(crate) fn size(&self) -> DraftSize {
        let (steps_count, weight) = (self.steps_count, self.weight);
        DraftSize {
            steps_count,
            bytes: self.entry.len(),
            weight,
            copied_bytes: self.overlay.bytes(),
        }
    }

    /// Discards the writes after the draft had this size.
    pub(crate) fn roll_back(&mut self, size: DraftSize) {
        if size != self.size() {
            let mut entry = std::mem::take(&mut self.entry);
            entry.truncate(size.bytes);
            *self = Self { weight: size.weight, ..Self::new(Arc::clone(&self.store), entry) };
        }
    }

    /// Locks the store for a read of the current state.
    pub(crate) fn view<T>(&self, read: impl FnOnce(&Overlay, &mut Store) -> T) -> T {
        read(&self.overlay, &mut self.store.lock())
    }

    /// Adds a write that overlays [support](Overlay::supports), and returns its reply. `None`: the copies of its keys
    /// or its effects are too large, and the draft must be rolled back.
    pub(crate) fn write(
        &mut self,
        write: &Write<'_>,
        copied_bytes_max: usize,
    ) -> Option<Reply<'static>> {
        if let Some((sort, to)) = write.sort_with_patterns().zip(keys_of_write(write).next()) {
            return match self.view(|overlay, store| overlay.evaluate(store, sort)) {
                Ok(list) => self.write(&list.store_to(to), copied_bytes_max),
                Err(error) => Some(Reply::Error(error)),
            };
        }
        let nonce = || self.store.lock().applied_index() << 24 ^ self.steps_count as u64;
        let write = write.clone().with_nonce(nonce);
        let (index, reply) = (self.steps_count, self.execute(&write, copied_bytes_max)?);
        match split_write(write.clone()) {
            Ok(Split::Single { slot, op }) => self.log(slot, op),
            Ok(Split::Parts { parts, .. }) => {
                parts.into_iter().for_each(|(slot, op)| self.log(slot, op))
            }
            Err(CrossSlot) => {
                // So that the size differs, and a rollback restores the overlay, even if nothing is logged.
                self.weight += KEY_WEIGHT;
                self.log_effects(&write, index, &reply)?;
            }
        }
        Some(reply)
    }

    /// Logs a write to several slots, which the overlay has executed as the step with this index. `None`: its effects
    /// are too large.
    fn log_effects(&mut self, write: &Write<'_>, index: usize, reply: &Reply<'_>) -> Option<()> {
        let cause = match write {
            Write::MultiKey(op) if let Some(effects) = op.effects(reply) => {
                for effect in effects {
                    self.log(slot_of_write(&effect).expect("an effect has one key"), effect);
                }
                return Some(());
            }
            Write::MultiKey(MultiKeyWrite::Store { source, .. }) => {
                ReplaceCause::Store { command: source.command() }
            }
            Write::Rename { .. } => ReplaceCause::Rename,
            Write::Copy { .. } => ReplaceCause::Copy,
            Write::MergeHyperLogLogs { .. } => ReplaceCause::MergeHyperLogLogs,
            _ => ReplaceCause::Set,
        };
        let mut logged = BTreeSet::new();
        for key in keys_of_write(write).filter(|&key| logged.insert(key)) {
            if let Some(image) = self.overlay.image_after(key, index).ok()? {
                self.log(Slot::for_key(key), Write::Replace { key, image: &image, cause });
            }
        }
        Some(())
    }

    pub(super) fn add_receipt(&mut self, receipt: &Receipt<'_>) {
        encode_receipt(&mut self.entry, receipt);
        self.steps_count += 1;
    }

    /// Removes all keys of an unsharded database.
    pub(crate) fn flush(&mut self) {
        self.overlay.flush();
        encode_flush(&mut self.entry, SlotRange::ALL);
        self.steps_count += 1;
        self.weight += FLUSH_WEIGHT;
    }

    fn execute(&mut self, write: &Write<'_>, copied_bytes_max: usize) -> Option<Reply<'static>> {
        for key in keys_of_write(write) {
            self.overlay.prepare(&self.store.lock(), key, write);
            if self.overlay.bytes() > copied_bytes_max {
                return None;
            }
        }
        let before = self.overlay.bytes();
        let read_bytes = match write {
            Write::AddToHyperLogLog { key, .. } => {
                hyperloglog_add_work_bytes(self.overlay.copied_bytes_of(key))
            }
            Write::MergeHyperLogLogs { .. } => write.work_bytes(),
            _ if before < SMALL_BYTES => 0,
            Write::SetBit { .. }
            | Write::UpdateFields { .. }
            | Write::Append { .. }
            | Write::SetRange { .. }
            | Write::AddToFilter { .. }
            | Write::Collection { .. } => 0,
            _ => keys_of_write(write).map(|key| self.overlay.copied_bytes_of(key)).sum(),
        };
        let work_before = self.overlay.work_bytes();
        let reply = self.overlay.write(write, self.steps_count);
        let work_bytes = self.overlay.work_bytes() - work_before;
        self.weight += (read_bytes + work_bytes + self.overlay.bytes().saturating_sub(before))
            / BYTES_PER_WEIGHT;
        Some(reply)
    }

    fn log(&mut self, slot: Slot, write: Write<'_>) {
        self.steps_count += 1;
        self.weight += KEY_WEIGHT * keys_of_write(&write).count();
        // Without the estimate for the worst case: the values are known.
        self.weight += if write.work_bytes() == 0 { weight(&write) } else { 0 };
        encode_step(&mut self.entry, &Step { slot, write });
    }
}

#[cfg(test)]
mod tests;
