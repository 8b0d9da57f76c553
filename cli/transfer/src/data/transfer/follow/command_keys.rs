//! Finds the keys that the commands of a replication stream may have changed.
//!
//! The positions come from the source's own `COMMAND`, which covers modules and later releases. In doubt, every argument
//! counts as a key: copying a key that has not changed, or does not exist, does no harm.

use std::collections::HashMap;

use scatterhoard_resp::Value;

use super::changes::{Changes, Place};
use crate::data::transfer::reply::{self, BadReply};
use crate::data::transfer::source::Slots;

/// An unknown command of this length may be a renamed `FLUSHALL`, `FLUSHDB` or `SWAPDB`.
const FLUSH_WORDS_COUNT_MAX: usize = 3;

#[derive(Clone, Copy)]
struct Positions {
    first: usize,
    /// Counted from the end if it is negative.
    last: i64,
    step: usize,
}

const ALL_ARGUMENTS: Positions = Positions { first: 1, last: -1, step: 1 };

pub(super) struct CommandKeys {
    positions: HashMap<Vec<u8>, Positions>,
    selected: Place,
}

impl CommandKeys {
    /// Parses the reply to `COMMAND`.
    pub(super) fn new(commands: Value) -> Result<Self, BadReply> {
        let parse = |command| {
            let [name, _arity, flags, first, last, step] = reply::tuple(command)?;
            let is_movable = reply::strings(flags)?.iter().any(|flag| flag == b"movablekeys");
            let positions = match (reply::number(first), last, reply::number(step)) {
                (Ok(first @ 1..), Value::Integer(last), Ok(step @ 1..)) if !is_movable => {
                    Positions { first: first as usize, last, step: step as usize }
                }
                _ => ALL_ARGUMENTS,
            };
            Ok((reply::bytes(name)?.to_ascii_lowercase(), positions))
        };
        let positions = reply::array(commands)?.into_iter().map(parse);
        Ok(Self { positions: positions.collect::<Result<_, BadReply>>()?, selected: None })
    }

    /// Adds the changes of the next command, which has at least one word.
    pub(super) fn record(&mut self, mut words: Vec<Vec<u8>>, changes: &mut Changes) {
        words[0].make_ascii_lowercase();
        let argument = words.get(1).map_or(&[][..], Vec::as_slice);
        let (place, positions) = match (&words[0][..], self.positions.get(&words[0])) {
            (b"select", _) => {
                self.selected = String::from_utf8_lossy(argument).parse().ok();
                return;
            }
            // Functions are polled. `TRIMSLOTS` removes only slots that the node has lost.
            (b"ping" | b"replconf" | b"publish" | b"spublish", _)
            | (b"script" | b"function" | b"trimslots", _) => return,
            (b"cluster", _) if !argument.eq_ignore_ascii_case(b"flushslot") => return,
            (b"flushdb", _) => return changes.add_slots(self.selected, &Slots::all()),
            // Redis 6 can replicate a script instead of its effects.
            (b"flushall" | b"swapdb" | b"sflush" | b"cluster" | b"eval" | b"evalsha", _) => {
                return changes.add_slots(None, &Slots::all());
            }
            (b"move" | b"copy", Some(&positions)) => (None, positions),
            (_, Some(&positions)) => (self.selected, positions),
            (_, None) if words.len() > FLUSH_WORDS_COUNT_MAX => (None, ALL_ARGUMENTS),
            (_, None) => return changes.add_slots(None, &Slots::all()),
        };
        let Positions { first, last, step } = positions;
        let last = if last < 0 { words.len() as i64 + last } else { last };
        for key in words.into_iter().take(last.max(0) as usize + 1).skip(first).step_by(step) {
            changes.add_key(place, key);
        }
    }
}
