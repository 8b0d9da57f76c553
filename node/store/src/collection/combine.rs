//! Intersections, unions and differences of sets and sorted sets.
//!
//! Results are deterministic: scores are only multiplied and added, in a fixed order.

use std::collections::{HashMap, HashSet};

use super::map::Entry;
use super::op::{Aggregate, Combination, Derivation, MultiKeyRead, SetOperator};
use super::replies::{bulk, check_changed, integer};
use super::sorted_set::{members_reply, scored_members_reply};
use super::{Collection, geo};
use crate::item::ValueKind;
use crate::read::Reader;
use crate::{OpError, Reply, ValueType};

/// A set or a sorted set, and the factor of its scores.
#[derive(Clone, Copy)]
struct Operand<'s> {
    set: Collection<'s>,
    weight: f64,
}

impl<'s> Operand<'s> {
    fn members(self) -> impl Iterator<Item = (&'s [u8], f64)> {
        self.set.entries().map(move |entry| (entry.name, or_zero(entry.score() * self.weight)))
    }

    /// May be NaN: an infinity times 0.
    fn score_of(self, name: &[u8]) -> Option<f64> {
        self.set.get(name).map(|entry| entry.score() * self.weight)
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
        let count_common = |operands: Vec<Operand<'s>>, limit: u64| {
            let limit =
                usize::try_from(limit).ok().filter(|&limit| limit > 0).unwrap_or(usize::MAX);
            intersection(operands, Aggregate::Sum, limit).map(|members| integer(members.len()))
        };
        match op {
            MultiKeyRead::CombineSets { operator, keys } => {
                let members = self.combine_sets(*operator, keys)?;
                Ok(Reply::Set(members.into_iter().map(|member| bulk(member.name)).collect()))
            }
            MultiKeyRead::CombineSortedSets { combination, with_scores } => {
                let mut members = self.combine_sorted_sets(combination)?;
                members.sort_unstable_by_key(|member| (member.rank, member.name));
                let members = members.into_iter();
                Ok(if *with_scores {
                    scored_members_reply(members)
                } else {
                    members_reply(members)
                })
            }
            MultiKeyRead::CountCommonInSets { keys, limit } => {
                count_common(self.sets(keys)?, *limit)
            }
            MultiKeyRead::CountCommonInSortedSets { keys, limit } => {
                count_common(self.scored_sets(keys, &[])?, *limit)
            }
            MultiKeyRead::ReadStreams { keys, cursors, count } => {
                self.read_streams(keys, cursors, *count)
            }
            MultiKeyRead::Sort(sort) => self.sort_reply(sort),
        }
    }

    /// The type and the entries of a new collection.
    pub(super) fn derive(
        &self,
        source: &Derivation<'s>,
    ) -> Result<(ValueType, Vec<Entry<'s>>), OpError> {
        Ok(match source {
            Derivation::CombineSets { operator, keys } => {
                (ValueType::Set, self.combine_sets(*operator, keys)?)
            }
            Derivation::CombineSortedSets { combination } => {
                (ValueType::SortedSet, self.combine_sorted_sets(combination)?)
            }
            Derivation::Range { key, selection } => {
                let members =
                    self.collection(key, ValueType::SortedSet)?.ranking().select(*selection);
                check_changed(members.len())?;
                (ValueType::SortedSet, members.collect())
            }
            Derivation::GeoSearch { key, search, storage } => {
                let set = self.collection(key, ValueType::SortedSet)?;
                (ValueType::SortedSet, geo::derive(set, search, *storage)?)
            }
            Derivation::Sort { sort } => {
                let elements = self.sort(sort)?.into_iter().map(Option::unwrap_or_default);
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
    ) -> Result<Vec<Entry<'s>>, OpError> {
        let members = combine(operator, self.sets(keys)?, Aggregate::Min)?;
        Ok(members.into_iter().map(|(name, _)| Entry::named(name)).collect())
    }

    fn combine_sorted_sets(
        &self,
        combination: &Combination<'_>,
    ) -> Result<Vec<Entry<'s>>, OpError> {
        let Combination { operator, keys, weights, aggregate } = combination;
        let members = combine(*operator, self.scored_sets(keys, weights)?, *aggregate)?;
        Ok(members.into_iter().map(|(name, score)| Entry::scored(name, score)).collect())
    }

    fn sets(&self, keys: &[&[u8]]) -> Result<Vec<Operand<'s>>, OpError> {
        keys.iter()
            .map(|key| Ok(Operand { set: self.collection(key, ValueType::Set)?, weight: 1.0 }))
            .collect()
    }

    fn scored_sets(&self, keys: &[&[u8]], weights: &[f64]) -> Result<Vec<Operand<'s>>, OpError> {
        let operand = |(at, key): (usize, &&[u8])| {
            let set = self
                .collection(key, ValueType::SortedSet)
                .or_else(|_| self.collection(key, ValueType::Set))?;
            Ok(Operand { set, weight: weights.get(at).copied().unwrap_or(1.0) })
        };
        keys.iter().enumerate().map(operand).collect()
    }
}

fn combine(
    operator: SetOperator,
    operands: Vec<Operand<'_>>,
    aggregate: Aggregate,
) -> Result<Members<'_>, OpError> {
    match operator {
        SetOperator::Intersection => intersection(operands, aggregate, usize::MAX),
        SetOperator::Union => union(operands, aggregate),
        SetOperator::Difference => difference(&operands),
    }
}

/// The number of elements that a name counts as. A request can repeat the key of a long one.
fn cost_of(name: &[u8]) -> usize {
    1 + name.len() / 256
}

fn check_cost(mut costs: impl Iterator<Item = usize>) -> Result<(), OpError> {
    costs.try_fold(0, |sum, cost| check_changed(sum + cost).map(|()| sum + cost)).map(drop)
}

/// Looks up the members of the smallest operand in the others, until `limit` are found.
fn intersection(
    mut operands: Vec<Operand<'_>>,
    aggregate: Aggregate,
    limit: usize,
) -> Result<Members<'_>, OpError> {
    operands.sort_by_key(|operand| operand.set.entries_count());
    let Some((first, others)) = operands.split_first() else { return Ok(Vec::new()) };
    let (mut members, mut lookups_count) = (Vec::new(), 0);
    for (name, score) in first.members() {
        if members.len() == limit {
            break;
        }
        lookups_count += usize::from(others.is_empty());
        let total = others.iter().try_fold(score, |total, other| {
            lookups_count += cost_of(name);
            check_changed(lookups_count).ok()?;
            Some(aggregate.apply(total, other.score_of(name)?))
        });
        check_changed(lookups_count)?;
        members.extend(total.map(|total| (name, total)));
    }
    Ok(members)
}

fn union(mut operands: Vec<Operand<'_>>, aggregate: Aggregate) -> Result<Members<'_>, OpError> {
    check_cost(
        operands.iter().flat_map(|operand| operand.members()).map(|(name, _)| cost_of(name)),
    )?;
    // As in Redis, the scores of smaller operands are added first. The order affects the rounding.
    if operands.iter().any(|operand| operand.set.kind == ValueKind::SortedSet) {
        operands.sort_by_key(|operand| operand.set.entries_count());
    }
    let mut members: Members<'_> = Vec::new();
    // The order of the result is that of the first occurrences, so it does not depend on this table.
    let mut positions = HashMap::new();
    for (name, score) in operands.into_iter().flat_map(Operand::members) {
        let position = *positions.entry(name).or_insert(members.len());
        match members.get_mut(position) {
            Some((_, total)) => *total = aggregate.apply(*total, score),
            None => members.push((name, score)),
        }
    }
    Ok(members)
}

fn difference<'s>(operands: &[Operand<'s>]) -> Result<Members<'s>, OpError> {
    let Some((first, others)) = operands.split_first() else { return Ok(Vec::new()) };
    let count = first.set.entries_count();
    // Operands that are smaller than the first one are read once; the others are searched.
    let (small, large): (Vec<Operand<'s>>, Vec<_>) =
        others.iter().partition(|it| it.set.entries_count() < count);
    let searches = first.members().map(|(name, _)| cost_of(name) * large.len().max(1));
    check_cost(
        searches.chain(small.iter().flat_map(|it| it.members()).map(|(name, _)| cost_of(name))),
    )?;
    let excluded: HashSet<_> = small.iter().flat_map(|it| it.members()).map(|it| it.0).collect();
    let is_kept =
        |name| !excluded.contains(name) && large.iter().all(|other| other.set.get(name).is_none());
    Ok(first.members().filter(|&(name, _)| is_kept(name)).collect())
}
