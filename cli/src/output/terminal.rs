//! Documents and log lines without control characters.

use std::fmt;

pub(crate) use scatterhoard_transfer::output::terminal::plain_line;
use serde_json::Value;
use tracing::field::Field;
use tracing_subscriber::fmt::format::Writer;

/// Replaces the control characters in all strings of a document.
pub(crate) fn make_plain(document: &mut Value) {
    match document {
        Value::String(text) => *text = plain_line(text),
        Value::Array(values) => values.iter_mut().for_each(make_plain),
        Value::Object(fields) => fields.values_mut().for_each(make_plain),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Writes one field of a log line.
pub(crate) fn write_log_field(
    out: &mut Writer<'_>,
    field: &Field,
    value: &dyn fmt::Debug,
) -> fmt::Result {
    let value = plain_line(&format!("{value:?}"));
    match field.name() {
        "message" => out.write_str(&value),
        name => write!(out, "{name}={value}"),
    }
}
