//! The spellings of PostgreSQL. Pure.

use crate::outbox::schema::TableColumn;
use crate::outbox::syntax::{Syntax, coded, hyphenated};
use crate::outbox::template::Format;

pub(in crate::outbox) struct Postgres;

impl Syntax for Postgres {
    fn qualified(&self, schema: &str, name: &str) -> String {
        format!("{}.{}", self.quoted(schema), self.quoted(name))
    }

    fn is_same_column(&self, a: &str, b: &str) -> bool {
        a == b
    }

    fn literal(&self, text: &str) -> String {
        let ends_string =
            |previous, it| matches!((previous, it), ('"', '"') | ('#', '{') | (_, '`'));
        let terms = coded(self, text, ends_string);
        if terms == format!("'{text}'") { terms } else { format!("({terms})") }
    }

    fn character(&self, it: char) -> String {
        format!("chr({})", u32::from(it))
    }

    fn column(&self, name: &str, format: Format, _own: Option<&TableColumn>) -> String {
        // The collation of the column may ignore case.
        let text = format!("{name}::text COLLATE \"C\"");
        match format {
            Format::Plain => text,
            Format::Uuid => hyphenated(self, &text),
            // With the collation "C", only ASCII would change.
            Format::Lower => format!("lower({name}::text COLLATE \"default\") COLLATE \"C\""),
        }
    }

    fn drop_table(&self, table: &str) -> String {
        format!("DROP TABLE IF EXISTS {table} CASCADE")
    }

    fn micros(&self, time: &str) -> String {
        format!("(date_part('epoch', {time}) * 1000000)::bigint")
    }

    fn now(&self) -> &'static str {
        "pg_catalog.clock_timestamp()"
    }

    fn bytes(&self, text: &str) -> String {
        format!(
            "convert_to({text}, CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END)"
        )
    }
}
