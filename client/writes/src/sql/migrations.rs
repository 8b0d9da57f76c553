//! Migrations: those of the tables for receipts and replays, and those of the application.
//!
//! Files and records have the formats of sqlx. Its migrator does not run them: it does not lock SQLite, it needs the right to
//! create tables also if there is nothing to do, and its lock and prepared statements do not work behind a pooler.

use std::borrow::Cow;
use std::time::Duration;

use scatterhoard_pending::Value;
use sqlx::migrate::{Migrate, MigrateError, Migration, MigrationType, Migrator};
use sqlx::{Pool, SqlSafeStr as _, Transaction};
use tokio::time::sleep;
use tracing::{info, warn};

use super::database::acquire;
use super::dialect::Dialect;
use super::primary::{READ_ONLY, is_read_only};
use super::render::{Rendered, render};
use super::statement_error::message;

/// The table in which sqlx records the migrations of an application.
pub(super) const APPLICATION_TABLE: &str = "_sqlx_migrations";

/// Pause while another process migrates.
const LOCK_PAUSE: Duration = Duration::from_millis(100);

/// Name of the table that records the migrations of this crate.
pub const MIGRATIONS_TABLE: &str = "scatterhoard_migrations";

/// Creates a table of this crate. It is executed once, and must not be changed.
#[derive(Clone, Copy)]
pub(super) struct OwnMigration {
    pub(super) version: i64,
    pub(super) description: &'static str,
    pub(super) table: &'static str,
    pub(super) sql: &'static str,
}

/// For the databases in which a text of any length can be a key.
pub(super) const STANDARD_MIGRATIONS: [OwnMigration; 2] = [
    OwnMigration {
        version: 1,
        description: "receipts of batches",
        table: "scatterhoard_batches",
        sql: "CREATE TABLE scatterhoard_batches (\
              bucket TEXT PRIMARY KEY, \
              number BIGINT NOT NULL, \
              token BIGINT NOT NULL)",
    },
    OwnMigration {
        version: 2,
        description: "positions of replays",
        table: "scatterhoard_replays",
        sql: "CREATE TABLE scatterhoard_replays (\
              file TEXT PRIMARY KEY, \
              position BIGINT NOT NULL)",
    },
];

/// Applies the migrations of this crate. A copy of a schema has their tables without their records.
pub(super) async fn create_own_tables<D: Dialect>(pool: &Pool<D>) -> Result<(), MigrateError>
where
    D::Connection: Migrate,
{
    if D::use_own_schema(pool).await? {
        return Ok(());
    }
    let mut migrations: Vec<_> = migrator(D::MIGRATIONS).iter().cloned().collect();
    let mut is_complete = true;
    for (migration, OwnMigration { table, .. }) in migrations.iter_mut().zip(D::MIGRATIONS) {
        if D::has_table(&mut *acquire(pool).await?, table).await? {
            // Its checksum stays, so that all releases accept the record.
            migration.sql = "SELECT 1".into_sql_str();
        } else {
            is_complete = false;
        }
    }
    match migrate(pool, &Migrator::with_migrations(migrations), MIGRATIONS_TABLE).await {
        // The user may not add the records, or the server is read-only.
        Err(MigrateError::Execute(sqlx::Error::Database(_) | sqlx::Error::Configuration(_)))
            if is_complete =>
        {
            Ok(())
        }
        Ok(_) if !is_complete => Ok(create_dropped_tables(pool).await?),
        result => result.map(drop),
    }
}

/// Creates the tables that are missing although their migrations are recorded. A running worker does not: it could get in
/// the way of a restore.
async fn create_dropped_tables<D: Dialect>(pool: &Pool<D>) -> Result<(), sqlx::Error> {
    let mut connection = acquire(pool).await?;
    if is_read_only::<D>(&mut connection).await? {
        return Ok(());
    }
    for OwnMigration { description, table, sql, .. } in D::MIGRATIONS {
        if !D::has_table(&mut connection, table).await? {
            match D::execute_text(&mut connection, sql).await {
                Ok(()) => {
                    warn!("{table} was dropped, and is created again; the {description} are lost")
                }
                // Another process may have been faster, and this one may not need the table.
                Err(error) => warn!("{table} was dropped, and `{sql}` failed: {}", message(&error)),
            }
        }
    }
    Ok(())
}

/// Applies the migrations that `table` has not recorded, each in a transaction of its own. Returns their versions.
pub(super) async fn migrate<D: Dialect>(
    pool: &Pool<D>,
    migrator: &Migrator,
    table: &str,
) -> Result<Vec<i64>, MigrateError>
where
    D::Connection: Migrate,
{
    let migrations = up_migrations(migrator)?;
    let mut versions = Vec::new();
    let mut transaction = Box::pin(pool.begin()).await?;
    // Without the lock, and without the right to create tables.
    if let Ok(None) = next::<D>(&mut transaction, &migrations, table).await {
        return Ok(versions);
    }
    transaction.rollback().await?;
    loop {
        let mut transaction = lock(pool).await?;
        if is_read_only::<D>(&mut transaction).await? {
            return Err(sqlx::Error::Configuration(READ_ONLY.into()).into());
        }
        transaction.ensure_migrations_table(table).await?;
        let Some(migration) = next::<D>(&mut transaction, &migrations, table).await? else {
            return Ok(versions);
        };
        let (version, sql) = (migration.version, migration.sql.as_str());
        info!(version, description = &*migration.description, "applying a migration");
        if D::HAS_TRANSACTIONAL_DDL {
            // First: the migration can contain a `COMMIT`, which ends the lock.
            record::<D>(&mut transaction, migration, table).await?;
        }
        let executed = match (migration.no_tx, D::IS_REMOTE) {
            (false, _) => D::execute_text(&mut transaction, sql).await,
            (true, true) => D::execute_text(&mut *acquire(pool).await?, sql).await,
            (true, false) => {
                let error = "SQLite needs a transaction as its lock: remove `-- no-transaction`";
                Err(sqlx::Error::Configuration(error.into()))
            }
        };
        executed.map_err(|error| MigrateError::ExecuteMigration(error, version))?;
        if !D::HAS_TRANSACTIONAL_DDL {
            // Last: a statement that fails would have committed the record.
            record::<D>(&mut transaction, migration, table).await?;
        }
        transaction.commit().await?;
        versions.push(version);
    }
}

/// Starts a transaction that excludes other migrations.
pub(super) async fn lock<D: Dialect>(
    pool: &Pool<D>,
) -> Result<Transaction<'static, D>, sqlx::Error> {
    let mut has_waited = false;
    loop {
        if let Some(transaction) = D::begin_migration(pool).await? {
            return Ok(transaction);
        }
        if !std::mem::replace(&mut has_waited, true) {
            info!("waiting for the migrations of another process");
        }
        sleep(LOCK_PAUSE).await;
    }
}

fn up_migrations(migrator: &Migrator) -> Result<Vec<&Migration>, MigrateError> {
    let migrations: Vec<_> =
        migrator.iter().filter(|migration| migration.migration_type.is_up_migration()).collect();
    match migrations.windows(2).find(|pair| pair[0].version == pair[1].version) {
        Some(pair) => {
            Err(MigrateError::Source(format!("two files have version {}", pair[0].version).into()))
        }
        None => Ok(migrations),
    }
}

/// Returns the first migration that is not applied. Applied ones that are unknown here are those of a newer program.
async fn next<'a, D: Dialect>(
    connection: &mut D::Connection,
    migrations: &[&'a Migration],
    table: &str,
) -> Result<Option<&'a Migration>, MigrateError> {
    let sql = format!("SELECT version, checksum, CASE WHEN success THEN '' END FROM {table}");
    let applied = D::fetch(connection, Rendered { sql, values: Vec::new() }).await?;
    let mut next = None;
    for &migration in migrations {
        match applied.iter().find(|row| row[0] == Value::Int(migration.version)) {
            // sqlx records a migration that has failed halfway.
            Some(row) if row[2] == Value::Null => {
                return Err(MigrateError::Dirty(migration.version));
            }
            Some(row) if row[1] == Value::Bytes(migration.checksum.to_vec()) => {}
            Some(_) => return Err(MigrateError::VersionMismatch(migration.version)),
            None => next = next.or(Some(migration)),
        }
    }
    Ok(next)
}

async fn record<D: Dialect>(
    connection: &mut D::Connection,
    migration: &Migration,
    table: &str,
) -> Result<u64, sqlx::Error> {
    let sql = format!(
        "INSERT INTO {table} (version, description, success, checksum, execution_time) \
         VALUES (?, ?, TRUE, ?, -1)"
    );
    let description = Value::from(&*migration.description);
    let values = [migration.version.into(), description, migration.checksum.to_vec().into()];
    let insert = render(&sql, &values, D::placeholder).expect("a placeholder for each value");
    D::execute(connection, insert).await
}

pub(super) fn migrator(migrations: [OwnMigration; 2]) -> Migrator {
    let migration = |OwnMigration { version, description, sql, .. }| {
        let description = Cow::Borrowed(description);
        Migration::new(version, description, MigrationType::Simple, sql.into_sql_str(), false)
    };
    let mut migrator = Migrator::with_migrations(migrations.map(migration).into());
    migrator.dangerous_set_table_name(MIGRATIONS_TABLE);
    migrator
}
