//! Conversion of rows to deserializable types. Pure.

use std::any::type_name;
use std::borrow::Cow;
use std::cell::{Cell, RefCell};

use serde::de::value::SeqDeserializer;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Error as _, IntoDeserializer as _, MapAccess, SeqAccess,
    Visitor,
};
use serde::{Deserializer, forward_to_deserialize_any};
use serde_json::Error;

use super::dialect::Record;
use super::values::{TimeForm, hexadecimal, parse_time, timestamp_text};
use crate::{SqlOptions, Value};

mod digits;

use digits::{Digits, expects_decimal};

/// Creates a struct or map from the columns by name, a tuple by position, or another type from the only column.
///
/// # Errors
/// They name the column that does not fit.
pub(super) fn from_record<T: DeserializeOwned>(
    record: &Record,
    options: &SqlOptions,
) -> Result<T, Error> {
    let mut current = Cow::Borrowed(record);
    let mut reading = Reading { has_digits: true, ..Reading::default() };
    // The failed column, its first error, and the forms of a time that it has not had yet.
    let mut failure: Option<(usize, _, _)> = None;
    loop {
        let error = match T::deserialize(Columns(&current, &reading)) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        let Some(position) = reading.failed.get() else { return Err(error) };
        let same = failure.filter(|(failed, ..)| *failed >= position);
        let (position, error, mut forms) =
            same.unwrap_or((position, error, TimeForm::all(options).iter()));
        match forms.find_map(|form| form.of(&record[position].1)) {
            Some(time) => current.to_mut()[position].1 = time,
            None if reading.has_digits => reading.has_digits = false,
            None => return Err(with_advice(error, &record[position].1, options)),
        }
        failure = Some((position, error, forms));
        reading = Reading { has_digits: reading.has_digits, ..Reading::default() };
    }
}

/// Explains the error for a time that no other form could replace.
fn with_advice(error: Error, value: &Value, options: &SqlOptions) -> Error {
    let is_time = matches!(value, Value::Text(text) if parse_time(text).is_some());
    if !is_time || TimeForm::all(options).iter().any(|form| form.of(value).is_some()) {
        return error;
    }
    Error::custom(format_args!(
        "{error}; outside UTC, the field and its column must both have a time zone, or both lack one"
    ))
}

/// Returns the names of the types that read these columns, up to the first error. None if `T` is converted from another type.
#[cfg(feature = "cache")]
pub(super) fn reading_types<T: DeserializeOwned>(
    columns: &super::session::TableRow,
) -> Vec<&'static str> {
    let record: Record =
        columns.iter().map(|(name, value)| (name.to_string(), value.clone())).collect();
    let reading = Reading::default();
    let _later_ones_are_unknown = T::deserialize(Columns(&record, &reading));
    if reading.row_type.get() == type_name::<T>() { reading.types.take() } else { Vec::new() }
}

/// One attempt to convert a row.
#[derive(Default)]
struct Reading {
    /// True if decimal types get texts.
    has_digits: bool,
    row_type: Cell<&'static str>,
    /// For each column that was read.
    types: RefCell<Vec<&'static str>>,
    /// The position of the column that did not fit.
    failed: Cell<Option<usize>>,
}

/// The remaining columns of a row.
struct Columns<'de>(&'de [(String, Value)], &'de Reading);

impl<'de> Columns<'de> {
    fn next<T>(&mut self, read: impl FnOnce(Column<'de>) -> Result<T, Error>) -> Result<T, Error> {
        let [(name, value), rest @ ..] = self.0 else { return Err(Error::custom("no column")) };
        self.0 = rest;
        self.1.types.borrow_mut().push(type_name::<T>());
        read(Column { value, has_digits: self.1.has_digits }).map_err(|error| {
            self.1.failed.set(Some(self.1.types.borrow().len() - 1));
            Error::custom(format_args!("column {name}: {error}"))
        })
    }

    fn only<T>(mut self, read: impl FnOnce(Column<'de>) -> Result<T, Error>) -> Result<T, Error> {
        match self.0.len() {
            1 => self.next(read),
            count => Err(Error::custom(format_args!("{count} columns need a struct or a tuple"))),
        }
    }
}

impl<'de> MapAccess<'de> for Columns<'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.0
            .first()
            .map(|(name, _)| seed.deserialize(name.as_str().into_deserializer()))
            .transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.next(|column| seed.deserialize(column))
    }
}

impl<'de> SeqAccess<'de> for Columns<'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        (!self.0.is_empty()).then(|| self.next_value_seed(seed)).transpose()
    }
}

/// Implements methods with the same method of the only column.
macro_rules! deserialize_only_column {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.only(|column| column.$method(visitor))
        }
    )*};
}

impl<'de> Deserializer<'de> for Columns<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.len() == 1 && self.1.has_digits && expects_decimal(&visitor) {
            return self.only(|column| column.deserialize_any(visitor));
        }
        self.1.row_type.set(type_name::<V::Value>());
        visitor.visit_map(self)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        match self.0.len() {
            count if count == len => visitor.visit_seq(self),
            count => Err(Error::custom(format_args!("{count} columns for a tuple of {len}"))),
        }
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.only(|column| column.deserialize_enum(name, variants, visitor))
    }

    deserialize_only_column! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32
        deserialize_f64 deserialize_char deserialize_str deserialize_string deserialize_bytes
        deserialize_byte_buf deserialize_option deserialize_seq
    }

    forward_to_deserialize_any! { unit_struct map struct identifier ignored_any }
}

/// A value whose type depends on the field: SQLite has neither truth values nor JSON documents.
struct Column<'de> {
    value: &'de Value,
    has_digits: bool,
}

type Document<'de> = serde_json::Deserializer<serde_json::de::StrRead<'de>>;

/// Reads a whole document.
fn parse<'de, T>(
    json: &'de str,
    read: impl FnOnce(&mut Document<'de>) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut document = Document::from_str(json);
    let value = read(&mut document)?;
    document.end().map(|()| value)
}

/// Implements methods for numbers. Those that fit neither `i64` nor `f64` are texts.
macro_rules! deserialize_numbers {
    ($($method:ident => $visit:ident),*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.value {
                Value::Text(text) => match text.parse() {
                    Ok(number) => visitor.$visit(number),
                    Err(_) => self.deserialize_any(visitor),
                },
                Value::Json(json) => parse(json.as_str(), |json| json.$method(visitor)),
                _ => self.deserialize_any(visitor),
            }
        }
    )*};
}

impl<'de> Deserializer<'de> for Column<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Int(number) => match u64::try_from(*number) {
                Ok(number) => visitor.visit_u64(number),
                Err(_) => visitor.visit_i64(*number),
            },
            Value::Float(number) if self.has_digits && expects_decimal(&visitor) => {
                visitor.visit_string(number.to_string())
            }
            Value::Float(number) => visitor.visit_f64(*number),
            Value::Text(text) => visitor.visit_str(text),
            Value::Bytes(bytes) => {
                SeqDeserializer::new(bytes.iter().copied()).deserialize_any(visitor)
            }
            Value::Timestamp(micros) => {
                visitor.visit_string(timestamp_text(*micros).map_err(Error::custom)?)
            }
            Value::Json(json) => match Digits::new(json.as_str()).filter(|_| self.has_digits) {
                Some(digits) => digits.deserialize_any(visitor),
                None => parse(json.as_str(), |json| json.deserialize_any(visitor)),
            },
        }
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Int(number @ 0..=1) => visitor.visit_bool(*number == 1),
            _ => self.deserialize_any(visitor),
        }
    }

    /// The text that the database parses for the column.
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Int(number) => visitor.visit_string(number.to_string()),
            Value::Float(number) => visitor.visit_string(number.to_string()),
            Value::Bytes(bytes) => visitor.visit_string(hexadecimal(bytes)),
            Value::Json(json) if !json.as_str().starts_with('"') => {
                visitor.visit_str(json.as_str())
            }
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_none(),
            Value::Json(json) if json.as_str() == "null" => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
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
        let json = match self.value {
            Value::Json(json) => json.as_str(),
            Value::Text(text) if text.starts_with('{') => text.as_str(),
            Value::Text(text) => return visitor.visit_enum(text.as_str().into_deserializer()),
            _ => return self.deserialize_any(visitor),
        };
        parse(json, |json| json.deserialize_enum(name, variants, visitor))
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Text(text) => parse(text, |json| json.deserialize_any(visitor)),
            _ => self.deserialize_any(visitor),
        }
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
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    deserialize_numbers! {
        deserialize_i8 => visit_i8, deserialize_i16 => visit_i16, deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64, deserialize_i128 => visit_i128, deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16, deserialize_u32 => visit_u32, deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128, deserialize_f32 => visit_f32, deserialize_f64 => visit_f64
    }

    forward_to_deserialize_any! { char str bytes byte_buf unit unit_struct identifier }
}
