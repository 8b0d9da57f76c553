//! Trace of a simulation as lines of text, for reading and for comparing runs.

use std::io;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use tracing::Dispatch;
use tracing::dispatcher::DefaultGuard;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;

use super::getrandom;

/// Maximum size of a trace in bytes; later events are dropped.
const BYTES_MAX: usize = 512 << 20;

/// With only one subscriber, tracing disables an event for all threads if the first to emit it has none.
static SECOND_SUBSCRIBER: LazyLock<Dispatch> =
    LazyLock::new(|| Dispatch::new(tracing_subscriber::registry().with(Targets::new())));

/// Collects this thread's events until it is dropped.
pub struct Trace {
    lines: Lines,
    _guard: DefaultGuard,
}

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Trace {
    /// Collects events that pass the filter, for example `turmoil=trace,scatterhoard_node=info`.
    ///
    /// # Panics
    /// If the filter is invalid.
    #[must_use]
    pub fn start(filter: &str) -> Self {
        let lines = Lines::default();
        let filter = filter.to_owned();
        let writer = lines.clone();
        // Created on another thread. Otherwise it would consume random numbers of the simulation, and a
        // traced run would differ from an untraced one.
        let dispatch = getrandom::run_on_new_thread(move || {
            LazyLock::force(&SECOND_SUBSCRIBER);
            let filter: Targets = filter.parse().expect("a filter in tracing's syntax");
            let lines = tracing_subscriber::fmt::layer()
                .with_ansi(false)
                .with_timer(Elapsed)
                .with_writer(writer);
            Dispatch::new(tracing_subscriber::registry().with(lines).with(filter))
        });
        Self { lines, _guard: tracing::dispatcher::set_default(&dispatch) }
    }

    /// Returns the trace so far.
    #[must_use]
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.lines.0.lock()).into_owned()
    }
}

/// Simulated time, in seconds.
struct Elapsed;

impl tracing_subscriber::fmt::time::FormatTime for Elapsed {
    fn format_time(
        &self,
        out: &mut tracing_subscriber::fmt::format::Writer<'_>,
    ) -> std::fmt::Result {
        write!(out, "{:9.3}", super::clock::elapsed().as_secs_f64())
    }
}

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut lines = self.0.lock();
        if lines.len() < BYTES_MAX {
            lines.extend_from_slice(bytes);
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}
