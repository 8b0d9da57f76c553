//! Cost estimates for operations that may take long although their request and their reply are short. Callers
//! use them to limit the work between two heartbeats. The unit is the time to write one byte of new memory.

use scatterhoard_ring::Slot;

use crate::bitfield::written_length;
use crate::bitmap::SOURCES_BYTES_MAX;
use crate::collection::cost::Extent;
use crate::dump::restored_length;
use crate::hyperloglog::REGISTERS_WORK_BYTES;
use crate::item::Item;
use crate::key_hash::KeyHash;
use crate::{
    CollectionWrite, ListWrite, MultiKeyRead, Read, SetCondition, SetWrite, SortedSetWrite, Store,
    Write,
};

/// Cost of a decompressed byte, and of a cell in the table of `LCS`.
const LOOP_FACTOR: usize = 4;
/// Cost of a byte of a collection whose elements are searched, combined or removed one by one.
const COLLECTION_FACTOR: usize = 8;
/// Cost of the digest of a large value.
const DIGEST_BYTES: usize = 16 << 20;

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

    fn extent(&self) -> Extent {
        match self {
            Self::Collection { op, .. } => op.extent(),
            Self::MultiKey(op) => op.extent(),
            _ => Extent::Nothing,
        }
    }
}

impl Store {
    /// Estimated cost of a write to collections of this store. It is 0 for other writes.
    #[must_use]
    pub fn write_cost(&self, write: &Write<'_>) -> WriteCost {
        let extent = write.extent();
        let bytes = match write {
            Write::Collection { key, .. } => {
                self.item_of(key).map_or(0, |item| extent.bytes_in(item))
            }
            Write::MultiKey(op) => {
                let items = op.all_keys().filter_map(|key| self.item_of(key));
                items
                    .map(|item| op.extent_in(item, self.seed).bytes_in(item))
                    .fold(0, usize::saturating_add)
            }
            _ => 0,
        };
        WriteCost {
            work_bytes: bytes.saturating_mul(COLLECTION_FACTOR).min(SOURCES_BYTES_MAX),
            reply_bytes: if matches!(extent, Extent::Returned(_)) { bytes } else { 0 },
        }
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
