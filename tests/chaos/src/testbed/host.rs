//! Place of one node in the testbed: its machine, its server, and the faults of its process.

use std::ffi::OsString;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use scatterhoard_launch::{Server, Signal, wrap};

use super::throttle::Throttle;
use crate::net::netns::NetNamespace;
use crate::target::NodeAddr;

/// Reason why a node stopped, other than a kill by the testbed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// It was stopped gracefully.
    Terminated,
    /// Its memory was limited.
    OutOfMemory,
    /// It stopped by itself, with a permitted reason in its log.
    Expected,
    /// It stopped unexpectedly. Contains the exit status and the last line of its log.
    Unexpected(String),
}

pub(super) struct Host {
    pub(super) node: NodeAddr,
    /// Its machine, if nodes have their own.
    pub(super) machine: Option<NetNamespace>,
    faketime: Option<PathBuf>,
    server: Server,
    terminated: bool,
    memory_limited: bool,
    /// The previous soft limit on open files, while they are limited.
    files_max: Option<u64>,
    /// CPU limit in percent of a core, if any.
    cpu_percent: Option<u8>,
    throttle: Option<Throttle>,
    /// Error of its wall clock in seconds.
    clock_offset_s: i64,
}

impl Host {
    pub(super) fn new(addr: NodeAddr, faketime: Option<PathBuf>) -> Self {
        Self {
            server: Server::new(addr.home.clone(), addr.ports),
            node: addr,
            machine: None,
            faketime,
            terminated: false,
            memory_limited: false,
            files_max: None,
            cpu_percent: None,
            throttle: None,
            clock_offset_s: 0,
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.server.is_running()
    }

    pub(super) const fn has_run(&self) -> bool {
        self.server.has_run()
    }

    pub(super) fn launch(&mut self, node_command: &Command) -> anyhow::Result<()> {
        let mut command = match &self.machine {
            Some(machine) => machine.command("env"),
            None => Command::new("env"),
        };
        // It has its own process group, so that Ctrl-C does not reach it.
        command.process_group(0);
        if let Some(library) = &self.faketime {
            self.write_clock()?;
            let mut preload = OsString::from("LD_PRELOAD=");
            preload.push(library);
            let mut file = OsString::from("FAKETIME_TIMESTAMP_FILE=");
            file.push(self.clock_file());
            command.args([preload, file]);
            // The clock jumps up to one second after a change of the file.
            command.args(["FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_CACHE_DURATION=1"]);
        }
        self.server.start(wrap(command, node_command))?;
        (self.terminated, self.memory_limited, self.files_max) = (false, false, None);
        self.set_cpu_limit(self.cpu_percent)
    }

    /// Limits the CPU of the node and of its later processes; `None`: no limit.
    pub(super) fn set_cpu_limit(&mut self, percent: Option<u8>) -> anyhow::Result<()> {
        self.cpu_percent = percent;
        self.throttle = None;
        if let Some(percent) = percent.filter(|_| self.is_running()) {
            self.throttle = Some(Throttle::new(self.process_id()?, percent));
        }
        Ok(())
    }

    pub(super) fn kill(&mut self) {
        self.throttle = None;
        self.server.kill();
    }

    pub(super) fn terminate(&mut self) -> anyhow::Result<()> {
        self.server.signal(Signal::TERM)?;
        self.terminated = true;
        Ok(())
    }

    pub(super) fn set_paused(&self, paused: bool) -> anyhow::Result<()> {
        if let Some(throttle) = &self.throttle {
            throttle.set_paused(paused);
            return Ok(());
        }
        self.server.signal(if paused { Signal::STOP } else { Signal::CONT })
    }

    /// The clock error persists through restarts.
    pub(super) fn set_clock(&mut self, offset_s: i64) -> anyhow::Result<()> {
        self.clock_offset_s = offset_s;
        self.write_clock()
    }

    fn write_clock(&self) -> anyhow::Result<()> {
        // Atomically: the file may be read at any time.
        let temporary_file = self.node.home.join("clock.new");
        fs::write(&temporary_file, format!("{:+}\n", self.clock_offset_s))?;
        fs::rename(temporary_file, self.clock_file())?;
        Ok(())
    }

    pub(super) fn limit_address_space(&mut self) -> anyhow::Result<()> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()?))?;
        let size = status.lines().find_map(|line| line.strip_prefix("VmSize:"));
        let size = size.and_then(|size| size.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
        let size = size.context("no VmSize in the process status")? * 1024;
        self.set_limit("as", &size.to_string())?;
        self.memory_limited = true;
        Ok(())
    }

    pub(super) fn unlimit_address_space(&mut self) -> anyhow::Result<()> {
        if self.is_running() && self.memory_limited {
            self.set_limit("as", "unlimited")?;
            self.memory_limited = false;
        }
        Ok(())
    }

    pub(super) fn limit_files(&mut self) -> anyhow::Result<()> {
        let limits = fs::read_to_string(format!("/proc/{}/limits", self.pid()?))?;
        let files = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
        let files = files.and_then(|files| files.split_whitespace().next()?.parse().ok());
        self.files_max = Some(files.context("no open-files limit in the process limits")?);
        // Below the current number: open files stay open, and no more can be opened.
        self.set_limit("nofile", "3")
    }

    pub(super) fn unlimit_files(&mut self) -> anyhow::Result<()> {
        match self.files_max.take() {
            Some(files_max) if self.is_running() => {
                self.set_limit("nofile", &files_max.to_string())
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn exit_reason(&mut self, may_exit: impl Fn(&str) -> bool) -> Option<ExitReason> {
        // The process keeps its id until it is waited for, and the throttle uses that id.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(self.process_id().ok()?), options).ok()??;
        self.throttle = None;
        let status = self.server.exit_status()?;
        Some(match self.server.log_since_start().as_str() {
            _ if self.terminated && status.success() => ExitReason::Terminated,
            _ if self.memory_limited => ExitReason::OutOfMemory,
            process_log if may_exit(process_log) => ExitReason::Expected,
            process_log => {
                let last = process_log.lines().last().unwrap_or("nothing");
                ExitReason::Unexpected(format!("{status}; last log line: {last}"))
            }
        })
    }

    pub(super) fn log(&self) -> String {
        self.server.log()
    }

    /// Sets a soft limit. The hard limit is unchanged, so that the soft limit can be raised again.
    fn set_limit(&self, resource: &str, value: &str) -> anyhow::Result<()> {
        let output = Command::new("prlimit")
            .args([format!("--pid={}", self.pid()?), format!("--{resource}={value}:")])
            .output()
            .context("running prlimit (Debian: util-linux)")?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "prlimit: {}", error.trim());
        Ok(())
    }

    fn process_id(&self) -> anyhow::Result<Pid> {
        Pid::from_raw(i32::try_from(self.pid()?)?).context("process ids are positive")
    }

    fn pid(&self) -> anyhow::Result<u32> {
        Ok(self.server.process()?.id())
    }

    fn clock_file(&self) -> PathBuf {
        self.node.home.join("clock")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill();
    }
}
