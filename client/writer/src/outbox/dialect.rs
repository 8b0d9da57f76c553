//! Names, literals and templates as SQL, and the statements that both databases share. Pure.

use xxhash_rust::xxh3::xxh3_64;

use super::file::{File, Rule};
use super::template::{Column, Format, Template};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    Sqlite,
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(super) fn join(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    items.into_iter().map(|it| it.to_string()).collect::<Vec<_>>().join(separator)
}

impl Dialect {
    /// A text as an expression. Characters that tools for migrations take for parameters or ends of statements become codes.
    pub(super) fn literal(self, text: &str) -> String {
        let mut inner = String::new();
        let mut previous = ' ';
        for (at, it) in text.char_indices() {
            let is_parameter = it == ':'
                && !(previous.is_alphanumeric() || previous == ':')
                && text[at + 1..].starts_with(|next: char| next.is_alphanumeric() || next == '_');
            // SQLite's triggers are compared as text, so their spelling must never change.
            let ends_string = self == Self::Postgres
                && matches!((previous, it), ('"', '"') | ('#', '{') | (_, '`'));
            if is_parameter || ends_string || it.is_ascii_control() || r"'\$%?;".contains(it) {
                inner += &format!("' || {} || '", self.character(it));
            } else {
                inner.push(it);
            }
            previous = it;
        }
        let terms = format!("'{inner}'").replace(" || ''", "").replace("'' || ", "");
        if self == Self::Postgres && inner != text { format!("({terms})") } else { terms }
    }

    fn character(self, it: char) -> String {
        match self {
            Self::Postgres => format!("chr({})", u32::from(it)),
            Self::Sqlite => format!("char({})", u32::from(it)),
        }
    }

    /// The key or tag of a row; NULL if one of its columns is. Tuples are escaped as by `scatterhoard_client::cache::Key`.
    pub(super) fn expression(self, template: &Template, row: &str) -> String {
        let mut terms = vec![self.literal(&template.start)];
        let slash = self.character('\\');
        let escaped = |column| {
            let text = self.column(column, row);
            format!("replace(replace({text}, {slash}, {slash} || {slash}), ':', {slash} || ':')")
        };
        for placeholder in &template.placeholders {
            terms.push(match &placeholder.columns[..] {
                [column] => self.column(column, row),
                tuple => join(tuple.iter().map(escaped), " || ':' || "),
            });
            if !placeholder.suffix.is_empty() {
                terms.push(self.literal(&placeholder.suffix));
            }
        }
        terms.join(" || ")
    }

    fn column(self, column: &Column, row: &str) -> String {
        let name = format!("{row}.{}", quoted(&column.name));
        let text = match self {
            // With the collation "C", only ASCII would change.
            Self::Postgres if column.format == Format::Lower => {
                format!("lower({name}::text COLLATE \"default\") COLLATE \"C\"")
            }
            Self::Sqlite if column.format == Format::Lower => format!("lower({name})"),
            // The collation of the column may ignore case.
            Self::Postgres => format!("{name}::text COLLATE \"C\""),
            // Without CASE: tools that split scripts take its END for that of the trigger.
            Self::Sqlite if column.format == Format::Uuid => {
                format!("coalesce((SELECT hex({name}) WHERE typeof({name}) = 'blob'), {name})")
            }
            Self::Sqlite => name,
        };
        if column.format != Format::Uuid {
            return text;
        }
        let groups = ["1, 8", "9, 4", "13, 4", "17, 4", "21"];
        let groups = groups.map(|range| format!("substr(replace({text}, '-', ''), {range})"));
        format!("lower({})", groups.join(" || '-' || "))
    }

    /// A point in time as microseconds since an arbitrary start.
    pub(super) fn micros(self, time: &str) -> String {
        match self {
            Self::Postgres => format!("(date_part('epoch', {time}) * 1000000)::bigint"),
            Self::Sqlite => format!("CAST({time} * 86400000000 AS INTEGER)"),
        }
    }

    pub(super) fn now(self) -> &'static str {
        match self {
            Self::Postgres => "pg_catalog.clock_timestamp()",
            Self::Sqlite => "julianday('now')",
        }
    }

    /// A text as UTF-8. Both databases can hold invalid text, which must not stop the relay.
    pub(super) fn bytes(self, text: &str) -> String {
        match self {
            Self::Postgres => format!(
                "convert_to({text}, CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END)"
            ),
            Self::Sqlite => format!("CAST({text} AS BLOB)"),
        }
    }
}

/// The objects of one outbox.
#[derive(Debug)]
pub(super) struct Names {
    pub(super) dialect: Dialect,
    /// Without quotes. Empty for SQLite.
    pub(super) schema: String,
    /// Without quotes: the table of the entries, and the start of the names of functions and triggers.
    pub(super) base: String,
    /// The table of the entries, as SQL.
    pub(super) entries: String,
    /// The table of the installed and the retired templates, as SQL.
    pub(super) templates: String,
    /// The counter of the appends that triggers have skipped, as SQL. SQLite has none.
    pub(super) skips: String,
}

impl Names {
    pub(super) fn new(dialect: Dialect, schema: &str, name: &str) -> Self {
        let qualified = |name: &str| match dialect {
            Dialect::Postgres => format!("{}.{}", quoted(schema), quoted(name)),
            Dialect::Sqlite => quoted(name),
        };
        let base = format!("scatterhoard_outbox_{name}");
        let templates = qualified(&format!("scatterhoard_templates_{name}"));
        let skips = qualified(&format!("scatterhoard_skipped_{name}"));
        Self {
            dialect,
            schema: schema.to_owned(),
            entries: qualified(&base),
            templates,
            skips,
            base,
        }
    }

    /// The name of `templates` or `skipped`, without schema and quotes.
    pub(super) fn plain(&self, object: &str) -> String {
        self.base.replacen("outbox", object, 1)
    }

    /// A name that ends with eight hexadecimal digits.
    pub(super) fn hashed(&self, text: &str) -> String {
        format!("{}_{:08x}", self.base, xxh3_64(text.as_bytes()) >> 32)
    }

    pub(super) fn append(&self) -> String {
        format!("INSERT INTO {} (template, name)", self.entries)
    }

    pub(super) fn append_reset(&self, rule: &Rule, condition: &str) -> String {
        let rows = rule
            .reset
            .iter()
            .map(|it| format!("({}, {})", it.id.0, self.dialect.literal(&it.text)));
        format!(
            "{} SELECT * FROM (VALUES {}) AS entries WHERE {condition};",
            self.append(),
            join(rows, ", ")
        )
    }

    pub(super) fn drop_tables(&self) -> String {
        join([&self.entries, &self.templates].map(|it| format!("DROP TABLE IF EXISTS {it};")), "\n")
    }

    pub(super) fn create_templates(&self) -> String {
        format!(
            "CREATE TABLE IF NOT EXISTS {} (
  id bigint PRIMARY KEY, kind text NOT NULL, pattern text NOT NULL, is_retired bigint NOT NULL);",
            self.templates
        )
    }

    fn insert_templates(&self, file: &File, is_retired: u8) -> String {
        let rows = file.templates().into_values().map(|(_, it)| {
            let pattern = self.dialect.literal(&it.text);
            format!("({}, '{}', {pattern}, {is_retired})", it.id.0, it.kind.name())
        });
        let rows = join(rows, ",\n  ");
        format!("INSERT INTO {} (id, kind, pattern, is_retired) VALUES\n  {rows}", self.templates)
    }

    /// Records new templates as retired: relays accept their entries, and still agree with the installed file.
    pub(super) fn announce_templates(&self, file: &File) -> String {
        self.insert_templates(file, 1) + "\n  ON CONFLICT (id) DO NOTHING;"
    }

    /// Records the templates of a file, and retires the others. A later installation removes those without entries.
    pub(super) fn record_templates(&self, file: &File) -> String {
        let Self { entries, templates, .. } = self;
        format!(
            "DELETE FROM {templates} WHERE is_retired = 1 AND id NOT IN (SELECT DISTINCT template FROM {entries});
UPDATE {templates} SET is_retired = 1 WHERE is_retired = 0;
{}
  ON CONFLICT (id) DO UPDATE SET is_retired = 0;",
            self.insert_templates(file, 0)
        )
    }
}
