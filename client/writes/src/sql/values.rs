//! Values in other forms: JSON, hexadecimal, times. Pure.

use std::fmt::Write as _;

use chrono::{DateTime, FixedOffset, NaiveDateTime, Utc};
use scatterhoard_pending::{Json, Value, json_values};

use crate::{Reason, SqlOptions};

/// Converts a value in JSON. Arrays and objects remain documents.
pub(super) fn value(json: &str) -> Result<Value, Reason> {
    Ok(json_values::untagged(json)?)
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

/// Parses a date with a time, with `T` or a space between them. Without an offset, it is in UTC.
pub(super) fn parse_time(text: &str) -> Option<DateTime<Utc>> {
    let local = || text.replacen(' ', "T", 1).parse::<NaiveDateTime>().map(|time| time.and_utc());
    text.parse().or_else(|_| local()).ok()
}

/// See [`SqlOptions::sqlite_times`](crate::SqlOptions::sqlite_times).
pub(super) fn with_sqlite_time(value: Value) -> Value {
    let Value::Timestamp(micros) = value else { return value };
    let format = if micros % 1_000_000 == 0 { "%F %T" } else { "%F %T%.6f" };
    timestamp(micros).map_or(value, |time| Value::Text(time.format(format).to_string()))
}

/// A spelling of a point in time that the type of a field may need.
#[derive(Clone, Copy, Debug)]
pub(super) enum TimeForm {
    WithOffset,
    WithoutOffset,
}

impl TimeForm {
    /// None with a time zone, whose offsets only the database knows.
    pub(super) fn all(options: &SqlOptions) -> &'static [Self] {
        if options.has_local_zone() { &[] } else { &[Self::WithOffset, Self::WithoutOffset] }
    }

    /// Converts a time, or a list of them.
    pub(super) fn of(self, value: &Value) -> Option<Value> {
        let text = |time: DateTime<Utc>| match self {
            Self::WithOffset => time.to_rfc3339(),
            Self::WithoutOffset => time.format("%FT%T%.f").to_string(),
        };
        // Another offset is that of the connection, which would read a time without one as a local time.
        let parse = |text: &str| match text.parse::<DateTime<FixedOffset>>() {
            Ok(time) if time.offset().local_minus_utc() != 0 => None,
            _ => parse_time(text),
        };
        match value {
            Value::Text(time) => Some(text(parse(time)?).into()),
            Value::Timestamp(micros) => Some(text(timestamp(*micros).ok()?).into()),
            Value::Json(json) => {
                let mut times: Vec<Option<String>> = serde_json::from_str(json.as_str()).ok()?;
                for time in times.iter_mut().flatten() {
                    *time = text(parse(time)?);
                }
                document(&serde_json::to_string(&times).ok()?).map(Value::Json)
            }
            _ => None,
        }
    }
}
