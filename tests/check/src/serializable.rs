//! Strict serializability checker for transactions that read lists and append to them. A history is strictly
//! serializable if each transaction takes effect as a whole, at one time between its invocation and its answer.
//!
//! Each token is appended once, so a read shows the order of all earlier appends to its key. This gives the
//! dependencies between transactions without a search, and the history is correct if they have no cycle
//! (Kingsbury and Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations", 2020).
//!
//! The verdict is exact, and takes O(n log n) time for n steps and tokens that were read. A lost append is
//! detected only by a later read, so a history should end with a read of every key.
//!
//! The commands of a pipeline are concurrent by their times. [`pipelines`] adds their order.

mod dependencies;
mod graph;
pub mod pipelines;
#[cfg(test)]
mod tests;

use std::fmt;

/// Maximum number of tokens of a list in an explanation. Lists usually differ at their end.
const TOKENS_SHOWN_MAX: usize = 6;

/// An element of a list.
pub type Token = u64;

/// The name of a list. All lists are empty at first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Number of the database.
    pub database: u8,
    /// Name in that database.
    pub name: String,
}

/// A part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Reads a whole list.
    Read(Key),
    /// Appends a token, which must be unique in the history.
    Append(Key, Token),
}

/// An atomic request of a client, with its outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Id of the client. Only for display.
    pub client: u32,
    /// Name of the commands that were used, such as `EVAL`. Only for display.
    pub label: &'static str,
    /// The steps, in the order of their execution.
    pub steps: Vec<Step>,
    /// Time directly before the request was sent.
    pub invoked: u64,
    /// The outcome.
    pub outcome: Completion,
}

/// Outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion {
    /// The transaction took effect exactly once between its invocation and `at`.
    Done {
        /// The result of each [`Step::Read`], in order.
        lists: Vec<Vec<Token>>,
        /// Time at which the answer had been read.
        at: u64,
    },
    /// The transaction never takes effect. Contains the reply, for display.
    Refused(String),
    /// In doubt: the transaction takes effect once, at any time after its invocation, or never.
    Unknown,
}

/// A kind of violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Anomaly {
    /// A list has a token that no transaction appended to this key of this database.
    GarbageRead,
    /// A list has a token of a refused transaction.
    AbortedRead,
    /// A list has a token twice.
    DuplicateAppend,
    /// Of two reads of a key, neither is a prefix of the other: appends were overwritten or reordered.
    IncompatibleOrder,
    /// The steps of one transaction did not take effect in their order.
    Internal,
    /// Transactions depend on each other: a stale read, a lost append, a partial transaction, write skew, or a
    /// reordered pipeline.
    Cycle,
}

/// Proof that a history is not strictly serializable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not strictly serializable: {explanation}")]
pub struct Counterexample {
    /// The kind of violation.
    pub anomaly: Anomaly,
    /// The reason, and the transactions involved. `T7` is the transaction at position 7 of the history.
    pub explanation: String,
}

/// Checks a history, which may be in any order.
///
/// # Errors
/// The history is not strictly serializable.
///
/// # Panics
/// If two steps append the same token.
pub fn check(history: &[Transaction]) -> Result<(), Counterexample> {
    check_with_order(history, &[])
}

/// As [`check`]. Each pair has the positions of two transactions that must take effect in this order.
fn check_with_order(history: &[Transaction], order: &[[usize; 2]]) -> Result<(), Counterexample> {
    let mut graph = dependencies::infer(history)?;
    for &[earlier, later] in order {
        graph.add_edge(earlier, later, graph::Dependency::Pipeline);
    }
    let Some(cycle) = graph.find_cycle() else { return Ok(()) };
    let mut reason = "each of these transactions must precede the next one".to_owned();
    for (at, (earlier, dependency)) in cycle.iter().enumerate() {
        let later = cycle[(at + 1) % cycle.len()].0;
        reason += &format!("\n  {}", dependency.describe(*earlier, later));
    }
    let involved: Vec<_> = cycle.iter().map(|&(position, _)| position).collect();
    Err(Counterexample::new(Anomaly::Cycle, reason, history, &involved))
}

impl Counterexample {
    fn new(anomaly: Anomaly, reason: String, history: &[Transaction], involved: &[usize]) -> Self {
        let mut explanation = reason;
        for &position in involved {
            explanation += &format!("\nT{position}: {}", history[position]);
        }
        Self { anomaly, explanation }
    }
}

impl Step {
    /// The key that is read or changed.
    #[must_use]
    pub const fn key(&self) -> &Key {
        match self {
            Self::Read(key) | Self::Append(key, _) => key,
        }
    }

    /// Returns true if the step changes nothing.
    #[must_use]
    pub const fn is_read(&self) -> bool {
        matches!(self, Self::Read(_))
    }
}

impl Transaction {
    /// Time of the answer, if the transaction is known to have taken effect.
    #[must_use]
    pub const fn done_at(&self) -> Option<u64> {
        match self.outcome {
            Completion::Done { at, .. } => Some(at),
            Completion::Refused(_) | Completion::Unknown => None,
        }
    }

    /// Returns each step with the list that it read, if there is one.
    fn results(&self) -> impl Iterator<Item = (&Step, Option<&[Token]>)> {
        let lists = match &self.outcome {
            Completion::Done { lists, .. } => lists.as_slice(),
            Completion::Refused(_) | Completion::Unknown => &[],
        };
        let mut lists = lists.iter().map(Vec::as_slice);
        self.steps.iter().map(move |step| (step, if step.is_read() { lists.next() } else { None }))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "db{}/{}", self.database, self.name)
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of client {} at {}, ", self.label, self.client, self.invoked)?;
        match &self.outcome {
            Completion::Done { at, .. } => write!(f, "done at {at}")?,
            Completion::Refused(reply) => write!(f, "refused ({reply})")?,
            Completion::Unknown => f.write_str("in doubt")?,
        }
        self.results().try_for_each(|result| match result {
            (Step::Append(key, token), _) => write!(f, "; append {token} to {key}"),
            (Step::Read(key), None) => write!(f, "; read {key}"),
            (Step::Read(key), Some(list)) => match list.len().saturating_sub(TOKENS_SHOWN_MAX) {
                0 => write!(f, "; read {key} = {list:?}"),
                hidden => write!(f, "; read {key} = {hidden} tokens + {:?}", &list[hidden..]),
            },
        })
    }
}
