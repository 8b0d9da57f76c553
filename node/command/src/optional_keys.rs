//! Keys that are the values of options, so that they have no fixed position. Redis, "Key specifications".
//!
//! Few commands have them, and each has its own rule, so they do not follow from the syntax.

use crate::CommandSpec;

/// The type of access to a key: `RO`, `RW`, `OW` or `RM`, then the operation.
pub(crate) type Access = &'static [&'static str];

const OVERWRITTEN: Access = &["OW", "update"];

/// The specification of a key that a request may have.
pub(crate) struct OptionalKey {
    /// The option before the key.
    pub(crate) keyword: &'static str,
    /// The lowest index of the option; the command's name is at 0.
    pub(crate) start: usize,
    pub(crate) access: Access,
}

/// The specifications that follow those of [`crate::arguments::key_specs`].
pub(crate) fn optional_key_specs(spec: &CommandSpec) -> Vec<OptionalKey> {
    let start = spec.arity.unsigned_abs().into();
    let stored = |keyword| OptionalKey { keyword, start, access: OVERWRITTEN };
    match spec.name {
        "georadius" | "georadiusbymember" => vec![stored("STORE"), stored("STOREDIST")],
        _ => Vec::new(),
    }
}

/// The optional keys in a request with a valid number of words.
pub(crate) fn optional_keys<'a>(spec: &CommandSpec, words: &[&'a [u8]]) -> Vec<(&'a [u8], Access)> {
    let find = |OptionalKey { keyword, start, access }| {
        let mut pairs = words[start..].windows(2);
        Some((pairs.find(|pair| pair[0].eq_ignore_ascii_case(keyword.as_bytes()))?[1], access))
    };
    optional_key_specs(spec).into_iter().filter_map(find).collect()
}
