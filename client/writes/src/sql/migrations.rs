//! The tables for receipts and replays.

use std::borrow::Cow;

use scatterhoard_pending::Value;
use sqlx::migrate::{Migrate, MigrateError, Migration, MigrationType, Migrator};
use sqlx::{Pool, SqlSafeStr as _};

use super::dialect::Dialect;
use super::render::Rendered;

/// Name of the table that records the migrations of this crate.
pub const MIGRATIONS_TABLE: &str = "scatterhoard_migrations";

/// Each is executed once, and must not be changed. The SQL is valid for PostgreSQL and SQLite.
const MIGRATIONS: [(i64, &str, &str); 2] = [
    (
        1,
        "receipts of batches",
        "CREATE TABLE scatterhoard_batches (\
         bucket TEXT PRIMARY KEY, \
         number BIGINT NOT NULL, \
         token BIGINT NOT NULL)",
    ),
    (
        2,
        "positions of replays",
        "CREATE TABLE scatterhoard_replays (\
         file TEXT PRIMARY KEY, \
         position BIGINT NOT NULL)",
    ),
];

/// Creates the tables if they do not exist.
pub(super) async fn migrate<D: Dialect>(pool: &Pool<D>) -> Result<(), MigrateError>
where
    D::Connection: Migrate,
{
    let [.., (last, _, _)] = MIGRATIONS;
    let sql = format!("SELECT max(version) FROM {MIGRATIONS_TABLE} WHERE success");
    let applied = D::fetch(&mut *pool.acquire().await?, Rendered { sql, values: Vec::new() }).await;
    match applied {
        // The migrator would need the right to create tables, also if there is nothing to do.
        Ok(Some(values)) if matches!(values[..], [Value::Int(version)] if version >= last) => {
            Ok(())
        }
        // No tables, or those of an older version.
        _ if D::LOCKS_MIGRATIONS => migrator().run(pool).await,
        _ => {
            let mut transaction = pool.begin_with(D::BEGIN).await?;
            // With `run` and a connection, the compiler cannot prove that the future is `Send`.
            migrator().run_direct(None, &mut *transaction, false).await?;
            Ok(transaction.commit().await?)
        }
    }
}

pub(super) fn migrator() -> Migrator {
    let migration = |(version, description, sql): (i64, &'static str, &'static str)| {
        let description = Cow::Borrowed(description);
        Migration::new(version, description, MigrationType::Simple, sql.into_sql_str(), false)
    };
    let mut migrator = Migrator::with_migrations(MIGRATIONS.map(migration).into());
    migrator.dangerous_set_table_name(MIGRATIONS_TABLE);
    migrator
}
