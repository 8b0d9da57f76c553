//! The spellings of MySQL and MariaDB. Triggers are compared as text, so these must never change. Pure.
//!
//! Names are built as bytes. Literals have no quotes or backslashes inside, whose meaning depends on `sql_mode`.

use crate::outbox::schema::{Content, TableColumn};
use crate::outbox::syntax::{Syntax, hyphenated, join};
use crate::outbox::template::Format;

pub(in crate::outbox) struct MySql;

pub(super) fn quoted(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

pub(super) fn hexadecimal(text: &str) -> String {
    format!("X'{}'", join(text.bytes().map(|it| format!("{it:02X}")), ""))
}

impl Syntax for MySql {
    fn quoted(&self, name: &str) -> String {
        quoted(name)
    }

    fn literal(&self, text: &str) -> String {
        match text.bytes().all(|it| it.is_ascii_alphanumeric() || b":_-./".contains(&it)) {
            true => format!("'{text}'"),
            false => hexadecimal(text),
        }
    }

    fn character(&self, it: char) -> String {
        hexadecimal(&it.to_string())
    }

    fn concat(&self, terms: &[String]) -> String {
        format!("CONCAT({})", terms.join(", "))
    }

    fn column(&self, name: &str, format: Format, own: Option<&TableColumn>) -> String {
        let text = match own {
            Some(it) if it.content == Content::Blob => format!("HEX({name})"),
            Some(it) if it.declared.ends_with("zerofill") => format!("{name} + 0"),
            Some(it) if it.declared.starts_with("varbinary") && format == Format::Plain => {
                name.to_owned()
            }
            _ => format!("CONVERT({name} USING utf8mb4)"),
        };
        let formatted = match format {
            Format::Plain => text,
            Format::Uuid => hyphenated(self, &text),
            Format::Lower => format!("lower({text})"),
        };
        format!("CAST({formatted} AS BINARY)")
    }

    fn micros(&self, time: &str) -> String {
        format!("TIMESTAMPDIFF(MICROSECOND, '2000-01-01', {time})")
    }

    fn now(&self) -> &'static str {
        "UTC_TIMESTAMP(6)"
    }

    fn bytes(&self, text: &str) -> String {
        text.to_owned()
    }

    fn rows(&self, rows: &[String]) -> String {
        format!("SELECT {}", rows.join(" UNION ALL SELECT "))
    }

    fn is_among(&self, list: &str, rows: &[String]) -> String {
        format!("({list}) IN (({}))", rows.join("), ("))
    }

    fn on_existing_id(&self, assignment: Option<&str>) -> String {
        format!("ON DUPLICATE KEY UPDATE {}", assignment.unwrap_or("id = id"))
    }
}
