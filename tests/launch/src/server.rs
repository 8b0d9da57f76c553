//! A server of any kind: its ports, directory and log, and its current process.

use std::fs::{self, File};
use std::path::{self, Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tempfile::TempDir;

use crate::{Ports, Process, READY_TIMEOUT, Signal, retry};

/// Number of log lines that explain a failure.
const LOG_LINES_SHOWN: usize = 15;

/// A server that can be started and stopped repeatedly. It is killed when this is dropped.
#[derive(Debug)]
pub struct Server {
    /// Its addresses.
    pub ports: Ports,
    home: PathBuf,
    command: Option<Command>,
    process: Option<Process>,
    /// Length of the log at the last start.
    log_offset: usize,
    /// Dropped after the process.
    _temporary: Option<TempDir>,
}

impl Server {
    /// Creates a stopped server, whose directory is kept afterwards.
    #[must_use]
    pub const fn new(home: PathBuf, ports: Ports) -> Self {
        Self { ports, home, command: None, process: None, log_offset: 0, _temporary: None }
    }

    /// Creates a stopped server, with a new directory in `parent` that is removed afterwards.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn temporary(parent: &Path, ports: Ports) -> Result<Self> {
        let dir = TempDir::with_prefix_in("scatterhoard-", path::absolute(parent)?)?;
        let server = Self::new(dir.path().to_owned(), ports);
        Ok(Self { _temporary: Some(dir), ..server })
    }

    /// Its working directory, which contains the file `log`.
    #[must_use]
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Starts a process, whose output is appended to the log. Does not wait.
    ///
    /// # Errors
    /// The server is running, or cannot be started.
    pub fn start(&mut self, command: Command) -> Result<()> {
        ensure!(!self.is_running(), "{} is already running", self.ports.listen());
        fs::create_dir_all(&self.home)?;
        let log = File::options().create(true).append(true).open(self.home.join("log"))?;
        self.log_offset = log.metadata()?.len().try_into()?;
        let command = self.command.insert(command);
        command.current_dir(&self.home).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let process = Process::spawn(command);
        let program = command.get_program().display();
        self.process = Some(process.with_context(|| format!("cannot start {program}"))?);
        Ok(())
    }

    /// Kills the process, if any, and starts the last command again. Does not wait.
    ///
    /// # Errors
    /// The server has never run, or cannot be started.
    pub fn restart(&mut self) -> Result<()> {
        self.kill();
        let command = self.command.take().context("the server has never run")?;
        self.start(command)
    }

    /// Returns true if it has ever been started.
    #[must_use]
    pub const fn has_run(&self) -> bool {
        self.command.is_some()
    }

    /// Returns true from a start until a kill, or until an exit is reported.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Its current process.
    ///
    /// # Errors
    /// The server is not running.
    pub fn process(&self) -> Result<&Process> {
        self.process.as_ref().with_context(|| format!("{} is not running", self.ports.listen()))
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// The server is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(self.process()?.signal(signal)?)
    }

    /// Sends `SIGKILL` to the process, if any, and waits until it has exited.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends a signal, and waits until the process has exited.
    ///
    /// # Errors
    /// The server is not running, or does not exit in time.
    pub fn stop(&mut self, signal: Signal, timeout: Duration) -> Result<ExitStatus> {
        self.signal(signal)?;
        let addr = self.ports.listen();
        retry(timeout, || self.exit_status().with_context(|| format!("{addr} does not exit")))
    }

    /// Returns the status, once, if the process has exited by itself.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.exit_status().inspect(|_| self.process = None)
    }

    /// Checks that the process has not exited by itself.
    ///
    /// # Errors
    /// Its status, and the end of its log.
    pub fn check_alive(&mut self) -> Result<()> {
        let Some(status) = self.exit_status() else { return Ok(()) };
        bail!("{} exited unexpectedly, {status}:\n{}", self.ports.listen(), self.log_tail())
    }

    /// The output of all its processes.
    #[must_use]
    pub fn log(&self) -> String {
        self.log_from(0)
    }

    /// The output of its last process.
    #[must_use]
    pub fn log_since_start(&self) -> String {
        self.log_from(self.log_offset)
    }

    /// The last lines of the log, indented.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let skipped = log.lines().count().saturating_sub(LOG_LINES_SHOWN);
        log.lines().skip(skipped).map(|line| format!("  {line}\n")).collect()
    }

    /// Waits until the current process has logged a text.
    pub(crate) fn wait_for_log(&mut self, text: &str) -> Result<()> {
        retry(READY_TIMEOUT, || {
            let alive = self.check_alive();
            ensure!(alive.is_err() || self.log_since_start().contains(text), self.log_tail());
            Ok(alive)
        })?
    }

    fn log_from(&self, offset: usize) -> String {
        let bytes = fs::read(self.home.join("log")).unwrap_or_default();
        String::from_utf8_lossy(bytes.get(offset..).unwrap_or_default()).into_owned()
    }
}

/// Waits until `check` succeeds for the ports of the running servers.
///
/// # Errors
/// A server has exited, or the check still fails after 90 s.
pub fn wait_ready<'a>(
    servers: impl IntoIterator<Item = &'a mut Server>,
    check: impl Fn(&[Ports]) -> Result<()>,
) -> Result<()> {
    let mut running: Vec<_> = servers.into_iter().filter(|server| server.is_running()).collect();
    let ports: Vec<_> = running.iter().map(|server| server.ports).collect();
    retry(READY_TIMEOUT, || {
        let alive = running.iter_mut().try_for_each(|server| server.check_alive());
        if alive.is_ok() {
            check(&ports).context("not ready")?;
        }
        Ok(alive)
    })?
}
