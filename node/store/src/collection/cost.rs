//! Properties of operations on collections for their callers: need for memory, changes, and estimated costs.

use super::op::{
    CollectionRead, CollectionWrite, HashRead, HashWrite, ListRead, ListWrite, MultiKeyWrite,
    SetRead, SetWrite, SortedSetRead, SortedSetWrite,
};
use super::replies::ELEMENT_BYTES;
use crate::Reply;
use crate::item::Item;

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
        }
    }

    /// Returns false if this reply, which is not an error, shows that the write has changed nothing.
    #[must_use]
    pub fn may_have_changed(&self, reply: &Reply<'_>) -> bool {
        match (self, reply) {
            (_, Reply::Nil | Reply::NilArray) | (Self::List { .. }, Reply::Int(-1)) => false,
            (_, Reply::Tuple(items) | Reply::Set(items) | Reply::Pairs(items))
                if items.is_empty() =>
            {
                false
            }
            (Self::Hash { op: HashWrite::Set { .. } | HashWrite::Add { .. } }, _)
            | (Self::SortedSet { op: SortedSetWrite::Add { .. } }, _) => true,
            (
                Self::Hash { .. } | Self::List { .. } | Self::Set { .. } | Self::SortedSet { .. },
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
            Self::Hash { .. } | Self::List { .. } | Self::Set { .. } | Self::SortedSet { .. } => {
                Extent::Nothing
            }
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
            Self::Hash(_) | Self::Set(_) | Self::SortedSet(_) => false,
        }
    }
}
