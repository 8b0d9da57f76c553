//! A model of the database that applies operations one by one, written independently of the merging.

use std::collections::BTreeMap;

use scatterhoard_pending::{ColumnOperation, Json, Operation, RowContent, Value as Cell};
use serde_json::{Map, Value};

/// A row of the model; `None` if it does not exist.
pub(crate) type ModelRow = Option<BTreeMap<String, Value>>;

/// The statement of the tests. It does not commute with additions.
pub(crate) const MIRROR: &str = "UPDATE posts SET likes = 3 - likes WHERE id = ?";

/// Applies one operation.
pub(crate) fn apply(row: &mut ModelRow, operation: &Operation<'_>) {
    match operation {
        Operation::Column { column, operation } => {
            if let Some(columns) = row {
                let cell = columns.entry(column.as_str().to_owned()).or_insert(Value::Null);
                apply_to_column(cell, operation);
            }
        }
        Operation::Put(values) => {
            let columns = row.get_or_insert_default();
            for (name, value) in values {
                columns.insert(name.as_str().to_owned(), cell(value));
            }
        }
        Operation::Delete => *row = None,
        Operation::Statement { statement, .. } => {
            assert_eq!(statement.sql, MIRROR);
            if let Some(columns) = row {
                let likes = columns.entry("likes".to_owned()).or_insert(Value::Null);
                *likes = (3 - likes.as_i64().unwrap_or(0)).into();
            }
        }
    }
}

fn apply_to_column(cell: &mut Value, operation: &ColumnOperation) {
    let parse = |json: &Json| serde_json::from_str::<Value>(json.as_str()).expect("valid JSON");
    match operation {
        ColumnOperation::Add(amount) => *cell = (cell.as_i64().unwrap_or(0) + amount).into(),
        ColumnOperation::Set(number) => *cell = (*number).into(),
        ColumnOperation::Push(element) => list(cell).push(parse(element)),
        ColumnOperation::Remove(element) => {
            let removed = parse(element);
            list(cell).retain(|element| *element != removed);
        }
        ColumnOperation::Clear => *cell = Value::Array(Vec::new()),
        ColumnOperation::SetMembers(members) => {
            map(cell).extend(members.iter().map(|(key, value)| (key.clone(), parse(value))));
        }
        ColumnOperation::RemoveMember(key) => drop(map(cell).remove(key)),
    }
}

fn list(cell: &mut Value) -> &mut Vec<Value> {
    if cell.is_null() {
        *cell = Value::Array(Vec::new());
    }
    cell.as_array_mut().expect("the tests use each column for one kind of operation")
}

fn map(cell: &mut Value) -> &mut Map<String, Value> {
    if cell.is_null() {
        *cell = Value::Object(Map::new());
    }
    cell.as_object_mut().expect("the tests use each column for one kind of operation")
}

/// The content of a row in the form of the model.
pub(crate) fn to_model(content: &Option<RowContent>) -> ModelRow {
    let cells = |content: &RowContent| {
        content.iter().map(|(name, value)| (name.clone(), cell(value))).collect()
    };
    content.as_ref().map(cells)
}

fn cell(value: &Cell) -> Value {
    match value {
        Cell::Null => Value::Null,
        Cell::Int(number) => (*number).into(),
        Cell::Text(text) => text.as_str().into(),
        Cell::Json(json) => serde_json::from_str(json.as_str()).expect("valid JSON"),
        other => panic!("the tests do not use {other:?}"),
    }
}
