//! The log of a node: standard error or a file, with a level that `CONFIG SET loglevel` changes.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::debug_fn;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, Registry, reload};

use crate::args::{LogFilter, LogFormat};
use crate::output::terminal;

/// Maximum number of log lines that wait to be written. Further lines are discarded.
const LINES_MAX: usize = 10_000;

/// Writes the remaining lines when it is dropped.
pub(super) struct Log {
    filter: reload::Handle<Targets, Registry>,
    _writer: WorkerGuard,
}

impl Log {
    /// Starts the log. A separate thread writes it, because a full pipe or a slow disk would stop the node, which then
    /// loses its leaderships.
    pub(super) fn start(
        filter: &LogFilter,
        format: LogFormat,
        path: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let builder = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX);
        let (writer, guard) = match path.map(|it| LogFile(it.to_owned())) {
            Some(file) => {
                file.open().with_context(|| {
                    format!("cannot write to logfile {}; run as the user of Redis, or set `logfile \"\"`", file.0.display())
                })?;
                builder.finish(file)
            }
            None => builder.finish(io::stderr()),
        };
        let lines = tracing_subscriber::fmt::layer().with_writer(writer);
        let lines = match format {
            LogFormat::Text => lines
                .fmt_fields(debug_fn(terminal::write_log_field).delimited(" "))
                .with_ansi(path.is_none() && io::stderr().is_terminal())
                .boxed(),
            // Some events have a field named `target`.
            LogFormat::Json => lines.json().flatten_event(true).with_target(false).boxed(),
        };
        let (targets, filter) = reload::Layer::new(filter.targets());
        tracing_subscriber::registry().with(targets).with(lines).init();
        Ok(Self { filter, _writer: guard })
    }

    /// A function that replaces the filter by a value of `--log`.
    pub(super) fn level_setter(&self) -> impl Fn(&str) + Send + Sync + use<> {
        let handle = self.filter.clone();
        move |level| {
            if let Ok(filter) = level.parse::<LogFilter>() {
                let _log_has_ended = handle.reload(filter.targets());
            }
        }
    }
}

/// It is opened for each line, as in Redis: its rules for logrotate rename the file, and send no signal.
struct LogFile(PathBuf);

impl LogFile {
    fn open(&self) -> io::Result<File> {
        File::options().create(true).append(true).open(&self.0)
    }
}

impl Write for LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.open()?.write(line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
