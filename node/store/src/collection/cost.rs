//! Properties of operations on collections for their callers: need for memory, changes, and estimated costs.

use super::Collection;
use super::replies::ELEMENT_BYTES;
use crate::item::{Item, ValueKind};
use crate::types::stream::op::{GroupCursor, GroupWrite, StreamRead, StreamWrite};
use crate::{
    Bounds, CollectionRead, CollectionWrite, End, GeoRead, HashRead, HashWrite, ListRead,
    ListWrite, MultiKeyWrite, Reply, SetRead, SetWrite, SortedSetRead, SortedSetWrite,
};

/// To compare an element of a list is about this many times faster than to remove it.
const SEARCH_SPEEDUP: usize = 8;

/// `LREM` with a higher count may remove so many elements that the search does not matter.
const SEARCHED_REMOVALS_MAX: u64 = 1000;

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
            Self::List { op: ListWrite::Insert { .. } } => Extent::Searched,
            Self::List { op: ListWrite::Remove { count, .. } }
                if (1..=SEARCHED_REMOVALS_MAX).contains(&count.unsigned_abs()) =>
            {
                Extent::Searched
            }
            Self::List { op: ListWrite::Remove { .. } }
            | Self::SortedSet { op: SortedSetWrite::RemoveRange { .. } } => Extent::Everything,
            Self::Stream { op: StreamWrite::Group { op, .. } } => op.extent(),
            Self::Hash { .. }
            | Self::List { .. }
            | Self::Set { .. }
            | Self::SortedSet { .. }
            | Self::Stream { .. } => Extent::Nothing,
        }
    }

    /// The extent in this item. It is smaller than [`Self::extent`] if a range has few members.
    pub(crate) fn extent_in(&self, item: &Item, seed: u64) -> Extent {
        match *self {
            Self::SortedSet { op: SortedSetWrite::RemoveRange { bounds } }
                if item.kind() == ValueKind::SortedSet && item.tree().is_some() =>
            {
                let range = Collection::new(item, seed).ranking().search(bounds, End::Front);
                Extent::Removed(range.len() as u64)
            }
            _ => self.extent(),
        }
    }

    /// Number of the elements in the arguments, if there may be many.
    pub(crate) fn arguments_count(&self) -> usize {
        match self {
            Self::Hash {
                op:
                    HashWrite::Set { pairs }
                    | HashWrite::SetMany { pairs }
                    | HashWrite::SetWithExpiry { pairs, .. },
            } => pairs.len(),
            Self::Hash {
                op:
                    HashWrite::Delete { fields: elements }
                    | HashWrite::Expire { fields: elements, .. }
                    | HashWrite::GetExpire { fields: elements, .. }
                    | HashWrite::GetDelete { fields: elements },
            }
            | Self::List { op: ListWrite::Push { values: elements, .. } }
            | Self::Set {
                op: SetWrite::Add { members: elements } | SetWrite::Remove { members: elements },
            }
            | Self::SortedSet { op: SortedSetWrite::Remove { members: elements } } => {
                elements.len()
            }
            Self::SortedSet { op: SortedSetWrite::Add { members, .. } } => members.len(),
            Self::Stream {
                op:
                    StreamWrite::Delete { ids }
                    | StreamWrite::Group {
                        op: GroupWrite::Acknowledge { ids } | GroupWrite::Claim { ids, .. },
                        ..
                    },
            } => ids.len(),
            Self::Hash { .. }
            | Self::List { .. }
            | Self::Set { .. }
            | Self::SortedSet { .. }
            | Self::Stream { .. } => 0,
        }
    }
}

impl GroupWrite<'_> {
    fn extent(&self) -> Extent {
        match self {
            Self::Read { delivery, .. } => Extent::Returned(delivery.count),
            Self::Claim { ids, .. } => Extent::Returned(ids.len() as u64),
            // It may examine ten entries for each one that it returns.
            Self::AutoClaim { count, .. } => Extent::Returned(count.saturating_mul(10)),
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
    /// Number of the elements that the read looks up by their names.
    pub(super) fn lookups_count(&self) -> usize {
        match self {
            Self::Hash(
                HashRead::GetMany { fields: names } | HashRead::Deadlines { fields: names, .. },
            )
            | Self::Set(SetRead::ContainsMany { members: names })
            | Self::SortedSet(
                SortedSetRead::Scores { members: names }
                | SortedSetRead::Geo(
                    GeoRead::Positions { members: names } | GeoRead::Hashes { members: names },
                ),
            ) => names.len(),
            Self::Hash(_) | Self::List(_) | Self::Set(_) | Self::SortedSet(_) | Self::Stream(_) => {
                0
            }
        }
    }

    /// Returns true if the read may examine many more elements than it returns.
    pub(crate) fn may_search(&self) -> bool {
        match self {
            Self::List(op) => matches!(op, ListRead::Position { .. }),
            Self::Hash(HashRead::Scan(scan)) | Self::Set(SetRead::Scan(scan)) => {
                scan.pattern.is_some()
            }
            Self::SortedSet(SortedSetRead::Scan(scan)) => scan.pattern.is_some(),
            Self::Stream(StreamRead::Pending { range: Some(range), .. }) => range.idle_ms_min > 0,
            Self::SortedSet(SortedSetRead::CountRange { bounds }) => {
                matches!(bounds, Bounds::Lex { .. })
            }
            Self::SortedSet(SortedSetRead::Geo(op)) => matches!(op, GeoRead::Search { .. }),
            Self::Hash(_) | Self::Set(_) | Self::SortedSet(_) | Self::Stream(_) => false,
        }
    }
}
