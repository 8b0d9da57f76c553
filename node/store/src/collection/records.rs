//! Packed records: byte strings, each after its length in LEB128.

use std::ops::Range;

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

    /// The records without the first `count`.
    pub(super) fn after(mut self, count: usize) -> Self {
        if count >= self.count {
            return Self::default();
        }
        for _ in 0..count {
            self.next();
        }
        self
    }

    /// The offsets of a range of records in [`Self::as_bytes`].
    pub(super) fn offsets(self, range: Range<usize>) -> Range<usize> {
        let from_start = self.after(range.start);
        let from_end = from_start.after(range.len());
        self.bytes.len() - from_start.bytes.len()..self.bytes.len() - from_end.bytes.len()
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
            let mut fields = FieldReader(self.bytes);
            record = fields.bytes().ok()?;
            self.bytes = fields.0;
        }
        self.count = self.count.saturating_sub(1);
        Some(record)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Records<'_> {}

/// Packed records under construction.
#[derive(Default)]
pub(crate) struct RecordBuffer {
    bytes: Vec<u8>,
    count: usize,
}

impl RecordBuffer {
    /// One record that consists of these parts.
    pub(crate) fn of(parts: &[&[u8]]) -> Self {
        let mut buffer = Self::default();
        buffer.push(parts);
        buffer
    }

    /// Appends a record that consists of these parts.
    pub(crate) fn push(&mut self, parts: &[&[u8]]) {
        const LENGTH_BYTES_MAX: usize = 5;
        let length = parts.iter().map(|part| part.len()).sum();
        self.bytes.reserve(length + LENGTH_BYTES_MAX);
        put_count(&mut self.bytes, length);
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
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
