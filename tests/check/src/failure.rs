//! Codes for the kinds of failed checks. `scripts/mutants` reads the first code in the output of a run, so the rest of a
//! message may be reworded.

use std::fmt;

/// The kind of a failed check. It is displayed as `[failure: History]`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// An invariant of the cluster is violated.
    Invariant,
    /// Replicas have different data.
    Divergence,
    /// The replies fit no order of the operations.
    History,
    /// A transaction has a wrong reply.
    WrongReply,
    /// A cached read is older than its bound.
    Staleness,
    /// A database has missing, repeated or reordered operations.
    WriteBehind,
    /// An outage has lost more than the mode of persistence permits.
    Durability,
    /// The cluster makes no progress.
    Liveness,
    /// No verdict: the history is too hard to check, or a planned event has not occurred.
    Inconclusive,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[failure: {self:?}]")
    }
}
