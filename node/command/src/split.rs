//! Splits a command with keys in several slots into one command for each slot, and merges the replies.
//!
//! A split command is not atomic: its parts are executed at different times, and some may fail.

use scatterhoard_ring::Slot;
use scatterhoard_store::{Division, OpError, Read, Reply, Write};

use crate::{CrossSlot, slot_of_read, slot_of_write};

/// A read or write, split by slot.
#[derive(Clone, Debug, PartialEq)]
pub enum Split<T> {
    /// All keys are in one slot.
    Single {
        /// The slot of all keys.
        slot: Slot,
        /// The unchanged operation.
        op: T,
    },
    /// The keys are in several slots.
    Parts {
        /// Two or more parts, each for a different slot, in ascending order.
        parts: Vec<(Slot, T)>,
        /// Merges the replies, which must be in the order of the parts.
        merge: Merge,
    },
}

impl<T> Split<T> {
    /// Converts each operation.
    pub fn map<U>(self, convert: impl Fn(T) -> U) -> Split<U> {
        match self {
            Self::Single { slot, op } => Split::Single { slot, op: convert(op) },
            Self::Parts { parts, merge } => {
                let parts = parts.into_iter().map(|(slot, op)| (slot, convert(op))).collect();
                Split::Parts { parts, merge }
            }
        }
    }
}

/// Rule to merge the replies to the parts of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merge {
    /// Adds numbers: `DEL`, `EXISTS`.
    Sum,
    /// Concatenates arrays: `MGET`. For each item, in the order of the parts, it has the index in the merged
    /// array.
    InOrder(Vec<usize>),
    /// `Ok` if all replies are `Ok`: `MSET`.
    AllOk,
}

impl Merge {
    /// Merges the replies. If there are errors, returns the first one that leaves the outcome of a write
    /// unknown, else the first one.
    ///
    /// # Panics
    /// If there is not one reply for each part, or if a reply has the wrong type for its operation.
    #[must_use]
    pub fn merge<'a>(self, replies: Vec<Reply<'a>>) -> Reply<'a> {
        let errors = || replies.iter().filter(|reply| reply.is_error());
        let in_doubt = errors().find(|reply| **reply == Reply::Error(OpError::InDoubt));
        if let Some(error) = in_doubt.or_else(|| errors().next()) {
            return error.clone();
        }
        match self {
            Self::Sum => Reply::Int(replies.into_iter().map(number).sum()),
            Self::AllOk => Reply::Ok,
            Self::InOrder(places) => {
                let items: Vec<_> = replies.into_iter().flat_map(items).collect();
                assert_eq!(items.len(), places.len(), "every key has one reply");
                let mut whole = vec![Reply::Nil; items.len()];
                for (place, item) in places.into_iter().zip(items) {
                    whole[place] = item;
                }
                Reply::Array(whole)
            }
        }
    }
}

fn number(reply: Reply<'_>) -> i64 {
    let Reply::Int(number) = reply else { panic!("the reply to a count is an integer") };
    number
}

fn items(reply: Reply<'_>) -> Vec<Reply<'_>> {
    let Reply::Array(items) = reply else { panic!("the reply for several keys is an array") };
    items
}

/// Splits a read by slot.
///
/// # Errors
/// The keys of a read that combines them, such as `LCS` or `SINTER`, are in different slots.
pub fn split_read(read: Read<'_>) -> Result<Split<Read<'_>>, CrossSlot> {
    match slot_of_read(&read) {
        Ok(slot) => Ok(Split::Single { slot, op: read }),
        Err(CrossSlot) => read.division().map(divide).ok_or(CrossSlot),
    }
}

/// Splits a write by slot. A write that depends on several keys at once cannot be split.
///
/// # Errors
/// The keys of such a write, for example `MSETNX`, `RENAME` or `LMOVE`, are in different slots.
pub fn split_write(write: Write<'_>) -> Result<Split<Write<'_>>, CrossSlot> {
    match slot_of_write(&write) {
        Ok(slot) => Ok(Split::Single { slot, op: write }),
        Err(CrossSlot) => write.division().map(divide).ok_or(CrossSlot),
    }
}

fn divide<Op>(division: Division<'_, '_, Op>) -> Split<Op> {
    match division {
        Division::Counted(_, keys, part) => split(keys, |key| *key, part, |_| Merge::Sum),
        Division::Listed(_, keys, part) => split(keys, |key| *key, part, Merge::InOrder),
        Division::Paired(_, pairs, part) => split(pairs, |pair| pair.0, part, |_| Merge::AllOk),
    }
}

/// Splits items of several slots: keys, or pairs of a key and a value.
fn split<'a, Item: Copy, Op>(
    items: &[Item],
    key_of: impl Fn(&Item) -> &'a [u8],
    op_of: impl Fn(Vec<Item>) -> Op,
    merge_of: impl Fn(Vec<usize>) -> Merge,
) -> Split<Op> {
    // One number for the slot and the position, because a million of these are sorted much faster than pairs.
    let slot_of = |item| Slot::for_key(key_of(item));
    let mut order: Vec<u64> = (0..)
        .zip(items)
        .map(|(place, item)| u64::from(slot_of(item).number()) << 32 | place)
        .collect();
    order.sort_unstable();
    let place_of = |number: &u64| *number as u32 as usize;
    let part = |of_slot: &[u64]| {
        let op = op_of(of_slot.iter().map(|it| items[place_of(it)]).collect());
        (slot_of(&items[place_of(&of_slot[0])]), op)
    };
    let parts = order.chunk_by(|one, next| one >> 32 == next >> 32).map(part).collect();
    let places = order.iter().map(place_of).collect();
    Split::Parts { parts, merge: merge_of(places) }
}
