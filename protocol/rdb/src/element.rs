//! The elements that the parser returns. All times are Unix milliseconds.

use std::fmt;
use std::str::FromStr;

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

/// The ID of an entry: milliseconds in the upper half, and a sequence number in the lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(u128);

impl StreamId {
    /// `0-0`, which no entry has.
    pub const MIN: Self = Self(0);

    /// The ID `millis-sequence`.
    #[must_use]
    pub fn new(millis: u64, sequence: u64) -> Self {
        Self(u128::from(millis) << 64 | u128::from(sequence))
    }

    pub(crate) const fn from_raw(bytes: [u8; 16]) -> Self {
        Self(u128::from_be_bytes(bytes))
    }

    /// The form with a fixed length.
    #[must_use]
    pub const fn to_raw(self) -> [u8; 16] {
        self.0.to_be_bytes()
    }

    /// The inverse of [`Self::new`].
    #[must_use]
    pub const fn parts(self) -> (u64, u64) {
        ((self.0 >> 64) as u64, self.0 as u64)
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
