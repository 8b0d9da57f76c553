//! The forms in which a source passes data to a sink. All times are Unix milliseconds.

pub(crate) use scatterhoard_import::{Group, PendingEntry, StreamId, StreamState};
use scatterhoard_store::KeyAttributes;

use super::connection::word;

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

/// The words of `HOARD.RESTORE`. `value` are those after the key.
pub(crate) fn restore_command(
    key: &[u8],
    value: &[&[u8]],
    attributes: &KeyAttributes,
) -> Vec<Vec<u8>> {
    let mut words = vec![word("HOARD.RESTORE"), key.to_vec()];
    words.extend(value.iter().map(|it| it.to_vec()));
    for (name, time) in [("PXAT", attributes.deadline), ("SOFTAT", attributes.soft_deadline)] {
        if let Some(time) = time {
            words.extend([word(name), word(i64::try_from(time.millis()).unwrap_or(i64::MAX))]);
        }
    }
    if !attributes.tags.is_empty() {
        words.extend([word("TAGS"), word(attributes.tags.len())]);
        words.extend(attributes.tags.iter().map(|tag| word(tag.hash().cast_signed())));
    }
    words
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
