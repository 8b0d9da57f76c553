//! The *plain* form of collections, which snapshots and images have: each record is a text after its length in LEB128.
//!
//! All releases read and write this form, so it never changes. In memory, a collection has the same number of records
//! in the same order, but [integers](super::records) are binary, [streams](crate::types::stream::fields) share names,
//! and the index of a [sorted set](super::map) refers to long names.

use std::ops::Range;

use super::element::Element;
use super::integer_set::Integers;
use super::map::Entry;
use super::records::{RecordBuffer, Records};
use super::sequence::{COUNT_BYTES, Sequence, packed_records};
use super::tree::{Subtree, Tree};
use crate::End;
use crate::log::codec::{FieldReader, put_bytes, put_count};
use crate::table::item::ValueKind;
use crate::types::stream::fields::{SharedNames, put_plain_record};

/// Upper bound of the limits of all types for packed values.
const PACKED_RECORDS_MAX: usize = 512;

/// The records in these bytes, up to the first incomplete one.
pub(crate) fn plain_records(bytes: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let mut fields = FieldReader(rest);
        let record = fields.bytes().ok()?;
        rest = fields.0;
        Some(record)
    })
}

/// Returns `None` if the last record is incomplete.
fn count_records(bytes: &[u8]) -> Option<usize> {
    let (mut fields, mut count) = (FieldReader(bytes), 0);
    while !fields.0.is_empty() {
        count += fields.bytes().map(|_| 1).ok()?;
    }
    Some(count)
}

/// The size of the plain record of an element.
pub(crate) fn plain_bytes(element: Element<'_>) -> usize {
    let length = element.text_bytes();
    length + length.checked_ilog2().unwrap_or(0) as usize / 7 + 1
}

fn pack(count: usize, records: &[u8]) -> Vec<u8> {
    [&(count as u16).to_le_bytes(), records].concat()
}

/// The plain form of the value of a packed collection.
pub(crate) fn encode_value(kind: ValueKind, value: &[u8]) -> Vec<u8> {
    let records = packed_records(value);
    if kind == ValueKind::IntegerSet {
        // Short strings have the same bytes in both forms.
        return Integers::of(records).to_entries();
    }
    let mut out = pack(records.len(), &[]);
    out.reserve(value.len());
    records.elements().for_each(|element| put_bytes(&mut out, &element.text()));
    out
}

/// The inverse of [`encode_value`]. Returns `None` if the bytes are not a packed collection.
pub(crate) fn decode_value(kind: ValueKind, plain: &[u8]) -> Option<Vec<u8>> {
    let (count, bytes) = plain.split_first_chunk::<COUNT_BYTES>()?;
    let count = usize::from(u16::from_le_bytes(*count));
    if !(1..=PACKED_RECORDS_MAX).contains(&count) || count_records(bytes)? != count {
        return None;
    }
    let records = match kind {
        ValueKind::IntegerSet => {
            return Integers::encode(plain_records(bytes).map(Entry::parse_name));
        }
        ValueKind::List => RecordBuffer::of_elements(plain_records(bytes)),
        _ => plain_records(bytes).collect(),
    };
    Some(pack(count, records.records().as_bytes()))
}

impl Tree {
    /// Appends the first records of a range in their plain form, until `out` has `length_max` bytes or more. Returns
    /// their number.
    pub(crate) fn put_plain(
        &self,
        out: &mut Vec<u8>,
        range: Range<usize>,
        length_max: usize,
    ) -> usize {
        let (mut elements, mut count) = (Sequence::Tree(self).elements(range, End::Front), 0);
        while out.len() < length_max
            && let Some(element) = elements.next()
        {
            match &self.names {
                Some(names) => put_plain_record(out, names, &element.text()),
                None if self.has_long_names() => {
                    let record = element.text();
                    let parts = self.plain_parts(&record);
                    put_count(out, parts[0].len() + parts[1].len());
                    parts.iter().for_each(|part| out.extend_from_slice(part));
                }
                None => put_bytes(out, &element.text()),
            }
            count += 1;
        }
        count
    }

    /// Returns true if its memory or its plain form has more than this many bytes.
    pub(crate) fn exceeds(&self, bytes_max: usize) -> bool {
        let mut plain = Vec::new();
        if self.bytes() <= bytes_max && self.plain_bytes_max() > bytes_max {
            self.put_plain(&mut plain, 0..self.count(), bytes_max + 1);
        }
        self.bytes().max(plain.len()) > bytes_max
    }

    /// Returns true if a record of this tree has the same plain form as one of another tree. They may also have the
    /// same if it returns false.
    pub(crate) fn has_equal(&self, own: Element<'_>, (tree, other): (&Self, Element<'_>)) -> bool {
        own == other
            && match (&self.names, &tree.names) {
                (Some(one), Some(another)) => one.agree_on(another, &own.text()),
                (one, another) => one.is_none() && another.is_none(),
            }
    }

    /// As [`Self::splice`], with the plain records of a collection of this kind. The kind may change if all records are
    /// replaced. `seed` is that of the hashes of names. Returns `None` if the last record is incomplete.
    pub(crate) fn splice_plain(
        &mut self,
        kind: ValueKind,
        seed: u64,
        range: Range<usize>,
        plain: &[u8],
        removed: &mut Vec<Subtree>,
    ) -> Option<()> {
        count_records(plain)?;
        if range.len() == self.count() {
            removed.push(std::mem::take(self).into_root());
        } else if !range.is_empty() {
            self.splice(range.clone(), Records::default(), removed);
        }
        let records = match kind {
            ValueKind::List => RecordBuffer::of_elements(plain_records(plain)),
            ValueKind::Stream => SharedNames::encode_plain(self, plain_records(plain)),
            ValueKind::SortedSet => self.encode_sorted_set(plain, seed),
            _ => plain_records(plain).collect(),
        };
        match kind {
            ValueKind::List | ValueKind::Stream => self.insert(range.start, records.records()),
            _ => self.splice(range.start..range.start, records.records(), removed),
        }
        Some(())
    }
}
