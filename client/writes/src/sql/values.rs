//! Values in other forms: JSON, hexadecimal, times. Pure.

use std::fmt::Write as _;

use chrono::{DateTime, Utc};
use scatterhoard_pending::{Json, Value};

use super::numbers::number;
use crate::Reason;

/// Converts a value in JSON. Arrays and objects remain documents.
pub(super) fn value(json: &str) -> Result<Value, Reason> {
    Ok(match json.as_bytes().first() {
        Some(b'"') => Value::Text(serde_json::from_str(json)?),
        Some(b'n') => Value::Null,
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        Some(b'[' | b'{') => Value::Json(Json::new(json)?),
        _ => number(json),
    })
}

/// Returns the array or object that a text contains.
pub(super) fn document(text: &str) -> Option<Json> {
    text.starts_with(['[', '{']).then(|| Json::new(text).ok())?
}

/// Returns the bytes in an array of numbers: `Vec<u8>` is serialized like this.
pub(super) fn bytes(json: &Json) -> Option<Value> {
    serde_json::from_str(json.as_str()).ok().map(Value::Bytes)
}

/// Bytes as PostgreSQL writes them: `\x00ff`.
pub(super) fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(r"\x".to_owned(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a String accepts all text");
        text
    })
}

/// Time of a [`Value::Timestamp`].
pub(super) fn timestamp(micros: i64) -> Result<DateTime<Utc>, Reason> {
    DateTime::from_timestamp_micros(micros).ok_or_else(|| "the time is out of range".into())
}

/// A [`Value::Timestamp`] as text: RFC 3339, in UTC.
pub(super) fn timestamp_text(micros: i64) -> Result<String, Reason> {
    Ok(timestamp(micros)?.format("%Y-%m-%dT%H:%M:%S%.6f+00:00").to_string())
}
