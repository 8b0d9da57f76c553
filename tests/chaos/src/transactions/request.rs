//! The commands of a transaction, and the meaning of their replies. Pure.

use scatterhoard_check::serializable::{Completion, Step, Token};

use super::Command;
use crate::resp::Value;

/// Executes steps, and returns one value for each. `ARGV` has a key and a token per step; the token of a read is
/// empty. It appends with `GET` and `SET`, so its effects are wrong in any other state than the one that it read.
pub(super) const SCRIPT: &str = "\
local results = {}
for step = 1, #ARGV / 2 do
  local key, token = KEYS[step] or ARGV[2 * step - 1], ARGV[2 * step]
  local list = redis.call('GET', key) or ''
  results[step] = token == '' and list or redis.call('SET', key, list .. token)
end
return results";

/// Beginnings of the errors which guarantee that a request has no effect.
const REFUSALS: [&str; 8] = [
    "CLUSTERDOWN",
    "EXECABORT",
    "NOSCRIPT",
    "OOM",
    "BUSY",
    "NOREPLICAS",
    "MISCONF",
    "ERR max number of clients",
];

/// A way to send a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Single,
    GetMany,
    Multi,
    Watch,
    Eval,
    EvalSha,
    EvalReadOnly,
}

impl Form {
    pub(super) const ALL: [Self; 7] = [
        Self::Single,
        Self::GetMany,
        Self::Multi,
        Self::Watch,
        Self::Eval,
        Self::EvalSha,
        Self::EvalReadOnly,
    ];

    pub(super) const fn label(self) -> &'static str {
        match self {
            Self::Single => "GET or APPEND",
            Self::GetMany => "MGET",
            Self::Multi => "MULTI",
            Self::Watch => "WATCH",
            Self::Eval => "EVAL",
            Self::EvalSha => "EVALSHA",
            Self::EvalReadOnly => "EVAL_RO",
        }
    }
}

/// A transaction with its commands.
#[derive(Debug)]
pub struct Request {
    form: Form,
    /// The steps, in the order of their execution.
    pub steps: Vec<Step>,
    /// The commands, each of which has one reply.
    pub commands: Vec<Command>,
    /// Results of the first steps, which were read between `WATCH` and `MULTI`.
    watched: Vec<Vec<Token>>,
}

impl Request {
    fn new(form: Form, steps: Vec<Step>, commands: Vec<Command>) -> Self {
        Self { form, steps, commands, watched: Vec::new() }
    }

    /// `GET` or `APPEND`.
    #[must_use]
    pub fn single(step: Step) -> Self {
        let commands = vec![step_command(&step)];
        Self::new(Form::Single, vec![step], commands)
    }

    /// `MGET`.
    #[must_use]
    pub fn get_many(reads: Vec<Step>) -> Self {
        let commands = vec![keys_command("MGET", &reads)];
        Self::new(Form::GetMany, reads, commands)
    }

    /// `EVAL` with all keys declared.
    #[must_use]
    pub fn eval(steps: Vec<Step>) -> Self {
        let declared_count = steps.len();
        Self::script(Form::Eval, SCRIPT, steps, declared_count)
    }

    /// The steps between `MULTI` and `EXEC`.
    #[must_use]
    pub fn multi(steps: Vec<Step>) -> Self {
        let commands = in_multi(steps.iter().map(step_command));
        Self::new(Form::Multi, steps, commands)
    }

    /// The same on a connection that watches other keys than lists.
    pub(super) fn multi_after_watch(steps: Vec<Step>) -> Self {
        Self { form: Form::Watch, ..Self::multi(steps) }
    }

    /// Appends one token each to the first of some distinct, watched lists, with `SET`. The reads are part of
    /// the transaction: if it succeeds, their results must still be valid.
    pub(super) fn check_and_set(reads: &[Step], lists: Vec<Vec<Token>>, tokens: &[Token]) -> Self {
        let (mut steps, mut sets) = (reads.to_vec(), Vec::new());
        for ((read, list), token) in reads.iter().zip(&lists).zip(tokens) {
            let value: String = list.iter().chain([token]).map(format_token).collect();
            sets.push(command(&["SET", &read.key().name, &value]));
            steps.push(Step::Append(read.key().clone(), *token));
        }
        Self { form: Form::Watch, steps, commands: in_multi(sets), watched: lists }
    }

    /// Calls [`SCRIPT`], given as text or digest. Declares only the keys of the first steps.
    pub(super) fn script(
        form: Form,
        script: &str,
        steps: Vec<Step>,
        declared_count: usize,
    ) -> Self {
        let mut words = command(&[form.label(), script, &declared_count.to_string()]);
        words.extend(steps[..declared_count].iter().map(|step| step.key().name.clone()));
        words.extend(steps.iter().flat_map(|step| match step {
            Step::Read(key) => [key.name.clone(), String::new()],
            Step::Append(key, token) => [key.name.clone(), format_token(token)],
        }));
        Self::new(form, steps, vec![words])
    }

    /// The name of its commands, for display.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        self.form.label()
    }

    /// Converts the replies to the commands, received at this time. Returns `None` if they are invalid.
    #[must_use]
    pub fn parse_outcome(&self, replies: &[Value], at: u64) -> Option<Completion> {
        let (last, queued) = replies.split_last()?;
        let results = match last {
            Value::Error(text) => return parse_error(text),
            Value::Bulk(None) if self.form == Form::Watch => return Some(aborted()),
            _ if self.form == Form::Single => replies,
            Value::Array(results) => results,
            Value::Simple(_) | Value::Integer(_) | Value::Bulk(_) => return None,
        };
        let (steps, mut lists) = (&self.steps[self.watched.len()..], self.watched.clone());
        for (step, result) in steps.iter().zip(results) {
            match (step, result) {
                (Step::Read(_), Value::Bulk(list)) => {
                    lists.push(parse_list(list.as_deref().unwrap_or_default())?);
                }
                (Step::Append(..), Value::Integer(_) | Value::Simple(_)) => {}
                _ => return None,
            }
        }
        let all_queued = queued.iter().all(|reply| matches!(reply, Value::Simple(_)));
        (all_queued && results.len() == steps.len()).then_some(Completion::Done { lists, at })
    }
}

/// The outcome of an `EXEC` that returned nil.
pub(super) fn aborted() -> Completion {
    Completion::Refused("nil".to_owned())
}

/// Returns the meaning of an error; `None` if no fault explains it.
pub(super) fn parse_error(text: &str) -> Option<Completion> {
    if REFUSALS.iter().any(|refusal| text.starts_with(refusal)) {
        return Some(Completion::Refused(text.to_owned()));
    }
    text.starts_with("INDOUBT").then_some(Completion::Unknown)
}

pub(super) fn command(words: &[&str]) -> Command {
    words.iter().map(|&word| word.to_owned()).collect()
}

/// Returns a command whose arguments are the keys of these steps.
pub(super) fn keys_command(name: &str, steps: &[Step]) -> Command {
    [name.to_owned()].into_iter().chain(steps.iter().map(|it| it.key().name.clone())).collect()
}

fn step_command(step: &Step) -> Command {
    match step {
        Step::Read(key) => command(&["GET", &key.name]),
        Step::Append(key, token) => command(&["APPEND", &key.name, &format_token(token)]),
    }
}

fn in_multi(commands: impl IntoIterator<Item = Command>) -> Vec<Command> {
    [command(&["MULTI"])].into_iter().chain(commands).chain([command(&["EXEC"])]).collect()
}

fn format_token(token: &Token) -> String {
    format!("{token},")
}

fn parse_list(bytes: &[u8]) -> Option<Vec<Token>> {
    let tokens = std::str::from_utf8(bytes).ok()?.split_inclusive(',');
    tokens.map(|token| token.strip_suffix(',')?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transactions::list_key;

    #[test]
    fn watched_reads_are_part_of_their_transaction() {
        let reads = [0, 1].map(|number| Step::Read(list_key(1, number)));
        let lists = vec![vec![1, 2], vec![3]];
        let request = Request::check_and_set(&reads, lists.clone(), &[4]);
        assert_eq!(request.commands.concat(), ["MULTI", "SET", "list:0", "1,2,4,", "EXEC"]);
        let outcome = |last| request.parse_outcome(&[Value::ok(), Value::ok(), last], 7);
        assert_eq!(
            outcome(Value::Array(vec![Value::ok()])),
            Some(Completion::Done { lists, at: 7 })
        );
        assert_eq!(outcome(Value::Bulk(None)), Some(aborted()));
    }

    #[test]
    fn a_transaction_may_fail_only_as_a_whole_and_with_a_known_error() {
        let request = Request::multi(vec![Step::Append(list_key(1, 0), 1)]);
        let outcome = |last| request.parse_outcome(&[Value::ok(), Value::ok(), last], 7);
        let error = |text: &str| Value::Error(text.to_owned());
        assert_eq!(outcome(error("INDOUBT x")), Some(Completion::Unknown));
        assert_eq!(outcome(error("OOM x")), Some(Completion::Refused("OOM x".to_owned())));
        assert_eq!(outcome(error("CROSSSLOT x")), None);
        assert_eq!(outcome(Value::Array(vec![error("OOM x")])), None);
        assert_eq!(outcome(Value::Array(Vec::new())), None);
        assert_eq!(outcome(Value::Bulk(None)), None, "no key is watched");
    }
}
