//! Operations on hashes, lists, sets and sorted sets. Their replies are those of the named commands in Redis 7.2.
//!
//! A negative index counts from the end: -1 is the last element. Ranges of indexes include both ends.

use crate::types::stream::op::{Delivery, GroupCursor, StreamCursor, StreamRead, StreamWrite};
use crate::write_codec::logged;
use crate::{
    ExpireCondition, Expiry, GeoRead, GeoSearch, GeoStorage, Glob, LongDouble, Sort, TtlForm,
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

logged! {
    /// A change to a hash. A new value of a field removes its deadline, unless it results from an addition.
    #[derive(Clone, Debug, PartialEq)]
    pub enum HashWrite<'a> {
        /// `HSET`: returns the number of new fields.
        Set { pairs: Vec<(&'a [u8], &'a [u8])> } = 0,
        /// `HMSET`: returns `Ok`.
        SetMany { pairs: Vec<(&'a [u8], &'a [u8])> } = 1,
        /// `HSETNX`.
        SetIfAbsent { field: &'a [u8], value: &'a [u8] } = 2,
        /// `HSETEX`: sets all fields if each meets the condition.
        SetWithExpiry { pairs: Vec<(&'a [u8], &'a [u8])>, expiry: Expiry, when: Presence } = 3,
        /// `HDEL`.
        Delete { fields: Vec<&'a [u8]> } = 4,
        /// `HINCRBY`.
        Add { field: &'a [u8], delta: i64 } = 5,
        /// `HINCRBYFLOAT`.
        AddFloat { field: &'a [u8], delta: LongDouble } = 6,
        /// `HEXPIRE` and related commands; `HPERSIST` with [`Expiry::Clear`].
        Expire { fields: Vec<&'a [u8]>, expiry: Expiry, when: ExpireCondition } = 7,
        /// `HGETEX`.
        GetExpire { fields: Vec<&'a [u8]>, expiry: Expiry } = 8,
        /// `HGETDEL`.
        GetDelete { fields: Vec<&'a [u8]> } = 9,
    }
}

/// A read of a hash.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum HashRead<'a> {
    /// `HGET`.
    Get { field: &'a [u8] },
    /// `HMGET`.
    GetMany { fields: Vec<&'a [u8]> },
    /// `HGETALL`.
    All,
    /// `HKEYS`.
    Fields,
    /// `HVALS`.
    Values,
    /// `HLEN`.
    Count,
    /// `HEXISTS`.
    Exists { field: &'a [u8] },
    /// `HSTRLEN`.
    Length { field: &'a [u8] },
    /// `HTTL` and related commands.
    Deadlines { fields: Vec<&'a [u8]>, form: TtlForm },
    /// `HRANDFIELD`.
    Random(Sample),
    /// `HSCAN`.
    Scan(ElementScan<'a>),
}

logged! {
    /// A change to a list.
    #[derive(Clone, Debug, PartialEq)]
    pub enum ListWrite<'a> {
        /// `LPUSH`, `RPUSH`, and with `only_if_exists` `LPUSHX`, `RPUSHX`.
        Push { end: End, values: Vec<&'a [u8]>, only_if_exists: bool } = 0,
        /// `LPOP`, `RPOP`.
        Pop { end: End, count: Option<u64> } = 1,
        /// `LSET`.
        Set { index: i64, value: &'a [u8] } = 2,
        /// `LINSERT`. [`End::Front`] is before the pivot.
        Insert { side: End, pivot: &'a [u8], value: &'a [u8] } = 3,
        /// `LREM`.
        Remove { count: i64, value: &'a [u8] } = 4,
        /// `LTRIM`.
        Trim { first: i64, last: i64 } = 5,
    }
}

/// A read of a list.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum ListRead<'a> {
    /// `LLEN`.
    Count,
    /// `LINDEX`.
    Get { index: i64 },
    /// `LRANGE`.
    Range { first: i64, last: i64 },
    /// `LPOS`. `rank` is not 0. A `count` or `compared_max` of 0 is no limit.
    Position { value: &'a [u8], rank: i64, count: Option<u64>, compared_max: u64 },
}

logged! {
    /// A change to a set.
    #[derive(Clone, Debug, PartialEq)]
    pub enum SetWrite<'a> {
        /// `SADD`.
        Add { members: Vec<&'a [u8]> } = 0,
        /// `SREM`.
        Remove { members: Vec<&'a [u8]> } = 1,
        /// `SPOP`. `nonce` selects the members; the leader sets it, see [`crate::Write::with_nonce`].
        Pop { count: Option<u64>, nonce: u64 } = 2,
    }
}

/// A read of a set.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum SetRead<'a> {
    /// `SCARD`.
    Count,
    /// `SMEMBERS`.
    Members,
    /// `SISMEMBER`.
    Contains { member: &'a [u8] },
    /// `SMISMEMBER`.
    ContainsMany { members: Vec<&'a [u8]> },
    /// `SRANDMEMBER`.
    Random(Sample),
    /// `SSCAN`.
    Scan(ElementScan<'a>),
}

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

logged! {
    /// A write that may have several keys.
    #[derive(Clone, Debug, PartialEq)]
    pub enum MultiKeyWrite<'a> {
        /// `LMOVE`, `RPOPLPUSH`, and one attempt of their blocking forms.
        MoveElement { from: &'a [u8], to: &'a [u8], from_end: End, to_end: End } = 0,
        /// `SMOVE`.
        MoveMember { from: &'a [u8], to: &'a [u8], member: &'a [u8] } = 1,
        /// Pops from the first list that exists. With a count: `LMPOP`, `BLMPOP`. Without: `BLPOP`, `BRPOP`.
        PopFirstList { keys: Vec<&'a [u8]>, end: End, count: Option<u64> } = 2,
        /// The same for sorted sets. With a count: `ZMPOP`, `BZMPOP`. Without: `BZPOPMIN`, `BZPOPMAX`.
        PopFirstSortedSet { keys: Vec<&'a [u8]>, end: End, count: Option<u64> } = 3,
        /// `SINTERSTORE`, `ZRANGESTORE` and so on: replaces a key. Returns the number of elements.
        Store { to: &'a [u8], source: Box<Derivation<'a>> } = 4,
        /// One attempt of `XREADGROUP`, with a cursor for each key. Returns `NilArray` if it has to wait.
        ReadGroups { keys: Vec<&'a [u8]>, cursors: Vec<GroupCursor>, group: &'a [u8], delivery: Delivery<'a> } = 5,
    }
}

/// A read that may have several keys.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum MultiKeyRead<'a> {
    /// `SINTER`, `SUNION`, `SDIFF`.
    CombineSets { operator: SetOperator, keys: Vec<&'a [u8]> },
    /// `ZINTER`, `ZUNION`, `ZDIFF`.
    CombineSortedSets { combination: Combination<'a>, with_scores: bool },
    /// `SINTERCARD`. A `limit` of 0 is no limit.
    CountCommonInSets { keys: Vec<&'a [u8]>, limit: u64 },
    /// `ZINTERCARD`.
    CountCommonInSortedSets { keys: Vec<&'a [u8]>, limit: u64 },
    /// One attempt of `XREAD`, with a cursor for each key, and at most `count` entries per stream. Returns `NilArray`
    /// if there are no entries.
    ReadStreams { keys: Vec<&'a [u8]>, cursors: Vec<StreamCursor>, count: u64 },
    /// `SORT`, `SORT_RO`. The keys of its patterns are not among [`Self::keys`].
    Sort(Box<Sort<'a>>),
}

logged! {
    /// The computation of a new collection from others.
    #[derive(Clone, Debug, PartialEq)]
    pub enum Derivation<'a> {
        /// `SINTERSTORE`, `SUNIONSTORE`, `SDIFFSTORE`.
        CombineSets { operator: SetOperator, keys: Vec<&'a [u8]> } = 0,
        /// `ZINTERSTORE`, `ZUNIONSTORE`, `ZDIFFSTORE`.
        CombineSortedSets { combination: Combination<'a> } = 1,
        /// `ZRANGESTORE`.
        Range { key: &'a [u8], selection: Selection<'a> } = 2,
        /// `GEOSEARCHSTORE`, `GEORADIUS … STORE`.
        GeoSearch { key: &'a [u8], search: GeoSearch<'a>, storage: GeoStorage } = 3,
        /// `SORT … STORE`.
        Sort { sort: Sort<'a> } = 4,
        /// The result of a `SORT … STORE` that the leader has evaluated.
        Sorted { elements: Vec<&'a [u8]> } = 5,
    }
}

logged! {
    /// The command of a [`Derivation`], without its arguments.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum StoreCommand {
        CombineSets { operator: SetOperator } = 0,
        CombineSortedSets { operator: SetOperator } = 1,
        Range = 2,
        GeoSearch = 3,
        GeoRadius = 4,
        Sort = 5,
    }
}

logged! {
    /// An operation on sorted sets. A set counts as a sorted set with scores of 1.
    #[derive(Clone, Debug, PartialEq)]
    pub struct Combination<'a> {
        /// Selects the members of the result.
        pub operator: SetOperator,
        /// The operands.
        pub keys: Vec<&'a [u8]>,
        /// A factor for the scores of each key. A missing one is 1.
        pub weights: Vec<f64>,
        /// Combines the scores of a member.
        pub aggregate: Aggregate,
    }
}

logged! {
    /// An operator on sets.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum SetOperator {
        Intersection = 0,
        Union = 1,
        /// The members of the first operand that no other one has.
        Difference = 2,
    }
}

logged! {
    /// A function of several scores.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Aggregate {
        Sum = 0,
        Min = 1,
        Max = 2,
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
