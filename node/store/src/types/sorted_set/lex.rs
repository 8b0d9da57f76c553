//! Ranges of a sorted set by the names of its members.
//!
//! If the scores differ, the names may have any order. A small set then has the results of Redis, which searches it
//! from one end; those for a large one depend on the random shape of its skip list. Unlike in Redis, a range always
//! ends before the first member outside of its bounds.

use std::ops::Range;

use super::op::{Bounds, LexBound, SortedSetWrite};
use crate::collection::map::{Entry, Ranking};
use crate::collection::replies::at_end;
use crate::{CollectionWrite, Derivation, End, MultiKeyWrite, Write};

impl Bounds<'_> {
    /// The same bounds, with [`Self::CheckedLex`] for [`Self::Lex`].
    pub(super) const fn checked(self) -> Self {
        match self {
            Self::Lex { min, max } => Self::CheckedLex { min, max },
            _ => self,
        }
    }
}

impl Write<'_> {
    /// The same write with [`Bounds::CheckedLex`], if it has [`Bounds::Lex`].
    #[must_use]
    #[inline]
    pub fn with_checked_bounds(&self) -> Option<Self> {
        match *self {
            Self::Collection {
                key,
                op:
                    CollectionWrite::SortedSet {
                        op: SortedSetWrite::RemoveRange { bounds: bounds @ Bounds::Lex { .. } },
                    },
            } => {
                let op = SortedSetWrite::RemoveRange { bounds: bounds.checked() };
                Some(Self::Collection { key, op: CollectionWrite::SortedSet { op } })
            }
            Self::MultiKey(MultiKeyWrite::Store { to, ref source })
                if let Derivation::Range { key, mut selection } = **source
                    && let Bounds::Lex { .. } = selection.bounds =>
            {
                selection.bounds = selection.bounds.checked();
                let source = Box::new(Derivation::Range { key, selection });
                Some(Self::MultiKey(MultiKeyWrite::Store { to, source }))
            }
            _ => None,
        }
    }
}

impl LexBound<'_> {
    /// Returns true if a name is on the inner side of this bound, which is at the end `side` of a range.
    fn admits(self, name: &[u8], side: End) -> bool {
        match (self, side) {
            (Self::Lowest, _) => side == End::Front,
            (Self::Highest, _) => side == End::Back,
            (Self::Included { member }, End::Front) => name >= member,
            (Self::Excluded { member }, End::Front) => name > member,
            (Self::Included { member }, End::Back) => name <= member,
            (Self::Excluded { member }, End::Back) => name < member,
        }
    }
}

fn is_between(member: &Entry<'_>, min: LexBound<'_>, max: LexBound<'_>) -> bool {
    min.admits(member.name, End::Front) && max.admits(member.name, End::Back)
}

impl Ranking<'_> {
    /// The position at which a range with this bound starts (`End::Front`) or ends. A binary search by position, so
    /// that scores do not matter if names are in order.
    pub(super) fn lex_limit(self, bound: LexBound<'_>, side: End) -> usize {
        let (mut low, mut high) = match bound {
            LexBound::Lowest => return 0,
            LexBound::Highest => return self.count(),
            LexBound::Included { .. } | LexBound::Excluded { .. } => (0, self.count()),
        };
        let is_before = |entry: Entry<'_>| bound.admits(entry.name, side) == (side == End::Back);
        while low < high {
            let middle = low.midpoint(high);
            if self.get(middle).is_some_and(is_before) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The positions of a range that is read from one end, before [`Self::within`] has checked them.
    pub(super) fn lex_range(
        self,
        min: LexBound<'_>,
        max: LexBound<'_>,
        from: End,
    ) -> (usize, usize) {
        if !self.is_packed() {
            return (self.lex_limit(min, End::Front), self.lex_limit(max, End::Back));
        }
        let all = 0..self.count();
        let admits_at = |end, bound: LexBound<'_>| {
            let outermost = self.iter(at_end(all.clone(), end, 1), end).next();
            outermost.is_some_and(|it| bound.admits(it.name, end.opposite()))
        };
        if !(admits_at(End::Back, min) && admits_at(End::Front, max)) {
            return (0, 0);
        }
        let near = if from == End::Front { min } else { max };
        let skipped = self.iter(all.clone(), from).take_while(|it| !near.admits(it.name, from));
        let rest = at_end(all, from.opposite(), (self.count() - skipped.count()) as u64);
        // If the first member is beyond the other bound, Redis returns nothing, even with an offset.
        let first = at_end(rest.clone(), from, 1);
        let is_found = !self.within(Bounds::CheckedLex { min, max }, first, from).is_empty();
        if is_found { (rest.start, rest.end) } else { (0, 0) }
    }

    /// Returns true if all members have the same score, so that no range [needs a scan](Self::needs_scan).
    pub(crate) fn has_one_rank(self) -> bool {
        let rank_at =
            |end| self.iter(at_end(0..self.count(), end, 1), end).next().map(|it| it.rank);
        rank_at(End::Front) == rank_at(End::Back)
    }

    /// Returns true if [`Self::within`] has to compare the members of this range one by one.
    pub(super) fn needs_scan(self, bounds: Bounds<'_>, range: &Range<usize>) -> bool {
        let Bounds::CheckedLex { min, max } = bounds else { return false };
        let [first, last] = [End::Front, End::Back].map(|end| {
            self.iter(at_end(range.clone(), end, 1), end)
                .next()
                .filter(|it| is_between(it, min, max))
        });
        // Members with one score are in order.
        let is_ordered = first.zip(last).is_some_and(|(first, last)| first.rank == last.rank);
        !is_ordered && (min, max) != (LexBound::Lowest, LexBound::Highest)
    }

    /// The positions from one end of a range up to the first member outside of [`Bounds::CheckedLex`].
    pub(crate) fn within(self, bounds: Bounds<'_>, range: Range<usize>, from: End) -> Range<usize> {
        let Bounds::CheckedLex { min, max } = bounds else { return range };
        if !self.needs_scan(bounds, &range) {
            return range;
        }
        let count =
            self.iter(range.clone(), from).take_while(|it| is_between(it, min, max)).count();
        at_end(range, from, count as u64)
    }
}
