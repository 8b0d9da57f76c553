//! The spellings of SQLite. Its triggers are compared as text, so these must never change. Pure.

use crate::outbox::schema::TableColumn;
use crate::outbox::syntax::{Syntax, coded, hyphenated};
use crate::outbox::template::Format;

pub(in crate::outbox) struct Sqlite;

impl Syntax for Sqlite {
    fn literal(&self, text: &str) -> String {
        coded(self, text, |_, _| false)
    }

    fn character(&self, it: char) -> String {
        format!("char({})", u32::from(it))
    }

    fn column(&self, name: &str, format: Format, _own: Option<&TableColumn>) -> String {
        match format {
            Format::Plain => name.to_owned(),
            // Without CASE: tools that split scripts take its END for that of the trigger.
            Format::Uuid => hyphenated(
                self,
                &format!("coalesce((SELECT hex({name}) WHERE typeof({name}) = 'blob'), {name})"),
            ),
            Format::Lower => format!("lower({name})"),
        }
    }

    fn micros(&self, time: &str) -> String {
        format!("CAST({time} * 86400000000 AS INTEGER)")
    }

    fn now(&self) -> &'static str {
        "julianday('now')"
    }

    fn bytes(&self, text: &str) -> String {
        format!("CAST({text} AS BLOB)")
    }
}
