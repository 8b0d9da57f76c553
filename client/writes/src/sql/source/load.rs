//! Loads of a source: rows with their pending operations, as entries of a cache.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_client::Error;
use scatterhoard_client::cache::SourceEntry;
use scatterhoard_pending::Row;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Queue, SqlSource};
use crate::Reason;
use crate::sql::catalog::Table;
use crate::sql::database::Failure;
use crate::sql::loads::{Form, Snapshot};
use crate::sql::{AnyDatabase, with_database};
use crate::writes::Loaded;

/// Time for which a row is cached while the database can still reject it.
const PROVISIONAL_TTL: Duration = Duration::from_secs(1);

/// Rows in one statement. Its result grows with the square of this number.
const ROWS_PER_STATEMENT: usize = 64;

type Entries<V> = Vec<Result<SourceEntry<V>, Reason>>;

impl<K> SqlSource<K> {
    /// Returns a result for each key, in their order.
    pub(super) async fn entries_of_keys<V: Serialize + DeserializeOwned>(
        &self,
        keys: &[K],
    ) -> Result<Entries<V>, Reason> {
        let mut entries = BTreeMap::new();
        let mut tables = BTreeMap::<String, (Vec<usize>, Vec<Row<'static>>)>::new();
        for (position, key) in keys.iter().enumerate() {
            match (self.row)(key) {
                Ok(row) => {
                    tables.entry(row.table().to_owned()).or_default().extend([(position, row)])
                }
                Err(error) => drop(entries.insert(position, Err(error.into()))),
            }
        }
        for (positions, rows) in tables.into_values() {
            let mut loaded = Vec::with_capacity(rows.len());
            for rows in rows.chunks(ROWS_PER_STATEMENT) {
                loaded.extend(self.entries(rows).await?);
            }
            entries.extend(positions.into_iter().zip(loaded));
        }
        Ok(entries.into_values().collect())
    }

    /// Loads rows of one table with one statement. There must be at least one.
    pub(super) async fn entries<V: Serialize + DeserializeOwned>(
        &self,
        rows: &[Row<'static>],
    ) -> Result<Entries<V>, Reason> {
        let mut with_buckets = Vec::with_capacity(rows.len());
        for row in rows {
            with_buckets.push(match &self.queue {
                Queue::Unused => (row, ""),
                Queue::Read(writes) | Queue::ReadAndWrite(writes) => (row, writes.bucket(row)),
            });
        }
        let snapshots = with_database!(self.sink, database => database.load_many(&with_buckets, Form::Fields).await)?;
        let table = with_database!(self.sink, database => database.table(rows[0].table()).await);
        let table = table.map_err(Failure::into_reason)?;
        let mut entries = Vec::with_capacity(rows.len());
        for (row, snapshot) in rows.iter().zip(snapshots) {
            entries.push(self.entry(row, snapshot, &table));
        }
        Ok(join_all(entries).await)
    }

    async fn entry<V: Serialize + DeserializeOwned>(
        &self,
        row: &Row<'static>,
        snapshot: Snapshot,
        table: &Table,
    ) -> Result<SourceEntry<V>, Reason> {
        let (content, ttl_max) = match &self.queue {
            Queue::Unused => (snapshot.0, None),
            Queue::Read(writes) | Queue::ReadAndWrite(writes) => {
                let fallback = self.loads_directly_in_outage.then(|| snapshot.0.clone());
                let loaded = with_database!(self.sink, database => {
                    database.load_with_pending(writes, row, Some(snapshot), Form::Fields, &self.read_only).await
                });
                match (loaded, fallback) {
                    (Ok(Loaded { content, is_provisional }), _) => {
                        (content, is_provisional.then_some(PROVISIONAL_TTL))
                    }
                    (Err(error), Some(content)) if is_outage(&error) => {
                        (content, Some(Duration::ZERO))
                    }
                    (Err(error), _) => return Err(error),
                }
            }
        };
        let entry = SourceEntry::new(content.map(|it| self.value(row, it, table)).transpose()?);
        Ok(ttl_max.into_iter().fold(entry, SourceEntry::provisional))
    }
}

fn is_outage(error: &Reason) -> bool {
    error.downcast_ref().is_some_and(Error::is_unavailable)
}
