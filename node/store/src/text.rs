//! Numbers and patterns in text, with the rules of Redis.

pub(crate) mod glob;
pub(crate) mod long_double;

pub use scatterhoard_rdb::float;
pub(crate) use scatterhoard_rdb::number;
