//! Progress output of a run: one updated line on a terminal, periodic lines otherwise.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// Interval between updates on a terminal, and between lines otherwise.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(500);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Current state of a run.
pub(super) struct Snapshot {
    /// Time since the start.
    pub(super) elapsed: Duration,
    /// Duration of fault injection.
    pub(super) duration: Duration,
    /// Number of operations answered since the start.
    pub(super) done: u64,
    /// Longest time without a successful write in any partition.
    pub(super) write_gap: Duration,
    /// Active faults.
    pub(super) faults: Vec<String>,
}

/// Progress printer.
pub(super) struct Progress {
    terminal: bool,
    last: Instant,
    last_done: u64,
}

impl Progress {
    pub(super) fn new() -> Self {
        let terminal = io::stdout().is_terminal();
        Self { terminal, last: Instant::now(), last_done: 0 }
    }

    /// Prints the current state if the interval has elapsed.
    pub(super) fn show(&mut self, snapshot: impl FnOnce() -> Snapshot) {
        let since = self.last.elapsed();
        if since < if self.terminal { TERMINAL_INTERVAL } else { LINE_INTERVAL } {
            return;
        }
        let snapshot = snapshot();
        let rate = (snapshot.done - self.last_done) as f64 / since.as_secs_f64();
        let line = format!(
            "{} of {}  {rate:5.0} operations/s  longest outage {:.1} s  {}",
            format_minutes(snapshot.elapsed),
            format_minutes(snapshot.duration),
            snapshot.write_gap.as_secs_f64(),
            if snapshot.faults.is_empty() { "-".to_owned() } else { snapshot.faults.join("; ") },
        );
        if self.terminal {
            // Returns to the start of the line and clears it.
            print(&format!("\r\x1b[K{line:.160}"));
        } else {
            print(&format!("{line}\n"));
        }
        (self.last, self.last_done) = (Instant::now(), snapshot.done);
    }

    /// Ends the updated line.
    pub(super) fn end(&self) {
        if self.terminal {
            print("\n");
        }
    }
}

/// Prints a separate line. On a terminal, it replaces the updated one.
pub(super) fn print_line(line: &str) {
    let clear = if io::stdout().is_terminal() { "\r\x1b[K" } else { "" };
    print(&format!("{clear}{line}\n"));
}

/// Prints text and ignores errors: a closed pipe is not a failure of the run.
fn print(text: &str) {
    let mut out = io::stdout().lock();
    let _unread = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}

fn format_minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}
