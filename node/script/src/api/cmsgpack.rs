//! The module `cmsgpack`: MessagePack without binary and extension types, as in Redis.

use rmp::{Marker, encode};

use super::{DEPTH_MAX, Functions};
use crate::arguments::{Fault, Index, Kind, Result, Return, one};
use crate::budget::Buffer;
use crate::number;
use crate::vm::Stack;

/// Deeper tables are packed as nil, as in Redis.
const PACK_DEPTH_MAX: usize = 16;

pub(super) const FUNCTIONS: Functions = &[
    ("pack", pack),
    ("unpack", |stack| unpack(stack, 0, 0)),
    ("unpack_limit", |stack| {
        unpack(stack, stack.integer_argument(2)?, stack.integer_argument_or(3, 0)?)
    }),
    ("unpack_one", |stack| unpack(stack, 1, stack.integer_argument_or(2, 0)?)),
];

fn pack(stack: &mut Stack<'_>) -> Result<Return> {
    if stack.top() == 0 {
        return Err(stack.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut out = Buffer::new(stack.budget());
    (1..=stack.top()).try_for_each(|value| write(stack, value, 0, &mut out))?;
    one(stack.push_bytes(&out))
}

/// Appends a marker and its number.
fn header<T, E: std::fmt::Debug>(
    out: &mut Buffer<'_>,
    write: impl FnOnce(&mut &mut [u8]) -> std::result::Result<T, E>,
) -> Result {
    let mut bytes = [0; 9];
    let mut rest = bytes.as_mut_slice();
    write(&mut rest).expect("a number has at most eight bytes");
    let unused = rest.len();
    Ok(out.append(&bytes[..bytes.len() - unused])?)
}

fn write(stack: &mut Stack<'_>, value: Index, depth: usize, out: &mut Buffer<'_>) -> Result {
    match stack.kind(value) {
        Kind::Boolean => header(out, |to| encode::write_bool(to, stack.is_true(value))),
        Kind::Number => match stack.number_argument(value)? {
            value if number::truncate(value) as f64 == value => {
                header(out, |to| encode::write_sint(to, value as i64))
            }
            value if f64::from(value as f32) == value => {
                header(out, |to| encode::write_f32(to, value as f32))
            }
            value => header(out, |to| encode::write_f64(to, value)),
        },
        Kind::String => {
            let bytes = stack.bytes(value).unwrap_or_default();
            header(out, |to| encode::write_str_len(to, bytes.len() as u32))?;
            Ok(out.append(bytes)?)
        }
        Kind::Table if depth < PACK_DEPTH_MAX => write_table(stack, value, depth + 1, out),
        _ => Ok(out.append(&[Marker::Null.to_u8()])?),
    }
}

fn write_table(stack: &mut Stack<'_>, table: Index, depth: usize, out: &mut Buffer<'_>) -> Result {
    let Some((count, _)) = stack.array_shape(table)?.filter(|(count, last)| count == last) else {
        let start = out.len();
        let count = stack.each_counted(table, |stack, key, value| {
            write(stack, key, depth, out)?;
            write(stack, value, depth, out)
        })?;
        let entries_bytes = out.len() - start;
        header(out, |to| encode::write_map_len(to, count as u32))?;
        out[start..].rotate_left(entries_bytes);
        return Ok(stack.budget().charge_bytes(entries_bytes)?);
    };
    header(out, |to| encode::write_array_len(to, count as u32))?;
    for position in 1..=count {
        let item = stack.push_item(table, position)?;
        write(stack, item, depth, out)?;
        stack.truncate(item - 1);
    }
    Ok(())
}

/// Returns all values if `limit` and `offset` are 0. Otherwise the next offset, or -1, comes first.
fn unpack(stack: &mut Stack<'_>, limit: i64, offset: i64) -> Result<Return> {
    let (input, top) = (stack.bytes_argument(1)?, stack.top());
    let length = input.len();
    if limit < 0 || offset < 0 {
        return Err(Fault::text(format!(
            "Invalid request to unpack with offset of {offset} and limit of {limit}."
        )));
    }
    let Some(mut rest) = input.get(offset as usize..) else {
        return Err(Fault::text(format!(
            "Start offset {offset} greater than input length {length}."
        )));
    };
    let reads_all = limit == 0 && offset == 0;
    while !rest.is_empty() && (reads_all || i64::from(stack.top() - top) < limit) {
        read(stack, &mut rest, 0)?;
    }
    if !reads_all {
        stack.push_number(if rest.is_empty() { -1.0 } else { (length - rest.len()) as f64 })?;
        stack.insert(top + 1);
    }
    Ok(Return::Values(stack.top() - top))
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8]> {
    rest.split_off(..length as usize).ok_or_else(|| Fault::text("Missing bytes in input."))
}

/// Reads a marker, and the bits of its number or length.
fn read_header(rest: &mut &[u8]) -> Result<(Marker, u64)> {
    let marker = Marker::from_u8(take(rest, 1)?[0]);
    let length = match marker {
        Marker::FixPos(bits)
        | Marker::FixStr(bits)
        | Marker::FixArray(bits)
        | Marker::FixMap(bits) => return Ok((marker, bits.into())),
        Marker::U8 | Marker::I8 | Marker::Str8 => 1,
        Marker::U16 | Marker::I16 | Marker::Str16 | Marker::Array16 | Marker::Map16 => 2,
        Marker::U32
        | Marker::I32
        | Marker::F32
        | Marker::Str32
        | Marker::Array32
        | Marker::Map32 => 4,
        Marker::U64 | Marker::I64 | Marker::F64 => 8,
        _ => 0,
    };
    Ok((marker, take(rest, length)?.iter().fold(0, |bits, &byte| bits << 8 | u64::from(byte))))
}

fn read(stack: &mut Stack<'_>, rest: &mut &[u8], depth: usize) -> Result<Index> {
    stack.budget().charge(2)?;
    if depth > DEPTH_MAX {
        return Err(Fault::text("Too many nested values in input."));
    }
    let (marker, bits) = read_header(rest)?;
    match marker {
        Marker::Null => stack.push_nil(),
        Marker::True | Marker::False => stack.push_boolean(marker == Marker::True),
        Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 | Marker::I64 => {
            stack.push_number(bits as i64 as f64)
        }
        Marker::FixNeg(value) => stack.push_number(value.into()),
        Marker::I8 => stack.push_number((bits as i8).into()),
        Marker::I16 => stack.push_number((bits as i16).into()),
        Marker::I32 => stack.push_number((bits as i32).into()),
        Marker::F32 => stack.push_number(f32::from_bits(bits as u32).into()),
        Marker::F64 => stack.push_number(f64::from_bits(bits)),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            stack.push_bytes(take(rest, bits)?)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let table = stack.push_table(0)?;
            for position in 1..=bits {
                read(stack, rest, depth + 1)?;
                stack.set_item(table, position as i32);
            }
            Ok(table)
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let table = stack.push_table(0)?;
            for _ in 0..bits {
                read(stack, rest, depth + 1)?;
                read(stack, rest, depth + 1)?;
                stack.set(table)?;
            }
            Ok(table)
        }
        _ => Err(Fault::text("Bad data format in input.")),
    }
}
