//! CPU affinity of servers, their clean stop, and their resource usage according to the kernel.

use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context, ensure};
use rustix::thread::{CpuSet, sched_setaffinity};
use scatterhoard_launch::{Server, Signal, wrap};

/// Long enough to hand over or to save gigabytes.
const STOP_TIMEOUT: Duration = Duration::from_secs(600);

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

    /// Returns the command with this affinity.
    pub(crate) fn apply(self, command: Command) -> Command {
        let Self::Cpu(cpu) = self else { return command };
        let mut taskset = Command::new("taskset");
        taskset.args(["-c", &cpu.to_string()]);
        wrap(taskset, &command)
    }
}

/// Waits for a thread, and propagates its panic.
pub(crate) fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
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

/// Sends SIGTERM, and waits until the server has exited without an error.
pub(crate) fn terminate(server: &mut Server) -> anyhow::Result<()> {
    server.check_alive()?;
    let status = server.stop(Signal::TERM, STOP_TIMEOUT)?;
    ensure!(status.success(), "a server did not stop cleanly ({status})");
    Ok(())
}

/// CPU time including threads and children that have ended, in steps of 10 ms. proc(5): fields 14 to 17 of `stat`.
pub(crate) fn total_cpu(server: &Server) -> anyhow::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server.process()?.id()))?;
    let fields = stat.rsplit_once(')').context("invalid stat")?.1.split_whitespace();
    let ticks: u64 = fields.skip(11).take(4).map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(Duration::from_millis(10 * ticks))
}

/// The highest resident memory since the last call.
pub(crate) fn take_peak_bytes(server: &Server) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", server.process()?.id()))?;
    fs::write(format!("/proc/{}/clear_refs", server.process()?.id()), "5")?;
    Ok(field(&status, "VmHWM:").context("a server has exited")? * 1024)
}

pub(crate) fn read_usage(pid: u32) -> anyhow::Result<Usage> {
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
