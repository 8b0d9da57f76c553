//! One node of a cluster: its ports, flags and log, and its current process.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use super::Ports;
use super::pods::Names;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) ports: Ports,
    home: PathBuf,
    pub(super) flags: Vec<String>,
    /// Hard limit for open files; `None`: the limit of this process.
    pub(super) files_max: Option<u32>,
    /// Names for its resolver; `None`: the system's names.
    pub(super) names: Option<Names>,
    process: Option<Child>,
}

impl Node {
    pub(super) fn new(home: PathBuf, ports: Ports, flags: Vec<String>) -> Self {
        Self { ports, home, flags, files_max: None, names: None, process: None }
    }

    pub(super) fn start(&mut self, hoard: &Path) {
        assert!(self.process.is_none(), "the node is already running");
        let log = File::options().create(true).append(true).open(self.home.join("log"));
        let log = log.expect("the log can be written");
        let mut command = match (&self.names, self.files_max) {
            (None, None) => Command::new(hoard),
            (Some(names), _) => {
                let mut command = names.command();
                command.arg(hoard);
                command
            }
            (None, Some(count)) => {
                // `ulimit` is a shell builtin; the standard library cannot set limits.
                let mut shell = Command::new("sh");
                shell.args(["-c", "ulimit -n \"$1\" && shift && exec \"$@\"", "sh"]);
                shell.arg(count.to_string()).arg(hoard);
                shell
            }
        };
        let child = command
            .arg("node")
            .args(self.ports.flags())
            // Not a flag, because the first release has no state file.
            .env("HOARD_STATE_DIR", &self.home)
            .args(&self.flags)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {}: {error}", hoard.display()));
        fs::write(self.pid_file(), child.id().to_string()).expect("the pid can be written");
        self.process = Some(child);
    }

    pub(super) fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    pub(super) fn kill(&mut self) {
        assert!(self.process.is_some(), "the node is not running");
        self.kill_if_running();
    }

    /// Ends the process, if there is one, and returns when it has exited.
    pub(super) fn kill_if_running(&mut self) {
        if let Some(mut process) = self.process.take() {
            // First, because the system may reuse the id afterwards.
            let _gone = fs::remove_file(self.pid_file());
            // Both fail only if the process has already exited.
            let _ended = process.kill();
            let _ended = process.wait();
        }
    }

    pub(super) fn signal(&mut self, name: &str) {
        let pid = self.pid().expect("the node is running");
        // `kill` is a shell builtin; the standard library can only send `SIGKILL`.
        let sent = Command::new("sh")
            .args(["-c", "kill -s \"$0\" \"$1\"", name, &pid.to_string()])
            .status()
            .expect("a shell is installed");
        assert!(sent.success(), "could not send SIG{name}");
    }

    /// Returns the exit status if the process has exited by itself. The node then counts as killed.
    pub(super) fn exit_status(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.try_wait().expect("a child can be waited for")?;
        self.kill_if_running();
        Some(status)
    }

    pub(super) fn log(&self) -> String {
        let bytes = fs::read(self.home.join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn pid_file(&self) -> PathBuf {
        self.home.join("pid")
    }
}
