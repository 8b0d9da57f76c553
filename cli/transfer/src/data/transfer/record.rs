//! The forms in which a source passes data to a sink. All times are Unix milliseconds.

pub(crate) use scatterhoard_import::{Group, PendingEntry, StreamId, StreamState};

/// A key that is written at once.
pub(crate) struct Record<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) content: Content,
    pub(crate) deadline_ms: Option<u64>,
}

pub(crate) enum Content {
    String {
        value: Vec<u8>,
        /// Time until the soft deadline.
        fresh_ms: Option<u64>,
    },
    /// A small collection in the format of `DUMP`. If the sink rejects it, the source sends it again as [`Part`]s.
    Payload(Vec<u8>),
    /// The words of commands that together replace the key, and set its deadline.
    Commands(Vec<Vec<Vec<u8>>>),
}

/// Some elements of a collection, which follow those of the previous part.
pub(crate) enum Part {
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
    pub(crate) fn elements_count(&self) -> usize {
        match self {
            Self::List(elements) | Self::Set(elements) => elements.len(),
            Self::SortedSet(members) => members.len(),
            Self::Hash(fields) => fields.len(),
            Self::StreamState(_) => 0,
            Self::StreamEntries(entries) => entries.len(),
        }
    }
}

pub(crate) struct HashField {
    pub(crate) name: Vec<u8>,
    pub(crate) value: Vec<u8>,
    pub(crate) deadline_ms: Option<u64>,
}

pub(crate) struct StreamEntry {
    pub(crate) id: StreamId,
    /// Names and values in turn.
    pub(crate) fields: Vec<Vec<u8>>,
}

/// A library of functions.
#[derive(PartialEq, Eq)]
pub(crate) struct Library {
    pub(crate) name: Vec<u8>,
    pub(crate) code: Vec<u8>,
}
