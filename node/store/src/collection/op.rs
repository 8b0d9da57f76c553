//! Operations on a collection of any type, and the arguments that several types share. The replies are those of the
//! named commands in Redis 7.2.
//!
//! A negative index counts from the end: -1 is the last element. Ranges of indexes include both ends.

use crate::log::write_codec::logged;
use crate::offload::work::ReadCost;
use crate::operation::description::{Memory, WriteDescription};
use crate::{
    Glob, HashRead, HashWrite, ListRead, ListWrite, SetRead, SetWrite, SortedSetRead,
    SortedSetWrite, StreamRead, StreamWrite,
};

logged! {
    /// A change to one collection. A write that adds elements creates it; it is removed with its last element.
    #[derive(Clone, Debug, PartialEq)]
    pub enum CollectionWrite<'a> {
        Hash { op: HashWrite<'a> } = 0,
        List { op: ListWrite<'a> } = 1,
        Set { op: SetWrite<'a> } = 2,
        SortedSet { op: SortedSetWrite<'a> } = 3,
        Stream { op: StreamWrite<'a> } = 4,
    }
}

impl<'a> CollectionWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Hash { op } => op.describe(key),
            Self::List { op } => op.describe(key),
            Self::Set { op } => op.describe(key),
            Self::SortedSet { op } => op.describe(key),
            Self::Stream { op } => op.describe(key),
        }
    }

    /// As [`crate::Write::needs_memory`].
    #[must_use]
    pub fn may_grow(&self) -> bool {
        self.describe(&[]).memory == Memory::Needed
    }
}

/// A read of one collection. A missing key is an empty collection.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each variant is named after its type")]
pub enum CollectionRead<'a> {
    Hash(HashRead<'a>),
    List(ListRead<'a>),
    Set(SetRead<'a>),
    SortedSet(SortedSetRead<'a>),
    Stream(StreamRead<'a>),
}

impl CollectionRead<'_> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::Hash(op) => op.cost(),
            Self::List(op) => op.cost(),
            Self::Set(op) => op.cost(),
            Self::SortedSet(op) => op.cost(),
            Self::Stream(op) => op.cost(),
        }
    }
}

logged! {
    /// An end of a list or a sorted set.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum End {
        /// The left end, or the lowest score.
        Front = 0,
        /// The right end, or the highest score.
        Back = 1,
    }
}

impl End {
    pub(crate) const fn opposite(self) -> Self {
        match self {
            Self::Front => Self::Back,
            Self::Back => Self::Front,
        }
    }
}

logged! {
    /// A condition for the existence of a field or a member.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Presence {
        Any = 0,
        /// `NX`, `FNX`.
        Absent = 1,
        /// `XX`, `FXX`.
        Present = 2,
    }
}

impl Presence {
    pub(crate) const fn allows(self, exists: bool) -> bool {
        match self {
            Self::Any => true,
            Self::Absent => !exists,
            Self::Present => exists,
        }
    }
}

/// A random choice of elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// `None`: one element, not in an array. Positive: at most this many different ones. Negative: exactly this
    /// many, which may repeat.
    pub count: Option<i64>,
    /// True if each element is followed by its value or score.
    pub with_values: bool,
}

/// One step of an iteration over a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElementScan<'a> {
    /// 0 starts an iteration. Valid on every replica.
    pub cursor: u64,
    /// Approximate number of elements to examine, at least 1.
    pub count: u64,
    /// Only elements whose names match. `None`: all.
    pub pattern: Option<Glob<'a>>,
    /// True if each element is followed by its value or score.
    pub with_values: bool,
}

impl ElementScan<'_> {
    #[inline(always)]
    pub(crate) const fn cost(&self) -> ReadCost {
        if self.pattern.is_some() { ReadCost::Searched } else { ReadCost::Elements }
    }
}
