//! Properties of operations on collections for their callers: need for memory, changes, and estimated costs.

use super::Collection;
use super::op::{
    CollectionRead, CollectionWrite, HashRead, HashWrite, ListRead, ListWrite, MultiKeyWrite,
    SetRead, SetWrite, SortedSetRead, SortedSetWrite,
};
use super::replies::ELEMENT_BYTES;
use super::stream::op::{GroupCursor, GroupWrite, StreamRead, StreamWrite};
use crate::item::{Item, ValueKind};
use crate::{GeoRead, Reply};

/// The part of a collection that a write may process, in addition to its arguments.
#[derive(Clone, Copy)]
pub(crate) enum Extent {
    Nothing,
    /// It returns at most this many elements.
    Returned(u64),
    /// It may search or remove all elements.
    Everything,
}

impl Extent {
    /// Upper bound of the bytes of this part of an item.
    pub(crate) fn bytes_in(self, item: &Item) -> usize {
        match (self, item.tree()) {
            (Self::Nothing, _) => 0,
            (Self::Returned(count), Some(tree)) => {
                let count = usize::try_from(count).unwrap_or(usize::MAX);
                count.saturating_mul(tree.record_bytes_max() + ELEMENT_BYTES).min(item.bytes())
            }
            (Self::Returned(_) | Self::Everything, _) => item.bytes(),
        }
    }
}

impl CollectionWrite<'_> {
    /// Returns true if the write is rejected when memory is full, as in Redis.
    #[must_use]
    pub const fn may_grow(&self) -> bool {
        match self {
            Self::Hash { op } => !matches!(
                op,
                HashWrite::Delete { .. }
                    | HashWrite::Expire { .. }
                    | HashWrite::GetExpire { .. }
                    | HashWrite::GetDelete { .. }
            ),
            Self::List { op } => matches!(
                op,
                ListWrite::Push { .. } | ListWrite::Set { .. } | ListWrite::Insert { .. }
            ),
            Self::Set { op } => matches!(op, SetWrite::Add { .. }),
            Self::SortedSet { op } => {
                matches!(op, SortedSetWrite::Add { .. } | SortedSetWrite::Increment { .. })
            }
            Self::Stream { op } => matches!(
                op,
                StreamWrite::Add { .. }
                    | StreamWrite::SetId { .. }
                    | StreamWrite::Group {
                        op: GroupWrite::Create { .. } | GroupWrite::CreateConsumer { .. },
                        ..
                    }
            ),
        }
    }

    /// Returns false if this reply, which is not an error, shows that the write has changed nothing.
    #[must_use]
    pub fn may_have_changed(&self, reply: &Reply<'_>) -> bool {
        match (self, reply) {
            // These may create or remove a consumer without entries.
            (
                Self::Stream {
                    op:
                        StreamWrite::Group {
                            op:
                                GroupWrite::Read { .. }
                                | GroupWrite::Claim { .. }
                                | GroupWrite::DeleteConsumer { .. },
                            ..
                        },
                },
                _,
            ) => true,
            (_, Reply::Nil | Reply::NilArray) | (Self::List { .. }, Reply::Int(-1)) => false,
            (_, Reply::Tuple(items) | Reply::Set(items) | Reply::Pairs(items))
                if items.is_empty() =>
            {
                false
            }
            (Self::Hash { op: HashWrite::Set { .. } | HashWrite::Add { .. } }, _)
            | (Self::SortedSet { op: SortedSetWrite::Add { .. } }, _) => true,
            (
                Self::Hash { .. }
                | Self::List { .. }
                | Self::Set { .. }
                | Self::SortedSet { .. }
                | Self::Stream { .. },
                Reply::Int(0),
            ) => false,
            _ => true,
        }
    }

    pub(crate) fn extent(&self) -> Extent {
        match self {
            Self::Hash {
                op: HashWrite::GetExpire { fields, .. } | HashWrite::GetDelete { fields },
            }
            | Self::Hash { op: HashWrite::Expire { fields, .. } } => {
                Extent::Returned(fields.len() as u64)
            }
            Self::List { op: ListWrite::Pop { count, .. } }
            | Self::Set { op: SetWrite::Pop { count, .. } }
            | Self::SortedSet { op: SortedSetWrite::Pop { count, .. } } => {
                Extent::Returned(count.unwrap_or(1))
            }
            Self::List { op: ListWrite::Insert { .. } | ListWrite::Remove { .. } }
            | Self::SortedSet { op: SortedSetWrite::RemoveRange { .. } } => Extent::Everything,
            Self::Stream { op: StreamWrite::Group { op, .. } } => op.extent(),
            Self::Hash { .. }
            | Self::List { .. }
            | Self::Set { .. }
            | Self::SortedSet { .. }
            | Self::Stream { .. } => Extent::Nothing,
        }
    }
}

impl GroupWrite<'_> {
    fn extent(&self) -> Extent {
        match self {
            Self::Read { delivery, .. } => Extent::Returned(delivery.count),
            Self::Claim { ids, .. } => Extent::Returned(ids.len() as u64),
            Self::AutoClaim { count, .. } => Extent::Returned(*count),
            Self::DeleteConsumer { .. } => Extent::Everything,
            Self::Create { .. }
            | Self::SetId { .. }
            | Self::Destroy
            | Self::CreateConsumer { .. }
            | Self::Acknowledge { .. } => Extent::Nothing,
        }
    }
}

impl MultiKeyWrite<'_> {
    /// As [`CollectionWrite::may_grow`].
    #[must_use]
    pub const fn may_grow(&self) -> bool {
        matches!(self, Self::MoveElement { .. } | Self::Store { .. })
    }

    /// The extent in each of its keys.
    pub(crate) fn extent(&self) -> Extent {
        match self {
            Self::MoveElement { .. } => Extent::Returned(1),
            Self::MoveMember { .. } => Extent::Nothing,
            Self::PopFirstList { count, .. } | Self::PopFirstSortedSet { count, .. } => {
                Extent::Returned(count.unwrap_or(1))
            }
            Self::Store { .. } => Extent::Everything,
            Self::ReadGroups { delivery, .. } => Extent::Returned(delivery.count),
        }
    }

    /// The extent in one of its keys. It is smaller than [`Self::extent`] if a group has read most of a stream.
    pub(crate) fn extent_in(&self, item: &Item, seed: u64) -> Extent {
        /// For a lower count, the search would cost more than it saves.
        const SEARCH_COUNT_MIN: u64 = 100;
        match self {
            Self::ReadGroups { cursors, group, delivery, .. }
                if delivery.count >= SEARCH_COUNT_MIN
                    && item.kind() == ValueKind::Stream
                    && matches!(cursors[..], [GroupCursor::Undelivered]) =>
            {
                let count = Collection::new(item, seed).count_undelivered(group).unwrap_or(0);
                Extent::Returned(delivery.count.min(count as u64))
            }
            _ => self.extent(),
        }
    }
}

impl CollectionRead<'_> {
    /// Returns true if the read may examine many more elements than it returns.
    pub(crate) fn may_search(&self) -> bool {
        match self {
            Self::List(op) => matches!(op, ListRead::Position { .. }),
            Self::Hash(HashRead::Scan(scan)) | Self::Set(SetRead::Scan(scan)) => {
                scan.pattern.is_some()
            }
            Self::SortedSet(SortedSetRead::Scan(scan)) => scan.pattern.is_some(),
            Self::Stream(StreamRead::Pending { range: Some(range), .. }) => range.idle_ms_min > 0,
            Self::SortedSet(SortedSetRead::Geo(op)) => matches!(op, GeoRead::Search { .. }),
            Self::Hash(_) | Self::Set(_) | Self::SortedSet(_) | Self::Stream(_) => false,
        }
    }
}
