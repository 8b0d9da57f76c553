//! Tables behind caches.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_client::cache::{DataSource, Key};
use scatterhoard_pending::{BatchNumber, Changes, InvalidRow, Operation, Row, RowContent};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};

use super::catalog::Table;
use super::database::{Database, Failure, Form};
use super::dialect::{Dialect, Usage};
use super::fields::Fields;
use super::record::from_record;
use super::rows::parameter;
use super::session::{Session, TableRow};
use super::{AnyDatabase, with_database};
use crate::{Reason, SinkError, SqlSink, TransactionalSink as _, WriteError, Writes};

/// Times for which a write through a queue waits for the types of the columns: if they are unknown, or only old.
const UNKNOWN_TYPES_TIMEOUT: Duration = Duration::from_secs(5);
const OLD_TYPES_TIMEOUT: Duration = Duration::from_millis(200);

/// After a failure to read the types, writes through a queue do not wait for the database for this time.
const TYPES_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// A table as the source of a [`Cache`](scatterhoard_client::cache::Cache). Each value is a row: its fields are columns.
///
/// ```no_run
/// # #[cfg(feature = "sqlite")]
/// # async fn example() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// use scatterhoard_client::cache::{AfterStore, Cache};
/// use scatterhoard_writes::{Row, SqlSink, SqlSource};
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct User {
///     name: String,
/// }
///
/// let sink = SqlSink::connect("sqlite://app.db").await?;
/// let table = SqlSource::new(sink, |&id: &i64| Row::new("users", [("id", id)]));
/// let cache = Cache::<i64, User>::builder("user").near_bytes(1 << 20).build()?;
/// let users = cache.with_source(table);
///
/// users.store(&3, User { name: "Ada".to_owned() }, AfterStore::Remove).await?; // database first, then the cache
/// let ada = users.load(&3).await?; // from the cache, or else from the database
/// # Ok(())
/// # }
/// ```
///
/// | field | column |
/// |---|---|
/// | integer, `f64`, `bool`, `String`, `Option` of these | of the same type, or a domain of it |
/// | `Vec<u8>` | `bytea`, `BLOB` |
/// | list | an array of PostgreSQL, JSON, or text |
/// | map, struct, enum | JSON, or text |
/// | `serde_json::Value` | JSON; in SQLite only arrays, objects and numbers are certain to fit |
/// | types that are serialized as text, such as a date, a UUID or a decimal number | of that type, or text |
///
/// A value is loaded as it was stored, or an error names its column. Only a text for a column of another type returns in the
/// database's spelling, and a time with the precision of its column.
///
/// Columns without a field are ignored when rows are read, and get their defaults in new rows.
///
/// With [`with_pending`](Self::with_pending) or [`write_behind`](Self::write_behind), a loaded row includes its pending
/// operations. A row that is created by a pending operation has no defaults yet: use `#[serde(default)]` for such fields.
///
/// Clones are cheap.
pub struct SqlSource<K> {
    sink: SqlSink,
    row: Arc<RowOf<K>>,
    read_only: Arc<[String]>,
    queue: Queue,
    last_types: Arc<Mutex<LastTypes>>,
}

/// Lets writes through a queue continue while the database is down.
#[derive(Default)]
struct LastTypes {
    table: Option<(String, Arc<Table>)>,
    retry_at: Option<Instant>,
}

type RowOf<K> = dyn Fn(&K) -> Result<Row<'static>, InvalidRow> + Send + Sync;

/// Use of a queue of pending writes.
#[derive(Clone)]
enum Queue {
    Unused,
    Read(Writes),
    ReadAndWrite(Writes),
}

/// Error of an [`SqlSource`].
#[derive(Debug, thiserror::Error)]
pub enum SqlSourceError {
    /// The row could not be read, or does not fit the type of the values.
    #[error("cannot load the row: {0}")]
    Load(#[source] Reason),
    /// See [`WriteError`]: it shows if the row was written.
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl<K> SqlSource<K> {
    /// Creates a source that writes to the database at once. `row` returns the table and the key columns for a key.
    pub fn new(
        sink: SqlSink,
        row: impl Fn(&K) -> Result<Row<'static>, InvalidRow> + Send + Sync + 'static,
    ) -> Self {
        let (read_only, last_types) = Default::default();
        Self { sink, row: Arc::new(row), read_only, queue: Queue::Unused, last_types }
    }

    /// Excludes columns from writes of whole rows, such as counters that only [`Writes::add`] changes.
    #[must_use]
    pub fn read_only<C: Into<String>>(self, columns: impl IntoIterator<Item = C>) -> Self {
        Self { read_only: columns.into_iter().map(Into::into).collect(), ..self }
    }

    /// Includes pending operations when a row is loaded. Writes still go to the database at once, *before* the pending
    /// operations: do not write a column in both ways.
    #[must_use]
    pub fn with_pending(self, writes: &Writes) -> Self {
        Self { queue: Queue::Read(writes.clone()), ..self }
    }

    /// As [`Self::with_pending`], and rows are also stored and removed through this queue: later, and exactly once. A write
    /// is acknowledged when it is replicated. All later loads include it.
    ///
    /// Values are checked against the types of their columns before. If the database has been unreachable since the start,
    /// these are unknown, and a value with a text that is also valid JSON, such as `"17"`, is [not
    /// accepted](WriteError::NotDone).
    #[must_use]
    pub fn write_behind(self, writes: &Writes) -> Self {
        Self { queue: Queue::ReadAndWrite(writes.clone()), ..self }
    }

    async fn load_row(&self, row: &Row<'static>) -> Result<Option<RowContent>, Reason> {
        match &self.queue {
            Queue::Unused => Ok(self.load_stored(row, String::new()).await?.0),
            Queue::Read(writes) | Queue::ReadAndWrite(writes) => {
                writes.load(row, |bucket| self.load_stored(row, bucket)).await
            }
        }
    }

    async fn load_stored(
        &self,
        row: &Row<'static>,
        bucket: String,
    ) -> Result<(Option<RowContent>, BatchNumber), Reason> {
        with_database!(self.sink, database => database.load(row, &bucket, Form::Fields).await)
    }

    /// Returns the definition of a table; `None` only for a write through a queue.
    async fn table(&self, name: &str) -> Result<Option<Arc<Table>>, WriteError> {
        let read = async { with_database!(self.sink, database => database.table(name).await) };
        if !matches!(self.queue, Queue::ReadAndWrite(_)) {
            return Ok(Some(read.await?));
        }
        let (old, retry_at) = {
            let last = self.last_types.lock();
            let old = last.table.as_ref().filter(|(last, _)| last == name);
            (old.map(|(_, table)| Arc::clone(table)), last.retry_at)
        };
        if retry_at.is_some_and(|at| Instant::now() < at) {
            return Ok(old);
        }
        let wait = if old.is_some() { OLD_TYPES_TIMEOUT } else { UNKNOWN_TYPES_TIMEOUT };
        let Ok(Ok(table)) = timeout(wait, read).await else {
            self.last_types.lock().retry_at = Some(Instant::now() + TYPES_RETRY_PAUSE);
            return Ok(old);
        };
        self.last_types.lock().table = Some((name.to_owned(), Arc::clone(&table)));
        Ok(Some(table))
    }

    /// Returns the columns that are written for a value.
    async fn columns<V: Serialize + DeserializeOwned>(
        &self,
        table: &str,
        fields: &Fields,
    ) -> Result<TableRow, WriteError> {
        let table = self.table(table).await?;
        let invalid = |error: Reason| WriteError::InvalidJson(error.to_string());
        let mut columns = fields.columns(table.as_deref()).map_err(invalid)?;
        if let Some(table) = &table {
            fields.check_types::<V>(&columns, table).map_err(invalid)?;
        }
        columns.retain(|(name, _)| !self.read_only.iter().any(|column| column == name.as_str()));
        match table {
            Some(table) => with_database!(self.sink, database => database.check(&table, &columns))?,
            None if fields.is_ambiguous() => {
                return Err(WriteError::NotDone("the types of the columns are unknown".to_owned()));
            }
            None => {}
        }
        Ok(columns)
    }

    async fn write(
        &self,
        row: Row<'static>,
        operation: Operation<'static>,
    ) -> Result<(), SqlSourceError> {
        match &self.queue {
            Queue::Unused | Queue::Read(_) => {
                let mut changes = Changes::default();
                changes.merge(operation, 0).map_err(|_| WriteError::Invalid)?;
                self.sink.write_row(row, changes).await.map_err(WriteError::from)?;
            }
            Queue::ReadAndWrite(writes) => writes.write((row, operation)).await?,
        }
        Ok(())
    }
}

impl<K: Key, V: Serialize + DeserializeOwned + Send + Sync> DataSource<K, V> for SqlSource<K> {
    type Error = SqlSourceError;

    async fn load(&self, key: &K) -> Result<Option<V>, SqlSourceError> {
        let row = (self.row)(key).map_err(|error| SqlSourceError::Load(error.into()))?;
        let content = self.load_row(&row).await.map_err(SqlSourceError::Load)?;
        let Some(mut content) = content else { return Ok(None) };
        // A row that is not in the database yet may lack its key.
        for (name, value) in row.key() {
            content.entry(name.as_str().to_owned()).or_insert(value);
        }
        let value = from_record(&content.into_iter().collect());
        value.map(Some).map_err(|error| SqlSourceError::Load(error.into()))
    }

    async fn store(&self, key: &K, value: &V) -> Result<(), SqlSourceError> {
        let row = (self.row)(key).map_err(WriteError::from)?;
        let fields =
            Fields::new(value).map_err(|error| WriteError::InvalidJson(error.to_string()))?;
        let mut columns = self.columns::<V>(row.table(), &fields).await;
        if let Err(WriteError::Rejected(_)) = columns {
            // The table may have changed.
            with_database!(self.sink, database => database.catalog.expire());
            columns = self.columns::<V>(row.table(), &fields).await;
        }
        self.write(row, Operation::Put(columns?)).await
    }

    async fn remove(&self, key: &K) -> Result<(), SqlSourceError> {
        self.write((self.row)(key).map_err(WriteError::from)?, Operation::Delete).await
    }

    fn in_doubt(error: &SqlSourceError) -> bool {
        matches!(error, SqlSourceError::Write(WriteError::InDoubt(_)))
    }
}

impl<D: Dialect> Database<D> {
    /// Returns the definition of a table.
    async fn table(&self, name: &str) -> Result<Arc<Table>, SinkError> {
        if let Some(table) = self.catalog.tables.get(name) {
            return Ok(table);
        }
        let mut guard = self.acquire().await?;
        let result = async {
            let mut session =
                Session::<D>::begin(&mut guard.connection, &self.catalog, D::BEGIN_READ).await?;
            Ok(session.table(name).await?)
        };
        let result = result.await;
        guard.finish(result).map_err(Failure::of_direct_write)
    }

    /// Checks values for a table, as far as that is possible without the database.
    fn check(&self, table: &Table, columns: &TableRow) -> Result<(), SinkError> {
        let checked = columns.iter().try_for_each(|(name, value)| {
            parameter::<D>(table, name, value.clone(), Usage::Stored).map(drop)
        });
        checked.map_err(|error| Failure::from(error).of_direct_write())
    }
}

impl<K> Clone for SqlSource<K> {
    fn clone(&self) -> Self {
        Self {
            sink: self.sink.clone(),
            row: Arc::clone(&self.row),
            read_only: Arc::clone(&self.read_only),
            queue: self.queue.clone(),
            last_types: Arc::clone(&self.last_types),
        }
    }
}

impl<K> fmt::Debug for SqlSource<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqlSource").field("sink", &self.sink).finish_non_exhaustive()
    }
}
