//! The next log entry of a leader while scripts and transactions are evaluated: their writes so far (*effects*),
//! and the state that these produce.
//!
//! Most writes are logged as they are: they have the same result when the entry is applied, because the state and
//! the time are the same. A step has one slot, so a write to several slots is split, or logged as writes to single
//! keys with the same effect, or as the new content of each changed key. A large content is logged as its
//! [derivation](Write::derived_image).

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use scatterhoard_cluster::PREFAULT_BYTES_MIN;
use scatterhoard_command::{CrossSlot, Split, keys_of_write, slot_of_write, split_write};
use scatterhoard_replication::failpoints;
use scatterhoard_ring::{Slot, SlotRange};
use scatterhoard_store::{
    DetachedKeys, EntryVersion, LogEntry, LoggedStep, MANY_KEYS_COUNT, MoveRecord, OpError,
    Overlay, PREFETCH_KEYS_MAX, PrefetchedAccess, Read, Receipt, ReplayBudget, Reply,
    SLICE_KEYS_COUNT, Sort, SortPhase, Store, UnixMillis, Write, encode_flush, encode_receipt,
    encode_write, prefetch_keys,
};

use super::admission::Admitted;
use super::weight;

/// The time to apply a write to one key, as a [`weight`].
const KEY_WEIGHT: usize = 256;

/// The time to apply a flush, which visits every slot.
const FLUSH_WEIGHT: usize = 1 << 20;

/// Bytes of values that a write reads or creates in one unit of weight.
const BYTES_PER_WEIGHT: usize = 4;

/// A larger collection is logged as its derivation.
const IMAGE_BYTES_MAX: usize = 256 << 10;

/// The same during a snapshot. To make or apply such an image takes a few milliseconds.
const SNAPSHOT_IMAGE_BYTES_MAX: usize = 8 << 20;

/// Hashing a longer key or name twice costs more than a prefetch saves.
pub(crate) const PREFETCHED_KEY_BYTES_MAX: usize = 256;

/// Reason why a write was not added to a draft, which must be rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotLogged {
    /// The copies of its keys or its effects are too large.
    TooLarge,
    /// Its result can only be logged as a derivation, after the snapshots in progress.
    DuringSnapshot,
}

/// A log entry under construction.
pub(crate) struct Draft {
    store: Arc<Mutex<Store>>,
    /// The entries in flight, with their indexes.
    earlier: Vec<(u64, Bytes)>,
    overlay: Overlay,
    entry: Vec<u8>,
    steps_count: usize,
    weight: usize,
    long_bytes: usize,
    /// True while the leader sends a snapshot, whose receiver may lack the source of a derivation.
    pub(super) is_sending_snapshot: bool,
    /// True if the current client has `CLIENT NO-TOUCH`.
    pub(crate) no_touch: bool,
    has_move_locks: bool,
    /// True after a record of `MOVE`. No step may follow it, because only the store shows which keys are locked.
    pub(super) is_closed: bool,
    pub(super) replies: DraftedReplies,
}

/// The replies to the writes that are logged as they are, with the numbers of their steps. Only a simulation records them.
#[derive(Default)]
pub(super) struct DraftedReplies(Vec<(usize, Reply<'static>)>);

impl DraftedReplies {
    /// Compares them with the replies of the applied entry.
    pub(super) fn assert_applied(&self, applied: &[Reply<'static>]) {
        for (step, drafted) in &self.0 {
            // A snapshot may contain the step already.
            if applied[*step] != Reply::Error(OpError::InDoubt) {
                assert_eq!(*drafted, applied[*step], "a step has the reply that its job has seen");
            }
        }
    }
}

/// The size of a draft. It also identifies a state to return to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DraftSize {
    pub(crate) steps_count: usize,
    /// Length of the entry.
    pub(crate) bytes: usize,
    /// The time to apply the entry, in addition to its length: see [`weight`].
    pub(crate) weight: usize,
    /// Memory of the written values, without `long_bytes`.
    pub(crate) copied_bytes: usize,
    /// Memory that long writes have added. They have a higher limit, because replicas rehearse them.
    pub(crate) long_bytes: usize,
}

impl Draft {
    /// Continues an entry that has a header, and may have evictions or the steps of an earlier draft. The store must apply
    /// it directly after the `earlier` ones. `None`: these cannot be [replayed](Overlay::after).
    pub(crate) fn new(
        store: Arc<Mutex<Store>>,
        earlier: Vec<(u64, Bytes)>,
        entry: Vec<u8>,
        budget: ReplayBudget,
    ) -> Option<Self> {
        let parsed = LogEntry::parse(&entry).expect("the proposer has encoded the header");
        let replayed = earlier.iter().map(|(index, bytes)| (*index, &bytes[..]));
        let overlay = Overlay::after(&store.lock(), replayed, &parsed, budget)?;
        let has_move_locks = store.lock().has_move_locks();
        let mut draft = Self {
            store,
            earlier,
            overlay,
            entry: Vec::new(),
            steps_count: 0,
            weight: 0,
            long_bytes: 0,
            is_sending_snapshot: false,
            has_move_locks,
            is_closed: false,
            no_touch: false,
            replies: DraftedReplies::default(),
        };
        for step in parsed.steps() {
            match step {
                Ok(LoggedStep::Write(step)) => drop(draft.execute(&step.write, usize::MAX)),
                Ok(LoggedStep::Flush { .. }) => draft.overlay.flush(),
                Ok(LoggedStep::Receipt(_)) => {}
                Ok(_) | Err(_) => unreachable!("a draft has no other steps"),
            }
            draft.steps_count += 1;
        }
        Some(Self { entry, weight: 0, ..draft })
    }

    /// Returns true if it follows entries in flight. A request may then use only keys that it names, and not for long.
    pub(crate) fn overlaps(&self) -> bool {
        !self.earlier.is_empty()
    }

    /// Returns true if an entry in flight has made the last change of a key.
    pub(crate) fn is_in_flight(&self, key: &[u8]) -> bool {
        self.overlay.has_replayed_change(key)
    }

    pub(crate) fn into_entry(self) -> Vec<u8> {
        self.entry
    }

    /// The time of all reads and writes.
    pub(crate) fn time(&self) -> UnixMillis {
        self.overlay.stamp()
    }

    pub(crate) fn size(&self) -> DraftSize {
        let Self { steps_count, weight, long_bytes, .. } = *self;
        DraftSize {
            steps_count,
            bytes: self.entry.len(),
            weight,
            copied_bytes: self.copied_bytes(),
            long_bytes,
        }
    }

    fn copied_bytes(&self) -> usize {
        self.overlay.bytes().saturating_sub(self.long_bytes)
    }

    /// Discards the writes after the draft had this size.
    pub(crate) fn roll_back(&mut self, size: DraftSize) {
        if size != self.size() {
            let mut entry = std::mem::take(&mut self.entry);
            entry.truncate(size.bytes);
            let (weight, is_sending_snapshot) = (size.weight, self.is_sending_snapshot);
            self.replies.0.retain(|&(step, _)| step < size.steps_count);
            let earlier = std::mem::take(&mut self.earlier);
            let replayed =
                Self::new(Arc::clone(&self.store), earlier, entry, ReplayBudget::UNLIMITED);
            *self = Self {
                replies: std::mem::take(&mut self.replies),
                weight,
                is_sending_snapshot,
                no_touch: self.no_touch,
                ..replayed.expect("these entries were replayed before")
            };
        }
    }

    /// Locks the store for a read of the current state.
    pub(crate) fn view<T>(&self, read: impl FnOnce(&Overlay, &mut Store) -> T) -> T {
        read(&self.overlay, &mut self.store.lock())
    }

    /// Loads up to [`PREFETCH_KEYS_MAX`] short keys into the processor's caches.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let keys = keys.filter(|key| key.len() <= PREFETCHED_KEY_BYTES_MAX);
        let mut accesses = [None; PREFETCH_KEYS_MAX];
        for (access, key) in accesses.iter_mut().zip(keys) {
            *access = Some(PrefetchedAccess { key: Some((Slot::for_key(key), key)), name: &[] });
        }
        if accesses[1].is_some() {
            let store = self.store.lock();
            prefetch_keys(accesses.iter().flatten().map(|access| (&*store, access)));
        }
    }

    /// As [`Self::view`], in a loop on another thread: the event loop gets the lock next.
    pub(crate) fn view_slice<T>(&self, read: impl FnOnce(&Overlay, &Store) -> T) -> T {
        let store = self.store.lock();
        let result = store.untouched_if(self.no_touch, || read(&self.overlay, &store));
        MutexGuard::unlock_fair(store);
        result
    }

    /// Copies keys, and those that the patterns of a sort need. The store is locked only briefly at a time.
    /// After each slice, `has_room` gets the size of the values that were expanded so far.
    pub(crate) fn detach<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        sort: Option<&Sort<'_>>,
        mut has_room: impl FnMut(usize) -> bool,
    ) -> Result<DetachedKeys, OpError> {
        let mut detached = self.view_slice(|overlay, store| overlay.detach(store, keys));
        let Some(sort) = sort else { return Ok(detached) };
        for phase in [SortPhase::Weights, SortPhase::Outputs] {
            let keys = detached.pattern_keys(sort, phase)?;
            let mut keys = keys.iter().peekable();
            while keys.peek().is_some() {
                self.view_slice(|overlay, store| {
                    overlay.detach_more(store, &mut keys, &mut detached)
                })?;
                if !has_room(detached.expanded_bytes()) {
                    return Err(OpError::ReplyTooLarge);
                }
            }
        }
        Ok(detached)
    }

    /// Returns true if a write must not be added on the event loop.
    pub(crate) fn is_long(&self, write: &Write<'_>) -> bool {
        write.may_be_long() && self.overlay.is_long(&self.store.lock(), write)
    }

    /// Returns true if a write has sources that take long to copy to their target and to the entry.
    pub(crate) fn copies_long_strings(&self, write: &Write<'_>) -> bool {
        let length = |key| match self.overlay.read(&self.store.lock(), &Read::Length { key }) {
            Reply::Int(length) => length as usize,
            _ => 0,
        };
        write.copies_strings()
            && keys_of_write(write).map(length).sum::<usize>() >= PREFAULT_BYTES_MIN
    }

    /// Adds a write that overlays [support](Overlay::supports) and that has no patterns, and returns its reply.
    pub(crate) fn write(
        &mut self,
        write: &Admitted<'_, '_>,
        copied_bytes_max: usize,
    ) -> Result<Reply<'static>, NotLogged> {
        self.add(write.write(), copied_bytes_max)
    }

    /// The same for a write of the partition itself.
    pub(super) fn add(
        &mut self,
        write: &Write<'_>,
        copied_bytes_max: usize,
    ) -> Result<Reply<'static>, NotLogged> {
        if write.combines_strings() && slot_of_write(write).is_err() {
            return self.add_combined(write, copied_bytes_max);
        }
        let index = self.steps_count;
        let reply = self.execute(write, copied_bytes_max).ok_or(NotLogged::TooLarge)?;
        match slot_of_write(write) {
            Ok(slot) if !self.is_too_large_for_a_step(write) => {
                self.log_in_slices(slot, write);
                if failpoints::is_simulated() && self.steps_count == index + 1 {
                    self.replies.0.push((index, reply.clone()));
                }
            }
            Err(CrossSlot) if let Ok(Split::Parts { parts, .. }) = split_write(write.clone()) => {
                parts.iter().for_each(|(slot, part)| self.log_in_slices(*slot, part))
            }
            Ok(_) | Err(CrossSlot) => {
                // So that the size differs, and a rollback restores the overlay, even if nothing is logged.
                self.weight += KEY_WEIGHT;
                self.log_effects(write, index, &reply)?;
            }
        }
        Ok(reply)
    }

    /// Adds only the result of a write that combines strings of several slots, so that its sources are not copied.
    fn add_combined(
        &mut self,
        write: &Write<'_>,
        copied_bytes_max: usize,
    ) -> Result<Reply<'static>, NotLogged> {
        let combined = self.overlay.combine_strings(&self.store.lock(), write);
        let combined = combined.expect("the write combines strings");
        self.weight += KEY_WEIGHT + combined.work_bytes / BYTES_PER_WEIGHT;
        if let Some(step) = combined.step() {
            self.add(&step, copied_bytes_max)?;
        }
        Ok(combined.reply)
    }

    /// Logs a write to several slots, which the overlay has executed as the step with this index.
    fn log_effects(
        &mut self,
        write: &Write<'_>,
        index: usize,
        reply: &Reply<'_>,
    ) -> Result<(), NotLogged> {
        if let Write::MultiKey(op) = write
            && let Some(effects) = op.effects(reply)
        {
            for effect in effects {
                self.log(slot_of_write(&effect).expect("an effect has one key"), &effect);
            }
            return Ok(());
        }
        let cause = write.replace_cause();
        let mut logged = BTreeSet::new();
        let has_derivations = self.overlay.entry_version() == EntryVersion::V2;
        if has_derivations
            && let Some((key, image)) = write.derived_image()
            && self.overlay.has_changed(key, index)
        {
            match (self.overlay.tree_bytes_of(key), self.is_sending_snapshot) {
                (..=IMAGE_BYTES_MAX, _) | (..=SNAPSHOT_IMAGE_BYTES_MAX, true) => {}
                (_, true) => return Err(NotLogged::DuringSnapshot),
                (_, false) => {
                    // Before the removal of its source.
                    self.log(Slot::for_key(key), &Write::Replace { key, image: &image, cause });
                    logged.insert(key);
                }
            }
        }
        for key in keys_of_write(write).filter(|&key| logged.insert(key)) {
            if let Some(image) =
                self.overlay.image_after(key, index).map_err(|_| NotLogged::TooLarge)?
            {
                self.log(Slot::for_key(key), &Write::Replace { key, image: &image, cause });
            }
        }
        Ok(())
    }

    /// Returns true if a key is moving to another database.
    pub(crate) fn is_moving(&self, key: &[u8]) -> bool {
        self.has_move_locks && self.store.lock().is_moving(key)
    }

    pub(super) fn close_with(&mut self, key: &[u8], record: MoveRecord) {
        self.log(Slot::for_key(key), &Write::RecordMove { key, record });
        self.is_closed = true;
    }

    /// The encoded steps after the draft had this size.
    pub(super) fn steps_since(&self, size: DraftSize) -> &[u8] {
        &self.entry[size.bytes..]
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
        let derivation = write.derivation().expect("a draft has made the image");
        let source = derivation.as_ref().unwrap_or(write);
        for key in keys_of_write(source) {
            self.overlay.prepare(&self.store.lock(), key, source);
            if self.copied_bytes() > copied_bytes_max {
                return None;
            }
        }
        let before = self.overlay.bytes();
        let has_rehearsals = self.overlay.entry_version() == EntryVersion::V2;
        if has_rehearsals && (self.is_long(source) || self.shares_tree(source)) {
            let reply = self.overlay.write(write, self.steps_count);
            // A write that shrinks a collection has copied nodes, too.
            self.long_bytes += self.overlay.bytes().saturating_sub(before).max(1);
            return Some(reply);
        }
        let read_bytes = self.overlay.read_work_bytes(write);
        let work_before = self.overlay.work_bytes();
        let reply = self.overlay.write(write, self.steps_count);
        let work_bytes = self.overlay.work_bytes() - work_before;
        self.weight += (read_bytes + work_bytes + self.overlay.bytes().saturating_sub(before))
            / BYTES_PER_WEIGHT;
        Some(reply)
    }

    /// Returns true for the copy of a large collection, which takes neither time nor memory at first.
    fn shares_tree(&self, write: &Write<'_>) -> bool {
        matches!(write, Write::Copy { from, .. } if self.overlay.tree_bytes_of(from) > IMAGE_BYTES_MAX)
    }

    /// Returns true if all replicas apply an entry with many keys in slices.
    fn has_slices(&self) -> bool {
        self.overlay.entry_version() == EntryVersion::V2
    }

    /// Returns true for a write to many keys that cannot be divided, because its condition depends on all of them.
    fn is_too_large_for_a_step(&self, write: &Write<'_>) -> bool {
        self.has_slices() && write.has_many_keys() && write.division().is_none()
    }

    fn log_in_slices(&mut self, slot: Slot, write: &Write<'_>) {
        let is_divided = self.has_slices() && write.has_many_keys();
        match is_divided.then(|| write.division()).flatten() {
            Some(division) => {
                division.slices(SLICE_KEYS_COUNT).for_each(|part| self.log(slot, &part));
            }
            None => self.log(slot, write),
        }
    }

    fn log(&mut self, slot: Slot, write: &Write<'_>) {
        self.steps_count += 1;
        let unsliced_weight =
            if self.has_slices() { KEY_WEIGHT * MANY_KEYS_COUNT } else { usize::MAX };
        self.weight += (KEY_WEIGHT * keys_of_write(write).count())
            .min(unsliced_weight.saturating_sub(self.weight));
        // Without the estimate for the worst case: the values are known.
        self.weight += if write.work_bytes() == 0 { weight(write) } else { 0 };
        encode_write(&mut self.entry, slot, write);
    }
}

#[cfg(test)]
mod tests;
