//! Read access to the records of a collection, in either representation.

use std::ops::Range;

use super::cursor::Cursor;
use super::element::Element;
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
pub(crate) const COUNT_BYTES: usize = size_of::<u16>();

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

    pub(crate) fn count(self) -> usize {
        match self {
            Self::Packed(records) => records.len(),
            Self::Tree(tree) => tree.count(),
        }
    }

    pub(crate) fn get(self, position: usize) -> Option<&'s [u8]> {
        self.iter(position..position + 1, End::Front).next()
    }

    pub(crate) fn element_with_cursor(self, position: usize) -> Option<(Element<'s>, Cursor)> {
        let (start, chunk) = (position < self.count()).then(|| self.chunk_at(position))?;
        let mut rest = chunk.after(position - start);
        let offset = Some(chunk.as_bytes().len() - rest.as_bytes().len());
        Some((rest.next_element()?, Cursor { offset, ..Cursor::at(position) }))
    }

    #[cfg(test)]
    pub(crate) fn all(self) -> Iter<'s> {
        self.iter(0..self.count(), End::Front)
    }

    pub(crate) fn all_elements(self) -> Iter<'s, Element<'s>> {
        self.elements(0..self.count(), End::Front)
    }

    /// The records in a range, starting at one of its ends. The range is clipped to the sequence.
    pub(crate) fn iter(self, range: Range<usize>, from: End) -> Iter<'s> {
        self.iter_as(range, from)
    }

    /// As [`Self::iter`], for records that may be numbers.
    pub(crate) fn elements(self, range: Range<usize>, from: End) -> Iter<'s, Element<'s>> {
        self.iter_as(range, from)
    }

    fn iter_as<T>(self, range: Range<usize>, from: End) -> Iter<'s, T> {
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

/// A form in which a record is read.
pub(crate) trait Record<'s>: Sized {
    fn take_first(records: &mut Records<'s>) -> Option<Self>;
}

impl<'s> Record<'s> for &'s [u8] {
    #[inline]
    fn take_first(records: &mut Records<'s>) -> Option<Self> {
        records.next()
    }
}

impl<'s> Record<'s> for Element<'s> {
    #[inline]
    fn take_first(records: &mut Records<'s>) -> Option<Self> {
        records.next_element()
    }
}

/// An iterator over a range of records.
pub(crate) struct Iter<'s, T = &'s [u8]> {
    sequence: Sequence<'s>,
    /// Positions of the remaining records.
    range: Range<usize>,
    from: End,
    /// From the front: the next records.
    ahead: Records<'s>,
    /// From the back: the next records, in the order of the sequence. Packed records can only be read forwards.
    behind: Vec<T>,
}

impl<'s, T: Record<'s>> Iterator for Iter<'s, T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self.from {
            End::Front => {
                let position = self.range.next()?;
                if self.ahead.len() == 0 {
                    let (start, chunk) = self.sequence.chunk_at(position);
                    self.ahead = chunk.after(position - start);
                }
                T::take_first(&mut self.ahead)
            }
            End::Back => {
                let position = self.range.next_back()?;
                if self.behind.is_empty() {
                    let (start, chunk) = self.sequence.chunk_at(position);
                    let first = start.max(self.range.start);
                    let mut records = chunk.after(first - start);
                    self.behind.reserve(position - first);
                    self.behind
                        .extend((first..position).map_while(|_| T::take_first(&mut records)));
                    return T::take_first(&mut records);
                }
                self.behind.pop()
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.range.size_hint()
    }
}

impl<'s, T: Record<'s>> ExactSizeIterator for Iter<'s, T> {}
