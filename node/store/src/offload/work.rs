//! Cost estimates for operations that may take long although their request and their reply are short. Callers
//! use them to limit the work between two heartbeats. The unit is the time to write one byte of new memory.

use std::borrow::Cow;

use scatterhoard_ring::Slot;

use crate::collection::cost::Extent;
use crate::collection::tree::Tree;
use crate::dump::{inspected_length, restored_length};
use crate::operation::description::{ValueUse, WriteDescription};
use crate::table::item::Item;
use crate::table::key_hash::KeyHash;
use crate::table::reader::{Reader, Tables};
use crate::types::bitmap::bitfield::written_length;
use crate::types::bitmap::{SOURCES_BYTES_MAX, searched_bytes};
use crate::types::hyperloglog::{REGISTERS_WORK_BYTES, hyperloglog_add_work_bytes};
use crate::{
    BitField, Bounds, FieldOp, Overlay, Read, References, SetCondition, Store, Trim, UnixMillis,
    Write, keys_of_read, keys_of_write,
};

/// Cost of a decompressed byte, and of a cell in the table of `LCS`.
const LOOP_FACTOR: usize = 4;
/// Cost of a byte of a collection whose elements are searched, combined or removed one by one.
pub(super) const COLLECTION_FACTOR: usize = 8;
/// Cost of the digest of a large value.
const DIGEST_BYTES: usize = 16 << 20;
/// Writes of this cost take a few milliseconds. Longer ones do not run on the event loop.
pub(crate) const LONG_WORK_BYTES: usize = 4 << 20;
/// A write with fewer elements in its arguments is limited by the size of an entry.
const LONG_ARGUMENTS_COUNT_MIN: usize = 16_384;
/// Cost of an element in the arguments.
pub(super) const ARGUMENT_WORK_BYTES: usize = 1024;
/// To read the values of a smaller overlay costs no more than to find their keys.
const SMALL_OVERLAY_BYTES: usize = 4096;
/// A smaller part of collections costs less than a look at their contents could save.
const INSPECTED_BYTES_MIN: usize = 4096;
/// The same for a read. Its estimate decides only how often a pipeline lets other tasks run.
const INSPECTED_READ_BYTES_MIN: usize = 32 << 10;

/// The work of a write, in addition to the length of its request.
#[derive(Clone, Copy)]
pub(crate) enum Cost<'r, 'a> {
    Short,
    /// It may create or examine this many bytes of a string.
    Bytes(usize),
    /// It adds floating-point numbers, which may have thousands of digits.
    LongNumber,
    /// It may extend a string to the end of these fields.
    Fields(&'r [(BitField, FieldOp)]),
    /// It adds elements to a HyperLogLog.
    AddedRegisters {
        elements_count: usize,
    },
    /// It merges HyperLogLogs.
    MergedRegisters {
        sources_count: usize,
    },
    /// It decodes this payload of `DUMP`.
    Restored(&'a [u8]),
    /// It decodes an item of this length.
    Image(usize),
    /// It puts the value of its first key under another key.
    WholeValue,
    /// It adds or removes this many elements, which are in its arguments.
    Arguments(usize),
    /// It may return this many elements, whose names are in its arguments. `is_read`: it returns them, and may keep them.
    Named {
        count: usize,
        is_read: bool,
    },
    /// It removes and returns one element.
    PoppedElement,
    /// It removes and returns at most this many elements.
    Popped(u64),
    /// It processes this part of each of its collections.
    Part(Extent),
    /// It removes this range of a sorted set.
    RemovedRange(&'r Bounds<'a>),
    /// It returns at most `count` entries of a stream that are new for a group.
    Undelivered {
        group: &'a [u8],
        count: u64,
    },
    /// The same, but it searches all pending entries of the group first, and may return those.
    IdleOrUndelivered {
        group: &'a [u8],
        count: u64,
    },
    /// It looks for this many entries of a stream, which are in its arguments, in each group.
    DeletedEntries(usize),
    /// It looks for the entries that it trims in each group.
    TrimmedEntries(&'r Trim, References),
    /// All entries of its stream may become new for a group.
    OpenedStream,
    /// It computes a collection from others, or from this many elements in its arguments.
    Stored {
        elements_count: usize,
    },
}

impl Cost<'_, '_> {
    #[inline(always)]
    pub(crate) const fn of_condition(when: &SetCondition<'_>) -> Self {
        match when {
            SetCondition::DigestEqual(_) | SetCondition::DigestNotEqual(_) => {
                Self::Bytes(DIGEST_BYTES)
            }
            SetCondition::Always
            | SetCondition::Absent
            | SetCondition::Present
            | SetCondition::Equal(_)
            | SetCondition::NotEqual(_) => Self::Short,
        }
    }

    #[inline(always)]
    pub(crate) const fn of_pop(count: Option<u64>) -> Self {
        match count {
            None => Self::PoppedElement,
            Some(count) => Self::Popped(count),
        }
    }
}

/// The work of a read, in addition to the length of its request and of its reply.
#[derive(Clone, Copy)]
pub(crate) enum ReadCost {
    Short,
    /// It examines every byte of its strings.
    Scanned,
    /// It compares every byte of a string with every byte of another.
    Compared,
    /// It merges HyperLogLogs.
    Registers,
    /// It encodes a whole value of any type.
    Dumped,
    /// It examines about as many elements of collections as it returns.
    Elements,
    /// It looks up this many elements by their names.
    Named(usize),
    /// It may examine many more elements than it returns.
    Searched,
}

impl Write<'_> {
    /// Estimated cost, at most 64 MiB. It assumes the worst case: values may change until the write is applied.
    #[must_use]
    pub fn work_bytes(&self) -> usize {
        let bytes = match self.describe().cost {
            Cost::Bytes(bytes) => bytes,
            Cost::Fields(ops) => written_length(ops),
            Cost::AddedRegisters { .. } => REGISTERS_WORK_BYTES,
            Cost::MergedRegisters { sources_count } => (sources_count + 2) * REGISTERS_WORK_BYTES,
            Cost::Restored(payload) => restored_length(payload).saturating_mul(LOOP_FACTOR),
            Cost::Short
            | Cost::LongNumber
            | Cost::Image(_)
            | Cost::WholeValue
            | Cost::Arguments(_)
            | Cost::Named { .. }
            | Cost::PoppedElement
            | Cost::Popped(_)
            | Cost::Part(_)
            | Cost::RemovedRange(_)
            | Cost::IdleOrUndelivered { .. }
            | Cost::Undelivered { .. }
            | Cost::DeletedEntries(_)
            | Cost::TrimmedEntries(..)
            | Cost::OpenedStream
            | Cost::Stored { .. } => 0,
        };
        bytes.min(SOURCES_BYTES_MAX)
    }

    /// Returns true if the write adds floating-point numbers of any length. [`Self::work_bytes`] does not count that.
    #[must_use]
    #[inline]
    pub fn adds_long_numbers(&self) -> bool {
        matches!(self.describe().cost, Cost::LongNumber)
    }

    /// Returns true if the reply may have a long string or elements that the next write can return again.
    #[must_use]
    #[inline]
    pub fn may_return_kept_data(&self) -> bool {
        let WriteDescription { value, cost, .. } = self.describe();
        match cost {
            Cost::LongNumber | Cost::PoppedElement | Cost::Popped(_) => false,
            Cost::Named { is_read, .. } => is_read,
            _ => value == ValueUse::Returned || matches!(cost.extent(), Extent::Returned(_)),
        }
    }

    /// Returns true if the write may create a collection that is much larger than its request.
    #[must_use]
    #[inline]
    pub fn creates_collection(&self) -> bool {
        matches!(self.describe().cost, Cost::WholeValue | Cost::Restored(_) | Cost::Stored { .. })
    }
}

/// Estimated cost of a write to collections, from their current size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WriteCost {
    /// As [`Write::work_bytes`].
    pub work_bytes: usize,
    /// Size of the elements in the reply.
    pub reply_bytes: usize,
}

impl Write<'_> {
    /// Returns true if [`Store::write_cost`] is not always 0.
    #[must_use]
    pub fn depends_on_size(&self) -> bool {
        !matches!(self.extent(), Extent::Nothing)
    }

    /// Returns true if the write needs an estimate before it is executed at once. A pop of one element does not: like
    /// `GETDEL`, it removes what it copies.
    #[must_use]
    pub fn needs_estimate(&self) -> bool {
        let cost = self.describe().cost;
        !matches!(cost, Cost::PoppedElement) && !matches!(cost.extent(), Extent::Nothing)
    }

    /// Returns false if [`Overlay::is_long`] does so for any state.
    #[must_use]
    pub fn may_be_long(&self) -> bool {
        self.depends_on_size()
            || self.has_many_arguments()
            || matches!(self.describe().cost, Cost::Restored(_))
    }

    /// Returns true if the write takes long because of the number of its elements.
    #[must_use]
    #[inline]
    pub fn has_many_arguments(&self) -> bool {
        self.arguments_count() >= LONG_ARGUMENTS_COUNT_MIN
    }

    /// Number of the elements that the arguments name.
    #[must_use]
    #[inline]
    pub fn arguments_count(&self) -> usize {
        match self.describe().cost {
            Cost::Arguments(count)
            | Cost::Named { count, .. }
            | Cost::DeletedEntries(count)
            | Cost::AddedRegisters { elements_count: count }
            | Cost::Stored { elements_count: count } => count,
            Cost::Short
            | Cost::Bytes(_)
            | Cost::LongNumber
            | Cost::Fields(_)
            | Cost::MergedRegisters { .. }
            | Cost::Restored(_)
            | Cost::Image(_)
            | Cost::WholeValue
            | Cost::PoppedElement
            | Cost::Popped(_)
            | Cost::Part(_)
            | Cost::RemovedRange(_)
            | Cost::IdleOrUndelivered { .. }
            | Cost::Undelivered { .. }
            | Cost::TrimmedEntries(..)
            | Cost::OpenedStream => 0,
        }
    }

    #[inline(always)]
    fn extent(&self) -> Extent {
        self.describe().cost.extent()
    }
}

/// Estimated cost of a step of the log.
#[derive(Default)]
pub(crate) struct LoggedCost {
    pub(crate) work_bytes: usize,
    /// Upper bound of the size of the collection that it puts under a key, or opens to a group.
    pub(crate) created_bytes: usize,
}

impl Reader<'_> {
    /// Size of the parts of the collections that a write may process.
    fn processed_bytes(&self, write: &Write<'_>) -> usize {
        let cost = write.describe().cost;
        if matches!(cost.extent(), Extent::Nothing) {
            return 0;
        }
        let items = keys_of_write(write).filter_map(|key| self.find(key));
        items
            .map(|item| cost.extent_in(item, self.seed).bytes_in(item))
            .fold(0, usize::saturating_add)
    }

    /// As [`Self::processed_bytes`], if nothing changes the keys before the write.
    fn immediately_processed_bytes(&self, write: &Write<'_>) -> usize {
        let bytes = self.processed_bytes(write);
        if bytes < INSPECTED_BYTES_MIN {
            return bytes;
        }
        self.currently_written_bytes(write).map_or(bytes, |current| current.min(bytes))
    }

    /// The cost of a write that is executed on exactly this state.
    pub(super) fn immediate_work_bytes(&self, write: &Write<'_>) -> usize {
        self.cost_with(write, self.immediately_processed_bytes(write)).work_bytes
    }

    /// The cost of a write if any of its collections may also have `new_bytes` more.
    pub(super) fn logged_cost(&self, write: &Write<'_>, new_bytes: usize) -> LoggedCost {
        let bytes = self.processed_bytes(write).saturating_add(write.extent().bytes_of(new_bytes));
        self.cost_with(write, bytes)
    }

    /// The cost of a write that processes this many bytes of collections.
    fn cost_with(&self, write: &Write<'_>, bytes: usize) -> LoggedCost {
        let first_item = || self.find(keys_of_write(write).next()?);
        let (created_bytes, other_work_bytes) = match write.describe().cost {
            Cost::WholeValue => (first_item().and_then(Item::tree).map_or(0, Tree::bytes), 0),
            Cost::OpenedStream => (first_item().map_or(0, Item::bytes), 0),
            Cost::Restored(payload) => (restored_length(payload), write.work_bytes()),
            Cost::Image(length) => (length, length * COLLECTION_FACTOR),
            Cost::Stored { .. } => (bytes, 0),
            Cost::Short
            | Cost::Bytes(_)
            | Cost::LongNumber
            | Cost::Fields(_)
            | Cost::AddedRegisters { .. }
            | Cost::MergedRegisters { .. }
            | Cost::Arguments(_)
            | Cost::Named { .. }
            | Cost::PoppedElement
            | Cost::Popped(_)
            | Cost::Part(_)
            | Cost::RemovedRange(_)
            | Cost::DeletedEntries(_)
            | Cost::TrimmedEntries(..)
            | Cost::IdleOrUndelivered { .. }
            | Cost::Undelivered { .. } => (0, 0),
        };
        let arguments_count = if write.has_many_arguments() { write.arguments_count() } else { 0 };
        let work_bytes = (bytes.min(SOURCES_BYTES_MAX) * COLLECTION_FACTOR)
            + other_work_bytes
            + arguments_count * ARGUMENT_WORK_BYTES;
        LoggedCost { work_bytes, created_bytes: created_bytes.min(SOURCES_BYTES_MAX) }
    }
}

impl Overlay {
    /// Returns true if the next write must not run on the event loop. Replicas rehearse it.
    #[must_use]
    pub fn is_long(&self, store: &Store, write: &Write<'_>) -> bool {
        self.reader(store).immediate_work_bytes(write) >= LONG_WORK_BYTES
    }

    /// Estimated cost of reading the strings of a write whose keys are [prepared](Self::prepare).
    #[must_use]
    pub fn read_work_bytes(&self, write: &Write<'_>) -> usize {
        let WriteDescription { value, cost, .. } = write.describe();
        let lengths = keys_of_write(write).map(|key| self.copied_bytes_of(key));
        match (cost, value) {
            (Cost::AddedRegisters { .. }, _) => lengths.map(hyperloglog_add_work_bytes).sum(),
            (Cost::MergedRegisters { .. }, _) => write.work_bytes(),
            _ if self.is_shorter_than(SMALL_OVERLAY_BYTES) => 0,
            (_, ValueUse::Edited) => keys_of_write(write)
                .map(|key| crate::EXPANSION_COST * self.compressed_length_of(key))
                .sum(),
            (_, ValueUse::Unread | ValueUse::Element(_)) => 0,
            (_, ValueUse::Ignored | ValueUse::Examined | ValueUse::Returned | ValueUse::Copied) => {
                lengths.sum()
            }
        }
    }
}

/// The bytes of a string that a read examines.
fn scanned_bytes(read: &Read<'_>, item: &Item) -> usize {
    match *read {
        _ if item.is_compressed() || item.value_len() < INSPECTED_BYTES_MIN => item.value_len(),
        Read::CountBits { range, .. } => range.bytes_in(item.view()).len(),
        Read::FindBit { bit, range, .. } => searched_bytes(item.view(), bit, range),
        _ => item.value_len(),
    }
}

impl Store {
    /// Estimated cost of a write to collections of this store. It is 0 for other writes. It allows for earlier writes
    /// that change where a search ends.
    #[must_use]
    pub fn write_cost(&self, write: &Write<'_>) -> WriteCost {
        let bytes = self.reader(Tables::Store(self), self.stamp).processed_bytes(write);
        WriteCost {
            work_bytes: bytes.saturating_mul(COLLECTION_FACTOR).min(SOURCES_BYTES_MAX),
            reply_bytes: if matches!(write.extent(), Extent::Returned(_)) { bytes } else { 0 },
        }
    }

    /// As the work in [`Self::write_cost`], for a write that is executed before any other one. It is lower if a search
    /// ends early, or if the write needs few elements of a large collection.
    #[must_use]
    pub fn immediate_work_bytes(&self, write: &Write<'_>) -> usize {
        let bytes = self.reader(Tables::Store(self), self.stamp).immediately_processed_bytes(write);
        bytes.saturating_mul(COLLECTION_FACTOR).min(SOURCES_BYTES_MAX)
    }

    /// Estimated cost of a step, after earlier steps of its entry have created collections of `new_bytes`.
    pub(crate) fn logged_cost(
        &self,
        slot: Slot,
        write: &Write<'_>,
        new_bytes: usize,
    ) -> LoggedCost {
        let is_own = |key| self.range.contains(Slot::for_key(key));
        let (tables, write) = match &write.derivation() {
            Ok(None) => (Tables::Slot(self.slot_table(slot)), Cow::Borrowed(write)),
            Ok(Some(derivation)) if keys_of_write(derivation).all(is_own) => {
                (Tables::Store(self), Cow::Owned(derivation.clone()))
            }
            Ok(Some(_)) | Err(_) => return LoggedCost::default(),
        };
        self.reader(tables, self.stamp).logged_cost(&write, new_bytes)
    }

    /// As [`Write::work_bytes`], for a write that is executed at once, at this time.
    #[must_use]
    pub fn string_work_bytes(&self, write: &Write<'_>, now: UnixMillis) -> usize {
        let WriteDescription { value, cost, .. } = write.describe();
        let growth_to = |end: usize| {
            let reader = self.reader(Tables::Store(self), now.max(self.stamp));
            let item = keys_of_write(write).next().and_then(|key| reader.find(key));
            end.saturating_sub(item.map_or(0, Item::value_len))
        };
        match (cost, value) {
            (Cost::Bytes(end), ValueUse::Edited) => growth_to(end),
            (Cost::Fields(ops), _) => growth_to(written_length(ops)),
            (Cost::Bytes(_) | Cost::MergedRegisters { .. }, _) => self.values_bytes(write),
            (Cost::Restored(payload), _) => inspected_length(payload).saturating_mul(LOOP_FACTOR),
            _ => write.work_bytes(),
        }
    }

    /// Length of the current values of the keys of a write, without the nodes of large collections.
    #[must_use]
    pub fn values_bytes(&self, write: &Write<'_>) -> usize {
        keys_of_write(write).filter_map(|key| self.item_of(key)).map(Item::value_len).sum()
    }

    pub(crate) fn item_of(&self, key: &[u8]) -> Option<&Item> {
        self.slot_table(Slot::for_key(key)).find(KeyHash::new(key, self.seed), key)
    }

    /// Estimated cost of a read with the current values, at most 64 MiB.
    #[must_use]
    pub fn read_work_bytes(&self, read: &Read<'_>) -> usize {
        let length = |key: &[u8]| self.item_of(key).map_or(0, Item::value_len);
        let items = || keys_of_read(read).filter_map(|key| self.item_of(key));
        let searched = |item: &Item| item.bytes().saturating_mul(COLLECTION_FACTOR);
        let bytes = match read.describe().cost {
            ReadCost::Short | ReadCost::Elements | ReadCost::Named(_) => 0,
            ReadCost::Scanned => items().map(|item| scanned_bytes(read, item)).sum(),
            ReadCost::Compared => keys_of_read(read)
                .map(|key| length(key) + 1)
                .fold(LOOP_FACTOR, usize::saturating_mul),
            ReadCost::Registers => (keys_of_read(read).count() + 1) * REGISTERS_WORK_BYTES,
            ReadCost::Dumped => items().filter(|it| it.kind().is_collection()).map(searched).sum(),
            ReadCost::Searched => {
                let all = items().map(Item::bytes).fold(0, usize::saturating_add);
                let current =
                    || self.reader(Tables::Store(self), self.stamp).currently_read_bytes(read);
                let current = (all >= INSPECTED_READ_BYTES_MIN).then(current).flatten();
                current.map_or(all, |bytes| bytes.min(all)).saturating_mul(COLLECTION_FACTOR)
            }
        };
        // The reply to other reads has the whole value, or needs none.
        let is_partial =
            || matches!(read, Read::GetRange { .. } | Read::GetBit { .. } | Read::GetFields { .. });
        if self.usage().saved_bytes != 0 && (bytes > 0 || is_partial()) {
            let expanded: usize =
                items().filter(|it| it.is_compressed()).map(Item::value_len).sum();
            return bytes.saturating_add(crate::EXPANSION_COST * expanded).min(SOURCES_BYTES_MAX);
        }
        bytes.min(SOURCES_BYTES_MAX)
    }
}
