//! Compares the file of an outbox with the tables, columns and triggers of the database.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, ensure};

use super::database::Database;
use super::dialect::{Dialect, join};
use super::file::{File, Rule};
use super::template::{Column, Template};
use super::{postgres, sqlite};

/// The table of a rule.
pub(super) struct Table<'a> {
    pub(super) rule: &'a Rule,
    /// With quotes.
    pub(super) sql: String,
    /// `None` if it does not exist.
    pub(super) relation: Option<Relation>,
    pub(super) columns: Vec<TableColumn>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Table,
    /// A view, a foreign or virtual table, or an index.
    Other,
}

pub(super) struct TableColumn {
    pub(super) name: String,
    pub(super) declared: String,
    pub(super) content: Content,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Integer,
    Text,
    Uuid,
    /// Usable only as a UUID.
    Blob,
    /// Languages and databases spell it in different ways.
    Other,
}

/// The state of an installation.
#[derive(Default)]
pub(super) struct Inspection {
    pub(super) problems: Vec<String>,
    /// By the name of a rule: see [`postgres::stamp`].
    pub(super) stamps: BTreeMap<String, String>,
}

impl Table<'_> {
    fn column(&self, dialect: Dialect, name: &str) -> Option<&TableColumn> {
        self.columns.iter().find(|it| match dialect {
            Dialect::Postgres => it.name == name,
            Dialect::Sqlite => it.name.eq_ignore_ascii_case(name),
        })
    }

    fn check(&self, dialect: Dialect) -> Result<()> {
        let table = &self.rule.name;
        let relation = self.relation.with_context(|| {
            format!("table {table} does not exist; check its spelling, case and schema")
        })?;
        ensure!(
            relation == Relation::Table,
            "{table} is a view, or another object without rows of its own; name the tables behind it"
        );
        for Column { name, is_uuid } in self.rule.templates.iter().flat_map(Template::columns) {
            let TableColumn { declared, content, .. } =
                self.column(dialect, name).with_context(|| {
                    let names = join(self.columns.iter().map(|it| &it.name), ", ");
                    format!("table {table} has no column {name:?}, only {names}")
                })?;
            let fits = match content {
                Content::Text | Content::Uuid => true,
                Content::Integer => !is_uuid,
                Content::Blob => *is_uuid,
                Content::Other => false,
            };
            let needed = if *is_uuid { "a UUID" } else { "an integer, a text or a UUID" };
            ensure!(
                fits,
                "table {table}: column {name:?} has the type {declared}, but must be {needed}"
            );
        }
        Ok(())
    }

    /// A name for an invented row.
    fn invented(&self, dialect: Dialect, template: &Template) -> String {
        let value = |column: &Column| match self.column(dialect, &column.name).map(|it| it.content)
        {
            Some(Content::Integer) => "17",
            Some(Content::Text) if !column.is_uuid => "text",
            _ => "01234567-89ab-4def-8123-456789abcdef",
        };
        let parts = template
            .placeholders
            .iter()
            .map(|it| join(it.columns.iter().map(value), ":") + &it.suffix);
        template.start.clone() + &parts.collect::<String>()
    }

    /// Likely mistakes in a valid template.
    fn warnings(
        &self,
        dialect: Dialect,
        template: &Template,
    ) -> impl Iterator<Item = &'static str> {
        let lacks_hyphens = template.columns().filter(|it| !it.is_uuid).any(|it| {
            self.column(dialect, &it.name)
                .is_some_and(|it| it.declared.eq_ignore_ascii_case("char(32)"))
        });
        let warnings = [
            (
                self.rule.lacks_prefix(template),
                "no prefix of the reset covers it, so its values need a tag of the reset",
            ),
            (
                template.is_constant() && template.text.contains(['{', '$', '*']),
                "this is literal text; a column is written as ${id}",
            ),
            (lacks_hyphens, "a UUID of Django gets its hyphens with ${id:uuid}"),
        ];
        warnings.into_iter().filter_map(|(applies, text)| applies.then_some(text))
    }
}

impl Database {
    async fn table<'a>(&self, rule: &'a Rule) -> Result<Table<'a>> {
        match self.names.dialect {
            Dialect::Postgres => postgres::table(self, rule).await,
            Dialect::Sqlite => sqlite::table(self, rule).await,
        }
    }

    /// Returns the tables of a file, or an error with all that do not fit it.
    pub(super) async fn tables<'a>(&self, file: &'a File) -> Result<Vec<Table<'a>>> {
        let mut tables = Vec::new();
        for rule in &file.rules {
            let is_outbox = rule.table.to_ascii_lowercase().starts_with("scatterhoard_outbox_");
            ensure!(!is_outbox, "table {} is an outbox itself", rule.name);
            tables.push(self.table(rule).await?);
        }
        let errors = join(tables.iter().filter_map(|it| it.check(self.names.dialect).err()), "\n");
        ensure!(errors.is_empty(), errors);
        Ok(tables)
    }

    /// Lines with an example of each template, from a real row if one can be read.
    pub(super) async fn examples(&self, tables: &[Table<'_>]) -> String {
        let dialect = self.names.dialect;
        let mut lines = String::new();
        for table in tables {
            lines += &format!("table {}\n", table.sql);
            for template in &table.rule.templates {
                let name = dialect.expression(template, "r");
                let sql = format!(
                    "SELECT min(name) FROM (SELECT {name} AS name FROM {} AS r LIMIT 100) AS names",
                    table.sql
                );
                let example = match self.fetch_one(&sql).await.unwrap_or_default().text(0) {
                    "" => table.invented(dialect, template),
                    name => name.to_owned(),
                };
                let line = format!(
                    "  {} {}, for example {example:.200}",
                    template.kind.name(),
                    template.text
                );
                lines += &(line.replace(char::is_control, "\u{fffd}") + "\n");
                lines.extend(
                    table.warnings(dialect, template).map(|it| format!("    warning: {it}\n")),
                );
            }
        }
        lines
    }

    /// Needs no right for the tables of the application.
    pub(super) async fn inspect(&self, file: &File) -> Result<Inspection> {
        let mut found = Inspection::default();
        if !self.recorded().await?.agrees_with(file) {
            let path = file.path.display();
            found.problems.push(format!(
                "{path} is not the installed file; replace it, or run `outbox install`"
            ));
        }
        for rule in &file.rules {
            let table = self.table(rule).await?;
            if let Err(error) = table.check(self.names.dialect) {
                found.problems.push(error.to_string());
                continue;
            }
            let faults = match self.names.dialect {
                Dialect::Postgres => {
                    found.stamps.extend(
                        postgres::stamp(self, rule).await?.map(|it| (rule.name.clone(), it)),
                    );
                    postgres::faults(self, rule).await?
                }
                Dialect::Sqlite => sqlite::faults(self, &table).await?,
            };
            found.problems.extend(
                faults.first().map(|it| format!("table {}: {it}; run `outbox install`", rule.name)),
            );
        }
        Ok(found)
    }

    pub(super) async fn is_installed(&self) -> Result<bool> {
        let base = &self.names.base;
        let sql = match self.names.dialect {
            Dialect::Postgres => {
                format!("SELECT count({})", postgres::relation_id(Some(&self.names.schema), base))
            }
            Dialect::Sqlite => format!("SELECT count(*) FROM sqlite_master WHERE name = '{base}'"),
        };
        Ok(self.fetch_one(&sql).await?.integer(0) > 0)
    }

    pub(super) async fn ensure_installed(&self) -> Result<()> {
        ensure!(
            self.is_installed().await?,
            "the outbox {} is not installed; run `hoard-writer outbox install`",
            self.names.entries
        );
        Ok(())
    }

    /// Also waits for the transactions that have fired them.
    pub(super) async fn drop_triggers(&self) -> Result<()> {
        let script = match self.names.dialect {
            Dialect::Postgres => postgres::drop_triggers(&self.names),
            Dialect::Sqlite => sqlite::drop_triggers(self).await?,
        };
        self.execute(&script).await.context("cannot drop the triggers")
    }

    /// Also drops triggers that were installed again meanwhile: without the tables, they would make writes fail.
    pub(super) async fn drop_tables(&self) -> Result<()> {
        let mut script = match self.names.dialect {
            Dialect::Postgres => postgres::drop_functions(&self.names),
            Dialect::Sqlite => sqlite::drop_triggers(self).await?,
        };
        script.extend(
            [&self.names.entries, &self.names.templates]
                .map(|it| format!("DROP TABLE IF EXISTS {it};")),
        );
        self.execute(&script).await.context("cannot drop the outbox")
    }
}
