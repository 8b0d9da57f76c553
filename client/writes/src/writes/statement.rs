//! SQL statements of the application.

use std::fmt::Write as _;
use std::time::Duration;

use scatterhoard_pending::{Identifier, InvalidIdentifier, Operation, Row, Value};
use xxhash_rust::xxh3::xxh3_64;

use super::WriteError;
use crate::placeholders::replace_placeholders;

/// An SQL statement with parameters, which a worker executes once, after a delay.
///
/// ```
/// use std::time::Duration;
/// use scatterhoard_writes::Statement;
///
/// let publish = Statement::new("INSERT INTO feeds (id, data) VALUES (?, ?)")
///     .bind(17)
///     .bind("…")
///     .on_conflict(["id"])
///     .do_update(["data"])
///     .row("feeds", 17)
///     .delay(Duration::from_secs(60));
/// assert_eq!(
///     publish.sql(),
///     r#"INSERT INTO feeds (id, data) VALUES (?, ?) ON CONFLICT ("id") DO UPDATE SET "data" = excluded."data""#
/// );
/// ```
///
/// The placeholder is `?`, also for PostgreSQL, and `??` is a question mark, as in `data ?? 'key'`. With `$1`, `$2`, … as
/// placeholders, `?` is one, too. PostgreSQL parses a text for the type that the statement needs, such as `uuid`; where it
/// cannot infer one, as in `CALL`, write `?::uuid`.
///
/// Workers execute only texts that they were [started with](crate::WorkerBuilder::statement).
#[derive(Clone, Debug)]
pub struct Statement {
    sql: String,
    parameters: Vec<Value>,
    row: Option<Row<'static>>,
    delay: Duration,
    /// An error in a name; the write returns it.
    error: Option<WriteError>,
}

/// A statement whose conflicting rows need an action.
#[derive(Clone, Debug)]
#[must_use]
pub struct OnConflict(Statement);

impl Statement {
    /// Creates a statement.
    pub fn new(sql: impl Into<String>) -> Self {
        Self {
            sql: sql.into(),
            parameters: Vec::new(),
            row: None,
            delay: Duration::ZERO,
            error: None,
        }
    }

    /// Adds the value of the next placeholder. A list, such as `Vec<i64>`, is an array of JSON. PostgreSQL gets an array of its own
    /// where the statement needs one, as in `id = ANY(?)`.
    #[must_use]
    pub fn bind(mut self, value: impl Into<Value>) -> Self {
        self.parameters.push(value.into());
        self
    }

    /// Adds `ON CONFLICT` with these columns, which need a unique index. MySQL rejects the statement.
    pub fn on_conflict<C: AsRef<str>>(
        mut self,
        columns: impl IntoIterator<Item = C>,
    ) -> OnConflict {
        let columns = self.quoted(columns).join(", ");
        write!(self.sql, " ON CONFLICT ({columns})").expect("a String accepts all text");
        OnConflict(self)
    }

    /// Adds `RETURNING` with these columns, for `SqlSink::query`. Workers ignore the result. MySQL rejects the statement.
    #[must_use]
    pub fn returning<C: AsRef<str>>(mut self, columns: impl IntoIterator<Item = C>) -> Self {
        let columns = self.quoted(columns).join(", ");
        write!(self.sql, " RETURNING {columns}").expect("a String accepts all text");
        self
    }

    /// Names the row that the statement changes, by its column `id`. Operations on one row are executed in their order.
    /// Without a row, the order is undefined.
    #[must_use]
    pub fn row(self, table: &str, id: impl Into<Value>) -> Self {
        match Row::new(table, [("id", id)]) {
            Ok(row) => self.of_row(row),
            Err(error) => Self { error: Some(error.into()), ..self },
        }
    }

    /// As [`Self::row`], for any row.
    #[must_use]
    pub fn of_row(self, row: Row<'static>) -> Self {
        Self { row: Some(row), ..self }
    }

    /// Sets the minimum delay. Later operations on the row wait, too.
    #[must_use]
    pub fn delay(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// The text, for [`WorkerBuilder::statement`](crate::WorkerBuilder::statement).
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    pub(super) fn operation(self) -> Result<(Row<'static>, Operation<'static>), WriteError> {
        self.check()?;
        let row = match self.row {
            Some(row) => row,
            // Any row: this distributes the statements over the buckets.
            None => Row::new("statements", [("hash", hash(&self.sql, &self.parameters))])?,
        };
        let statement =
            scatterhoard_pending::Statement { sql: self.sql, parameters: self.parameters };
        let delay_ms = u64::try_from(self.delay.as_millis()).unwrap_or(u64::MAX);
        Ok((row, Operation::Statement { statement, delay_ms }))
    }

    /// For a direct write.
    #[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
    pub(crate) fn for_now(self) -> Result<scatterhoard_pending::Statement, WriteError> {
        self.check()?;
        if !self.delay.is_zero() {
            return Err(WriteError::InvalidStatement("a direct write has no delay".to_owned()));
        }
        Ok(scatterhoard_pending::Statement { sql: self.sql, parameters: self.parameters })
    }

    fn check(&self) -> Result<(), WriteError> {
        self.error.clone().map_or(Ok(()), Err)?;
        let checked = replace_placeholders(&self.sql, self.parameters.len(), |_, _| {});
        checked.map(drop).map_err(WriteError::InvalidStatement)
    }

    fn quoted<C: AsRef<str>>(&mut self, columns: impl IntoIterator<Item = C>) -> Vec<String> {
        let mut quote = |column: C| match Identifier::new(column.as_ref()) {
            Ok(name) => format!("\"{name}\""),
            Err(InvalidIdentifier) => {
                self.error = Some(InvalidIdentifier.into());
                String::new()
            }
        };
        columns.into_iter().map(&mut quote).collect()
    }
}

impl OnConflict {
    /// Overwrites these columns of the existing row with the new values.
    #[must_use]
    pub fn do_update<C: AsRef<str>>(self, columns: impl IntoIterator<Item = C>) -> Statement {
        let Self(mut statement) = self;
        let columns = statement.quoted(columns);
        let columns: Vec<_> =
            columns.iter().map(|column| format!("{column} = excluded.{column}")).collect();
        statement.sql += " DO UPDATE SET ";
        statement.sql += &columns.join(", ");
        statement
    }

    /// Keeps the existing row.
    #[must_use]
    pub fn do_nothing(self) -> Statement {
        let Self(mut statement) = self;
        statement.sql += " DO NOTHING";
        statement
    }
}

fn hash(sql: &str, parameters: &[Value]) -> i64 {
    xxh3_64(format!("{sql}{parameters:?}").as_bytes()).cast_signed()
}
