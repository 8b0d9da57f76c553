//! Child processes that never outlive this one, and their commands.

use std::os::unix::process::CommandExt as _;
use std::path::{self, Path};
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::{env, io};

use rustix::process::{Pid, Signal, kill_process};

/// A child process. It is killed when this is dropped, and when this process ends without destructors.
#[derive(Debug)]
pub struct Process {
    /// Its standard input, if that is piped.
    pub stdin: Option<ChildStdin>,
    /// Its standard output, if that is piped.
    pub stdout: Option<ChildStdout>,
    child: Child,
    /// A shell that kills the child when the system closes its input. The parent-death signal of Linux would
    /// already kill the child at the end of the thread that has started it.
    reaper: Child,
}

impl Process {
    /// Starts a command.
    ///
    /// # Errors
    /// The program cannot be started.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let mut child = command.spawn()?;
        let reaper = Command::new("/bin/sh")
            .args(["-c", "read -r _; kill -9 $0", &child.id().to_string()])
            // Ctrl-C must not reach it.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .inspect_err(|_| kill_and_wait(&mut child))?;
        Ok(Self { stdin: child.stdin.take(), stdout: child.stdout.take(), child, reaper })
    }

    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal. Not allowed after [`Self::exit_status`] has returned a status: the id may be reused.
    ///
    /// # Errors
    /// The process does not exist.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Returns the status if the process has exited.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.child.try_wait().expect("a child can be waited for")?;
        kill_and_wait(&mut self.reaper);
        Some(status)
    }

    /// Closes its input, and waits until it has exited.
    #[must_use]
    pub fn wait(mut self) -> ExitStatus {
        self.stdin = None;
        self.child.wait().expect("a child can be waited for")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The signal is not delayed, and the reaper ends before the system can reuse the id.
        let _already_exited = self.child.kill();
        kill_and_wait(&mut self.reaper);
        let _status = self.child.wait();
    }
}

fn kill_and_wait(child: &mut Child) {
    let _already_exited = child.kill().and_then(|()| child.wait());
}

/// Returns a command that works in any directory, without the `HOARD_` variables of the user's own nodes.
#[must_use]
pub fn command(program: &Path) -> Command {
    // A plain name is searched in PATH.
    let absolute = path::absolute(program).ok().filter(|_| program.components().count() > 1);
    let mut command = Command::new(absolute.as_deref().unwrap_or(program));
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"HOARD_") {
            command.env_remove(name);
        }
    }
    command
}

/// Adds the program, arguments and variables of `inner` to a wrapper such as `taskset`, which must `exec` it.
#[must_use]
pub fn wrap(mut wrapper: Command, inner: &Command) -> Command {
    wrapper.arg(inner.get_program()).args(inner.get_args());
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
    wrapper
}
