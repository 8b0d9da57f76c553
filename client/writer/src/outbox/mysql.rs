//! The state of an outbox, its tables and its triggers in MySQL and MariaDB.
//!
//! Rejected: reading the binary log. It lacks cascades, and with semi-synchronous replication, it has a commit before the row
//! is visible, so a load could restore the old value.

mod cascades;
mod catalog;
mod install;
pub(super) mod syntax;
mod triggers;

use anyhow::{Result, ensure};
use async_trait::async_trait;

use self::cascades::Ancestry;
use self::catalog::{Facts, stored_name};
use self::syntax::MySql;
use super::database::Database;
use super::dialect::{Dialect, Installation, Reader};
use super::file::Rule;
use super::schema::{Content, Inspection, Relation, Table, TableColumn, Visibility};
use super::stamp::{Cause, Stamp};
use super::syntax::join;

#[async_trait(?Send)]
impl Dialect for MySql {
    async fn is_installed(&self, database: &Database) -> Result<bool> {
        exists(database, &database.names.base).await
    }

    async fn visibility_grant(&self, database: &Database) -> Result<Option<String>> {
        grant(database, Object::Entries).await.map(Some)
    }

    async fn table<'a>(
        &self,
        database: &Database,
        rule: &'a Rule,
        reader: Reader,
    ) -> Result<Table<'a>> {
        if let Some(schema) = &rule.schema {
            ensure!(
                database.fetch_one("SELECT DATABASE()").await?.text(0)
                    == stored_name(database, schema).await?,
                "table {} is not in the database of the URL; give each database its own outbox",
                rule.name
            );
        }
        let facts = Facts::of(database, &stored_name(database, &rule.table).await?, reader).await?;
        let relation = match facts.rows("table").next().map(|it| [it.text(1), it.text(2)]) {
            None => None,
            Some(["VIEW" | "SEQUENCE", _]) => Some(Relation::Other),
            Some([_, engine]) => {
                ensure!(
                    engine == "InnoDB",
                    "table {0} has the engine {engine}, so a rollback would undo its entries, but not its rows; \
                     run ALTER TABLE {0} ENGINE = InnoDB",
                    rule.name
                );
                Some(Relation::Table)
            }
        };
        let columns = facts.rows("column").map(|row| TableColumn {
            name: row.text(1).to_owned(),
            declared: row.text(2).to_owned(),
            content: content(row.text(2)),
            visibility: Visibility::Value,
            version: row.text(3).to_owned(),
        });
        Ok(Table { rule, sql: syntax::quoted(&rule.table), relation, columns: columns.collect() })
    }

    /// `TRUNCATE` fires no trigger, but gives the table a new id.
    async fn inspect_table<'a>(
        &self,
        database: &Database,
        table: &Table<'a>,
        found: &mut Inspection<'a>,
    ) -> Result<Vec<String>> {
        let rule = table.rule;
        let ancestry = Ancestry::of(database, &rule.table, Reader::Relay).await?;
        let installed: Vec<_> = ancestry.facts.values().flat_map(Facts::triggers).collect();
        let mut faults = Vec::new();
        let mut times = Vec::new();
        for trigger in triggers::needed(&database.names, table, &ancestry) {
            match installed.iter().find(|it| trigger.is(it)) {
                Some(it) => times.push(&*it.created),
                None => faults
                    .push(format!("the trigger {} on {} is missing", trigger.name, trigger.table)),
            }
        }
        let ids = join(ancestry.facts[&ancestry.table].rows("ids").map(|it| it.text(1)), " ");
        if ids.is_empty() {
            let text = "TRUNCATE goes unnoticed, because the account that has installed the outbox lacks the right PROCESS; \
                grant it, or run `outbox reset` after each TRUNCATE";
            found.warnings.retain(|it| it != text);
            found.warnings.push(text.to_owned());
        }
        for (cause, text) in [(Cause::Triggers, times.join(" ")), (Cause::Truncation, ids)] {
            found.stamps.extend((!text.is_empty()).then_some(Stamp {
                cause,
                rule: Some(rule),
                text,
            }));
        }
        Ok(faults)
    }

    async fn skips_count(
        &self,
        database: &Database,
        problems: &mut Vec<String>,
    ) -> Result<Option<i64>> {
        let facts = Facts::of(database, &database.names.base, Reader::Relay).await?;
        let Some(ids) = facts.rows("skips").next() else {
            problems.push(format!(
                "the table {} is missing; run `outbox install`",
                database.names.skips
            ));
            return Ok(Some(0));
        };
        if facts.rows("append").next().is_none() {
            let name = database.names.plain("append");
            problems.push(format!("the procedure {name} is missing; run `outbox install`"));
        }
        if ids.integer(1) > 0 {
            problems.push("an installation has not finished; run `outbox install`".to_owned());
        }
        Ok(Some(ids.integer(2).max(0)))
    }

    async fn access_faults(&self, database: &Database) -> Result<Vec<String>> {
        let names = &database.names;
        let probes = [
            (
                Object::Entries,
                format!("SELECT 1 FROM {0} LIMIT 0; DELETE FROM {0} WHERE FALSE", names.entries),
            ),
            (Object::Templates, format!("SELECT 1 FROM {} LIMIT 0", names.templates)),
        ];
        let mut missing = Vec::new();
        for (object, probe) in probes {
            missing.extend(database.try_execute(&probe).await.is_err().then_some(object));
        }
        let procedure = catalog::installed_procedure(database, &names.plain("inspect")).await?;
        missing.extend(procedure.is_none().then_some(Object::Procedure));
        let mut faults = Vec::new();
        for object in missing {
            let grant = grant(database, object).await?;
            faults.push(format!("an object is missing, or this account lacks a right; run `outbox install`, or `{grant}`"));
        }
        Ok(faults)
    }

    async fn notes(&self, database: &Database) -> Result<Vec<String>> {
        let account = format!(
            "the triggers run as the account that creates them, here {}; if it is dropped, or loses the right TRIGGER, \
             every write to their tables fails, so retire it with ACCOUNT LOCK",
            current_user(database).await?
        );
        let dumps = "to dump with --routines, another account needs SHOW_ROUTINE, or in MariaDB SELECT ON mysql.proc; \
             for a copy that another account loads, dump with --skip-triggers and without --routines, and install there";
        Ok(vec![account, dumps.to_owned()])
    }

    /// MariaDB skips the comment.
    async fn timeline(&self, database: &Database) -> Result<String> {
        let sql = "SELECT CONCAT(@@server_id, ' ' /*!80000 , @@server_uuid */)";
        Ok(database.fetch_one(sql).await?.text(0).to_owned())
    }

    /// Deletes by single ids. For a range or a list, the server would read the entries of open transactions, and wait for them.
    async fn delete(&self, database: &Database, condition: &str) -> Result<()> {
        let entries = &database.names.entries;
        let created_us = database.names.dialect.micros("created");
        let found = database
            .fetch(&format!("SELECT id, {created_us} FROM {entries} WHERE {condition}"))
            .await?;
        let pairs = found.iter().map(|it| format!("[{},{}]", it.integer(0), it.integer(1)));
        let sql = format!(
            "DELETE entry FROM JSON_TABLE('[{}]', '$[*]' COLUMNS (id BIGINT PATH '$[0]', micros BIGINT PATH '$[1]')) AS seen \
             STRAIGHT_JOIN {entries} AS entry FORCE INDEX (PRIMARY) ON entry.id = seen.id WHERE {created_us} = seen.micros",
            join(pairs, ",")
        );
        database.execute(&sql).await
    }

    async fn migrate(&self, database: &Database, script: &str) -> Result<()> {
        install::execute(database, script).await
    }

    async fn install(&self, database: &Database, installation: &Installation<'_>) -> Result<()> {
        install::install(database, installation.file, installation.tables).await
    }

    async fn install_script(
        &self,
        database: &Database,
        installation: &Installation<'_>,
    ) -> Result<String> {
        install::printed(database, installation.file, installation.tables).await
    }

    async fn drop_triggers(&self, database: &Database) -> Result<()> {
        database.migrate(&install::drop_triggers(database, &[]).await?).await
    }

    async fn uninstall_script(&self, database: &Database, rules: &[Rule]) -> Result<String> {
        install::uninstall(database, rules).await
    }

    /// Its scripts are for the client `mysql`, and always have backticks.
    fn survives_pasting(&self, _script: &str) -> bool {
        true
    }
}

fn content(declared: &str) -> Content {
    match declared.split(['(', ' ']).next().unwrap_or_default() {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Content::Integer,
        "decimal" if declared.contains(",0)") => Content::Integer,
        "char" | "varchar" | "varbinary" | "enum" | "tinytext" | "text" | "mediumtext"
        | "longtext" => Content::Text,
        "uuid" => Content::Uuid,
        "binary" if declared == "binary(16)" => Content::Blob,
        _ => Content::Other,
    }
}

async fn exists(database: &Database, table: &str) -> Result<bool> {
    let sql = format!(
        "SELECT count(*) FROM information_schema.TABLES WHERE TABLE_SCHEMA = DATABASE() AND TABLE_NAME = '{table}'"
    );
    Ok(database.fetch_one(&sql).await?.integer(0) > 0)
}

/// Those that a relay uses. The server does not tell a missing one from one that is hidden.
#[derive(Clone, Copy)]
enum Object {
    Entries,
    Templates,
    Procedure,
}

/// The statement that gives this account the rights of a relay for an object.
async fn grant(database: &Database, object: Object) -> Result<String> {
    let (rights, part) = match object {
        Object::Entries => ("SELECT, DELETE ON", "outbox"),
        Object::Templates => ("SELECT ON", "templates"),
        Object::Procedure => ("EXECUTE ON PROCEDURE", "inspect"),
    };
    let user = current_user(database).await?;
    let (name, host) = user.rsplit_once('@').unwrap_or_default();
    let object = grantable(&database.names.plain(part));
    Ok(format!("GRANT {rights} {object} TO '{}'@'{host}'", name.replace('\'', "''")))
}

fn grantable(name: &str) -> String {
    if name.contains('-') { syntax::quoted(name) } else { name.to_owned() }
}

async fn current_user(database: &Database) -> Result<String> {
    Ok(database.fetch_one("SELECT CURRENT_USER()").await?.text(0).to_owned())
}
