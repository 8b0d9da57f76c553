//! Strings as bitmaps: counting, searching and combining bits. Bit 0 is the highest bit of the first byte.

pub(crate) mod bitfield;
pub(crate) mod combine;
pub(crate) mod kernels;
#[cfg(test)]
mod tests;

use std::ops::Range;

use fearless_simd::Level;

use self::kernels::{ones_count, run_length};
use crate::Reply;
use crate::log::write_codec::logged;
use crate::table::long_value::View;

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

    /// The bytes of the value that have bits of the range.
    pub(crate) fn bytes_in(self, value: View<'_>) -> Range<usize> {
        self.clip(value).map_or(0..0, |bits| bytes_of(&bits).0)
    }

    /// The bits of the range that are in the value. `None` if there are none.
    fn clip(self, value: View<'_>) -> Option<Range<usize>> {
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

/// The bytes that contain a range which is not empty, and the bits of the first and of the last one that are outside it.
fn bytes_of(bits: &Range<usize>) -> (Range<usize>, u8, u8) {
    let last = bits.end - 1;
    (bits.start / 8..last / 8 + 1, !(0xff >> (bits.start % 8)), 0x7f >> (last % 8))
}

/// `BITCOUNT`.
pub(crate) fn count(value: Option<View<'_>>, range: BitRange) -> Reply<'static> {
    let value = value.unwrap_or(View::Whole(b""));
    let is_reversed = range.first < 0 && range.last.is_some_and(|last| last < range.first);
    let Some(bits) = range.clip(value).filter(|_| !is_reversed) else { return Reply::Int(0) };
    let (bytes, before, after) = bytes_of(&bits);
    let outside = (value.byte(bytes.start) & before).count_ones()
        + (value.byte(bytes.end - 1) & after).count_ones();
    let ones: u64 = value.pieces(bytes).map(|piece| ones_count(Level::new(), piece)).sum();
    Reply::Int(ones as i64 - i64::from(outside))
}

/// Upper bound of the bytes that [`position`] examines. It repeats the start of the search.
pub(crate) fn searched_bytes(value: View<'_>, bit: bool, range: BitRange) -> usize {
    const PROBED_BYTES: usize = 4096;
    let bytes = range.bytes_in(value);
    // The bits of the first byte may be before the range.
    let mut probed = value.pieces(bytes.start + 1..bytes.start + PROBED_BYTES);
    let without_bit = if bit { 0 } else { 0xff };
    let ends_early = probed.any(|piece| run_length(Level::new(), piece, without_bit) < piece.len());
    if ends_early { bytes.len().min(PROBED_BYTES) } else { bytes.len() }
}

/// `BITPOS`.
pub(crate) fn position(value: Option<View<'_>>, bit: bool, range: BitRange) -> Reply<'static> {
    let Some(value) = value else { return Reply::Int(if bit { -1 } else { 0 }) };
    let Some(bits) = range.clip(value) else { return Reply::Int(-1) };
    let (bytes, before, _) = bytes_of(&bits);
    let without_bit = if bit { 0 } else { 0xff };
    let mut at = bytes.start;
    let mut matches = (value.byte(at) ^ without_bit) & !before;
    if matches == 0 {
        at += 1;
        for piece in value.pieces(at..bytes.end) {
            let length = run_length(Level::new(), piece, without_bit);
            at += length;
            if length < piece.len() {
                break;
            }
        }
        // The bits after the end of the value are not set.
        matches = value.byte(at) ^ without_bit;
    }
    let found = at * 8 + matches.leading_zeros() as usize;
    let end = bits.end + usize::from(range.last.is_none());
    Reply::Int(if found < end { found as i64 } else { -1 })
}
