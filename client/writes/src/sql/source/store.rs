//! The columns that are written for a value. A column keeps its exact value if a load of it would return the stored field.
//!
//! A field may hold only a part of its column: an `f64` of a `numeric`, or a struct of a document. Then the current row is
//! loaded, and each field that equals the loaded one is replaced by the value of its column. It is left out only if that
//! value cannot be written: two concurrent stores would then mix their rows.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_pending::{Json, Row, RowContent, Value};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tracing::warn;

use super::exact::{is_exact, plain_types};
use super::{Omissions, Queue, SqlSource};
use crate::sql::catalog::{ColumnDefault, ColumnType, Kind, Table};
use crate::sql::database::{Database, Failure};
use crate::sql::dialect::{Dialect, Usage};
use crate::sql::fields::{Fields, has_documents, struct_fields};
use crate::sql::loads::Form;
use crate::sql::rows::parameter;
use crate::sql::session::TableRow;
use crate::sql::values::{document, parse_time, with_sqlite_time};
use crate::sql::{AnyDatabase, with_database};
use crate::{Reason, SinkError, WriteError};

/// Times for which a write through a queue waits for the types of the columns: if they are unknown, or only old.
const UNKNOWN_TYPES_TIMEOUT: Duration = Duration::from_secs(5);
const OLD_TYPES_TIMEOUT: Duration = Duration::from_millis(200);

/// The same for the current row.
const ROW_TIMEOUT: Duration = Duration::from_secs(2);

/// After a failure to read, writes through a queue do not wait for the database for this time.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Lets writes through a queue continue while the database is down.
#[derive(Default)]
pub(super) struct LastReads {
    table: Option<(String, Arc<Table>)>,
    types_retry_at: Option<Instant>,
    rows_retry_at: Option<Instant>,
}

/// The row that a store replaces.
struct Current {
    content: RowContent,
    /// Those of the value that a load returns.
    fields: Fields,
}

impl<K> SqlSource<K> {
    pub(super) async fn columns<V: Serialize + DeserializeOwned>(
        &self,
        row: &Row<'static>,
        stored: &V,
        fields: &Fields,
    ) -> Result<TableRow, WriteError> {
        let table = self.table(row.table()).await?;
        let invalid = |error: Reason| WriteError::InvalidJson(error.to_string());
        let mut columns = fields.columns(table.as_deref()).map_err(invalid)?;
        let declared = struct_fields::<V>();
        let Some(table) = table else {
            let is_whole = declared
                .is_some_and(|names| names.iter().all(|it| !self.is_omitted(row, fields, it)));
            // Such a field may hold only a part of its column.
            let is_lossy = columns.iter().any(|(name, value)| {
                matches!(value, Value::Json(_) | Value::Float(_))
                    && !self.is_read_only(name.as_str())
            });
            if is_lossy
                || fields.is_ambiguous()
                || (self.omissions == Omissions::Refuse && !is_whole)
            {
                return Err(WriteError::NotDone("the types of the columns are unknown".to_owned()));
            }
            columns.retain(|(name, _)| !self.is_read_only(name.as_str()));
            return Ok(columns);
        };
        self.check_omissions(row, fields, &table, declared.unwrap_or_default().iter().copied())?;
        fields.check_types::<V>(&columns, &table).map_err(invalid)?;
        let types = plain_types(stored, &columns);
        let is_exact = columns.iter().zip(types).all(|((name, value), field_type)| {
            let column = table.column(name.as_str()).ok().filter(|it| self.is_writable(it));
            column.is_none_or(|column| {
                // The value may be from a pending row that lacks the default.
                (!column.default.is_computed() || row.key().any(|(key, _)| key == *name))
                    && field_type.is_some_and(|it| is_exact(it, value, column))
            })
        });
        columns.retain(|(name, _)| {
            !self.is_read_only(name.as_str())
                && table.column(name.as_str()).ok().is_none_or(|it| self.is_writable(it))
        });
        // Only a loaded value shows the fields of a flattened `Option`.
        let may_omit = declared.is_none()
            && self.omissions != Omissions::Allow
            && table
                .columns
                .values()
                .any(|it| self.is_writable(it) && self.is_omitted(row, fields, &it.name));
        if may_omit || !is_exact {
            let unknown =
                |error| WriteError::NotDone(format!("the current row is unknown: {error}"));
            if let Some(current) = self.current::<V>(row, &table).await.map_err(unknown)? {
                self.check_omissions(row, fields, &table, current.fields.names())?;
                current.keep_unchanged(&mut columns, fields, &table);
            }
        }
        self.warn_quoted_document(row, &columns);
        with_database!(self.sink, database => database.check(&table, &columns))?;
        Ok(columns)
    }

    fn is_read_only(&self, name: &str) -> bool {
        self.read_only.iter().any(|column| column == name)
    }

    fn is_writable(&self, column: &ColumnType) -> bool {
        column.default != ColumnDefault::Generated && !self.is_read_only(&column.name)
    }

    fn is_omitted(&self, row: &Row<'_>, fields: &Fields, name: &str) -> bool {
        fields.json(name).is_none()
            && !self.is_read_only(name)
            && !row.key().any(|(key, _)| key.as_str() == name)
    }

    /// `names`: fields that a loaded value can have.
    fn check_omissions<'a>(
        &self,
        row: &Row<'_>,
        fields: &Fields,
        table: &Table,
        mut names: impl Iterator<Item = &'a str>,
    ) -> Result<(), WriteError> {
        let has_column =
            |name| table.column(name).is_ok_and(|it| it.name == name && self.is_writable(it));
        match names.find(|name| self.is_omitted(row, fields, name) && has_column(name)) {
            Some(field) if self.omissions == Omissions::Refuse => {
                Err(WriteError::Rejected(format!(
                    "column {field} would keep its value, because the field is not serialized: \
                 serialize it, declare it with `read_only`, or allow this with `partial`"
                )))
            }
            Some(_) | None => Ok(()),
        }
    }

    fn warn_quoted_document(&self, row: &Row<'_>, columns: &TableRow) {
        if let Some(column) = quoted_document(columns)
            && self.catalog().warnings.is_first(&["quoted", row.table(), column])
        {
            warn!(
                table = row.table(),
                column, "a text with a document is stored as a JSON string; use serde_json::Value"
            );
        }
    }

    /// Returns `None` if the row does not exist, or no program can have loaded it.
    async fn current<V: Serialize + DeserializeOwned>(
        &self,
        row: &Row<'static>,
        table: &Table,
    ) -> Result<Option<Current>, Reason> {
        let load = self.load_row(row, Form::Stored);
        let loaded = if let Queue::ReadAndWrite(_) = self.queue {
            let no_answer = || Reason::from(SinkError::Unavailable("no answer in time".to_owned()));
            if self.last_reads.lock().rows_retry_at.is_some_and(|at| Instant::now() < at) {
                return Err(no_answer());
            }
            timeout(ROW_TIMEOUT, load).await.map_err(|_| {
                self.last_reads.lock().rows_retry_at = Some(Instant::now() + RETRY_PAUSE);
                no_answer()
            })?
        } else {
            load.await
        };
        let Some(content) = loaded?.content else { return Ok(None) };
        let fields = self.value::<V>(row, content.clone(), table).and_then(|it| Fields::new(&it));
        Ok(fields.ok().map(|fields| Current { content, fields }))
    }

    /// Returns the definition of a table; `None` only for a write through a queue.
    async fn table(&self, name: &str) -> Result<Option<Arc<Table>>, WriteError> {
        let read = async { with_database!(self.sink, database => database.table(name).await) };
        if !matches!(self.queue, Queue::ReadAndWrite(_)) {
            return Ok(Some(read.await.map_err(Failure::of_direct_write)?));
        }
        let (old, retry_at) = {
            let last = self.last_reads.lock();
            let old = last.table.as_ref().filter(|(last, _)| last == name);
            (old.map(|(_, table)| Arc::clone(table)), last.types_retry_at)
        };
        if retry_at.is_some_and(|at| Instant::now() < at) {
            return Ok(old);
        }
        let wait = if old.is_some() { OLD_TYPES_TIMEOUT } else { UNKNOWN_TYPES_TIMEOUT };
        let Ok(Ok(table)) = timeout(wait, read).await else {
            self.last_reads.lock().types_retry_at = Some(Instant::now() + RETRY_PAUSE);
            return Ok(old);
        };
        self.last_reads.lock().table = Some((name.to_owned(), Arc::clone(&table)));
        Ok(Some(table))
    }
}

impl Current {
    fn keep_unchanged(mut self, columns: &mut TableRow, fields: &Fields, table: &Table) {
        let normalized = |json: &str| Json::new(json).map(Json::normalized).ok();
        columns.retain_mut(|(name, value)| {
            let name = name.as_str();
            let (Some(old), Some(new), Ok(column)) =
                (self.fields.json(name), fields.json(name), table.column(name))
            else {
                return true;
            };
            let is_unchanged = old == new || normalized(old) == normalized(new);
            match self.content.remove(name) {
                // The row is pending, and will get the default.
                None => return !(is_unchanged && column.default.is_computed()),
                Some(Value::Json(number))
                    if is_unchanged
                        && matches!(column.kind, Kind::Numeric(_))
                        && !column.is_array =>
                {
                    *value = number.as_str().into();
                }
                Some(current) if is_unchanged && is_converted(&current, column) => return false,
                // A queue merges later operations on lists and maps only with arrays, objects and `NULL`.
                Some(Value::Json(json)) if is_unchanged && json.as_str() == "null" => return false,
                Some(Value::Text(text)) if is_unchanged && matches!(value, Value::Json(_)) => {
                    *value = Json::new(&*text).map_or(Value::Text(text), Value::Json);
                }
                Some(current) if is_unchanged => *value = current,
                // The field is the text of a document.
                Some(Value::Json(current))
                    if old.starts_with('"')
                        && !current.as_str().starts_with('"')
                        && has_documents(column) =>
                {
                    if let Ok(Ok(json)) = serde_json::from_str::<String>(new).map(Json::new) {
                        *value = Value::Json(json);
                    }
                }
                Some(_) => {}
            }
            true
        });
    }
}

/// Returns true if writing a loaded value would not restore its column.
fn is_converted(loaded: &Value, column: &ColumnType) -> bool {
    match loaded {
        // `hstore`, or a composite type.
        Value::Json(_) => column.is_strict && column.kind == Kind::Other && !column.is_array,
        Value::Text(text) if !column.is_strict && column.has_time_option => parse_time(text)
            .is_some_and(|it| with_sqlite_time(Value::Timestamp(it.timestamp_micros())) != *loaded),
        _ => false,
    }
}

/// Returns a column for JSON that gets a string with an array or object in it.
fn quoted_document(columns: &TableRow) -> Option<&str> {
    columns.iter().find_map(|(name, value)| {
        let Value::Json(json) = value else { return None };
        document(&serde_json::from_str::<String>(json.as_str()).ok()?).map(|_| name.as_str())
    })
}

impl<D: Dialect> Database<D> {
    /// Checks values for a table, as far as that is possible without the database.
    fn check(&self, table: &Table, columns: &TableRow) -> Result<(), SinkError> {
        let checked = columns.iter().try_for_each(|(name, value)| {
            parameter::<D>(table, name, value.clone(), Usage::Stored).map(drop)
        });
        checked.map_err(|error| Failure::from(error).of_direct_write())
    }
}
