//! The outbox: triggers append the keys and tags of changed rows to a table, and a relay invalidates them.
//!
//! An entry commits with its change, and is deleted only after the cluster has acknowledged its invalidation. So each commit
//! is followed by an invalidation, whichever process fails. Rejected: logical replication, because an abandoned slot fills
//! the disk of the primary. This file has the commands.

mod backlog;
mod database;
mod dialect;
mod entries;
mod file;
mod health;
mod invalidation;
mod postgres;
mod relay;
mod schema;
mod sqlite;
mod template;

use std::io::{self, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures_util::future::OptionFuture;
use tokio::time::{Instant, sleep};

use self::database::Database;
use self::dialect::{Dialect, Names};
pub(crate) use self::file::File;
pub(crate) use self::health::Health;
use self::health::LAG_MAX;
pub(crate) use self::relay::Relay;
use crate::args::{OutboxArgs, OutboxCommand};
use crate::{connect_cluster, http, serve, stop_signal};

/// A command stops waiting for a relay that has removed no entry for this time.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn execute(command: OutboxCommand) -> Result<()> {
    match command {
        OutboxCommand::Install { outbox, print: false } => install(outbox).await,
        OutboxCommand::Install { outbox, print: true } => print(outbox).await,
        OutboxCommand::Run { outbox, http } => {
            let file = File::read(&outbox.file)?;
            let server = OptionFuture::from(http.map(http::Server::bind)).await.transpose()?;
            let cluster = connect_cluster(outbox.cluster).await?;
            let relay = Relay::connect(file, &outbox.database, cluster).await?;
            serve(server, Vec::new(), Some(relay), stop_signal()?).await
        }
        OutboxCommand::Status(outbox) => status(outbox).await,
        OutboxCommand::Reset(outbox) => reset(outbox).await,
        OutboxCommand::Uninstall { outbox, force } => {
            let (file, database) = open(&outbox).await?;
            let name = file.name.clone();
            database.drop_triggers().await?;
            if !force && database.is_installed().await? {
                drain(file, &database, outbox).await.context(
                    "the triggers are dropped, but entries remain; repeat this with a relay, --nodes or --force",
                )?;
            }
            database.drop_tables().await?;
            output(&format!("outbox {name} is uninstalled"))
        }
    }
}

async fn open(args: &OutboxArgs) -> Result<(File, Database)> {
    let file = File::read(&args.file)?;
    let database = Database::connect(&args.database, &file.name).await?;
    Ok((file, database))
}

/// Unlike `println!`, it does not panic if the reader has ended.
fn output(text: &str) -> Result<()> {
    Ok(writeln!(io::stdout(), "{text}")?)
}

async fn install(args: OutboxArgs) -> Result<()> {
    let (file, database) = open(&args).await?;
    let tables = database.tables(&file).await?;
    let examples = database.examples(&tables).await;
    let script = match database.names.dialect {
        Dialect::Postgres => postgres::install(&database.names, &file, &tables),
        Dialect::Sqlite => sqlite::repair(&database, &file, &tables).await?,
    };
    database.execute(&script).await.context("cannot install the outbox")?;
    output(&format!("{examples}outbox {} is installed in {}", file.name, database.names.entries))
}

async fn print(args: OutboxArgs) -> Result<()> {
    if args.database.database.is_none() {
        let file = File::read(&args.file)?;
        let schema = args.database.schema.as_deref().unwrap_or("public");
        let tables: Vec<_> =
            file.rules.iter().map(|rule| postgres::unchecked_table(rule, schema)).collect();
        eprintln!(
            "without --database, this is for PostgreSQL and the schema {schema}, and no table was checked"
        );
        let names = Names::new(Dialect::Postgres, schema, &file.name);
        return output(&postgres::install(&names, &file, &tables));
    }
    let (file, database) = open(&args).await?;
    let tables = database.tables(&file).await?;
    eprint!("{}", database.examples(&tables).await);
    output(&match database.names.dialect {
        Dialect::Postgres => postgres::install(&database.names, &file, &tables),
        Dialect::Sqlite => sqlite::install(&database, &file, &tables).await?,
    })
}

async fn status(args: OutboxArgs) -> Result<()> {
    let (file, database) = open(&args).await?;
    database.ensure_installed().await?;
    let mut problems = database.inspect(&file).await?.problems;
    let lag = database.lag().await?;
    let count = database.entries_count().await?;
    output(&format!("outbox {}: {count} entries, lag {:.1} s", file.name, lag.as_secs_f64()))?;
    if lag > LAG_MAX {
        problems.push(
            "an entry is older than a minute: no relay runs, or its log has an error".to_owned(),
        );
    }
    ensure!(problems.is_empty(), problems.join("\n"));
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
        wait_for_relay(&database)
            .await
            .context("the reset stays in the outbox; start a relay, or add --nodes")?;
    } else {
        let cluster = connect_cluster(args.cluster).await?;
        for rule in &file.rules {
            invalidation::reset(&cluster, rule).await?;
        }
    }
    output(&format!("outbox {}: the values of all tables are invalidated", file.name))
}

async fn drain(file: File, database: &Database, args: OutboxArgs) -> Result<()> {
    if args.cluster.nodes.is_empty() {
        return wait_for_relay(database).await;
    }
    let relay = Relay::connect(file, &args.database, connect_cluster(args.cluster).await?).await?;
    tokio::select! {
        never = Box::pin(relay.forward()) => match never {},
        result = wait_for_relay(database) => result,
    }
}

/// Waits until the entries that exist now are gone.
async fn wait_for_relay(database: &Database) -> Result<()> {
    let Some(mut ids) = database.ids().await? else { return Ok(()) };
    eprintln!("waiting for the relay");
    let mut progressed_at = Instant::now();
    while let Some(left) = database.ids().await?.filter(|left| left.start() <= ids.end()) {
        if left.start() != ids.start() {
            ids = *left.start()..=*ids.end();
            progressed_at = Instant::now();
        }
        ensure!(progressed_at.elapsed() < PROGRESS_TIMEOUT, "no progress for {PROGRESS_TIMEOUT:?}");
        sleep(relay::POLL_INTERVAL).await;
    }
    Ok(())
}
