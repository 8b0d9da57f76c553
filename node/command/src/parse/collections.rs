//! Arguments that the commands of several collection types share: counts, lists of keys, samples and scans.
//!
//! All arguments are validated before a key is read. Redis validates a few only if the key exists.

use scatterhoard_store::{Derivation, ElementScan, End, MultiKeyWrite, Sample, Write};

use super::{
    Options, Parsed, Request, find_option,
    generic::{SCAN_COUNT_DEFAULT, scan_count},
    is_option, write,
};
use crate::{CommandError, Glob, number};

/// Complexities for the command table.
pub(super) const PER_ARGUMENT: &str = "O(n) in the number of arguments";
pub(super) const PER_ELEMENT: &str = "O(n) in the number of elements";
pub(super) const PER_RETURNED: &str = "O(n) in the number of returned elements";
pub(super) const PER_OPERAND: &str = "O(n) in the number of elements of all keys";
pub(super) const PER_SCAN: &str = "O(1) for each call, O(n) for a whole scan";

/// The names of the two ends of a collection.
pub(super) type EndNames = [(&'static str, End); 2];

pub(super) fn end(word: &[u8], names: &EndNames) -> Result<End, CommandError> {
    find_option(word, names).ok_or(CommandError::Syntax)
}

/// Parses an integer of at least `min`. Any other word results in this error text.
pub(super) fn at_least(min: u64, word: &[u8], text: &'static str) -> Result<u64, CommandError> {
    let number = number::integer(word).and_then(|number| u64::try_from(number).ok());
    number.filter(|&number| number >= min).ok_or(CommandError::Argument(text))
}

/// Parses an integer whose sign selects a mode, so that it must have a positive counterpart.
pub(super) fn negatable(word: &[u8]) -> Result<i64, CommandError> {
    match number::integer(word).ok_or(CommandError::NotAnInteger)? {
        i64::MIN => Err(CommandError::Argument(
            "value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        number => Ok(number),
    }
}

/// Parses `key [count]`.
pub(super) fn pop_count(request: Request<'_>) -> Result<Option<u64>, CommandError> {
    match request.len() {
        2 => Ok(None),
        3 => at_least(0, request.word(2), "value is out of range, must be positive").map(Some),
        _ => Err(CommandError::Syntax),
    }
}

/// Parses `key [count [option]]`. The option requests the values.
pub(super) fn sample(request: Request<'_>, option: &str) -> Result<Sample, CommandError> {
    let mut words = request.options_from(2);
    let count = words.next().map(negatable).transpose()?;
    let with_values = words.last_flag(option)?;
    // The reply has two items for each element.
    if with_values && count.is_some_and(|count| count.abs() > i64::MAX / 2) {
        return Err(CommandError::Argument("value is out of range"));
    }
    Ok(Sample { count, with_values })
}

/// The values that a scan returns after the elements.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanValues {
    Never,
    /// Unless the request has this option.
    Unless(&'static str),
}

/// Parses `key cursor [MATCH pattern] [COUNT count]`.
pub(super) fn scan(
    request: Request<'_>,
    values: ScanValues,
) -> Result<ElementScan<'_>, CommandError> {
    let cursor = number::cursor(request.word(2)).ok_or(CommandError::BadCursor)?;
    let with_values = values != ScanValues::Never;
    let mut scan = ElementScan { cursor, count: SCAN_COUNT_DEFAULT, pattern: None, with_values };
    let mut options = request.options_from(3);
    while let Some(word) = options.next() {
        if is_option(word, "COUNT") {
            scan.count = scan_count(options.value()?)?;
        } else if is_option(word, "MATCH") {
            scan.pattern = Some(Glob::new(options.value()?));
        } else if matches!(values, ScanValues::Unless(option) if is_option(word, option)) {
            scan.with_values = false;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok(scan)
}

/// A write of a computed collection to the key in the first argument.
pub(super) fn store<'a>(request: Request<'a>, source: Derivation<'a>) -> Parsed<'a> {
    write(Write::MultiKey(MultiKeyWrite::Store { to: request.word(1), source: Box::new(source) }))
}

/// The arguments of a pop from the first of several keys that exists.
pub(super) struct PopFirst<'a> {
    pub(super) keys: Vec<&'a [u8]>,
    pub(super) end: End,
    pub(super) count: Option<u64>,
}

impl<'a> PopFirst<'a> {
    /// Parses `key [key ...] timeout`.
    pub(super) fn one(request: Request<'a>, end: End) -> Result<Self, CommandError> {
        request.block_timeout()?;
        let mut keys = request.words_from(1);
        keys.pop();
        Ok(Self { keys, end, count: None })
    }

    /// Parses `numkeys key [key ...] end [COUNT count]`, after a timeout if the command blocks.
    pub(super) fn many(request: Request<'a>, ends: &EndNames) -> Result<Self, CommandError> {
        let is_blocking = request.spec.is_blocking();
        let mut words = request.options_from(1 + usize::from(is_blocking));
        let keys_count = words.keys_count()?;
        let keys = words.values(keys_count).ok_or(CommandError::Syntax)?;
        let end = end(words.value()?, ends)?;
        let count = match words.next() {
            None => 1,
            Some(word) if is_option(word, "COUNT") => {
                at_least(1, words.value()?, "count should be greater than 0")?
            }
            Some(_) => return Err(CommandError::Syntax),
        };
        if words.remaining() > 0 {
            return Err(CommandError::Syntax);
        }
        if is_blocking {
            request.block_timeout()?;
        }
        Ok(Self { keys, end, count: Some(count) })
    }
}

impl<'a> Options<'a> {
    /// The next words. `None` if there are fewer.
    pub(super) fn values(&mut self, count: u64) -> Option<Vec<&'a [u8]>> {
        let count = usize::try_from(count).ok().filter(|&count| count <= self.remaining())?;
        Some(self.take(count).collect())
    }

    /// The next word as `numkeys`.
    pub(super) fn keys_count(&mut self) -> Result<u64, CommandError> {
        at_least(1, self.value()?, "numkeys should be greater than 0")
    }

    /// Parses `[option]` at the end of a request. Returns true if it is present.
    pub(super) fn last_flag(mut self, option: &str) -> Result<bool, CommandError> {
        match self.next() {
            None => Ok(false),
            Some(word) if is_option(word, option) && self.remaining() == 0 => Ok(true),
            Some(_) => Err(CommandError::Syntax),
        }
    }

    /// Parses `[LIMIT limit]` at the end of a request. The default is 0.
    pub(super) fn last_limit(mut self) -> Result<u64, CommandError> {
        let mut limit = 0;
        while let Some(word) = self.next() {
            if !is_option(word, "LIMIT") {
                return Err(CommandError::Syntax);
            }
            limit = at_least(0, self.value()?, "LIMIT can't be negative")?;
        }
        Ok(limit)
    }
}
