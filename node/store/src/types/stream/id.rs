//! IDs of the entries of a stream.

use std::fmt;

use crate::log::write_codec::logged;

/// Redis rejects a longer text, even if it has only leading zeros.
const TEXT_BYTES_MAX: usize = 127;

logged! {
    /// The ID of an entry in a stream, written as `millis-sequence`. No entry has the ID `0-0`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct StreamId {
        /// By default the Unix time at which the entry was added.
        pub millis: u64,
        /// Orders the entries with the same time.
        pub sequence: u64,
    }
}

impl StreamId {
    /// The lowest ID.
    pub const MIN: Self = Self { millis: 0, sequence: 0 };
    /// The highest ID.
    pub const MAX: Self = Self { millis: u64::MAX, sequence: u64::MAX };

    /// Parses `millis-sequence`, or `millis` with a sequence number of 0.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        Self::parse_with_default(text, 0)
    }

    /// Parses `millis-sequence`, or `millis` with this sequence number.
    #[must_use]
    pub fn parse_with_default(text: &[u8], sequence: u64) -> Option<Self> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX)?;
        let number = |digits: &str| digits.trim_ascii_start().parse().ok();
        Some(match text.split_once('-') {
            Some((millis, sequence)) => {
                Self { millis: number(millis)?, sequence: number(sequence)? }
            }
            None => Self { millis: number(text)?, sequence },
        })
    }

    /// The next higher ID.
    #[must_use]
    pub fn next(self) -> Option<Self> {
        self.number().checked_add(1).map(Self::from_number)
    }

    /// The next lower ID.
    #[must_use]
    pub fn previous(self) -> Option<Self> {
        self.number().checked_sub(1).map(Self::from_number)
    }

    /// The same text as that of `Display`, but faster.
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let (mut millis, mut sequence) = (itoa::Buffer::new(), itoa::Buffer::new());
        [millis.format(self.millis), "-", sequence.format(self.sequence)].concat().into_bytes()
    }

    pub(super) fn number(self) -> u128 {
        u128::from(self.millis) << u64::BITS | u128::from(self.sequence)
    }

    pub(super) const fn from_number(number: u128) -> Self {
        Self { millis: (number >> u64::BITS) as u64, sequence: number as u64 }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.millis, self.sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_parsed_as_in_redis() {
        for (text, id) in [("5-7", "5-7"), ("5", "5-0"), ("+05- 7", "5-7")] {
            assert_eq!(StreamId::parse(text.as_bytes()).unwrap().to_string(), id);
        }
        for text in ["", "-", "+", "5-", "-5", "5--1", "5-1-2", "5 ", "18446744073709551616"] {
            assert_eq!(StreamId::parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn the_sequence_number_carries_into_the_time() {
        let last = StreamId { millis: 4, sequence: u64::MAX };
        let first = StreamId { millis: 5, sequence: 0 };
        assert_eq!((last.next(), first.previous()), (Some(first), Some(last)));
        assert_eq!((StreamId::MAX.next(), StreamId::MIN.previous()), (None, None));
    }
}
