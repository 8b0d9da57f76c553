//! The items of a store that change their form, and the slices that do it.
//!
//! - A **written** string waits in a queue, so that one which is replaced often is not compressed each time. If the queue is
//!   too long, the next writes have to work it off first.
//! - A **hot** string is plain for a while, or until newer ones need its memory.
//! - A string from a **snapshot** is compressed before it is inserted.
//! - A **pass** over all items follows each new mode and dictionary.

use std::sync::Arc;

use super::codec::Codec;
use super::compressor::{Compressor, ForcedCompression, is_candidate};
use super::queue::{KeyRef, Queue};
use super::reads::{HotKeys, may_expand};
use crate::operation::description::ValueUse;
use crate::table::item::{Frame, Item, ValueKind};
use crate::table::key_hash::KeyHash;
use crate::table::slot_table::EntryRef;
use crate::{Store, Write, keys_of_write};

/// Work of a slice, in bytes of values: one or two milliseconds. Each other step counts as `STEP_BYTES`.
const SLICE_BYTES: usize = 128 << 10;
const STEP_BYTES: usize = 32;

/// The same for a piece of a snapshot. Only one that repeats many changes is larger, and a pass does its rest.
const PIECE_BYTES: usize = 1 << 20;

/// Entries pause after their steps have expanded this much.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// Time for which a written string stays plain, and the size of their queue: a part of the store, within bounds.
const WRITTEN_MS: u64 = 500;
const WRITTEN_PARTS: usize = 32;
const WRITTEN_BYTES_MIN: usize = 64 << 10;
const WRITTEN_BYTES_MAX: usize = 4 << 20;

/// Time for which a hot string stays plain, and the memory that all of them may add.
const HOT_MS: u64 = 30_000;
const HOT_PARTS: usize = 8;
const HOT_BYTES_MIN: usize = 256 << 10;

/// At most this part of a store, plus these bytes, is provisional.
const PROVISIONAL_PARTS: usize = 4;
const PROVISIONAL_BYTES: usize = 32 << 20;

/// The state of compression in one store. Not part of the replicated state.
pub(crate) struct Schedule {
    compressor: Arc<Compressor>,
    /// The time of the last slice.
    now_ms: u64,
    /// The work that the current slice may still do.
    budget: usize,
    /// Bytes that steps may have expanded since the last pause.
    expanded_bytes: usize,
    written: Queue,
    hot: Queue,
    pub(super) hot_keys: HotKeys,
    /// The epoch of the last pass that has begun, and its next slot and item.
    pass_epoch: Option<u64>,
    pass: Option<(usize, EntryRef)>,
    /// Memory of strings that may shrink with the next review and pass.
    provisional_bytes: usize,
}

impl Store {
    /// Makes this store follow the mode of a compressor. Call it before its first write, and regularly. Returns true if it
    /// needs calls of [`Self::compress_slice`].
    pub fn follow_compressor(&mut self, compressor: &Arc<Compressor>) -> bool {
        if compressor.is_on() {
            self.compression.get_or_insert_with(|| Schedule::new(compressor));
        } else {
            self.compression.take_if(|it| it.written.bytes() + it.hot.bytes() == 0);
        }
        self.compression.is_some()
    }

    /// The part of [`Self::bytes`] that compression may soon free. It must not count against `maxmemory`: a leader would evict
    /// keys on all replicas for one that is behind, has no dictionary yet, or serves the reads.
    #[must_use]
    #[inline]
    pub fn uncounted_bytes(&self) -> u64 {
        let Some(schedule) = &self.compression else { return 0 };
        let bytes = self.usage().bytes;
        let provisional_bytes =
            schedule.provisional_bytes.min(bytes / PROVISIONAL_PARTS + PROVISIONAL_BYTES);
        bytes.min(schedule.written.bytes() + schedule.hot.bytes() + provisional_bytes) as u64
    }

    /// Returns true if the next write has to wait for [`Self::catch_up_compression`].
    #[must_use]
    #[inline]
    pub fn is_compression_behind(&self) -> bool {
        self.compression.as_ref().is_some_and(|it| it.is_behind(self))
    }

    /// Returns true until the strings that were written, or were there before the last new mode or dictionary, are compressed.
    #[must_use]
    pub fn is_compressing(&self) -> bool {
        self.compression.as_ref().is_some_and(|it| {
            it.written.bytes() + it.provisional_bytes > 0
                || it.pass.is_some()
                || it.pass_epoch.is_none_or(|epoch| !it.compressor.is_settled_in(epoch))
        })
    }

    /// Compresses at most one slice of the written strings, if too many wait. Returns true if that is still so.
    #[inline]
    pub fn catch_up_compression(&mut self) -> bool {
        self.is_compression_behind()
            && self.run_slice(|schedule, store| {
                schedule.is_behind(store) && schedule.compress_written(store)
            })
    }

    /// Returns true if other tasks have to run before the next entry: compression is still behind after another slice, or the last
    /// entries have expanded many values.
    pub fn needs_compression_pause(&mut self) -> bool {
        let due = self.compression.as_mut().filter(|it| it.expanded_bytes > EXPANDED_BYTES_MAX);
        due.map(|it| it.expanded_bytes = 0).is_some() || self.catch_up_compression()
    }

    /// Counts the compressed strings that a step on the slot with this index is about to read. Queues those with an earlier
    /// dictionary that it may replace: the next value of a key usually resembles its last one.
    #[inline(never)]
    pub(crate) fn prepare_compression(&mut self, at: usize, write: &Write<'_>) {
        let table = &self.slots[at];
        let Some(schedule) = self.compression.as_mut().filter(|_| table.usage().saved_bytes != 0)
        else {
            return;
        };
        let may_replace = schedule.compressor.is_on() && may_write_strings(write);
        let may_expand = may_expand(write);
        if !may_replace && !may_expand {
            return;
        }
        for key in keys_of_write(write) {
            let hash = table.hash_of(key);
            let Some(item) = table.find(hash, key).filter(|it| it.is_compressed()) else {
                continue;
            };
            if may_expand {
                schedule.expanded_bytes += item.value_len();
            }
            if may_replace && schedule.compressor.is_outdated(item) {
                let earlier = item.frame().map(Frame::shared_codec);
                schedule.written.push(
                    KeyRef { at, hash },
                    item.expanded_bytes(),
                    earlier,
                    schedule.now_ms,
                );
            }
        }
    }

    /// Does one slice of all work that is due at this time of a monotonic clock. Returns true if more is due.
    pub fn compress_slice(&mut self, now_ms: u64) -> bool {
        self.compression.iter_mut().for_each(|it| it.now_ms = now_ms);
        self.run_slice(Schedule::step)
    }

    /// Repeats a step until it returns false, or the slice ends. Returns true in the second case.
    fn run_slice(&mut self, step: fn(&mut Schedule, &mut Self) -> bool) -> bool {
        let Some(mut schedule) = self.compression.take() else { return false };
        schedule.budget = SLICE_BYTES;
        while schedule.budget > 0 && step(&mut schedule, self) {
            schedule.spend(STEP_BYTES);
        }
        self.compression.insert(schedule).budget == 0
    }

    /// Queues the strings that a step on the slot with this index may have written.
    #[inline(never)]
    pub(crate) fn schedule_compression(&mut self, at: usize, write: &Write<'_>) {
        let Some(schedule) = self.compression.as_mut().filter(|it| it.compressor.is_on()) else {
            return;
        };
        let (table, forced) = (&self.slots[at], schedule.compressor.forced);
        // The most frequent writes need no lookup if their values do not shrink.
        let is_admitted = match write {
            Write::Set { value, .. } => Some(schedule.compressor.admits(value.len())),
            _ => (!may_write_strings(write)).then_some(false),
        };
        if is_admitted != Some(false) {
            for key in keys_of_write(write) {
                let hash = table.hash_of(key);
                if let Some(item) = table.find(hash, key).filter(|it| is_candidate(it))
                    && is_admitted.unwrap_or_else(|| schedule.compressor.admits(item.value_len()))
                    && schedule.compressor.may_shrink(item)
                {
                    let earlier = schedule.hot.remove(hash);
                    schedule.written.push(
                        KeyRef { at, hash },
                        item.bytes(),
                        earlier,
                        schedule.now_ms,
                    );
                }
            }
        }
        if let Some(forced) = forced {
            let compressor = Arc::clone(&schedule.compressor);
            keys_of_write(write)
                .for_each(|key| self.force_compression(&compressor, forced, at, key));
        }
    }

    fn force_compression(
        &mut self,
        compressor: &Compressor,
        forced: ForcedCompression,
        at: usize,
        key: &[u8],
    ) {
        let table = &self.slots[at];
        if KeyHash::new(key, forced.seed ^ self.revision).0.is_multiple_of(forced.one_in)
            && let Some(entry) = table.locate(table.hash_of(key), key)
            && table.item(entry).kind() == ValueKind::Plain
        {
            let compressed = compressor.compress(table.item(entry));
            self.update_slot(at, |table| table.change_form(entry, compressed));
        }
    }

    /// Continues the work of a parent whose slots have brought this many uncounted bytes.
    pub(crate) fn inherit_compression(&mut self, parent: &Self, uncounted_bytes: u64) {
        if let Some(Schedule { compressor, .. }) = parent.compression.as_deref() {
            let schedule = self.compression.get_or_insert_with(|| Schedule::new(compressor));
            schedule.provisional_bytes += uncounted_bytes as usize;
        }
    }
}

impl Schedule {
    fn new(compressor: &Arc<Compressor>) -> Box<Self> {
        Box::new(Self {
            compressor: Arc::clone(compressor),
            now_ms: 0,
            budget: 0,
            expanded_bytes: 0,
            written: Queue::default(),
            hot: Queue::default(),
            hot_keys: HotKeys::default(),
            pass_epoch: None,
            pass: None,
            provisional_bytes: 0,
        })
    }

    /// Prepares for the items of a piece of a snapshot.
    pub(crate) fn begin_piece(&mut self) {
        self.budget = PIECE_BYTES;
        self.compressor.request_review();
    }

    /// The form in which an item of a snapshot is inserted.
    pub(crate) fn install(&mut self, item: Item) -> Item {
        if !is_candidate(&item) || !self.compressor.is_on() {
            return item;
        }
        if self.budget == 0 {
            self.request_pass();
            self.provisional_bytes += item.bytes();
            return item;
        }
        self.spend(item.value_len());
        let is_tried = self.compressor.admits(item.value_len());
        let item = is_tried.then(|| self.compressor.shrink(&item, None)).flatten().unwrap_or(item);
        self.provisional_bytes += self.compressor.possible_gain(item.bytes());
        item
    }

    /// Starts another pass after the current one.
    pub(crate) fn request_pass(&mut self) {
        self.pass_epoch = None;
    }

    fn is_behind(&self, store: &Store) -> bool {
        self.written.bytes()
            > (store.usage().bytes / WRITTEN_PARTS).clamp(WRITTEN_BYTES_MIN, WRITTEN_BYTES_MAX)
    }

    /// Does the most urgent step. Returns false if none is due.
    fn step(&mut self, store: &mut Store) -> bool {
        let is_on = self.compressor.is_on();
        let is_due = |queue: &Queue, wait_ms| {
            queue.age_ms(self.now_ms).is_some_and(|it| it >= wait_ms || !is_on)
        };
        if self.is_behind(store) || is_due(&self.written, WRITTEN_MS) {
            return self.compress_written(store);
        }
        if is_due(&self.hot, HOT_MS) {
            self.cool_oldest(store);
            return true;
        }
        is_on && (self.expand_hot(store) || self.continue_pass(store))
    }

    fn compress_written(&mut self, store: &mut Store) -> bool {
        if let Some((key, earlier)) = self.written.pop(self.now_ms)
            && let Some((at, entry)) = find_candidate(store, key)
        {
            let is_provisional =
                self.compressor.is_untrained() && !self.compressor.is_limit_strict();
            self.shrink(store, at, entry, earlier.as_ref());
            if is_provisional {
                self.provisional_bytes += store.slots[at].item(entry).bytes();
            }
        }
        true
    }

    fn shrink(
        &mut self,
        store: &mut Store,
        at: usize,
        entry: EntryRef,
        earlier: Option<&Arc<Codec>>,
    ) {
        let item = store.slots[at].item(entry);
        self.spend(item.value_len());
        if let Some(smaller) = self.compressor.shrink(item, earlier) {
            if item.is_compressed() {
                self.provisional_bytes = self
                    .provisional_bytes
                    .saturating_sub(item.bytes().saturating_sub(smaller.bytes()));
            }
            store.update_slot(at, |table| table.change_form(entry, smaller));
        }
        if self.compressor.is_untrained() {
            self.compressor.request_review();
        }
    }

    fn expand_hot(&mut self, store: &mut Store) -> bool {
        let Some((slot, hash)) = self.hot_keys.pop() else { return false };
        let has_room = |hot: &Queue, store: &Store| {
            hot.bytes() < HOT_BYTES_MIN.max(store.usage().bytes / HOT_PARTS)
        };
        let Some(at) = store.slot_index(slot) else { return true };
        if let Some(entry) = store.slots[at].locate_hash(hash)
            && let Ok(saved_bytes @ 1..) =
                usize::try_from(store.slots[at].item(entry).saved_bytes())
        {
            if !has_room(&self.hot, store) && self.hot_keys.pay_replacement() {
                self.cool_oldest(store);
            }
            if has_room(&self.hot, store) {
                let item = store.slots[at].item(entry);
                let earlier = item.frame().map(Frame::shared_codec);
                let plain = item.expanded();
                self.spend(plain.value_len());
                self.hot.push(KeyRef { at, hash }, saved_bytes, earlier, self.now_ms);
                store.update_slot(at, |table| table.change_form(entry, plain));
            }
        }
        true
    }

    /// Compresses the first hot string again. No item changes its position.
    fn cool_oldest(&mut self, store: &mut Store) {
        if let Some((key, earlier)) = self.hot.pop(self.now_ms)
            && let Some((at, entry)) = find_candidate(store, key)
        {
            let item = store.slots[at].item(entry);
            self.spend(item.value_len());
            if let Some(smaller) = self.compressor.restore(item, earlier) {
                store.update_slot(at, |table| table.change_form(entry, smaller));
            }
        }
    }

    fn continue_pass(&mut self, store: &mut Store) -> bool {
        let Some((at, after)) = self.pass else {
            let epoch = self.compressor.epoch();
            if self.pass_epoch.replace(epoch) != Some(epoch) {
                self.pass = Some((0, EntryRef::END));
            } else if self.provisional_bytes > 0 && self.compressor.is_settled_in(epoch) {
                self.provisional_bytes = 0;
            }
            return self.pass.is_some();
        };
        let table = &store.slots[at];
        let Some(entry) = table.entry_before(after) else {
            let next =
                (at + 1..store.slots.len()).find(|&next| store.slots[next].buckets_count() > 0);
            self.pass = next.map(|next| (next, EntryRef::END));
            return true;
        };
        self.pass = Some((at, entry));
        let item = table.item(entry);
        let is_queued = |hash| self.written.contains(hash) || self.hot.contains(hash);
        if self.compressor.is_outdated(item)
            || is_candidate(item)
                && !is_queued(table.hash_of(item.key()))
                && self.compressor.admits(item.value_len())
        {
            self.shrink(store, at, entry, None);
        }
        true
    }

    fn spend(&mut self, bytes: usize) {
        self.budget = self.budget.saturating_sub(bytes);
    }
}

/// Returns false if a write certainly stores no string.
fn may_write_strings(write: &Write<'_>) -> bool {
    match write {
        Write::Set { .. } => true,
        Write::Evict { .. } | Write::Delete { .. } | Write::Expire { .. } => false,
        _ => !matches!(write.describe().value, ValueUse::Element(_)),
    }
}

/// The position of a queued key, if it is still plain.
fn find_candidate(store: &Store, KeyRef { at, hash }: KeyRef) -> Option<(usize, EntryRef)> {
    let table = &store.slots[at];
    Some((at, table.locate_hash(hash).filter(|&it| is_candidate(table.item(it)))?))
}
