//! Creates and drops the objects of an outbox. Each such statement commits, so an installation can stop after any of them.
//!
//! It creates new triggers before it drops old ones. Its resets come last, and until then, a mark in the table of skips tells
//! `status` and the next installation that they are due.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::time::{Instant, sleep};

use super::cascades::Ancestry;
use super::catalog::{self, Installed};
use super::syntax::quoted;
use super::triggers::{self, Trigger};
use super::{current_user, exists};
use crate::outbox::database::{Database, LOCKS_PATIENCE};
use crate::outbox::dialect::Reader;
use crate::outbox::file::{File, Rule};
use crate::outbox::schema::{Relation, Table};
use crate::outbox::syntax::{Names, join};

/// The id of the mark. Those of skips are positive.
const UNFINISHED: i64 = -1;

/// The id of a row that always stays: a trigger of MariaDB could lock an empty table for a bulk load.
const PERMANENT: i64 = -2;

/// Lets the statements pass that have queued behind an attempt.
const LOCKS_PAUSE: Duration = Duration::from_millis(500);

/// Executes a script that can be repeated. While it waits for a table, all reads of that table wait, too.
pub(super) async fn execute(database: &Database, script: &str) -> Result<()> {
    let deadline = Instant::now() + LOCKS_PATIENCE;
    while let Err(error) =
        database.try_execute(&format!("SET lock_wait_timeout = 1; {script}")).await?
    {
        if Instant::now() >= deadline {
            let statement = script.split(" FOR EACH").next().unwrap_or_default();
            bail!(
                "other transactions have kept a table locked for {LOCKS_PATIENCE:?}, at {statement:.200}: {error}"
            );
        }
        sleep(LOCKS_PAUSE).await;
    }
    Ok(())
}

fn create_tables(names: &Names) -> [String; 3] {
    let Names { entries, templates, skips, .. } = names;
    let now = names.dialect.now();
    [
        format!(
            "CREATE TABLE IF NOT EXISTS {entries} (
  id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY,
  template BIGINT NOT NULL DEFAULT 0,
  created DATETIME(6) NOT NULL DEFAULT ({now}),
  name LONGBLOB NOT NULL) ENGINE = InnoDB"
        ),
        format!(
            "CREATE TABLE IF NOT EXISTS {templates} (
  id BIGINT PRIMARY KEY, kind BLOB NOT NULL, pattern BLOB NOT NULL, is_retired BIGINT NOT NULL) ENGINE = InnoDB"
        ),
        format!("CREATE TABLE IF NOT EXISTS {skips} (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY) ENGINE = InnoDB"),
    ]
}

fn drop_trigger(name: &str) -> String {
    format!("DROP TRIGGER IF EXISTS {}", quoted(name))
}

fn drop_procedure(name: &str) -> String {
    format!("DROP PROCEDURE IF EXISTS {}", quoted(name))
}

fn mark(names: &Names) -> String {
    format!("INSERT IGNORE INTO {} VALUES ({PERMANENT}), ({UNFINISHED})", names.skips)
}

/// Also deletes the skips up to an id.
fn unmark(names: &Names, last_skip: i64) -> String {
    format!("DELETE FROM {} WHERE id BETWEEN {UNFINISHED} AND {last_skip};", names.skips)
}

/// A query that returns 1 from the start of an installation until its end.
pub(super) fn count_of_marks(names: &Names) -> String {
    format!("SELECT count(*) FROM {} WHERE id = {UNFINISHED}", names.skips)
}

async fn needed_triggers(database: &Database, table: &Table<'_>) -> Result<Vec<Trigger>> {
    let ancestry = Ancestry::of(database, &table.rule.table, Reader::Installer).await?;
    Ok(triggers::needed(&database.names, table, &ancestry))
}

pub(super) async fn install(database: &Database, file: &File, tables: &[Table<'_>]) -> Result<()> {
    let names = &database.names;
    let user = current_user(database).await?;
    let mut obsolete = catalog::installed_triggers(database).await?;
    let mut steps = Vec::new();
    let mut changed: Vec<&Rule> = Vec::new();
    let has_triggers = !obsolete.is_empty();
    for table in tables {
        let count = steps.len();
        for trigger in needed_triggers(database, table).await? {
            // Another account may be gone, or may have lost its rights.
            let is_correct = |it: &Installed| trigger.is(it) && it.definer == user;
            match obsolete.iter().position(is_correct) {
                Some(position) => drop(obsolete.remove(position)),
                None => {
                    obsolete.retain(|it| it.name != trigger.name);
                    steps.extend([drop_trigger(&trigger.name), trigger.create()]);
                }
            }
        }
        changed.extend((steps.len() > count).then_some(table.rule));
    }
    steps.extend(obsolete.iter().map(|it| drop_trigger(&it.name)));
    let is_complete =
        exists(database, &names.base).await? && exists(database, &names.plain("skipped")).await?;
    // The mark precedes a new outbox, whose entries may have been dropped with the old one.
    let [entries, templates, skips] = create_tables(names);
    database.migrate(&[templates, skips]).await?;
    let was_installed = has_triggers || !database.recorded().await?.installed.is_empty();
    let was_stopped = database.fetch_one(&count_of_marks(names)).await?.integer(0) > 0;
    if !steps.is_empty() || !is_complete {
        database.migrate(&[mark(names), entries]).await?;
    }
    install_procedures(database, &user).await?;
    database.migrate(&[names.announce_templates(file)]).await?;
    let result = database.migrate(&steps).await;
    explain_binary_log(database, result).await?;
    let last_skip =
        database.fetch_one(&format!("SELECT max(id) FROM {}", names.skips)).await?.integer(0);
    let is_any_lost = was_stopped || last_skip > 0 || !is_complete;
    let reset = if is_any_lost { Vec::from_iter(&file.rules) } else { changed };
    // The first installation resets nothing.
    let resets = reset.iter().filter(|_| was_installed).map(|it| names.append_reset(it, "TRUE"));
    let unmark = unmark(names, last_skip.max(0));
    database.migrate(&[unmark + &join(resets, "") + &names.record_templates(file)]).await
}

/// Keeps a correct one, because its grants are dropped with it.
async fn install_procedures(database: &Database, user: &str) -> Result<()> {
    for procedure in catalog::procedures(database).await? {
        let installed = catalog::installed_procedure(database, &procedure.name).await?;
        if !installed.is_some_and(|it| {
            it.text(0) == user && catalog::is_same_body(it.text(1), &procedure.body)
        }) {
            database.migrate(&[drop_procedure(&procedure.name), procedure.create()]).await?;
        }
    }
    Ok(())
}

/// Error 1419 speaks of functions.
async fn explain_binary_log(database: &Database, result: Result<()>) -> Result<()> {
    const SQL: &str = "SELECT @@log_bin AND NOT @@log_bin_trust_function_creators";
    if result.is_err() && database.fetch_one(SQL).await.is_ok_and(|it| it.integer(0) == 1) {
        return result.context(
            "with a binary log, an account needs SUPER to create triggers, unless the server has \
             log_bin_trust_function_creators = 1",
        );
    }
    result
}

/// A script for the client `mysql` that replaces all triggers.
pub(super) async fn printed(
    database: &Database,
    file: &File,
    tables: &[Table<'_>],
) -> Result<String> {
    let names = &database.names;
    let mut steps = Vec::from(create_tables(names));
    // The client stops at the first error, so a table that refuses entries gets no triggers.
    steps.extend(
        ["START TRANSACTION", &format!("{} VALUES (0, '')", names.append()), "ROLLBACK"]
            .map(str::to_owned),
    );
    steps.push(mark(names));
    for procedure in catalog::procedures(database).await? {
        steps.extend([drop_procedure(&procedure.name), procedure.create()]);
    }
    steps.push(names.announce_templates(file));
    let mut obsolete = catalog::installed_triggers(database).await?;
    for table in tables {
        for trigger in needed_triggers(database, table).await? {
            obsolete.retain(|it| it.name != trigger.name);
            steps.extend([drop_trigger(&trigger.name), trigger.create()]);
        }
    }
    steps.extend(obsolete.iter().map(|it| drop_trigger(&it.name)));
    let was_installed = format!("EXISTS (SELECT 1 FROM {} WHERE is_retired = 0)", names.templates);
    steps.extend(file.rules.iter().map(|it| names.append_reset(it, &was_installed)));
    steps.push(unmark(names, i64::MAX));
    steps.extend(names.record_templates(file).split(";\n").map(str::to_owned));
    let steps = steps.iter().map(|it| format!("{} //\n", it.trim_end_matches(';')));
    Ok(format!("DELIMITER //\n{}DELIMITER ;", join(steps, "")))
}

/// A statement for each installed trigger, and for those that these rules would get.
pub(super) async fn drop_triggers(database: &Database, rules: &[Rule]) -> Result<Vec<String>> {
    let installed = catalog::installed_triggers(database).await?;
    let mut names: Vec<_> = installed.into_iter().map(|it| it.name).collect();
    for rule in rules {
        let table = database.names.dialect.table(database, rule, Reader::Installer).await?;
        if table.relation == Some(Relation::Table) {
            names.extend(needed_triggers(database, &table).await?.into_iter().map(|it| it.name));
        }
    }
    names.sort_unstable();
    names.dedup();
    Ok(names.iter().map(|it| drop_trigger(it)).collect())
}

pub(super) async fn uninstall(database: &Database, rules: &[Rule]) -> Result<String> {
    let names = &database.names;
    let mut steps = drop_triggers(database, rules).await?;
    steps.extend(["append", "inspect"].map(|it| drop_procedure(&names.plain(it))));
    steps.extend([format!("DROP TABLE IF EXISTS {}", names.skips), names.drop_tables()]);
    Ok(steps.join(";\n"))
}
