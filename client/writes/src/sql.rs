//! Databases that are reached through `sqlx`: PostgreSQL and SQLite.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use scatterhoard_pending::{Batch, BatchNumber, Changes, Row, RowContent, WorkerToken};
#[cfg(feature = "postgres")]
use sqlx::PgPool;
#[cfg(feature = "sqlite")]
use sqlx::SqlitePool;
use sqlx::migrate::Migrator;
use sqlx::pool::PoolOptions;

use crate::{BatchCounts, Reason, RejectedRow, SinkError, TransactionalSink};

mod database;
mod dialect;
mod migrations;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "cache")]
mod record;
mod render;
mod rows;
#[cfg(feature = "cache")]
mod source;
#[cfg(feature = "sqlite")]
mod sqlite;
mod table;

use database::{Database, TableRow};
pub use migrations::MIGRATIONS_TABLE;
#[cfg(feature = "cache")]
pub use source::{SqlSource, SqlSourceError};
pub use table::{JsonRow, SqlTable};

/// Time to get a connection. After it, a worker leaves the batch to others.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);

/// Writes batches to PostgreSQL or SQLite, each in one transaction.
///
/// | change | SQL |
/// |---|---|
/// | columns of a row | one `UPDATE` for all its columns; no effect if the row does not exist |
/// | [`put`](crate::Writes::put) | the same `UPDATE`; if the row does not exist, `INSERT … ON CONFLICT DO UPDATE` |
/// | lists and maps | the column is read and locked before |
///
/// Values reach the database without conversion, except that PostgreSQL parses a text for a column of another type, such
/// as `uuid`. SQLite has no type for points in time: they are stored as text, `2026-12-23T01:20:42.123456+00:00`, which can
/// be compared and is understood by its date functions.
///
/// A row that the database rejects does not stop the others. Errors that can pass, such as a lost connection, a full disk
/// or a deadlock, are no rejections.
///
/// Clones share the pool of connections.
#[derive(Clone, Debug)]
pub struct SqlSink {
    database: AnyDatabase,
}

#[derive(Clone, Debug)]
enum AnyDatabase {
    #[cfg(feature = "postgres")]
    Postgres(Arc<Database<sqlx::Postgres>>),
    #[cfg(feature = "sqlite")]
    Sqlite(Arc<Database<sqlx::Sqlite>>),
}

/// Calls a method of the database, whichever it is.
macro_rules! with_database {
    ($sink:expr, $database:ident => $call:expr) => {
        match &$sink.database {
            #[cfg(feature = "postgres")]
            AnyDatabase::Postgres($database) => $call,
            #[cfg(feature = "sqlite")]
            AnyDatabase::Sqlite($database) => $call,
        }
    };
}

impl SqlSink {
    /// Connects to a database, and creates the tables of [`Self::migrator`]. `url`: `postgres://…` or `sqlite://…`.
    ///
    /// # Errors
    /// The URL is invalid or of another database, or the database cannot be reached.
    pub async fn connect(url: &str) -> Result<Self, Reason> {
        #[cfg(feature = "postgres")]
        if url.starts_with("postgres:") || url.starts_with("postgresql:") {
            let pool = PoolOptions::new().acquire_timeout(ACQUIRE_TIMEOUT).connect(url).await?;
            return Ok(Self::postgres(pool).await?);
        }
        #[cfg(feature = "sqlite")]
        if url.starts_with("sqlite:") {
            let pool = PoolOptions::new().acquire_timeout(ACQUIRE_TIMEOUT).connect(url).await?;
            return Ok(Self::sqlite(pool).await?);
        }
        Err("the URL must start with postgres: or sqlite:, and the feature must be enabled".into())
    }

    /// Uses an existing pool for PostgreSQL, and creates the tables of [`Self::migrator`].
    ///
    /// # Errors
    /// The tables could not be created.
    #[cfg(feature = "postgres")]
    pub async fn postgres(pool: PgPool) -> Result<Self, sqlx::migrate::MigrateError> {
        migrations::migrate(&pool).await?;
        Ok(Self { database: AnyDatabase::Postgres(Arc::new(Database::new(pool))) })
    }

    /// Uses an existing pool for SQLite, and creates the tables of [`Self::migrator`].
    ///
    /// # Errors
    /// The tables could not be created.
    #[cfg(feature = "sqlite")]
    pub async fn sqlite(pool: SqlitePool) -> Result<Self, sqlx::migrate::MigrateError> {
        migrations::migrate(&pool).await?;
        Ok(Self { database: AnyDatabase::Sqlite(Arc::new(Database::new(pool))) })
    }

    /// The migrations that create the tables for receipts and replays. They are recorded in a table of their own,
    /// [`MIGRATIONS_TABLE`], so they do not interfere with those of the application.
    ///
    /// If the application has no right to create tables, run them as another user before. The application needs the rights
    /// to read these three tables, and to change `scatterhoard_batches` and `scatterhoard_replays`.
    #[must_use]
    pub fn migrator() -> Migrator {
        migrations::migrator()
    }

    /// Returns all columns of a row, and the number of the last batch of a bucket, from one snapshot: see [`Writes::load`].
    ///
    /// PostgreSQL returns columns of other types, such as dates, as text.
    ///
    /// [`Writes::load`]: crate::Writes::load
    ///
    /// # Errors
    /// The database cannot be reached, or has no such table or key column.
    pub async fn load(
        &self,
        row: &Row<'_>,
        bucket: String,
    ) -> Result<(Option<RowContent>, BatchNumber), Reason> {
        Ok(with_database!(self, database => database.load(row, &bucket).await)?)
    }

    async fn replay_position(&self, file: &str) -> Result<u64, SinkError> {
        with_database!(self, database => database.replay_position(file).await)
    }

    async fn replay(
        &self,
        table: &str,
        rows: Vec<Result<TableRow, String>>,
        file: &str,
        range: Range<u64>,
        on_rejected: impl AsyncFnOnce(Vec<RejectedRow>) -> Result<(), SinkError>,
    ) -> Result<u64, SinkError> {
        with_database!(self, database => {
            database.replay(table, rows, file, range, on_rejected).await
        })
    }
}

impl TransactionalSink for SqlSink {
    async fn fence(&self, bucket: &str, token: WorkerToken) -> Result<BatchNumber, SinkError> {
        with_database!(self, database => database.fence(bucket, token).await)
    }

    async fn write(&self, bucket: &str, batch: &Batch) -> Result<BatchCounts, SinkError> {
        with_database!(self, database => database.write(bucket, batch).await)
    }

    async fn write_row(&self, row: Row<'static>, changes: Changes) -> Result<(), SinkError> {
        with_database!(self, database => database.write_row(&row, &changes).await)
    }
}
