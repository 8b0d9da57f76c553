//! Names, literals and templates as SQL, and the statements that all databases share. Pure.

use xxhash_rust::xxh3::xxh3_64;

use super::dialect::Dialect;
use super::file::{File, Rule};
use super::schema::TableColumn;
use super::template::{Column, Format, Template};

/// The spellings of one database. The defaults are those of standard SQL.
pub(super) trait Syntax {
    fn quoted(&self, name: &str) -> String {
        quoted(name)
    }

    /// A table of an outbox. Only PostgreSQL has schemas.
    fn qualified(&self, _schema: &str, name: &str) -> String {
        self.quoted(name)
    }

    fn is_same_column(&self, a: &str, b: &str) -> bool {
        a.eq_ignore_ascii_case(b)
    }

    /// A text as an expression. Characters that tools for migrations take for parameters or ends of statements become codes.
    fn literal(&self, text: &str) -> String;

    fn character(&self, it: char) -> String;

    fn concat(&self, terms: &[String]) -> String {
        terms.join(" || ")
    }

    /// The text of a column for a key or tag. `own`: its definition, if that is known.
    fn column(&self, name: &str, format: Format, own: Option<&TableColumn>) -> String;

    /// A point in time as microseconds since an arbitrary start.
    fn micros(&self, time: &str) -> String;

    fn now(&self) -> &'static str;

    /// A text as UTF-8. A database can hold invalid text, which must not stop the relay.
    fn bytes(&self, text: &str) -> String;

    /// A query for these rows, each a list of expressions.
    fn rows(&self, rows: &[String]) -> String {
        format!("VALUES ({})", rows.join("), ("))
    }

    /// A condition that a list of expressions equals one of these rows.
    ///
    /// `IS TRUE` makes a planner hash the rows. It would join them in a loop if it takes the outbox for empty.
    fn is_among(&self, list: &str, rows: &[String]) -> String {
        format!("(({list}) IN ({})) IS TRUE", self.rows(rows))
    }

    /// Also drops the triggers that depend on it.
    fn drop_table(&self, table: &str) -> String {
        format!("DROP TABLE IF EXISTS {table}")
    }

    /// Ends an `INSERT` into the table of templates. `assignment`: the change of an existing row.
    fn on_existing_id(&self, assignment: Option<&str>) -> String {
        let action = assignment.map_or("NOTHING".to_owned(), |it| format!("UPDATE SET {it}"));
        format!("ON CONFLICT (id) DO {action}")
    }

    /// As [`Self::typed_expression`], for columns of any type.
    fn expression(&self, template: &Template, row: &str) -> String {
        self.typed_expression(template, row, &[])
    }

    /// The key or tag of a row; NULL if one of its columns is. Tuples are escaped as by `scatterhoard_client::cache::Key`.
    fn typed_expression(&self, template: &Template, row: &str, columns: &[TableColumn]) -> String {
        let text = |column: &Column| {
            let own = columns.iter().find(|it| self.is_same_column(&it.name, &column.name));
            self.column(&format!("{row}.{}", self.quoted(&column.name)), column.format, own)
        };
        let slash = self.character('\\');
        let after_slash = |it: &str| self.concat(&[slash.clone(), it.to_owned()]);
        let escaped = |column| {
            let text = text(column);
            format!(
                "replace(replace({text}, {slash}, {}), ':', {})",
                after_slash(&slash),
                after_slash("':'")
            )
        };
        let mut terms = vec![self.literal(&template.start)];
        for placeholder in &template.placeholders {
            match &placeholder.columns[..] {
                [column] => terms.push(text(column)),
                tuple => terms.extend(separated(tuple.iter().map(escaped), "':'")),
            }
            if !placeholder.suffix.is_empty() {
                terms.push(self.literal(&placeholder.suffix));
            }
        }
        self.concat(&terms)
    }
}

pub(super) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(super) fn join(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    items.into_iter().map(|it| it.to_string()).collect::<Vec<_>>().join(separator)
}

/// Returns the terms of a [literal](Syntax::literal), joined by `||`. `is_special`: true for further characters that become
/// codes; it also gets the one before.
pub(super) fn coded(syntax: &dyn Syntax, text: &str, is_special: fn(char, char) -> bool) -> String {
    let mut inner = String::new();
    let mut previous = ' ';
    for (at, it) in text.char_indices() {
        let is_parameter = it == ':'
            && !(previous.is_alphanumeric() || previous == ':')
            && text[at + 1..].starts_with(|next: char| next.is_alphanumeric() || next == '_');
        if is_parameter
            || is_special(previous, it)
            || it.is_ascii_control()
            || r"'\$%?;".contains(it)
        {
            inner += &format!("' || {} || '", syntax.character(it));
        } else {
            inner.push(it);
        }
        previous = it;
    }
    format!("'{inner}'").replace(" || ''", "").replace("'' || ", "")
}

/// A UUID in lower case, with hyphens.
pub(super) fn hyphenated(syntax: &dyn Syntax, text: &str) -> String {
    let groups = ["1, 8", "9, 4", "13, 4", "17, 4", "21"];
    let groups = groups.map(|range| format!("substr(replace({text}, '-', ''), {range})"));
    format!("lower({})", syntax.concat(&separated(groups, "'-'")))
}

fn separated(terms: impl IntoIterator<Item = String>, separator: &str) -> Vec<String> {
    terms.into_iter().flat_map(|it| [separator.to_owned(), it]).skip(1).collect()
}

/// The objects of one outbox.
pub(super) struct Names {
    pub(super) dialect: &'static dyn Dialect,
    /// Without quotes. Empty except for PostgreSQL.
    pub(super) schema: String,
    /// Without quotes: the table of the entries, and the start of the names of functions and triggers.
    pub(super) base: String,
    /// The table of the entries, as SQL.
    pub(super) entries: String,
    /// The table of the installed and the retired templates, as SQL.
    pub(super) templates: String,
    /// The record of the appends that triggers have skipped, as SQL. SQLite has none.
    pub(super) skips: String,
}

impl Names {
    pub(super) fn new(dialect: &'static dyn Dialect, schema: &str, name: &str) -> Self {
        let qualified = |name: &str| dialect.qualified(schema, name);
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

    /// Statements that append an entry and undo that, inside of a transaction.
    pub(super) fn trial_append(&self) -> String {
        format!(
            "SAVEPOINT scatterhoard_trial;\n{} VALUES (0, '');\nROLLBACK TO SAVEPOINT scatterhoard_trial;\n\
             RELEASE SAVEPOINT scatterhoard_trial;\n",
            self.append()
        )
    }

    pub(super) fn append_reset(&self, rule: &Rule, condition: &str) -> String {
        let rows = self.dialect.rows(&self.reset_rows(rule));
        format!("{} SELECT * FROM ({rows}) AS entries WHERE {condition};", self.append())
    }

    /// The values of the entries that reset a table.
    pub(super) fn reset_rows(&self, rule: &Rule) -> Vec<String> {
        rule.reset
            .iter()
            .map(|it| format!("{}, {}", it.id.0, self.dialect.literal(&it.text)))
            .collect()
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
        format!("{}\n  {};", self.insert_templates(file, 1), self.dialect.on_existing_id(None))
    }

    /// Records the templates of a file, and retires the others. A later installation removes those without entries.
    pub(super) fn record_templates(&self, file: &File) -> String {
        let Self { entries, templates, .. } = self;
        format!(
            "DELETE FROM {templates} WHERE is_retired = 1 AND id NOT IN (SELECT DISTINCT template FROM {entries});
UPDATE {templates} SET is_retired = 1 WHERE is_retired = 0;
{}
  {};",
            self.insert_templates(file, 0),
            self.dialect.on_existing_id(Some("is_retired = 0"))
        )
    }
}
