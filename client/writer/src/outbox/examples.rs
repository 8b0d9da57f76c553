//! The examples of keys that `install` shows, with warnings about valid templates that are likely to miss their values.

use super::database::Database;
use super::dialect::Dialect;
use super::schema::{Content, Table, TableColumn, Visibility};
use super::syntax::join;
use super::template::{Column, Format, Kind, Template};

impl Table<'_> {
    /// A name for an invented row.
    fn invented(&self, dialect: &dyn Dialect, template: &Template) -> String {
        let value = |column: &Column| match self.column(dialect, &column.name).map(|it| it.content)
        {
            Some(Content::Integer) => "17",
            Some(Content::Text) if column.format != Format::Uuid => "text",
            _ => "01234567-89ab-4def-8123-456789abcdef",
        };
        let parts = template
            .placeholders
            .iter()
            .map(|it| join(it.columns.iter().map(value), ":") + &it.suffix);
        template.start.clone() + &parts.collect::<String>()
    }

    fn warnings(&self, dialect: &dyn Dialect, template: &Template) -> Vec<&'static str> {
        let has_column = |test: fn(&Column, &TableColumn) -> bool| {
            template
                .columns()
                .any(|it| self.column(dialect, &it.name).is_some_and(|own| test(it, own)))
        };
        let has_text = |part: &str| template.literals().any(|it| it.contains(part));
        let spells = |name| [format!("{{{name}}}"), format!("${name}"), format!("<{name}>")];
        let names_column =
            self.columns.iter().flat_map(|it| spells(&it.name)).any(|it| has_text(&it));
        let warnings = [
            (
                self.rule.lacks_prefix(template),
                "no prefix of the reset covers it, so its values need a tag of the reset",
            ),
            (
                names_column
                    || has_text("%s")
                    || template.is_constant() && template.text.contains(['{', '$']),
                "this is literal text; a column is written as ${id}",
            ),
            (
                has_text("*") || template.text.ends_with(['%', '?']),
                "a wildcard is literal text, and matches nothing else; list each key, or give the values a tag",
            ),
            (
                template.kind == Kind::Key && lacks_cache_name(template),
                "the libraries begin each key with the name of its cache and a colon; Django's are like django::1:post-17",
            ),
            (
                has_column(|it, own| {
                    it.format != Format::Uuid && own.declared.eq_ignore_ascii_case("char(32)")
                }),
                "a UUID of Django gets its hyphens with ${id:uuid}",
            ),
            (
                has_column(|_, own| own.visibility == Visibility::Fails),
                "triggers cannot read a virtual column, so each write resets the table; make it STORED",
            ),
        ];
        warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect()
    }
}

/// Returns true for a key as a program passes it to its cache, or as Django's other backends store it: `PREFIX:VERSION:KEY`.
fn lacks_cache_name(key: &Template) -> bool {
    match key.start.split(':').collect::<Vec<_>>()[..] {
        ["", ..] => true,
        [_, version, _, ..] => version.parse::<u32>().is_ok(),
        _ => !key.literals().any(|it| it.contains(':')),
    }
}

impl Database {
    /// Lines with an example of each template, from a real row if one can be read.
    pub(super) async fn examples(&self, tables: &[Table<'_>]) -> Vec<String> {
        let dialect = self.names.dialect;
        let mut lines = Vec::new();
        for table in tables {
            lines.push(format!("table {}", table.sql));
            for template in &table.rule.templates {
                let name = dialect.typed_expression(template, "r", &table.columns);
                let sql = format!(
                    "SELECT min(name) FROM (SELECT {name} AS name FROM {} AS r LIMIT 100) AS names",
                    table.sql
                );
                let example = match self.fetch_one(&sql).await.unwrap_or_default().text(0) {
                    "" => table.invented(dialect, template),
                    name => name.to_owned(),
                };
                let kind = template.kind.name();
                lines.push(format!("  {kind} {}, for example {example:.200}", template.text));
                let warnings = table.warnings(dialect, template);
                lines.extend(warnings.iter().map(|it| format!("    warning: {it}")));
                for Column { name, .. } in
                    template.columns().filter(|it| it.format == Format::Plain)
                {
                    if self.ignores_case(table, name).await {
                        lines.push(format!(
                            "    warning: the column {name} ignores case, but keys do not; use ${{{name}:lower}}, and keys in lower case"
                        ));
                    }
                }
            }
            let patterns = table.rule.reset.iter().filter(|it| it.text.contains('*'));
            lines.extend(
                patterns
                    .map(|it| format!("  warning: in the reset {}, * is literal text", it.text)),
            );
        }
        lines
    }

    /// A union compares with the type and the collation of its column.
    async fn ignores_case(&self, table: &Table<'_>, name: &str) -> bool {
        let sql = format!(
            "SELECT count(*) FROM (SELECT r.{} FROM {} AS r WHERE 1 = 0 UNION SELECT 'a' UNION SELECT 'A') AS texts",
            self.names.dialect.quoted(name),
            table.sql
        );
        table
            .column(self.names.dialect, name)
            .is_some_and(|it| it.content == Content::Text && !it.declared.starts_with("enum("))
            && self.fetch_one(&sql).await.is_ok_and(|it| it.integer(0) == 1)
    }
}
