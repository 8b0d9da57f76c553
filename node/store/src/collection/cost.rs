//! Estimates of the part of a collection that a write processes. See also [`super::current_cost`].

use super::Collection;
use super::replies::ELEMENT_BYTES;
use crate::End;
use crate::offload::work::Cost;
use crate::table::item::{Item, ValueKind};

/// To compare an element of a list is about this many times faster than to remove it.
pub(crate) const SEARCH_SPEEDUP: usize = 8;

/// The part of a collection that a write may process, in addition to its arguments.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    Nothing,
    /// It returns at most this many elements.
    Returned(u64),
    /// It may compare all elements, and changes few.
    Searched,
    /// It removes at most this many elements one by one.
    Removed(u64),
    /// It may search or remove all elements.
    Everything,
}

impl Extent {
    /// Upper bound of the bytes of this part of an item.
    pub(crate) fn bytes_in(self, item: &Item) -> usize {
        // Short elements cost more than their bytes.
        let count = || match item.kind() {
            ValueKind::IntegerSet => Collection::new(item, 0).entries_count(),
            _ => item.tree().map_or(0, |it| it.count()),
        };
        let all = || item.plain_bytes().max(count() * ELEMENT_BYTES);
        match (self, item.tree()) {
            (Self::Nothing, _) => 0,
            (Self::Returned(count) | Self::Removed(count), Some(tree)) => {
                let count = usize::try_from(count).unwrap_or(usize::MAX);
                count.saturating_mul(tree.record_bytes_max() + ELEMENT_BYTES).min(all())
            }
            (Self::Returned(_) | Self::Removed(_) | Self::Everything, _) => all(),
            (Self::Searched, _) => all() / SEARCH_SPEEDUP,
        }
    }

    /// An estimate of this part of a collection of which only the size is known.
    pub(crate) fn bytes_of(self, bytes: usize) -> usize {
        match self {
            Self::Nothing => 0,
            Self::Returned(count) | Self::Removed(count) => {
                count.saturating_mul(2 * ELEMENT_BYTES as u64).min(bytes as u64) as usize
            }
            Self::Searched => bytes / SEARCH_SPEEDUP,
            Self::Everything => bytes,
        }
    }
}

impl Cost<'_, '_> {
    /// The extent in each key of the write.
    #[inline(always)]
    pub(crate) const fn extent(self) -> Extent {
        match self {
            Self::Part(extent) => extent,
            Self::Named { count, .. } => Extent::Returned(count as u64),
            Self::PoppedElement => Extent::Returned(1),
            Self::Popped(count)
            | Self::Undelivered { count, .. }
            | Self::IdleOrUndelivered { count, .. } => Extent::Returned(count),
            Self::RemovedRange(_)
            | Self::DeletedEntries(_)
            | Self::TrimmedEntries(..)
            | Self::Stored { .. } => Extent::Everything,
            Self::Short
            | Self::Bytes(_)
            | Self::LongNumber
            | Self::Fields(_)
            | Self::AddedRegisters { .. }
            | Self::MergedRegisters { .. }
            | Self::Restored(_)
            | Self::Image(_)
            | Self::WholeValue
            | Self::Arguments(_)
            | Self::OpenedStream => Extent::Nothing,
        }
    }

    /// The extent in this item. It is smaller than [`Self::extent`] if a range has few members, if a group has read
    /// most of a stream, or if few entries are removed.
    pub(crate) fn extent_in(self, item: &Item, seed: u64) -> Extent {
        /// For a lower count, the search would cost more than it saves.
        const SEARCH_COUNT_MIN: u64 = 100;
        match (self, item.kind()) {
            (Self::RemovedRange(bounds), ValueKind::SortedSet) if item.tree().is_some() => {
                let range = Collection::new(item, seed).ranking().search(*bounds, End::Front);
                Extent::Removed(range.len() as u64)
            }
            (Self::Undelivered { group, count }, ValueKind::Stream)
                if count >= SEARCH_COUNT_MIN =>
            {
                let undelivered = Collection::new(item, seed).count_undelivered(group).unwrap_or(0);
                Extent::Returned(count.min(undelivered as u64))
            }
            (Self::IdleOrUndelivered { group, count }, ValueKind::Stream) => Extent::Returned(
                Collection::new(item, seed).count_claiming_work(group, count) as u64,
            ),
            (Self::DeletedEntries(count), ValueKind::Stream) => {
                Extent::Removed(Collection::new(item, seed).count_deletion_work(count) as u64)
            }
            (Self::TrimmedEntries(trim, references), ValueKind::Stream) => {
                Extent::Removed(Collection::new(item, seed).count_trim_work(trim, references) as u64)
            }
            _ => self.extent(),
        }
    }
}
