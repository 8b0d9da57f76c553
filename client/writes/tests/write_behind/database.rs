//! A model of a transactional database.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_pending::{Batch, BatchNumber, Changes, Row, RowContent, Value, WorkerToken};
use scatterhoard_writes::{BatchCounts, RejectedRow, SinkError, TransactionalSink};
use tokio::sync::Notify;

#[derive(Clone, Default)]
pub(crate) struct Database {
    tables: Arc<Mutex<Tables>>,
    /// If set, transactions wait for it before they start.
    pub(crate) gate: Option<Arc<Notify>>,
    /// If set, a transaction takes this time.
    pub(crate) latency: Option<Duration>,
    /// True if it reads several receipts with one call.
    pub(crate) lists_receipts: bool,
}

#[derive(Default)]
struct Tables {
    rows: HashMap<Row<'static>, RowContent>,
    /// Number and token.
    receipts: HashMap<String, (BatchNumber, u64)>,
    is_down: bool,
    calls_count: u64,
}

impl Database {
    pub(crate) fn set_down(&self, is_down: bool) {
        self.tables.lock().is_down = is_down;
    }

    /// Returns the number of calls of the sink since the last time.
    pub(crate) fn take_calls_count(&self) -> u64 {
        std::mem::take(&mut self.tables.lock().calls_count)
    }

    pub(crate) fn lose_receipts(&self) {
        self.tables.lock().receipts.clear();
    }

    pub(crate) fn insert(&self, row: Row<'static>) {
        self.tables.lock().rows.insert(row, RowContent::new());
    }

    pub(crate) fn number(&self, row: &Row<'_>, column: &str) -> i64 {
        let tables = self.tables.lock();
        match tables.rows.get(&row.borrowed().into_owned()).and_then(|row| row.get(column)) {
            Some(Value::Int(number)) => *number,
            None => 0,
            Some(other) => panic!("{other:?}"),
        }
    }

    /// Returns a row, and the number of the last batch of this bucket.
    pub(crate) fn read(
        &self,
        row: &Row<'static>,
        bucket: &str,
    ) -> (Option<RowContent>, BatchNumber) {
        let tables = self.tables.lock();
        let (number, _) = tables.receipts.get(bucket).copied().unwrap_or_default();
        (tables.rows.get(row).cloned(), number)
    }

    fn tables(&self) -> Result<parking_lot::MutexGuard<'_, Tables>, SinkError> {
        let mut tables = self.tables.lock();
        tables.calls_count += 1;
        if tables.is_down { Err(SinkError::Unavailable("down".to_owned())) } else { Ok(tables) }
    }
}

impl Tables {
    fn write<'a>(
        &mut self,
        rows: impl Iterator<Item = (&'a Row<'static>, &'a Changes)>,
    ) -> Result<(), SinkError> {
        let mut written = self.rows.clone();
        let mut rejected = Vec::new();
        for (position, (row, changes)) in rows.enumerate() {
            match changes.apply_to(written.remove(row)) {
                Ok(Some(content)) => drop(written.insert(row.clone(), content)),
                Ok(None) => {}
                Err(error) => rejected.push(RejectedRow { position, error: error.to_string() }),
            }
        }
        if !rejected.is_empty() {
            return Err(SinkError::Rejected(rejected));
        }
        self.rows = written;
        Ok(())
    }
}

impl TransactionalSink for Database {
    async fn fence(&self, bucket: &str, token: WorkerToken) -> Result<BatchNumber, SinkError> {
        let mut tables = self.tables()?;
        let (number, current) = tables.receipts.entry(bucket.to_owned()).or_default();
        if *current > token.0 {
            return Err(SinkError::Fenced);
        }
        *current = token.0;
        Ok(*number)
    }

    async fn last_written_batches(
        &self,
        buckets: &[String],
    ) -> Result<Option<HashMap<String, BatchNumber>>, SinkError> {
        if !self.lists_receipts {
            return Ok(None);
        }
        let tables = self.tables()?;
        let receipt = |name: &String| Some((name.clone(), tables.receipts.get(name)?.0));
        Ok(Some(buckets.iter().filter_map(receipt).collect()))
    }

    async fn write(&self, bucket: &str, batch: &Batch) -> Result<BatchCounts, SinkError> {
        if let Some(latency) = self.latency {
            tokio::time::sleep(latency).await;
        }
        if let Some(gate) = &self.gate {
            gate.notified().await;
        }
        let mut tables = self.tables()?;
        let (number, token) = tables.receipts.get(bucket).copied().unwrap_or_default();
        if token != batch.token.0 || number >= batch.number {
            return Err(SinkError::Fenced);
        }
        tables.write(batch.rows.iter().map(|row| (&row.row, &row.changes)))?;
        tables.receipts.insert(bucket.to_owned(), (batch.number, token));
        Ok(BatchCounts::default())
    }

    async fn write_row(&self, row: Row<'static>, changes: Changes) -> Result<(), SinkError> {
        self.tables()?.write([(&row, &changes)].into_iter())
    }
}
