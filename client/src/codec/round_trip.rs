//! Round-trip check: detects values that a codec does not restore.
//!
//! Values need not implement `PartialEq`, and `None` and `Some(None)` have equal bytes. So the check compares
//! fingerprints of the calls that two values make to a serializer. These ignore the order in lists and maps, which
//! differs between equal hash tables.

use std::any::type_name;
use std::fmt::Error;
use std::hash::{BuildHasher as _, Hash};

use serde::ser::{self, Serialize, Serializer};

use super::CodecError;

/// Returns true if the decoded value equals the original.
pub(super) fn is_restored<V: Serialize, E>(value: &V, decoded: Result<V, E>) -> bool {
    decoded.is_ok_and(|decoded| value.serialize(Fingerprint) == decoded.serialize(Fingerprint))
}

/// The error for a value that is not restored.
pub(super) fn not_restored<V>(codec: &str) -> CodecError {
    CodecError::encode(format!(
        "{codec} would read this {} back changed or not at all; change its type or the codec \
         (usual causes: Some(None), a skipped field without a default, a non-finite float in JSON)",
        type_name::<V>()
    ))
}

pub(super) fn hash(value: impl Hash) -> u64 {
    foldhash::quality::FixedState::default().hash_one(value)
}

/// Serializes a value to its fingerprint.
struct Fingerprint;

/// Fingerprint of a value with parts.
struct Parts {
    sum: u64,
    /// Fingerprint of the current key of a map.
    key: u64,
}

type Name = &'static str;

impl Parts {
    fn of(kind: impl Hash) -> Self {
        Self { sum: hash(kind), key: 0 }
    }

    fn add<T: Serialize + ?Sized>(&mut self, key: impl Hash, value: &T) -> Result<(), Error> {
        self.sum = self.sum.wrapping_add(hash((key, value.serialize(Fingerprint)?)));
        Ok(())
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty)),*) => {
        $(fn $method(self, value: $type) -> Result<u64, Error> {
            Ok(hash((stringify!($type), value)))
        })*
    };
}

impl Serializer for Fingerprint {
    type Ok = u64;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    scalars! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_unit_struct(Name)
    }

    fn serialize_f32(self, value: f32) -> Result<u64, Error> {
        self.serialize_f64(value.into())
    }

    fn serialize_f64(self, value: f64) -> Result<u64, Error> {
        Ok(hash(("f64", value.to_bits())))
    }

    fn serialize_none(self) -> Result<u64, Error> {
        Ok(hash("None"))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<u64, Error> {
        self.serialize_newtype_struct("Some", value)
    }

    fn serialize_unit(self) -> Result<u64, Error> {
        Ok(hash("()"))
    }

    fn serialize_unit_variant(self, name: Name, _: u32, variant: Name) -> Result<u64, Error> {
        Ok(hash((name, variant)))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: Name,
        value: &T,
    ) -> Result<u64, Error> {
        Ok(hash((name, value.serialize(self)?)))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Result<u64, Error> {
        Ok(hash((name, variant, value.serialize(self)?)))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts::of("list"))
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        Ok(Parts::of("tuple"))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts, Error> {
        Ok(Parts::of("map"))
    }

    fn serialize_struct(self, name: Name, _: usize) -> Result<Parts, Error> {
        Ok(Parts::of(name))
    }

    fn serialize_tuple_struct(self, name: Name, _: usize) -> Result<Parts, Error> {
        Ok(Parts::of(name))
    }

    fn serialize_struct_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Parts, Error> {
        Ok(Parts::of((name, variant)))
    }

    fn serialize_tuple_variant(
        self,
        name: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Parts, Error> {
        Ok(Parts::of((name, variant)))
    }
}

macro_rules! parts {
    ($($trait:ident::$method:ident($($name:ident)?)),*) => {
        $(impl ser::$trait for Parts {
            type Ok = u64;
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), Error> {
                self.add(($($name,)?), value)
            }

            fn end(self) -> Result<u64, Error> {
                Ok(self.sum)
            }
        })*
    };
}

parts! {
    SerializeSeq::serialize_element(), SerializeTuple::serialize_element(),
    SerializeTupleStruct::serialize_field(), SerializeTupleVariant::serialize_field(),
    SerializeStruct::serialize_field(name), SerializeStructVariant::serialize_field(name)
}

impl ser::SerializeMap for Parts {
    type Ok = u64;
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.key = key.serialize(Fingerprint)?;
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        self.add(self.key, value)
    }

    fn end(self) -> Result<u64, Error> {
        Ok(self.sum)
    }
}
