//! Real servers for tests, benchmarks and chaos: their ports, command lines, processes and readiness.
//!
//! A cluster is a list of [`Server`]s. [`hoard`] and [`redis`] provide their commands, and the checks for
//! [`wait_ready`]. No process outlives its owner. This crate does not link the server, so it can start any release.
#![expect(clippy::disallowed_methods, reason = "runs real processes in real time")]

pub mod certificates;
pub mod hoard;
pub mod http;
pub mod mysql;
mod ports;
pub mod postgres;
mod process;
pub mod redis;
mod server;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context as _;
pub use ports::{PortBlock, Ports};
pub use process::{Process, command, wrap};
pub use rustix::process::Signal;
pub use server::{Server, wait_ready};

/// Much longer than needed, because tests share a machine: only a server that never becomes ready fails.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Interval between two checks of a condition.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Repeats an attempt until it succeeds.
///
/// # Errors
/// The last error, after `timeout`.
pub fn retry<T>(
    timeout: Duration,
    mut attempt: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || started.elapsed() >= timeout {
            return result.with_context(|| format!("timed out after {timeout:?}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until a condition holds.
///
/// # Panics
/// If it does not hold within `timeout`.
#[track_caller]
pub fn wait_until(what: &str, timeout: Duration, mut condition: impl FnMut() -> bool) {
    if let Err(error) = retry(timeout, || condition().then_some(()).context(what.to_owned())) {
        panic!("{error:#}");
    }
}
