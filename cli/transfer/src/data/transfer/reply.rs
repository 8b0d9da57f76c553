//! Conversion of RESP2 replies to the types that a command should return.

use scatterhoard_resp::Value;

use super::report::printable;

/// A reply that does not have the expected type.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadReply {
    #[error("{}", printable(.0.as_bytes()))]
    Error(String),
    #[error("a reply in an unknown format")]
    Unexpected,
}

/// The first word of an error, such as `MOVED`.
pub(crate) fn error_code(text: &str) -> &str {
    text.split_once(' ').map_or(text, |(code, _)| code)
}

/// Returns true if the server lacks the command. Redis has no error code for that.
pub(crate) fn is_unknown_command(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with("ERR unknown command"))
}

/// Returns true if a text has the error for a command that is missing, renamed, disabled or denied. The code `NOPERM` alone
/// may be about a key.
pub(crate) fn has_refusal(text: &str) -> bool {
    text.contains("ERR unknown command") || text.contains("no permissions to run")
}

/// The first error of a server that cannot serve a command at present, such as one without a leader.
pub(crate) fn temporary_error(replies: &[Value]) -> Option<String> {
    const CODES: [&str; 7] =
        ["CLUSTERDOWN", "INDOUBT", "NOREPLICAS", "TRYAGAIN", "LOADING", "BUSY", "MASTERDOWN"];
    replies.iter().find_map(|reply| match reply {
        Value::Error(text) if CODES.contains(&error_code(text)) => Some(printable(text.as_bytes())),
        _ => None,
    })
}

/// Any reply except an error.
pub(crate) fn success(reply: Value) -> Result<Value, BadReply> {
    match reply {
        Value::Error(text) => Err(BadReply::Error(text)),
        reply => Ok(reply),
    }
}

pub(crate) fn bytes(reply: Value) -> Result<Vec<u8>, BadReply> {
    match success(reply)? {
        Value::Bulk(bytes) => Ok(bytes),
        Value::Simple(text) => Ok(text.into_bytes()),
        _ => Err(BadReply::Unexpected),
    }
}

pub(crate) fn text(reply: Value) -> Result<String, BadReply> {
    bytes(reply).map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// `None` for a negative integer or null, which mean "unknown" or "never".
pub(crate) fn optional_number(reply: Value) -> Result<Option<u64>, BadReply> {
    match success(reply)? {
        Value::Integer(number) => Ok(number.try_into().ok()),
        Value::Null => Ok(None),
        _ => Err(BadReply::Unexpected),
    }
}

pub(crate) fn number(reply: Value) -> Result<u64, BadReply> {
    optional_number(reply)?.ok_or(BadReply::Unexpected)
}

pub(crate) fn array(reply: Value) -> Result<Vec<Value>, BadReply> {
    match success(reply)? {
        Value::Array(values) => Ok(values),
        _ => Err(BadReply::Unexpected),
    }
}

/// The first elements of an array. Later versions of a server may append others.
pub(crate) fn tuple<const COUNT: usize>(reply: Value) -> Result<[Value; COUNT], BadReply> {
    let mut values = array(reply)?;
    values.truncate(COUNT);
    values.try_into().map_err(|_| BadReply::Unexpected)
}

pub(crate) fn strings(reply: Value) -> Result<Vec<Vec<u8>>, BadReply> {
    array(reply)?.into_iter().map(bytes).collect()
}

/// The elements of a flat list of pairs.
pub(crate) fn pairs<T>(values: Vec<T>) -> impl Iterator<Item = (T, T)> {
    let mut values = values.into_iter();
    std::iter::from_fn(move || values.next().zip(values.next()))
}

/// The reply to `TIME`, in Unix milliseconds.
pub(crate) fn time_ms(reply: Value) -> Result<u64, BadReply> {
    let parse = |part| text(part)?.parse::<u64>().map_err(|_| BadReply::Unexpected);
    let [seconds, micros] = tuple(reply)?;
    Ok(parse(seconds)?.saturating_mul(1000).saturating_add(parse(micros)? / 1000))
}

/// A map: an array of names and values.
pub(crate) struct Fields(Vec<(Value, Value)>);

impl Fields {
    pub(crate) fn new(reply: Value) -> Result<Self, BadReply> {
        Ok(Self(pairs(array(reply)?).collect()))
    }

    /// Removes the value of a field. Null if there is none.
    pub(crate) fn take(&mut self, name: &str) -> Value {
        let is_name = |it: &Value| match it {
            Value::Bulk(bytes) => bytes == name.as_bytes(),
            Value::Simple(text) => text == name,
            _ => false,
        };
        let position = self.0.iter().position(|(it, _)| is_name(it));
        position.map_or(Value::Null, |position| self.0.swap_remove(position).1)
    }
}

/// The replies to a pipeline, in the order of its commands.
pub(crate) struct Replies(std::vec::IntoIter<Value>);

impl Replies {
    pub(crate) fn new(replies: Vec<Value>) -> Self {
        Self(replies.into_iter())
    }

    pub(crate) fn take(&mut self) -> Value {
        self.0.next().expect("each command has a reply")
    }
}
