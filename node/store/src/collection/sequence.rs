//! Read access to the records of a collection, in either representation.

use std::ops::Range;

use super::cursor::Cursor;
use super::op::End;
use super::records::Records;
use super::tree::Tree;

/// The records of a collection.
#[derive(Clone, Copy)]
pub(crate) enum Sequence<'s> {
    /// The value of an item: see [`packed_records`].
    Packed(Records<'s>),
    Tree(&'s Tree),
}

/// Length of the number of records at the start of a packed value.
pub(super) const COUNT_BYTES: usize = size_of::<u16>();

/// Upper bound of the limits of all types for packed values.
const RECORDS_MAX: usize = 512;

/// A packed value: the number of records as a little-endian `u16`, then the records. An empty value has none.
#[inline]
pub(super) fn packed_records(value: &[u8]) -> Records<'_> {
    value.split_first_chunk().map_or_else(Records::default, |(count, bytes)| {
        Records::new(bytes, u16::from_le_bytes(*count).into())
    })
}

impl<'s> Sequence<'s> {
    #[inline]
    pub(crate) fn from_value(value: &'s [u8]) -> Self {
        Self::Packed(packed_records(value))
    }

    /// Returns true if this is a packed value with a possible number of records.
    pub(crate) fn is_valid_value(value: &[u8]) -> bool {
        let count = Records::parse(value.get(COUNT_BYTES..).unwrap_or_default()).map(|it| it.len());
        count.is_some_and(|count| {
            (1..=RECORDS_MAX).contains(&count) && count == Sequence::from_value(value).count()
        })
    }

    pub(crate) fn count(self) -> usize {
        match self {
            Self::Packed(records) => records.len(),
            Self::Tree(tree) => tree.count(),
        }
    }

    pub(crate) fn get(self, position: usize) -> Option<&'s [u8]> {
        self.get_with_cursor(position).map(|(record, _)| record)
    }

    pub(super) fn get_with_cursor(self, position: usize) -> Option<(&'s [u8], Cursor)> {
        let (start, chunk) = (position < self.count()).then(|| self.chunk_at(position))?;
        let mut rest = chunk.after(position - start);
        let offset = Some(chunk.as_bytes().len() - rest.as_bytes().len());
        Some((rest.next()?, Cursor { offset, ..Cursor::at(position) }))
    }

    pub(crate) fn all(self) -> Iter<'s> {
        self.iter(0..self.count(), End::Front)
    }

    /// The records in a range, starting at one of its ends. The range is clipped to the sequence.
    pub(crate) fn iter(self, range: Range<usize>, from: End) -> Iter<'s> {
        let range = range.start..range.end.min(self.count());
        Iter { sequence: self, range, from, ahead: Records::default(), behind: Vec::new() }
    }

    /// In sorted records: the number of those below the target, and an iterator over the others.
    #[inline]
    pub(crate) fn seek(self, target: &[u8]) -> (usize, Iter<'s>) {
        let (position, ahead) = match self {
            Self::Packed(records) => {
                (records.take_while(|&it| it < target).count(), Records::default())
            }
            Self::Tree(tree) => tree.seek(target),
        };
        (position, Iter { ahead, ..self.iter(position..usize::MAX, End::Front) })
    }

    /// Consecutive records that include the one at this position, and the position of the first of them.
    fn chunk_at(self, position: usize) -> (usize, Records<'s>) {
        match self {
            Self::Packed(records) => (0, records),
            Self::Tree(tree) => tree.leaf_at(position),
        }
    }
}

/// An iterator over a range of records.
pub(crate) struct Iter<'s> {
    sequence: Sequence<'s>,
    /// Positions of the remaining records.
    range: Range<usize>,
    from: End,
    /// From the front: the next records.
    ahead: Records<'s>,
    /// From the back: the next records, in the order of the sequence. Packed records can only be read forwards.
    behind: Vec<&'s [u8]>,
}

impl<'s> Iterator for Iter<'s> {
    type Item = &'s [u8];

    #[inline]
    fn next(&mut self) -> Option<&'s [u8]> {
        match self.from {
            End::Front => {
                let position = self.range.next()?;
                if self.ahead.len() == 0 {
                    let (start, chunk) = self.sequence.chunk_at(position);
                    self.ahead = chunk.after(position - start);
                }
                self.ahead.next()
            }
            End::Back => {
                let position = self.range.next_back()?;
                if self.behind.is_empty() {
                    let (start, chunk) = self.sequence.chunk_at(position);
                    let first = start.max(self.range.start);
                    let mut records = chunk.after(first - start);
                    self.behind.extend(records.by_ref().take(position - first));
                    return records.next();
                }
                self.behind.pop()
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.range.size_hint()
    }
}

impl ExactSizeIterator for Iter<'_> {}
