//! Child processes that are killed together with this one, and their resource usage according to the kernel.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{CpuSet, sched_setaffinity};
use tempfile::TempDir;

/// CPU affinity of a process or thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CpuPin {
    Anywhere,
    Cpu(usize),
}

impl CpuPin {
    /// Runs `work` on a new thread with this affinity, and waits for it. Servers would inherit the affinity and the
    /// timer settings of the main thread.
    pub(crate) fn run<T: Send>(
        self,
        work: impl FnOnce() -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        let pinned = move || {
            if let Self::Cpu(cpu) = self {
                let mut cpus = CpuSet::new();
                cpus.set(cpu);
                sched_setaffinity(None, &cpus)?;
            }
            work()
        };
        thread::scope(|scope| join(scope.spawn(pinned)))
    }

    /// Returns a command for a program with this affinity. The kernel kills the process when the thread that
    /// started it exits, even after a crash.
    pub(crate) fn command(self, program: &Path) -> anyhow::Result<Command> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]);
        if let Self::Cpu(cpu) = self {
            command.args(["taskset", "-c", &cpu.to_string()]);
        }
        // A server runs in its own directory. A plain name is searched in PATH.
        let is_name = program.components().count() == 1;
        command.arg(if is_name { program.into() } else { std::path::absolute(program)? });
        // These variables are meant for other nodes.
        for (name, _) in
            env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"HOARD_"))
        {
            command.env_remove(name);
        }
        Ok(command)
    }
}

/// Waits for a thread, and propagates its panic.
pub(crate) fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A server process in a temporary directory. Killed when this is dropped.
pub(crate) struct Server {
    command: Command,
    child: Child,
    dir: TempDir,
}

/// Resource usage of a process. The counters are sums over its current threads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// User and system time, in nanosecond resolution.
    pub(crate) cpu: Duration,
    /// Voluntary context switches.
    pub(crate) wakeups: u64,
    pub(crate) rss_bytes: u64,
}

impl Server {
    pub(crate) fn start(mut command: Command, parent_dir: &Path) -> anyhow::Result<Self> {
        let dir = TempDir::with_prefix_in("hoard-bench.", parent_dir)?;
        let log = File::create(dir.path().join("log"))?;
        command.current_dir(&dir).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().with_context(|| format!("starting {command:?}"))?;
        Ok(Self { command, child, dir })
    }

    /// Sends SIGKILL, and waits until the process has exited.
    pub(crate) fn kill(&mut self) {
        // Both fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM, and waits until the process has exited without an error.
    pub(crate) fn terminate(&mut self) -> anyhow::Result<()> {
        self.check_running()?;
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        let status = self.child.wait()?;
        ensure!(status.success(), "a server did not stop cleanly ({status})");
        Ok(())
    }

    /// Starts a killed server again, with the same arguments and directory.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        self.child = self.command.spawn()?;
        Ok(())
    }

    pub(crate) fn check_running(&mut self) -> anyhow::Result<()> {
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        let log = fs::read_to_string(self.dir.path().join("log"))?;
        bail!("a server stopped ({status}): {}", log.lines().last().unwrap_or_default())
    }

    pub(crate) fn usage(&self) -> anyhow::Result<Usage> {
        read_usage(self.child.id())
    }

    /// CPU time including threads and children that have ended, in steps of 10 ms. proc(5): fields 14 to 17 of `stat`.
    pub(crate) fn total_cpu(&self) -> anyhow::Result<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.child.id()))?;
        let fields = stat.rsplit_once(')').context("invalid stat")?.1.split_whitespace();
        let ticks: u64 = fields.skip(11).take(4).map(str::parse::<u64>).sum::<Result<_, _>>()?;
        Ok(Duration::from_millis(10 * ticks))
    }

    /// The highest resident memory since the last call.
    pub(crate) fn take_peak_bytes(&self) -> anyhow::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id()))?;
        fs::write(format!("/proc/{}/clear_refs", self.child.id()), "5")?;
        Ok(field(&status, "VmHWM:").context("a server has exited")? * 1024)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

fn read_usage(pid: u32) -> anyhow::Result<Usage> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let rss_kib = field(&status, "VmRSS:").context("a server has exited")?;
    let mut usage = Usage { rss_bytes: rss_kib * 1024, ..Usage::default() };
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let dir = thread?.path();
        // Fails if the thread has just exited.
        let [Ok(schedstat), Ok(status)] =
            ["schedstat", "status"].map(|file| fs::read_to_string(dir.join(file)))
        else {
            continue;
        };
        usage.cpu += Duration::from_nanos(field(&schedstat, "").context("invalid schedstat")?);
        usage.wakeups += field(&status, "voluntary_ctxt_switches:").context("invalid status")?;
    }
    ensure!(!usage.cpu.is_zero(), "this kernel reports no CPU time in /proc/PID/schedstat");
    Ok(usage)
}

/// Returns the first number in the line that starts with `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn involuntary_switches_are_not_wakeups() {
        let status = "nonvoluntary_ctxt_switches:\t9\nvoluntary_ctxt_switches:\t4\n";
        assert_eq!(field(status, "voluntary_ctxt_switches:"), Some(4));
    }

    #[test]
    fn the_usage_of_this_process_is_available() {
        // The kernel updates the counters of a thread when it blocks.
        thread::sleep(Duration::from_millis(1));
        assert!(read_usage(std::process::id()).unwrap().rss_bytes > 100_000);
    }
}
