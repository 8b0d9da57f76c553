//! Values and rows in JSON. All languages get these conversions, so that equal keys choose one bucket.
//!
//! An object whose only member is `$bytes` (hexadecimal), `$micros` or `$json` is a *tag* for a type that JSON lacks.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::json::{members, text_of, validated, write_text};
use crate::numbers::number;
use crate::{
    BatchNumber, CombineError, Identifier, InvalidIdentifier, InvalidJson, Json, PendingRow, Value,
};

/// More members than a table has columns, or than fit into an operation.
const MEMBERS_MAX: usize = 2048;

/// Names in errors are cut at this length.
const NAME_CHARS_MAX: usize = 64;

/// The text is not a value or an object of the expected kind.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "their messages describe them")]
#[non_exhaustive]
pub enum InvalidValue {
    #[error(transparent)]
    Json(#[from] InvalidJson),
    #[error("it must be a JSON object, like {{\"id\":17}}")]
    NoObject,
    #[error("it has more than {MEMBERS_MAX} members")]
    TooManyMembers,
    #[error(transparent)]
    Name(#[from] InvalidIdentifier),
    #[error("$bytes must be a string with pairs of hexadecimal digits")]
    Bytes,
    #[error("$micros is not an integer or out of range")]
    Micros,
    #[error("the number is out of range; send it as a string")]
    OutOfRange,
    #[error("it must be an integer, a string, a boolean, $bytes or $micros")]
    NoKey,
    #[error("column {0:?}: {1}")]
    InColumn(String, Box<Self>),
}

/// Converts a valid JSON value without white space around it. Arrays and objects remain documents, also tags.
///
/// # Errors
/// A document is nested too deeply, or a string is not Unicode.
pub fn untagged(json: &str) -> Result<Value, InvalidJson> {
    Ok(match json.as_bytes().first() {
        Some(b'"') => Value::Text(text_of(json)?.into_owned()),
        Some(b'n') => Value::Null,
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        Some(b'[' | b'{') => Value::Json(Json::new(json)?),
        _ => number(json),
    })
}

/// Converts the value of a group.
///
/// # Errors
/// It could not be the value of a key column.
pub fn group(json: &str) -> Result<Value, InvalidValue> {
    key_value(validated(json)?)
}

/// Converts an object with the key columns of a row.
///
/// # Errors
/// See [`InvalidValue`].
pub fn key(json: &str) -> Result<Vec<(Cow<'_, str>, Value)>, InvalidValue> {
    converted(json, |name, json| {
        Ok((Identifier::new(&**name).map(|_| name.clone())?, key_value(json)?))
    })
}

/// Converts an object with columns.
///
/// # Errors
/// See [`InvalidValue`].
pub fn columns(json: &str) -> Result<Vec<(Identifier<'_>, Value)>, InvalidValue> {
    converted(json, |name, json| match json.parse().is_ok_and(f64::is_infinite) {
        true => Err(InvalidValue::OutOfRange),
        false => Ok((Identifier::new(name.clone())?, tagged(json)?)),
    })
}

/// Returns the members of an object as documents.
///
/// # Errors
/// See [`InvalidValue`].
pub fn documents(json: &str) -> Result<Vec<(String, Json)>, InvalidValue> {
    converted(json, |name, json| Ok((name.to_string(), Json::new(json)?)))
}

/// A row of the database, with the text of each column; `None` if it does not exist.
#[derive(Clone, Debug, PartialEq)]
pub struct SelectedRow<'a>(Option<BTreeMap<String, (Value, &'a str)>>);

impl<'a> SelectedRow<'a> {
    /// Converts an object, or `null`.
    ///
    /// # Errors
    /// See [`InvalidValue`].
    pub fn parse(json: &'a str) -> Result<Self, InvalidValue> {
        if json.trim_ascii() == "null" {
            return Ok(Self(None));
        }
        let columns = converted(json, |name, json| Ok((name.to_string(), (tagged(json)?, json))))?;
        Ok(Self(Some(columns.into_iter().collect())))
    }

    /// The JSON of [`PendingRow::combine`]. Unchanged columns keep their texts.
    ///
    /// # Errors
    /// See [`CombineError`].
    pub fn combine(
        &self,
        pending: &PendingRow,
        written: BatchNumber,
    ) -> Result<String, CombineError> {
        let column = |(name, (value, _)): (&String, &(Value, &str))| (name.clone(), value.clone());
        let content = self.0.as_ref().map(|columns| columns.iter().map(column).collect());
        let Some(content) = pending.combine(content, written)? else {
            return Ok("null".to_owned());
        };
        let mut out = "{".to_owned();
        for (name, value) in content {
            out += if out.len() > 1 { "," } else { "" };
            write_text(&mut out, &name);
            out.push(':');
            match self.0.as_ref().and_then(|columns| columns.get(&name)) {
                Some((selected, text)) if *selected == value => out += text,
                Some(_) | None => write_value(&mut out, &value).expect("a String accepts all text"),
            }
        }
        Ok(out + "}")
    }
}

fn converted<'a, T>(
    json: &'a str,
    convert: impl Fn(&Cow<'a, str>, &'a str) -> Result<T, InvalidValue>,
) -> Result<Vec<T>, InvalidValue> {
    let members = members(json)?.ok_or(InvalidValue::NoObject)?;
    if members.len() > MEMBERS_MAX {
        return Err(InvalidValue::TooManyMembers);
    }
    let named = |(name, json): (Cow<'a, str>, &'a str)| {
        convert(&name, json).map_err(|error| {
            InvalidValue::InColumn(name.chars().take(NAME_CHARS_MAX).collect(), Box::new(error))
        })
    };
    members.into_iter().map(named).collect()
}

fn key_value(json: &str) -> Result<Value, InvalidValue> {
    match tagged(json)? {
        // Its spellings would be different rows.
        Value::Text(_) if !json.starts_with('"') => Err(InvalidValue::OutOfRange),
        value => value.can_be_key().then_some(value).ok_or(InvalidValue::NoKey),
    }
}

/// Returns the name and the content of a tag.
fn tag(json: &str) -> Option<(Cow<'_, str>, &str)> {
    let [member] = json.starts_with('{').then(|| members(json))?.ok()??.try_into().ok()?;
    matches!(&*member.0, "$bytes" | "$micros" | "$json").then_some(member)
}

fn tagged(json: &str) -> Result<Value, InvalidValue> {
    let Some((name, content)) = tag(json) else { return Ok(untagged(json)?) };
    match &*name {
        "$bytes" => bytes(content).map(Value::Bytes).ok_or(InvalidValue::Bytes),
        "$micros" => content.parse().map(Value::Timestamp).or(Err(InvalidValue::Micros)),
        _ => Ok(Value::Json(Json::new(content)?)),
    }
}

fn bytes(json: &str) -> Option<Vec<u8>> {
    let text = text_of(json).ok()?;
    let (pairs, []) = text.as_bytes().as_chunks() else { return None };
    let digit = |digit| char::from(digit).to_digit(16);
    pairs.iter().map(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8)).collect()
}

fn write_value(out: &mut String, value: &Value) -> std::fmt::Result {
    match value {
        Value::Null => write!(out, "null"),
        Value::Bool(truth) => write!(out, "{truth}"),
        Value::Int(number) => write!(out, "{number}"),
        Value::Float(number) if number.is_finite() => write!(out, "{number:?}"),
        Value::Float(number) => write!(out, "\"{number}\""),
        Value::Text(text) => {
            write_text(out, text);
            Ok(())
        }
        Value::Bytes(bytes) => {
            write!(out, r#"{{"$bytes":""#)?;
            bytes.iter().try_for_each(|byte| write!(out, "{byte:02x}"))?;
            write!(out, r#""}}"#)
        }
        Value::Timestamp(micros) => write!(out, r#"{{"$micros":{micros}}}"#),
        Value::Json(json) => match json.as_str().trim_ascii() {
            text if text.starts_with(['[', '{']) && tag(text).is_none() => write!(out, "{text}"),
            text => write!(out, r#"{{"$json":{text}}}"#),
        },
    }
}
