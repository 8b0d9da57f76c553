//! Programs that use a cluster, each in its own process, and exchange lines with a test.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use scatterhoard_launch::{POLL_INTERVAL, Process};

/// Timeout for a line. Long, so that only a program that has stopped printing fails.
const LINE_TIMEOUT: Duration = Duration::from_secs(90);

/// Maximum number of unread lines; beyond it the program blocks.
const LINES_COUNT_MAX: usize = 4096;

/// A running program. It is ended when this is dropped, and with the test, even if the test is killed.
#[derive(Debug)]
pub struct Program {
    name: String,
    process: Process,
    stdin: ChildStdin,
    lines: Receiver<String>,
}

impl Program {
    pub(super) fn start(name: &str, command: &mut Command) -> Self {
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))
            .unwrap_or_else(|error| panic!("cannot start {name}: {error}"));
        let orders = process.stdin.take().expect("stdin is piped");
        let out = BufReader::new(process.stdout.take().expect("stdout is piped"));
        let (sender, lines) = sync_channel(LINES_COUNT_MAX);
        // The thread ends with the program, or when the receiver is dropped.
        thread::spawn(move || out.lines().map_while(Result::ok).try_for_each(|it| sender.send(it)));
        Self { name: name.to_owned(), process, stdin: orders, lines }
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Sends a line to the program.
    ///
    /// # Panics
    /// If it has exited.
    #[track_caller]
    pub fn send_line(&mut self, line: &str) {
        let result = writeln!(self.stdin, "{line}").and_then(|()| self.stdin.flush());
        result.unwrap_or_else(|error| panic!("{} does not accept input: {error}", self.name));
    }

    /// Waits for the next line of the program's output.
    ///
    /// # Panics
    /// If it has exited, or prints nothing before the timeout.
    #[track_caller]
    pub fn receive_line(&self) -> String {
        match self.lines.recv_timeout(LINE_TIMEOUT) {
            Ok(line) => line,
            Err(error) => panic!("no output from {}: {error}", self.name),
        }
    }

    /// Returns the next line if there is one already; `None` also if the program has exited.
    #[must_use]
    pub fn try_receive_line(&self) -> Option<String> {
        self.lines.try_recv().ok()
    }

    /// Ends the program at once, as `kill -9` does, and returns when it has exited.
    pub fn kill(self) {
        drop(self.process);
    }
}

/// Waits for a line from any of the programs. Returns the program's index and the line.
///
/// # Panics
/// If none prints a line before the timeout.
#[track_caller]
pub fn receive_first_line(programs: &[Program]) -> (usize, String) {
    let begun = Instant::now();
    loop {
        for (at, program) in programs.iter().enumerate() {
            if let Some(line) = program.try_receive_line() {
                return (at, line);
            }
        }
        assert!(begun.elapsed() < LINE_TIMEOUT, "no output from any program");
        thread::sleep(POLL_INTERVAL);
    }
}
