//! Types of values, and their representations in an item.

use crate::{
    Bounds, CollectionRead, End, HashRead, ListRead, Read, Selection, SetRead, SortedSetRead,
    StreamRead,
};

/// Type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of Redis")]
pub enum ValueType {
    String,
    Hash,
    List,
    Set,
    SortedSet,
    Stream,
    /// A Bloom filter.
    Filter,
}

impl ValueType {
    const ALL: [Self; 7] = [
        Self::String,
        Self::Hash,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Stream,
        Self::Filter,
    ];

    /// The reply of `TYPE`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::Stream => "stream",
            Self::Filter => "MBbloom--",
        }
    }

    /// The read that returns the whole value of a key of this type; for a Bloom filter, its summary.
    #[must_use]
    pub const fn read_all(self, key: &[u8]) -> Read<'_> {
        let op = match self {
            Self::String => return Read::Get { key },
            Self::Filter => return Read::FilterInfo { key, field: None },
            Self::Hash => CollectionRead::Hash(HashRead::All),
            Self::List => CollectionRead::List(ListRead::Range { first: 0, last: -1 }),
            Self::Set => CollectionRead::Set(SetRead::Members),
            Self::SortedSet => {
                let bounds = Bounds::Rank { first: 0, last: -1 };
                let selection = Selection { bounds, from: End::Front, offset: 0, limit: -1 };
                CollectionRead::SortedSet(SortedSetRead::Range { selection, with_scores: true })
            }
            Self::Stream => CollectionRead::Stream(StreamRead::FullInfo { count: u64::MAX }),
        };
        Read::Collection { key, op }
    }

    /// The inverse of [`Self::name`]. Ignores the case.
    #[must_use]
    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.name().as_bytes().eq_ignore_ascii_case(name))
    }
}

/// Kind of a value: its type and its representation. The number is its code in items and in snapshots, below 15.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    /// A string that was written as a whole.
    Plain = 0,
    /// A string that was changed in part (`APPEND`, `SETRANGE`). Redis reports another encoding for it.
    Modified = 1,
    /// Negative entry: the source has no value for this key. The value is empty.
    Negative = 2,
    /// A Bloom filter; [`crate::types::bloom`] defines the layout of the value.
    Filter = 3,
    /// A hash in which no field has a deadline.
    Hash = 4,
    /// A hash in which fields may have deadlines. Always a tree.
    ExpiringHash = 5,
    List = 6,
    Set = 7,
    /// A small set of integers in ascending order, in binary.
    IntegerSet = 8,
    SortedSet = 9,
    /// Always a tree.
    Stream = 10,
}

impl ValueKind {
    #[inline]
    pub(crate) const fn from_code(code: u8) -> Option<Self> {
        Some(match code {
            0 => Self::Plain,
            1 => Self::Modified,
            2 => Self::Negative,
            3 => Self::Filter,
            4 => Self::Hash,
            5 => Self::ExpiringHash,
            6 => Self::List,
            7 => Self::Set,
            8 => Self::IntegerSet,
            9 => Self::SortedSet,
            10 => Self::Stream,
            _ => return None,
        })
    }

    /// The kind of a new, empty value.
    pub(crate) const fn initial(value_type: ValueType) -> Self {
        match value_type {
            ValueType::String => Self::Plain,
            ValueType::Hash => Self::Hash,
            ValueType::List => Self::List,
            ValueType::Set => Self::IntegerSet,
            ValueType::SortedSet => Self::SortedSet,
            ValueType::Stream => Self::Stream,
            ValueType::Filter => Self::Filter,
        }
    }

    /// A negative entry counts as a string.
    pub(crate) const fn value_type(self) -> ValueType {
        match self {
            Self::Plain | Self::Modified | Self::Negative => ValueType::String,
            Self::Filter => ValueType::Filter,
            Self::Hash | Self::ExpiringHash => ValueType::Hash,
            Self::List => ValueType::List,
            Self::Set | Self::IntegerSet => ValueType::Set,
            Self::SortedSet => ValueType::SortedSet,
            Self::Stream => ValueType::Stream,
        }
    }

    pub(crate) const fn is_string(self) -> bool {
        matches!(self.value_type(), ValueType::String)
    }

    /// Returns true if the value is a sequence of records: see [`crate::collection`].
    pub(crate) const fn is_collection(self) -> bool {
        !matches!(self.value_type(), ValueType::String | ValueType::Filter)
    }
}
