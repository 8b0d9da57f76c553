//! PostgreSQL.

use scatterhoard_pending::{ColumnChange, RowContent, Value};
use sqlx::error::{BoxDynError, DatabaseError};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::{
    Arguments as _, AssertSqlSafe, Column as _, PgConnection, Postgres, Row as _, TypeInfo as _,
};

use super::dialect::{BATCH_NUMBER, ColumnTypes, Dialect};
use super::render::Rendered;
use super::rows::timestamp;
use super::table::{JsonRow, value};

impl Dialect for Postgres {
    // If this process stops during a transaction, its locks must not block other workers. A locked row must not occupy a
    // worker for long. The commit must be durable, because the cluster then removes the batch; all values of
    // `synchronous_commit` except `off` ensure that.
    const BEGIN: &'static str = "BEGIN; \
        SET LOCAL idle_in_transaction_session_timeout = '10s'; \
        SET LOCAL lock_timeout = '5s'; \
        SELECT set_config('synchronous_commit', 'on', true) \
        WHERE current_setting('synchronous_commit') = 'off'";
    const FOR_UPDATE: &'static str = " FOR UPDATE";
    const IS_REMOTE: bool = true;
    const LOCKS_MIGRATIONS: bool = true;

    /// With a type, because a prepared statement is used again for each equal text.
    fn placeholder(number: usize, value: &Value) -> Option<String> {
        let value_type = match value {
            // Without a type: it fits all columns.
            Value::Null => return None,
            Value::Bool(_) => "boolean",
            Value::Int(_) => "bigint",
            Value::Float(_) => "double precision",
            Value::Text(_) => "text",
            Value::Bytes(_) => "bytea",
            Value::Timestamp(_) => "timestamptz",
            // Can be assigned to `json`, `jsonb` and `text`.
            Value::Json(_) => "text::json",
        };
        Some(format!("${number}::{value_type}"))
    }

    fn reads_column(change: &ColumnChange) -> bool {
        match change {
            ColumnChange::Set(_) | ColumnChange::Add(_) => false,
            ColumnChange::List(_) | ColumnChange::Map(_) => !change.is_absolute(),
        }
    }

    fn readable(column: &str) -> String {
        format!("{column}::text")
    }

    /// By class: <https://www.postgresql.org/docs/current/errcodes-appendix.html>.
    fn is_temporary(error: &dyn DatabaseError) -> bool {
        let code = error.code().unwrap_or_default();
        // Connection, transaction state, read-only server, authentication, deadlock, resources, locks, shutdown, files,
        // internal errors.
        const CLASSES: [&str; 12] =
            ["08", "25", "28", "3D", "40", "53", "55", "57", "58", "72", "F0", "XX"];
        CLASSES.iter().any(|class| code.starts_with(class))
    }

    /// Includes the general codes of two temporary classes: 55000, for example for a view that cannot be updated, and
    /// XX000, which extensions use for invalid values.
    fn is_caused_by_row(error: &dyn DatabaseError) -> bool {
        !Self::is_temporary(error) || matches!(error.code().as_deref(), Some("55000" | "XX000"))
    }

    async fn execute(
        connection: &mut PgConnection,
        statement: Rendered<'_>,
    ) -> Result<u64, sqlx::Error> {
        let arguments = arguments(&statement.values).map_err(sqlx::Error::Encode)?;
        let query = sqlx::query_with(AssertSqlSafe(statement.sql), arguments);
        Ok(query.execute(connection).await?.rows_affected())
    }

    async fn fetch(
        connection: &mut PgConnection,
        statement: Rendered<'_>,
    ) -> Result<Option<Vec<Value>>, sqlx::Error> {
        let arguments = arguments(&statement.values).map_err(sqlx::Error::Encode)?;
        let query = sqlx::query_with(AssertSqlSafe(statement.sql), arguments);
        query.fetch_optional(connection).await?.as_ref().map(values).transpose()
    }

    /// As JSON, so that columns of any type can be read.
    fn with_batch_number(select: &str) -> String {
        format!("SELECT {BATCH_NUMBER}, (SELECT row_to_json(found)::text FROM ({select}) AS found)")
    }

    async fn fetch_row(
        connection: &mut PgConnection,
        statement: Rendered<'_>,
    ) -> Result<(Option<RowContent>, i64), sqlx::Error> {
        let arguments = arguments(&statement.values).map_err(sqlx::Error::Encode)?;
        let query = sqlx::query_as_with(AssertSqlSafe(statement.sql), arguments);
        let (number, row): (i64, Option<String>) = query.fetch_one(connection).await?;
        let content = row.map(|row| content(&row)).transpose().map_err(sqlx::Error::Decode)?;
        Ok((content, number))
    }

    async fn column_types(
        connection: &mut PgConnection,
        table: &str,
    ) -> Result<ColumnTypes, sqlx::Error> {
        // -1: without a length, so that a text that is too long is an error, and not truncated.
        const QUERY: &str = "SELECT attname::text, format_type(atttypid, -1) FROM pg_attribute \
                             WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";
        let rows = sqlx::query_as(QUERY).bind(table).fetch_all(connection).await?;
        Ok(rows.into_iter().collect())
    }

    async fn check_constraints(connection: &mut PgConnection) -> Result<i64, sqlx::Error> {
        sqlx::query("SET CONSTRAINTS ALL IMMEDIATE").execute(connection).await?;
        Ok(0)
    }
}

fn arguments(values: &[&Value]) -> Result<PgArguments, BoxDynError> {
    let mut arguments = PgArguments::default();
    for value in values {
        match value {
            Value::Null => arguments.add(None::<i64>),
            Value::Bool(value) => arguments.add(value),
            Value::Int(number) => arguments.add(number),
            Value::Float(number) => arguments.add(number),
            Value::Text(text) => arguments.add(text),
            Value::Bytes(bytes) => arguments.add(bytes),
            Value::Timestamp(micros) => arguments.add(timestamp(*micros)?),
            Value::Json(json) => arguments.add(json.as_str()),
        }?;
    }
    Ok(arguments)
}

fn values(row: &PgRow) -> Result<Vec<Value>, sqlx::Error> {
    let value = |(index, column): (usize, &sqlx::postgres::PgColumn)| {
        Ok(match column.type_info().name() {
            "INT8" => row.try_get::<Option<i64>, _>(index)?.into(),
            _ => row.try_get::<Option<String>, _>(index)?.into(),
        })
    };
    row.columns().iter().enumerate().map(value).collect()
}

/// Parses a row in JSON.
fn content(row: &str) -> Result<RowContent, BoxDynError> {
    let columns: JsonRow = serde_json::from_str(row)?;
    columns.into_iter().map(|(name, json)| Ok((name, value(json.get())?))).collect()
}
