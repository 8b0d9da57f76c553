//! Write access to a collection: creates and removes its key, and reports changes.

use std::ops::Range;

use super::Collection;
use super::cursor::Cursor;
use super::records::Records;
use super::sequence::{COUNT_BYTES, Sequence, packed_records};
use super::tree::{Subtree, Tree};
use crate::observe::events::{DEL, NEW, RecordedEvents};
use crate::observe::watch::Change;
use crate::operation::limits::Limits;
use crate::table::access::pseudo_random;
use crate::table::item::{Item, ItemParts, ItemValue, ValueKind};
use crate::table::writer::{KeySlot, NewEntry, Writer};
use crate::{OpError, UnixMillis, ValueType};

/// Cost of a splice, and of the comparison of a record, in the unit of [`crate::offload::work`].
const SPLICE_WORK_BYTES: usize = 1024;
const RECORD_WORK_BYTES: usize = 16;

/// One write to a collection, which is empty if the key does not exist.
pub(crate) struct Editor<'e> {
    item: &'e mut Item,
    seed: u64,
    /// Time of the write.
    pub(crate) stamp: UnixMillis,
    pub(crate) value_bytes_max: usize,
    pub(crate) limits: Limits,
    events: &'e mut RecordedEvents,
    outcome: &'e mut EditOutcome,
}

/// The effects of an edit on the store.
#[derive(Default)]
struct EditOutcome {
    /// True if the key is new, and has no event yet.
    is_new: bool,
    is_changed: bool,
    /// See [`Editor::count_as_written`].
    is_written: bool,
    /// See [`Editor::count_as_bookkeeping`].
    is_bookkeeping: bool,
    work_bytes: usize,
    removed: Vec<Subtree>,
}

impl EditOutcome {
    fn count_change(&mut self) {
        self.is_changed = true;
        self.work_bytes += SPLICE_WORK_BYTES;
    }
}

impl Editor<'_> {
    #[inline]
    pub(crate) fn collection(&self) -> Collection<'_> {
        Collection::new(self.item, self.seed)
    }

    #[inline]
    pub(crate) fn records(&self) -> Sequence<'_> {
        self.collection().records
    }

    /// A number that is equal on all replicas, and differs between keys and times.
    pub(crate) fn random_seed(&self, nonce: u64) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(
            self.item.key(),
            pseudo_random(nonce, self.stamp) ^ self.seed,
        )
    }

    /// Replaces a range of records. A packed collection must stay below 65,536 records.
    pub(crate) fn splice(&mut self, range: Range<usize>, new: Records<'_>) {
        self.splice_at(Cursor::at(range.start), range.len(), new);
    }

    /// As [`Self::splice`], for `count` records from a cursor on.
    pub(crate) fn splice_at(&mut self, cursor: Cursor, count: usize, new: Records<'_>) {
        if count == 0 && new.len() == 0 {
            return;
        }
        self.outcome.count_change();
        let is_sequential = matches!(self.item.kind(), ValueKind::List | ValueKind::Stream);
        if let Some(tree) = self.item.tree_mut() {
            if is_sequential && count == 0 {
                return tree.insert(cursor.position, new);
            }
            return tree.splice_at(cursor, count, new, &mut self.outcome.removed);
        }
        let value = self.item.value_mut();
        let records = packed_records(value);
        let offsets = cursor.offsets(records, count);
        let count_after =
            u16::try_from(records.len() - count + new.len()).expect("packed values are small");
        value[..COUNT_BYTES].copy_from_slice(&count_after.to_le_bytes());
        self.item
            .splice_value(COUNT_BYTES + offsets.start..COUNT_BYTES + offsets.end, new.as_bytes());
    }

    /// Replaces the last bytes of a record, which must have that many. Faster than [`Self::splice_at`].
    pub(super) fn overwrite_end(&mut self, cursor: Cursor, new: &[u8]) {
        self.outcome.count_change();
        if let Some(tree) = self.item.tree_mut() {
            return tree.overwrite_end(cursor, new);
        }
        let value = self.item.value_mut();
        let end = COUNT_BYTES + cursor.offsets(packed_records(value), 1).end;
        value[end - new.len()..end].copy_from_slice(new);
    }

    pub(crate) fn remove(&mut self, range: Range<usize>) {
        self.splice(range, Records::default());
    }

    /// Replaces a packed collection by a tree with these records.
    pub(crate) fn convert_to_tree(&mut self, records: Records<'_>) {
        debug_assert!(self.item.tree().is_none(), "a tree is freed in slices");
        self.count_examined(records.len());
        *self.item = Item::new(ItemParts {
            value: ItemValue::Plain(&[]),
            tree: Some(&Tree::new(records)),
            ..self.item.parts()
        });
    }

    /// The tree of a large collection, for changes that leave its records as they are.
    pub(crate) fn tree_mut(&mut self) -> Option<&mut Tree> {
        self.item.tree_mut()
    }

    /// Replaces a range of a value that does not consist of records. It then has `count` elements.
    pub(super) fn splice_value(&mut self, range: Range<usize>, new: &[u8], count: usize) {
        self.outcome.count_change();
        self.item.splice_value(range, new);
        let count = u16::try_from(count).expect("packed values are small");
        self.item.value_mut()[..COUNT_BYTES].copy_from_slice(&count.to_le_bytes());
    }

    /// Replaces a packed value by another representation of the same elements.
    pub(super) fn convert_value(&mut self, value: &[u8], kind: ValueKind) {
        self.item.set_value(value, kind);
    }

    /// Changes the representation, but not the type.
    pub(super) fn set_kind(&mut self, kind: ValueKind) {
        debug_assert_eq!(kind.value_type(), self.item.kind().value_type());
        self.item.set_kind(kind);
    }

    /// Lets the write abort watching transactions even if it changes no record of an existing collection.
    pub(crate) fn count_as_written(&mut self) {
        self.outcome.is_written = true;
    }

    /// Makes the changes of the write [`Change::Bookkeeping`], unless they create the key.
    pub(crate) fn count_as_bookkeeping(&mut self) {
        self.outcome.is_bookkeeping = true;
    }

    /// Adds the cost of a search in this many records.
    pub(crate) fn count_examined(&mut self, records_count: usize) {
        self.outcome.work_bytes += records_count * RECORD_WORK_BYTES;
    }

    /// Records a keyspace event with this name, if the write has changed the collection so far.
    pub(crate) fn notify(&mut self, name: &'static str) {
        if self.outcome.is_changed && self.events.is_enabled() {
            if std::mem::take(&mut self.outcome.is_new) {
                self.events.add(NEW, self.item.key());
            }
            self.events.add((event_class(self.item.kind().value_type()), name), self.item.key());
        }
    }
}

/// The letter in `notify-keyspace-events` for writes of this type.
const fn event_class(value_type: ValueType) -> char {
    match value_type {
        ValueType::String => '$',
        ValueType::Hash => 'h',
        ValueType::List => 'l',
        ValueType::Set => 's',
        ValueType::SortedSet => 'z',
        ValueType::Stream => 't',
        ValueType::Filter => 'd',
    }
}

impl Writer<'_> {
    /// Edits the collection of this type under a key. The key is created if the edit adds records, and removed if it
    /// leaves none. An edit that returns an error *must not* have changed anything.
    pub(crate) fn edit<T>(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<T, OpError>,
    ) -> Result<T, OpError> {
        let key_slot = self.find_key(key);
        let Some(at) = key_slot.value_at else {
            let (result, item) = self.edit_new(key, value_type, edit)?;
            if let Some(item) = item {
                self.replace_item(key_slot, item);
            }
            return Ok(result);
        };
        if self.table.item(at).kind().value_type() != value_type {
            return Err(OpError::WrongType);
        }
        let Self { seed, stamp, value_bytes_max, limits, counting, .. } = *self;
        let nonce = self.nonce_of_use(key_slot.hash);
        let (events, mut outcome) = (&mut *self.events, EditOutcome::default());
        let (result, is_empty) = self.table.modify(at, |item| {
            item.set_access(counting.touched(item.access(), nonce, stamp));
            let result = edit(&mut Editor {
                item,
                seed,
                stamp,
                value_bytes_max,
                limits,
                events,
                outcome: &mut outcome,
            });
            (result, Collection::new(item, seed).is_empty() || item.is_expired(stamp))
        });
        debug_assert!(result.is_ok() || !outcome.is_changed, "a rejected write changes nothing");
        self.work_bytes += outcome.work_bytes;
        if !outcome.removed.is_empty() {
            self.table.discard(outcome.removed);
        }
        if is_empty {
            self.remove_emptied(key_slot);
        } else if outcome.is_changed {
            self.table.revoke_lease(key);
            let change = if outcome.is_bookkeeping { Change::Bookkeeping } else { Change::Content };
            (self.on_change)(key, key_slot.hash, change);
        } else if outcome.is_written {
            (self.on_change)(key, key_slot.hash, Change::Content);
        }
        result
    }

    /// Removes a key whose collection has no elements left.
    pub(super) fn remove_emptied(&mut self, key_slot: KeySlot<'_>) {
        self.remove(key_slot);
        if key_slot.value_at.is_some() {
            self.events.add(DEL, key_slot.key);
            self.emptied_key = Some(key_slot.hash);
        }
    }

    /// Edits a new collection that is not in the table. Returns its item, unless it is empty.
    pub(crate) fn edit_new<T>(
        &mut self,
        key: &[u8],
        value_type: ValueType,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<T, OpError>,
    ) -> Result<(T, Option<Item>), OpError> {
        let empty = NewEntry {
            kind: ValueKind::initial(value_type),
            ..NewEntry::plain(&[0; COUNT_BYTES], None)
        };
        let mut item = self.new_item(key, empty);
        let Self { seed, stamp, value_bytes_max, limits, .. } = *self;
        let mut outcome = EditOutcome { is_new: true, ..EditOutcome::default() };
        let result = edit(&mut Editor {
            item: &mut item,
            seed,
            stamp,
            value_bytes_max,
            limits,
            events: self.events,
            outcome: &mut outcome,
        })?;
        self.work_bytes += outcome.work_bytes;
        let is_empty = Collection::new(&item, seed).is_empty();
        Ok((result, (!is_empty).then_some(item)))
    }
}

/// Edits an item outside of a write.
pub(crate) fn edit_item(
    item: &mut Item,
    (seed, stamp): (u64, UnixMillis),
    events: &mut RecordedEvents,
    edit: impl FnOnce(&mut Editor<'_>),
) {
    edit(&mut Editor {
        item,
        seed,
        stamp,
        value_bytes_max: 0,
        limits: Limits::First,
        events,
        outcome: &mut EditOutcome::default(),
    });
}
