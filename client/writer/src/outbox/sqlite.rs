//! The triggers in SQLite: their installation, and their state in the catalog.

mod conflicts;
pub(super) mod syntax;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use async_trait::async_trait;

use self::syntax::Sqlite;
use super::database::Database;
use super::dialect::{Dialect, Installation, Reader};
use super::file::Rule;
use super::schema::{Content, Inspection, Relation, Table, TableColumn, Visibility};
use super::syntax::{Syntax as _, join, quoted};

const SECOND_WRITER: &str = "the relay is a second writer, so your transactions can fail with \"database is locked\" \
    unless they use WAL mode, a busy timeout and BEGIN IMMEDIATE; the manual of the outbox has the settings for Django";

/// `CREATE TRIGGER` statements, by name.
type Triggers = BTreeMap<String, String>;

/// A trigger cannot write to another database, so any schema but `main` is a part of the name.
fn table_name(rule: &Rule) -> String {
    join(rule.schema.iter().filter(|it| *it != "main").chain([&rule.table]), ".")
}

#[async_trait(?Send)]
impl Dialect for Sqlite {
    async fn is_installed(&self, database: &Database) -> Result<bool> {
        exists(database, &database.names.base).await
    }

    async fn table<'a>(&self, database: &Database, rule: &'a Rule, _: Reader) -> Result<Table<'a>> {
        let name = table_name(rule);
        let text = Sqlite.literal(&name);
        let sql = format!(
            "SELECT type = 'table' AND rootpage > 0, encoding FROM sqlite_master, pragma_encoding \
             WHERE type <> 'trigger' AND name COLLATE NOCASE = {text}"
        );
        let mut table = Table { rule, sql: quoted(&name), relation: None, columns: Vec::new() };
        let Some(found) = database.fetch(&sql).await?.pop() else { return Ok(table) };
        ensure!(
            found.text(1) == "UTF-8",
            "an outbox needs a database in UTF-8, not {}",
            found.text(1)
        );
        if found.integer(0) == 0 {
            return Ok(Table { relation: Some(Relation::Other), ..table });
        }
        for row in
            database.fetch(&format!("SELECT name, type FROM pragma_table_xinfo({text})")).await?
        {
            let declared = row.text(1).to_owned();
            table.columns.push(TableColumn {
                name: row.text(0).to_owned(),
                content: content(&declared),
                declared,
                visibility: Visibility::Value,
                version: String::new(),
            });
        }
        Ok(Table { relation: Some(Relation::Table), ..table })
    }

    async fn inspect_table<'a>(
        &self,
        database: &Database,
        table: &Table<'a>,
        _: &mut Inspection<'a>,
    ) -> Result<Vec<String>> {
        Ok(differences(
            &needed_triggers(database, table).await?,
            &installed_triggers(database).await?,
        ))
    }

    async fn access_faults(&self, database: &Database) -> Result<Vec<String>> {
        let mut faults = Vec::new();
        for table in ["outbox", "templates"].map(|it| database.names.plain(it)) {
            if !exists(database, &table).await? && !installed_triggers(database).await?.is_empty() {
                faults.push(format!("the table {table} is missing; run `outbox install`"));
            }
        }
        Ok(faults)
    }

    async fn notes(&self, _: &Database) -> Result<Vec<String>> {
        Ok(vec![SECOND_WRITER.to_owned()])
    }

    /// Writers poll for the lock, so they would starve between deletions without a pause.
    fn pause_after(&self, deletion: Duration) -> Option<Duration> {
        Some(deletion)
    }

    async fn install(&self, database: &Database, installation: &Installation<'_>) -> Result<()> {
        // Entries may have been dropped with the outbox.
        let reusable = match database.is_installed().await? {
            true => installed_triggers(database).await?,
            false => Triggers::new(),
        };
        database.execute_patiently(&script(database, installation, &reusable).await?).await
    }

    async fn install_script(
        &self,
        database: &Database,
        installation: &Installation<'_>,
    ) -> Result<String> {
        script(database, installation, &Triggers::new()).await
    }

    async fn drop_triggers(&self, database: &Database) -> Result<()> {
        database.execute_patiently(&drop_all(&installed_triggers(database).await?)).await
    }

    async fn uninstall_script(&self, database: &Database, rules: &[Rule]) -> Result<String> {
        let mut triggers = installed_triggers(database).await?;
        for rule in rules {
            let table = self.table(database, rule, Reader::Installer).await?;
            if table.relation == Some(Relation::Table) {
                triggers.extend(needed_triggers(database, &table).await?);
            }
        }
        Ok(drop_all(&triggers) + &database.names.drop_tables())
    }
}

fn content(declared: &str) -> Content {
    let declared = declared.to_ascii_uppercase();
    let has = |parts: &[&str]| parts.iter().any(|part| declared.contains(part));
    match &*declared {
        "" | "ANY" => Content::Text,
        _ if has(&["INT", "SERIAL"]) => Content::Integer,
        _ if has(&["CHAR", "CLOB", "TEXT", "STRING"]) => Content::Text,
        _ if has(&["UUID", "GUID"]) => Content::Uuid,
        _ if has(&["BLOB", "BINARY"]) => Content::Blob,
        _ => Content::Other,
    }
}

async fn needed_triggers(database: &Database, table: &Table<'_>) -> Result<Triggers> {
    let conflicts = conflicts::conditions(database, table).await?;
    let mut bodies = BTreeMap::<&str, String>::new();
    for template in &table.rule.templates {
        let [old, new, other] =
            ["OLD", "NEW", &table.sql].map(|row| Sqlite.expression(template, row));
        let mut append = |event, name: &str, from: &str, condition: &str| {
            *bodies.entry(event).or_default() += &format!(
                "  {} SELECT {}, name FROM (SELECT {name} AS name{from}) WHERE name IS NOT NULL{condition};\n",
                database.names.append(),
                template.id.0
            );
        };
        append("AFTER INSERT", &new, "", "");
        append("AFTER DELETE", &old, "", "");
        append("AFTER UPDATE", &old, "", "");
        if template.is_constant() {
            continue;
        }
        let differs = format!(" AND name IS NOT {old}");
        append("AFTER UPDATE", &new, "", &differs);
        for conflict in &conflicts {
            let from = format!(" FROM {} WHERE {}", table.sql, conflict.condition);
            append("BEFORE INSERT", &other, &from, "");
            append(&conflict.event, &other, &from, &differs);
        }
    }
    let triggers = bodies.into_iter().map(|(event, body)| {
        let name = database.names.hashed(&format!("{event} {}", table.rule.name)) + "_trigger";
        let sql =
            format!("CREATE TRIGGER {} {event} ON {} BEGIN\n{body}END", quoted(&name), table.sql);
        (name, sql)
    });
    Ok(triggers.collect())
}

async fn installed_triggers(database: &Database) -> Result<Triggers> {
    let pattern = format!("{}_{}_trigger", database.names.base, "[0-9a-f]".repeat(8));
    let sql = format!(
        "SELECT name, sql FROM sqlite_master WHERE type = 'trigger' AND name GLOB '{pattern}'"
    );
    Ok(database
        .fetch(&sql)
        .await?
        .iter()
        .map(|row| (row.text(0).to_owned(), row.text(1).to_owned()))
        .collect())
}

async fn exists(database: &Database, table: &str) -> Result<bool> {
    let sql = format!("SELECT count(*) FROM sqlite_master WHERE name = '{table}'");
    Ok(database.fetch_one(&sql).await?.integer(0) > 0)
}

/// A migration may have indented the lines.
fn differences(needed: &Triggers, installed: &Triggers) -> Vec<String> {
    let differences = needed.iter().filter_map(|(name, sql)| match installed.get(name) {
        None => Some(format!("the trigger {name} is missing")),
        Some(found) if found.lines().map(str::trim).eq(sql.lines().map(str::trim)) => None,
        Some(_) => Some(format!("the trigger {name} is outdated")),
    });
    differences.collect()
}

async fn script(
    database: &Database,
    installation: &Installation<'_>,
    reusable: &Triggers,
) -> Result<String> {
    let Installation { file, tables, .. } = *installation;
    let names = &database.names;
    // Without AUTOINCREMENT, ids are reused, and a second relay could delete an entry that it has not read.
    let mut script = format!(
        "CREATE TABLE IF NOT EXISTS {} (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  template INTEGER NOT NULL DEFAULT 0,
  created REAL NOT NULL DEFAULT ({}),
  name TEXT NOT NULL);
{}
{}",
        names.entries,
        names.dialect.now(),
        names.create_templates(),
        names.trial_append()
    );
    let mut obsolete = installed_triggers(database).await?;
    for table in tables {
        let needed = needed_triggers(database, table).await?;
        obsolete.retain(|name, _| !needed.contains_key(name));
        if !differences(&needed, reusable).is_empty() {
            // SQLite accepts a trigger with an unknown column, and then rejects each write.
            let expressions =
                table.rule.templates.iter().map(|it| names.dialect.expression(it, "r"));
            script +=
                &format!("SELECT {} FROM {} AS r LIMIT 0;\n", join(expressions, ", "), table.sql);
            // The first installation resets nothing.
            let was_installed = format!(
                "EXISTS (SELECT 1 FROM {}) OR EXISTS (SELECT 1 FROM sqlite_master WHERE name IN ('{}'))",
                names.templates,
                join(needed.keys(), "', '")
            );
            script += &(names.append_reset(table.rule, &was_installed) + "\n");
            script += &drop_all(&needed);
            script.extend(needed.values().map(|sql| format!("{sql};\n")));
        }
    }
    Ok(script + &drop_all(&obsolete) + &names.record_templates(file))
}

fn drop_all(triggers: &Triggers) -> String {
    join(triggers.keys().map(|name| format!("DROP TRIGGER IF EXISTS {};\n", quoted(name))), "")
}
