//! Loads of rows, with their receipts and pending operations.

use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_pending::{BatchNumber, Identifier, Json, Row, RowContent, Value};
use tracing::warn;

use super::catalog::{ColumnDefault, Kind, Table};
use super::database::{Database, Failure};
use super::dialect::{Dialect, Record, Usage};
use super::render::Rendered;
use super::rows::loaded;
use super::session::Session;
use super::statement_error::StatementError;
use super::values::document;
use crate::writes::Loaded;
use crate::{Reason, Writes};

/// The content of a row, and the number of the last batch of its bucket, at one moment.
pub(super) type Snapshot = (Option<RowContent>, BatchNumber);

impl<D: Dialect> Database<D> {
    /// Returns all columns of a row, and the number of the last batch of a bucket, from one snapshot.
    pub(super) async fn load(
        &self,
        row: &Row<'_>,
        bucket: &str,
        form: Form,
    ) -> Result<Snapshot, Reason> {
        Ok(self.load_many(&[(row, bucket)], form).await?.remove(0))
    }

    /// As [`Self::load`] for rows of one table, each with the name of its bucket. There must be at least one.
    pub(super) async fn load_many(
        &self,
        rows: &[(&Row<'_>, &str)],
        form: Form,
    ) -> Result<Vec<Snapshot>, Reason> {
        let mut guard = self.acquire().await?;
        let result = async {
            let mut session = self.begin_read(&mut guard.connection).await?;
            let records = session.load_many(rows).await?;
            let table = session.table(rows[0].0.table()).await?;
            let mut snapshots = Vec::with_capacity(rows.len());
            for (position, (mut record, number)) in records.into_iter().enumerate() {
                if let (Some(record), Form::Stored) = (&mut record, form) {
                    session.find_json_nulls(&table, rows[position].0, record).await?;
                }
                snapshots.push((record.map(|record| form.content(record, &table)), number));
            }
            Ok(snapshots)
        };
        let result = result.await;
        guard.finish(result).map_err(Failure::into_reason)
    }

    /// Returns a row as it will be after its pending operations. `first` replaces the first read of the database.
    pub(super) async fn load_with_pending(
        &self,
        writes: &Writes,
        row: &Row<'_>,
        first: Option<Snapshot>,
        form: Form,
        read_only: &[String],
    ) -> Result<Loaded, Reason> {
        let first = Mutex::new(first);
        let load = |bucket: String| {
            let first = first.lock().take();
            Box::pin(async move {
                match first {
                    Some(snapshot) => Ok(snapshot),
                    None => self.load(row, &bucket, form).await,
                }
            })
        };
        let defaults = async {
            let mut defaults = Box::pin(self.defaults(row.table(), form)).await?;
            defaults.extend(row.key().map(|(name, value)| (name.to_string(), value)));
            Ok(defaults)
        };
        let loaded = writes.load_with_defaults(row, load, defaults).await?;
        if let Some(content) = &loaded.content
            && loaded.is_provisional
            && let Some(table) = self.catalog.tables.get(row.table())
        {
            for (column, it) in &table.columns {
                if it.default.is_computed()
                    && !content
                        .keys()
                        .chain(read_only)
                        .any(|name| name.eq_ignore_ascii_case(column))
                    && self.catalog.warnings.is_first(&["default", row.table(), column])
                {
                    warn!(
                        table = row.table(),
                        column,
                        "a new row is loaded without the default of this column while it is pending; \
                         set the column in new rows, or declare it with `read_only`"
                    );
                }
            }
        }
        Ok(loaded)
    }

    /// Returns the constant defaults of a table.
    async fn defaults(&self, name: &str, form: Form) -> Result<RowContent, Reason> {
        let table = self.table(name).await.map_err(Failure::into_reason)?;
        if let Some(defaults) = table.defaults.get() {
            return Ok(form.content(defaults.clone(), &table));
        }
        let mut guard = self.acquire().await?;
        let result =
            async { Ok(self.begin_read(&mut guard.connection).await?.defaults(&table).await?) };
        let result = result.await;
        let defaults = guard.finish(result).map_err(Failure::into_reason)?;
        Ok(form.content(table.defaults.get_or_init(|| defaults).clone(), &table))
    }

    /// Returns the definition of a table.
    pub(super) async fn table(&self, name: &str) -> Result<Arc<Table>, Failure> {
        if let Some(table) = self.catalog.tables.get(name) {
            return Ok(table);
        }
        let mut guard = self.acquire().await.map_err(Failure::Sink)?;
        let result = async { Ok(self.begin_read(&mut guard.connection).await?.table(name).await?) };
        let result = result.await;
        guard.finish(result)
    }
}

impl<D: Dialect> Session<'_, D> {
    /// Replaces `NULL` by JSON's `null` where a column has that.
    async fn find_json_nulls(
        &mut self,
        table: &Table,
        row: &Row<'_>,
        record: &mut Record,
    ) -> Result<(), StatementError> {
        for (name, value) in record {
            if *value == Value::Null
                && table.column(name).is_ok_and(|it| it.kind == Kind::Json && it.is_strict)
                && let Ok(name) = Identifier::new(name.as_str())
                && let Some([_, Value::Text(text)]) =
                    self.select(table, row, &[&name], "").await?.as_deref()
                && text.trim() == "null"
            {
                *value = Value::Json(Json::new("null").expect("valid"));
            }
        }
        Ok(())
    }

    async fn defaults(&mut self, table: &Table) -> Result<Record, StatementError> {
        let mut sql = "SELECT 1".to_owned();
        for column in table.columns.values() {
            if let ColumnDefault::Constant(expression) = &column.default {
                sql += &format!(", {expression} AS {}", D::quoted(&column.name));
            }
        }
        let records = self.fetch_records(Rendered { sql, values: Vec::new() }).await?;
        let mut defaults = loaded::<D>(records.into_iter().flatten().skip(1).collect(), table);
        for (name, value) in &mut defaults {
            // SQLite converts a default like any value: '0' is a number in a column for integers.
            let column = table.column(name)?;
            if !column.is_strict
                && let Ok(stored) = D::parameter(value.clone(), column, Usage::Stored)
            {
                *value = stored.value;
            }
        }
        Ok(defaults)
    }
}

/// The form of loaded values.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// Numbers and truth values are not documents.
    Values,
    /// For the fields of a type. Decimal fractions keep their digits, and SQLite's texts in columns for JSON are documents.
    Fields,
    /// As `Fields`, and exact enough to be written again.
    Stored,
}

impl Form {
    fn content(self, record: Record, table: &Table) -> RowContent {
        let column = |(name, value): (String, Value)| {
            let is_json = table.column(&name).is_ok_and(|column| column.kind == Kind::Json);
            (name, self.convert(value, is_json))
        };
        record.into_iter().map(column).collect()
    }

    fn convert(self, value: Value, is_json: bool) -> Value {
        match (self, value) {
            (Self::Values, Value::Json(json)) if !json.as_str().starts_with(['"', '[', '{']) => {
                super::values::value(json.as_str()).unwrap_or(Value::Json(json))
            }
            (Self::Fields | Self::Stored, Value::Text(text)) if is_json => {
                document(&text).map_or(Value::Text(text), Value::Json)
            }
            (_, value) => value,
        }
    }
}
