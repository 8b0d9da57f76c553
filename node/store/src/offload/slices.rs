//! Entries with many keys: their steps are executed in slices, and the store is unlocked in between.
//!
//! The state between two slices is not one of the log, so clients *must not* read it: see [`Store::is_between_slices`].
//! Snapshots and other entries execute the remaining slices first. So slices change no result, and each replica decides
//! alone. Rejected: a [rehearsal](crate::offload::rehearsal), whose results take as long to store as these writes.

use crate::log::entry::Frame;
use crate::log::step_class::StepClass;
use crate::store::{EntryProgress, EntryScope};
use crate::{
    CorruptEntry, LogEntry, LoggedStep, Read, Reply, SnapshotInstall, Store, Write, keys_of_write,
};

/// Keys that are read or written in about a millisecond.
pub const SLICE_KEYS_COUNT: usize = 2048;

/// A command or an entry with this many keys is executed in slices. The batch of a pipeline has fewer commands.
pub const MANY_KEYS_COUNT: usize = 8 * SLICE_KEYS_COUNT;

/// The keys of a shorter entry are not counted.
const COUNTED_BYTES_MIN: usize = 8 * MANY_KEYS_COUNT;

/// An entry whose first slices are executed.
pub(crate) struct SlicedEntry {
    bytes: Box<dyn AsRef<[u8]> + Send + Sync>,
    scope: EntryScope,
    progress: Result<EntryProgress, CorruptEntry>,
    replies: Vec<Reply<'static>>,
}

impl Read<'_> {
    /// Returns true if the keys must be read in slices.
    #[must_use]
    #[inline]
    pub fn has_many_keys(&self) -> bool {
        self.describe().keys.sliced_count() >= MANY_KEYS_COUNT
    }
}

impl Write<'_> {
    /// Returns true if the write has too many keys for one step.
    #[must_use]
    #[inline]
    pub fn has_many_keys(&self) -> bool {
        self.describe().keys.sliced_count() >= MANY_KEYS_COUNT
    }
}

impl Frame<'_> {
    fn keys_count(self) -> usize {
        match (self.class() == StepClass::ManyKeys).then(|| self.decode()) {
            Some(Ok(LoggedStep::Write(step))) => keys_of_write(&step.write).count(),
            _ => 1,
        }
    }
}

impl LogEntry<'_> {
    /// Returns true if the entry should be applied [in slices](Store::execute_slice).
    #[must_use]
    pub fn has_many_keys(&self) -> bool {
        self.steps_bytes() >= COUNTED_BYTES_MIN && self.bytes_of_keys(MANY_KEYS_COUNT).is_some()
    }

    /// Length of the first steps that have this many keys. `None`: all steps have fewer.
    fn bytes_of_keys(&self, mut keys_count: usize) -> Option<usize> {
        let mut bytes = 0;
        self.frames().find_map(|frame| {
            bytes += frame.bytes();
            keys_count = keys_count.saturating_sub(frame.keys_count());
            (keys_count == 0).then_some(bytes)
        })
    }
}

impl SlicedEntry {
    /// Executes the next steps, as many bytes as `length` selects from the rest. Returns false if it selects nothing.
    fn execute(
        &mut self,
        store: &mut Store,
        length: impl FnOnce(&LogEntry<'_>) -> Option<usize>,
    ) -> bool {
        let Ok(progress) = &mut self.progress else { return false };
        let entry = LogEntry::parse((*self.bytes).as_ref()).expect("the first slice has parsed it");
        let rest = entry.part(progress.executed_bytes..entry.steps_bytes());
        let Some(bytes) = length(&rest) else { return false };
        let each = |_, reply| self.replies.push(reply);
        if let Err(error) = store.continue_steps(self.scope, &rest.part(0..bytes), progress, each) {
            self.progress = Err(error);
        }
        true
    }
}

impl Store {
    /// Executes a slice of the next entry, or of the next one in a snapshot, after its rehearsal. Returns false if the
    /// entry must be applied or installed now, which executes its last steps and reports any error.
    pub fn execute_slice(
        &mut self,
        index: u64,
        bytes: &(impl AsRef<[u8]> + Clone + Send + Sync + 'static),
        install: Option<&SnapshotInstall>,
    ) -> bool {
        let Ok(entry) = LogEntry::parse(bytes.as_ref()) else { return false };
        let scope = self.next_scope(index, &entry, install);
        let mut sliced = match self.sliced.take_if(|it| it.scope == scope) {
            Some(sliced) => sliced,
            // The log and a snapshot may both have a next entry. They must not restart each other.
            None if self.sliced.is_none()
                && index > self.applied_index
                && entry.has_many_keys() =>
            {
                let (bytes, progress) = (Box::new(bytes.clone()), self.begin_steps(scope, &entry));
                Box::new(SlicedEntry { bytes, scope, progress, replies: Vec::new() })
            }
            None => return false,
        };
        let has_executed = sliced.execute(self, |rest| rest.bytes_of_keys(SLICE_KEYS_COUNT));
        self.sliced = Some(sliced);
        has_executed
    }

    /// Returns true from the first slice of an entry until it is applied.
    #[must_use]
    #[inline]
    pub fn is_between_slices(&self) -> bool {
        self.sliced.is_some()
    }

    /// Takes the replies to the steps that slices of this entry have executed. Its application returns the others.
    pub fn take_sliced_replies(&mut self, index: u64, entry: &[u8]) -> Vec<Reply<'static>> {
        let entry = self.sliced.as_ref().and_then(|_| LogEntry::parse(entry).ok());
        let scope = entry.map(|entry| self.scope_of(index, &entry));
        let sliced = self.sliced.as_mut().filter(|it| Some(it.scope) == scope);
        sliced.map(|it| std::mem::take(&mut it.replies)).unwrap_or_default()
    }

    /// Executes all remaining steps. The slots then contain the entry, as if they came from a later snapshot.
    pub(crate) fn finish_slices(&mut self) {
        if let Some(mut sliced) = self.sliced.take() {
            sliced.execute(self, |rest| Some(rest.steps_bytes()));
            self.mark_touched(sliced.scope);
            self.sliced = Some(sliced);
        }
    }

    /// As [`Self::finish_slices`], if the entry may never be applied.
    pub(crate) fn abandon_slices(&mut self) {
        self.finish_slices();
        self.sliced = None;
    }

    /// Ends the slices before an entry is applied. Returns their progress, if they belong to that entry.
    pub(crate) fn end_slices(
        &mut self,
        scope: EntryScope,
    ) -> Result<Option<EntryProgress>, CorruptEntry> {
        if self.sliced.as_ref().is_some_and(|it| it.scope != scope) {
            self.abandon_slices();
        }
        self.sliced.take().map(|it| it.progress).transpose()
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{Slot, SlotRange};

    use super::*;
    use crate::{Step, UnixMillis, encode_header, encode_step};

    const KEYS_COUNT: usize = 1000;
    const ROUNDS_COUNT: usize = 20;

    fn empty() -> Store {
        Store::new(SlotRange::ALL, 7, 1 << 20)
    }

    /// Increments each key in every round.
    fn entry() -> Vec<u8> {
        let mut entry = Vec::new();
        encode_header(&mut entry, UnixMillis::new(1));
        for number in 0..KEYS_COUNT * ROUNDS_COUNT {
            let key = &(number % KEYS_COUNT).to_le_bytes();
            let write = Write::Add { key, delta: 1 };
            encode_step(&mut entry, &Step { slot: Slot::for_key(key), write });
        }
        entry
    }

    #[track_caller]
    fn assert_applied(store: &Store, entries_count: usize) {
        let value = Reply::Bulk((ROUNDS_COUNT * entries_count).to_string().into_bytes().into());
        for key in (0..KEYS_COUNT).map(usize::to_le_bytes) {
            let read = store.try_read(None, &Read::Get { key: &key }, UnixMillis::new(1));
            assert_eq!(read.unwrap().0, value);
        }
    }

    fn send_snapshot(from: &mut Store, to: &mut Store) {
        let (mut install, mut piece) = (SnapshotInstall::default(), Vec::new());
        assert_eq!(from.snapshot_piece(0, &mut piece), None);
        to.install_piece(&mut install, from.applied_index(), &piece).unwrap();
        to.finish_install(install, from.applied_index());
    }

    #[test]
    fn a_snapshot_between_slices_changes_no_result_on_either_side() {
        let entry = entry();
        let [mut plain, mut sender, mut receiver] = [(); 3].map(|()| empty());
        for store in [&mut plain, &mut sender] {
            store.apply(1, &entry, None).unwrap();
        }
        let mut expected = Vec::new();
        plain.apply(2, &entry, Some(&mut expected)).unwrap();
        assert!(sender.execute_slice(2, &entry, None) && receiver.execute_slice(1, &entry, None));
        send_snapshot(&mut sender, &mut receiver);
        let mut replies = sender.take_sliced_replies(2, &entry);
        sender.apply(2, &entry, Some(&mut replies)).unwrap();
        assert!(replies == expected);
        while receiver.execute_slice(2, &entry, None) {}
        receiver.apply(2, &entry, None).unwrap();
        for store in [sender, receiver] {
            assert_applied(&store, 2);
            assert_eq!(store.versions, plain.versions);
        }
    }

    #[test]
    fn a_replay_of_the_log_between_slices_executes_each_step_once() {
        let (entry, mut store) = (entry(), empty());
        store.apply(1, &entry, None).unwrap();
        assert!(store.execute_slice(2, &entry, None));
        assert!(store.try_read(None, &Read::Get { key: b"k" }, UnixMillis::new(1)).is_none());
        for index in [1, 2] {
            while store.execute_slice(index, &entry, None) {}
            store.apply(index, &entry, None).unwrap();
        }
        assert_applied(&store, 2);
    }
}
