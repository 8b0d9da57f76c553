//! Requests from outside: a line or a signal for the cutover, and the signals that stop the import.
//!
//! The threads end with the process.

use std::io::{self, BufRead as _, Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use signal_hook::consts::{SIGINT, SIGTERM, SIGUSR1};
use signal_hook::flag;

use super::write_block::Undo;
use crate::data::transfer::report::warn;
use crate::output::progress::pause;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LINE_BYTES_MAX: u64 = 1024;

pub(in crate::data::transfer) struct Triggers {
    is_requested: Arc<AtomicBool>,
    pub(super) undo: Undo,
}

impl Triggers {
    /// Call this early: until then, SIGUSR1 ends the process.
    pub(in crate::data::transfer) fn install(is_requested: bool) -> io::Result<Self> {
        let triggers = Self { is_requested: Arc::new(is_requested.into()), undo: Undo::default() };
        flag::register(SIGUSR1, Arc::clone(&triggers.is_requested))?;
        let (is_stopped, undo) = (Arc::default(), triggers.undo.clone());
        for signal in [SIGINT, SIGTERM] {
            flag::register(signal, Arc::clone(&is_stopped))?;
        }
        thread::Builder::new().spawn(move || exit_when_stopped(&is_stopped, &undo))?;
        if !is_requested {
            let is_requested = Arc::clone(&triggers.is_requested);
            thread::Builder::new().spawn(move || read_request(&is_requested))?;
        }
        Ok(triggers)
    }

    pub(super) fn is_cutover_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }
}

/// On its own thread, because the import may be waiting for the target while the source is paused.
fn exit_when_stopped(is_stopped: &AtomicBool, undo: &Undo) {
    while !is_stopped.load(Ordering::Relaxed) {
        pause(POLL_INTERVAL);
    }
    let mut undo = undo.lock();
    if !undo.is_committed {
        undo.release();
        // Ctrl-C also ends the reader of a pipe.
        let _unread = writeln!(io::stderr(), "hoard: interrupted; {}", super::NO_CUTOVER);
        std::process::exit(1);
    }
}

/// The end of the input requests nothing: a service has none.
fn read_request(is_requested: &AtomicBool) {
    let stdin = io::stdin();
    loop {
        // A background job that reads from its terminal is suspended.
        while rustix::termios::tcgetpgrp(&stdin).is_ok_and(|it| it != rustix::process::getpgrp()) {
            pause(POLL_INTERVAL);
        }
        let mut line = String::new();
        match (stdin.lock().take(LINE_BYTES_MAX).read_line(&mut line), line.trim()) {
            (Ok(0) | Err(_), _) => return,
            (_, "") => {}
            (_, word) if word.eq_ignore_ascii_case("cutover") => break,
            _ => warn("unknown input; type cutover, or press Ctrl-C"),
        }
    }
    is_requested.store(true, Ordering::Relaxed);
}
