//! SQLite.

use scatterhoard_pending::{ColumnChange, RowContent, Value};
use sqlx::error::{BoxDynError, DatabaseError};
use sqlx::sqlite::{SqliteArguments, SqliteRow};
use sqlx::{
    Arguments as _, AssertSqlSafe, Column as _, Row as _, Sqlite, SqliteConnection, TypeInfo as _,
    ValueRef as _,
};

use super::dialect::{BATCH_NUMBER, ColumnTypes, Dialect};
use super::render::Rendered;
use super::rows::{AMBIGUOUS_KEY, timestamp_text};

impl Dialect for Sqlite {
    // Locks the database now: a lock that is requested after a read can fail.
    const BEGIN: &'static str = "BEGIN IMMEDIATE";
    const FOR_UPDATE: &'static str = "";
    const IS_REMOTE: bool = false;
    const LOCKS_MIGRATIONS: bool = false;

    fn placeholder(number: usize, _value: &Value) -> Option<String> {
        Some(format!("?{number}"))
    }

    /// Also for additions: SQLite converts a sum of more than 64 bits to a floating-point number.
    fn reads_column(change: &ColumnChange) -> bool {
        !change.is_absolute()
    }

    fn readable(column: &str) -> String {
        column.to_owned()
    }

    /// By the primary result code: <https://www.sqlite.org/rescode.html>.
    fn is_temporary(error: &dyn DatabaseError) -> bool {
        let code = error.code().and_then(|code| code.parse::<i32>().ok()).unwrap_or_default();
        // PERM, BUSY, LOCKED, NOMEM, READONLY, INTERRUPT, IOERR, CORRUPT, FULL, CANTOPEN, PROTOCOL, SCHEMA, AUTH, NOTADB.
        matches!(code & 0xff, 3 | 5..=11 | 13..=15 | 17 | 23 | 26)
    }

    async fn execute(
        connection: &mut SqliteConnection,
        statement: Rendered<'_>,
    ) -> Result<u64, sqlx::Error> {
        let arguments = arguments(&statement.values).map_err(sqlx::Error::Encode)?;
        let query = sqlx::query_with(AssertSqlSafe(statement.sql), arguments);
        Ok(query.execute(connection).await?.rows_affected())
    }

    async fn fetch(
        connection: &mut SqliteConnection,
        statement: Rendered<'_>,
    ) -> Result<Option<Vec<Value>>, sqlx::Error> {
        let arguments = arguments(&statement.values).map_err(sqlx::Error::Encode)?;
        let query = sqlx::query_with(AssertSqlSafe(statement.sql), arguments);
        query.fetch_optional(connection).await?.as_ref().map(values).transpose()
    }

    fn with_batch_number(select: &str) -> String {
        format!(
            "SELECT {BATCH_NUMBER}, found.* FROM (SELECT 1) \
             LEFT JOIN (SELECT 1 AS \"row exists\", * FROM ({select})) AS found ON TRUE LIMIT 2"
        )
    }

    async fn fetch_row(
        connection: &mut SqliteConnection,
        statement: Rendered<'_>,
    ) -> Result<(Option<RowContent>, i64), sqlx::Error> {
        let arguments = arguments(&statement.values).map_err(sqlx::Error::Encode)?;
        let query = sqlx::query_with(AssertSqlSafe(statement.sql), arguments);
        // A prepared statement would not have columns that are added to the table later.
        let rows = query.persistent(false).fetch_all(connection).await?;
        let [row] = &rows[..] else { return Err(sqlx::Error::Decode(AMBIGUOUS_KEY.into())) };
        let names = row.columns().iter().map(|column| column.name().to_owned());
        let mut columns = names.zip(values(row)?).skip(1);
        let exists = columns.next().is_some_and(|(_, exists)| exists != Value::Null);
        Ok((exists.then(|| columns.collect()), row.try_get(0)?))
    }

    async fn column_types(
        _connection: &mut SqliteConnection,
        _table: &str,
    ) -> Result<ColumnTypes, sqlx::Error> {
        Ok(ColumnTypes::new())
    }

    async fn check_constraints(connection: &mut SqliteConnection) -> Result<i64, sqlx::Error> {
        const QUERY: &str = "SELECT count(*) FROM pragma_foreign_key_check";
        sqlx::query_scalar(QUERY).fetch_one(connection).await
    }
}

fn arguments(values: &[&Value]) -> Result<SqliteArguments, BoxDynError> {
    let mut arguments = SqliteArguments::default();
    for value in values {
        match value {
            Value::Null => arguments.add(None::<i64>),
            Value::Bool(value) => arguments.add(*value),
            Value::Int(number) => arguments.add(*number),
            Value::Float(number) => arguments.add(*number),
            Value::Text(text) => arguments.add(text.clone()),
            Value::Bytes(bytes) => arguments.add(bytes.clone()),
            Value::Timestamp(micros) => arguments.add(timestamp_text(*micros)?),
            Value::Json(json) => arguments.add(json.as_str().to_owned()),
        }?;
    }
    Ok(arguments)
}

fn values(row: &SqliteRow) -> Result<Vec<Value>, sqlx::Error> {
    let value = |index| {
        let raw = row.try_get_raw(index)?;
        // The type of `NULL` would be that of the column.
        if raw.is_null() {
            return Ok(Value::Null);
        }
        Ok(match raw.type_info().name() {
            "INTEGER" => row.try_get_unchecked::<i64, _>(index)?.into(),
            "REAL" => row.try_get_unchecked::<f64, _>(index)?.into(),
            "BLOB" => row.try_get_unchecked::<Vec<u8>, _>(index)?.into(),
            _ => row.try_get_unchecked::<String, _>(index)?.into(),
        })
    };
    (0..row.len()).map(value).collect()
}
