//! Finds the keys among the words of a request by the command table, also if other words are invalid.

use scatterhoard_resp::Args;
use scatterhoard_store::UnixMillis;

use crate::arguments::{KeySpec, LastKey};
use crate::optional_keys::{Access, migrated_keys, optional_keys};
use crate::spec::Flag;
use crate::{Command, CommandError, CommandSpec, number, parse};

/// The keys of a request, each with its type of access. `positions` are those of the command.
pub(crate) fn keys_by_spec<'a>(
    spec: &CommandSpec,
    positions: &[KeySpec],
    words: &[&'a [u8]],
) -> Result<Vec<(&'a [u8], Access)>, CommandError> {
    if spec.access.iter().all(|access| access.contains(&"not_key")) {
        return Err(CommandError::GetKeysNone);
    }
    if !spec.accepts(words.len()) {
        return Err(CommandError::GetKeysArity);
    }
    if spec.name == "migrate" {
        return Ok(migrated_keys(words).iter().map(|&key| (key, spec.access[0])).collect());
    }
    let mut found = Vec::new();
    for keys in positions {
        let end = match keys.last {
            LastKey::At(last @ 0..) => keys.first + 1 + last as usize,
            LastKey::At(last) => words.len() + 1 - last.unsigned_abs() as usize,
            LastKey::Counted => match counted_end(keys, words) {
                Some(end) => end,
                None if spec.flags.has(Flag::NoMandatoryKeys) => continue,
                None => return Err(CommandError::GetKeysCount),
            },
            LastKey::HalfAfter(keyword) => {
                let half =
                    half_after(keyword, &words[keys.first..]).ok_or(CommandError::GetKeysCount)?;
                found.extend(half.iter().map(|&key| (key, keys.access)));
                continue;
            }
        };
        found.extend(
            words[keys.first..end].iter().step_by(keys.step).map(|&key| (key, keys.access)),
        );
    }
    found.extend(optional_keys(spec, words));
    for (_, access) in found.iter_mut().filter(|(_, access)| access.contains(&"variable_flags")) {
        *access = reduced_access(words).unwrap_or(access);
    }
    Ok(found)
}

/// The first half of the words after a keyword. `None` if there are none.
fn half_after<'w, 'a>(keyword: &str, words: &'w [&'a [u8]]) -> Option<&'w [&'a [u8]]> {
    let at = words.iter().position(|word| word.eq_ignore_ascii_case(keyword.as_bytes()))?;
    let rest = &words[at + 1..];
    Some(&rest[..rest.len() / 2]).filter(|keys| !keys.is_empty())
}

/// The index after the last counted key. `None` if there are no keys, or fewer than announced.
fn counted_end(keys: &KeySpec, words: &[&[u8]]) -> Option<usize> {
    let count = usize::try_from(number::int32(words[keys.first - 1]).ok()?).ok()?;
    Some(keys.first + count.checked_sub(1)? * keys.step + 1).filter(|&end| end <= words.len())
}

/// The type of access of a command, if its arguments allow less than its row in the table.
fn reduced_access(words: &[&[u8]]) -> Option<Access> {
    if words[0].eq_ignore_ascii_case(b"set") {
        let has =
            |option: &str| words[3..].iter().any(|it| it.eq_ignore_ascii_case(option.as_bytes()));
        let compares = ["IFEQ", "IFNE", "IFDEQ", "IFDNE"].into_iter().any(has);
        return (!has("GET")).then_some(if compares {
            &["RW", "update"]
        } else {
            &["OW", "update"]
        });
    }
    if words[0].eq_ignore_ascii_case(b"delex") {
        return (words.len() == 2).then_some(&["RM", "delete"]);
    }
    let command = parse(Args::from(words), UnixMillis::default());
    matches!(command, Ok(Command::Read(_))).then_some(&["RO", "access"])
}
