//! Values of columns, keys and parameters.

use crate::codec::{InvalidEncoding, Reader, put_bytes};
use crate::json::{Json, write_text};
use crate::sizes::{VALUE_BYTES, heap_bytes};

/// A value as the application passed it. It reaches the database without any conversion: `Int(17)` and `Text("17")`
/// are different values, and different rows if they are part of a key.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// SQL `NULL`.
    Null,
    /// A truth value.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A floating-point number.
    Float(f64),
    /// Text.
    Text(String),
    /// Bytes.
    Bytes(Vec<u8>),
    /// A point in time: microseconds since 1970-01-01 00:00:00 UTC.
    Timestamp(i64),
    /// A JSON document.
    Json(Json),
}

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const INT: u8 = 3;
const FLOAT: u8 = 4;
const TEXT: u8 = 5;
const BYTES: u8 = 6;
const TIMESTAMP: u8 = 7;
const JSON: u8 = 8;

impl Value {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut fixed = |tag, bytes: [u8; 8]| {
            out.push(tag);
            out.extend_from_slice(&bytes);
        };
        match self {
            Self::Null => out.push(NULL),
            Self::Bool(false) => out.push(FALSE),
            Self::Bool(true) => out.push(TRUE),
            Self::Int(number) => fixed(INT, number.to_le_bytes()),
            Self::Float(number) => fixed(FLOAT, number.to_bits().to_le_bytes()),
            Self::Timestamp(micros) => fixed(TIMESTAMP, micros.to_le_bytes()),
            Self::Text(text) => {
                out.push(TEXT);
                put_bytes(out, text.as_bytes());
            }
            Self::Bytes(bytes) => {
                out.push(BYTES);
                put_bytes(out, bytes);
            }
            Self::Json(json) => {
                out.push(JSON);
                put_bytes(out, json.as_str().as_bytes());
            }
        }
    }

    /// Memory use, see [`heap_bytes`].
    pub(crate) fn memory_bytes(&self) -> usize {
        VALUE_BYTES
            + match self {
                Self::Null | Self::Bool(_) | Self::Int(_) | Self::Float(_) | Self::Timestamp(_) => {
                    0
                }
                Self::Text(text) => heap_bytes(text.len()),
                Self::Bytes(bytes) => heap_bytes(bytes.len()),
                Self::Json(json) => heap_bytes(json.as_str().len()),
            }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        Ok(match reader.byte()? {
            NULL => Self::Null,
            FALSE => Self::Bool(false),
            TRUE => Self::Bool(true),
            INT => Self::Int(reader.i64()?),
            FLOAT => Self::Float(f64::from_bits(reader.u64()?)),
            TEXT => Self::Text(reader.text()?.to_owned()),
            BYTES => Self::Bytes(reader.bytes()?.to_vec()),
            TIMESTAMP => Self::Timestamp(reader.i64()?),
            JSON => Self::Json(Json::decode(reader)?),
            _ => return Err(InvalidEncoding("unknown type of value")),
        })
    }

    /// Skips a value that may be part of a key, without copying it.
    pub(crate) fn check_key(reader: &mut Reader<'_>) -> Result<(), InvalidEncoding> {
        match reader.byte()? {
            FALSE | TRUE => Ok(()),
            INT | TIMESTAMP => reader.take(8).map(drop),
            TEXT => reader.text().map(drop),
            BYTES => reader.bytes().map(drop),
            _ => Err(InvalidEncoding("type of value that cannot be part of a key")),
        }
    }

    /// Returns true for types with an exact equality in all databases.
    pub(crate) fn can_be_key(&self) -> bool {
        match self {
            Self::Null | Self::Float(_) | Self::Json(_) => false,
            Self::Bool(_) | Self::Int(_) | Self::Text(_) | Self::Bytes(_) | Self::Timestamp(_) => {
                true
            }
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

/// An integer beyond 64 bits with a sign becomes its digits as a text, which the database parses for the type that it needs.
macro_rules! from_integers {
    ($($type:ty),*) => {
        $(impl From<$type> for Value {
            fn from(value: $type) -> Self {
                value.try_into().ok().map_or_else(|| Self::Text(value.to_string()), Self::Int)
            }
        })*
    };
}

from_integers!(i16, i32, i64, u16, u32, u64, usize);

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Self::Text(value.to_owned())
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}

impl From<&String> for Value {
    fn from(value: &String) -> Self {
        Self::Text(value.clone())
    }
}

/// Lists become arrays of JSON. Not those of `i32`: `vec![0, 255]` would have that type, but may mean bytes.
macro_rules! from_lists {
    ($($type:ty => $write:expr),*) => {
        $(impl From<&[$type]> for Value {
            fn from(elements: &[$type]) -> Self {
                Self::Json(Json::list(elements, $write))
            }
        }

        impl From<Vec<$type>> for Value {
            fn from(elements: Vec<$type>) -> Self {
                elements[..].into()
            }
        })*
    };
}

from_lists! {
    i64 => |out, number| out.push_str(&number.to_string()),
    u64 => |out, number| out.push_str(&number.to_string()),
    String => |out, text| write_text(out, text),
    &str => |out, text| write_text(out, text)
}

impl From<Vec<u8>> for Value {
    fn from(value: Vec<u8>) -> Self {
        Self::Bytes(value)
    }
}

impl From<Json> for Value {
    fn from(value: Json) -> Self {
        Self::Json(value)
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}
