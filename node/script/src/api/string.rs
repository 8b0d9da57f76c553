//! Replacements for the functions of `string` that need unbounded time or stack.

use super::{Functions, base};
use crate::arguments::{Fault, Index, Kind, Result, Return, one, until_nul};
use crate::budget::Buffer;
use crate::pattern::{Capture, Matcher};
use crate::sandbox::Stored;
use crate::vm::Stack;

/// `string.rep` copies blocks of about this size.
const BLOCK_BYTES: usize = 4096;

pub(super) const FUNCTIONS: Functions = &[
    ("char", base::rehearse_conversions),
    ("find", find),
    ("format", base::rehearse_conversions),
    ("gfind", all_matches),
    ("gmatch", all_matches),
    ("gsub", substitute),
    ("match", first_match),
    ("rep", repeat),
];

fn repeat(stack: &mut Stack<'_>) -> Result<Return> {
    let text = stack.bytes_argument(1)?;
    let count = (stack.integer_argument(2)? as i32).max(0) as usize;
    let bytes = text.len().saturating_mul(count);
    stack.budget().require(bytes)?;
    let block = text.repeat(count.min(BLOCK_BYTES.div_ceil(text.len().max(1))));
    let mut out = Buffer::new(stack.budget());
    while out.len() < bytes {
        out.append(&block[..block.len().min(bytes - out.len())])?;
    }
    one(stack.push_bytes(&out))
}

/// Subject, pattern and start offset.
fn search_arguments<'a>(stack: &Stack<'a>) -> Result<(&'a [u8], &'a [u8], usize)> {
    let (subject, pattern) = (stack.bytes_argument(1)?, stack.bytes_argument(2)?);
    let (position, length) = (stack.integer_argument_or(3, 1)?, subject.len() as i64);
    let offset = if position < 0 { position + length } else { position - 1 };
    Ok((subject, pattern, offset.clamp(0, length) as usize))
}

fn push_capture(stack: &Stack<'_>, capture: Capture<'_>) -> Result<Index> {
    match capture {
        Capture::Open(_) => Err(Fault::text("unfinished capture")),
        Capture::Position(offset) => stack.push_number((offset + 1) as f64),
        Capture::Text(text) => stack.push_bytes(text),
    }
}

fn push_captures(stack: &Stack<'_>, captures: &[Capture<'_>]) -> Result<i32> {
    captures.iter().try_fold(0, |count, &capture| push_capture(stack, capture).map(|_| count + 1))
}

/// Finds a match. If the pattern has no captures, the whole match becomes one.
fn find_captures(matcher: &mut Matcher<'_>, from: usize) -> Result<Option<std::ops::Range<usize>>> {
    let found = matcher.find(from)?;
    if matcher.captures.is_empty() {
        matcher.captures.extend(found.clone().map(|range| Capture::Text(&matcher.subject[range])));
    }
    Ok(found)
}

fn find(stack: &mut Stack<'_>) -> Result<Return> {
    let (subject, pattern, from) = search_arguments(stack)?;
    let mut matcher = Matcher::new(subject, pattern, stack.budget()).with_anchor();
    let is_special = |byte| b"^$*+?.([%-".contains(byte);
    let found = if stack.is_true(4) || !until_nul(pattern).iter().any(is_special) {
        memchr::memmem::find(&subject[from..], pattern)
            .map(|at| from + at..from + at + pattern.len())
    } else {
        matcher.find(from)?
    };
    let Some(found) = found else { return one(stack.push_nil()) };
    stack.push_number((found.start + 1) as f64)?;
    stack.push_number(found.end as f64)?;
    Ok(Return::Values(2 + push_captures(stack, &matcher.captures)?))
}

fn first_match(stack: &mut Stack<'_>) -> Result<Return> {
    let (subject, pattern, from) = search_arguments(stack)?;
    let mut matcher = Matcher::new(subject, pattern, stack.budget()).with_anchor();
    match find_captures(&mut matcher, from)? {
        Some(_) => push_captures(stack, &matcher.captures).map(Return::Values),
        None => one(stack.push_nil()),
    }
}

/// Returns an iterator that has captured `{subject, pattern, offset}`.
fn all_matches(stack: &mut Stack<'_>) -> Result<Return> {
    stack.bytes_argument(1)?;
    stack.bytes_argument(2)?;
    let state = stack.push_table(3)?;
    for index in [1, 2] {
        stack.push_copy(index)?;
        stack.set_item(state, index);
    }
    one(stack.capture(next_match))
}

fn next_match(stack: &mut Stack<'_>) -> Result<Return> {
    let state = stack.push_captured()?;
    let subject = stack.bytes_argument(stack.push_item(state, 1)?)?;
    let pattern = stack.bytes_argument(stack.push_item(state, 2)?)?;
    let from = stack.integer_argument_or(stack.push_item(state, 3)?, 0)? as usize;
    let mut matcher = Matcher::new(subject, pattern, stack.budget());
    let Some(found) = find_captures(&mut matcher, from)? else { return Ok(Return::Values(0)) };
    stack.push_number(found.end.max(found.start + 1) as f64)?;
    stack.set_item(state, 3);
    push_captures(stack, &matcher.captures).map(Return::Values)
}

fn substitute(stack: &mut Stack<'_>) -> Result<Return> {
    let (subject, pattern) = (stack.bytes_argument(1)?, stack.bytes_argument(2)?);
    let count_max = stack.integer_argument_or(4, i32::MAX.into())? as i32;
    let template = stack.pinned_bytes(3);
    if template.is_none() && !matches!(stack.kind(3), Kind::Table | Kind::Function) {
        return Err(stack.bad_argument(3, "string/function/table expected"));
    }
    let mut matcher = Matcher::new(subject, pattern, stack.budget()).with_anchor();
    let count_max = if matcher.is_anchored { count_max.min(1) } else { count_max };
    let mut out = Buffer::new(stack.budget());
    let (mut count, mut copied, mut from) = (0, 0, 0);
    while count < count_max
        && let Some(found) = find_captures(&mut matcher, from)?
    {
        out.append(&subject[copied..found.start])?;
        (count, copied, from) = (count + 1, found.end, found.end.max(found.start + 1));
        match template {
            Some(template) => expand(template, &subject[found], &matcher.captures, &mut out)?,
            None => compute_replacement(stack, &subject[found], &matcher.captures, &mut out)?,
        }
    }
    out.append(&subject[copied..])?;
    stack.push_bytes(&out)?;
    stack.push_number(count.into())?;
    Ok(Return::Values(2))
}

fn expand(
    mut template: &[u8],
    whole: &[u8],
    captures: &[Capture<'_>],
    out: &mut Buffer<'_>,
) -> Result {
    while let Some(at) = memchr::memchr(b'%', template) {
        out.append(&template[..at])?;
        match template.get(at + 1).copied().unwrap_or(0) {
            b'0' => out.append(whole)?,
            digit @ b'1'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                Some(Capture::Text(text)) => out.append(text)?,
                Some(Capture::Position(offset)) => {
                    out.append((offset + 1).to_string().as_bytes())?
                }
                Some(Capture::Open(_)) => return Err(Fault::text("unfinished capture")),
                None => return Err(Fault::text("invalid capture index")),
            },
            byte => out.append(&[byte])?,
        }
        template = template.get(at + 2..).unwrap_or_default();
    }
    Ok(out.append(template)?)
}

fn compute_replacement(
    stack: &mut Stack<'_>,
    whole: &[u8],
    mut captures: &[Capture<'_>],
    out: &mut Buffer<'_>,
) -> Result {
    let function = stack.top() + 1;
    if stack.kind(3) == Kind::Table {
        stack.push_stored(Stored::Lookup)?;
        captures = &captures[..1];
    }
    stack.push_copy(3)?;
    push_captures(stack, captures)?;
    let value = stack.call_for_value(function)?;
    let replacement = if stack.is_true(value) { stack.bytes(value) } else { Some(whole) };
    let kind = stack.kind(value).name();
    out.append(
        replacement.ok_or_else(|| Fault::text(format!("invalid replacement value (a {kind})")))?,
    )?;
    stack.truncate(value - 1);
    Ok(())
}
