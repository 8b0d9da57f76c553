//! Explanation of a violation: the incorrect answer, the writers of its value, and a timeline of the
//! operations around it.

use std::fmt::Write as _;

use bytes::Bytes;

use super::object;
use crate::history::{Action, Answer, CollectionCommand, Operation, Outcome, When};

/// Maximum number of operations in a timeline. Fits on one screen.
const LINES_MAX: usize = 24;
/// Width of the timeline in characters.
const COLUMNS: usize = 48;

/// Explains why the answer at position `culprit` of the history is incorrect.
pub(super) fn explain(history: &[Operation], positions: &[usize], culprit: usize) -> String {
    let bad = &history[culprit];
    let mut text = format!(
        "not linearizable: {}\noperation {culprit} fits no order of the earlier operations: {}\n",
        object::name(history, positions),
        describe(bad)
    );
    for value in values_read(bad) {
        let _ = writeln!(text, "{}", describe_writers(history, positions, &value));
    }
    text.push('\n');
    text.push_str(&timeline(history, positions, culprit));
    text
}

/// Describes the writers of a value.
fn describe_writers(history: &[Operation], positions: &[usize], value: &Bytes) -> String {
    let shown = shorten(value);
    let writers: Vec<usize> = positions
        .iter()
        .copied()
        .filter(|&position| values_written(&history[position].action).contains(&value))
        .collect();
    let lines: Vec<String> = writers
        .iter()
        .take(3)
        .map(|&position| {
            let what = match history[position].outcome {
                Outcome::Done { .. } => "was set by",
                Outcome::Refused { .. } => "was set by a REFUSED operation,",
                Outcome::Unknown => "was set by an operation in doubt,",
            };
            format!("{shown} {what} operation {position}: {}", describe(&history[position]))
        })
        .collect();
    if lines.is_empty() {
        format!("{shown} was set by no operation in this form")
    } else {
        lines.join("\n")
    }
}

/// Timeline of the operations that overlap the incorrect one, the last ones answered before it, and the
/// writers of its value.
fn timeline(history: &[Operation], positions: &[usize], culprit: usize) -> String {
    let bad = &history[culprit];
    let end = bad.completed().unwrap_or(bad.invoked);
    let values = values_read(bad);
    let mut ranked: Vec<(bool, u64, usize)> = positions
        .iter()
        .copied()
        .filter(|&position| history[position].invoked <= end && position != culprit)
        .map(|position| {
            let operation = &history[position];
            let wrote =
                values_written(&operation.action).iter().any(|&value| values.contains(value));
            let last = operation.completed().unwrap_or(operation.invoked).min(end);
            (wrote, last, position)
        })
        .collect();
    ranked.sort_unstable_by(|a, b| b.cmp(a));
    let left_out = ranked.len().saturating_sub(LINES_MAX - 1);
    ranked.truncate(LINES_MAX - 1);
    let mut shown: Vec<usize> = ranked.into_iter().map(|(_, _, position)| position).collect();
    shown.push(culprit);
    shown.sort_by_key(|&position| (history[position].invoked, position));
    let start = history[shown[0]].invoked;

    let mut text = String::new();
    for position in shown {
        let operation = &history[position];
        let flag = if position == culprit { '>' } else { ' ' };
        let _ = writeln!(text, "{flag}{} {}", bar(operation, start, end), describe(operation));
    }
    if left_out > 0 {
        let _ = writeln!(text, " … and {left_out} earlier operations on this object");
    }
    text
}

/// Bar for the duration of an operation: `├──┤` if it was answered, `├──…` if it is in doubt or was answered
/// after the end of the timeline.
fn bar(operation: &Operation, start: u64, end: u64) -> String {
    let column = |at: u64| {
        let (at, span) = (u128::from(at.clamp(start, end) - start), u128::from(end - start).max(1));
        usize::try_from(at * (COLUMNS as u128 - 1) / span).expect("a column fits the drawing")
    };
    let from = column(operation.invoked);
    let answered = operation.completed().filter(|&at| at <= end);
    let to = answered.map_or(COLUMNS - 1, column);
    (0..COLUMNS)
        .map(|place| match place {
            _ if place < from || place > to => ' ',
            _ if place == to => {
                if answered.is_some() {
                    '┤'
                } else {
                    '…'
                }
            }
            _ if place == from => '├',
            _ => '─',
        })
        .collect()
}

fn describe(operation: &Operation) -> String {
    let action = match &operation.action {
        Action::Get { key } => format!("GET {}", shorten(key)),
        Action::GetMany { keys } => {
            let keys: Vec<String> = keys.iter().map(|key| shorten(key)).collect();
            format!("MGET {}", keys.join(" "))
        }
        Action::Set { key, value, when, ttl } => {
            let when = match when {
                When::Always => String::new(),
                When::Absent => " NX".to_owned(),
                When::Present => " XX".to_owned(),
                When::Equal(expected) => format!(" IFEQ {}", shorten(expected)),
            };
            let ttl = ttl.map(|ttl| format!(" for {ttl}")).unwrap_or_default();
            format!("SET {} {}{when}{ttl}", shorten(key), shorten(value))
        }
        Action::SetMany { pairs } => pairs.iter().fold("MSET".to_owned(), |text, (key, value)| {
            format!("{text} {} {}", shorten(key), shorten(value))
        }),
        Action::Swap { key, value } => format!("SET {} {} GET", shorten(key), shorten(value)),
        Action::Incr { key, by } => format!("INCRBY {} {by}", shorten(key)),
        Action::Append { key, value } => format!("APPEND {} {}", shorten(key), shorten(value)),
        Action::Delete { key } => format!("DEL {}", shorten(key)),
        Action::GetDelete { key } => format!("GETDEL {}", shorten(key)),
        Action::Flush { key } => format!("FLUSHALL of {}", shorten(key)),
        Action::Rename { source, target } => {
            format!("RENAME {} {}", shorten(source), shorten(target))
        }
        Action::Copy { source, target } => {
            format!("COPY {} {} REPLACE", shorten(source), shorten(target))
        }
        Action::Collection { .. } => {
            let words = operation.action.command();
            words.iter().map(|word| shorten(word)).collect::<Vec<_>>().join(" ")
        }
    };
    let outcome = match &operation.outcome {
        Outcome::Done { answer, at } => {
            format!("→ {} [{}, {at}]", format_answer(answer), operation.invoked)
        }
        Outcome::Refused { at } => format!("refused [{}, {at}]", operation.invoked),
        Outcome::Unknown => format!("in doubt [{}, …", operation.invoked),
    };
    format!("client {}: {action} {outcome}", operation.client)
}

fn format_answer(answer: &Answer) -> String {
    let value = |value: &Option<Bytes>| {
        value.as_ref().map_or_else(|| "nil".to_owned(), |value| shorten(value))
    };
    match answer {
        Answer::Done => "OK".to_owned(),
        Answer::Bool(yes) => if *yes { "yes" } else { "no" }.to_owned(),
        Answer::Value(read) => value(read),
        Answer::Values(read) if read.is_empty() => "empty".to_owned(),
        Answer::Values(read) => read.iter().map(value).collect::<Vec<_>>().join(" "),
        Answer::Number(number) => number.to_string(),
        Answer::Failed => "error".to_owned(),
    }
}

/// Formats bytes for display. Long values are reduced to their first and last bytes.
fn shorten(bytes: &[u8]) -> String {
    if bytes.len() <= 32 {
        return bytes.escape_ascii().to_string();
    }
    let (first, last) = (&bytes[..14], &bytes[bytes.len() - 14..]);
    format!("{}…{}", first.escape_ascii(), last.escape_ascii())
}

/// Returns the values, elements or members in the answer, without scores.
fn values_read(operation: &Operation) -> Vec<Bytes> {
    let step = match &operation.action {
        Action::Collection { command: CollectionCommand::SortedScore(_), .. } => return Vec::new(),
        Action::Collection { command, .. }
            if command.read_all() == CollectionCommand::SortedRange =>
        {
            2
        }
        _ => 1,
    };
    match &operation.outcome {
        Outcome::Done { answer: Answer::Value(value), .. } => value.iter().cloned().collect(),
        Outcome::Done { answer: Answer::Values(values), .. } => {
            values.iter().step_by(step).flatten().cloned().collect()
        }
        Outcome::Done {
            answer: Answer::Done | Answer::Bool(_) | Answer::Number(_) | Answer::Failed,
            ..
        }
        | Outcome::Refused { .. }
        | Outcome::Unknown => Vec::new(),
    }
}

fn values_written(action: &Action) -> Vec<&Bytes> {
    match action {
        Action::Set { value, .. } | Action::Swap { value, .. } | Action::Append { value, .. } => {
            vec![value]
        }
        Action::Collection { command, .. } => command.added().into_iter().collect(),
        Action::SetMany { pairs } => pairs.iter().map(|(_, value)| value).collect(),
        Action::Get { .. }
        | Action::GetMany { .. }
        | Action::Incr { .. }
        | Action::Delete { .. }
        | Action::GetDelete { .. }
        | Action::Flush { .. }
        | Action::Rename { .. }
        | Action::Copy { .. } => Vec::new(),
    }
}
