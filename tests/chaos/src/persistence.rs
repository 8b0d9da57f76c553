//! Modes of persistence, and the writes that each may lose when a majority is killed (`docs/operate/persistence.md`).

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use parking_lot::Mutex;

use crate::resp::{Connection, Value};

/// Pause after a successful save: short enough that most crashes follow a new one.
const SAVE_PAUSE: Duration = Duration::from_secs(5);

/// Timeout of a save, after which the next node is asked.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a failed save.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// A value of `hoard node --fsync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// A crash loses nothing
    Always,
    /// A killed process loses nothing, and only a power cut would
    Everysec,
    /// A crash of a majority may lose the writes after the last SAVE
    Snapshot,
}

impl Mode {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Everysec => "everysec",
            Self::Snapshot => "snapshot",
        }
    }

    /// Returns [`Crash::durable_until`], or `None` if no write may be lost.
    pub(crate) fn durable_until(self, saves: &Saves) -> Option<Duration> {
        match self {
            Self::Always | Self::Everysec => None,
            Self::Snapshot => Some(saves.last().unwrap_or_default()),
        }
    }
}

/// Kills that may undo acknowledged writes. Times are since the start of the workload; neither decreases in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crash {
    /// Operations that were answered before this time must survive.
    pub durable_until: Duration,
    /// Time at which the processes had ended. Operations that were sent later must survive.
    pub at: Duration,
}

/// Regular saves, which give the mode `snapshot` a time that clients know.
#[derive(Debug, Default)]
pub(crate) struct Saves {
    last: Mutex<Option<Duration>>,
}

impl Saves {
    /// Time at which the last successful `SAVE` was sent.
    pub(crate) fn last(&self) -> Option<Duration> {
        *self.last.lock()
    }

    /// Sends `SAVE` to these any-key ports in turn, until `stop` is set. `begun` is time zero.
    pub(crate) fn run(&self, addrs: &[SocketAddr], begun: Instant, stop: &AtomicBool) {
        let mut due = Duration::ZERO;
        for &addr in addrs.iter().cycle().take_while(|_| !stop.load(Ordering::Relaxed)) {
            let sent = begun.elapsed();
            let save = || Connection::open(addr, SAVE_TIMEOUT)?.call(&[b"SAVE"]);
            if sent >= due && save().is_ok_and(|reply| reply == Value::ok()) {
                *self.last.lock() = Some(sent);
                due = begun.elapsed() + SAVE_PAUSE;
            }
            thread::sleep(RETRY_PAUSE);
        }
    }
}
