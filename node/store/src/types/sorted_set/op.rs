//! Operations on sorted sets. Their replies are those of the named commands in Redis 7.2.

use crate::log::write_codec::logged;
use crate::offload::work::{Cost, ReadCost};
use crate::operation::description::{WriteDescription, write_description};
use crate::{ElementScan, End, GeoRead, Presence, Sample};

logged! {
    /// A change to a sorted set. No score is NaN.
    #[derive(Clone, Debug, PartialEq)]
    pub enum SortedSetWrite<'a> {
        /// `ZADD`. Returns the number of new members, and with `counts_changed` (`CH`) also of changed ones.
        Add { members: Vec<(f64, &'a [u8])>, when: ScoreCondition, counts_changed: bool } = 0,
        /// `ZINCRBY` and `ZADD … INCR`.
        Increment { member: &'a [u8], delta: f64, when: ScoreCondition } = 1,
        /// `ZREM`.
        Remove { members: Vec<&'a [u8]> } = 2,
        /// `ZREMRANGEBYRANK`, `ZREMRANGEBYSCORE`, `ZREMRANGEBYLEX`.
        RemoveRange { bounds: Bounds<'a> } = 3,
        /// `ZPOPMIN` ([`End::Front`]), `ZPOPMAX`.
        Pop { end: End, count: Option<u64> } = 4,
    }
}

impl<'a> SortedSetWrite<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self, key: &'a [u8]) -> WriteDescription<'_, 'a> {
        match self {
            Self::Add { members, .. } => write_description! {
                keys: One(key), value: Element(members.first().map(|member| member.1)), memory: Needed,
                changed: Always, events: Own, cost: Arguments(members.len()), version: First,
            },
            Self::Increment { member, .. } => write_description! {
                keys: One(key), value: Element(Some(member)), memory: Needed,
                changed: UnlessEmpty, events: Own, cost: Short, version: First,
            },
            Self::Remove { members } => write_description! {
                keys: One(key), value: Element(members.first().copied()), memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Arguments(members.len()), version: First,
            },
            Self::RemoveRange { bounds } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: RemovedRange(bounds), version: First,
            },
            Self::Pop { count, .. } => write_description! {
                keys: One(key), value: Edited, memory: NotNeeded,
                changed: UnlessEmpty, events: Own, cost: Cost::of_pop(*count), version: First,
            },
        }
    }
}

/// A read of a sorted set.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum SortedSetRead<'a> {
    /// `ZCARD`.
    Count,
    /// `ZSCORE`.
    Score { member: &'a [u8] },
    /// `ZMSCORE`.
    Scores { members: Vec<&'a [u8]> },
    /// `ZRANK` ([`End::Front`]), `ZREVRANK`.
    Rank { member: &'a [u8], from: End, with_score: bool },
    /// `ZCOUNT`, `ZLEXCOUNT`.
    CountRange { bounds: Bounds<'a> },
    /// `ZRANGE` and its older forms.
    Range { selection: Selection<'a>, with_scores: bool },
    /// `ZRANDMEMBER`.
    Random(Sample),
    /// `ZSCAN`.
    Scan(ElementScan<'a>),
    /// A geo command.
    Geo(GeoRead<'a>),
}

impl SortedSetRead<'_> {
    #[inline(always)]
    pub(crate) fn cost(&self) -> ReadCost {
        match self {
            Self::CountRange { bounds: Bounds::Lex { .. } } => ReadCost::Searched,
            Self::Count
            | Self::Score { .. }
            | Self::Rank { .. }
            | Self::CountRange { .. }
            | Self::Range { .. }
            | Self::Random(_) => ReadCost::Elements,
            Self::Scores { members } => ReadCost::Named(members.len()),
            Self::Scan(scan) => scan.cost(),
            Self::Geo(op) => op.cost(),
        }
    }
}

logged! {
    /// A condition for a new score, relative to the old one.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Comparison {
        Any = 0,
        /// `GT`.
        Greater = 1,
        /// `LT`.
        Less = 2,
    }
}

logged! {
    /// The conditions of `ZADD`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ScoreCondition {
        /// Condition for the member.
        pub presence: Presence,
        /// Condition for the score of a member that exists.
        pub comparison: Comparison,
    }
}

impl ScoreCondition {
    /// No condition.
    pub const ALWAYS: Self = Self { presence: Presence::Any, comparison: Comparison::Any };
}

logged! {
    /// A range in a sorted set.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub enum Bounds<'a> {
        /// By indexes, counted from the end at which the [`Selection`] starts.
        Rank { first: i64, last: i64 } = 0,
        /// By scores.
        Score { min: ScoreBound, max: ScoreBound } = 1,
        /// By members. All of them should have the same score. Otherwise a write may select members outside of the
        /// bounds; a read treats them as [`Self::CheckedLex`].
        Lex { min: LexBound<'a>, max: LexBound<'a> } = 2,
        /// As [`Self::Lex`], but never selects a member outside of the bounds. Needs cluster version 2.
        CheckedLex { min: LexBound<'a>, max: LexBound<'a> } = 3,
    }
}

logged! {
    /// An end of a range of scores.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub enum ScoreBound {
        Included { score: f64 } = 0,
        Excluded { score: f64 } = 1,
    }
}

logged! {
    /// An end of a range of members.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum LexBound<'a> {
        /// `-`: before all members.
        Lowest = 0,
        /// `+`: after all members.
        Highest = 1,
        Included { member: &'a [u8] } = 2,
        Excluded { member: &'a [u8] } = 3,
    }
}

logged! {
    /// Members of a sorted set, in an order.
    #[derive(Clone, Copy, Debug, PartialEq)]
    pub struct Selection<'a> {
        /// The range. Its minimum is the lower bound in both directions.
        pub bounds: Bounds<'a>,
        /// The end to start from: [`End::Back`] for `REV`.
        pub from: End,
        /// Number of members to skip. If negative, none are selected.
        pub offset: i64,
        /// Maximum number of members. If negative, no limit.
        pub limit: i64,
    }
}
