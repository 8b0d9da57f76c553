//! Lua scripts and functions with the API of Redis.
//!
//! An [`Engine`] compiles and runs programs. It has no clock, no I/O and no knowledge of commands: a [`Host`]
//! provides them. Redis, "Redis Lua API reference".
//!
//! Invariants:
//!
//! * A run ends soon after the host asks for it or its memory is used up. A program cannot prevent that.
//! * A program cannot change the values that another script or library sees.
//! * No program causes a panic, or needs more than a stack of 2 MiB.

mod api;
mod arguments;
mod budget;
mod engine;
mod from_resp;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod host;
mod number;
mod pattern;
mod program;
mod sandbox;
mod to_resp;
mod vm;

pub use api::redis::REDIS_VERSION;
pub use budget::Aborted;
pub use engine::{Engine, Invocation};
pub use host::{Host, LogLevel};
pub use program::{
    Flags, FunctionInfo, Library, LoadError, Program, SOURCE_BYTES_MAX, Script, ScriptId,
};
