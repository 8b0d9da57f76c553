//! The module `struct`: binary records, with the sizes and the default byte order of x86-64.

use super::Functions;
use crate::arguments::{Fault, Index, Result, Return, one, until_nul};
use crate::budget::Buffer;
use crate::number;
use crate::vm::Stack;

/// As in Redis.
const INTEGER_BYTES_MAX: usize = 32;

pub(super) const FUNCTIONS: Functions = &[("pack", pack), ("size", size), ("unpack", unpack)];

struct Format<'a> {
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

#[derive(Clone, Copy)]
struct Field {
    option: u8,
    /// 0 for strings of variable length.
    bytes: usize,
    padding_bytes: usize,
}

impl<'a> Format<'a> {
    fn new(stack: &Stack<'a>) -> Result<Self> {
        Ok(Self { rest: until_nul(stack.bytes_argument(1)?), is_big_endian: false, alignment: 1 })
    }

    fn number_or(&mut self, default: usize) -> Result<usize> {
        let (digits, rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        if digits.is_empty() {
            return Ok(default);
        }
        Ok(number::parse::<i32>(digits).ok_or_else(|| Fault::text("integral size overflow"))?
            as usize)
    }

    /// The next field, which follows `offset` bytes.
    fn next(&mut self, stack: &Stack<'_>, offset: usize) -> Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            stack.budget().charge(1)?;
            let bytes = match option {
                b's' => 0,
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b'c' => {
                    return Ok(Some(Field { option, bytes: self.number_or(1)?, padding_bytes: 0 }));
                }
                b'i' | b'I' => self.number_or(4)?,
                _ => {
                    self.configure(stack, option)?;
                    continue;
                }
            };
            if bytes > INTEGER_BYTES_MAX {
                return Err(Fault::text(format!(
                    "integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}"
                )));
            }
            let mask = bytes.clamp(1, self.alignment) - 1;
            return Ok(Some(Field {
                option,
                bytes,
                padding_bytes: (mask + 1 - (offset & mask)) & mask,
            }));
        }
        Ok(None)
    }

    fn configure(&mut self, stack: &Stack<'_>, option: u8) -> Result {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.number_or(8)? {
                alignment if alignment.is_power_of_two() => self.alignment = alignment,
                other => return Err(Fault::text(format!("alignment {other} is not a power of 2"))),
            },
            _ => {
                return Err(stack
                    .bad_argument(1, format!("invalid format option '{}'", char::from(option))));
            }
        }
        Ok(())
    }

    fn write_number(&self, field: Field, value: f64, out: &mut Buffer<'_>) -> Result {
        let bits = match field.option {
            b'f' => (value as f32).to_bits().into(),
            b'd' => value.to_bits(),
            _ => value as i128 as u64,
        };
        let mut bytes = [0; INTEGER_BYTES_MAX];
        bytes[..8].copy_from_slice(&bits.to_le_bytes());
        if self.is_big_endian {
            bytes[..field.bytes].reverse();
        }
        Ok(out.append(&bytes[..field.bytes])?)
    }

    fn read_number(&self, option: u8, bytes: &[u8]) -> f64 {
        let add = |bits: u64, &byte: &u8| bits << 8 | u64::from(byte);
        let bits =
            if self.is_big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rfold(0, add) };
        let unused_bits = 64 - 8 * bytes.len().clamp(1, 8);
        match option {
            b'f' => f32::from_bits(bits as u32).into(),
            b'd' => f64::from_bits(bits),
            b'a'.. => ((bits << unused_bits) as i64 >> unused_bits) as f64,
            _ => bits as f64,
        }
    }
}

fn pack(stack: &mut Stack<'_>) -> Result<Return> {
    let (mut format, mut out, mut index) = (Format::new(stack)?, Buffer::new(stack.budget()), 1);
    // Redis reports a missing value as nil.
    stack.push_nil()?;
    while let Some(field) = format.next(stack, out.len())? {
        out.append(&[0; INTEGER_BYTES_MAX][..field.padding_bytes])?;
        index += Index::from(field.option != b'x');
        match field.option {
            b'x' => out.append(&[0])?,
            b'c' | b's' => {
                let text = stack.bytes_argument(index)?;
                let text = if field.bytes == 0 { Some(text) } else { text.get(..field.bytes) };
                out.append(text.ok_or_else(|| stack.bad_argument(index + 1, "string too short"))?)?;
                out.append(if field.option == b's' { &[0] } else { &[] })?;
            }
            _ => format.write_number(field, stack.number_argument(index)?, &mut out)?,
        }
    }
    one(stack.push_bytes(&out))
}

fn unpack(stack: &mut Stack<'_>) -> Result<Return> {
    let (mut format, data, top) = (Format::new(stack)?, stack.bytes_argument(2)?, stack.top());
    let Some(mut offset) = (stack.integer_argument_or(3, 1)? as usize).checked_sub(1) else {
        return Err(stack.bad_argument(3, "offset must be 1 or greater"));
    };
    let too_short = |stack: &Stack<'_>| stack.bad_argument(2, "data string too short");
    while let Some(field) = format.next(stack, offset)? {
        offset = offset.saturating_add(field.padding_bytes);
        let rest = data.get(offset..).ok_or_else(|| too_short(stack))?;
        let length = match (field.option, field.bytes) {
            (b's', _) => {
                1 + memchr::memchr(0, rest)
                    .ok_or_else(|| Fault::text("unfinished string in data"))?
            }
            (b'c', 0) => {
                let previous = stack.number(stack.top()).filter(|_| stack.top() > top);
                let length =
                    previous.ok_or_else(|| Fault::text("format 'c0' needs a previous size"))?;
                stack.truncate(stack.top() - 1);
                number::truncate(length) as usize
            }
            (_, bytes) => bytes,
        };
        let bytes = rest.get(..length).ok_or_else(|| too_short(stack))?;
        offset += length;
        match field.option {
            b'x' => continue,
            b'c' => stack.push_bytes(bytes)?,
            b's' => stack.push_bytes(&bytes[..length - 1])?,
            option => stack.push_number(format.read_number(option, bytes))?,
        };
    }
    stack.push_number(offset as f64 + 1.0)?;
    Ok(Return::Values(stack.top() - top))
}

fn size(stack: &mut Stack<'_>) -> Result<Return> {
    let (mut format, mut total) = (Format::new(stack)?, 0);
    while let Some(field) = format.next(stack, total)? {
        match (field.option, field.bytes) {
            (b's', _) => return Err(stack.bad_argument(1, "option 's' has no fixed size")),
            (b'c', 0) => return Err(stack.bad_argument(1, "option 'c0' has no fixed size")),
            _ => total += field.padding_bytes + field.bytes,
        }
    }
    one(stack.push_number(total as f64))
}
