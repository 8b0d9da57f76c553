//! Small sets of integers: sorted numbers of equal width, like the intset of Redis.
//!
//! ```text
//! value    count u16, width u8, number*        a new set has only the count
//! ```
//! The width grows with the largest number, and never shrinks. A set that becomes too large, or gets another member, is
//! converted to [entries](super::map).

use std::ops::Range;

use super::Collection;
use super::editor::Editor;
use super::element::{Element, Text, number_from, width_of};
use super::map::Entry;
use super::op::End;
use super::records::{RecordBuffer, Records};
use super::sequence::{COUNT_BYTES, Sequence};
use crate::table::item::ValueKind;
use crate::text::number::parse_integer;

/// Redis, `set-max-intset-entries`.
pub(super) const INTEGERS_MAX: usize = 512;

const NUMBERS_AT: usize = COUNT_BYTES + 1;

/// Read access to a set of integers.
#[derive(Clone, Copy)]
pub(crate) struct Integers<'s> {
    count: usize,
    width: usize,
    bytes: &'s [u8],
}

impl<'s> Integers<'s> {
    /// `packed` are the count and the rest of the value.
    pub(crate) fn of(packed: Records<'s>) -> Self {
        let (&width, bytes) = packed.as_bytes().split_first().unwrap_or((&0, &[]));
        Self { count: packed.len(), width: width.into(), bytes }
    }

    /// The value with these members. Returns `None` unless they are ascending integers.
    pub(crate) fn encode<'n>(names: impl Iterator<Item = &'n [u8]>) -> Option<Vec<u8>> {
        let numbers: Vec<_> = names.map(parse_integer).collect::<Option<_>>()?;
        numbers.is_sorted_by(|one, next| one < next).then(|| value_of(&numbers))
    }

    /// The packed value with an entry for each member.
    pub(crate) fn to_entries(self) -> Vec<u8> {
        let mut records = RecordBuffer::default();
        for number in self.numbers() {
            Entry::named(&Text::of_number(number)).encode(&[], &mut records);
        }
        [&(self.count as u16).to_le_bytes(), records.records().as_bytes()].concat()
    }

    fn get(self, position: usize) -> i64 {
        number_from(&self.bytes[position * self.width..][..self.width])
    }

    pub(crate) fn numbers(self) -> impl ExactSizeIterator<Item = i64> {
        (0..self.count).map(move |position| self.get(position))
    }

    /// The position of a number, or where to insert it.
    fn search(self, number: i64) -> Result<usize, usize> {
        let (mut low, mut high) = (0, self.count);
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle).cmp(&number) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    pub(crate) fn position_of(self, name: &[u8]) -> Option<usize> {
        self.search(parse_integer(name)?).ok()
    }
}

fn value_of(numbers: &[i64]) -> Vec<u8> {
    let width = numbers.iter().map(|&number| width_of(number)).max().unwrap_or(1);
    let mut value = [&(numbers.len() as u16).to_le_bytes()[..], &[width as u8]].concat();
    numbers.iter().for_each(|number| value.extend_from_slice(&number.to_le_bytes()[..width]));
    value
}

impl<'s> Collection<'s> {
    /// The members of a small set of integers. It has no records and no entries.
    pub(crate) fn integers(self) -> Option<Integers<'s>> {
        match (self.kind, self.records) {
            (ValueKind::IntegerSet, Sequence::Packed(packed)) => Some(Integers::of(packed)),
            _ => None,
        }
    }

    /// Returns true if a set or a sorted set has this member.
    pub(crate) fn contains(self, name: &[u8]) -> bool {
        match self.integers() {
            Some(integers) => integers.position_of(name).is_some(),
            None => self.get(name).is_some(),
        }
    }

    /// The elements of a list or the members of any set at these positions, which must exist.
    pub(crate) fn names(self, range: Range<usize>) -> impl ExactSizeIterator<Item = Text<'s>> {
        let integers = self.integers();
        let stored = if integers.is_some() { 0..0 } else { range.clone() };
        let mut elements = self.records.elements(stored, End::Front);
        range.map(move |position| match integers {
            Some(integers) => Text::of_number(integers.get(position)),
            None => match elements.next().unwrap_or(Element::Text(&[])) {
                Element::Text(record) if self.kind != ValueKind::List => {
                    Text::Borrowed(self.entry_of(record).name)
                }
                element => element.text(),
            },
        })
    }
}

impl Editor<'_> {
    /// Adds a member to a set of integers, and returns true if it is new. Returns `None` if the set has entries, also
    /// because it was converted for this member.
    pub(crate) fn add_integer(&mut self, name: &[u8]) -> Option<bool> {
        let integers = self.collection().integers()?;
        let Integers { count, width, bytes } = integers;
        match parse_integer(name).map(|number| (number, integers.search(number))) {
            Some((_, Ok(_))) => return Some(false),
            Some((number, Err(position))) if count < INTEGERS_MAX && width_of(number) <= width => {
                let at = NUMBERS_AT + position * width;
                self.splice_value(at..at, &number.to_le_bytes()[..width], count + 1);
            }
            Some((number, Err(position))) if count < INTEGERS_MAX => {
                let end = if width == 0 { COUNT_BYTES } else { NUMBERS_AT + bytes.len() };
                let mut numbers: Vec<_> = integers.numbers().collect();
                numbers.insert(position, number);
                self.splice_value(0..end, &value_of(&numbers), count + 1);
            }
            _ => {
                let entries = integers.to_entries();
                self.convert_value(&entries, ValueKind::Set);
                return None;
            }
        }
        Some(true)
    }

    /// Removes the member of any set at this position.
    pub(crate) fn remove_member(&mut self, position: usize) {
        let Some(Integers { count, width, .. }) = self.collection().integers() else {
            return self.remove(position..position + 1);
        };
        let at = NUMBERS_AT + position * width;
        self.splice_value(at..at + width, &[], count - 1);
    }
}
