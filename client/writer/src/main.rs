//! The program `hoard-writer`: writes the pending operations of a cluster, or fallback files, to a database.

mod args;
mod http;

use std::fs;
use std::io::IsTerminal as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clap::{CommandFactory as _, Parser as _};
use futures_util::future::{OptionFuture, select_all};
use scatterhoard_client::{Cluster, Config};
use scatterhoard_writes::{
    Reason, Replay, ReplayEvent, SqlOptions, SqlSink, SqlTable, Worker, Writes,
};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tracing::{Level, info};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::{Cli, Command, DatabaseArgs, ReplayArgs, WorkArgs};

/// Time to finish the current transactions: shorter than the 10 s after which container runtimes kill a process.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// Content of the file `--allow`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct AllowFile {
    tables: Vec<String>,
    statements: Vec<String>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    // Without notices of the database.
    let levels = Targets::new().with_default(Level::INFO).with_target("sqlx", Level::WARN);
    let is_terminal = std::io::stderr().is_terminal();
    // A separate thread writes the log, so that a full pipe does not stop the worker.
    let (writer, log) = tracing_appender::non_blocking(std::io::stderr());
    let lines = fmt::layer().with_writer(writer).with_ansi(is_terminal);
    tracing_subscriber::registry().with(lines).with(levels).init();
    let result = match cli.command {
        Some(Command::Replay(args)) => replay(args).await,
        Some(Command::Man { dir }) => write_man_pages(&dir),
        None => Box::pin(work(cli.work)).await,
    };
    drop(log);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hoard-writer: {}", describe(&error));
            ExitCode::FAILURE
        }
    }
}

/// Joins an error and its causes. Those of sqlx repeat their causes, and end with a line of PostgreSQL's source code.
fn describe(error: &anyhow::Error) -> String {
    let causes = error.chain().map(ToString::to_string);
    let joined =
        causes.reduce(
            |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") },
        );
    let text = joined.unwrap_or_default();
    match text.rsplit_once(" at line ") {
        Some((start, line)) if line.parse::<u32>().is_ok() => start.to_owned(),
        _ => text,
    }
}

fn write_man_pages(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(Cli::command(), dir))
        .with_context(|| format!("cannot write to {}", dir.display()))
}

async fn work(args: WorkArgs) -> anyhow::Result<()> {
    let allowed = match &args.allow {
        Some(path) => read_allow_file(path)?,
        None => AllowFile::default(),
    };
    let server = OptionFuture::from(args.http.map(http::Server::bind)).await.transpose()?;
    let mut config = Config::new(args.nodes);
    config.user = args.user.filter(|user| !user.is_empty());
    // A user without a password still needs to log in.
    config.password = args.password.or_else(|| config.user.is_some().then(String::new));
    #[cfg(feature = "tls")]
    {
        config.tls = args.tls.into_config();
    }
    let cluster = Cluster::connect_with(config).await.context("cannot connect to the cluster")?;
    let options = args.database.options();
    let options = if args.strict_keys { options.strict_keys() } else { options };
    let sink = connect(&args.database, options).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut workers = Vec::new();
    for queue in &args.queue {
        let writes = Writes::builder(cluster.clone()).queue(queue)?.build();
        let mut worker = Worker::builder(&writes, sink.clone());
        for table in args.table.iter().chain(&allowed.tables) {
            worker = worker.table(table);
        }
        for statement in &allowed.statements {
            worker = worker.statement(statement);
        }
        workers.push((queue, worker.period(args.period).start()));
        info!(queue, "started");
    }
    let denials = workers.iter().map(|(_, worker)| Box::pin(worker.permission_denied()));
    let serving = OptionFuture::from(server.as_ref().map(|it| it.serve(&workers)));
    let result = tokio::select! {
        Some(never) = serving => match never {},
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        (error, index, _) = select_all(denials) => {
            Err(anyhow!("{error}; the user needs +hoard.pending ~{}:*", args.queue[index]))
        }
    };
    let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
    for (queue, worker) in workers {
        let report = worker.shutdown(deadline).await;
        info!(queue, ?report, "stopped");
    }
    result
}

async fn replay(args: ReplayArgs) -> anyhow::Result<()> {
    let table =
        SqlTable::new(connect(&args.database, args.database.options()).await?, &args.table)?;
    let replay = Replay::new(args.files, table).on_event(|event| {
        if let ReplayEvent::DamagedLine { file, line, error } = event {
            eprintln!("{}:{line}: {error}", file.display());
        }
    });
    let report = replay.await?;
    println!(
        "{} rows inserted, {} rows rejected, {} damaged lines skipped",
        report.rows, report.rejected_rows, report.damaged_lines
    );
    ensure!(report.rejected_rows == 0, "the rejected rows are in FILE.rejected.YYYYMMDD.log");
    Ok(())
}

async fn connect(args: &DatabaseArgs, options: SqlOptions) -> anyhow::Result<SqlSink> {
    let url = args.database.as_ref().expect("a required argument");
    let failed = |context| move |error: Reason| anyhow!(error).context(context);
    let sink = SqlSink::connect(url).await.map_err(failed("cannot connect to the database"))?;
    sink.with_options(options).await.map_err(failed("cannot apply the options for the database"))
}

fn read_allow_file(path: &Path) -> anyhow::Result<AllowFile> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    toml::from_str(&text).with_context(|| path.display().to_string())
}
