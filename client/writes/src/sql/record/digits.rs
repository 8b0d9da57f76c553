//! Decimal numbers for fields that would otherwise get them through `f64`.

use serde::de::value::SeqDeserializer;
use serde::de::{Expected, IntoDeserializer, Visitor};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Error;
use serde_json::value::RawValue;

use super::parse;

/// Returns true for the visitors of `bigdecimal`, `rust_decimal` and the like. They accept any value, as `serde_json::Value`
/// does, which must get a number. Only their description shows the difference.
pub(super) fn expects_decimal(visitor: &dyn Expected) -> bool {
    let description = visitor.to_string().to_ascii_lowercase();
    description.contains("decimal") && !description.starts_with("struct ")
}

/// A number in JSON, or an array without texts and objects.
pub(super) struct Digits<'de>(&'de str);

impl<'de> Digits<'de> {
    pub(super) fn new(json: &'de str) -> Option<Self> {
        (!json.contains(['"', '{'])).then_some(Self(json))
    }
}

impl<'de> IntoDeserializer<'de, Error> for Digits<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Digits<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.as_bytes().first() {
            Some(b'[') => {
                let elements: Vec<&RawValue> = serde_json::from_str(self.0)?;
                SeqDeserializer::new(elements.into_iter().map(|it| Self(it.get())))
                    .deserialize_any(visitor)
            }
            Some(b'-' | b'0'..=b'9') if expects_decimal(&visitor) => visitor.visit_str(self.0),
            _ => parse(self.0, |json| json.deserialize_any(visitor)),
        }
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        parse(self.0, |json| json.deserialize_f32(visitor))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0 == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}
