//! The interface from a running program to the server.

use std::time::Duration;

use scatterhoard_resp::{Args, Encoder, Protocol};

/// The server, as seen by a running program. A panic in one of the methods aborts the process.
pub trait Host {
    /// Executes a command, and appends one reply in `protocol`, which may be an error. `args` is not empty.
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>);

    /// Returns true to abort the run. Polled every few hundred instructions, inside long native functions,
    /// and after each command.
    fn must_stop(&mut self) -> bool;

    /// Receives a message of `redis.log`.
    fn log(&mut self, level: LogLevel, message: &[u8]);

    /// Monotonic time since any fixed instant, for `os.clock`.
    fn clock(&self) -> Duration;

    /// Returns true if the command exists, for `redis.acl_check_cmd`. `args` is not empty.
    fn has_command(&self, args: Args<'_>) -> bool;

    /// Returns true if the user may run a command that exists, for `redis.acl_check_cmd`.
    fn allows(&self, _: Args<'_>) -> bool {
        true
    }
}

/// The host of the top level of a library. It has no commands and no log.
pub(crate) struct LoadHost<F>(pub(crate) F);

impl<F: FnMut() -> bool> Host for LoadHost<F> {
    fn call(&mut self, _: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        Encoder::new(reply, protocol).error("ERR", "no commands while a library is loaded");
    }

    fn must_stop(&mut self) -> bool {
        self.0()
    }

    fn log(&mut self, _: LogLevel, _: &[u8]) {}

    fn clock(&self) -> Duration {
        Duration::ZERO
    }

    fn has_command(&self, _: Args<'_>) -> bool {
        false
    }
}

/// Level of a message of `redis.log`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// `redis.LOG_DEBUG`.
    Debug,
    /// `redis.LOG_VERBOSE`.
    Verbose,
    /// `redis.LOG_NOTICE`.
    Notice,
    /// `redis.LOG_WARNING`.
    Warning,
}
