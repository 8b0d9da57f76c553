//! Single bits, and integers of any width, at bit offsets of a string.

use crate::log::codec::FieldReader;
use crate::log::write_codec::{Field, logged};
use crate::table::item::Item;
use crate::table::long_value::View;
use crate::table::reader::Reader;
use crate::table::writer::{NewEntry, Outcome, Writer};
use crate::{CorruptEntry, OpError, Reply};

logged! {
    /// Type of a [`BitField`]. All its values fit into an `i64`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct FieldType {
        pub(crate) is_signed: bool,
        bits: u8,
    } where FieldType::check
}

logged! {
    /// An integer in a string, with the most significant bit first.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct BitField {
        /// Sign and width.
        pub kind: FieldType,
        /// Position of the first bit.
        pub offset: u64,
    }
}

/// A subcommand of `BITFIELD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldOp {
    /// Returns the value.
    Get,
    /// Sets the value and returns the previous one.
    Set(i64, FieldOverflow),
    /// Adds to the value and returns the sum.
    Add(i64, FieldOverflow),
}

/// Not derived, because the log has the fields of a variant in reverse order.
impl Field<'_> for FieldOp {
    fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Get => out.push(0),
            Self::Set(number, overflow) => (1_u8, (overflow, number)).encode(out),
            Self::Add(number, overflow) => (2_u8, (overflow, number)).encode(out),
        }
    }

    fn decode(fields: &mut FieldReader<'_>) -> Result<Self, CorruptEntry> {
        match fields.byte()? {
            0 => Ok(Self::Get),
            1 => Field::decode(fields).map(|(overflow, number)| Self::Set(number, overflow)),
            2 => Field::decode(fields).map(|(overflow, number)| Self::Add(number, overflow)),
            _ => Err(CorruptEntry("unknown FieldOp")),
        }
    }
}

logged! {
    /// Handling of a number that does not fit into its field.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum FieldOverflow {
        /// Stores the lowest bits.
        Wrap = 0,
        /// Stores the minimum or the maximum.
        Saturate = 1,
        /// Keeps the field and returns `Nil`.
        Fail = 2,
    }
}

impl FieldType {
    /// A type in two's complement. `None` unless `bits` is in `[1, 64]`.
    #[must_use]
    pub fn signed(bits: u8) -> Option<Self> {
        (1..=64).contains(&bits).then_some(Self { is_signed: true, bits })
    }

    /// A type without a sign. `None` unless `bits` is in `[1, 63]`.
    #[must_use]
    pub fn unsigned(bits: u8) -> Option<Self> {
        (1..=63).contains(&bits).then_some(Self { is_signed: false, bits })
    }

    /// The width in bits.
    #[must_use]
    pub fn bits(self) -> u8 {
        self.bits
    }

    fn check(&self) -> Result<(), CorruptEntry> {
        let new = if self.is_signed { Self::signed } else { Self::unsigned };
        new(self.bits).map(drop).ok_or(CorruptEntry("invalid width of a bit field"))
    }

    /// The value of the lowest bits of a number.
    fn wrap(self, number: i64) -> i64 {
        let unused = 64 - self.bits;
        let top = number << unused;
        if self.is_signed { top >> unused } else { (top.cast_unsigned() >> unused).cast_signed() }
    }

    fn fit(self, number: i128, overflow: FieldOverflow) -> Option<i64> {
        let min = if self.is_signed { -(1 << (self.bits - 1)) } else { 0 };
        let nearest = number.clamp(min, min + (1 << self.bits) - 1);
        match overflow {
            FieldOverflow::Wrap => Some(self.wrap(number as i64)),
            FieldOverflow::Saturate => Some(nearest as i64),
            FieldOverflow::Fail => (nearest == number).then_some(nearest as i64),
        }
    }
}

impl BitField {
    fn bit(offset: u64) -> Self {
        Self { offset, kind: FieldType { is_signed: false, bits: 1 } }
    }

    /// Length of the shortest value that contains the field.
    fn end_byte(self) -> usize {
        self.offset.saturating_add(self.kind.bits.into()).div_ceil(8) as usize
    }

    fn starts_within(self, bytes: usize) -> bool {
        self.offset / 8 < bytes as u64
    }

    /// The 16 bytes from the start of the field as a number, and how many of its bits follow the field.
    fn window(self, value: View<'_>) -> (u128, u8) {
        let bytes = value.array(self.offset as usize / 8);
        (u128::from_be_bytes(bytes), 128 - (self.offset % 8) as u8 - self.kind.bits)
    }

    fn get(self, value: View<'_>) -> i64 {
        let (window, shift) = self.window(value);
        self.kind.wrap((window >> shift) as i64)
    }

    fn set(self, item: &mut Item, number: i64) {
        let (window, shift) = self.window(item.view());
        let mask = ((1 << self.kind.bits) - 1) << shift;
        let window = (window & !mask) | (((number as u128) << shift) & mask);
        let start = self.offset as usize / 8;
        item.write_bytes(start, &window.to_be_bytes()[..self.end_byte() - start]);
    }

    /// Returns the reply, and true if the value has changed.
    fn apply(self, item: &mut Item, op: FieldOp) -> (Reply<'static>, bool) {
        let before = self.get(item.view());
        let (number, overflow) = match op {
            FieldOp::Get => return (Reply::Int(before), false),
            FieldOp::Set(number, overflow) if self.kind.is_signed => (number.into(), overflow),
            // As in Redis, a negative number is too large for an unsigned field, not too small.
            FieldOp::Set(number, overflow) => (number.cast_unsigned().into(), overflow),
            FieldOp::Add(delta, overflow) => (i128::from(before) + i128::from(delta), overflow),
        };
        let Some(after) = self.kind.fit(number, overflow) else { return (Reply::Nil, false) };
        if after != before {
            self.set(item, after);
        }
        (Reply::Int(if matches!(op, FieldOp::Set(..)) { before } else { after }), after != before)
    }
}

/// Length of the shortest value that contains all written fields.
pub(crate) fn written_length(ops: &[(BitField, FieldOp)]) -> usize {
    let written = ops.iter().filter(|(_, op)| *op != FieldOp::Get);
    written.map(|(field, _)| field.end_byte()).max().unwrap_or(0)
}

impl<'s> Reader<'s> {
    pub(crate) fn get_bit(&self, key: &[u8], offset: u64, value_bytes_max: usize) -> Reply<'s> {
        if !BitField::bit(offset).starts_within(value_bytes_max) {
            return Reply::Error(OpError::BitOffset);
        }
        self.with_view(key, |value| Reply::Int(value.map_or(0, |it| BitField::bit(offset).get(it))))
    }

    pub(crate) fn get_fields(
        &self,
        key: &[u8],
        fields: &[BitField],
        value_bytes_max: usize,
    ) -> Reply<'s> {
        if !fields.iter().all(|field| field.starts_within(value_bytes_max)) {
            return Reply::Error(OpError::BitOffset);
        }
        self.with_view(key, |value| {
            let value = value.unwrap_or(View::Whole(b""));
            Reply::Tuple(fields.iter().map(|field| Reply::Int(field.get(value))).collect())
        })
    }
}

impl Writer<'_> {
    pub(crate) fn set_bit(&mut self, key: &[u8], offset: u64, bit: bool) -> Outcome {
        let op = (BitField::bit(offset), FieldOp::Set(bit.into(), FieldOverflow::Wrap));
        Ok(self.update_fields(key, &[op])?.remove(0))
    }

    /// Returns one reply per operation. As in Redis, the value grows even if all operations overflow.
    pub(crate) fn update_fields(
        &mut self,
        key: &[u8],
        ops: &[(BitField, FieldOp)],
    ) -> Result<Vec<Reply<'static>>, OpError> {
        let (length, bytes_max) = (written_length(ops), self.value_bytes_max);
        if !ops.iter().all(|(field, _)| field.starts_within(bytes_max)) {
            return Err(OpError::BitOffset);
        }
        let key_slot = self.find_key(key);
        let at = self.string_at(key_slot)?;
        if length > bytes_max {
            return Err(OpError::TooLong);
        }
        let mut replies = Vec::new();
        let mut update = |item: &mut Item| {
            let mut is_changed = item.value_len() < length;
            item.write_value(length, b"");
            for (field, op) in ops {
                let (reply, has_changed) = field.apply(item, *op);
                replies.push(reply);
                is_changed |= has_changed;
            }
            is_changed
        };
        match at {
            Some(at) => self.modify_if_changed(key_slot, at, update),
            None => {
                let mut item = self.new_item(key, NewEntry::plain(b"", None));
                update(&mut item);
                self.replace_item(key_slot, item);
            }
        }
        Ok(replies)
    }
}
