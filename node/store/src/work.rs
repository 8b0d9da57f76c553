//! Cost estimates for operations that may take long although their request and their reply are short. Callers
//! use them to limit the work between two heartbeats. The unit is the time to write one byte of new memory.

use std::borrow::Cow;

use scatterhoard_ring::Slot;

use crate::collection::cost::Extent;
use crate::collection::tree::Tree;
use crate::dump::restored_length;
use crate::item::Item;
use crate::key_hash::KeyHash;
use crate::reader::{Reader, Tables};
use crate::types::bitmap::SOURCES_BYTES_MAX;
use crate::types::bitmap::bitfield::written_length;
use crate::types::hyperloglog::REGISTERS_WORK_BYTES;
use crate::{
    CollectionWrite, Derivation, GroupWrite, ListWrite, MultiKeyRead, MultiKeyWrite, Overlay, Read,
    SetCondition, SetWrite, SortedSetWrite, Store, StreamWrite, Write, keys_of_write,
};

/// Cost of a decompressed byte, and of a cell in the table of `LCS`.
const LOOP_FACTOR: usize = 4;
/// Cost of a byte of a collection whose elements are searched, combined or removed one by one.
const COLLECTION_FACTOR: usize = 8;
/// Cost of the digest of a large value.
const DIGEST_BYTES: usize = 16 << 20;
/// Writes of this cost take a few milliseconds. Longer ones do not run on the event loop.
pub(crate) const LONG_WORK_BYTES: usize = 4 << 20;
/// A write with fewer elements in its arguments is limited by the size of an entry.
const LONG_ARGUMENTS_COUNT_MIN: usize = 16_384;
/// Cost of an element in the arguments.
const ARGUMENT_WORK_BYTES: usize = 1024;

impl Write<'_> {
    /// Estimated cost, at most 64 MiB. It assumes the worst case: values may change until the write is applied.
    #[must_use]
    pub fn work_bytes(&self) -> usize {
        use SetCondition::{DigestEqual, DigestNotEqual};
        let bytes = match self {
            Self::SetBit { offset, .. } => (offset / 8) as usize,
            Self::SetRange { offset, .. } => *offset as usize,
            Self::UpdateFields { ops, .. } => written_length(ops),
            Self::CombineBits { .. } => SOURCES_BYTES_MAX,
            Self::AddToHyperLogLog { .. } => REGISTERS_WORK_BYTES,
            Self::MergeHyperLogLogs { sources, .. } => (sources.len() + 2) * REGISTERS_WORK_BYTES,
            Self::Restore { payload, .. } => restored_length(payload).saturating_mul(LOOP_FACTOR),
            Self::Set { when: DigestEqual(_) | DigestNotEqual(_), .. }
            | Self::DeleteIf { when: DigestEqual(_) | DigestNotEqual(_), .. } => DIGEST_BYTES,
            _ => 0,
        };
        bytes.min(SOURCES_BYTES_MAX)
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
        let pops_one = matches!(
            self,
            Self::Collection {
                op: CollectionWrite::List { op: ListWrite::Pop { count: None, .. } }
                    | CollectionWrite::Set { op: SetWrite::Pop { count: None, .. } }
                    | CollectionWrite::SortedSet { op: SortedSetWrite::Pop { count: None, .. } },
                ..
            }
        );
        !pops_one && self.depends_on_size()
    }

    /// Returns false if [`Overlay::is_long`] does so for any state.
    #[must_use]
    pub fn may_be_long(&self) -> bool {
        self.depends_on_size() || self.has_many_arguments() || matches!(self, Self::Restore { .. })
    }

    /// Returns true if the write takes long because of the number of its elements.
    #[must_use]
    #[inline]
    pub fn has_many_arguments(&self) -> bool {
        self.arguments_count() >= LONG_ARGUMENTS_COUNT_MIN
    }

    #[inline]
    fn arguments_count(&self) -> usize {
        match self {
            Self::Collection { op, .. } => op.arguments_count(),
            Self::MultiKey(MultiKeyWrite::Store { source, .. })
                if let Derivation::Sorted { elements } = &**source =>
            {
                elements.len()
            }
            Self::AddToFilter { items, .. } => items.len(),
            Self::AddToHyperLogLog { elements, .. } => elements.len(),
            _ => 0,
        }
    }

    fn extent(&self) -> Extent {
        match self {
            Self::Collection { op, .. } => op.extent(),
            Self::MultiKey(op) => op.extent(),
            _ => Extent::Nothing,
        }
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
        match write {
            _ if !write.depends_on_size() => 0,
            Write::Collection { key, op } => {
                self.find(key).map_or(0, |item| op.extent_in(item, self.seed).bytes_in(item))
            }
            Write::MultiKey(op) => {
                let items = op.all_keys().filter_map(|key| self.find(key));
                items
                    .map(|item| op.extent_in(item, self.seed).bytes_in(item))
                    .fold(0, usize::saturating_add)
            }
            _ => 0,
        }
    }

    /// The cost of a write if any of its collections may also have `new_bytes` more.
    fn logged_cost(&self, write: &Write<'_>, new_bytes: usize) -> LoggedCost {
        let bytes = self.processed_bytes(write).saturating_add(write.extent().bytes_of(new_bytes));
        let (created_bytes, other_work_bytes) = match write {
            Write::Rename { from, .. } | Write::Copy { from, .. } => {
                (self.find(from).and_then(Item::tree).map_or(0, Tree::bytes), 0)
            }
            // All entries may become new for the group.
            Write::Collection {
                key,
                op:
                    CollectionWrite::Stream {
                        op:
                            StreamWrite::Group {
                                op: GroupWrite::Create { .. } | GroupWrite::SetId { .. },
                                ..
                            },
                    },
            } => (self.find(key).map_or(0, Item::bytes), 0),
            Write::Restore { payload, .. } => (restored_length(payload), write.work_bytes()),
            Write::Replace { image, .. } => (image.len(), image.len() * COLLECTION_FACTOR),
            Write::MultiKey(MultiKeyWrite::Store { .. }) => (bytes, 0),
            _ => (0, 0),
        };
        let arguments_count = if write.has_many_arguments() { write.arguments_count() } else { 0 };
        let work_bytes = (bytes.min(SOURCES_BYTES_MAX) * COLLECTION_FACTOR)
            + other_work_bytes
            + arguments_count * ARGUMENT_WORK_BYTES;
        LoggedCost { work_bytes, created_bytes: created_bytes.min(SOURCES_BYTES_MAX) }
    }
}

impl Overlay {
    /// Returns true if a write must not run on the event loop. Replicas rehearse it.
    #[must_use]
    pub fn is_long(&self, store: &Store, write: &Write<'_>) -> bool {
        self.reader(store).logged_cost(write, 0).work_bytes >= LONG_WORK_BYTES
    }
}

impl Store {
    /// Estimated cost of a write to collections of this store. It is 0 for other writes.
    #[must_use]
    pub fn write_cost(&self, write: &Write<'_>) -> WriteCost {
        let bytes = self.reader(Tables::Store(self), self.stamp).processed_bytes(write);
        WriteCost {
            work_bytes: bytes.saturating_mul(COLLECTION_FACTOR).min(SOURCES_BYTES_MAX),
            reply_bytes: if matches!(write.extent(), Extent::Returned(_)) { bytes } else { 0 },
        }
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

    fn item_of(&self, key: &[u8]) -> Option<&Item> {
        self.slot_table(Slot::for_key(key)).find(KeyHash::new(key, self.seed), key)
    }

    /// Estimated cost of a read with the current values, at most 64 MiB.
    #[must_use]
    pub fn read_work_bytes(&self, read: &Read<'_>) -> usize {
        let length = |key: &[u8]| self.item_of(key).map_or(0, Item::value_len);
        let searched = |key: &&[u8]| {
            self.item_of(key).map_or(0, Item::bytes).saturating_mul(COLLECTION_FACTOR)
        };
        let bytes = match read {
            Read::CountBits { key, .. } | Read::FindBit { key, .. } | Read::Digest { key } => {
                length(key)
            }
            Read::Dump { key } if self.item_of(key).is_some_and(|it| it.kind().is_collection()) => {
                searched(key)
            }
            Read::Collection { key, op } if op.may_search() => searched(key),
            Read::MultiKey(MultiKeyRead::ReadStreams { .. }) => 0,
            Read::MultiKey(op) => op.keys().iter().map(searched).fold(0, usize::saturating_add),
            Read::CountDistinct { keys } => (keys.len() + 1) * REGISTERS_WORK_BYTES,
            Read::Lcs { keys, .. } => {
                keys.iter().map(|key| length(key) + 1).fold(LOOP_FACTOR, usize::saturating_mul)
            }
            _ => 0,
        };
        bytes.min(SOURCES_BYTES_MAX)
    }
}
