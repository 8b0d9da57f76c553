//! Strings as bitmaps: counting, searching and combining bits. Bit 0 is the highest bit of the first byte.

pub(crate) mod bitfield;

use std::ops::Range;

use crate::log::write_codec::logged;
use crate::table::item::ValueKind;
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::{OpError, Reply};

/// Maximum total length of the sources of a `BITOP`, unless one value may be longer. A short request can name
/// a large value many times, and is applied without interruption.
pub(crate) const SOURCES_BYTES_MAX: usize = 64 << 20;

/// A part of a bitmap. Both ends are included; negative positions count from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitRange {
    /// The first position.
    pub first: i64,
    /// The last position. `None`: the range includes the zeros after the end of the value.
    pub last: Option<i64>,
    /// Unit of both positions.
    pub unit: BitUnit,
}

/// Unit of the positions in a [`BitRange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitUnit {
    /// Bytes.
    Byte,
    /// Bits.
    Bit,
}

logged! {
    /// Operator of `BITOP`: the condition for a bit of the result.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum BitOperator {
        /// Set in all sources.
        And = 0,
        /// Set in any source.
        Or = 1,
        /// Set in an odd number of sources.
        Xor = 2,
        /// Not set in the only source.
        Not = 3,
        /// Set in the first source and in no other.
        Diff = 4,
        /// Not set in the first source, but in another.
        Diff1 = 5,
        /// Set in the first source and in another.
        AndOr = 6,
        /// Set in exactly one source.
        One = 7,
    }
}

impl BitRange {
    /// The whole bitmap.
    pub const ALL: Self = Self { first: 0, last: None, unit: BitUnit::Byte };

    /// The bits of the range that are in the value. `None` if there are none.
    fn clip(self, value: &[u8]) -> Option<Range<usize>> {
        let unit_bits = match self.unit {
            BitUnit::Byte => 8,
            BitUnit::Bit => 1,
        };
        let length = (value.len() * 8 / unit_bits) as i64;
        let index =
            |position: i64| if position < 0 { (length + position).max(0) } else { position };
        let (first, last) = (index(self.first), index(self.last.unwrap_or(-1)).min(length - 1));
        (first <= last).then(|| first as usize * unit_bits..(last as usize + 1) * unit_bits)
    }
}

/// Bits after the end of the value are not set.
pub(crate) fn is_set(value: &[u8], bit: usize) -> bool {
    value.get(bit / 8).is_some_and(|byte| byte & (0x80 >> (bit % 8)) != 0)
}

/// Splits a range into the bits before the first whole word, the whole words, and the bits after them.
fn split_words(value: &[u8], bits: Range<usize>) -> (Range<usize>, &[[u8; 8]], Range<usize>) {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let (words, _) = value[start / 8..bits.end / 8].as_chunks();
    (bits.start..start, words, start + words.len() * 64..bits.end)
}

/// `BITCOUNT`.
pub(crate) fn count(value: Option<&[u8]>, range: BitRange) -> Reply<'static> {
    let value = value.unwrap_or_default();
    let is_reversed = range.first < 0 && range.last.is_some_and(|last| last < range.first);
    let Some(bits) = range.clip(value).filter(|_| !is_reversed) else { return Reply::Int(0) };
    let (head, words, tail) = split_words(value, bits);
    let ones = words.iter().map(|word| i64::from(u64::from_ne_bytes(*word).count_ones()));
    Reply::Int(ones.sum::<i64>() + head.chain(tail).filter(|&at| is_set(value, at)).count() as i64)
}

/// `BITPOS`.
pub(crate) fn position(value: Option<&[u8]>, bit: bool, range: BitRange) -> Reply<'static> {
    let Some(value) = value else { return Reply::Int(if bit { -1 } else { 0 }) };
    let Some(bits) = range.clip(value) else { return Reply::Int(-1) };
    let (head, words, tail) = split_words(value, bits);
    let without_bit = if bit { [0; 8] } else { [0xff; 8] };
    let skipped_count = words.iter().take_while(|&&word| word == without_bit).count();
    let rest = head.end + skipped_count * 64..tail.end + usize::from(range.last.is_none());
    Reply::Int(head.chain(rest).find(|&at| is_set(value, at) == bit).map_or(-1, |at| at as i64))
}

fn merge(target: &mut [u8], source: &[u8], operator: impl Fn(u8, u8) -> u8) {
    target.iter_mut().zip(source).for_each(|(target, &source)| *target = operator(*target, source));
}

/// Intermediate result of a `BITOP`. The cost of a source depends only on its own length.
struct Combination {
    operator: BitOperator,
    length: usize,
    bits: Vec<u8>,
    /// For `One`, the bits that are set in several sources. Otherwise those of the sources after the first.
    mask: Vec<u8>,
}

impl Combination {
    fn new(operator: BitOperator, first: &[u8], length: usize) -> Self {
        let mut bits = vec![0; length];
        bits[..first.len()].copy_from_slice(first);
        Self { operator, length, bits, mask: Vec::new() }
    }

    fn add(&mut self, source: &[u8]) {
        match self.operator {
            BitOperator::And => {
                self.bits.truncate(source.len());
                merge(&mut self.bits, source, |a, b| a & b);
            }
            BitOperator::Or | BitOperator::Not => merge(&mut self.bits, source, |a, b| a | b),
            BitOperator::Xor => merge(&mut self.bits, source, |a, b| a ^ b),
            BitOperator::Diff | BitOperator::Diff1 | BitOperator::AndOr => {
                self.mask.resize(self.length, 0);
                merge(&mut self.mask, source, |a, b| a | b);
            }
            BitOperator::One => {
                self.mask.resize(self.length, 0);
                for ((seen, repeated), byte) in self.bits.iter_mut().zip(&mut self.mask).zip(source)
                {
                    *repeated |= *seen & byte;
                    *seen |= byte;
                }
            }
        }
    }

    fn finish(self) -> Vec<u8> {
        let Self { operator, length, mut bits, mask } = self;
        match operator {
            BitOperator::And => bits.resize(length, 0),
            BitOperator::Or | BitOperator::Xor => {}
            BitOperator::Not => bits.iter_mut().for_each(|byte| *byte = !*byte),
            BitOperator::Diff | BitOperator::One => merge(&mut bits, &mask, |a, b| a & !b),
            BitOperator::Diff1 => merge(&mut bits, &mask, |a, b| !a & b),
            BitOperator::AndOr => merge(&mut bits, &mask, |a, b| a & b),
        }
        bits
    }
}

impl Writer<'_> {
    pub(crate) fn combine_bits(
        &mut self,
        operator: BitOperator,
        to: &[u8],
        sources: &[&[u8]],
    ) -> Outcome {
        let (mut length, mut total) = (0, 0);
        for key in sources {
            let key_slot = self.find_key(key);
            let bytes = self.string_at(key_slot)?.map_or(0, |at| self.table.item(at).value_len());
            (length, total) = (length.max(bytes), total + bytes);
        }
        if total > SOURCES_BYTES_MAX.max(self.value_bytes_max) {
            return Err(OpError::BitSourcesTooLarge);
        }
        if length == 0 {
            let target = self.find_key(to);
            self.remove(target);
            return Ok(Reply::Int(0));
        }
        let mut combination =
            Combination::new(operator, &self.string_or_empty(sources[0])?, length);
        for key in &sources[1..] {
            combination.add(&self.string_or_empty(key)?);
        }
        let (target, value) = (self.find_key(to), combination.finish());
        self.put(target, NewEntry { kind: ValueKind::Modified, ..NewEntry::plain(&value, None) });
        Ok(Reply::Int(length as i64))
    }

    fn string_or_empty(&mut self, key: &[u8]) -> Result<std::borrow::Cow<'_, [u8]>, OpError> {
        let key_slot = self.find_key(key);
        Ok(self.string_at(key_slot)?.map(|at| self.table.item(at).value()).unwrap_or_default())
    }
}
