//! Text format for histories, with one operation per line. A run of chaos stores its history for readers.
//!
//! ```text
//! CLIENT INVOKED OUTCOME AT ACTION ARGUMENTS… [= ANSWER…]
//! 3 1000 done 2500 set k v1 = ok
//! 4 1200 done 1900 get k = value nil
//! 5 1300 unknown - incr n 1
//! 6 1400 refused 1500 setnx k v2
//! 7 1500 done 1600 zrange z = values a 1 b 2
//! ```
//!
//! Words are separated by one space. In keys and values, every byte except letters, digits and `_ . : { }` is
//! written as `%` and two hexadecimal digits. The empty string is `%`. A missing value is `nil`, and the
//! value "nil" is `%6eil`.

use std::fmt::Write as _;
use std::io::{self, Write};

use bytes::Bytes;

use super::{Action, Answer, Operation, Outcome, When};

/// Writes a history.
///
/// # Errors
/// If writing fails. Some lines may have been written.
pub fn write_lines(history: &[Operation], mut target: impl Write) -> io::Result<()> {
    history.iter().try_for_each(|operation| writeln!(target, "{}", write_line(operation)))
}

/// Formats an operation as a line, without the line feed.
fn write_line(operation: &Operation) -> String {
    let (outcome, at, answer) = match &operation.outcome {
        Outcome::Done { answer, at } => ("done", at.to_string(), Some(answer)),
        Outcome::Refused { at } => ("refused", at.to_string(), None),
        Outcome::Unknown => ("unknown", "-".to_owned(), None),
    };
    let mut line = format!("{} {} {outcome} {at}", operation.client, operation.invoked);
    for word in action_words(&operation.action) {
        line.push(' ');
        line.push_str(&word);
    }
    if let Some(answer) = answer {
        line.push_str(" = ");
        line.push_str(&answer_words(answer).join(" "));
    }
    line
}

fn action_words(action: &Action) -> Vec<String> {
    let words = |name: &str, bytes: &[&Bytes]| {
        let mut words = vec![name.to_owned()];
        words.extend(bytes.iter().map(|bytes| escape(bytes)));
        words
    };
    match action {
        Action::Get { key } => words("get", &[key]),
        Action::GetMany { keys } => words("mget", &keys.iter().collect::<Vec<_>>()),
        Action::Set { key, value, when, ttl } => {
            let mut words = match when {
                When::Always => words("set", &[key, value]),
                When::Absent => words("setnx", &[key, value]),
                When::Present => words("setxx", &[key, value]),
                When::Equal(expected) => words("cas", &[key, value, expected]),
            };
            if let Some(ttl) = ttl {
                words.extend(["ttl".to_owned(), ttl.to_string()]);
            }
            words
        }
        Action::SetMany { pairs } => {
            words("mset", &pairs.iter().flat_map(|(key, value)| [key, value]).collect::<Vec<_>>())
        }
        Action::Swap { key, value } => words("getset", &[key, value]),
        Action::Incr { key, by } => {
            let mut words = words("incr", &[key]);
            words.push(by.to_string());
            words
        }
        Action::Append { key, value } => words("append", &[key, value]),
        Action::Delete { key } => words("del", &[key]),
        Action::GetDelete { key } => words("getdel", &[key]),
        Action::Flush { key } => words("flush", &[key]),
        Action::Rename { source, target } => words("rename", &[source, target]),
        Action::Copy { source, target } => words("copy", &[source, target]),
        Action::Collection { key, command } => {
            let (name, arguments) = command.parts();
            words(&name.to_lowercase(), &[key].into_iter().chain(&arguments).collect::<Vec<_>>())
        }
    }
}

fn answer_words(answer: &Answer) -> Vec<String> {
    let word = |value: &Option<Bytes>| {
        value.as_ref().map_or_else(|| "nil".to_owned(), |value| escape(value))
    };
    match answer {
        Answer::Done => vec!["ok".to_owned()],
        Answer::Bool(yes) => vec![if *yes { "yes" } else { "no" }.to_owned()],
        Answer::Value(value) => vec!["value".to_owned(), word(value)],
        Answer::Values(values) => {
            let mut words = vec!["values".to_owned()];
            words.extend(values.iter().map(word));
            words
        }
        Answer::Number(number) => vec!["number".to_owned(), number.to_string()],
        Answer::Failed => vec!["failed".to_owned()],
    }
}

fn escape(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return "%".to_owned();
    }
    let mut word = String::with_capacity(bytes.len());
    for (index, &byte) in bytes.iter().enumerate() {
        let plain = byte.is_ascii_alphanumeric() || b"_.:{}".contains(&byte);
        if plain && !(index == 0 && bytes == b"nil") {
            word.push(char::from(byte));
        } else {
            let _ = write!(word, "%{byte:02x}");
        }
    }
    word
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::CollectionCommand;

    fn all_kinds() -> Vec<Operation> {
        let done = |action, answer| (action, Outcome::Done { answer, at: 9 });
        let set = |when, ttl| Action::Set { key: "k".into(), value: "v".into(), when, ttl };
        let add = CollectionCommand::SortedAdd { score: 7, member: "a".into() };
        let values = vec![Some("nil".into()), None, Some(Bytes::new())];
        [
            done(Action::get("nil"), Answer::nil()),
            done(Action::get("k"), Answer::value("nil")),
            done(Action::get_many(["a", "", "= x"]), Answer::Values(values)),
            done(set(When::Always, Some(5)), Answer::Done),
            done(set(When::Absent, None), Answer::Bool(true)),
            done(set(When::Present, Some(1)), Answer::Bool(false)),
            done(set(When::Equal("\r\n\0%\u{e9}".into()), None), Answer::Bool(true)),
            done(Action::set_many([("a", "1"), ("{b}:c", "2")]), Answer::Done),
            done(Action::swap("k", "ttl"), Answer::value("a b")),
            done(Action::incr("k", i64::MIN), Answer::Number(-1)),
            done(Action::incr("k", 1), Answer::Failed),
            done(Action::append("k", "="), Answer::Number(3)),
            (Action::delete("k"), Outcome::Refused { at: 8 }),
            (Action::get_delete("k"), Outcome::Unknown),
            done(Action::flush("k"), Answer::Done),
            done(Action::rename("k", "l"), Answer::Failed),
            done(Action::copy("k", "l"), Answer::Bool(true)),
            done(Action::Collection { key: "k".into(), command: add }, Answer::Number(1)),
        ]
        .into_iter()
        .map(|(action, outcome)| Operation { client: 7, action, invoked: 1, outcome })
        .collect()
    }

    #[test]
    fn lines_have_the_documented_format() {
        let mut text = Vec::new();
        write_lines(&all_kinds(), &mut text).unwrap();
        let expected = "\
7 1 done 9 get %6eil = value nil
7 1 done 9 get k = value %6eil
7 1 done 9 mget a % %3d%20x = values %6eil nil %
7 1 done 9 set k v ttl 5 = ok
7 1 done 9 setnx k v = yes
7 1 done 9 setxx k v ttl 1 = no
7 1 done 9 cas k v %0d%0a%00%25%c3%a9 = yes
7 1 done 9 mset a 1 {b}:c 2 = ok
7 1 done 9 getset k ttl = value a%20b
7 1 done 9 incr k -9223372036854775808 = number -1
7 1 done 9 incr k 1 = failed
7 1 done 9 append k %3d = number 3
7 1 refused 8 del k
7 1 unknown - getdel k
7 1 done 9 flush k = ok
7 1 done 9 rename k l = failed
7 1 done 9 copy k l = yes
7 1 done 9 zadd k 7 a = number 1
";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }
}
