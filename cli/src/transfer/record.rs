//! The forms in which a source passes data to a sink. All times are Unix milliseconds.

use std::fmt;
use std::str::FromStr;

/// A key that is written at once.
pub(super) struct Record<'k> {
    pub(super) key: &'k [u8],
    pub(super) content: Content,
    pub(super) deadline_ms: Option<u64>,
}

pub(super) enum Content {
    String {
        value: Vec<u8>,
        /// Time until the soft deadline.
        fresh_ms: Option<u64>,
    },
    /// A small collection in the format of `DUMP`. If the sink rejects it, the source sends it again as [`Part`]s.
    Payload(Vec<u8>),
}

/// Some elements of a collection, which follow those of the previous part.
pub(super) enum Part {
    List(Vec<Vec<u8>>),
    Set(Vec<Vec<u8>>),
    /// Members, and their scores as text.
    SortedSet(Vec<(Vec<u8>, Vec<u8>)>),
    Hash(Vec<HashField>),
    /// The first part of every stream.
    StreamState(StreamState),
    StreamEntries(Vec<StreamEntry>),
}

impl Part {
    pub(super) fn elements_count(&self) -> usize {
        match self {
            Self::List(elements) | Self::Set(elements) => elements.len(),
            Self::SortedSet(members) => members.len(),
            Self::Hash(fields) => fields.len(),
            Self::StreamState(_) => 0,
            Self::StreamEntries(entries) => entries.len(),
        }
    }
}

pub(super) struct HashField {
    pub(super) name: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) deadline_ms: Option<u64>,
}

pub(super) struct StreamEntry {
    pub(super) id: StreamId,
    /// Names and values in turn.
    pub(super) fields: Vec<Vec<u8>>,
}

/// All of a stream except its entries. Redis 6 does not record the optional numbers.
pub(super) struct StreamState {
    pub(super) last_id: StreamId,
    pub(super) max_deleted_id: Option<StreamId>,
    pub(super) entries_added: Option<u64>,
    pub(super) groups: Vec<Group>,
}

pub(super) struct Group {
    pub(super) name: Vec<u8>,
    pub(super) last_delivered_id: StreamId,
    pub(super) entries_read: Option<u64>,
    pub(super) consumers: Vec<Vec<u8>>,
    pub(super) pending: Vec<PendingEntry>,
}

pub(super) struct PendingEntry {
    pub(super) id: StreamId,
    pub(super) consumer: Vec<u8>,
    pub(super) delivered_at_ms: u64,
    pub(super) deliveries_count: u64,
}

/// The ID of an entry: milliseconds in the upper half, and a sequence number in the lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamId(u128);

impl StreamId {
    pub(super) const MIN: Self = Self(0);

    pub(super) fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

impl FromStr for StreamId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (millis, sequence) = text.split_once('-').unwrap_or((text, ""));
        Ok(Self(u128::from(millis.parse::<u64>()?) << 64 | u128::from(sequence.parse::<u64>()?)))
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0 >> 64, self.0 as u64)
    }
}

/// A library of functions.
#[derive(PartialEq, Eq)]
pub(super) struct Library {
    pub(super) name: Vec<u8>,
    pub(super) code: Vec<u8>,
}
