//! Tables behind caches.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_client::cache::{DataSource, Key, SourceEntry};
use scatterhoard_pending::{Changes, InvalidRow, Operation, Row, RowContent};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::catalog::{Catalog, Table};
use super::fields::Fields;
use super::loads::Form;
use super::restored::restore;
use super::{AnyDatabase, with_database};
use crate::writes::Loaded;
use crate::{Reason, SqlSink, TransactionalSink as _, WriteError, Writes};

mod exact;
mod load;
mod store;

use store::LastReads;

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
/// Columns without a field are ignored when rows are read, and get their defaults in new rows. Generated columns are
/// never written.
///
/// A store writes all fields, and so overwrites the changes of others since the load. Apart from that, an unchanged field leaves
/// its column as it is: if it may hold only a part of it, such as a struct of a document, the store reads the row first.
/// It skips that read if all writable fields are plain: numbers, texts, decimals, UUIDs or times of chrono, without serde's
/// conversions, in columns without a default like `now()`. If the read fails, or takes 2 s with `write_behind`, the store is [not
/// done](WriteError::NotDone). A changed document is replaced as a whole.
///
/// A store fails with [`WriteError::Rejected`] if the value omits a field, as `skip_serializing_if` and a flattened `None` do:
/// its column would keep its old value. [`partial`](Self::partial) allows that.
///
/// With [`with_pending`](Self::with_pending) or [`write_behind`](Self::write_behind), a loaded row includes its pending
/// operations. Unless they only increase counters, it is cached for one second, because the database may reject them.
/// A new row has the constant defaults of its table, but none like `now()`: set such columns, or declare them [`read_only`](Self::read_only).
///
/// Clones are cheap.
pub struct SqlSource<K> {
    sink: SqlSink,
    row: Arc<RowOf<K>>,
    read_only: Arc<[String]>,
    queue: Queue,
    loads_directly_in_outage: bool,
    omissions: Omissions,
    last_reads: Arc<Mutex<LastReads>>,
}

/// The reaction to a stored value that lacks a field. Its column would keep its value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Omissions {
    Refuse,
    Allow,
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
        Self {
            sink,
            row: Arc::new(row),
            read_only: Arc::default(),
            queue: Queue::Unused,
            loads_directly_in_outage: false,
            omissions: Omissions::Refuse,
            last_reads: Arc::default(),
        }
    }

    /// Selects the default again, after [`Self::partial`]: a store fails if the value omits a field.
    #[must_use]
    pub fn whole_rows(self) -> Self {
        Self { omissions: Omissions::Refuse, ..self }
    }

    /// Declares that stored values omit fields in order to keep their columns.
    #[must_use]
    pub fn partial(self) -> Self {
        Self { omissions: Omissions::Allow, ..self }
    }

    /// Excludes columns from writes of whole rows, such as counters that only [`Writes::add`] changes. Each call adds
    /// to the earlier ones.
    #[must_use]
    pub fn read_only<C: Into<String>>(self, columns: impl IntoIterator<Item = C>) -> Self {
        let added = columns.into_iter().map(Into::into);
        Self { read_only: self.read_only.iter().cloned().chain(added).collect(), ..self }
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
    /// these are unknown, and a value is [not accepted](WriteError::NotDone) if it has a document, a
    /// floating-point number, or a text that is also valid JSON, such as `"17"`.
    #[must_use]
    pub fn write_behind(self, writes: &Writes) -> Self {
        Self { queue: Queue::ReadAndWrite(writes.clone()), ..self }
    }

    /// If the cluster is unavailable, a load returns the row of the database, which is not cached. **It lacks the pending
    /// operations**, although they were acknowledged. Default: the load fails.
    #[must_use]
    pub fn load_directly_in_outage(self) -> Self {
        Self { loads_directly_in_outage: true, ..self }
    }

    fn catalog(&self) -> &Catalog {
        with_database!(self.sink, database => &database.catalog)
    }

    async fn load_row(&self, row: &Row<'static>, form: Form) -> Result<Loaded, Reason> {
        with_database!(self.sink, database => match &self.queue {
            Queue::Unused => {
                Ok(Loaded { content: database.load(row, "", form).await?.0, is_provisional: false })
            }
            Queue::Read(writes) | Queue::ReadAndWrite(writes) => {
                database.load_with_pending(writes, row, None, form, &self.read_only).await
            }
        })
    }

    fn value<V: Serialize + DeserializeOwned>(
        &self,
        row: &Row<'_>,
        mut content: RowContent,
        table: &Table,
    ) -> Result<V, Reason> {
        // SQLite's `rowid` is not among the columns.
        for (name, value) in row.key() {
            content.entry(name.as_str().to_owned()).or_insert(value);
        }
        Ok(restore(content.into_iter().collect(), table, &self.catalog().options)?)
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
        self.load_entry(key).await.map(SourceEntry::into_value)
    }

    async fn load_entry(&self, key: &K) -> Result<SourceEntry<V>, SqlSourceError> {
        let load = async { self.entries(&[(self.row)(key)?]).await?.remove(0) };
        load.await.map_err(SqlSourceError::Load)
    }

    async fn load_entries(
        &self,
        keys: &[K],
    ) -> Result<Vec<Result<SourceEntry<V>, SqlSourceError>>, SqlSourceError> {
        let entries = self.entries_of_keys(keys).await.map_err(SqlSourceError::Load)?;
        Ok(entries.into_iter().map(|entry| entry.map_err(SqlSourceError::Load)).collect())
    }

    async fn store(&self, key: &K, value: &V) -> Result<(), SqlSourceError> {
        let row = (self.row)(key).map_err(WriteError::from)?;
        let fields =
            Fields::new(value).map_err(|error| WriteError::InvalidJson(error.to_string()))?;
        let mut columns = self.columns(&row, value, &fields).await;
        if let Err(WriteError::Rejected(_)) = columns {
            // The table may have changed.
            self.catalog().expire();
            columns = self.columns(&row, value, &fields).await;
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

impl<K> Clone for SqlSource<K> {
    fn clone(&self) -> Self {
        Self {
            sink: self.sink.clone(),
            row: Arc::clone(&self.row),
            read_only: Arc::clone(&self.read_only),
            queue: self.queue.clone(),
            loads_directly_in_outage: self.loads_directly_in_outage,
            omissions: self.omissions,
            last_reads: Arc::clone(&self.last_reads),
        }
    }
}

impl<K> fmt::Debug for SqlSource<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SqlSource").field("sink", &self.sink).finish_non_exhaustive()
    }
}
