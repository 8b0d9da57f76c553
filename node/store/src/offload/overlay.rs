//! Tentative writes on top of a store, for scripts and transactions. A key is copied before its first write, so the
//! store does not change: it can serve reads and snapshots meanwhile, and a rollback only drops the overlay.
//!
//! The copy of a large collection shares its nodes with the original, and that of a long string its bytes. So both take
//! constant time.
//!
//! All copies are in one table, so a write may have keys in several slots. The overlay has no load leases and no
//! pending writes to databases. Rejected: writing to the store and undoing it, which needs the store locked for the
//! whole script.

mod replay;

use scatterhoard_ring::Slot;

pub use self::replay::ReplayBudget;
use super::copied_keys::{CopiedKeys, KeyChanges};
use crate::collection::tree::Tree;
use crate::observe::events::RecordedEvents;
use crate::operation::description::ValueUse;
use crate::operation::scan::random_tries;
use crate::snapshot::encode_item;
use crate::store::EntryScope;
use crate::table::access::Counting;
use crate::table::item::{Item, ItemParts, ItemValue};
use crate::table::key_hash::KeyHash;
use crate::table::reader::{Reader, Tables};
use crate::table::slot_table::SlotTable;
use crate::table::writer::Writer;
use crate::{
    Cursor, EntryVersion, LogEntry, Page, Read, Reply, Store, UnixMillis, ValueType, Watch, Write,
};

/// Images of this size are made even if the limit for values is lower.
const IMAGE_BYTES_MIN: usize = 8 << 20;

/// A collection cannot be logged as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the collection is too large for a log entry")]
pub struct ImageTooLarge;

/// The state of a store after the first steps of its next log entry. All methods need the same store, which must
/// apply only [replayed](Self::after) entries in between, and keys of its slots.
pub struct Overlay {
    table: SlotTable,
    /// The keys for which `table` replaces the store, each with its changes.
    keys: CopiedKeys,
    /// True if `table` replaces the store for all keys.
    is_flushed: bool,
    /// Memory of the trees at the time of their copy, which shares their nodes.
    shared_bytes: usize,
    /// True if a copy has shared a long value. [`Self::bytes`] is then no bound for the lengths of values.
    has_long_values: bool,
    /// Cost of the writes to collections: see [`Write::work_bytes`].
    work_bytes: usize,
    scope: EntryScope,
    seed: u64,
    value_bytes_max: usize,
    counting: Counting,
}

impl Overlay {
    /// Creates an empty overlay for a log entry of the first version with this timestamp.
    #[must_use]
    pub fn new(store: &Store, timestamp: UnixMillis) -> Self {
        Self::in_scope(store, store.scope_at(0, timestamp, EntryVersion::V1))
    }

    /// Creates an empty overlay for an entry with this header.
    #[must_use]
    pub fn for_entry(store: &Store, entry: &LogEntry<'_>) -> Self {
        Self::in_scope(store, store.scope_of(0, entry))
    }

    /// Version of the entry.
    #[must_use]
    pub const fn entry_version(&self) -> EntryVersion {
        self.scope.entry_version
    }

    fn in_scope(store: &Store, scope: EntryScope) -> Self {
        Self {
            table: SlotTable::new(store.seed),
            keys: CopiedKeys::default(),
            is_flushed: false,
            shared_bytes: 0,
            has_long_values: false,
            work_bytes: 0,
            scope,
            seed: store.seed,
            value_bytes_max: store.value_bytes_max,
            counting: store.counting(),
        }
    }

    /// Returns true if [`Self::write`] accepts this write.
    #[must_use]
    pub fn supports(write: &Write<'_>) -> bool {
        write.describe().keys.are_in_overlays()
    }

    /// Returns true if an overlay has everything that this read needs.
    #[must_use]
    pub fn supports_read(read: &Read<'_>) -> bool {
        read.describe().keys.are_in_overlays()
    }

    /// The time of all reads and writes.
    #[must_use]
    pub const fn stamp(&self) -> UnixMillis {
        self.scope.stamp
    }

    /// The version of the first step, which is higher than those of all earlier entries.
    #[must_use]
    pub const fn first_version(&self) -> u64 {
        self.scope.version
    }

    /// Memory of the copies, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.table_bytes().saturating_sub(self.shared_bytes) + self.keys.bytes()
    }

    /// Returns true if the values of all copies together are shorter than this.
    pub(crate) fn is_shorter_than(&self, bytes: usize) -> bool {
        !self.has_long_values && self.bytes() < bytes
    }

    fn table_bytes(&self) -> usize {
        self.table.usage().expanded_bytes() + self.table.garbage_bytes()
    }

    /// The cost of all writes to collections so far, in the unit of [`Write::work_bytes`].
    #[must_use]
    pub const fn work_bytes(&self) -> usize {
        self.work_bytes
    }

    /// Length of the copy of a key's value.
    #[must_use]
    pub fn copied_bytes_of(&self, key: &[u8]) -> usize {
        self.table.find(KeyHash::new(key, self.seed), key).map_or(0, Item::value_len)
    }

    /// The same if the copy is compressed, and otherwise 0.
    pub(crate) fn compressed_length_of(&self, key: &[u8]) -> usize {
        self.table
            .find(KeyHash::new(key, self.seed), key)
            .filter(|it| it.is_compressed())
            .map_or(0, Item::value_len)
    }

    /// Executes a read of any length, whose keys may be in several slots.
    #[must_use]
    pub fn read<'s>(&'s self, store: &'s Store, read: &Read<'_>) -> Reply<'s> {
        store.record_dump(read);
        self.reader(store).read(read)
    }

    /// Copies a key from the store. Must be called for each key of a write, directly before [`Self::write`].
    pub fn prepare(&mut self, store: &Store, key: &[u8], write: &Write<'_>) {
        let hash = KeyHash::new(key, self.seed);
        if !self.keys.insert(hash, key) || self.is_flushed {
            return;
        }
        store.note_use(key, self.scope.stamp);
        let reader = store.reader(Tables::Store(store), self.scope.stamp);
        let Some(mut parts) = reader.find(key).map(Item::parts) else { return };
        if write.describe().value == ValueUse::Ignored {
            parts.value = ItemValue::Plain(b"");
        }
        let copy = Item::tentative(parts);
        self.shared_bytes += copy.tree().map_or(0, Tree::bytes);
        self.has_long_values |= copy.is_long();
        self.table.insert(hash, copy);
    }

    /// Executes a write as the step with this index, and returns the reply that it will have in the store. A write
    /// [with patterns](Write::sort_with_patterns) must be replaced by the result of [`Self::evaluate`].
    ///
    /// # Panics
    /// If the write is not [supported](Self::supports), or has an image that no overlay has made.
    pub fn write(&mut self, write: &Write<'_>, step: usize) -> Reply<'static> {
        assert!(Self::supports(write), "callers reject other writes");
        let table_bytes = self.table_bytes();
        let mut on_change =
            |key: &[u8], hash, change| self.keys.record_change(hash, key, step, change);
        let (settings, events) =
            ((self.seed, self.value_bytes_max), &mut RecordedEvents::default());
        let scope = self.scope.of_step(step as u64);
        let mut writer = Writer::new(&mut self.table, settings, scope, events, &mut on_change);
        writer.counting = self.counting;
        let reply = writer.write(write).expect("images of an overlay are valid");
        self.work_bytes += writer.work_bytes;
        // The removal of a shared tree frees nothing.
        self.shared_bytes =
            self.shared_bytes.saturating_sub(table_bytes.saturating_sub(self.table_bytes()));
        reply
    }

    /// Returns true if this step is the last one that has changed the key.
    #[must_use]
    pub fn has_changed(&self, key: &[u8], step: usize) -> bool {
        self.changes_of(key).is_some_and(|it| it.last_step == Some(step))
    }

    fn changes_of(&self, key: &[u8]) -> Option<KeyChanges> {
        self.keys.changes_of(KeyHash::new(key, self.seed), key)
    }

    /// Upper bound of the image of the copy of a key, if that is a large collection; otherwise 0.
    #[must_use]
    pub fn tree_bytes_of(&self, key: &[u8]) -> usize {
        self.table
            .find(KeyHash::new(key, self.seed), key)
            .and_then(Item::tree)
            .map_or(0, Tree::plain_bytes_max)
    }

    /// The new content of a key for [`Write::Replace`], if this step has changed it.
    ///
    /// # Errors
    /// It is a collection that is too large for a log entry.
    pub fn image_after(&self, key: &[u8], step: usize) -> Result<Option<Vec<u8>>, ImageTooLarge> {
        if !self.has_changed(key, step) {
            return Ok(None);
        }
        let mut image = Vec::new();
        if let Some(item) = self.table.find(KeyHash::new(key, self.seed), key) {
            if item
                .tree()
                .is_some_and(|tree| tree.exceeds(2 * self.value_bytes_max.max(IMAGE_BYTES_MIN)))
            {
                return Err(ImageTooLarge);
            }
            encode_item(&mut image, ItemParts { key: b"", ..item.parts() });
        }
        Ok(Some(image))
    }

    /// Removes all keys.
    pub fn flush(&mut self) {
        self.table = SlotTable::new(self.seed);
        (self.is_flushed, self.shared_bytes) = (true, 0);
    }

    /// Starts to watch a key, in its state before the writes of the overlay.
    pub fn watch(&self, store: &mut Store, key: &[u8]) -> Watch {
        let number = store.watches.get_or_insert_default().watch(KeyHash::new(key, self.seed));
        Watch {
            number: number ^ self.fields_number(store, key),
            existed: self.is_in_store(store, key),
        }
    }

    /// A number that changes when a field of a hash expires.
    fn fields_number(&self, store: &Store, key: &[u8]) -> u64 {
        let item = store.reader(Tables::Store(store), self.scope.stamp).find(key);
        let deadline = item.and_then(|item| item.next_field_deadline(self.scope.stamp));
        deadline.map_or(0, |deadline| KeyHash::new(&deadline.millis().to_le_bytes(), self.seed).0)
    }

    /// Returns true if the key was not written and has not expired since it was watched.
    #[must_use]
    pub fn is_unchanged(&self, store: &Store, key: &[u8], watch: Watch) -> bool {
        let change = self.changes_of(key).map(|it| it.strongest);
        store.watches.as_ref().and_then(|it| it.number_after(KeyHash::new(key, self.seed), change))
            == Some(watch.number ^ self.fields_number(store, key))
            && self.exists(store, key) == watch.existed
    }

    /// As [`Store::keys_count`].
    #[must_use]
    pub fn keys_count(&self, store: &Store) -> usize {
        let is_counted = |key: &[u8]| {
            let item = store.slot_table(Slot::for_key(key)).find(KeyHash::new(key, self.seed), key);
            item.is_some_and(|item| !item.is_negative())
        };
        let others_count = match self.is_flushed {
            true => 0,
            false => store.keys_count() - self.keys.iter().filter(|key| is_counted(key)).count(),
        };
        others_count + self.table.usage().keys_count
    }

    /// As [`Store::scan`]. Keys that only the overlay has are on the last page.
    #[must_use]
    pub fn scan<'s>(
        &'s self,
        store: &'s Store,
        cursor: Cursor,
        count: usize,
        matches: &dyn Fn(&[u8]) -> bool,
    ) -> Page<'s> {
        let is_wanted = |key: &[u8]| matches(key) && self.exists(store, key);
        let mut page = store.scan(cursor, count, &is_wanted, self.scope.stamp);
        if page.next == Cursor::START {
            let copied = self.table.buckets_from(0).flat_map(|(_, items)| items).map(Item::key);
            page.keys.extend(copied.filter(|key| is_wanted(key) && !self.is_in_store(store, key)));
        }
        page
    }

    /// As [`Store::random_key`]. It may also return `None` if the overlay has removed nearly all keys.
    #[must_use]
    pub fn random_key<'s>(&'s self, store: &'s Store, random: u64) -> Option<&'s [u8]> {
        let copies_count = self.table.usage().entries_count();
        let count = copies_count + if self.is_flushed { 0 } else { store.usage().entries_count() };
        random_tries(random).find_map(|random| {
            let rank = random.checked_rem(count as u64)? as usize;
            let key = match rank.checked_sub(copies_count) {
                None => self.table.buckets_from(0).flat_map(|(_, items)| items).nth(rank)?.key(),
                // A key with a copy must not have two chances.
                Some(rank) => Some(store.random_item(rank as u64)?.1.key())
                    .filter(|key| self.table_of(key).is_none())?,
            };
            self.exists(store, key).then_some(key)
        })
    }

    /// Returns true if the key has a value.
    #[must_use]
    pub fn exists(&self, store: &Store, key: &[u8]) -> bool {
        self.reader(store).find(key).is_some()
    }

    /// As [`Store::value_type`].
    #[must_use]
    pub fn value_type(&self, store: &Store, key: &[u8]) -> Option<ValueType> {
        self.reader(store).value_type(key)
    }

    /// The table of the copies, if it replaces the store for this key.
    pub(crate) fn table_of(&self, key: &[u8]) -> Option<&SlotTable> {
        (self.is_flushed || self.keys.contains(KeyHash::new(key, self.seed), key))
            .then_some(&self.table)
    }

    fn is_in_store(&self, store: &Store, key: &[u8]) -> bool {
        store.reader(Tables::Store(store), self.scope.stamp).find(key).is_some()
    }

    pub(crate) fn reader<'s>(&'s self, store: &'s Store) -> Reader<'s> {
        store.reader(Tables::Overlay(self, store), self.scope.stamp)
    }
}
