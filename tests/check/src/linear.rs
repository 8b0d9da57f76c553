//! Linearizability checker. A history is linearizable if its operations can be ordered so that each takes
//! effect at one time between its invocation and its answer, and every answer is correct (Herlihy and Wing,
//! "Linearizability", 1990).
//!
//! Keys that never occur in the same operation are checked separately, because linearizability is local: a
//! history is linearizable exactly if the part of each object is. A refused operation must have no effect, so
//! it is not part of the order. An operation in doubt may take effect at any time after its invocation, or
//! never.
//!
//! The verdict is exact, except that the search for an object stops at a limit ([`Rules::work_max`]). Values
//! do not have to be unique, but with unique values more errors are detected and the search is faster.

#[cfg(test)]
mod brute;
mod explain;
mod model;
mod object;
mod read_texts;
mod search;
#[cfg(all(test, feature = "long"))]
mod stateright;
mod supply;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::history::Operation;
use object::Object;
use search::{Search, SearchResult};

/// Maximum number of writes in doubt that a workload should leave on one collection. Each order of any of them
/// may give another list, so the work of the search grows with the factorial of their number.
pub const COLLECTION_WRITES_IN_DOUBT_MAX: usize = 4;

/// Tolerances and search limit.
#[derive(Clone, Debug)]
pub struct Rules {
    /// Maximum time by which a key may expire too early, in the time unit of the history. The earliest
    /// deadline is the invocation plus the TTL. Default 0.
    pub expiry_early: u64,
    /// Maximum time by which a key may expire too late. The latest deadline is the answer plus the TTL.
    /// `None` (the default) disables this check.
    pub expiry_late: Option<u64>,
    /// Maximum number of search steps for an object. The default takes a few seconds.
    pub work_max: u64,
}

impl Default for Rules {
    fn default() -> Self {
        Self { expiry_early: 0, expiry_late: None, work_max: 20_000_000 }
    }
}

/// Result of [`check`].
#[derive(Clone, Debug)]
pub enum Verdict {
    /// All objects are linearizable.
    Linearizable {
        /// Number of checked operations, including refused ones.
        operations: usize,
        /// Number of objects.
        objects: usize,
    },
    /// This object is not linearizable.
    Violation(Violation),
    /// No violation was found, but the search for this object reached its limit.
    TooHard {
        /// The object's keys.
        object: String,
        /// Number of operations on the object.
        operations: usize,
    },
}

/// A part of a history that is not linearizable.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The object's keys.
    pub object: String,
    /// Position in the history of the answer that causes the violation. Without this and all later answers
    /// the object's history is linearizable (or too complex to check).
    pub culprit: usize,
    /// Explanation for the user: the incorrect answer, and a timeline of the operations around it.
    pub explanation: String,
}

impl Verdict {
    /// Returns true if all objects are linearizable.
    #[must_use]
    pub const fn is_linearizable(&self) -> bool {
        match self {
            Self::Linearizable { .. } => true,
            Self::Violation(_) | Self::TooHard { .. } => false,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Linearizable { operations, objects } => {
                write!(f, "linearizable: {operations} operations on {objects} objects")
            }
            Self::Violation(violation) => f.write_str(&violation.explanation),
            Self::TooHard { object, operations } => {
                write!(f, "too hard: {operations} operations on {object}")
            }
        }
    }
}

/// Checks a history with the default [`Rules`].
#[must_use]
pub fn check(history: &[Operation]) -> Verdict {
    check_with_rules(&Rules::default(), history)
}

/// Checks a history. Reports the first object with a violation, in the order of the history.
#[must_use]
pub fn check_with_rules(rules: &Rules, history: &[Operation]) -> Verdict {
    let objects = object::split(history);
    let mut hard = None;
    for positions in &objects {
        match search_object(rules, history, positions, u64::MAX) {
            SearchResult::Order => {}
            SearchResult::NoOrder => {
                return Verdict::Violation(find_violation(rules, history, positions));
            }
            SearchResult::TooHard => {
                hard.get_or_insert(positions);
            }
        }
    }
    match hard {
        Some(positions) => Verdict::TooHard {
            object: object::name(history, positions),
            operations: positions.len(),
        },
        None => Verdict::Linearizable { operations: history.len(), objects: objects.len() },
    }
}

/// Checks the operations invoked by `now`. Operations answered later count as in doubt.
fn search_object(
    rules: &Rules,
    history: &[Operation],
    positions: &[usize],
    now: u64,
) -> SearchResult {
    let object = Object::new(rules, history, positions, now);
    Search::new(&object, rules.work_max).run()
}

/// Finds the earliest time at which the object is no longer linearizable. Uses a binary search: if a prefix
/// of the history is not linearizable, no longer prefix is.
fn find_violation(rules: &Rules, history: &[Operation], positions: &[usize]) -> Violation {
    let mut answered: Vec<(u64, usize)> = positions
        .iter()
        .filter(|&&position| {
            matches!(history[position].outcome, crate::history::Outcome::Done { .. })
        })
        .filter_map(|&position| Some((history[position].completed()?, position)))
        .collect();
    answered.sort_unstable();
    let first = answered
        .partition_point(|&(at, _)| {
            search_object(rules, history, positions, at) != SearchResult::NoOrder
        })
        .min(answered.len().saturating_sub(1));
    // If several operations were answered at this time, any of them may be reported. This takes the last one.
    let now = answered[first].0;
    let culprit =
        answered.iter().rev().find(|&&(at, _)| at == now).expect("`first` is one of these").1;
    Violation {
        object: object::name(history, positions),
        culprit,
        explanation: explain::explain(history, positions, culprit),
    }
}
