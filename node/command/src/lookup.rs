//! Finds the command table entry for a request. Allocates only for errors.

use scatterhoard_resp::Args;

use crate::{
    CommandError, CommandSpec,
    error::{ECHO_CHARS_MAX, printable},
    parse::{unsupported_command, unsupported_subcommand},
    table::ALL,
};

/// The command table entry for a request; that of the subcommand, if the command has subcommands.
///
/// It must be known first, because it determines whether the command exists, its number of arguments, its
/// permissions, and its name in the statistics.
///
/// # Errors
/// Unknown commands and subcommands, and a wrong number of arguments.
pub fn resolve(args: Args<'_>) -> Result<&'static CommandSpec, CommandError> {
    let Some(spec) = resolve_name(args) else {
        return Err(unknown(args));
    };
    match spec.accepts(args.len()) {
        true => Ok(spec),
        false if spec.name == "exec" => Err(CommandError::ExecArity),
        false => Err(CommandError::WrongArity(spec.name)),
    }
}

/// The entry for a request with any number of arguments; `None` if there is none. A command without its
/// required subcommand returns the command's own entry.
#[must_use]
pub fn resolve_name(args: Args<'_>) -> Option<&'static CommandSpec> {
    let command = find(args.get(0)?)?;
    match args.get(1) {
        Some(word) if !command.subcommands.is_empty() => subcommand(command, word),
        Some(_) | None => Some(command),
    }
}

/// The error for a request without an entry.
#[cold]
fn unknown(args: Args<'_>) -> CommandError {
    match (args.get(0).and_then(find), args.get(1)) {
        (Some(command), Some(word)) => unsupported_subcommand(command, word).unwrap_or_else(|| {
            let name = printable(word, ECHO_CHARS_MAX);
            CommandError::UnknownSubcommand { name, command: command.name }
        }),
        (Some(_) | None, _) => args
            .get(0)
            .and_then(unsupported_command)
            .unwrap_or_else(|| CommandError::unknown_command(args.iter())),
    }
}

/// The command with this name. Ignores the case.
pub(crate) fn find(name: &[u8]) -> Option<&'static CommandSpec> {
    if name.len() > NAME_BYTES_MAX {
        let mut long = ALL.iter().filter(|spec| spec.name.len() == name.len());
        return long.find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name)).copied();
    }
    let packed = pack(name);
    let mut place = hash(packed);
    loop {
        let (known, spec) = INDEX[place];
        if known == packed {
            // Names are padded with zeros, so a name that ends with zeros can look like a shorter one.
            return spec.filter(|_| name.last() != Some(&0));
        }
        if known == VACANT {
            return None;
        }
        place = (place + 1) % INDEX.len();
    }
}

/// The subcommand with this name. Ignores the case.
pub(crate) fn subcommand(command: &CommandSpec, word: &[u8]) -> Option<&'static CommandSpec> {
    let name_of = |spec: &CommandSpec| &spec.name.as_bytes()[command.name.len() + 1..];
    command.subcommands.iter().find(|spec| name_of(spec).eq_ignore_ascii_case(word))
}

/// The command or subcommand with this full name, such as `client|kill`. Ignores the case.
pub(crate) fn find_full(name: &[u8]) -> Option<&'static CommandSpec> {
    match name.iter().position(|&byte| byte == b'|') {
        None => find(name),
        Some(bar) => subcommand(find(&name[..bar])?, &name[bar + 1..]),
    }
}

/// Maximum length of a name in the hash index. Longer names are compared one by one.
const NAME_BYTES_MAX: usize = 16;

/// Size of the hash index. It is at least twice the number of commands, so that collisions are rare.
const INDEX_SIZE: usize = (2 * ALL.len()).next_power_of_two();

/// Maps the hash of a packed name to the name and its command. Collisions use the next free place.
static INDEX: [(u128, Option<&CommandSpec>); INDEX_SIZE] = {
    let mut index = [(VACANT, None); INDEX_SIZE];
    let mut number = 0;
    while number < ALL.len() {
        let name = ALL[number].name.as_bytes();
        if name.len() > NAME_BYTES_MAX {
            number += 1;
            continue;
        }
        let (mut packed, mut byte) = (0, 0);
        while byte < name.len() {
            packed |= (name[byte] as u128) << (8 * byte);
            byte += 1;
        }
        let mut place = hash(packed);
        while index[place].0 != VACANT {
            assert!(index[place].0 != packed, "names are unique");
            place = (place + 1) % INDEX_SIZE;
        }
        index[place] = (packed, Some(ALL[number]));
        number += 1;
    }
    index
};

/// The packed empty name.
const VACANT: u128 = 0;

/// Packs the lowercase name into one number, with the first byte lowest. It has at most [`NAME_BYTES_MAX`] bytes.
///
/// Not through an array: a read of bytes that were just copied in pieces waits for all earlier writes to memory.
fn pack(name: &[u8]) -> u128 {
    to_lowercase(name.iter().rfold(0, |packed, &byte| packed << 8 | u128::from(byte)))
}

/// Converts ASCII letters to lower case, sixteen at once.
const fn to_lowercase(bytes: u128) -> u128 {
    const ONES: u128 = u128::MAX / 0xff;
    let sevens = bytes & (ONES * 0x7f);
    // These sums set the top bit of each byte that is at least `A`, and of each byte after `Z`.
    let from_a = sevens + ONES * (0x80 - b'A' as u128);
    let past_z = sevens + ONES * (0x7f - b'Z' as u128);
    let upper = (from_a ^ past_z) & !bytes & (ONES * 0x80);
    bytes | (upper >> 2)
}

/// A hash in `[0, INDEX_SIZE)`. Fibonacci hashing: the top bits of a product with an odd number near
/// 2^64/φ.
const fn hash(packed: u128) -> usize {
    let folded = packed as u64 ^ (packed >> 64) as u64;
    (folded.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - INDEX_SIZE.ilog2())) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_become_lowercase_and_nothing_else_changes() {
        for byte in 0..=u8::MAX {
            let all = u128::from_le_bytes([byte; 16]);
            assert_eq!(to_lowercase(all).to_le_bytes(), [byte.to_ascii_lowercase(); 16]);
        }
    }
}
