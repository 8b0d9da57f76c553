//! Replacements for global functions of Lua, and for those that resume coroutines.

use std::ffi::CString;

use super::Functions;
use crate::arguments::{Fault, Kind, Result, Return, one, until_nul};
use crate::budget::Buffer;
use crate::program;
use crate::sandbox::{self, Stored};
use crate::vm::Stack;

/// The stack of a native function in Lua 5.1.
const RESULTS_COUNT_MAX: i64 = 8000;
/// Converting a shorter string to a number takes no relevant time.
const LONG_STRING_BYTES_MIN: usize = 256;

pub(super) const FUNCTIONS: Functions = &[
    ("collectgarbage", collect_garbage),
    ("load", load),
    ("loadstring", load_string),
    ("next", raw_read),
    ("pairs", pairs),
    ("pcall", protected_call),
    ("rawget", raw_read),
    ("rawset", raw_write),
    ("setmetatable", raw_write),
    ("unpack", unpack),
];

pub(super) const COROUTINE_FUNCTIONS: Functions = &[("resume", resume), ("wrap", wrap)];

/// Guards a function that converts any number of strings to numbers, and cannot be stopped. The same
/// conversions are made here first, so it starts only if there was enough time for them.
pub(super) fn rehearse_conversions(stack: &mut Stack<'_>) -> Result<Return> {
    for index in 1..=stack.top() {
        let bytes = stack.string(index).map_or(0, <[u8]>::len);
        stack.budget().charge_bytes(bytes)?;
        if bytes >= LONG_STRING_BYTES_MIN {
            stack.number(index);
        }
    }
    Ok(Return::Original)
}

fn raw_read(stack: &mut Stack<'_>) -> Result<Return> {
    sandbox::resolve_proxy(stack).map(|_| Return::Original)
}

fn raw_write(stack: &mut Stack<'_>) -> Result<Return> {
    sandbox::check_writable(stack).map(|()| Return::Original)
}

fn pairs(stack: &mut Stack<'_>) -> Result<Return> {
    stack.check_kind(1, Kind::Table)?;
    let table = stack.push_copy(1)?;
    stack.push_stored(Stored::Next)?;
    if sandbox::resolve_proxy(stack)? {
        stack.capture(raw_read)?;
    }
    stack.push_copy(table)?;
    stack.push_nil()?;
    Ok(Return::Values(3))
}

/// Ignores the options that would change the collector for later programs.
fn collect_garbage(stack: &mut Stack<'_>) -> Result<Return> {
    stack.budget().poll()?;
    match stack.bytes(1).map(until_nul) {
        Some(b"stop" | b"restart") => one(stack.push_number(0.0)),
        Some(b"setpause" | b"setstepmul") => one(stack.push_number(200.0)),
        _ => Ok(Return::Original),
    }
}

/// The original overflows when it computes the size of the range (CVE-2025-46817).
fn unpack(stack: &mut Stack<'_>) -> Result<Return> {
    stack.check_kind(1, Kind::Table)?;
    let first = stack.integer_argument_or(2, 1)? as i32;
    let last = stack.integer_argument_or(3, stack.length(1) as i64)? as i32;
    let count = (i64::from(last) - i64::from(first) + 1).max(0);
    if count + i64::from(stack.top()) > RESULTS_COUNT_MAX {
        return Err(Fault::text("too many results to unpack"));
    }
    for position in first..=last {
        stack.budget().charge(1)?;
        stack.push_item(1, position)?;
    }
    Ok(Return::Values(count as i32))
}

/// Returns false if the result is an error of Lua, which is on top of the stack.
fn catch<T>(result: Result<T>) -> Result<bool> {
    match result {
        Err(Fault::Raised) => Ok(false),
        other => other.map(|_| true),
    }
}

/// As in Redis, an error table becomes its text.
fn protected_call(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() == 0 {
        return Err(stack.bad_argument(1, "value expected"));
    }
    let succeeded = catch(stack.call(1, None))?;
    if !succeeded && stack.kind(1) == Kind::Table {
        let text = stack.push_field(1, "err")?;
        if matches!(stack.kind(text), Kind::String | Kind::Number) {
            stack.replace(1);
        }
        stack.truncate(1);
    }
    stack.push_boolean(succeeded)?;
    stack.insert(1);
    Ok(Return::Values(stack.top()))
}

fn load_string(stack: &mut Stack<'_>) -> Result<Return> {
    let source = stack.bytes_argument(1)?;
    let name = if stack.is_absent(2) { source } else { stack.bytes_argument(2)? };
    let result = compile(stack, source, name);
    function_or_error(stack, result)
}

fn load(stack: &mut Stack<'_>) -> Result<Return> {
    let name = if stack.is_absent(2) { b"=(load)" } else { stack.bytes_argument(2)? };
    stack.check_kind(1, Kind::Function)?;
    let result = read_source(stack).and_then(|source| compile(stack, &source, name));
    function_or_error(stack, result)
}

fn read_source<'a>(stack: &mut Stack<'a>) -> Result<Buffer<'a>> {
    let mut source = Buffer::new(stack.budget());
    loop {
        let piece = stack.call_for_value(stack.push_copy(1)?)?;
        match stack.bytes(piece) {
            None if !stack.is_absent(piece) => {
                return Err(stack.raise(b"reader function must return a string"));
            }
            None | Some([]) => return Ok(source),
            Some(bytes) => source.append(bytes)?,
        }
        stack.truncate(piece - 1);
    }
}

fn compile(stack: &mut Stack<'_>, source: &[u8], name: &[u8]) -> Result {
    program::check_limits(source).map_err(|text| stack.raise(text.as_bytes()))?;
    let name = CString::new(until_nul(name)).expect("it ends before the first NUL");
    stack.load(source, &name).map(drop)
}

fn function_or_error(stack: &mut Stack<'_>, result: Result) -> Result<Return> {
    if catch(result)? {
        return Ok(Return::Values(1));
    }
    stack.insert(stack.push_nil()? - 1);
    Ok(Return::Values(2))
}

fn resume(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.kind(1) != Kind::Thread {
        return Err(stack.bad_argument(1, "coroutine expected"));
    }
    if catch(stack.resume(1))? {
        stack.push_boolean(true)?;
        stack.replace(1);
        return Ok(Return::Values(stack.top()));
    }
    stack.insert(stack.push_boolean(false)? - 1);
    Ok(Return::Values(2))
}

fn wrap(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.kind(1) != Kind::Function || stack.is_native(1) {
        return Err(stack.bad_argument(1, "Lua function expected"));
    }
    let create = stack.push_stored(Stored::CreateCoroutine)?;
    stack.push_copy(1)?;
    stack.call_for_value(create)?;
    one(stack.capture(resume_wrapped))
}

fn resume_wrapped(stack: &mut Stack<'_>) -> Result<Return> {
    stack.push_captured()?;
    stack.insert(1);
    if catch(stack.resume(1))? {
        return Ok(Return::Values(stack.top() - 1));
    }
    let text = stack.bytes(stack.top()).ok_or(Fault::Raised)?;
    Err(stack.raise(&[stack.caller_position().as_bytes(), text].concat()))
}
