//! The numbers that clients get as cursors of `SCAN`.
//!
//! ```text
//! short                 hash 16, slot 14, place 22, a set bit     below 2^53, so exact in JavaScript and Lua
//! long, any-key port    slot 14, place 32, 16 zero bits
//! long, cluster port    hash 16, slot 14, place 32                even, because no slot has 2^32 buckets
//! ```
//! The hash is that of the slots which the node led at the start, and 0 on the any-key port. The number 0 is the start and the
//! end.
//!
//! Only a slot with over 2^22 buckets, or 200 million keys, needs long cursors.

use scatterhoard_store::Cursor;

/// Bits of a [`Cursor`].
const POSITION_BITS: u32 = 62;

/// Low bits of a position that each form omits.
const SHORT_OMITTED_BITS: u32 = 26;
const LONG_OMITTED_BITS: u32 = 16;

/// Cursor of a scan on the cluster port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MarkedCursor {
    pub(super) slots_hash: u16,
    pub(super) position: Cursor,
}

impl MarkedCursor {
    pub(super) fn number(self) -> u64 {
        self.short_number().unwrap_or_else(|| self.pack(LONG_OMITTED_BITS))
    }

    /// `None`: not a cursor from the cluster port.
    pub(super) fn parse(number: u64) -> Option<Self> {
        Self::parse_short(number).or_else(|| Self::unpack(number, LONG_OMITTED_BITS))
    }

    fn short_number(self) -> Option<u64> {
        if self.position == Cursor::START {
            return Some(0);
        }
        let fits = self.position.number().trailing_zeros() >= SHORT_OMITTED_BITS;
        fits.then(|| self.pack(SHORT_OMITTED_BITS) << 1 | 1)
    }

    fn parse_short(number: u64) -> Option<Self> {
        Self::unpack(number >> 1, SHORT_OMITTED_BITS).filter(|_| number & 1 == 1)
    }

    fn pack(self, omitted_bits: u32) -> u64 {
        u64::from(self.slots_hash) << (POSITION_BITS - omitted_bits)
            | self.position.number() >> omitted_bits
    }

    fn unpack(number: u64, omitted_bits: u32) -> Option<Self> {
        let kept_bits = POSITION_BITS - omitted_bits;
        let slots_hash = u16::try_from(number >> kept_bits).ok()?;
        let position = Cursor::new((number & ((1 << kept_bits) - 1)) << omitted_bits);
        Some(Self { slots_hash, position })
    }
}

/// The cursor of a scan of a whole database.
pub(super) fn cursor_number(position: Cursor) -> u64 {
    MarkedCursor { slots_hash: 0, position }.short_number().unwrap_or(position.number())
}

/// The position of a scan of a whole database.
pub(super) fn parse_cursor(number: u64) -> Cursor {
    const UNIT: u64 = 1 << LONG_OMITTED_BITS;
    match MarkedCursor::parse_short(number) {
        Some(MarkedCursor { slots_hash: 0, position }) => position,
        // That scan has covered only the slots of one node.
        Some(_) => Cursor::START,
        // JavaScript changes the last digits of a long cursor.
        None => Cursor::new(number.saturating_add(UNIT / 2) / UNIT * UNIT),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_return_their_position() {
        for slot in [0, 1, 31, 32, 16_383_u64] {
            for place in [1 << 17, 1 << 25, 1 << 26, 1 << 47, 0x3f_ffff << 26] {
                let position = Cursor::new(slot << 48 | place);
                for slots_hash in [0, 0xffff] {
                    let marked = MarkedCursor { slots_hash, position };
                    assert_eq!(MarkedCursor::parse(marked.number()), Some(marked));
                    assert_eq!(parse_cursor(cursor_number(position)), position);
                    assert!(marked.number() < 1 << 53 || place < 1 << 26);
                }
            }
        }
        assert_eq!(MarkedCursor::parse(1 << 62), None);
    }

    #[test]
    fn a_long_cursor_survives_the_rounding_of_javascript() {
        let position = Cursor::new(0x3fff_8000_0002_0000);
        let number = cursor_number(position);
        assert_eq!(number, position.number());
        assert_eq!(parse_cursor((number as f64).to_string().parse().unwrap()), position);
    }

    #[test]
    fn a_cursor_of_the_cluster_port_starts_over_on_the_any_key_port() {
        let marked = MarkedCursor { slots_hash: 4, position: Cursor::new(7 << 48) };
        assert_eq!(parse_cursor(marked.number()), Cursor::START);
    }
}
