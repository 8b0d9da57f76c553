//! Checks a history of transactions in which crashes may undo recent ones. Pure.
//!
//! The final reads show which transactions were undone. All lists of a database are in one partition, so these must be
//! its last ones before a crash. The history must be strictly serializable without them, and up to each crash with them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use scatterhoard_check::serializable::pipelines::{Command, Part, PipelineHistory};
use scatterhoard_check::serializable::{Completion, Key, Step, Token, Transaction};

use crate::persistence::Crash;

/// Result of [`check`].
pub(super) struct Checked {
    pub(super) violation: Option<String>,
    /// Number of acknowledged writes that crashes have undone, and were allowed to.
    pub(super) undone_count: u64,
}

/// Checks pipelines, with times in microseconds.
pub(super) fn check(pipelines: &[Vec<Transaction>], crashes: &[Crash]) -> Checked {
    let history: Vec<_> = pipelines.iter().flatten().collect();
    let undone = undone_positions(&history, crashes);
    let refusal = || Completion::Refused("undone by a crash".to_owned());
    let mut violation = find_violation(pipelines, |at| undone.contains(&at).then(refusal));
    let mut previous = 0;
    for crashed in crashes.iter().map(|it| microseconds(it.at)) {
        if violation.is_none()
            && undone.iter().any(|&at| (previous..=crashed).contains(&history[at].invoked))
        {
            violation = find_violation(pipelines, |at| {
                let may_be_undone = undone.contains(&at) && history[at].invoked < previous;
                (may_be_undone || history[at].done_at() > Some(crashed))
                    .then_some(Completion::Unknown)
            });
        }
        previous = crashed + 1;
    }
    let undone_count = undone.iter().filter(|&&at| is_write(history[at])).count() as u64;
    Checked { violation, undone_count }
}

/// Checks the history with other outcomes at some positions.
fn find_violation(
    pipelines: &[Vec<Transaction>],
    outcome_at: impl Fn(usize) -> Option<Completion>,
) -> Option<String> {
    let mut history = PipelineHistory::default();
    for pipeline in pipelines {
        let positions = history.transactions().len()..;
        history.record(positions.zip(pipeline.iter().cloned()).map(|(at, mut transaction)| {
            transaction.outcome = outcome_at(at).unwrap_or(transaction.outcome);
            Command { is_fence: false, parts: vec![Part { partition: 0, transaction }] }
        }));
    }
    history.check().err().map(|it| it.to_string())
}

/// Returns the answered transactions that wrote or read a lost token, if a crash explains that.
fn undone_positions(history: &[&Transaction], crashes: &[Crash]) -> BTreeSet<usize> {
    // The final reads are recorded last.
    let mut last_reads = BTreeMap::new();
    last_reads.extend(history.iter().flat_map(|it| reads(it)));
    let kept: BTreeSet<Token> = last_reads.into_values().flatten().copied().collect();
    let is_kept = |transaction: &Transaction| {
        let is_lost = |step: &Step| matches!(step, Step::Append(_, token) if !kept.contains(token));
        !transaction.steps.iter().any(is_lost)
            && reads(transaction).flat_map(|(_, list)| list).all(|token| kept.contains(token))
    };
    let done = (0..history.len()).filter(|&at| history[at].done_at().is_some());
    let (survivors, lost): (Vec<_>, Vec<_>) = done.partition(|&at| is_kept(history[at]));
    let mut undone = BTreeSet::new();
    for crash in crashes {
        let crashed = microseconds(crash.at);
        // A write that survives makes all earlier ones of its database survive.
        let mut kept_until = [microseconds(crash.durable_until); super::DATABASES_COUNT as usize];
        for survivor in survivors.iter().map(|&at| history[at]) {
            if is_write(survivor) && survivor.done_at() <= Some(crashed) {
                let until = &mut kept_until[database(survivor)];
                *until = survivor.invoked.max(*until);
            }
        }
        undone.extend(lost.iter().copied().filter(|&at| {
            let it = history[at];
            it.invoked <= crashed && it.done_at() >= Some(kept_until[database(it)])
        }));
    }
    undone
}

fn reads(transaction: &Transaction) -> impl Iterator<Item = (&Key, &Vec<Token>)> {
    let lists = match &transaction.outcome {
        Completion::Done { lists, .. } => lists.as_slice(),
        Completion::Refused(_) | Completion::Unknown => &[],
    };
    transaction.steps.iter().filter(|step| step.is_read()).map(Step::key).zip(lists)
}

fn is_write(transaction: &Transaction) -> bool {
    !transaction.steps.iter().all(Step::is_read)
}

fn database(transaction: &Transaction) -> usize {
    transaction.steps[0].key().database.into()
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).expect("the elapsed time fits into u64")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses steps such as `x+1&y=23`, with one digit for each token. Only `z` is in database 1.
    fn transaction(at: u64, text: &str) -> Transaction {
        let (mut steps, mut lists) = (Vec::new(), Vec::new());
        for step in text.split('&') {
            let key = Key { database: step.starts_with('z').into(), name: step[..1].to_owned() };
            let tokens = Vec::from_iter(step.bytes().skip(2).map(|it| Token::from(it - b'0')));
            if step.contains('+') {
                steps.push(Step::Append(key, tokens[0]));
            } else {
                steps.push(Step::Read(key));
                lists.push(tokens);
            }
        }
        let outcome = Completion::Done { lists, at: 10 * at + 1 };
        Transaction { client: 0, label: "MULTI", steps, invoked: 10 * at, outcome }
    }

    /// Checks consecutive transactions. Each crash has the positions of the first and last one that it may undo.
    fn undone_count(text: &str, crashes: &[[u64; 2]]) -> Option<u64> {
        let history = (0..).zip(text.split(' ')).map(|(at, text)| vec![transaction(at, text)]);
        let crashes = Vec::from_iter(crashes.iter().map(|[first, last]| Crash {
            durable_until: Duration::from_micros(10 * first),
            at: Duration::from_micros(10 * last + 5),
        }));
        let checked = check(&Vec::from_iter(history), &crashes);
        checked.violation.is_none().then_some(checked.undone_count)
    }

    #[test]
    fn each_database_returns_to_one_recent_point() {
        for (history, expected) in [
            ("x+1 x+2 y+3 x=12&y=3", Some(0)),
            ("x+1 x+2 y+3 x+4 x=14&y=", Some(2)),
            ("x+1 x+2 z+3 x=1 z=3", Some(1)),
            ("x+1 x+2 y+3 x=1&y=3", None),
            ("x+1 x+2 y+3 x=&y=", None),
            ("x+1 x+2 x+3 x+4 x=1", None),
            ("x+1 x+2 x+3 x=123 x=1", None),
            ("x+1 x+2 x+3&y+4 x=123&y=", None),
        ] {
            assert_eq!(undone_count(history, &[[1, 2]]), expected, "{history}");
        }
        assert_eq!(undone_count("x+1 x=", &[]), None);
    }

    #[test]
    fn undone_transactions_must_have_been_serializable() {
        let crashes = [[1, 2], [1, 4]];
        assert_eq!(undone_count("x+1 x+2 x+3 x+4 x=124 x=1", &crashes), Some(3));
        assert_eq!(undone_count("x+1 x+2 x+3 x+4 x=12 x=1", &crashes), None);
        assert_eq!(undone_count("x+1 x+2 x=1 x=1", &crashes), None);
    }
}
