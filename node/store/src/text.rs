//! Numbers and patterns in text, with the rules of Redis.

pub mod float;
pub(crate) mod glob;
pub(crate) mod long_double;
pub(crate) mod number;
