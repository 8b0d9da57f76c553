//! The differences between the databases. Each has a module with all SQL that only it understands.

use std::time::Duration;

use anyhow::Result;
use async_trait::async_trait;

use super::database::Database;
use super::entries::Horizon;
use super::file::{File, Rule};
use super::schema::{Inspection, Table};
use super::syntax::Syntax;

/// The treatment of an outbox in the form of release 0.1.4, which differs only in PostgreSQL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OldForm {
    Keep,
    Upgrade,
}

/// The program that reads the definition of a table.
#[derive(Clone, Copy)]
pub(super) enum Reader {
    Installer,
    /// It has no right for the tables of the application.
    Relay,
}

/// The input of an installation.
pub(super) struct Installation<'a> {
    pub(super) file: &'a File,
    pub(super) tables: &'a [Table<'a>],
    pub(super) old: OldForm,
}

#[async_trait(?Send)]
pub(super) trait Dialect: Syntax {
    /// The schema in which the outbox is, or will be installed. Empty if the database has none.
    async fn schema(&self, _database: &Database) -> Result<String> {
        Ok(String::new())
    }

    async fn is_installed(&self, database: &Database) -> Result<bool>;

    /// A statement that shows an installed outbox to this account, if the server can hide it.
    async fn visibility_grant(&self, _database: &Database) -> Result<Option<String>> {
        Ok(None)
    }

    async fn has_old_form(&self, _database: &Database) -> Result<bool> {
        Ok(false)
    }

    async fn table<'a>(
        &self,
        database: &Database,
        rule: &'a Rule,
        reader: Reader,
    ) -> Result<Table<'a>>;

    /// Returns the faults of the triggers of a table, and adds its stamps and warnings.
    async fn inspect_table<'a>(
        &self,
        database: &Database,
        table: &Table<'a>,
        found: &mut Inspection<'a>,
    ) -> Result<Vec<String>>;

    /// A number that grows with each skipped append; `None` if triggers never skip one. Adds the problems of the objects that
    /// triggers use.
    async fn skips_count(
        &self,
        _database: &Database,
        _problems: &mut Vec<String>,
    ) -> Result<Option<i64>> {
        Ok(None)
    }

    /// The reasons for which entries are not appended, or not seen. Each names its repair.
    async fn access_faults(&self, database: &Database) -> Result<Vec<String>>;

    /// Risks of a working installation.
    async fn warnings(&self, _database: &Database) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Lines about what only the user can judge.
    async fn notes(&self, database: &Database) -> Result<Vec<String>>;

    /// A text that changes when another server, or an earlier state of this one, takes over. Empty if there is none.
    async fn timeline(&self, _database: &Database) -> Result<String> {
        Ok(String::new())
    }

    /// `None` if deleted entries cost nothing, or open transactions are unknown. `seen`: an id that was in use before this call.
    async fn horizon(&self, _database: &Database, _seen: i64) -> Result<Option<Horizon>> {
        Ok(None)
    }

    /// Deletes the entries that meet a condition.
    async fn delete(&self, database: &Database, condition: &str) -> Result<()> {
        database.execute(&format!("DELETE FROM {} WHERE {condition}", database.names.entries)).await
    }

    /// The pause after a deletion of this duration.
    fn pause_after(&self, _deletion: Duration) -> Option<Duration> {
        None
    }

    /// Executes a script that may wait for locks.
    async fn migrate(&self, database: &Database, script: &str) -> Result<()> {
        database.execute_patiently(script).await
    }

    /// Leaves correct triggers, and so the cached values of their tables, as they are.
    async fn install(&self, database: &Database, installation: &Installation<'_>) -> Result<()>;

    /// An installation for a migration.
    async fn install_script(
        &self,
        database: &Database,
        installation: &Installation<'_>,
    ) -> Result<String>;

    /// Also waits for the transactions that have fired them.
    async fn drop_triggers(&self, database: &Database) -> Result<()>;

    /// Drops all objects, including the triggers that these rules would get.
    async fn uninstall_script(&self, database: &Database, rules: &[Rule]) -> Result<String>;

    /// Returns false if a printed script could change when it is pasted into a string of Python, Ruby or JavaScript.
    fn survives_pasting(&self, script: &str) -> bool {
        !script.contains(['\\', '`']) && !script.contains(r#"""""#)
    }
}
