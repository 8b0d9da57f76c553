//! Conversion between rows and serializable types. Pure.

use scatterhoard_pending::{Row, RowContent, Value};
use serde::de::value::MapDeserializer;
use serde::de::{DeserializeOwned, IntoDeserializer, Visitor};
use serde::{Deserializer, Serialize, forward_to_deserialize_any};
use serde_json::Error;

use super::database::TableRow;
use super::rows::timestamp_text;
use super::table::{JsonRow, columns};
use crate::Reason;

/// Returns a column for each field.
pub(super) fn to_columns(record: &impl Serialize) -> Result<TableRow, Reason> {
    let fields: JsonRow = serde_json::from_str(&serde_json::to_string(record)?)?;
    columns(&fields)
}

/// Creates a record from the columns of a row. A row that does not exist in the database yet may lack its key.
pub(super) fn from_content<T: DeserializeOwned>(
    row: &Row<'_>,
    mut content: RowContent,
) -> Result<T, Reason> {
    for (name, value) in row.key() {
        content.entry(name.as_str().to_owned()).or_insert(value);
    }
    let column = |(name, value)| Ok((name, Column(json(value)?)));
    let columns = content.into_iter().map(column).collect::<Result<Vec<_>, Reason>>()?;
    Ok(T::deserialize(MapDeserializer::new(columns.into_iter()))?)
}

fn json(value: Value) -> Result<serde_json::Value, Reason> {
    Ok(match value {
        Value::Null => serde_json::Value::Null,
        Value::Bool(value) => value.into(),
        Value::Int(number) => number.into(),
        Value::Float(number) => number.into(),
        Value::Text(text) => text.into(),
        Value::Bytes(bytes) => bytes.into(),
        Value::Timestamp(micros) => timestamp_text(micros)?.into(),
        Value::Json(json) => serde_json::from_str(json.as_str())?,
    })
}

/// A value whose type depends on the field: SQLite has neither truth values nor JSON documents.
struct Column(serde_json::Value);

impl Column {
    /// Parses a text.
    fn document(self) -> Result<serde_json::Value, Error> {
        match self.0 {
            serde_json::Value::String(text) => serde_json::from_str(&text),
            other => Ok(other),
        }
    }
}

impl<'de> IntoDeserializer<'de, Error> for Column {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Implements methods for numbers. Those that fit neither `i64` nor `f64` are texts.
macro_rules! deserialize_numbers {
    ($($method:ident => $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.0.as_str().and_then(|text| text.parse().ok()) {
                Some(number) => visitor.$visit(number),
                None => self.0.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Column {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.0.deserialize_any(visitor)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.0.as_i64() {
            Some(number @ 0..=1) => visitor.visit_bool(number == 1),
            _ => self.0.deserialize_bool(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.0.deserialize_enum(name, variants, visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.document()?.deserialize_any(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.document()?.deserialize_any(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    deserialize_numbers! {
        deserialize_u64 => visit_u64, deserialize_i128 => visit_i128, deserialize_u128 => visit_u128,
        deserialize_f32 => visit_f32, deserialize_f64 => visit_f64
    }

    forward_to_deserialize_any! {
        i8 i16 i32 i64 u8 u16 u32 char str string bytes byte_buf unit unit_struct identifier ignored_any
    }
}
