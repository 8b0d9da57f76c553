//! Compares the file of an outbox with the tables, columns and triggers of the database.

use anyhow::{Context as _, Result, bail, ensure};
use xxhash_rust::xxh3::xxh3_64;

use super::database::Database;
use super::dialect::{Dialect, Reader};
use super::file::{File, Rule};
use super::stamp::{Cause, Stamp};
use super::syntax::join;
use super::template::{Column, Format, Template};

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
    MaterializedView,
    /// A view, a foreign or virtual table, or an index.
    Other,
}

pub(super) struct TableColumn {
    pub(super) name: String,
    pub(super) declared: String,
    pub(super) content: Content,
    pub(super) visibility: Visibility,
    /// It changes with each `ALTER` of the column, and with each new column. Empty if the database does not show that.
    pub(super) version: String,
}

/// The result when a trigger reads a column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    Value,
    Fails,
    Null,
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
pub(super) struct Inspection<'a> {
    /// Differences from the file.
    pub(super) problems: Vec<String>,
    /// Reasons for which entries are skipped or hidden.
    pub(super) access: Vec<String>,
    pub(super) warnings: Vec<String>,
    pub(super) stamps: Vec<Stamp<'a>>,
}

impl Table<'_> {
    pub(super) fn column(&self, dialect: &dyn Dialect, name: &str) -> Option<&TableColumn> {
        self.columns.iter().find(|it| dialect.is_same_column(&it.name, name))
    }

    fn check(&self, dialect: &dyn Dialect) -> Result<()> {
        let table = &self.rule.name;
        let relation = self.relation.with_context(|| {
            format!("table {table} does not exist; check its spelling, case and schema")
        })?;
        ensure!(
            relation != Relation::MaterializedView,
            "{table} is a materialized view: REFRESH fires no trigger, and those of its tables would fire too early; \
             invalidate its values after each refresh"
        );
        ensure!(
            relation == Relation::Table,
            "{table} is a view, or another object without rows of its own; name the tables behind it"
        );
        for Column { name, format } in self.rule.templates.iter().flat_map(Template::columns) {
            let TableColumn { declared, content, visibility, .. } =
                self.column(dialect, name).with_context(|| {
                    let names = join(self.columns.iter().map(|it| &it.name), ", ");
                    format!("table {table} has no column {name:?}, only {names}")
                })?;
            ensure!(
                *visibility != Visibility::Null,
                "table {table}: column {name:?} is virtual, so triggers cannot read it; make it STORED"
            );
            let is_uuid = *format == Format::Uuid;
            let fits = match content {
                Content::Text | Content::Uuid => true,
                Content::Integer => !is_uuid,
                Content::Blob => is_uuid,
                Content::Other => false,
            };
            let needed = if is_uuid { "a UUID" } else { "an integer, a text or a UUID" };
            ensure!(
                fits,
                "table {table}: column {name:?} has the type {declared}, but must be {needed}"
            );
        }
        Ok(())
    }

    fn stamp(&self) -> String {
        let columns =
            self.columns.iter().map(|it| format!("{} {} {}", it.name, it.declared, it.version));
        xxh3_64(join(columns, ",").as_bytes()).to_string()
    }
}

impl Database {
    /// Returns the tables of a file, or an error with all that do not fit it.
    pub(super) async fn tables<'a>(&self, file: &'a File) -> Result<Vec<Table<'a>>> {
        let mut tables = Vec::new();
        for rule in &file.rules {
            let is_outbox = rule.table.to_ascii_lowercase().starts_with("scatterhoard_outbox_");
            ensure!(!is_outbox, "table {} is an outbox itself", rule.name);
            tables.push(self.names.dialect.table(self, rule, Reader::Installer).await?);
        }
        let errors = join(tables.iter().filter_map(|it| it.check(self.names.dialect).err()), "\n");
        ensure!(errors.is_empty(), errors);
        Ok(tables)
    }

    /// Adds the likely causes to an error, with their repairs.
    pub(super) async fn explain<T>(&self, result: Result<T>) -> Result<T> {
        let Err(error) = result else { return result };
        let faults = self.names.dialect.access_faults(self).await.unwrap_or_default();
        Err(if faults.is_empty() { error } else { error.context(super::printable(&faults)) })
    }

    /// Needs no right for the tables of the application.
    pub(super) async fn inspect<'a>(&self, file: &'a File) -> Result<Inspection<'a>> {
        let dialect = self.names.dialect;
        let mut found =
            Inspection { access: dialect.access_faults(self).await?, ..Inspection::default() };
        if !self.explain(self.recorded().await).await?.agrees_with(file) {
            let path = file.path.display();
            found.problems.push(format!(
                "{path} is not the installed file; replace it, or run `outbox install`"
            ));
        }
        for rule in &file.rules {
            let table = self.explain(dialect.table(self, rule, Reader::Relay).await).await?;
            if let Err(error) = table.check(dialect) {
                found.problems.push(error.to_string());
                continue;
            }
            found.stamps.push(Stamp {
                cause: Cause::Columns,
                rule: Some(rule),
                text: table.stamp(),
            });
            let faults = dialect.inspect_table(self, &table, &mut found).await?;
            found.problems.extend(
                faults.first().map(|it| format!("table {}: {it}; run `outbox install`", rule.name)),
            );
        }
        self.inspect_skips(&mut found).await?;
        Ok(found)
    }

    /// The stamp waits for the repair, so that a lasting fault does not cause a reset at each check.
    async fn inspect_skips(&self, found: &mut Inspection<'_>) -> Result<()> {
        let count = self.names.dialect.skips_count(self, &mut found.problems).await?;
        let Some(count) = count else { return Ok(()) };
        if found.access.is_empty() && found.problems.is_empty() {
            found.stamps.push(Stamp { cause: Cause::Skips, rule: None, text: count.to_string() });
        }
        if count > 0 {
            let text = "triggers have skipped entries, so cached values may be old; run `outbox install`, which resets all tables";
            found.access.push(text.to_owned());
        }
        Ok(())
    }

    /// Fails if an existing outbox would make the writes of the application fail. Drops it if it is only the copy of a schema:
    /// that of Rails lacks the defaults of its columns.
    pub(super) async fn prove_append(&self) -> Result<()> {
        if !self.is_installed().await? {
            return Ok(());
        }
        let Some(error) = self.rejection(&self.names.trial_append()).await? else { return Ok(()) };
        let is_copy = self.entries_count().await? == 0
            && self.recorded().await.unwrap_or_default().installed.is_empty();
        ensure!(
            is_copy,
            "its table refuses entries: {error}; undo the change of that table, or run `outbox uninstall --force`, `outbox install` \
             and `outbox reset`"
        );
        self.migrate(&[self.names.dialect.drop_table(&self.names.entries)]).await
    }

    pub(super) async fn is_installed(&self) -> Result<bool> {
        self.names.dialect.is_installed(self).await
    }

    pub(super) async fn ensure_installed(&self) -> Result<()> {
        if self.is_installed().await? {
            return Ok(());
        }
        let grant = self.names.dialect.visibility_grant(self).await?;
        let hint = grant.map(|it| format!("; if it is, run `{it}`")).unwrap_or_default();
        bail!(
            "the outbox {} is not installed; run `hoard-writer outbox install`, and then `outbox reset` if values are cached{hint}",
            self.names.entries
        )
    }
}
