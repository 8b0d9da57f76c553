//! Results that are computed from collections, and returned or stored: intersections, unions, differences and others.
//!
//! Results are deterministic: scores are only multiplied and added, in a fixed order.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};
use std::slice;

use hashbrown::HashTable;

use super::Collection;
use super::element::Text;
use super::hash_order::MemberLookup;
use super::map::Entry;
use super::replies::{bulk, integer};
use crate::log::write_codec::logged;
use crate::offload::work::ReadCost;
use crate::operation::description::{ReadDescription, WriteDescription, write_description};
use crate::operation::keys::Operands;
use crate::operation::limits::Limits;
use crate::table::item::ValueKind;
use crate::table::key_hash::KeyHash;
use crate::table::reader::Reader;
use crate::types::geo;
use crate::types::sorted_set::members_reply;
use crate::{
    GeoSearch, GeoStorage, ListShape, OpError, ReplaceCause, Reply, Selection, Sort, StreamCursor,
    ValueType,
};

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

impl<'a> MultiKeyRead<'a> {
    #[inline(always)]
    pub(crate) fn describe(&self) -> ReadDescription<'_, 'a> {
        let (keys, cost): (&[_], _) = match self {
            Self::CombineSets { keys, .. }
            | Self::CountCommonInSets { keys, .. }
            | Self::CountCommonInSortedSets { keys, .. } => (keys, ReadCost::Searched),
            Self::CombineSortedSets { combination, .. } => (&combination.keys, ReadCost::Searched),
            Self::ReadStreams { keys, .. } => (keys, ReadCost::Elements),
            Self::Sort(sort) => (slice::from_ref(&sort.key), ReadCost::Searched),
        };
        ReadDescription { keys: Operands::All(keys), cost }
    }

    /// The keys in the order of the request.
    #[must_use]
    pub fn keys(&self) -> &[&'a [u8]] {
        self.describe().keys.keys().into_parts().1
    }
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

impl<'a> Derivation<'a> {
    /// Describes the write that stores the result under the key `to`.
    #[inline(always)]
    pub(super) fn describe(&self, to: &'a [u8]) -> WriteDescription<'_, 'a> {
        let elements_count = match self {
            Self::CombineSets { .. }
            | Self::CombineSortedSets { .. }
            | Self::GeoSearch { .. }
            | Self::Sort { .. }
            | Self::Range { .. } => 0,
            Self::Sorted { elements } => elements.len(),
        };
        write_description! {
            keys: Derived { to, sources: self.keys(), cause: ReplaceCause::Store { command: self.command() } },
            value: Examined, memory: Needed,
            changed: Always, events: Own, cost: Stored { elements_count }, version: First,
        }
    }

    /// The keys that are read.
    #[inline(always)]
    pub(crate) fn keys(&self) -> &[&'a [u8]] {
        match self {
            Self::CombineSets { keys, .. } => keys,
            Self::CombineSortedSets { combination } => &combination.keys,
            Self::Range { key, .. } | Self::GeoSearch { key, .. } => slice::from_ref(key),
            Self::Sort { sort } => slice::from_ref(&sort.key),
            Self::Sorted { .. } => &[],
        }
    }

    /// The command without its arguments.
    #[must_use]
    #[inline(always)]
    pub const fn command(&self) -> StoreCommand {
        match *self {
            Self::CombineSets { operator, .. } => StoreCommand::CombineSets { operator },
            Self::CombineSortedSets { combination: Combination { operator, .. } } => {
                StoreCommand::CombineSortedSets { operator }
            }
            Self::Range { .. } => StoreCommand::Range,
            Self::GeoSearch { storage, .. } if storage.is_radius_command => StoreCommand::GeoRadius,
            Self::GeoSearch { .. } => StoreCommand::GeoSearch,
            Self::Sort { .. } | Self::Sorted { .. } => StoreCommand::Sort,
        }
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

impl StoreCommand {
    /// The class and the name of its keyspace event.
    pub(crate) const fn event(self) -> (char, &'static str) {
        match self {
            Self::CombineSets { operator: SetOperator::Intersection } => ('s', "sinterstore"),
            Self::CombineSets { operator: SetOperator::Union } => ('s', "sunionstore"),
            Self::CombineSets { operator: SetOperator::Difference } => ('s', "sdiffstore"),
            Self::CombineSortedSets { operator: SetOperator::Intersection } => ('z', "zinterstore"),
            Self::CombineSortedSets { operator: SetOperator::Union } => ('z', "zunionstore"),
            Self::CombineSortedSets { operator: SetOperator::Difference } => ('z', "zdiffstore"),
            Self::Range => ('z', "zrangestore"),
            Self::GeoSearch => ('z', "geosearchstore"),
            Self::GeoRadius => ('z', "georadiusstore"),
            Self::Sort => ('l', "sortstore"),
        }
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

/// The texts of the members of a set of integers, from the time when they are needed.
type Digits = OnceCell<Vec<Text<'static>>>;

/// The texts that the entries of a new collection borrow, unless they are stored in its sources.
#[derive(Default)]
pub(super) struct DerivedTexts<'s> {
    digits: Vec<Digits>,
    sorted: Vec<Option<Text<'s>>>,
}

/// A set or a sorted set, and the factor of its scores.
#[derive(Clone, Copy)]
struct Operand<'s> {
    set: Collection<'s>,
    weight: f64,
    /// Exists if the set has integers.
    digits: Option<&'s Digits>,
}

impl<'s> Operand<'s> {
    fn members(self) -> impl Iterator<Item = (&'s [u8], f64)> {
        let integers = self.set.integers();
        let digits = integers.zip(self.digits).map_or(&[][..], |(integers, digits)| {
            digits.get_or_init(|| integers.numbers().map(Text::of_number).collect()).as_slice()
        });
        let stored_count = if integers.is_some() { 0 } else { self.set.entries_count() };
        let entries =
            digits.iter().map(|it| Entry::named(it)).chain(self.set.entries_in(0..stored_count));
        entries.map(move |entry| (entry.name, or_zero(entry.score() * self.weight)))
    }
}

/// An operand in which the members of the first one are looked up, in their order.
struct SearchedOperand<'s> {
    operand: Operand<'s>,
    lookup: Option<MemberLookup<'s>>,
}

impl<'s> SearchedOperand<'s> {
    fn new(operand: Operand<'s>, first: Operand<'s>) -> Self {
        Self { operand, lookup: MemberLookup::new(operand.set, first.set) }
    }

    /// May be NaN: an infinity times 0. `hash` is that of the name in the first operand.
    #[inline]
    fn score_of(&mut self, name: &[u8], hash: u32) -> Option<f64> {
        let Operand { set, weight, .. } = self.operand;
        let entry = match &mut self.lookup {
            Some(lookup) => lookup.get(name, hash),
            None if let Some(integers) = set.integers() => {
                return integers.position_of(name).map(|_| weight);
            }
            None => set.get(name),
        };
        entry.map(|entry| entry.score() * weight)
    }
}

fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl Aggregate {
    fn apply(self, total: f64, score: f64) -> f64 {
        match self {
            Self::Sum => or_zero(total + score),
            Self::Min => {
                if score < total {
                    score
                } else {
                    total
                }
            }
            Self::Max => {
                if score > total {
                    score
                } else {
                    total
                }
            }
        }
    }
}

/// Members with their scores.
type Members<'s> = Vec<(&'s [u8], f64)>;

impl<'s> Reader<'s> {
    pub(crate) fn read_multi_key(&self, op: &MultiKeyRead<'_>) -> Result<Reply<'s>, OpError> {
        let has_integers =
            |key: &&[u8]| self.find(key).is_some_and(|it| it.kind() == ValueKind::IntegerSet);
        let combines = !matches!(op, MultiKeyRead::ReadStreams { .. } | MultiKeyRead::Sort(_));
        if combines && op.keys().iter().any(has_integers) {
            let digits = vec![Digits::new(); op.keys().len()];
            let reader: &Reader<'_> = self;
            return reader.read_with(op, &digits).map(Reply::into_owned);
        }
        self.read_with(op, &[])
    }

    /// `digits` has a place for each key, unless none is a set of integers.
    fn read_with(&self, op: &MultiKeyRead<'_>, digits: &'s [Digits]) -> Result<Reply<'s>, OpError> {
        let count_common = |operands: Vec<Operand<'s>>, limit: u64| {
            let limit =
                usize::try_from(limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX);
            let counts = operands.iter().map(|operand| operand.set.entries_count());
            self.limits.check_read(counts.fold(limit, usize::min))?;
            intersection(operands, Aggregate::Sum, limit, self.limits)
                .map(|members| integer(members.len()))
        };
        match op {
            MultiKeyRead::CombineSets { operator, keys } => {
                let members = self.combine_sets(*operator, keys, digits)?;
                ListShape::Set.limited(members.into_iter().map(|member| bulk(member.name)))
            }
            MultiKeyRead::CombineSortedSets { combination, with_scores } => {
                let mut members = self.combine_sorted_sets(combination, digits)?;
                members.sort_unstable_by_key(|member| (member.rank, member.name));
                members_reply(members.into_iter(), *with_scores)
            }
            MultiKeyRead::CountCommonInSets { keys, limit } => {
                count_common(self.sets(keys, digits)?, *limit)
            }
            MultiKeyRead::CountCommonInSortedSets { keys, limit } => {
                count_common(self.scored_sets(keys, &[], digits)?, *limit)
            }
            MultiKeyRead::ReadStreams { keys, cursors, count } => {
                self.read_streams(keys, cursors, *count)
            }
            MultiKeyRead::Sort(sort) => self.sort_reply(sort),
        }
    }

    /// The type and the entries of a new collection.
    pub(super) fn derive<'t>(
        &self,
        source: &Derivation<'s>,
        DerivedTexts { digits, sorted }: &'t mut DerivedTexts<'s>,
    ) -> Result<(ValueType, Vec<Entry<'t>>), OpError> {
        digits.resize_with(source.keys().len(), Digits::new);
        let reader: &Reader<'t> = self;
        Ok(match source {
            Derivation::CombineSets { operator, keys } => {
                (ValueType::Set, reader.combine_sets(*operator, keys, digits)?)
            }
            Derivation::CombineSortedSets { combination } => {
                (ValueType::SortedSet, reader.combine_sorted_sets(combination, digits)?)
            }
            Derivation::Range { key, selection } => {
                let members =
                    self.collection(key, ValueType::SortedSet)?.ranking().select(*selection);
                self.limits.check_changed(members.len())?;
                (ValueType::SortedSet, members.collect())
            }
            Derivation::GeoSearch { key, search, storage } => {
                let set = self.collection(key, ValueType::SortedSet)?;
                (ValueType::SortedSet, geo::derive(set, search, *storage, self.limits)?)
            }
            Derivation::Sort { sort } => {
                *sorted = self.sort(sort)?;
                let elements = sorted.iter().map(|text| text.as_deref().unwrap_or_default());
                (ValueType::List, elements.map(Entry::named).collect())
            }
            Derivation::Sorted { elements } => {
                (ValueType::List, elements.iter().copied().map(Entry::named).collect())
            }
        })
    }

    fn combine_sets(
        &self,
        operator: SetOperator,
        keys: &[&[u8]],
        digits: &'s [Digits],
    ) -> Result<Vec<Entry<'s>>, OpError> {
        let members = combine(operator, self.sets(keys, digits)?, Aggregate::Min, self.limits)?;
        Ok(members.into_iter().map(|(name, _)| Entry::named(name)).collect())
    }

    fn combine_sorted_sets(
        &self,
        combination: &Combination<'_>,
        digits: &'s [Digits],
    ) -> Result<Vec<Entry<'s>>, OpError> {
        let Combination { operator, keys, weights, aggregate } = combination;
        let members =
            combine(*operator, self.scored_sets(keys, weights, digits)?, *aggregate, self.limits)?;
        Ok(members.into_iter().map(|(name, score)| Entry::scored(name, score)).collect())
    }

    fn sets(&self, keys: &[&[u8]], digits: &'s [Digits]) -> Result<Vec<Operand<'s>>, OpError> {
        operands(keys, &[], digits, |key| self.collection(key, ValueType::Set))
    }

    fn scored_sets(
        &self,
        keys: &[&[u8]],
        weights: &[f64],
        digits: &'s [Digits],
    ) -> Result<Vec<Operand<'s>>, OpError> {
        operands(keys, weights, digits, |key| {
            self.collection(key, ValueType::SortedSet)
                .or_else(|_| self.collection(key, ValueType::Set))
        })
    }
}

fn operands<'k, 's>(
    keys: &[&'k [u8]],
    weights: &[f64],
    digits: &'s [Digits],
    find: impl Fn(&[u8]) -> Result<Collection<'s>, OpError>,
) -> Result<Vec<Operand<'s>>, OpError> {
    // A request can repeat a key a million times. All occurrences share their texts.
    let mut first_positions = HashMap::new();
    let operand = |(at, key): (usize, &'k [u8])| {
        let set = find(key)?;
        let digits =
            set.integers().and_then(|_| digits.get(*first_positions.entry(key).or_insert(at)));
        Ok(Operand { set, weight: weights.get(at).copied().unwrap_or(1.0), digits })
    };
    keys.iter().copied().enumerate().map(operand).collect()
}

fn combine(
    operator: SetOperator,
    operands: Vec<Operand<'_>>,
    aggregate: Aggregate,
    limits: Limits,
) -> Result<Members<'_>, OpError> {
    let counts = operands.iter().map(|operand| operand.set.entries_count());
    // So that an attempt ends before it has begun.
    limits.check_read(match operator {
        SetOperator::Intersection => counts.min().unwrap_or(0),
        SetOperator::Union => counts.sum(),
        SetOperator::Difference => counts.take(1).sum(),
    })?;
    match operator {
        SetOperator::Intersection => intersection(operands, aggregate, usize::MAX, limits),
        SetOperator::Union => union(operands, aggregate, limits),
        SetOperator::Difference => difference(&operands, limits),
    }
}

/// The number of elements that a name counts as. A request can repeat the key of a long one.
fn cost_of(name: &[u8]) -> usize {
    1 + name.len() / 256
}

fn check_cost(limits: Limits, mut costs: impl Iterator<Item = usize>) -> Result<(), OpError> {
    costs.try_fold(0, |sum, cost| limits.check_changed(sum + cost).map(|()| sum + cost)).map(drop)
}

/// Looks up the members of the smallest operand in the others, until `limit` are found.
fn intersection(
    mut operands: Vec<Operand<'_>>,
    aggregate: Aggregate,
    limit: usize,
    limits: Limits,
) -> Result<Members<'_>, OpError> {
    operands.sort_by_key(|operand| operand.set.entries_count());
    let Some((first, others)) = operands.split_first() else { return Ok(Vec::new()) };
    let mut others: Vec<_> = others.iter().map(|&it| SearchedOperand::new(it, *first)).collect();
    let (mut members, mut lookups_count) = (Vec::new(), 0);
    for (name, score) in first.members() {
        if members.len() == limit {
            break;
        }
        lookups_count += usize::from(others.is_empty());
        let hash = first.set.hash_of(name);
        let total = others.iter_mut().try_fold(score, |total, other| {
            lookups_count += cost_of(name);
            limits.check_changed(lookups_count).ok()?;
            Some(aggregate.apply(total, other.score_of(name, hash)?))
        });
        limits.check_changed(lookups_count)?;
        members.extend(total.map(|total| (name, total)));
    }
    Ok(members)
}

fn union(
    mut operands: Vec<Operand<'_>>,
    aggregate: Aggregate,
    limits: Limits,
) -> Result<Members<'_>, OpError> {
    check_cost(
        limits,
        operands.iter().flat_map(|operand| operand.members()).map(|(name, _)| cost_of(name)),
    )?;
    // As in Redis, the scores of smaller operands are added first. The order affects the rounding.
    if operands.iter().any(|operand| operand.set.kind == ValueKind::SortedSet) {
        operands.sort_by_key(|operand| operand.set.entries_count());
    }
    let largest = operands.iter().map(|it| it.set).max_by_key(|set| set.entries_count());
    let Some(largest) = largest else { return Ok(Vec::new()) };
    let mut members: Members<'_> = Vec::with_capacity(largest.entries_count());
    // The order of the result is that of the first occurrences, so it does not depend on this table.
    let mut positions = HashTable::<(u64, usize)>::with_capacity(members.capacity());
    for (name, score) in operands.into_iter().flat_map(Operand::members) {
        let KeyHash(hash) = KeyHash::new(name, largest.seed);
        let is_equal = |&(other, at): &(u64, usize)| other == hash && members[at].0 == name;
        let (_, position) =
            *positions.entry(hash, is_equal, |it| it.0).or_insert((hash, members.len())).get();
        match members.get_mut(position) {
            Some((_, total)) => *total = aggregate.apply(*total, score),
            None => members.push((name, score)),
        }
    }
    Ok(members)
}

fn difference<'s>(operands: &[Operand<'s>], limits: Limits) -> Result<Members<'s>, OpError> {
    let Some((first, others)) = operands.split_first() else { return Ok(Vec::new()) };
    let count = first.set.entries_count();
    // Operands that are smaller than the first one are read once; the others are searched.
    let (small, large): (Vec<Operand<'s>>, Vec<_>) =
        others.iter().partition(|it| it.set.entries_count() < count);
    let searches = first.members().map(|(name, _)| cost_of(name) * large.len().max(1));
    check_cost(
        limits,
        searches.chain(small.iter().flat_map(|it| it.members()).map(|(name, _)| cost_of(name))),
    )?;
    let excluded: HashSet<_> = small.iter().flat_map(|it| it.members()).map(|it| it.0).collect();
    let mut large: Vec<_> = large.into_iter().map(|it| SearchedOperand::new(it, *first)).collect();
    let mut is_kept = |name| {
        let hash = first.set.hash_of(name);
        !excluded.contains(name) && large.iter_mut().all(|it| it.score_of(name, hash).is_none())
    };
    Ok(first.members().filter(|&(name, _)| is_kept(name)).collect())
}
