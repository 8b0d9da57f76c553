//! Tests of the client library.
//!
//! All in one binary: each one compiles and links most of the library's dependencies again.

mod allocations;
mod cache;
mod codec;
mod memory;
mod near;
mod redis_register;
mod routing;
mod settings;
mod stats;
