//! Readers for the dumps (RDB) and append-only files (AOF) of Redis and Valkey. They read from any [`std::io::Read`], and
//! have no files, clock or randomness.
//!
//! [`RdbReader`] returns the [`Item`]s of a dump one at a time. [`Replay`] executes the commands of append-only files in
//! memory, and returns the result as the same items.
//!
//! Invariants:
//!
//! * A value is returned only after all of it was validated. The file is intact only after the reader has reached its end.
//! * Memory is allocated for bytes that have arrived, never for an announced length or count.
//! * No input causes a panic.
//!
//! [`scatterhoard_rdb`] parses the values; this crate has the records around them.

mod aof;
mod error;
#[cfg(any(test, fuzzing))]
pub mod fuzz;
mod input;
mod item;
mod manifest;
mod rdb;
mod replay;
#[cfg(test)]
mod tests;

pub use aof::CommandReader;
pub use error::{Problem, ReadError};
pub use item::{Group, Item, Key, PendingEntry, StreamState, Value};
pub use manifest::{ManifestError, parse_manifest};
pub use rdb::{Payload, RdbReader, is_rdb};
pub use replay::{Replay, ReplayOptions};
pub use scatterhoard_rdb::{Element, StreamId};
