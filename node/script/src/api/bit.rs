//! The module `bit`: operations on 32 bits, with the API of Lua BitOp.

use super::Functions;
use crate::arguments::{Index, Result, Return, one};
use crate::vm::Stack;

pub(super) const FUNCTIONS: Functions = &[
    ("arshift", |stack| shift(stack, |bits, count| (bits as i32).wrapping_shr(count) as u32)),
    ("band", |stack| fold(stack, |left, right| left & right)),
    ("bnot", |stack| signed(stack, !operand(stack, 1)?)),
    ("bor", |stack| fold(stack, |left, right| left | right)),
    ("bswap", |stack| signed(stack, operand(stack, 1)?.swap_bytes())),
    ("bxor", |stack| fold(stack, |left, right| left ^ right)),
    ("lshift", |stack| shift(stack, u32::wrapping_shl)),
    ("rol", |stack| shift(stack, u32::rotate_left)),
    ("ror", |stack| shift(stack, u32::rotate_right)),
    ("rshift", |stack| shift(stack, u32::wrapping_shr)),
    ("tobit", |stack| signed(stack, operand(stack, 1)?)),
    ("tohex", to_hex),
];

fn operand(stack: &Stack<'_>, index: Index) -> Result<u32> {
    // The addition moves the rounded integer into the low bits of the mantissa.
    Ok((stack.number_argument(index)? + (3_u64 << 51) as f64).to_bits() as u32)
}

fn signed(stack: &Stack<'_>, bits: u32) -> Result<Return> {
    one(stack.push_number(f64::from(bits as i32)))
}

fn shift(stack: &Stack<'_>, operation: fn(u32, u32) -> u32) -> Result<Return> {
    signed(stack, operation(operand(stack, 1)?, operand(stack, 2)?))
}

fn fold(stack: &Stack<'_>, operation: fn(u32, u32) -> u32) -> Result<Return> {
    let mut bits = operand(stack, 1)?;
    for index in 2..=stack.top() {
        bits = operation(bits, operand(stack, index)?);
    }
    signed(stack, bits)
}

fn to_hex(stack: &mut Stack<'_>) -> Result<Return> {
    let bits = operand(stack, 1)?;
    let digits = if stack.top() < 2 { 8 } else { operand(stack, 2)? as i32 };
    let hex = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    one(stack.push_bytes(&hex.as_bytes()[8 - digits.unsigned_abs().min(8) as usize..]))
}
