//! Text from users and other nodes, made safe for terminals and logs: control characters could move the cursor, change
//! the clipboard, or forge a line.

use std::fmt;

use serde_json::Value;
use tracing::field::Field;
use tracing_subscriber::fmt::format::Writer;

const REPLACEMENT: &str = "\u{fffd}";

/// Includes the characters that reverse the direction of the text after them.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces all control characters.
pub(crate) fn plain_line(text: &str) -> String {
    text.replace(is_control, REPLACEMENT)
}

/// Replaces the control characters other than line breaks and tabs.
pub(crate) fn plain_text(text: &str) -> String {
    text.replace(|c: char| is_control(c) && !matches!(c, '\n' | '\t'), REPLACEMENT)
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_reverse_the_rest_of_its_line() {
        assert_eq!(super::plain_line("\u{e4}\u{202e}b"), "\u{e4}\u{fffd}b");
    }
}
