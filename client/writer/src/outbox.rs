//! The outbox: triggers append the keys and tags of changed rows to a table, and a relay invalidates them.
//!
//! An entry commits with its change, and is deleted only after the cluster has acknowledged its invalidation. So each commit
//! is followed by an invalidation, whichever process fails. Rejected: logical replication, because an abandoned slot fills
//! the disk of the primary. This file has the commands.

mod backlog;
mod database;
mod dialect;
mod entries;
mod examples;
mod file;
mod generations;
mod health;
mod invalidation;
mod mysql;
mod postgres;
mod relay;
mod schema;
mod sqlite;
mod stamp;
mod syntax;
mod template;

use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep};

use self::database::Database;
use self::dialect::{Dialect, Installation, OldForm};
pub(crate) use self::file::File;
pub(crate) use self::health::Health;
use self::health::LAG_MAX;
use self::postgres::syntax::Postgres;
pub(crate) use self::relay::Relay;
use self::syntax::{Names, join};
use crate::args::{OutboxArgs, OutboxCommand};
use crate::{connect_cluster, http, serve, stop_signal};

/// A command stops waiting for a relay that has removed no entry for this time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn execute(command: OutboxCommand) -> Result<()> {
    match command {
        OutboxCommand::Install { outbox, print, upgrade } => {
            let old = if upgrade { OldForm::Upgrade } else { OldForm::Keep };
            if print { print_install(outbox, old).await } else { install(outbox, old).await }
        }
        OutboxCommand::Run { outbox, http } => {
            let file = File::read(&outbox.file)?;
            let server = OptionFuture::from(http.map(http::Server::bind)).await.transpose()?;
            let cluster = connect_cluster(outbox.cluster).await?;
            let relay =
                Relay::new(file, outbox.database.connect().await?, &outbox.database, cluster)
                    .await?;
            serve(server, Vec::new(), Some(relay), stop_signal()?).await
        }
        OutboxCommand::Status(outbox) => status(outbox).await,
        OutboxCommand::Reset(outbox) => reset(outbox).await,
        OutboxCommand::Uninstall { outbox, print: true, .. } => print_uninstall(outbox).await,
        OutboxCommand::Uninstall { outbox, force, print: false } => uninstall(outbox, force).await,
    }
}

async fn open(args: &OutboxArgs) -> Result<(File, Database)> {
    let file = File::read(&args.file)?;
    let database = Database::connect(&args.database, &file.name).await?;
    Ok((file, database.requiring_primary()))
}

/// Unlike `println!`, it does not panic if the reader has ended.
fn output(text: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{text}")?)
}

/// Lines with names and values from the database, which must not control a terminal.
fn printable(lines: &[String]) -> String {
    join(lines.iter().map(|it| it.replace(char::is_control, "\u{fffd}")), "\n")
}

fn warn(warnings: &[String]) {
    for line in printable(warnings).lines() {
        eprintln!("warning: {line}");
    }
}

fn upgrade_resets(file: &File) -> impl Iterator<Item = String> {
    file.rules.iter().map(|rule| {
        let names = rule.reset.iter().map(|it| format!("{} {}", it.kind.name(), it.text));
        format!("the upgrade resets table {}: {}", rule.name, join(names, ", "))
    })
}

async fn install(args: OutboxArgs, old: OldForm) -> Result<()> {
    let (file, database) = open(&args).await?;
    let dialect = database.names.dialect;
    let tables = database.tables(&file).await?;
    let mut lines = database.examples(&tables).await;
    if old == OldForm::Upgrade && dialect.has_old_form(&database).await? {
        lines.extend(upgrade_resets(&file));
    }
    output(&printable(&lines))?;
    database.explain(database.prove_append().await).await.context("cannot install the outbox")?;
    let result =
        dialect.install(&database, &Installation { file: &file, tables: &tables, old }).await;
    warn(&dialect.warnings(&database).await.unwrap_or_default());
    database.explain(result).await.context("cannot install the outbox")?;
    let found = database.inspect(&file).await?;
    warn(&found.warnings);
    let problems = [found.access, found.problems].concat();
    ensure!(problems.is_empty(), "the outbox does not work: {}", printable(&problems));
    let mut lines = notes(&database).await?;
    lines.push(format!("outbox {} is installed in {}", file.name, database.names.entries));
    output(&printable(&lines))
}

async fn notes(database: &Database) -> Result<Vec<String>> {
    let notes = database.names.dialect.notes(database).await?;
    Ok(notes.iter().map(|it| format!("caution: {it}")).collect())
}

async fn uninstall(args: OutboxArgs, force: bool) -> Result<()> {
    let (file, database) = open(&args).await?;
    let dialect = database.names.dialect;
    let name = file.name.clone();
    dialect.drop_triggers(&database).await.context("cannot drop the triggers")?;
    if !force && database.is_installed().await? {
        drain(file, &database, args).await.context(
            "the triggers are dropped, but entries remain; repeat this with a relay, --nodes or --force",
        )?;
    }
    // It also drops triggers that were installed again meanwhile: without the tables, they would make writes fail.
    let script = dialect.uninstall_script(&database, &[]).await?;
    dialect.migrate(&database, &script).await.context("cannot drop the outbox")?;
    output(&format!("outbox {name} is uninstalled"))
}

/// The names for printed SQL without a database.
fn unchecked_names(args: &OutboxArgs, file: &File) -> Names {
    let schema = args.database.schema.as_deref().unwrap_or("public");
    eprintln!(
        "without --database, this is for PostgreSQL and the schema {schema}, and no table was checked"
    );
    Names::new(&Postgres, schema, &file.name)
}

fn output_script(dialect: &dyn Dialect, script: &str) -> Result<()> {
    if !dialect.survives_pasting(script) {
        eprintln!(
            "warning: a name has a backslash or quotes, so load this SQL from a file instead of pasting it"
        );
    }
    output(script)
}

async fn print_install(args: OutboxArgs, old: OldForm) -> Result<()> {
    let file = File::read(&args.file)?;
    if old == OldForm::Upgrade {
        warn(&upgrade_resets(&file).collect::<Vec<_>>());
    }
    if args.database.database.is_none() {
        let names = unchecked_names(&args, &file);
        let tables: Vec<_> =
            file.rules.iter().map(|rule| postgres::unchecked_table(rule, &names.schema)).collect();
        let installation = Installation { file: &file, tables: &tables, old };
        return output_script(&Postgres, &postgres::install::printed(&names, &installation));
    }
    let database = Database::connect(&args.database, &file.name).await?;
    let dialect = database.names.dialect;
    let tables = database.tables(&file).await?;
    eprintln!(
        "{}",
        printable(&[database.examples(&tables).await, notes(&database).await?].concat())
    );
    let installation = Installation { file: &file, tables: &tables, old };
    output_script(dialect, &dialect.install_script(&database, &installation).await?)
}

async fn print_uninstall(args: OutboxArgs) -> Result<()> {
    eprintln!("this discards the remaining entries; afterwards, run `outbox reset` with --nodes");
    if args.database.database.is_none() {
        let names = unchecked_names(&args, &File::read(&args.file)?);
        return output_script(&Postgres, &postgres::install::uninstall(&names));
    }
    let (file, database) = open(&args).await?;
    let dialect = database.names.dialect;
    output_script(dialect, &dialect.uninstall_script(&database, &file.rules).await?)
}

async fn status(args: OutboxArgs) -> Result<()> {
    let (file, database) = open(&args).await?;
    database.ensure_installed().await?;
    let found = database.inspect(&file).await?;
    warn(&[found.warnings, database.names.dialect.warnings(&database).await?].concat());
    let mut problems = [found.access, found.problems].concat();
    let lag = database.lag().await?;
    let count = database.entries_count().await?;
    output(&format!("outbox {}: {count} entries, lag {:.1} s", file.name, lag.as_secs_f64()))?;
    if lag > LAG_MAX {
        problems.push(
            "an entry is older than a minute: no relay runs, or its log has an error".to_owned(),
        );
    }
    ensure!(problems.is_empty(), printable(&problems));
    if !args.cluster.nodes.is_empty() {
        connect_cluster(args.cluster).await?;
    }
    output("all triggers are in place")
}

async fn reset(args: OutboxArgs) -> Result<()> {
    let file = File::read(&args.file)?;
    if args.cluster.nodes.is_empty() {
        let database = Database::connect(&args.database, &file.name).await?;
        database.ensure_installed().await?;
        // A relay would discard the entries of other templates.
        let is_installed = database.recorded().await?.agrees_with(&file);
        ensure!(is_installed, "the file is not the installed one; install it, or add --nodes");
        let appends = file.rules.iter().map(|rule| database.names.append_reset(rule, "1 = 1"));
        database.execute(&appends.collect::<String>()).await?;
        wait_for_relay(&database, file.repeat_after)
            .await
            .context("the reset stays in the outbox; start a relay, or add --nodes")?;
    } else {
        let cluster = connect_cluster(args.cluster).await?;
        invalidation::reset(&cluster, &file, file.rules.iter()).await?;
    }
    output(&format!("outbox {}: the values of all tables are invalidated", file.name))
}

async fn drain(file: File, database: &Database, args: OutboxArgs) -> Result<()> {
    let delay = file.repeat_after;
    if args.cluster.nodes.is_empty() {
        return wait_for_relay(database, delay).await;
    }
    let cluster = connect_cluster(args.cluster).await?;
    let relay = Relay::new(file, database.sql.clone(), &args.database, cluster).await?;
    tokio::select! {
        never = Box::pin(relay.forward()) => match never {},
        result = wait_for_relay(database, delay) => result,
    }
}

/// Waits until the entries that exist now are gone.
async fn wait_for_relay(database: &Database, delay: Option<Duration>) -> Result<()> {
    let patience = PROGRESS_TIMEOUT + delay.unwrap_or_default();
    let Some(mut ids) = database.ids().await? else { return Ok(()) };
    eprintln!("waiting for the relay");
    let mut progressed_at = Instant::now();
    while let Some(left) = database.ids().await?.filter(|left| left.start() <= ids.end()) {
        if left.start() != ids.start() {
            ids = *left.start()..=*ids.end();
            progressed_at = Instant::now();
        }
        ensure!(progressed_at.elapsed() < patience, "no progress for {patience:?}");
        sleep(relay::POLL_INTERVAL).await;
    }
    Ok(())
}
