//! The private network, mount and pid namespaces of one run.
//!
//! All processes, devices and mounts of a run exist only in these. The kernel removes them when the first process ends, so
//! even a killed run needs no cleanup.

use std::path::Path;
use std::process::{self, Command};
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};

/// The proof that this process has its own namespaces, and its own empty `/run`.
#[derive(Clone, Copy)]
pub(crate) struct Sandbox(());

impl Sandbox {
    /// The command that starts this program in new namespaces.
    pub(crate) fn command() -> Result<Command> {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]);
        command.arg(env::current_exe()?).arg("--within");
        Ok(command)
    }

    pub(crate) fn enter() -> Result<Self> {
        let has_routes = fs::read_to_string("/proc/net/route")?.lines().count() > 1;
        ensure!(process::id() == 1 && !has_routes, "--within needs new namespaces");
        let sandbox = Self(());
        sandbox.run("mount -t tmpfs run /run")?;
        Ok(sandbox)
    }

    /// Runs a command with spaces between its words.
    pub(crate) fn run(self, line: &str) -> Result<()> {
        let mut words = line.split(' ');
        let output = Command::new(words.next().unwrap_or_default()).args(words).output();
        let output = output.with_context(|| format!("cannot start `{line}`"))?;
        let message = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{line}` failed: {}", message.trim());
        Ok(())
    }

    /// Runs a command, with a file of this script as its last argument.
    pub(crate) fn run_script(self, line: &str, script: &str) -> Result<()> {
        fs::write("/run/script", script)?;
        self.run(&format!("{line} /run/script"))
    }

    /// Hides a file in `/etc`, if it exists, behind a new one of the same name in `/run`.
    pub(crate) fn replace_setting(self, name: &str, text: &str) -> Result<()> {
        fs::write(format!("/run/{name}"), text)?;
        if Path::new("/etc").join(name).exists() {
            self.run(&format!("mount --bind /run/{name} /etc/{name}"))?;
        }
        Ok(())
    }
}
