//! Encoding of frequent messages: their fields in order, without names or padding. Numbers are big-endian.
//!
//! [`layout!`](crate::layout) derives both directions from one list of fields. `name: Type as Format` selects the
//! encoding of a type that has several:
//!
//! | type | format | bytes |
//! |---|---|---|
//! | unsigned integers, ids, `[u8; N]` | | the value |
//! | `bool` | | one byte; all except 0 are true |
//! | `Bytes`, `&[u8]` | | length `u32`, the bytes |
//! | `Bytes`, `&[u8]` | [`Rest`] | the bytes |
//! | `Option<T>` | [`Optional`] | 0, or 1 and the value |
//! | `Option<T>` | [`Trailing`] | nothing, or the value |
//! | `Vec<T>` | [`Counted`] | the count, the items |
//! | `Vec<T>` | [`Rest`] | the items |
//! | `(A, B)`, `Cow<T>` | | the values |
//!
//! No input causes a panic, and nothing is allocated for a count or length that the input only claims. Byte strings
//! are not copied.
//!
//! Rejected: serde, which has no zero-copy `Bytes`, and whose formats do not give the bytes of released nodes.

mod macros;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::marker::PhantomData;

use bytes::{Bytes, BytesMut};
use scatterhoard_slots::{ClusterId, Database, Generation, NodeId, PartitionId, Slot};

/// A message, or a part of one. It may borrow from an input that lives for `'a`.
///
/// `Format` distinguishes several encodings of one type. With a format of its own, a crate can also implement this
/// trait for the types of other crates.
pub trait Field<'a, Format = Plain>: Sized {
    /// Appends the value. Panics if a length or count does not fit into its number.
    fn write_to(&self, out: &mut impl Writer);

    /// Reads the next value. `None`: the input is malformed, or has another version.
    fn read_from(input: &mut Reader<'a>) -> Option<Self>;

    /// Encodes a whole message, with one allocation.
    fn encode(&self) -> Bytes {
        let mut length = Length(0);
        self.write_to(&mut length);
        let mut out = Vec::with_capacity(length.0);
        self.write_to(&mut out);
        out.into()
    }

    /// Decodes a whole message, and ignores bytes after its last field.
    fn decode(input: impl Into<Reader<'a>>) -> Option<Self> {
        Self::read_from(&mut input.into())
    }

    /// Decodes a whole message, and rejects bytes after its last field.
    fn decode_exact(input: impl Into<Reader<'a>>) -> Option<Self> {
        let mut input = input.into();
        Self::read_from(&mut input).filter(|_| input.rest.is_empty())
    }
}

/// The default format.
pub struct Plain;

/// Format of a list after its count, which has the type `Count`. The items have the format `Item`, and at least one byte.
pub struct Counted<Count, Item = Plain, const COUNT_MAX: usize = { usize::MAX }>(
    PhantomData<(Count, Item)>,
);

/// Format of a list or byte string that ends with the message. The items have the format `Item`, and at least one byte.
pub struct Rest<Item = Plain, const COUNT_MAX: usize = { usize::MAX }>(PhantomData<Item>);

/// Format of an option after a flag. The value has the format `Item`.
pub struct Optional<Item = Plain>(PhantomData<Item>);

/// Format of an option that is `None` if the message ends before it.
pub struct Trailing;

/// The destination of encoded bytes.
pub trait Writer {
    /// Appends bytes.
    fn write(&mut self, bytes: &[u8]);
}

impl Writer for Vec<u8> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

impl Writer for BytesMut {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// Only counts the bytes.
struct Length(usize);

impl Writer for Length {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
}

/// The position in a message. Decoded `Bytes` share the memory of a `&Bytes`, and are copied from a `&[u8]`.
pub struct Reader<'a> {
    rest: &'a [u8],
    shared: Option<&'a Bytes>,
}

impl<'a> From<&'a Bytes> for Reader<'a> {
    #[inline]
    fn from(message: &'a Bytes) -> Self {
        Self { rest: message, shared: Some(message) }
    }
}

impl<'a> From<&'a [u8]> for Reader<'a> {
    #[inline]
    fn from(message: &'a [u8]) -> Self {
        Self { rest: message, shared: None }
    }
}

impl<'a> Reader<'a> {
    /// Returns true at the end of the message.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// Reads the next bytes. `None`: there are fewer.
    #[inline]
    pub fn read(&mut self, length: usize) -> Option<&'a [u8]> {
        self.rest.split_off(..length)
    }

    #[inline]
    fn share(&self, part: &[u8]) -> Bytes {
        self.shared.map_or_else(|| Bytes::copy_from_slice(part), |message| message.slice_ref(part))
    }
}

impl<'a, const N: usize> Field<'a> for [u8; N] {
    #[inline]
    fn write_to(&self, out: &mut impl Writer) {
        out.write(self);
    }

    #[inline]
    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        input.read(N)?.try_into().ok()
    }
}

crate::encode_as! {
    u8 => [u8; 1], u8::to_be_bytes, u8::from_be_bytes;
    u16 => [u8; 2], u16::to_be_bytes, u16::from_be_bytes;
    u32 => [u8; 4], u32::to_be_bytes, u32::from_be_bytes;
    u64 => [u8; 8], u64::to_be_bytes, u64::from_be_bytes;
    u128 => [u8; 16], u128::to_be_bytes, u128::from_be_bytes;
    bool => u8, u8::from, |number| number != 0;
    ClusterId => u128, ClusterId::number, ClusterId::new;
    Database => u8, Database::number, Database::new;
    Generation => u32, Generation::number, Generation::new;
    NodeId => u64, NodeId::number, NodeId::new;
    PartitionId => u16, PartitionId::number, PartitionId::new;
    Slot => u16, Slot::number, Slot::new;
}

impl<'a> Field<'a> for &'a [u8] {
    #[inline]
    fn write_to(&self, out: &mut impl Writer) {
        u32::try_from(self.len()).expect("byte strings are shorter than 4 GiB").write_to(out);
        out.write(self);
    }

    #[inline]
    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        let length = u32::read_from(input)?;
        input.read(length as usize)
    }
}

impl<'a> Field<'a, Rest> for &'a [u8] {
    #[inline]
    fn write_to(&self, out: &mut impl Writer) {
        out.write(self);
    }

    #[inline]
    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        Some(std::mem::take(&mut input.rest))
    }
}

/// Implements [`Field`] for `Bytes` in formats of `&[u8]`.
macro_rules! shared_bytes {
    ($($format:ty),*) => {$(
        impl<'a> Field<'a, $format> for Bytes {
            #[inline]
            fn write_to(&self, out: &mut impl Writer) {
                <&[u8] as Field<'_, $format>>::write_to(&&self[..], out);
            }

            #[inline]
            fn read_from(input: &mut Reader<'a>) -> Option<Self> {
                <&[u8] as Field<'a, $format>>::read_from(input).map(|part| input.share(part))
            }
        }
    )*};
}

shared_bytes!(Plain, Rest);

impl<'a, T: Field<'a, Item>, Item> Field<'a, Optional<Item>> for Option<T> {
    fn write_to(&self, out: &mut impl Writer) {
        self.is_some().write_to(out);
        self.iter().for_each(|value| value.write_to(out));
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        match u8::read_from(input)? {
            0 => Some(None),
            1 => T::read_from(input).map(Some),
            _ => None,
        }
    }
}

impl<'a, T: Field<'a>> Field<'a, Trailing> for Option<T> {
    fn write_to(&self, out: &mut impl Writer) {
        self.iter().for_each(|value| value.write_to(out));
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        if input.rest.is_empty() { Some(None) } else { T::read_from(input).map(Some) }
    }
}

impl<'a, T, Count, Item, const COUNT_MAX: usize> Field<'a, Counted<Count, Item, COUNT_MAX>>
    for Vec<T>
where
    T: Field<'a, Item>,
    Count: Field<'a> + TryFrom<usize> + TryInto<usize>,
{
    fn write_to(&self, out: &mut impl Writer) {
        let Ok(count) = Count::try_from(self.len()) else { panic!("a list exceeds its count") };
        count.write_to(out);
        self.iter().for_each(|item| item.write_to(out));
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        let count: usize = Count::read_from(input)?.try_into().ok()?;
        if count > COUNT_MAX.min(input.rest.len()) {
            return None;
        }
        let mut items = Self::new();
        for _ in 0..count {
            items.push(T::read_from(input)?);
        }
        Some(items)
    }
}

impl<'a, T: Field<'a, Item>, Item, const COUNT_MAX: usize> Field<'a, Rest<Item, COUNT_MAX>>
    for Vec<T>
{
    fn write_to(&self, out: &mut impl Writer) {
        self.iter().for_each(|item| item.write_to(out));
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        let mut items = Self::new();
        while !input.rest.is_empty() && items.len() < COUNT_MAX {
            items.push(T::read_from(input)?);
        }
        input.rest.is_empty().then_some(items)
    }
}

impl<'a, A: Field<'a>, B: Field<'a>> Field<'a> for (A, B) {
    fn write_to(&self, out: &mut impl Writer) {
        self.0.write_to(out);
        self.1.write_to(out);
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        Some((A::read_from(input)?, B::read_from(input)?))
    }
}

/// The sender borrows the value, and the receiver owns it.
impl<'a, T: Field<'a> + Clone> Field<'a> for Cow<'a, T> {
    fn write_to(&self, out: &mut impl Writer) {
        T::write_to(self, out);
    }

    fn read_from(input: &mut Reader<'a>) -> Option<Self> {
        T::read_from(input).map(Cow::Owned)
    }
}
