//! Converts the reply of a command to a Lua value. Redis, "Lua API reference", "Data type conversion".
//!
//! It does not use `ReplyDecoder`, whose tree of values would be a copy outside of the budget.

use crate::api::{DEPTH_MAX, redis};
use crate::arguments::{Fault, Index, Result};
use crate::number;
use crate::vm::Stack;

pub(crate) fn push(stack: &mut Stack<'_>, mut reply: &[u8]) -> Result<Index> {
    push_value(stack, &mut reply, 0)
}

fn malformed() -> Fault {
    Fault::text("malformed reply of a command")
}

/// Removes `length` bytes and the line end after them.
fn take<'a>(rest: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    let line = rest.split_off(..length.saturating_add(2)).ok_or_else(malformed)?;
    Ok(&line[..length])
}

fn push_value(stack: &mut Stack<'_>, rest: &mut &[u8], depth: usize) -> Result<Index> {
    stack.budget().charge(1)?;
    let end = rest.iter().position(|&byte| byte == b'\r').ok_or_else(malformed)?;
    let (&kind, text) = take(rest, end)?.split_first().ok_or_else(malformed)?;
    let length = || number::parse::<usize>(text).ok_or_else(malformed);
    match kind {
        b'$' | b'*' if text == b"-1" => stack.push_boolean(false),
        b'$' => stack.push_bytes(take(rest, length()?)?),
        b':' => stack.push_number(number::parse::<i64>(text).ok_or_else(malformed)? as f64),
        b'_' => stack.push_nil(),
        b'#' => stack.push_boolean(text == b"t"),
        b'+' | b'(' => {
            stack.push_bytes(text)?;
            stack.wrap_in_table(if kind == b'+' { "ok" } else { "big_number" })
        }
        b'-' => redis::push_error(stack, text),
        b',' => {
            stack.push_number(number::parse(text).ok_or_else(malformed)?)?;
            stack.wrap_in_table("double")
        }
        b'=' => {
            let (prefix, string) =
                take(rest, length()?)?.split_at_checked(4).ok_or_else(malformed)?;
            stack.push_bytes(string)?;
            let fields = stack.wrap_in_table("string")?;
            stack.push_bytes(&prefix[..3])?;
            stack.set_field(fields, "format")?;
            stack.wrap_in_table("verbatim_string")
        }
        b'*' if depth < DEPTH_MAX => {
            let table = stack.push_table(length()?)?;
            for position in 1..=length()? {
                push_value(stack, rest, depth + 1)?;
                stack.set_item(table, position as i32);
            }
            Ok(table)
        }
        b'%' | b'~' if depth < DEPTH_MAX => {
            let table = stack.push_table(0)?;
            for _ in 0..length()? {
                push_value(stack, rest, depth + 1)?;
                match kind {
                    b'%' => push_value(stack, rest, depth + 1)?,
                    _ => stack.push_boolean(true)?,
                };
                stack.set(table)?;
            }
            stack.wrap_in_table(if kind == b'%' { "map" } else { "set" })
        }
        _ => Err(malformed()),
    }
}
