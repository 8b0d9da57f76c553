//! The log of this program, on standard error.

use std::io::IsTerminal as _;

use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt};

use crate::args::{Cli, Command, LogFormat};

/// Starts the log. A separate thread writes it, so that a full pipe does not stop the worker. The result writes the remaining
/// lines when it is dropped.
pub(crate) fn start(cli: &Cli) -> WorkerGuard {
    let level = cli.log.level;
    // Libraries log their requests, which have the data of users. sqlx also logs the notices of the database.
    let mut levels = Targets::new()
        .with_default(level.min(LevelFilter::INFO))
        .with_target("hoard", level)
        .with_target("scatterhoard", level)
        .with_target("sqlx", level.min(LevelFilter::WARN));
    if matches!(cli.command, Some(Command::Outbox(_))) {
        // An installation that waits for a lock would be logged as a slow statement, with all its text.
        levels = levels.with_target("sqlx::query", level.min(LevelFilter::ERROR));
    }
    let (writer, guard) = tracing_appender::non_blocking(std::io::stderr());
    let lines = fmt::layer().with_writer(writer);
    let lines = match cli.log.format {
        LogFormat::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).with_target(false).boxed(),
    };
    tracing_subscriber::registry().with(lines).with(levels).init();
    guard
}
