//! Packed records: byte strings, each after its length in LEB128.
//!
//! Rejected: integers in binary. Replies, searches and combinations borrow the bytes of an element, and each of them would
//! need a conversion.

use crate::codec::{FieldReader, put_count};

/// An iterator over packed records. Invariant: `bytes` are exactly `count` records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Records<'a> {
    bytes: &'a [u8],
    count: usize,
}

impl<'a> Records<'a> {
    /// The caller guarantees the invariant. If it does not hold, only the length of the iterator is wrong.
    pub(super) const fn new(bytes: &'a [u8], count: usize) -> Self {
        Self { bytes, count }
    }

    /// Returns `None` if the last record is incomplete.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (mut fields, mut count) = (FieldReader(bytes), 0);
        while !fields.0.is_empty() {
            fields.bytes().ok()?;
            count += 1;
        }
        Some(Self { bytes, count })
    }

    /// The remaining records with their lengths.
    pub(crate) const fn as_bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The first record and the others.
    #[inline]
    pub(super) fn split_first(mut self) -> Option<(&'a [u8], Self)> {
        Some((self.next()?, self))
    }

    /// The records without the first `count`.
    #[inline]
    pub(super) fn after(self, count: usize) -> Self {
        if count >= self.count {
            return Self::default();
        }
        let mut offset = 0;
        for _ in 0..count {
            offset += match self.bytes.get(offset) {
                Some(&length @ ..0x80) => 1 + usize::from(length),
                Some(_) => self.bytes.len() - offset - split_long(&self.bytes[offset..]).1.len(),
                None => break,
            };
        }
        Self::new(self.bytes.get(offset..).unwrap_or_default(), self.count - count)
    }

    /// The offset of a record in [`Self::as_bytes`], or their length.
    #[inline]
    pub(super) fn offset_of(self, position: usize) -> usize {
        self.bytes.len() - self.after(position).bytes.len()
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (&first, rest) = self.bytes.split_first()?;
        let record;
        if first < 0x80 {
            (record, self.bytes) = rest.split_at_checked(first.into())?;
        } else {
            (record, self.bytes) = split_long(self.bytes);
        }
        self.count = self.count.saturating_sub(1);
        Some(record)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Records<'_> {}

/// The first record and the rest, if its length has several bytes. Separate, so that loops over short records are small.
#[inline(never)]
fn split_long(bytes: &[u8]) -> (&[u8], &[u8]) {
    let mut fields = FieldReader(bytes);
    fields.bytes().map(|record| (record, fields.0)).unwrap_or_default()
}

/// Packed records under construction.
#[derive(Default)]
pub(crate) struct RecordBuffer {
    bytes: Vec<u8>,
    count: usize,
}

impl RecordBuffer {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), count: 0 }
    }

    /// One record that consists of these parts.
    pub(crate) fn of(parts: &[&[u8]]) -> Self {
        let mut buffer = Self::default();
        buffer.push(parts);
        buffer
    }

    /// Appends a record that consists of these parts.
    #[inline]
    pub(crate) fn push(&mut self, parts: &[&[u8]]) {
        const LENGTH_BYTES_MAX: usize = 5;
        let length = parts.iter().map(|part| part.len()).sum();
        match self.bytes.capacity() {
            // Growing an empty vector takes twice as long.
            0 => self.bytes = Vec::with_capacity(length + LENGTH_BYTES_MAX),
            _ => self.bytes.reserve(length + LENGTH_BYTES_MAX),
        }
        put_count(&mut self.bytes, length);
        for part in parts {
            match part {
                [] => {}
                [byte] => self.bytes.push(*byte),
                _ => self.bytes.extend_from_slice(part),
            }
        }
        self.count += 1;
    }

    pub(crate) fn records(&self) -> Records<'_> {
        Records::new(&self.bytes, self.count)
    }
}

impl<'a> FromIterator<&'a [u8]> for RecordBuffer {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(records: I) -> Self {
        let mut buffer = Self::default();
        records.into_iter().for_each(|record| buffer.push(&[record]));
        buffer
    }
}
