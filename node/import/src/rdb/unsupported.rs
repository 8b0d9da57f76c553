//! Skips and describes the data that nodes cannot store.
//!
//! ```text
//! module value   ID: nine characters of 6 bits and a version of 10 bits; (tag, number | float | string)*, 0
//! array          count, 0 | 1 and the position of the next insertion, (index, tag, string | 8 bytes)*
//! ```

use std::io::BufRead;

use scatterhoard_rdb::{Encoding, Family, Source};

use crate::input::Input;
use crate::{Item, Problem};

/// No other description starts with it.
pub(crate) const MODULE_DATA: &str = "global data of ";
pub(crate) const ARRAY: &str = "the type array of Redis 8.8";

/// The start of the names of types, and their module. Files have only the former.
const MODULES: [(&str, &str); 11] = [
    ("ReJSON", "JSON"),
    ("MBbloom", "RedisBloom"),
    ("CMSk", "RedisBloom"),
    ("TopK", "RedisBloom"),
    ("TDIS", "RedisBloom"),
    ("bloomfltr", "valkey-bloom"),
    ("TSDB", "RedisTimeSeries"),
    ("ft_", "RediSearch"),
    ("scdtype", "RediSearch"),
    ("trietype", "RediSearch"),
    ("graph", "RedisGraph"),
];

/// Returns the description of the type. Reads nothing if the type is supported or unknown.
pub(crate) fn skip_value(
    input: &mut Input<impl BufRead>,
    encoding: Encoding,
) -> Result<Option<String>, Problem> {
    match encoding.family() {
        Some(Family::EarlyModule) => Err(Problem::EarlyModule(type_name(input.number()?))),
        Some(Family::Module) => skip_module_value(input).map(Some),
        Some(Family::Array) => skip_array(input).map(|()| Some(ARRAY.to_owned())),
        _ => Ok(None),
    }
}

/// Data of a module outside of keys, such as the definitions of indexes.
pub(super) fn module_data(input: &mut Input<impl BufRead>) -> Result<Item, Problem> {
    Ok(Item::Unsupported(format!("{MODULE_DATA}{}", skip_module_value(input)?)))
}

pub(super) fn key_metadata(input: &mut Input<impl BufRead>) -> Result<Item, Problem> {
    for _ in 0..input.number()? {
        let _class: [u8; 4] = input.fixed()?;
        skip_tagged_fields(input)?;
    }
    Ok(Item::Unsupported("metadata that a module has attached to a key".to_owned()))
}

fn skip_module_value(input: &mut Input<impl BufRead>) -> Result<String, Problem> {
    let name = type_name(input.number()?);
    skip_tagged_fields(input).map(|()| format!("the module type {name}"))
}

fn type_name(id: u64) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let name: String =
        (0..9).map(|at| char::from(ALPHABET[(id >> (58 - 6 * at)) as usize % 64])).collect();
    match MODULES.iter().find(|(start, _)| name.starts_with(start)) {
        Some((_, module)) => format!("{name} ({module})"),
        None => name,
    }
}

fn skip_tagged_fields(input: &mut Input<impl BufRead>) -> Result<(), Problem> {
    loop {
        match input.number()? {
            0 => return Ok(()),
            1 | 2 => input.skip_numbers(1)?,
            3 => input.fixed::<4>().map(drop)?,
            4 => input.fixed::<8>().map(drop)?,
            5 => input.string().map(drop)?,
            _ => return Err(Problem::Damaged("invalid data of a module")),
        }
    }
}

fn skip_array(input: &mut Input<impl BufRead>) -> Result<(), Problem> {
    const INVALID: Problem = Problem::Damaged("invalid array");
    let (count, positions_count @ (0 | 1)) = (input.number()?, input.number()?) else {
        return Err(INVALID);
    };
    input.skip_numbers(positions_count)?;
    (0..count).try_for_each(|_| match (input.number()?, input.number()?) {
        (_, 0 | 3) => input.string().map(drop),
        (_, 1 | 2) => input.fixed::<8>().map(drop),
        _ => Err(INVALID),
    })
}
