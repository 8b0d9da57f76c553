//! The module `cjson`, with the API of Lua CJSON 2.1. Its settings last for one run.
//!
//! `serde_json` does not fit: strings need not be UTF-8, and scripts depend on the format of numbers.

mod decode;
mod encode;

use std::ops::RangeInclusive;

use super::{DEPTH_MAX, Functions};
use crate::arguments::{Index, Kind, Result, Return};
use crate::vm::Stack;

const OFF: i64 = 0;
const ON: i64 = 1;
/// The names of [`OFF`], [`ON`], and the third choice of `encode_invalid_numbers`.
const CHOICES: [&[u8]; 3] = [b"off", b"on", b"null"];
/// A table whose metatable has this field is encoded as an array, even if it is empty.
const ARRAY_MARK: &str = "__is_cjson_array";
const SWITCH: Values = Values::Choices(2);
const SIZE: Values = Values::Integers(0..=i32::MAX as i64);
const DEPTH: Values = Values::Integers(1..=i32::MAX as i64);

pub(super) const FUNCTIONS: Functions = &[
    ("decode", decode::decode),
    ("decode_array_with_array_mt", |stack| {
        configure(stack, |all| [(&mut all.mark_arrays, SWITCH)])
    }),
    ("decode_invalid_numbers", |stack| configure(stack, |all| [(&mut all.decode_invalid, SWITCH)])),
    ("decode_max_depth", |stack| configure(stack, |all| [(&mut all.decode_depth, DEPTH)])),
    ("encode", encode::encode),
    ("encode_invalid_numbers", |stack| {
        configure(stack, |all| [(&mut all.encode_invalid, Values::Choices(3))])
    }),
    ("encode_keep_buffer", |stack| configure(stack, |all| [(&mut all.keep_buffer, SWITCH)])),
    ("encode_max_depth", |stack| configure(stack, |all| [(&mut all.encode_depth, DEPTH)])),
    ("encode_number_precision", |stack| {
        configure(stack, |all| [(&mut all.precision, Values::Integers(1..=14))])
    }),
    ("encode_sparse_array", |stack| {
        configure(stack, |all| {
            [
                (&mut all.sparse_convert, SWITCH),
                (&mut all.sparse_ratio, SIZE),
                (&mut all.sparse_safe, SIZE),
            ]
        })
    }),
    ("new", new_module),
];

#[derive(Clone, Copy)]
pub(super) struct Settings {
    decode_invalid: i64,
    decode_depth: i64,
    encode_invalid: i64,
    encode_depth: i64,
    keep_buffer: i64,
    mark_arrays: i64,
    precision: i64,
    sparse_convert: i64,
    sparse_ratio: i64,
    sparse_safe: i64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            decode_invalid: ON,
            decode_depth: DEPTH_MAX as i64,
            encode_invalid: OFF,
            encode_depth: DEPTH_MAX as i64,
            keep_buffer: ON,
            mark_arrays: OFF,
            precision: 14,
            sparse_convert: OFF,
            sparse_ratio: 2,
            sparse_safe: 10,
        }
    }
}

impl Settings {
    /// The settings of the running function. A function from `cjson.new` has captured a table with them.
    fn load(stack: &mut Stack<'_>) -> Result<Self> {
        let (mut settings, table) = (stack.session().json.get(), stack.push_captured()?);
        if stack.kind(table) == Kind::Table {
            for (position, field) in (1..).zip(settings.fields()) {
                *field = stack.integer_argument(stack.push_item(table, position)?)?;
            }
        }
        stack.truncate(table - 1);
        Ok(settings)
    }

    fn store(self, stack: &mut Stack<'_>) -> Result {
        let table = stack.push_captured()?;
        match stack.kind(table) {
            Kind::Table => self.write(stack, table)?,
            _ => stack.session().json.set(self),
        }
        stack.truncate(table - 1);
        Ok(())
    }

    fn write(mut self, stack: &mut Stack<'_>, table: Index) -> Result {
        for (position, field) in (1..).zip(self.fields()) {
            stack.push_number(*field as f64)?;
            stack.set_item(table, position);
        }
        Ok(())
    }

    fn fields(&mut self) -> [&mut i64; 10] {
        [
            &mut self.decode_invalid,
            &mut self.decode_depth,
            &mut self.encode_invalid,
            &mut self.encode_depth,
            &mut self.keep_buffer,
            &mut self.mark_arrays,
            &mut self.precision,
            &mut self.sparse_convert,
            &mut self.sparse_ratio,
            &mut self.sparse_safe,
        ]
    }
}

/// Creates a module with its own settings.
fn new_module(stack: &mut Stack<'_>) -> Result<Return> {
    let (settings, module) = (stack.push_table(0)?, stack.push_table(0)?);
    Settings::default().write(stack, settings)?;
    for &(name, native) in FUNCTIONS {
        stack.push_copy(settings)?;
        stack.capture(native)?;
        stack.set_field(module, name)?;
    }
    set_constants(stack, module)?;
    Ok(Return::Values(1))
}

/// The valid values of a setting.
enum Values {
    /// This many of [`CHOICES`].
    Choices(usize),
    Integers(RangeInclusive<i64>),
}

impl Values {
    fn read(&self, stack: &Stack<'_>, index: Index) -> Result<i64> {
        match self {
            Self::Choices(_) if stack.kind(index) == Kind::Boolean => {
                Ok(stack.is_true(index).into())
            }
            Self::Choices(count) => {
                let name = stack.bytes_argument(index)?;
                let choice = CHOICES[..*count].iter().position(|&choice| choice == name);
                choice.map(|choice| choice as i64).ok_or_else(|| {
                    stack.bad_argument(
                        index,
                        format!("invalid option '{}'", String::from_utf8_lossy(name)),
                    )
                })
            }
            Self::Integers(range) => {
                let (value, low, high) =
                    (stack.integer_argument(index)?, range.start(), range.end());
                if range.contains(&value) {
                    return Ok(value);
                }
                Err(stack.bad_argument(1, format!("expected integer between {low} and {high}")))
            }
        }
    }
}

/// Changes the selected settings for which there is an argument, and returns them all.
fn configure<const COUNT: usize>(
    stack: &mut Stack<'_>,
    select: fn(&mut Settings) -> [(&mut i64, Values); COUNT],
) -> Result<Return> {
    let (mut settings, given) = (Settings::load(stack)?, stack.top());
    if given > COUNT as i32 {
        return Err(stack.bad_argument(COUNT as i32 + 1, "found too many arguments"));
    }
    for (index, (setting, values)) in (1..).zip(select(&mut settings)) {
        if index <= given && !stack.is_absent(index) {
            *setting = values.read(stack, index)?;
        }
        match (values, *setting) {
            (Values::Choices(_), OFF | ON) => stack.push_boolean(*setting == ON)?,
            (Values::Choices(_), choice) => stack.push_bytes(CHOICES[choice as usize])?,
            (Values::Integers(_), value) => stack.push_number(value as f64)?,
        };
    }
    settings.store(stack)?;
    Ok(Return::Values(COUNT as i32))
}

pub(super) fn set_constants(stack: &mut Stack<'_>, module: Index) -> Result {
    for (name, value) in [("_NAME", "cjson"), ("_VERSION", "2.1.0")] {
        stack.push_bytes(value.as_bytes())?;
        stack.set_field(module, name)?;
    }
    stack.push_null()?;
    stack.set_field(module, "null")
}
