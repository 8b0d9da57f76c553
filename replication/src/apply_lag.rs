//! Detects a follower that applies entries much later than its leader. Pure.
//!
//! Long entries are acknowledged before they are applied. Such a follower would count as caught up, could be elected, and
//! would keep a log of any size. So it accepts no entries until it has applied the overdue ones, and lags like any other.

use std::time::Duration;

use tokio::time::Instant;

/// More than equal machines differ in the longest command.
pub(crate) const LAG_MAX: Duration = Duration::from_mins(1);

/// An entry that the leader of a term had applied at some time, and this follower had not.
#[derive(Clone, Copy, Debug)]
struct Sample {
    term: u64,
    index: u64,
    at: Instant,
}

/// The lag behind the current leader. It starts again in each term, because a new leader may need this follower.
#[derive(Debug, Default)]
pub(crate) struct ApplyLag(Option<Sample>);

impl ApplyLag {
    /// Records that the leader has sent entries after the committed one at `index`, and so has applied that.
    pub(crate) fn observe(&mut self, term: u64, index: u64, applied_index: u64, at: Instant) {
        self.0 = self.unapplied(term, applied_index).or(Some(Sample { term, index, at }));
    }

    pub(crate) fn is_excessive(&self, term: u64, applied_index: u64, now: Instant) -> bool {
        self.unapplied(term, applied_index).is_some_and(|it| now > it.at + LAG_MAX)
    }

    fn unapplied(&self, term: u64, applied_index: u64) -> Option<Sample> {
        self.0.filter(|it| it.term == term && it.index > applied_index)
    }
}
