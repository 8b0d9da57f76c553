//! Encoding of the fields of writes, and a macro that derives it for enums and structs.
//!
//! Rejected: serde, which encodes borrowed bytes one by one, and the derive macros of bincode, which allocate
//! what a corrupt count announces.

use super::{decode_expire_condition, decode_expiry, encode_expiry, expire_condition_code};
use crate::codec::{FieldReader, put_bytes, put_count};
use crate::{CorruptEntry, ExpireCondition, Expiry, LongDouble};

/// A value in a log entry. Its encoding has at least one byte.
pub(crate) trait Field<'a>: Sized {
    fn encode(&self, out: &mut Vec<u8>);

    fn decode(fields: &mut FieldReader<'a>) -> Result<Self, CorruptEntry>;
}

/// Defines a type that implements [`Field`]. A variant is encoded as its code, followed by its fields in order.
/// Codes and fields must never change. A lifetime must be named `'a`.
macro_rules! logged {
    ($(#[$meta:meta])* $visibility:vis enum $name:ident $(<$life:lifetime>)? {$(
        $(#[$variant_meta:meta])* $variant:ident $({ $($field:ident: $type:ty),* $(,)? })? = $code:literal,
    )*}) => {
        $(#[$meta])*
        #[allow(missing_docs, reason = "each field is named after its command argument")]
        $visibility enum $name $(<$life>)? {$(
            $(#[$variant_meta])* $variant $({ $($field: $type),* })?,
        )*}

        crate::write_codec::logged!(@impl $name $(<$life>)? $($life)?; |this, out, fields| {
            match this {$(
                $name::$variant $({ $($field),* })? => {
                    out.push($code);
                    $($(crate::write_codec::Field::encode($field, out);)*)?
                }
            )*}
        } {
            match fields.byte()? {
                $($code => $name::$variant $({ $($field: crate::write_codec::Field::decode(fields)?),* })?,)*
                _ => return Err(crate::CorruptEntry(concat!("unknown ", stringify!($name)))),
            }
        });
    };
    ($(#[$meta:meta])* $visibility:vis struct $name:ident $(<$life:lifetime>)? {$(
        $(#[$field_meta:meta])* pub $field:ident: $type:ty,
    )*}) => {
        $(#[$meta])*
        $visibility struct $name $(<$life>)? {$($(#[$field_meta])* pub $field: $type,)*}

        crate::write_codec::logged!(@impl $name $(<$life>)? $($life)?; |this, out, fields| {
            $(crate::write_codec::Field::encode(&this.$field, out);)*
        } {
            $name { $($field: crate::write_codec::Field::decode(fields)?),* }
        });
    };
    (@impl $name:ident; $($rest:tt)*) => { crate::write_codec::logged!(@impl $name 'a; $($rest)*); };
    (@impl $name:ident $(<$argument:lifetime>)? $life:lifetime; |$this:ident, $out:ident, $fields:ident|
        $encode:block $decode:block
    ) => {
        impl<$life> crate::write_codec::Field<$life> for $name $(<$argument>)? {
            fn encode(&self, $out: &mut Vec<u8>) {
                let $this = self;
                $encode
            }

            fn decode($fields: &mut crate::codec::FieldReader<$life>) -> Result<Self, crate::CorruptEntry> {
                Ok($decode)
            }
        }
    };
}
pub(crate) use logged;

/// Implements [`Field`] with two expressions.
macro_rules! fields {
    ($life:lifetime, $this:ident, $out:ident, $fields:ident; $($type:ty => $encode:expr, $decode:expr;)*) => {$(
        impl<$life> Field<$life> for $type {
            fn encode(&self, $out: &mut Vec<u8>) {
                let $this = *self;
                $encode;
            }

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
    u64 => out.extend(this.to_le_bytes()), fields.fixed().map(u64::from_le_bytes);
    i64 => out.extend(this.to_le_bytes()), fields.fixed().map(i64::from_le_bytes);
    f64 => out.extend(this.to_le_bytes()),
        Some(f64::from_le_bytes(fields.fixed()?)).filter(|number| !number.is_nan()).ok_or(NOT_A_NUMBER);
    LongDouble => out.extend(this.to_bytes()), LongDouble::from_bytes(fields.fixed()?).ok_or(NOT_A_NUMBER);
    Expiry => encode_expiry(out, this), decode_expiry(fields);
    ExpireCondition => out.push(expire_condition_code(this)), decode_expire_condition(fields.byte()?);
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
