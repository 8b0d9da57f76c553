//! Sorted sets: entries whose rank is their score.
//!
//! A stored score of -0 is 0, also in the results of `ZUNION` and similar commands. Redis keeps the sign in these
//! results, and in large sorted sets.

mod lex;
pub(crate) mod op;

use std::ops::Range;

use self::op::{
    Bounds, Comparison, ScoreBound, ScoreCondition, Selection, SortedSetRead, SortedSetWrite,
};
use crate::collection::Collection;
use crate::collection::editor::Editor;
use crate::collection::map::{Entry, Ranking};
use crate::collection::op::End;
use crate::collection::replies::{at_end, bulk, index_range, integer, owned};
use crate::collection::select::{Random, Visible};
use crate::table::reader::Reader;
use crate::table::writer::Outcome;
use crate::types::geo;
use crate::{ListShape, OpError, Reply};

const SIGN_BIT: u64 = 1 << 63;

/// A number with the order of the scores. Both zeros have the same rank.
fn rank_of(score: f64) -> u64 {
    let bits = score.to_bits();
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { bits.wrapping_neg() }
}

impl<'a> Entry<'a> {
    pub(crate) fn scored(name: &'a [u8], score: f64) -> Self {
        Self { rank: Some(rank_of(score)), ..Self::named(name) }
    }

    /// The score of a member. It is 1 in a set.
    pub(crate) fn score(&self) -> f64 {
        self.rank.map_or(1.0, |rank| {
            f64::from_bits(if rank & SIGN_BIT == 0 { rank.wrapping_neg() } else { rank ^ SIGN_BIT })
        })
    }
}

impl<'s> Ranking<'s> {
    /// The members of a selection, in its order.
    pub(crate) fn select(
        self,
        selection: Selection<'_>,
    ) -> impl ExactSizeIterator<Item = Entry<'s>> {
        let Selection { bounds, from, .. } = selection;
        self.iter(self.within(bounds, self.search_selection(selection), from), from)
    }

    /// The positions of a selection, before [`Self::within`] has checked them.
    pub(crate) fn search_selection(self, selection: Selection<'_>) -> Range<usize> {
        let Selection { bounds, from, offset, limit } = selection;
        let all = self.search(bounds, from);
        let rest_count =
            (all.len() as u64).saturating_sub(u64::try_from(offset).unwrap_or(u64::MAX));
        let rest = at_end(all, from.opposite(), rest_count);
        at_end(rest, from, u64::try_from(limit).unwrap_or(u64::MAX))
    }

    /// The positions within bounds. Indexes count from the end `from`.
    pub(super) fn range_of(self, bounds: Bounds<'_>, from: End) -> Range<usize> {
        self.within(bounds, self.search(bounds, from), from)
    }

    /// As [`Self::range_of`], without [`Self::within`].
    pub(crate) fn search(self, bounds: Bounds<'_>, from: End) -> Range<usize> {
        let (start, end) = match bounds {
            Bounds::Rank { first, last } => {
                let range = index_range(self.count(), first, last);
                match from {
                    End::Front => (range.start, range.end),
                    End::Back => (self.count() - range.end, self.count() - range.start),
                }
            }
            Bounds::Score { min, max } => {
                (self.score_limit(min, End::Front), self.score_limit(max, End::Back))
            }
            Bounds::Lex { min, max } => {
                (self.lex_limit(min, End::Front), self.lex_limit(max, End::Back))
            }
            Bounds::CheckedLex { min, max } => self.lex_range(min, max, from),
        };
        start..end.max(start)
    }

    /// The position at which a range with this bound starts (`End::Front`) or ends.
    fn score_limit(self, bound: ScoreBound, side: End) -> usize {
        let (score, is_equal_before) = match bound {
            ScoreBound::Included { score } => (score, side == End::Back),
            ScoreBound::Excluded { score } => (score, side == End::Front),
        };
        self.count_before(rank_of(score) + u64::from(is_equal_before), b"")
    }
}

fn score_reply(member: Entry<'_>) -> Reply<'_> {
    Reply::Double(member.score())
}

/// The names of members, each with its score if that is requested.
pub(crate) fn members_reply<'s>(
    members: impl Iterator<Item = Entry<'s>>,
    with_scores: bool,
) -> Result<Reply<'s>, OpError> {
    match with_scores {
        true => ListShape::Pairs.limited(members.flat_map(|it| [bulk(it.name), score_reply(it)])),
        false => ListShape::Tuple.limited(members.map(|member| bulk(member.name))),
    }
}

impl<'s> Reader<'s> {
    pub(crate) fn read_sorted_set(
        &self,
        set: Collection<'s>,
        op: &SortedSetRead<'_>,
    ) -> Result<Reply<'s>, OpError> {
        let (count, ranking) = (set.entries_count(), set.ranking());
        let visible = Visible { collection: set, count, is_live: &|_| true, value_of: score_reply };
        let score = |member: &&[u8]| set.get(member).map_or(Reply::Nil, score_reply);
        Ok(match *op {
            SortedSetRead::Count => integer(count),
            SortedSetRead::Score { member } => score(&member),
            SortedSetRead::Scores { ref members } => {
                Reply::Tuple(members.iter().map(score).collect())
            }
            SortedSetRead::Rank { member, from, with_score } => {
                let Some(entry) = set.get(member) else {
                    return Ok(if with_score { Reply::NilArray } else { Reply::Nil });
                };
                let index = ranking.count_before(entry.rank.unwrap_or(0), member);
                let index = integer(if from == End::Front {
                    index
                } else {
                    count.saturating_sub(index + 1)
                });
                if with_score { Reply::Tuple(vec![index, score_reply(entry)]) } else { index }
            }
            SortedSetRead::CountRange { bounds } => {
                let bounds = bounds.checked();
                let range = ranking.search(bounds, End::Front);
                if ranking.needs_scan(bounds, &range) {
                    self.limits.check_read(range.len())?;
                }
                integer(ranking.within(bounds, range, End::Front).len())
            }
            SortedSetRead::Range { selection, with_scores } => {
                let (bounds, from) = (selection.bounds.checked(), selection.from);
                let range = ranking.search_selection(Selection { bounds, ..selection });
                self.limits.check_read(range.len())?;
                members_reply(ranking.iter(ranking.within(bounds, range, from), from), with_scores)?
            }
            SortedSetRead::Random(sample) => {
                visible.sample(sample, Random::new(self.random_seed()), self.limits)?
            }
            SortedSetRead::Scan(scan) => visible.scan(scan, self.limits)?,
            SortedSetRead::Geo(ref op) => geo::read(set, op, self.limits)?,
        })
    }
}

/// The effect of `ZADD` on one member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Update {
    Rejected,
    Unchanged,
    Changed,
    Added,
}

pub(crate) fn write(editor: &mut Editor<'_>, op: &SortedSetWrite<'_>) -> Outcome {
    match *op {
        SortedSetWrite::Add { ref members, when, counts_changed } => {
            let updates =
                members.iter().map(|&(score, member)| update(editor, member, score, when));
            let count = updates
                .filter(|&it| it == Update::Added || counts_changed && it == Update::Changed)
                .count();
            editor.notify("zadd");
            Ok(integer(count))
        }
        SortedSetWrite::Increment { member, delta, when } => {
            let before = editor.collection().get(member).filter(|_| when.presence.allows(true));
            let score = before.map_or(delta, |entry| entry.score() + delta);
            if score.is_nan() {
                return Err(OpError::ScoreNotANumber);
            }
            let update = update(editor, member, score, when);
            editor.notify("zincr");
            Ok(if update == Update::Rejected { Reply::Nil } else { Reply::Double(score) })
        }
        SortedSetWrite::Remove { ref members } => {
            let removed_count = editor.remove_named(members);
            editor.notify("zrem");
            Ok(integer(removed_count))
        }
        SortedSetWrite::RemoveRange { bounds } => {
            let ranking = editor.collection().ranking();
            let range = ranking.range_of(bounds, End::Front);
            if range.len() < ranking.count() {
                editor.limits.check_changed(range.len())?;
            }
            editor.remove_ranked(range.clone());
            editor.notify(match bounds {
                Bounds::Rank { .. } => "zremrangebyrank",
                Bounds::Score { .. } => "zremrangebyscore",
                Bounds::Lex { .. } | Bounds::CheckedLex { .. } => "zremrangebylex",
            });
            Ok(integer(range.len()))
        }
        SortedSetWrite::Pop { end, count } => pop(editor, end, count.unwrap_or(1), |members| {
            count.map_or(ListShape::Tuple, |_| ListShape::Pairs).of(members.flatten())
        }),
    }
}

fn update(editor: &mut Editor<'_>, member: &[u8], score: f64, when: ScoreCondition) -> Update {
    let found = editor.collection().find(member);
    let update = match (found.entry.map(|entry| entry.score()), when.comparison) {
        (before, _) if !when.presence.allows(before.is_some()) => Update::Rejected,
        (None, _) => Update::Added,
        (Some(before), Comparison::Greater) if score <= before => Update::Rejected,
        (Some(before), Comparison::Less) if score >= before => Update::Rejected,
        (Some(before), _) if score == before => Update::Unchanged,
        (Some(_), _) => Update::Changed,
    };
    if matches!(update, Update::Added | Update::Changed) {
        editor.put(found.place(), Entry::scored(member, score));
    }
    update
}

/// `to_reply` gets each member with its score.
pub(crate) fn pop(
    editor: &mut Editor<'_>,
    end: End,
    count: u64,
    to_reply: impl FnOnce(&mut dyn Iterator<Item = [Reply<'static>; 2]>) -> Reply<'static>,
) -> Outcome {
    let ranking = editor.collection().ranking();
    let range = at_end(0..ranking.count(), end, count);
    editor.limits.check_changed(range.len())?;
    let members = || ranking.iter(range.clone(), end);
    editor.check_returned(members().map(|member| member.name))?;
    let reply = to_reply(&mut members().map(|it| [owned(it.name), Reply::Double(it.score())]));
    editor.remove_ranked(range);
    editor.notify(if end == End::Front { "zpopmin" } else { "zpopmax" });
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_have_the_order_of_their_scores() {
        let scores = [
            f64::NEG_INFINITY,
            f64::MIN,
            -1.5,
            -5e-324,
            0.0,
            5e-324,
            1.0,
            1e18,
            f64::MAX,
            f64::INFINITY,
        ];
        assert!(scores.map(rank_of).is_sorted_by(|one, next| one < next));
        assert_eq!(scores.map(|score| Entry::scored(b"", score).score()), scores);
        assert_eq!(rank_of(-0.0), rank_of(0.0));
    }
}
