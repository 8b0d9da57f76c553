//! Conversion of rows to types that can also be serialized, which shows what they have understood. Pure.
//!
//! serde buffers the columns for `flatten` and for tagged enums without asking for a type. A flattened `Option` even turns
//! an error into `None`. So other forms of these columns are tried.

use scatterhoard_pending::Value;
use scatterhoard_pending::numbers::Decimal;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Error;

use super::catalog::{ColumnType, Kind, Table};
use super::dialect::Record;
use super::fields::{Fields, struct_fields};
use super::record::from_record;
use super::values::{TimeForm, document};
use crate::SqlOptions;

/// As [`from_record`].
pub(super) fn restore<T: Serialize + DeserializeOwned>(
    record: Record,
    table: &Table,
    options: &SqlOptions,
) -> Result<T, Error> {
    let mut best = from_record::<T>(&record, options);
    if struct_fields::<T>().is_some() {
        return best;
    }
    let fields_of = |it: &Result<T, Error>| Fields::new(it.as_ref().ok()?).ok();
    let mut fields = fields_of(&best);
    let others = other_forms(&record, fields.as_ref(), table, options);
    let mut record = record;
    for other in others {
        let value = from_record(&other, options);
        let other_fields = fields_of(&value);
        if other_fields.as_ref().map(Fields::count) > fields.as_ref().map(Fields::count) {
            best = value;
            fields = other_fields;
            record = other;
        }
    }
    match fields.and_then(|fields| with_digits(&record, &fields, table)) {
        Some(exact) => from_record(&exact, options).or(best),
        None => best,
    }
}

/// Returns the record with other forms of the columns that have no field yet.
fn other_forms(
    record: &Record,
    fields: Option<&Fields>,
    table: &Table,
    options: &SqlOptions,
) -> Vec<Record> {
    let mut forms = Vec::new();
    let times = TimeForm::all(options).iter().copied().map(Some);
    for time in [None].into_iter().chain(times) {
        for has_documents in [false, true] {
            let convert = |value: &Value, column: &ColumnType| match value {
                _ if column.is_timestamp() => time?.of(value),
                Value::Int(number @ 0..=1) if column.declared.starts_with("BOOL") => {
                    Some(Value::Bool(*number == 1))
                }
                Value::Text(text) if has_documents => document(text).map(Value::Json),
                _ => None,
            };
            let form = converted(record, |name, value| match fields.and_then(|it| it.json(name)) {
                Some(_) => None,
                None => convert(value, table.column(name).ok()?),
            });
            if let Some(form) = form.filter(|it| !forms.contains(it)) {
                forms.push(form);
            }
        }
    }
    forms
}

/// Returns the record with texts for the numbers whose fields are serialized as texts.
fn with_digits(record: &Record, fields: &Fields, table: &Table) -> Option<Record> {
    converted(record, |name, value| {
        let is_text = fields.json(name)?.contains('"');
        match (value, table.column(name).ok()?.kind) {
            (Value::Float(number), _) if is_text => Some(number.to_string().into()),
            (Value::Json(json), Kind::Numeric(_)) if is_text => {
                let quoted = json.as_str().split_inclusive(['[', ',', ']']).map(|part| {
                    let (number, end) = part.split_at(part.trim_end_matches(['[', ',', ']']).len());
                    Decimal::parse(number)
                        .map_or_else(|| part.to_owned(), |_| format!("\"{number}\"{end}"))
                });
                super::values::value(&quoted.collect::<String>()).ok()
            }
            _ => None,
        }
    })
}

/// Returns `None` if no column is converted.
fn converted(record: &Record, convert: impl Fn(&str, &Value) -> Option<Value>) -> Option<Record> {
    let mut result = None;
    for (position, (name, value)) in record.iter().enumerate() {
        if let Some(value) = convert(name, value) {
            result.get_or_insert_with(|| record.clone())[position].1 = value;
        }
    }
    result
}
