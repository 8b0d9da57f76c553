//! The contents of a file. All times are Unix milliseconds.

use std::fmt;
use std::str::FromStr;

use crate::Payload;

/// A part of a dump, or of the result of a replay.
#[derive(Debug)]
pub enum Item {
    /// A key, which may have expired.
    Key(Key),
    /// The source code of a library of functions.
    Library(Vec<u8>),
    /// A fact about the file, such as `redis-ver` or `repl-offset`.
    Property {
        /// Its name.
        name: Vec<u8>,
        /// Its value.
        value: Vec<u8>,
    },
    /// The description of data outside of keys that was skipped. It has only printable characters.
    Unsupported(String),
}

/// A key with its value.
#[derive(Debug)]
#[non_exhaustive]
pub struct Key {
    /// The number of its database.
    pub database: u32,
    /// Its name.
    pub name: Vec<u8>,
    /// The time at which it expires.
    pub deadline_ms: Option<u64>,
    /// Its value.
    pub value: Value,
}

impl Key {
    /// Returns true if the key, or each of its fields, has expired at this time.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= now_ms)
            || matches!(&self.value, Value::Collection(payload) if payload.ends_at_ms <= now_ms)
    }
}

/// The value of a [`Key`].
#[derive(Debug)]
pub enum Value {
    /// A string, bitmap or HyperLogLog.
    String(Vec<u8>),
    /// A list, set, sorted set, hash or stream.
    Collection(Payload),
    /// The description of a type that nodes do not have. It has only printable characters.
    Unsupported(String),
}

/// An element of a collection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Element<'a> {
    /// The next element of a list.
    Listed(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set, and its score.
    Scored(&'a [u8], f64),
    /// The name, the value and the deadline of a field of a hash.
    Field(&'a [u8], &'a [u8], Option<u64>),
    /// The next entry of a stream, with names and values in turn.
    Entry(StreamId, &'a [&'a [u8]]),
}

impl Element<'_> {
    /// The length of its strings.
    #[must_use]
    pub fn bytes(self) -> usize {
        match self {
            Self::Listed(name) | Self::Member(name) | Self::Scored(name, _) => name.len(),
            Self::Field(name, value, _) => name.len() + value.len(),
            Self::Entry(_, fields) => fields.iter().map(|field| field.len()).sum(),
        }
    }
}

/// All of a stream except its entries. Redis 6 does not record the optional numbers.
#[derive(Clone, Debug)]
pub struct StreamState {
    /// The highest ID that was added.
    pub last_id: StreamId,
    /// The highest ID that was deleted.
    pub max_deleted_id: Option<StreamId>,
    /// The number of entries that were ever added.
    pub entries_added: Option<u64>,
    /// The consumer groups.
    pub groups: Vec<Group>,
}

/// A consumer group.
#[derive(Clone, Debug)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// Its position.
    pub last_delivered_id: StreamId,
    /// The number of added entries up to its position.
    pub entries_read: Option<u64>,
    /// The names of its consumers.
    pub consumers: Vec<Vec<u8>>,
    /// The entries that were delivered, but not acknowledged.
    pub pending: Vec<PendingEntry>,
}

/// A pending entry of a [`Group`].
#[derive(Clone, Debug)]
pub struct PendingEntry {
    /// The entry, which may have been deleted.
    pub id: StreamId,
    /// The name of its owner; empty after `XNACK`.
    pub consumer: Vec<u8>,
    /// The time of its last delivery.
    pub delivered_at_ms: u64,
    /// The number of its deliveries.
    pub deliveries_count: u64,
}

/// The ID of an entry: milliseconds in the upper half, and a sequence number in the lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub(crate) u128);

impl StreamId {
    /// `0-0`, which no entry has.
    pub const MIN: Self = Self(0);

    /// The ID `millis-sequence`.
    #[must_use]
    pub fn new(millis: u64, sequence: u64) -> Self {
        Self(u128::from(millis) << 64 | u128::from(sequence))
    }

    /// The lowest ID above this one.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        self.0.checked_add(1).map(Self)
    }
}

impl FromStr for StreamId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (millis, sequence) = text.split_once('-').unwrap_or((text, ""));
        Ok(Self::new(millis.parse()?, sequence.parse()?))
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0 >> 64, self.0 as u64)
    }
}
