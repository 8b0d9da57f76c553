//! Changes of a row as SQL statements.

use chrono::{DateTime, Utc};
use scatterhoard_pending::{
    ApplyError, BatchNumber, Change, Changes, ColumnChange, Columns, Identifier, Row, RowContent,
    Value,
};
use sqlx::error::BoxDynError;

use super::dialect::{ColumnTypes, Dialect};
use super::render::{Template, render};
use crate::BatchCounts;

pub(super) const AMBIGUOUS_KEY: &str = "the key matches more than one row";

/// Error of a statement.
#[derive(Debug, thiserror::Error)]
pub(super) enum StatementError {
    /// It fails each time.
    #[error("{0}")]
    Rejected(String),
    /// The same statement can succeed later.
    #[error("{0}")]
    Unavailable(String),
}

impl StatementError {
    pub(super) fn new<D: Dialect>(error: sqlx::Error) -> Self {
        let message = error.to_string();
        match error {
            sqlx::Error::Database(error) if D::is_temporary(&*error) => Self::Unavailable(message),
            sqlx::Error::Database(_)
            | sqlx::Error::Encode(_)
            | sqlx::Error::Decode(_)
            | sqlx::Error::ColumnDecode { .. } => Self::Rejected(message),
            _ => Self::Unavailable(message),
        }
    }

    /// Classifies the error of a statement that reads or changes a row of the application.
    fn of_row<D: Dialect>(error: sqlx::Error) -> Self {
        match error.as_database_error().is_some_and(|error| D::is_caused_by_row(error)) {
            true => Self::Rejected(error.to_string()),
            false => Self::new::<D>(error),
        }
    }
}

impl From<ApplyError> for StatementError {
    fn from(error: ApplyError) -> Self {
        Self::Rejected(error.to_string())
    }
}

/// Executes the changes of one row.
pub(super) struct RowWriter<'a, D: Dialect> {
    pub(super) connection: &'a mut D::Connection,
    pub(super) column_types: &'a ColumnTypes,
    pub(super) counts: &'a mut BatchCounts,
}

impl<D: Dialect> RowWriter<'_, D> {
    pub(super) async fn write(
        &mut self,
        row: &Row<'_>,
        changes: &Changes,
    ) -> Result<(), StatementError> {
        for change in changes.as_slice() {
            match change {
                Change::Update(columns) => {
                    if !self.update(row, columns).await? {
                        self.counts.missing_rows += 1;
                    }
                }
                Change::Put(columns) => self.put(row, columns).await?,
                Change::Delete => {
                    let delete = Template::new(
                        format!("DELETE FROM {}", quoted_table(row.table())),
                        Vec::new(),
                    );
                    self.execute_on_row(delete, row).await?;
                }
                Change::Statement { statement, .. } => {
                    let parameters = statement.parameters.clone();
                    self.execute(Template::new(&*statement.sql, parameters)).await?;
                }
            }
        }
        Ok(())
    }

    /// Creates the row if it does not exist. The update comes first: an `INSERT` would need a value for each `NOT NULL`
    /// column, also if the row exists.
    async fn put(&mut self, row: &Row<'_>, columns: &Columns) -> Result<(), StatementError> {
        if self.update(row, columns).await? {
            return Ok(());
        }
        let (absolute, relative): (Columns, Columns) =
            columns.iter().cloned().partition(|(_, change)| change.is_absolute());
        self.insert(row, &absolute).await?;
        // Not in the `INSERT`, because these columns have defaults.
        if !relative.is_empty() {
            self.update(row, &relative).await?;
        }
        Ok(())
    }

    async fn insert(&mut self, row: &Row<'_>, columns: &Columns) -> Result<(), StatementError> {
        let key: Vec<_> = row.key().collect();
        let is_key = |name: &Identifier<'_>| key.iter().any(|(key, _)| key == name);
        let key_names: Vec<_> = key.iter().map(|(name, _)| quoted(name)).collect();
        let mut insert = Template::default();
        let (mut names, mut placeholders, mut updates) =
            (key_names.clone(), Vec::new(), Vec::new());
        for (name, value) in &key {
            placeholders.push(self.placeholder(&mut insert, name, value.clone()));
        }
        for (name, change) in columns {
            // The key columns are in the list already.
            if !is_key(name) {
                let value = change.apply_to(&Value::Null)?;
                placeholders.push(self.placeholder(&mut insert, name, value));
                updates.push(format!("{0} = excluded.{0}", quoted(name)));
                names.push(quoted(name));
            }
        }
        let action = match updates.is_empty() {
            true => "NOTHING".to_owned(),
            false => format!("UPDATE SET {}", updates.join(", ")),
        };
        insert.sql = format!(
            "INSERT INTO {} ({}) VALUES ({}) ON CONFLICT ({}) DO {action}",
            quoted_table(row.table()),
            names.join(", "),
            placeholders.join(", "),
            key_names.join(", "),
        );
        self.execute(insert).await.map(drop)
    }

    /// Inserts a row with these columns.
    pub(super) async fn insert_new(
        &mut self,
        table: &str,
        columns: Vec<(Identifier<'_>, Value)>,
    ) -> Result<(), StatementError> {
        let mut insert = Template::default();
        let names: Vec<_> = columns.iter().map(|(name, _)| quoted(name)).collect();
        let placeholders = columns.into_iter();
        let placeholders: Vec<_> =
            placeholders.map(|(name, value)| self.placeholder(&mut insert, &name, value)).collect();
        let (names, placeholders) = (names.join(", "), placeholders.join(", "));
        insert.sql = format!("INSERT INTO {table} ({names}) VALUES ({placeholders})");
        self.execute(insert).await.map(drop)
    }

    /// Changes all columns with one statement. Returns false if the row does not exist.
    async fn update(&mut self, row: &Row<'_>, columns: &Columns) -> Result<bool, StatementError> {
        let Some(mut current) = self.read(row, columns).await? else { return Ok(false) };
        let mut update = Template::default();
        let mut assignments = Vec::with_capacity(columns.len());
        for (name, change) in columns {
            let column = quoted(name);
            assignments.push(match change {
                ColumnChange::Add(amount) if !D::reads_column(change) => {
                    update.values.push(Value::Int(*amount));
                    format!("{column} = COALESCE({column}, 0) + ?")
                }
                _ => {
                    let current = match D::reads_column(change) {
                        true => current.next().unwrap_or(Value::Null),
                        false => Value::Null,
                    };
                    let value = change.apply_to(&current)?;
                    format!("{column} = {}", self.placeholder(&mut update, name, value))
                }
            });
        }
        if assignments.is_empty() {
            // Finds out if the row exists, and locks it.
            let (name, _) = row.key().next().expect("a row has key columns");
            assignments.push(format!("{0} = {0}", quoted(&name)));
        }
        update.sql = format!("UPDATE {} SET {}", quoted_table(row.table()), assignments.join(", "));
        self.execute_on_row(update, row).await
    }

    /// Executes a statement with the condition for the row. Returns false if the row does not exist.
    async fn execute_on_row(
        &mut self,
        mut template: Template,
        row: &Row<'_>,
    ) -> Result<bool, StatementError> {
        self.push_key(&mut template, row);
        match self.execute(template).await? {
            0 => Ok(false),
            1 => Ok(true),
            2.. => Err(StatementError::Rejected(AMBIGUOUS_KEY.to_owned())),
        }
    }

    /// Returns the current values of the columns that are computed here; `None` if the row does not exist.
    async fn read(
        &mut self,
        row: &Row<'_>,
        columns: &Columns,
    ) -> Result<Option<std::vec::IntoIter<Value>>, StatementError> {
        let names = columns.iter().filter(|(_, change)| D::reads_column(change));
        let names: Vec<_> = names.map(|(name, _)| D::readable(&qualified(row, name))).collect();
        if names.is_empty() {
            return Ok(Some(Vec::new().into_iter()));
        }
        let sql = format!("SELECT {} FROM {}", names.join(", "), quoted_table(row.table()));
        let mut select = Template::new(sql, Vec::new());
        self.push_key(&mut select, row);
        select.sql += D::FOR_UPDATE;
        self.counts.statements += 1;
        let rendered = render(&select.sql, &select.values, D::placeholder);
        let rendered = rendered.map_err(StatementError::Rejected)?;
        let values =
            D::fetch(self.connection, rendered).await.map_err(StatementError::of_row::<D>)?;
        Ok(values.map(Vec::into_iter))
    }

    async fn execute(&mut self, template: Template) -> Result<u64, StatementError> {
        self.counts.statements += 1;
        let rendered = render(&template.sql, &template.values, D::placeholder);
        let rendered = rendered.map_err(StatementError::Rejected)?;
        D::execute(self.connection, rendered).await.map_err(StatementError::of_row::<D>)
    }

    /// Returns all columns of a row, and the number of the last batch of a bucket, from one snapshot.
    pub(super) async fn load(
        &mut self,
        row: &Row<'_>,
        bucket: &str,
    ) -> Result<(Option<RowContent>, BatchNumber), StatementError> {
        let mut select =
            Template::new(format!("SELECT * FROM {}", quoted_table(row.table())), [bucket.into()]);
        self.push_key(&mut select, row);
        select.sql = D::with_batch_number(&select.sql);
        let rendered = render(&select.sql, &select.values, D::placeholder);
        let rendered = rendered.map_err(StatementError::Rejected)?;
        let loaded = D::fetch_row(self.connection, rendered).await;
        let (content, number) = loaded.map_err(StatementError::new::<D>)?;
        Ok((content, BatchNumber(number.cast_unsigned())))
    }

    /// Appends the condition for the row.
    fn push_key(&self, template: &mut Template, row: &Row<'_>) {
        for (position, (name, value)) in row.key().enumerate() {
            template.sql += if position == 0 { " WHERE " } else { " AND " };
            let placeholder = self.placeholder(template, &name, value);
            template.sql += &format!("{} = {placeholder}", qualified(row, &name));
        }
    }

    /// Adds a value, and returns its placeholder.
    fn placeholder(&self, template: &mut Template, name: &Identifier<'_>, value: Value) -> String {
        let column_type = self.column_types.get(name.as_str()).map(String::as_str);
        let value = match (value, column_type) {
            // PostgreSQL would round it to 15 digits.
            (Value::Float(number), Some("numeric")) => Value::Text(number.to_string()),
            (value, _) => value,
        };
        let column_type = column_type.filter(|_| matches!(value, Value::Text(_)));
        template.values.push(value);
        match column_type {
            Some(column_type) => format!("CAST(? AS {column_type})"),
            None => "?".to_owned(),
        }
    }
}

/// Time of a [`Value::Timestamp`].
pub(super) fn timestamp(micros: i64) -> Result<DateTime<Utc>, BoxDynError> {
    DateTime::from_timestamp_micros(micros).ok_or_else(|| "the time is out of range".into())
}

/// A [`Value::Timestamp`] as text: RFC 3339, in UTC.
#[cfg(any(feature = "cache", feature = "sqlite"))]
pub(super) fn timestamp_text(micros: i64) -> Result<String, BoxDynError> {
    Ok(timestamp(micros)?.format("%Y-%m-%dT%H:%M:%S%.6f+00:00").to_string())
}

/// Returns true if the types of the table's columns are needed.
pub(super) fn needs_column_types(row: &Row<'_>, changes: &Changes) -> bool {
    let needs_type = |change: &ColumnChange| {
        matches!(change, ColumnChange::Set(Value::Text(_) | Value::Float(_)))
    };
    row.key().any(|(_, value)| matches!(value, Value::Text(_)))
        || changes.as_slice().iter().any(|change| match change {
            Change::Update(columns) | Change::Put(columns) => {
                columns.iter().any(|(_, change)| needs_type(change))
            }
            Change::Delete | Change::Statement { .. } => false,
        })
}

/// A table with quotes. `name`: checked, see [`Row::table`].
pub(super) fn quoted_table(name: &str) -> String {
    format!("\"{}\"", name.replace('.', "\".\""))
}

/// A column with its table. Without the table, SQLite reads the quoted name of an unknown column as a text:
/// <https://www.sqlite.org/quirks.html#dblquote>.
fn qualified(row: &Row<'_>, name: &Identifier<'_>) -> String {
    format!("{}.{}", quoted_table(row.table()), quoted(name))
}

fn quoted(name: &Identifier<'_>) -> String {
    format!("\"{name}\"")
}
