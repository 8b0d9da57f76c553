//! Formats of the body of a request or a response.

use bytes::Bytes;
use scatterhoard_wire::field::Field;
use scatterhoard_wire::{DecodeError, Versioned};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The encoding of a whole message.
pub(crate) trait Format<T> {
    fn to_body(message: &T) -> Bytes;

    fn from_body(body: &Bytes) -> Result<T, DecodeError>;
}

/// A version, then bincode: for rare messages.
pub(crate) enum Bincode {}

impl<T: Versioned + Serialize + DeserializeOwned> Format<T> for Bincode {
    fn to_body(message: &T) -> Bytes {
        scatterhoard_wire::encode(message).into()
    }

    fn from_body(body: &Bytes) -> Result<T, DecodeError> {
        scatterhoard_wire::decode(body)
    }
}

/// The fields of a [`layout!`](scatterhoard_wire::layout): for frequent messages.
pub(crate) enum Layout {}

impl<T: for<'a> Field<'a>> Format<T> for Layout {
    fn to_body(message: &T) -> Bytes {
        message.encode()
    }

    fn from_body(body: &Bytes) -> Result<T, DecodeError> {
        T::decode(body).ok_or_else(invalid_fields)
    }
}

/// The error of a decoder that gives no reason.
pub(crate) fn invalid_fields() -> DecodeError {
    DecodeError::Malformed("invalid fields, or an unsupported version".to_owned())
}

/// No bytes. The receiver ignores any that it gets.
pub(crate) enum Empty {}

impl<T: Default> Format<T> for Empty {
    fn to_body(_: &T) -> Bytes {
        Bytes::new()
    }

    fn from_body(_: &Bytes) -> Result<T, DecodeError> {
        Ok(T::default())
    }
}

/// JSON, which keeps the fields of a later release.
pub(crate) enum Json {}

impl Format<Value> for Json {
    fn to_body(message: &Value) -> Bytes {
        message.to_string().into()
    }

    fn from_body(body: &Bytes) -> Result<Value, DecodeError> {
        serde_json::from_slice(body).map_err(|error| DecodeError::Malformed(error.to_string()))
    }
}

/// The bytes themselves, for a response that only its request can decode.
pub(crate) enum Raw {}

impl Format<Bytes> for Raw {
    fn to_body(message: &Bytes) -> Bytes {
        message.clone()
    }

    fn from_body(body: &Bytes) -> Result<Bytes, DecodeError> {
        Ok(body.clone())
    }
}
