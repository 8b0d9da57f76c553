//! Text from users and other nodes, made safe for terminals and logs: control characters could move the cursor, change
//! the clipboard, or forge a line.

use std::fmt;

use serde_json::Value;
use tracing::field::Field;
use tracing_subscriber::fmt::format::Writer;

const REPLACEMENT: &str = "\u{fffd}";

/// Replaces all control characters.
pub(crate) fn plain_line(text: &str) -> String {
    text.replace(char::is_control, REPLACEMENT)
}

/// Replaces the control characters other than line breaks and tabs.
pub(crate) fn plain_text(text: &str) -> String {
    text.replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), REPLACEMENT)
}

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
