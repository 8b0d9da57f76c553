//! Replacements for the functions of `table` that can loop for long without an instruction or an allocation.
//!
//! A table with 31 entries can have a length of a billion, so memory does not bound these loops.

use super::Functions;
use crate::arguments::{Fault, Kind, Result, Return, one};
use crate::sandbox::{self, Stored};
use crate::vm::Stack;

pub(super) const FUNCTIONS: Functions = &[
    ("foreach", meter_callback),
    ("foreachi", meter_callback),
    ("insert", insert),
    ("remove", remove),
    ("sort", sort),
];

fn writable_length(stack: &mut Stack<'_>) -> Result<i32> {
    stack.check_kind(1, Kind::Table)?;
    sandbox::check_writable(stack)?;
    Ok(stack.length(1) as i32)
}

fn move_item(stack: &mut Stack<'_>, from: i32, to: i32) -> Result {
    stack.budget().charge(1)?;
    stack.push_item(1, from)?;
    stack.set_item(1, to);
    Ok(())
}

fn insert(stack: &mut Stack<'_>) -> Result<Return> {
    let end = writable_length(stack)?.saturating_add(1);
    let position = match stack.top() {
        2 => end,
        3 => stack.integer_argument(2)? as i32,
        _ => return Err(Fault::text("wrong number of arguments to 'insert'")),
    };
    (position..end).rev().try_for_each(|from| move_item(stack, from, from + 1))?;
    stack.set_item(1, position);
    Ok(Return::Values(0))
}

fn remove(stack: &mut Stack<'_>) -> Result<Return> {
    let last = writable_length(stack)?;
    let position = stack.integer_argument_or(2, last.into())? as i32;
    if !(1..=last).contains(&position) {
        return Ok(Return::Values(0));
    }
    stack.push_item(1, position)?;
    (position..last).try_for_each(|to| move_item(stack, to + 1, to))?;
    stack.push_nil()?;
    stack.set_item(1, last);
    Ok(Return::Values(1))
}

/// Keeps the algorithm of Lua, which determines the order of equal items.
fn sort(stack: &mut Stack<'_>) -> Result<Return> {
    // The original adds two positions.
    if writable_length(stack)? > i32::MAX / 2 {
        return Err(stack.bad_argument(1, "array too big"));
    }
    if !stack.is_absent(2) {
        return meter_callback(stack);
    }
    stack.truncate(1);
    stack.push_stored(Stored::LessThan)?;
    stack.capture(less_than)?;
    Ok(Return::Original)
}

fn less_than(stack: &mut Stack<'_>) -> Result<Return> {
    let text = match (stack.kind(1), stack.kind(2)) {
        (Kind::Number, Kind::Number) => {
            return one(stack.push_boolean(stack.number(1) < stack.number(2)));
        }
        (Kind::String, Kind::String) => {
            return one(stack.push_boolean(stack.bytes(1) < stack.bytes(2)));
        }
        (Kind::Table, Kind::Table) if stack.push_metatable(1)?.is_some() => {
            return call_captured(stack);
        }
        (left, right) if left == right => format!("two {} values", left.name()),
        (left, right) => format!("{} with {}", left.name(), right.name()),
    };
    Err(Fault::text(format!("attempt to compare {text}")))
}

/// Wraps a C function in the second argument, so that its calls count as work.
fn meter_callback(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.is_native(2) {
        stack.truncate(2);
        stack.capture(call_captured)?;
    }
    Ok(Return::Original)
}

fn call_captured(stack: &mut Stack<'_>) -> Result<Return> {
    stack.push_captured()?;
    stack.insert(1);
    one(stack.call_for_value(1))
}
