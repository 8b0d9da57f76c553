//! The parser of values in the RDB format of Redis and Valkey, for payloads of `DUMP` and for files. Pure.
//!
//! No input causes a panic, no announced count allocates memory, and each turn of a loop consumes input. All other
//! limits are those of the [`Source`].
//!
//! Replicas run this code when they apply `RESTORE`. So for the types that this step accepts, results, errors and the
//! order of all checks must never change (`node/store/tests/store/dumps/frozen.rs`). New types may be added.

pub mod collection;
pub mod compact;
mod element;
pub mod encoding;
pub mod float;
pub mod number;
pub mod payload;
mod source;
pub mod stream;

pub use element::{Element, StreamId};
pub use encoding::{Encoding, Family};
pub use source::{
    Cost, LZF, LZF_RATIO_MAX, Malformed, RawString, Slice, Source, put_length, put_string,
};
