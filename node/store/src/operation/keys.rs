//! The keys of a read or a write: their roles, their order, and the division of an operation by its keys.

use std::slice;

use crate::{Read, ReplaceCause, Write};

type Pair<'a> = (&'a [u8], &'a [u8]);

/// The keys of an operation of the type `Op`, with their roles.
pub(crate) enum Operands<'r, 'a, Op> {
    /// One key.
    One(&'a [u8]),
    /// One key with its load lease, which scripts and transactions do not see.
    Leased(&'a [u8]),
    /// No key, but a bucket of a queue. Its name selects the slot. Scripts and transactions do not see it.
    Bucket(&'r [u8]),
    /// Keys that are processed together.
    All(&'r [&'a [u8]]),
    /// Keys with values, of which all or none are set.
    Pairs(&'r [Pair<'a>]),
    /// Keys that do not depend on each other.
    Divisible(Division<'r, 'a, Op>),
    /// Keys of which one changes. The first item of the reply names it.
    FirstOf(&'r [&'a [u8]]),
    /// A source and a target, which both change.
    Moved { from: &'a [u8], to: &'r &'a [u8] },
    /// A source, and a target that becomes equal to it.
    Copied { from: &'a [u8], to: &'r &'a [u8] },
    /// A target, and the sources from which it is computed. `cause` is logged if they are in several slots.
    Derived { to: &'a [u8], sources: &'r [&'a [u8]], cause: ReplaceCause },
}

impl<'r, 'a, Op> Operands<'r, 'a, Op> {
    #[inline(always)]
    pub(crate) fn keys(self) -> Keys<'r, 'a> {
        let (first, others, pairs): (_, &[_], &[_]) = match self {
            Self::One(key) | Self::Leased(key) => (Some(key), &[], &[]),
            Self::Bucket(_) => (None, &[], &[]),
            Self::All(keys)
            | Self::FirstOf(keys)
            | Self::Divisible(Division::Counted(_, keys, _) | Division::Listed(_, keys, _)) => {
                (None, keys, &[])
            }
            Self::Pairs(pairs) | Self::Divisible(Division::Paired(_, pairs, _)) => {
                (None, &[], pairs)
            }
            Self::Moved { from, to } | Self::Copied { from, to } => {
                (Some(from), slice::from_ref(to), &[])
            }
            Self::Derived { to, sources, .. } => (Some(to), sources, &[]),
        };
        Keys { first, others: others.iter(), pairs: pairs.iter() }
    }

    #[inline(always)]
    pub(crate) fn bucket(self) -> Option<&'r [u8]> {
        if let Self::Bucket(bucket) = self { Some(bucket) } else { None }
    }

    #[inline(always)]
    pub(crate) fn division(self) -> Option<Division<'r, 'a, Op>> {
        if let Self::Divisible(division) = self { Some(division) } else { None }
    }

    /// Returns true if an [`Overlay`](crate::Overlay) has everything that the operation uses.
    #[inline(always)]
    pub(crate) fn are_in_overlays(self) -> bool {
        !matches!(self, Self::Leased(_) | Self::Bucket(_))
    }

    /// The number of keys, if the operation can be executed in [slices](crate::offload::slices); otherwise 0.
    #[inline(always)]
    pub(crate) fn sliced_count(self) -> usize {
        match self {
            Self::Divisible(Division::Counted(_, keys, _) | Division::Listed(_, keys, _)) => {
                keys.len()
            }
            Self::Pairs(pairs) | Self::Divisible(Division::Paired(_, pairs, _)) => pairs.len(),
            Self::One(_)
            | Self::Leased(_)
            | Self::Bucket(_)
            | Self::All(_)
            | Self::FirstOf(_)
            | Self::Moved { .. }
            | Self::Copied { .. }
            | Self::Derived { .. } => 0,
        }
    }
}

/// An operation that can be divided by its keys. Each variant has the name of the command that executes a part, the
/// arguments, and a function that returns the operation for some of them.
pub enum Division<'r, 'a, Op> {
    /// The reply is the sum of those of the parts.
    Counted(&'static str, &'r [&'a [u8]], fn(Vec<&'a [u8]>) -> Op),
    /// The reply is an array with one item for each key.
    Listed(&'static str, &'r [&'a [u8]], fn(Vec<&'a [u8]>) -> Op),
    /// Each key has a value. The reply is `Ok`.
    Paired(&'static str, &'r [Pair<'a>], fn(Vec<Pair<'a>>) -> Op),
}

impl<'a, Op> Division<'_, 'a, Op> {
    /// Parts with at most `keys_count` keys each, in their order.
    pub fn slices(self, keys_count: usize) -> impl Iterator<Item = Op> {
        (0..).map_while(move |at| match self {
            Self::Counted(_, keys, part) | Self::Listed(_, keys, part) => {
                Some(part(keys.chunks(keys_count).nth(at)?.to_vec()))
            }
            Self::Paired(_, pairs, part) => Some(part(pairs.chunks(keys_count).nth(at)?.to_vec())),
        })
    }

    /// The words of a request for the whole operation.
    #[must_use]
    pub fn words(self) -> Vec<&'a [u8]> {
        match self {
            Self::Counted(name, keys, _) | Self::Listed(name, keys, _) => {
                [&[name.as_bytes()], keys].concat()
            }
            Self::Paired(name, pairs, _) => {
                let words = pairs.iter().flat_map(|&(key, value)| [key, value]);
                std::iter::once(name.as_bytes()).chain(words).collect()
            }
        }
    }
}

/// The keys of a read or a write, in the order of the request. Duplicates are kept.
#[derive(Clone, Debug)]
pub struct Keys<'r, 'a> {
    first: Option<&'a [u8]>,
    others: slice::Iter<'r, &'a [u8]>,
    pairs: slice::Iter<'r, Pair<'a>>,
}

impl<'r, 'a> Keys<'r, 'a> {
    pub(crate) fn one(key: &'a [u8]) -> Self {
        Operands::<()>::One(key).keys()
    }

    /// These keys.
    #[must_use]
    #[inline]
    pub fn listed(keys: &'r [&'a [u8]]) -> Self {
        Operands::<()>::All(keys).keys()
    }

    /// One key, then the others. The operation must have no pairs.
    pub(crate) fn into_parts(self) -> (Option<&'a [u8]>, &'r [&'a [u8]]) {
        (self.first, self.others.as_slice())
    }
}

impl<'a> Iterator for Keys<'_, 'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let listed = self.first.take().or_else(|| self.others.next().copied());
        listed.or_else(|| self.pairs.next().map(|&(key, _)| key))
    }
}

/// The keys of a read.
#[must_use]
#[inline]
pub fn keys_of_read<'r, 'a>(read: &'r Read<'a>) -> Keys<'r, 'a> {
    read.describe().keys.keys()
}

/// The keys of a write.
#[must_use]
#[inline]
pub fn keys_of_write<'r, 'a>(write: &'r Write<'a>) -> Keys<'r, 'a> {
    write.describe().keys.keys()
}
