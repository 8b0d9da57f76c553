//! Merged operations on one column.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::codec::{InvalidEncoding, Reader, put_bytes, put_count};
use crate::counter::linear;
use crate::json::Node;
use crate::sizes::{
    COLUMN_CHANGE_BYTES, JSON_BYTES, LIST_CHANGE_BYTES, MAP_CHANGE_BYTES, NAME_BYTES, VALUE_BYTES,
    heap_bytes,
};
use crate::{ColumnOperation, Json, Value};

/// All operations on one column, merged into one change with the same result.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnChange {
    /// Replaces the value.
    Set(Value),
    /// Adds to a number; `NULL` counts as 0. It is multiplied before if it has a [factor](crate::Factors).
    Add(i64),
    /// Changes a JSON array.
    List(Box<ListChange>),
    /// Changes a JSON object.
    Map(Box<MapChange>),
}

/// Changes to a JSON array, in this order: start, remove, push.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListChange {
    start: Option<Json>,
    removed: BTreeSet<Json>,
    pushed: Vec<Json>,
    /// Memory use of the elements.
    elements_bytes: usize,
}

/// Changes to a JSON object: a start, then members that are set or removed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MapChange {
    start: Option<Json>,
    members: BTreeMap<String, Option<Json>>,
    /// Memory use of the members.
    members_bytes: usize,
}

/// The operation cannot be merged, and has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MergeError {
    /// The sum of a counter exceeds `i64`.
    #[error("the sum of the pending additions exceeds 64 bits")]
    Overflow,
    /// The column has pending operations of another kind, such as those of a list instead of a counter.
    #[error("the column has pending operations of another kind")]
    OtherKind,
}

/// The changes cannot be applied to this row. A database rejects them, too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The sum of a counter exceeds `i64`.
    #[error("a counter exceeds 64 bits")]
    Overflow,
    /// The column has a value of another type.
    #[error("a column has a value of another type")]
    OtherType,
    /// The new value would exceed [`JSON_DEPTH_MAX`](crate::JSON_DEPTH_MAX).
    #[error("a JSON document is nested too deeply")]
    TooDeep,
    /// The effect of an SQL statement is unknown.
    #[error("the effect of an SQL statement is unknown")]
    Statement,
}

impl ColumnChange {
    /// The new value of the column.
    ///
    /// # Errors
    /// The current value has another type, the sum exceeds `i64`, or the document is nested too deeply.
    pub fn apply_to(&self, current: &Value) -> Result<Value, ApplyError> {
        match self {
            Self::Set(value) => Ok(value.clone()),
            Self::Add(amount) => linear(current, 1, *amount),
            Self::List(change) => change.apply_to(current).map(Value::Json),
            Self::Map(change) => change.apply_to(current).map(Value::Json),
        }
    }

    /// Returns true if the new value does not depend on the current one.
    #[must_use]
    pub fn is_absolute(&self) -> bool {
        match self {
            Self::Set(_) => true,
            Self::Add(_) => false,
            Self::List(change) => change.start.is_some(),
            Self::Map(change) => change.start.is_some(),
        }
    }

    /// Merges a later change into this one. An error has no effect.
    pub(crate) fn merge(&mut self, later: Self) -> Result<(), MergeError> {
        match (&mut *self, later) {
            (_, later) if later.is_absolute() => *self = later,
            (Self::Add(sum) | Self::Set(Value::Int(sum)), Self::Add(amount)) => {
                *sum = sum.checked_add(amount).ok_or(MergeError::Overflow)?;
            }
            (Self::Set(Value::Null), Self::Add(amount)) => *self = Self::Set(Value::Int(amount)),
            (Self::List(list), Self::List(later)) => list.merge(*later),
            (Self::Map(map), Self::Map(later)) => map.merge(*later),
            (Self::Set(value), Self::List(mut later)) => {
                later.start_from(value)?;
                *self = Self::List(later);
            }
            (Self::Set(value), Self::Map(mut later)) => {
                later.start_from(value)?;
                *self = Self::Map(later);
            }
            (Self::Add(_) | Self::Set(_) | Self::List(_) | Self::Map(_), _) => {
                return Err(MergeError::OtherKind);
            }
        }
        Ok(())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        COLUMN_CHANGE_BYTES
            + match self {
                Self::Set(value) => value.memory_bytes() - VALUE_BYTES,
                Self::Add(_) => 0,
                Self::List(list) => {
                    heap_bytes(LIST_CHANGE_BYTES) + option_bytes(&list.start) + list.elements_bytes
                }
                Self::Map(map) => {
                    heap_bytes(MAP_CHANGE_BYTES) + option_bytes(&map.start) + map.members_bytes
                }
            }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Set(value) => {
                out.push(SET);
                value.encode(out);
            }
            Self::Add(amount) => {
                out.push(ADD);
                out.extend_from_slice(&amount.to_le_bytes());
            }
            Self::List(list) => {
                out.push(LIST);
                put_start(out, &list.start);
                put_count(out, list.removed.len());
                list.removed.iter().for_each(|element| put_json(out, element));
                put_count(out, list.pushed.len());
                list.pushed.iter().for_each(|element| put_json(out, element));
            }
            Self::Map(map) => {
                out.push(MAP);
                put_start(out, &map.start);
                put_count(out, map.members.len());
                for (key, value) in &map.members {
                    put_bytes(out, key.as_bytes());
                    put_start(out, value);
                }
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        Ok(match reader.byte()? {
            SET => Self::Set(Value::decode(reader)?),
            ADD => Self::Add(reader.i64()?),
            LIST => {
                let mut list = ListChange { start: start(reader)?, ..ListChange::default() };
                if list.start.as_ref().is_some_and(|start| !start.is_list()) {
                    return Err(InvalidEncoding("not a JSON array"));
                }
                for element in reader.list(Json::decode)? {
                    list.remove(element);
                }
                for element in reader.list(Json::decode)? {
                    list.push(element);
                }
                Self::List(Box::new(list))
            }
            MAP => {
                let mut map = MapChange { start: start(reader)?, ..MapChange::default() };
                if map.start.as_ref().is_some_and(|start| !start.is_map()) {
                    return Err(InvalidEncoding("not a JSON object"));
                }
                for (key, value) in
                    reader.list(|reader| Ok((reader.text()?.to_owned(), start(reader)?)))?
                {
                    map.set(key, value);
                }
                Self::Map(Box::new(map))
            }
            _ => return Err(InvalidEncoding("unknown change of a column")),
        })
    }
}

impl From<ColumnOperation> for ColumnChange {
    fn from(operation: ColumnOperation) -> Self {
        let (mut list, mut map) = (ListChange::default(), MapChange::default());
        match operation {
            ColumnOperation::Add(amount) => return Self::Add(amount),
            ColumnOperation::Set(number) => return Self::Set(Value::Int(number)),
            ColumnOperation::Push(element) => list.push(element.normalized()),
            ColumnOperation::Remove(element) => list.remove(element.normalized()),
            ColumnOperation::Clear => list.start = Some(Json::empty_list()),
            ColumnOperation::SetMembers(members) => {
                members.into_iter().for_each(|(key, value)| map.set(key, Some(value)));
                return Self::Map(Box::new(map));
            }
            ColumnOperation::RemoveMember(key) => {
                map.set(key, None);
                return Self::Map(Box::new(map));
            }
        }
        Self::List(Box::new(list))
    }
}

impl ListChange {
    /// The array that replaces the current one before anything else. `None`: the current one remains.
    #[must_use]
    pub fn start(&self) -> Option<&Json> {
        self.start.as_ref()
    }

    /// Then, all elements equal to one of these are removed.
    pub fn removed(&self) -> impl ExactSizeIterator<Item = &Json> {
        self.removed.iter()
    }

    /// Then, these elements are appended.
    #[must_use]
    pub fn pushed(&self) -> &[Json] {
        &self.pushed
    }

    fn push(&mut self, element: Json) {
        self.elements_bytes += json_bytes(&element);
        self.pushed.push(element);
    }

    fn remove(&mut self, element: Json) {
        let element_bytes = json_bytes(&element);
        let count = self.pushed.len();
        self.pushed.retain(|pushed| *pushed != element);
        self.elements_bytes -= (count - self.pushed.len()) * element_bytes;
        if self.removed.insert(element) {
            self.elements_bytes += element_bytes;
        }
    }

    fn merge(&mut self, later: Self) {
        later.removed.into_iter().for_each(|element| self.remove(element));
        later.pushed.into_iter().for_each(|element| self.push(element));
    }

    fn start_from(&mut self, value: &Value) -> Result<(), MergeError> {
        self.start = Some(match value {
            Value::Null => Json::empty_list(),
            Value::Json(json) if json.is_list() => json.clone(),
            _ => return Err(MergeError::OtherKind),
        });
        Ok(())
    }

    fn apply_to(&self, current: &Value) -> Result<Json, ApplyError> {
        let start = start_document(&self.start, current)?;
        let start = start.as_deref().map_or(Node::List(Vec::new()), Json::parsed);
        let Node::List(mut elements) = start else { return Err(ApplyError::OtherType) };
        if !self.removed.is_empty() {
            elements.retain(|element| !self.removed.contains(&Json::from_node(element)));
        }
        if self.pushed.iter().any(Json::is_too_deep_to_nest) {
            return Err(ApplyError::TooDeep);
        }
        elements.extend(self.pushed.iter().map(Json::parsed));
        Ok(Json::from_node(&Node::List(elements)))
    }
}

impl MapChange {
    /// The object that replaces the current one before anything else. `None`: the current one remains.
    #[must_use]
    pub fn start(&self) -> Option<&Json> {
        self.start.as_ref()
    }

    /// Then, these members are set, or removed if there is no value.
    pub fn members(&self) -> impl ExactSizeIterator<Item = (&str, Option<&Json>)> {
        self.members.iter().map(|(key, value)| (key.as_str(), value.as_ref()))
    }

    fn set(&mut self, key: String, value: Option<Json>) {
        let key_bytes = NAME_BYTES + heap_bytes(key.len());
        self.members_bytes += key_bytes + option_bytes(&value);
        if let Some(replaced) = self.members.insert(key, value) {
            self.members_bytes -= key_bytes + option_bytes(&replaced);
        }
    }

    fn merge(&mut self, later: Self) {
        later.members.into_iter().for_each(|(key, value)| self.set(key, value));
    }

    fn start_from(&mut self, value: &Value) -> Result<(), MergeError> {
        self.start = Some(match value {
            Value::Null => Json::empty_map(),
            Value::Json(json) if json.is_map() => json.clone(),
            _ => return Err(MergeError::OtherKind),
        });
        Ok(())
    }

    fn apply_to(&self, current: &Value) -> Result<Json, ApplyError> {
        let start = start_document(&self.start, current)?;
        let start = start.as_deref().map_or(Node::Map(BTreeMap::new()), Json::parsed);
        let Node::Map(mut members) = start else { return Err(ApplyError::OtherType) };
        for (key, value) in &self.members {
            match value {
                Some(value) if value.is_too_deep_to_nest() => return Err(ApplyError::TooDeep),
                Some(value) => drop(members.insert(key.into(), value.parsed())),
                None => drop(members.remove(key.as_str())),
            }
        }
        Ok(Json::from_node(&Node::Map(members)))
    }
}

/// The document that a change starts from; `None` is an empty one. Databases without a type for JSON return text.
fn start_document<'a>(
    start: &'a Option<Json>,
    current: &'a Value,
) -> Result<Option<Cow<'a, Json>>, ApplyError> {
    match (start, current) {
        (None, Value::Json(json)) if json.as_str().trim() == "null" => Ok(None),
        (None, Value::Text(text)) if text.trim() == "null" => Ok(None),
        (Some(start), _) | (None, Value::Json(start)) => Ok(Some(Cow::Borrowed(start))),
        (None, Value::Text(text)) => match Json::new(&**text) {
            Ok(start) => Ok(Some(Cow::Owned(start))),
            Err(_) => Err(ApplyError::OtherType),
        },
        (None, Value::Null) => Ok(None),
        (None, _) => Err(ApplyError::OtherType),
    }
}

const SET: u8 = 0;
const ADD: u8 = 1;
const LIST: u8 = 2;
const MAP: u8 = 3;

fn json_bytes(json: &Json) -> usize {
    JSON_BYTES + heap_bytes(json.as_str().len())
}

fn put_json(out: &mut Vec<u8>, json: &Json) {
    put_bytes(out, json.as_str().as_bytes());
}

fn option_bytes(json: &Option<Json>) -> usize {
    json.as_ref().map_or(JSON_BYTES, json_bytes)
}

fn put_start(out: &mut Vec<u8>, json: &Option<Json>) {
    out.push(u8::from(json.is_some()));
    if let Some(json) = json {
        put_json(out, json);
    }
}

fn start(reader: &mut Reader<'_>) -> Result<Option<Json>, InvalidEncoding> {
    match reader.byte()? {
        0 => Ok(None),
        1 => Json::decode(reader).map(Some),
        _ => Err(InvalidEncoding("not a boolean")),
    }
}
