//! Encoding of writes and their fields in a log entry. A macro derives both directions from the declaration of a type.
//!
//! Rejected: serde, which encodes borrowed bytes one by one, and the derive macros of bincode, which allocate
//! what a corrupt count announces.

use std::borrow::Cow;

use crate::log::codec::{FieldReader, put_bytes, put_count};
use crate::{CorruptEntry, LeaseToken, LongDouble, UnixMillis};

/// A value in a log entry. Its encoding has at least one byte.
pub(crate) trait Field<'a>: Sized {
    fn encode(&self, out: &mut Vec<u8>);

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry>;
}

/// An enum in a log entry, with its code apart from its fields.
pub(crate) trait Variants<'a>: Sized {
    fn code(&self) -> u8;

    fn encode_fields(&self, out: &mut Vec<u8>);

    fn decode_fields(code: u8, fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry>;
}

/// Defines a type that implements [`Field`]. A variant is encoded as its code, followed by its fields in order.
/// Codes and fields must never change. A lifetime must be named `'a`.
///
/// * `Variant(name: Type)` is a variant with one unnamed field.
/// * `[one: A, other: B],` before the other fields of a variant are two enums whose codes share a byte.
/// * `where check`, after a field of a variant or after a struct, names a function that may reject the decoded value.
macro_rules! logged {
    ($(#[$meta:meta])* $visibility:vis enum $name:ident $(<$life:lifetime>)? {$(
        $(#[$variant_meta:meta])* $variant:ident $(($only:ident: $only_type:ty))? $({
            $([$low:ident: $low_type:ty, $high:ident: $high_type:ty],)?
            $($field:ident: $type:ty $(where $check:path)?),* $(,)?
        })? = $code:literal,
    )*}) => {
        $(#[$meta])*
        #[allow(missing_docs, reason = "each field is named after its command argument")]
        $visibility enum $name $(<$life>)? {$(
            $(#[$variant_meta])* $variant $(($only_type))? $({
                $($low: $low_type, $high: $high_type,)? $($field: $type),*
            })?,
        )*}

        #[allow(unused_variables, clippy::ptr_arg, reason = "an enum may have no fields")]
        #[deny(unreachable_patterns, reason = "no two variants have the same code")]
        impl<'a> crate::log::write_codec::Variants<'a> for $name $(<$life>)? {
            #[inline]
            fn code(&self) -> u8 {
                match self {
                    $(Self::$variant { .. } => $code,)*
                }
            }

            #[inline]
            fn encode_fields(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $(($only))? $({ $($low, $high,)? $($field),* })? => {
                        $(crate::log::write_codec::Field::encode($only, out);)?
                        $(
                            $(crate::log::write_codec::encode_packed($low, $high, out);)?
                            $(crate::log::write_codec::Field::encode($field, out);)*
                        )?
                    }
                )*}
            }

            #[inline]
            fn decode_fields(
                code: u8,
                fields: &mut crate::log::codec::FieldReader<'a>,
            ) -> Result<Self, crate::CorruptEntry> {
                match code {
                    $($code => {
                        $(let $only = crate::log::write_codec::Field::decode(fields)?;)?
                        $(
                            $(let ($low, $high) = crate::log::write_codec::decode_packed(fields)?;)?
                            $(
                                let $field: $type = crate::log::write_codec::Field::decode(fields)?;
                                $($check(&$field)?;)?
                            )*
                        )?
                        Ok(Self::$variant $(($only))? $({ $($low, $high,)? $($field),* })?)
                    })*
                    _ => Err(crate::CorruptEntry(concat!("unknown ", stringify!($name)))),
                }
            }
        }

        impl<'a> crate::log::write_codec::Field<'a> for $name $(<$life>)? {
            #[inline]
            fn encode(&self, out: &mut Vec<u8>) {
                out.push(crate::log::write_codec::Variants::code(self));
                crate::log::write_codec::Variants::encode_fields(self, out);
            }

            #[inline]
            fn decode(fields: &mut crate::log::codec::FieldReader<'a>) -> Result<Self, crate::CorruptEntry> {
                crate::log::write_codec::Variants::decode_fields(fields.byte()?, fields)
            }
        }
    };
    ($(#[$meta:meta])* $visibility:vis struct $name:ident $(<$life:lifetime>)? {$(
        $(#[$field_meta:meta])* $field_visibility:vis $field:ident: $type:ty,
    )*} $(where $check:path)?) => {
        $(#[$meta])*
        $visibility struct $name $(<$life>)? {$($(#[$field_meta])* $field_visibility $field: $type,)*}

        impl<'a> crate::log::write_codec::Field<'a> for $name $(<$life>)? {
            fn encode(&self, out: &mut Vec<u8>) {
                $(crate::log::write_codec::Field::encode(&self.$field, out);)*
            }

            fn decode(fields: &mut crate::log::codec::FieldReader<'a>) -> Result<Self, crate::CorruptEntry> {
                let decoded = Self { $($field: crate::log::write_codec::Field::decode(fields)?),* };
                $($check(&decoded)?;)?
                Ok(decoded)
            }
        }
    };
}
pub(crate) use logged;

/// Encodes two enums with codes below 16: one byte with both codes, then the fields of each.
#[inline]
pub(crate) fn encode_packed<'a>(
    low: &impl Variants<'a>,
    high: &impl Variants<'a>,
    out: &mut Vec<u8>,
) {
    out.push(low.code() | high.code() << 4);
    low.encode_fields(out);
    high.encode_fields(out);
}

#[inline]
pub(crate) fn decode_packed<'a, Low: Variants<'a>, High: Variants<'a>>(
    fields: &mut FieldReader<'a>,
) -> Result<(Low, High), CorruptEntry> {
    let codes = fields.byte()?;
    Ok((Low::decode_fields(codes & 0x0f, fields)?, High::decode_fields(codes >> 4, fields)?))
}

/// Implements [`Field`] with two expressions.
macro_rules! fields {
    ($life:lifetime, $this:ident, $out:ident, $fields:ident; $($type:ty => $encode:expr, $decode:expr;)*) => {$(
        impl<$life> Field<$life> for $type {
            #[inline]
            fn encode(&self, $out: &mut Vec<u8>) {
                let $this = *self;
                $encode;
            }

            #[inline]
            fn decode($fields: &mut FieldReader<$life>) -> Result<Self, CorruptEntry> {
                $decode
            }
        }
    )*};
}

const NOT_A_NUMBER: CorruptEntry = CorruptEntry("not a number");

fields! { 'a, this, out, fields;
    &'a [u8] => put_bytes(out, this), fields.bytes();
    bool => out.push(this.into()), fields.flag();
    u8 => out.push(this), fields.byte();
    u16 => out.extend(this.to_le_bytes()), fields.fixed().map(u16::from_le_bytes);
    u32 => out.extend(this.to_le_bytes()), fields.fixed().map(u32::from_le_bytes);
    u64 => out.extend(this.to_le_bytes()), fields.fixed().map(u64::from_le_bytes);
    i64 => out.extend(this.to_le_bytes()), fields.fixed().map(i64::from_le_bytes);
    f64 => out.extend(this.to_le_bytes()),
        Some(f64::from_le_bytes(fields.fixed()?)).filter(|number| !number.is_nan()).ok_or(NOT_A_NUMBER);
    LongDouble => out.extend(this.to_bytes()), LongDouble::from_bytes(fields.fixed()?).ok_or(NOT_A_NUMBER);
    UnixMillis => this.millis().encode(out), u64::decode(fields).map(UnixMillis::new);
    LeaseToken => this.0.encode(out), u64::decode(fields).map(LeaseToken);
}

impl<'a> Field<'a> for Cow<'a, [u8]> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self);
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        fields.bytes().map(Cow::Borrowed)
    }
}

impl<'a, T: Field<'a>> Field<'a> for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().encode(out);
        self.iter().for_each(|value| value.encode(out));
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        fields.flag()?.then(|| T::decode(fields)).transpose()
    }
}

impl<'a, T: Field<'a>> Field<'a> for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_count(out, self.len());
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        fields.list(T::decode)
    }
}

impl<'a, T: Field<'a>> Field<'a> for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        T::decode(fields).map(Box::new)
    }
}

impl<'a, A: Field<'a>, B: Field<'a>> Field<'a> for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry> {
        Ok((A::decode(fields)?, B::decode(fields)?))
    }
}
