//! Differences between the databases.

use std::collections::HashMap;

use scatterhoard_pending::{ColumnChange, RowContent, Value};
use sqlx::Database;
use sqlx::error::DatabaseError;

use super::render::Rendered;

/// Types of the columns of a table, for conversions of texts. Empty if the database needs none.
pub(super) type ColumnTypes = HashMap<String, String>;

/// The number of the last batch of a bucket; 0 if there was none.
pub(super) const BATCH_NUMBER: &str =
    "COALESCE((SELECT number FROM scatterhoard_batches WHERE bucket = ?), 0)";

pub(super) trait Dialect: Database {
    /// Starts a transaction that writes.
    const BEGIN: &'static str;
    /// Added to a `SELECT` whose rows will be written.
    const FOR_UPDATE: &'static str;
    /// True for a server, whose connections can hang. An embedded database may exist only in its connection.
    const IS_REMOTE: bool;
    /// True if sqlx's migrator excludes concurrent migrations.
    const LOCKS_MIGRATIONS: bool;

    /// The placeholder with this number, for a value of this type; `None` if the value is written as `NULL`.
    fn placeholder(number: usize, value: &Value) -> Option<String>;

    /// Returns true if the new value is computed here, and not by an SQL expression.
    fn reads_column(change: &ColumnChange) -> bool;

    /// The expression that reads such a column as an integer or text.
    fn readable(column: &str) -> String;

    /// Returns true if the same statement can succeed later.
    fn is_temporary(error: &dyn DatabaseError) -> bool;

    /// Returns true if the statement of a row fails each time with this error.
    fn is_caused_by_row(error: &dyn DatabaseError) -> bool {
        !Self::is_temporary(error)
    }

    /// Executes a statement, and returns the number of changed rows.
    fn execute(
        connection: &mut Self::Connection,
        statement: Rendered<'_>,
    ) -> impl Future<Output = Result<u64, sqlx::Error>> + Send;

    /// Returns the first row, with integers and texts.
    fn fetch(
        connection: &mut Self::Connection,
        statement: Rendered<'_>,
    ) -> impl Future<Output = Result<Option<Vec<Value>>, sqlx::Error>> + Send;

    /// Extends a query for one row. The result also has the number of the last batch of a bucket, whose name is the first
    /// value; it has this number also if the row does not exist. Both are from the same snapshot.
    fn with_batch_number(select: &str) -> String;

    /// Executes such a query.
    fn fetch_row(
        connection: &mut Self::Connection,
        statement: Rendered<'_>,
    ) -> impl Future<Output = Result<(Option<RowContent>, i64), sqlx::Error>> + Send;

    /// Returns the types of the columns of a table. `table`: its quoted name.
    fn column_types(
        connection: &mut Self::Connection,
        table: &str,
    ) -> impl Future<Output = Result<ColumnTypes, sqlx::Error>> + Send;

    /// Checks the constraints that are otherwise checked by the commit. Returns the number of violations, or an error for
    /// the first one.
    fn check_constraints(
        connection: &mut Self::Connection,
    ) -> impl Future<Output = Result<i64, sqlx::Error>> + Send;
}
