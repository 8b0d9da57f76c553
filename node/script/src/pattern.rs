//! Lua patterns, with bounded recursion and within a budget. Lua 5.1 Reference Manual, section 5.4.1.
//!
//! As in Lua, a malformed part of a pattern is an error only if the match reaches it.

use std::ops::Range;

use crate::arguments::{Fault, Result, until_nul};
use crate::budget::Budget;

/// Repetitions and captures in one match, each of which is a recursion. Lua 5.2 has the same limit.
const PATTERN_DEPTH_MAX: usize = 200;
/// As in Lua.
const CAPTURES_COUNT_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(crate) enum Capture<'a> {
    /// Started at this offset, and not closed yet.
    Open(usize),
    /// `()` at this offset.
    Position(usize),
    Text(&'a [u8]),
}

pub(crate) struct Matcher<'a> {
    pub(crate) subject: &'a [u8],
    /// The captures of the last match.
    pub(crate) captures: Vec<Capture<'a>>,
    pub(crate) is_anchored: bool,
    pattern: &'a [u8],
    budget: &'a Budget,
    depth: usize,
}

impl<'a> Matcher<'a> {
    /// A matcher for which `^` is an ordinary character.
    pub(crate) fn new(subject: &'a [u8], pattern: &'a [u8], budget: &'a Budget) -> Self {
        let pattern = until_nul(pattern);
        Self { subject, captures: Vec::new(), is_anchored: false, pattern, budget, depth: 0 }
    }

    /// Treats a leading `^` as an anchor.
    pub(crate) fn with_anchor(self) -> Self {
        match self.pattern {
            [b'^', pattern @ ..] => Self { pattern, is_anchored: true, ..self },
            _ => self,
        }
    }

    /// The first match that starts at `from` or later.
    pub(crate) fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        self.captures.clear();
        for start in from..=self.subject.len() {
            if let Some(end) = self.attempt(start, self.pattern)? {
                return Ok(Some(start..end));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    /// Returns the end of a match at `at`. Without a match, the captures are unchanged.
    fn attempt(&mut self, at: usize, pattern: &[u8]) -> Result<Option<usize>> {
        if self.depth == PATTERN_DEPTH_MAX {
            return Err(Fault::text("pattern too complex"));
        }
        self.depth += 1;
        let end = self.sequence(at, pattern);
        self.depth -= 1;
        end
    }

    fn sequence(&mut self, mut at: usize, mut pattern: &[u8]) -> Result<Option<usize>> {
        loop {
            self.budget.charge(1)?;
            let (next, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest),
                [b')', rest @ ..] => return self.close(at, rest),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Fault::text("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = split_class(&pattern[2..])?;
                    self.budget.charge(set.len())?;
                    let has = |at: usize| contains(set, self.subject.get(at).copied().unwrap_or(0));
                    ((!has(at.wrapping_sub(1)) && has(at)).then_some(at), rest)
                }
                [b'%', b'f', ..] => return Err(Fault::text("missing '[' after '%f' in pattern")),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(at, *digit)?, rest),
                _ => match split_class(pattern)? {
                    (class, [b'?' | b'*' | b'-', rest @ ..]) if !self.accepts(class, at)? => {
                        (Some(at), rest)
                    }
                    (class, [b'?', rest @ ..]) => return self.longest(class, at, 0..2, rest),
                    (class, [b'*', rest @ ..]) => {
                        return self.longest(class, at, 0..usize::MAX, rest);
                    }
                    (class, [b'+', rest @ ..]) => {
                        return self.longest(class, at, 1..usize::MAX, rest);
                    }
                    (class, [b'-', rest @ ..]) => return self.shortest(class, at, rest),
                    (class, rest) => (self.accepts(class, at)?.then_some(at + 1), rest),
                },
            };
            let Some(next) = next else { return Ok(None) };
            (at, pattern) = (next, rest);
        }
    }

    fn accepts(&self, class: &[u8], at: usize) -> Result<bool> {
        self.budget.charge(class.len())?;
        Ok(self.subject.get(at).is_some_and(|&byte| contains(class, byte)))
    }

    fn longest(
        &mut self,
        class: &[u8],
        at: usize,
        counts: Range<usize>,
        rest: &[u8],
    ) -> Result<Option<usize>> {
        let mut available = 0;
        while available + 1 < counts.end && self.accepts(class, at + available)? {
            available += 1;
        }
        (counts.start..=available)
            .rev()
            .find_map(|count| self.attempt(at + count, rest).transpose())
            .transpose()
    }

    fn shortest(&mut self, class: &[u8], mut at: usize, rest: &[u8]) -> Result<Option<usize>> {
        loop {
            let end = self.attempt(at, rest)?;
            if end.is_some() || !self.accepts(class, at)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture<'a>, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_COUNT_MAX {
            return Err(Fault::text("too many captures"));
        }
        self.captures.push(capture);
        let end = self.attempt(at, rest)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8]) -> Result<Option<usize>> {
        for index in (0..self.captures.len()).rev() {
            let Capture::Open(start) = self.captures[index] else { continue };
            self.captures[index] = Capture::Text(&self.subject[start..at]);
            let end = self.attempt(at, rest)?;
            if end.is_none() {
                self.captures[index] = Capture::Open(start);
            }
            return Ok(end);
        }
        Err(Fault::text("invalid pattern capture"))
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut nested = 0_usize;
        for (end, &byte) in (at + 2..).zip(&self.subject[at + 1..]) {
            self.budget.charge(1)?;
            match nested {
                0 if byte == close => return Ok(Some(end)),
                _ if byte == close => nested -= 1,
                _ => nested += usize::from(byte == open),
            }
        }
        Ok(None)
    }

    fn back_reference(&self, at: usize, digit: u8) -> Result<Option<usize>> {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(text)) => {
                self.budget.charge_bytes(text.len())?;
                Ok(self.subject[at..].starts_with(text).then_some(at + text.len()))
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(Fault::text("invalid capture index")),
        }
    }
}

/// Splits a pattern that is not empty after its first character class.
fn split_class(pattern: &[u8]) -> Result<(&[u8], &[u8])> {
    let mut end = match pattern {
        [b'%'] => return Err(Fault::text("malformed pattern (ends with '%')")),
        [b'%', ..] => return Ok(pattern.split_at(2)),
        [b'[', b'^', ..] => 2,
        [b'[', ..] => 1,
        _ => return Ok(pattern.split_at(1)),
    };
    while let Some(&byte) = pattern.get(end) {
        end += if byte == b'%' { 2 } else { 1 };
        if pattern.get(end) == Some(&b']') {
            return Ok(pattern.split_at(end + 1));
        }
    }
    Err(Fault::text("malformed pattern (missing ']')"))
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => named_class_contains(*name, byte),
        [b'[', b'^', items @ ..] => !set_contains(items, byte),
        [b'[', items @ ..] => set_contains(items, byte),
        _ => class == [byte],
    }
}

/// `items` ends with the closing bracket.
fn set_contains(mut items: &[u8], byte: u8) -> bool {
    loop {
        let (found, length) = match *items {
            [] | [_] => return false,
            [b'%', name, ..] => (named_class_contains(name, byte), 2),
            [first, b'-', last, _, ..] => ((first..=last).contains(&byte), 3),
            [single, ..] => (single == byte, 1),
        };
        if found {
            return true;
        }
        items = &items[length..];
    }
}

fn named_class_contains(name: u8, byte: u8) -> bool {
    let found = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    found == name.is_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use crate::arguments::Return;
    use crate::vm::Vm;

    const ALL_FUNCTIONS: &[u8] = b"
        local s, p, r, n = ...
        local out = {}
        local function add(...)
            for i = 1, select('#', ...) do out[#out + 1] = tostring((select(i, ...))) end
            out[#out + 1] = ';'
        end
        add(pcall(string.find, s, p, n))
        add(pcall(string.find, s, p, n, true))
        add(pcall(string.match, s, p))
        add(pcall(string.gsub, s, p, r))
        add(pcall(string.gsub, s, p, add, n))
        add(pcall(string.gsub, s, p, {a = 1, b = false, [2] = {}}))
        add(pcall(function() for a, b in s:gmatch(p) do add(a, b) end end))
        return table.concat(out, ',')";

    fn results(vm: &mut Vm, args: [&str; 4]) -> String {
        let mut stack = vm.stack();
        stack.budget().start(usize::MAX);
        let function = stack.load(ALL_FUNCTIONS, c"=test").unwrap();
        for arg in args {
            stack.push_bytes(arg.as_bytes()).unwrap();
        }
        stack.call(function, None).unwrap();
        stack.bytes(function).unwrap().escape_ascii().to_string()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(3000))]

        #[test]
        fn patterns_match_as_in_the_library_of_lua(
            subject in r"([ab]|[ab]|[A1 ()\]^%\x00\x0b-]){0,8}",
            pattern in r"(([ab.]|%[acdlpsuwxzASW]|\[\^?[ab%\]1-]{1,4}\])[*+?-]?|\([a.][*+-]?\)|[()^$%\[\x00]|%[012]|%bab|%f\[a\]){0,4}",
            replacement in "[x%012]{0,3}",
            number in "-?[0-9]",
        ) {
            let mut sandbox = Vm::new();
            sandbox.stack().budget().start(usize::MAX);
            crate::sandbox::install(&mut sandbox.stack(), |_| Ok(Return::Values(1))).unwrap();
            let args = [&*subject, &pattern, &replacement, &number];
            prop_assert_eq!(results(&mut sandbox, args), results(&mut Vm::new(), args));
        }
    }
}
