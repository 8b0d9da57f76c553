//! Finds facts about a value that its JSON hides: the types of its fields, and floating-point numbers that are not finite.
//! serde_json writes those as `null`, without an error. Pure.

use std::any::type_name;

use serde::ser::{self, Error as _};
use serde::{Serialize, Serializer};
use serde_json::Error;

/// The names of the fields of a struct, and of the types that serialize them.
pub(super) type FieldTypes = Vec<(&'static str, &'static str)>;

/// # Errors
/// The value contains NaN or an infinity. The error names the fields that lead to it.
pub(super) fn check_finite(value: &(impl Serialize + ?Sized)) -> Result<FieldTypes, Error> {
    value.serialize(Check::default())
}

#[derive(Default)]
struct Check {
    /// The last key of a map.
    key: String,
    fields: FieldTypes,
}

fn check_field(name: &str, value: &(impl Serialize + ?Sized)) -> Result<(), Error> {
    let error = |error| Error::custom(format_args!("field {name}: {error}"));
    check_finite(value).map(drop).map_err(error)
}

/// Implements methods that ignore their arguments.
macro_rules! accept {
    ($result:ty = $value:expr; $($method:ident($($argument:ty),*))*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$result, Error> {
            Ok($value)
        }
    )*};
}

impl Serializer for Check {
    type Ok = FieldTypes;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Result<FieldTypes, Error> {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Result<FieldTypes, Error> {
        if number.is_finite() {
            Ok(Vec::new())
        } else {
            Err(Error::custom("the number is not finite"))
        }
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<FieldTypes, Error> {
        check_finite(value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _name: &'static str,
        value: &T,
    ) -> Result<FieldTypes, Error> {
        check_finite(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _name: &'static str,
        _index: u32,
        _variant: &'static str,
        value: &T,
    ) -> Result<FieldTypes, Error> {
        check_finite(value)
    }

    accept! { FieldTypes = Vec::new();
        serialize_bool(bool) serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_i128(i128) serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_u128(u128) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_none()
        serialize_unit() serialize_unit_struct(&'static str) serialize_unit_variant(&'static str, u32, &'static str)
    }

    accept! { Self = Self::default();
        serialize_seq(Option<usize>) serialize_tuple(usize) serialize_tuple_struct(&'static str, usize)
        serialize_tuple_variant(&'static str, u32, &'static str, usize) serialize_map(Option<usize>)
        serialize_struct(&'static str, usize) serialize_struct_variant(&'static str, u32, &'static str, usize)
    }
}

/// Implements the traits for values with parts.
macro_rules! check_parts {
    ($($name:ident::$method:ident($($field:ident)?) $check:ident),*) => {$(
        impl ser::$name for Check {
            type Ok = FieldTypes;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($field: &'static str,)? value: &T) -> Result<(), Error> {
                $(self.fields.push(($field, type_name::<T>()));)?
                $check($($field,)? value).map(drop)
            }

            fn end(self) -> Result<FieldTypes, Error> {
                Ok(self.fields)
            }
        }
    )*};
}

check_parts! {
    SerializeSeq::serialize_element() check_finite,
    SerializeTuple::serialize_element() check_finite,
    SerializeTupleStruct::serialize_field() check_finite,
    SerializeTupleVariant::serialize_field() check_finite,
    SerializeStruct::serialize_field(name) check_field,
    SerializeStructVariant::serialize_field(name) check_field
}

impl ser::SerializeMap for Check {
    type Ok = FieldTypes;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        serde_json::to_string(key).map(|key| self.key = key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        check_field(&self.key, value)
    }

    accept! { FieldTypes = Vec::new(); end() }
}
