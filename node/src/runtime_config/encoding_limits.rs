//! The settings of Redis that limit its compact encodings. Here they are fixed at its defaults, because all
//! replicas must agree. Tools set them for tuning, so `CONFIG SET` accepts valid values and ignores them.

use super::{SettingError, parse_bytes, parse_integer};

/// The valid values of a setting.
#[derive(Clone, Copy)]
enum Domain {
    Bytes,
    /// Minimum and maximum.
    Integer(i64, i64),
}

const COUNT: Domain = Domain::Integer(0, i64::MAX);
const LIST_SIZE: Domain = Domain::Integer(i32::MIN as i64, i32::MAX as i64);

/// Name, value and valid values.
const LIMITS: [(&str, &str, Domain); 16] = [
    ("hash-max-listpack-entries", "512", COUNT),
    ("hash-max-listpack-value", "64", Domain::Bytes),
    ("hash-max-ziplist-entries", "512", COUNT),
    ("hash-max-ziplist-value", "64", Domain::Bytes),
    ("hll-sparse-max-bytes", "3000", Domain::Bytes),
    ("list-compress-depth", "0", Domain::Integer(0, i32::MAX as i64)),
    ("list-max-listpack-size", "-2", LIST_SIZE),
    ("list-max-ziplist-size", "-2", LIST_SIZE),
    ("set-max-intset-entries", "512", COUNT),
    ("set-max-listpack-entries", "128", COUNT),
    ("set-max-listpack-value", "64", COUNT),
    ("stream-node-max-bytes", "4096", Domain::Bytes),
    ("zset-max-listpack-entries", "128", COUNT),
    ("zset-max-listpack-value", "64", Domain::Bytes),
    ("zset-max-ziplist-entries", "128", COUNT),
    ("zset-max-ziplist-value", "64", Domain::Bytes),
];

/// The names and the values.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    LIMITS.iter().map(|&(name, value, _)| (name, value))
}

/// Checks a new value for the setting with this lower-case name. `None`: it is none of these.
pub(crate) fn check(name: &str, value: &[u8]) -> Option<Result<(), SettingError>> {
    let (_, _, domain) = LIMITS.iter().find(|(known, ..)| *known == name)?;
    Some(match *domain {
        Domain::Bytes => parse_bytes(value).map(drop),
        Domain::Integer(min, max) => parse_integer(value, min, max).map(drop),
    })
}
