//! Staleness checker for near-cache reads: stale values are allowed up to a maximum age.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

use bytes::Bytes;

use crate::failure::Failure::Staleness;
use crate::history::{Action, Answer, Operation, Outcome, When};

/// A read that returned a value older than allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleRead {
    /// The read.
    pub read: Operation,
    /// Minimum age of the stale value in the time unit of the history: from the acknowledgement of a newer
    /// value to the start of the read.
    pub age: u64,
}

/// Returns the reads whose value had been overwritten more than `bound` before: all writes of that value had
/// completed before another write started, which was acknowledged more than `bound` before the read.
///
/// Checks only keys that are read (one or several at a time), set without a condition or TTL, and deleted.
/// Never reports a correct read; can miss stale reads if writes overlap.
#[must_use]
pub fn stale_reads(history: &[Operation], bound: u64) -> Vec<StaleRead> {
    let mut keys: BTreeMap<&Bytes, Writes> = BTreeMap::new();
    let mut excluded: BTreeSet<&Bytes> = BTreeSet::new();
    for operation in history {
        match &operation.action {
            Action::Get { .. } | Action::GetMany { .. } => {}
            Action::Set { key, value, when: When::Always, ttl: None } => {
                keys.entry(key).or_default().add(Some(value), operation);
            }
            Action::Delete { key } => keys.entry(key).or_default().add(None, operation),
            other => excluded.extend(other.keys()),
        }
    }
    keys.values_mut().for_each(Writes::sort);
    let reads = history
        .iter()
        .flat_map(|read| values_read(read).map(move |(key, value)| (key, value, read)));
    let checked = reads.filter(|(key, ..)| !excluded.contains(key));
    let found = checked.filter_map(|(key, value, read)| {
        let age = keys.get(key)?.age(value, read.invoked)?;
        (age > bound).then(|| StaleRead { read: read.clone(), age })
    });
    found.collect()
}

/// Asserts that no read is older than `bound`. Returns the number of values read.
///
/// # Panics
/// If there is such a read. The message contains the preceding writes.
#[track_caller]
pub fn assert_fresh(history: &[Operation], bound: Duration) -> usize {
    let flaws = stale_reads(
        history,
        u64::try_from(bound.as_nanos()).expect("the bound in nanoseconds fits into u64"),
    );
    let Some(first) = flaws.first() else { return history.iter().flat_map(values_read).count() };
    let keys = first.read.action.keys();
    let before = |it: &&Operation| !it.action.is_read() && it.invoked <= first.read.invoked;
    let writes = history.iter().filter(before).filter(|it| it.action.keys() == keys);
    let writes: Vec<_> = writes.collect();
    let last = &writes[writes.len().saturating_sub(8)..];
    panic!(
        "{Staleness} {} reads were too old; the first: {first:#?}\nafter {last:#?}",
        flaws.len()
    );
}

/// Returns the keys that an operation has read, with the returned values.
pub fn values_read(read: &Operation) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
    let (keys, values) = match (&read.action, &read.outcome) {
        (Action::Get { key }, Outcome::Done { answer: Answer::Value(value), .. }) => {
            (slice::from_ref(key), slice::from_ref(value))
        }
        (Action::GetMany { keys }, Outcome::Done { answer: Answer::Values(values), .. }) => {
            (&keys[..], &values[..])
        }
        _ => (&[][..], &[][..]),
    };
    keys.iter().zip(values.iter().map(Option::as_ref))
}

/// The writes of one key.
#[derive(Default)]
struct Writes<'h> {
    /// Completion time of the last possible write of each value; `None` if it may still be active.
    completed_at: BTreeMap<Option<&'h Bytes>, Option<u64>>,
    /// For each acknowledged write, the time of the acknowledgement, and the latest start of this and all
    /// earlier ones.
    acked: Vec<(u64, u64)>,
}

impl<'h> Writes<'h> {
    fn add(&mut self, value: Option<&'h Bytes>, write: &Operation) {
        let over = match write.outcome {
            Outcome::Done { at, .. } => {
                self.acked.push((at, write.invoked));
                Some(at)
            }
            Outcome::Refused { .. } => return,
            Outcome::Unknown => None,
        };
        let last = self.completed_at.entry(value).or_insert(over);
        *last = last.zip(over).map(|(one, other)| one.max(other));
    }

    fn sort(&mut self) {
        self.acked.sort_unstable();
        let mut latest = 0;
        for (_, begun) in &mut self.acked {
            latest = latest.max(*begun);
            *begun = latest;
        }
    }

    /// Returns the minimum time for which a value had been stale at `now`; `None` if it may have been
    /// current.
    fn age(&self, value: Option<&Bytes>, now: u64) -> Option<u64> {
        let newer = match self.completed_at.get(&value) {
            // A value without a write is the initial one.
            None => self.acked.first()?,
            Some(over) => {
                let over = (*over)?;
                self.acked.iter().find(|(_, begun)| *begun > over)?
            }
        };
        now.checked_sub(newer.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(action: Action, invoked: u64, answer: Answer, at: u64) -> Operation {
        let outcome = Outcome::Done { answer, at };
        Operation { client: 0, action, invoked, outcome }
    }

    fn set(value: &str, invoked: u64, at: u64) -> Operation {
        operation(Action::set("k", value.to_owned()), invoked, Answer::Done, at)
    }

    fn get(value: Option<&str>, invoked: u64) -> Operation {
        let answer = Answer::Value(value.map(|value| Bytes::from(value.to_owned())));
        operation(Action::get("k"), invoked, answer, invoked + 1)
    }

    #[track_caller]
    fn check(history: &[Operation], ages: &[u64]) {
        let found: Vec<_> = stale_reads(history, 100).into_iter().map(|it| it.age).collect();
        assert_eq!(found, ages);
    }

    #[test]
    fn a_read_may_be_stale_only_within_the_bound() {
        let writes = [set("one", 0, 10), set("two", 20, 30)];
        for (read, ages) in [
            (get(Some("one"), 130), &[][..]),
            (get(Some("one"), 131), &[101]),
            (get(Some("two"), 1000), &[]),
            (get(None, 110), &[]),
            (get(None, 111), &[101]),
        ] {
            check(&[&writes[..], &[read]].concat(), ages);
        }
    }

    #[test]
    fn each_key_of_a_multi_key_read_is_checked() {
        let keys = ["other", "k"].map(Bytes::from);
        let values = [None, Some("one")].map(|value| value.map(Bytes::from));
        let action = Action::GetMany { keys: keys.into() };
        let read = operation(action, 900, Answer::Values(values.into()), 901);
        check(&[set("one", 0, 10), set("two", 20, 30), read], &[870]);
    }

    #[test]
    fn concurrent_writes_and_writes_in_doubt_make_no_read_stale() {
        check(&[set("one", 0, 25), set("two", 20, 30), get(Some("one"), 900)], &[]);
        let mut lost = set("one", 0, 0);
        lost.outcome = Outcome::Unknown;
        check(&[lost, set("two", 20, 30), get(Some("one"), 900)], &[]);
        let again = [set("one", 0, 10), set("two", 20, 30), set("one", 40, 50)];
        check(&[&again[..], &[get(Some("one"), 900), get(Some("two"), 900)]].concat(), &[850]);
    }

    #[test]
    fn a_delete_counts_as_a_write() {
        let delete = |invoked, at| {
            operation(Action::Delete { key: "k".into() }, invoked, Answer::Bool(true), at)
        };
        let history = [set("one", 0, 10), delete(20, 30), get(Some("one"), 140), get(None, 900)];
        check(&history, &[110]);
        check(&[delete(0, 10), set("one", 20, 30), get(None, 140)], &[110]);
    }
}
