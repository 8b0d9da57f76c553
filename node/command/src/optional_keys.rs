//! Keys that are the values of options, so that they have no fixed position. Redis, "Key specifications".
//!
//! Few commands have them, and each has its own rule, so they do not follow from the syntax.

use crate::CommandSpec;

/// The type of access to a key: `RO`, `RW`, `OW` or `RM`, then the operation.
pub(crate) type Access = &'static [&'static str];

const OVERWRITTEN: Access = &["OW", "update"];

/// The specification of keys that a request may have.
pub(crate) struct OptionalKey {
    /// The option before the key, and its lowest index; the command's name is at 0. If the index is negative, the
    /// search goes backwards, and all later words are keys. `None`: a specification cannot describe how to find the keys.
    pub(crate) keyword: Option<(&'static str, i64)>,
    pub(crate) access: Access,
}

/// The specifications that follow those of [`crate::arguments::key_specs`].
pub(crate) fn optional_key_specs(spec: &CommandSpec) -> Vec<OptionalKey> {
    let start = spec.arity.unsigned_abs().into();
    let stored = |keyword| OptionalKey { keyword: Some((keyword, start)), access: OVERWRITTEN };
    let patterns = OptionalKey { keyword: None, access: &["RO", "access"] };
    match spec.name {
        "georadius" | "georadiusbymember" => vec![stored("STORE"), stored("STOREDIST")],
        "sort" => vec![patterns, OptionalKey { keyword: None, access: OVERWRITTEN }],
        "sort_ro" => vec![patterns],
        "migrate" => {
            let access = &["RW", "access", "delete", "incomplete"];
            vec![OptionalKey { keyword: Some(("KEYS", -2)), access }]
        }
        _ => Vec::new(),
    }
}

/// The optional keys in a request with a valid number of words.
pub(crate) fn optional_keys<'a>(spec: &CommandSpec, words: &[&'a [u8]]) -> Vec<(&'a [u8], Access)> {
    if spec.name == "sort" {
        return Vec::from_iter(sort_destination(&words[2..]).map(|key| (key, OVERWRITTEN)));
    }
    let find = |OptionalKey { keyword, access }| {
        let (keyword, start) = keyword?;
        let mut pairs = words[usize::try_from(start).ok()?..].windows(2);
        Some((pairs.find(|pair| pair[0].eq_ignore_ascii_case(keyword.as_bytes()))?[1], access))
    };
    optional_key_specs(spec).into_iter().filter_map(find).collect()
}

/// The keys of `MIGRATE`: those after `KEYS` replace the one at the fixed position. The options need not be valid.
pub(crate) fn migrated_keys<'w, 'a>(words: &'w [&'a [u8]]) -> &'w [&'a [u8]] {
    let mut at = 6;
    while let Some(word) = words.get(at) {
        let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        if is("KEYS") {
            return &words[at + 1..];
        }
        at += if is("AUTH2") { 3 } else { 1 + usize::from(is("AUTH")) };
    }
    &words[3..4]
}

/// The value of the last `STORE`. The other options need not be valid.
fn sort_destination<'a>(options: &[&'a [u8]]) -> Option<&'a [u8]> {
    let (mut words, mut destination) = (options.iter().copied(), None);
    while let Some(word) = words.next() {
        let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        if is("STORE") {
            destination = words.next().or(destination);
        } else if is("BY") || is("GET") {
            words.next();
        }
    }
    destination
}
