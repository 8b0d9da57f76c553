//! Statistics of a history that do not need a linearization: counts and lost writes.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Action, Answer, Operation, Outcome, When};

/// Number of operations for each outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Answered.
    pub done: usize,
    /// Answered as not done.
    pub refused: usize,
    /// In doubt.
    pub unknown: usize,
}

/// An acknowledged write that was lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostWrite {
    /// The key.
    pub key: Bytes,
    /// The acknowledged value.
    pub written: Bytes,
    /// The value that was read later.
    pub read: Option<Bytes>,
}

/// Result for keys that were written once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostWrites {
    /// Number of acknowledged writes that were read later.
    pub checked: usize,
    /// Number of acknowledged writes that were never read: it is not known whether they were lost.
    pub unread: usize,
    /// Writes that the last read did not return, ordered by key.
    pub lost: Vec<LostWrite>,
}

/// Counts the operations for each outcome.
#[must_use]
pub fn summarize(history: &[Operation]) -> Summary {
    let mut summary = Summary::default();
    for operation in history {
        match operation.outcome {
            Outcome::Done { .. } => summary.done += 1,
            Outcome::Refused { .. } => summary.refused += 1,
            Outcome::Unknown => summary.unknown += 1,
        }
    }
    summary
}

/// Returns the lost writes. Compares the acknowledged value with the answer to the last invoked read, for
/// every key that at most one operation can have written. Excludes keys with a deadline.
#[must_use]
pub fn lost_writes(history: &[Operation]) -> LostWrites {
    let mut keys: BTreeMap<&Bytes, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        for key in operation.action.keys() {
            keys.entry(key).or_default().push(operation);
        }
    }
    let mut report = LostWrites::default();
    for (key, operations) in keys {
        let Some((written, acknowledged)) = only_write(&operations) else { continue };
        let reads = operations.iter().filter_map(|operation| {
            let Outcome::Done { answer: Answer::Value(read), .. } = &operation.outcome else {
                return None;
            };
            let counts = operation.action.is_read() && operation.invoked > acknowledged;
            counts.then_some((operation.invoked, read))
        });
        match reads.max_by_key(|&(invoked, _)| invoked) {
            None => report.unread += 1,
            Some((_, read)) => {
                report.checked += 1;
                if read.as_ref() != Some(written) {
                    let (key, written) = (key.clone(), written.clone());
                    report.lost.push(LostWrite { key, written, read: read.clone() });
                }
            }
        }
    }
    report
}

/// Returns the value of the only write, and the time of its acknowledgement.
fn only_write<'a>(operations: &[&'a Operation]) -> Option<(&'a Bytes, u64)> {
    let mut writes = operations.iter().filter(|operation| {
        !operation.action.is_read() && !matches!(operation.outcome, Outcome::Refused { .. })
    });
    let (write, None) = (writes.next()?, writes.next()) else { return None };
    match (&write.action, &write.outcome) {
        (
            Action::Set { value, when: When::Always, ttl: None, .. },
            Outcome::Done { answer: Answer::Done, at },
        ) => Some((value, *at)),
        (_, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(invoked: u64, at: u64, action: Action, answer: Answer) -> Operation {
        Operation { client: 0, action, invoked, outcome: Outcome::Done { answer, at } }
    }

    fn set(invoked: u64, key: &'static str) -> Operation {
        done(invoked, invoked + 5, Action::set(key, "v"), Answer::Done)
    }

    fn failed(invoked: u64, key: &'static str, outcome: Outcome) -> Operation {
        Operation { client: 0, action: Action::set(key, "w"), invoked, outcome }
    }

    #[test]
    fn each_outcome_is_counted() {
        let refused = failed(20, "a", Outcome::Refused { at: 21 });
        let history = [set(0, "a"), refused, failed(30, "a", Outcome::Unknown), set(90, "a")];
        assert_eq!(summarize(&history), Summary { done: 2, refused: 1, unknown: 1 });
    }

    #[test]
    fn an_acknowledged_write_that_is_not_read_back_is_lost() {
        let read = |key, answer| done(50, 51, Action::get(key), answer);
        let history = [
            set(0, "kept"),
            set(0, "lost"),
            set(0, "unread"),
            set(0, "twice"),
            failed(9, "twice", Outcome::Unknown),
            read("kept", Answer::value("v")),
            read("lost", Answer::nil()),
            read("twice", Answer::value("w")),
        ];
        let report = lost_writes(&history);
        assert_eq!((report.checked, report.unread), (2, 1));
        let lost = LostWrite { key: "lost".into(), written: "v".into(), read: None };
        assert_eq!(report.lost, [lost]);
    }
}
