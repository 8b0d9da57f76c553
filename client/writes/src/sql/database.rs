//! Transactions with receipts.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_pending::{
    Batch, BatchNumber, Changes, Identifier, Row, RowContent, Value, WorkerToken,
};
use sqlx::pool::PoolConnection;
use sqlx::{Connection as _, Pool, SqlSafeStr as _, Transaction};

use super::dialect::{ColumnTypes, Dialect};
use super::render::{Rendered, Template, render};
use super::rows::{RowWriter, StatementError, needs_column_types, quoted_table};
use crate::{BatchCounts, RejectedRow, SinkError};

/// Before a row that may be rejected.
const SAVEPOINT: &str = "SAVEPOINT scatterhoard_row";

/// A pool of connections to one database.
#[derive(Debug)]
pub(super) struct Database<D: Dialect> {
    pool: Pool<D>,
    /// By table. Loaded again after a row was rejected, because a column may have another type now.
    column_types: Mutex<HashMap<String, Arc<ColumnTypes>>>,
}

/// Columns of a new row.
pub(super) type TableRow = Vec<(Identifier<'static>, Value)>;

/// The step that rejected a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RejectedBy {
    Statement,
    /// A deferred constraint.
    Commit,
}

/// State of a transaction after a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionState {
    Open,
    /// SQLite: the row was rejected by `ON CONFLICT ROLLBACK` or `RAISE(ROLLBACK)`.
    RolledBack,
}

/// Closes the connection of a cancelled call. Otherwise the pool would wait for the pending reply, perhaps for ever.
struct ConnectionGuard<D: Dialect> {
    connection: PoolConnection<D>,
    is_finished: bool,
}

impl<D: Dialect> ConnectionGuard<D> {
    /// Returns the connection to the pool.
    fn finish(mut self) {
        self.is_finished = true;
    }
}

impl<D: Dialect> Drop for ConnectionGuard<D> {
    fn drop(&mut self) {
        if D::IS_REMOTE && !self.is_finished {
            self.connection.close_on_drop();
        }
    }
}

impl<D: Dialect> Database<D> {
    pub(super) fn new(pool: Pool<D>) -> Self {
        Self { pool, column_types: Mutex::default() }
    }

    pub(super) async fn fence(
        &self,
        bucket: &str,
        token: WorkerToken,
    ) -> Result<BatchNumber, SinkError> {
        let mut guard = self.acquire().await?;
        let result = Self::set_token(&mut guard.connection, bucket, token).await;
        guard.finish();
        result
    }

    async fn set_token(
        connection: &mut D::Connection,
        bucket: &str,
        token: WorkerToken,
    ) -> Result<BatchNumber, SinkError> {
        const INSERT: &str = "INSERT INTO scatterhoard_batches (bucket, number, token) \
                              VALUES (?, 0, 0) ON CONFLICT (bucket) DO NOTHING";
        // Also for an equal token: it waits for a transaction whose connection was lost.
        const UPDATE: &str =
            "UPDATE scatterhoard_batches SET token = ? WHERE bucket = ? AND token <= ?";
        const SELECT: &str = "SELECT number, token FROM scatterhoard_batches WHERE bucket = ?";
        let (name, token) = (Value::from(bucket), number(token.0)?);
        let mut transaction = begin_on::<D>(connection).await?;
        execute::<D>(&mut transaction, Template::new(INSERT, [name.clone()])).await?;
        let update = Template::new(UPDATE, [token.clone(), name.clone(), token.clone()]);
        execute::<D>(&mut transaction, update).await?;
        let receipt = fetch::<D>(&mut transaction, Template::new(SELECT, [name])).await?;
        transaction.commit().await.map_err(unavailable)?;
        match receipt.as_deref() {
            Some([Value::Int(written), current]) if *current == token => {
                Ok(BatchNumber(written.cast_unsigned()))
            }
            _ => Err(SinkError::Fenced),
        }
    }

    pub(super) async fn write(
        &self,
        bucket: &str,
        batch: &Batch,
    ) -> Result<BatchCounts, SinkError> {
        let mut guard = self.acquire().await?;
        let result = self.write_batch(&mut guard.connection, bucket, batch).await;
        guard.finish();
        result
    }

    async fn write_batch(
        &self,
        connection: &mut D::Connection,
        bucket: &str,
        batch: &Batch,
    ) -> Result<BatchCounts, SinkError> {
        let mut transaction = begin_on::<D>(connection).await?;
        set_receipt::<D>(&mut transaction, bucket, batch).await?;
        let mut counts = BatchCounts::default();
        for row in batch.rows.iter() {
            match self.write_changes(&mut transaction, &row.row, &row.changes, &mut counts).await {
                Ok(()) => {}
                Err(StatementError::Unavailable(error)) => {
                    return Err(SinkError::Unavailable(error));
                }
                Err(StatementError::Rejected(error)) => {
                    transaction.rollback().await.map_err(unavailable)?;
                    return Err(self
                        .find_rejected(connection, batch, RejectedBy::Statement, error)
                        .await);
                }
            }
        }
        match self.commit(transaction).await {
            Ok(()) => Ok(counts),
            Err(StatementError::Rejected(error)) => {
                Err(self.find_rejected(connection, batch, RejectedBy::Commit, error).await)
            }
            Err(StatementError::Unavailable(error)) => Err(SinkError::InDoubt(error)),
        }
    }

    pub(super) async fn write_row(
        &self,
        row: &Row<'_>,
        changes: &Changes,
    ) -> Result<(), SinkError> {
        let rejected = |error| SinkError::Rejected(vec![RejectedRow { position: 0, error }]);
        let mut transaction = self.begin().await?;
        let mut counts = BatchCounts::default();
        match self.write_changes(&mut transaction, row, changes, &mut counts).await {
            Ok(()) => {}
            Err(StatementError::Unavailable(error)) => return Err(SinkError::Unavailable(error)),
            Err(StatementError::Rejected(error)) => return Err(rejected(error)),
        }
        self.commit(transaction).await.map_err(|error| match error {
            StatementError::Unavailable(error) => SinkError::InDoubt(error),
            StatementError::Rejected(error) => rejected(error),
        })
    }

    /// Writes each row with a savepoint, to find all rejected ones at once. Then rolls back.
    async fn find_rejected(
        &self,
        connection: &mut D::Connection,
        batch: &Batch,
        rejected_by: RejectedBy,
        error: String,
    ) -> SinkError {
        self.column_types.lock().clear();
        match self.try_rows(connection, batch, rejected_by).await {
            // The rows are valid now, or only together.
            Ok(rows) if rows.is_empty() => SinkError::Unavailable(error),
            Ok(rows) => SinkError::Rejected(rows),
            Err(error) => error,
        }
    }

    async fn try_rows(
        &self,
        connection: &mut D::Connection,
        batch: &Batch,
        rejected_by: RejectedBy,
    ) -> Result<Vec<RejectedRow>, SinkError> {
        let mut transaction = begin_on::<D>(connection).await?;
        let mut rejected = Vec::new();
        let mut violations = 0;
        if rejected_by == RejectedBy::Commit {
            violations = D::check_constraints(&mut *transaction).await.map_err(unavailable)?;
        }
        for (position, row) in batch.rows.iter().enumerate() {
            execute::<D>(&mut transaction, Template::new(SAVEPOINT, [])).await?;
            let mut counts = BatchCounts::default();
            let mut written =
                self.write_changes(&mut transaction, &row.row, &row.changes, &mut counts).await;
            if written.is_ok() && rejected_by == RejectedBy::Commit {
                written = match D::check_constraints(&mut *transaction).await {
                    Ok(count) if count <= violations => Ok(()),
                    Ok(_) => Err(StatementError::Rejected("a constraint is violated".to_owned())),
                    Err(error) => Err(StatementError::new::<D>(error)),
                };
            }
            match end_savepoint::<D>(&mut transaction, written, position, &mut rejected).await? {
                TransactionState::Open => {}
                // The next attempt checks the remaining rows.
                TransactionState::RolledBack => break,
            }
        }
        transaction.rollback().await.map_err(unavailable)?;
        Ok(rejected)
    }

    async fn write_changes(
        &self,
        transaction: &mut Transaction<'_, D>,
        row: &Row<'_>,
        changes: &Changes,
        counts: &mut BatchCounts,
    ) -> Result<(), StatementError> {
        let column_types = match needs_column_types(row, changes) {
            true => self.column_types(transaction, row.table()).await?,
            false => Arc::default(),
        };
        let connection = &mut **transaction;
        RowWriter::<D> { connection, column_types: &column_types, counts }.write(row, changes).await
    }

    /// Returns all columns of a row, and the number of the last batch of a bucket, from one snapshot.
    pub(super) async fn load(
        &self,
        row: &Row<'_>,
        bucket: &str,
    ) -> Result<(Option<RowContent>, BatchNumber), StatementError> {
        let mut connection = self.pool.acquire().await.map_err(StatementError::new::<D>)?;
        let column_types = match needs_column_types(row, &Changes::default()) {
            true => self.column_types(&mut connection, row.table()).await?,
            false => Arc::default(),
        };
        let (connection, counts) = (&mut *connection, &mut BatchCounts::default());
        RowWriter::<D> { connection, column_types: &column_types, counts }.load(row, bucket).await
    }

    /// Returns the position in a file that is replayed.
    pub(super) async fn replay_position(&self, file: &str) -> Result<u64, SinkError> {
        const INSERT: &str = "INSERT INTO scatterhoard_replays (file, position) \
                              VALUES (?, 0) ON CONFLICT (file) DO NOTHING";
        const SELECT: &str = "SELECT position FROM scatterhoard_replays WHERE file = ?";
        let mut transaction = self.begin().await?;
        execute::<D>(&mut transaction, Template::new(INSERT, [file.into()])).await?;
        let position = fetch::<D>(&mut transaction, Template::new(SELECT, [file.into()])).await?;
        transaction.commit().await.map_err(unavailable)?;
        match position.as_deref() {
            Some([Value::Int(position)]) => Ok(position.cast_unsigned()),
            _ => Err(SinkError::Fenced),
        }
    }

    /// Inserts the rows in this range of a file, and stores its end as the position. Rejected rows are left out;
    /// `on_rejected` is called with them before the commit. Returns their number.
    pub(super) async fn replay(
        &self,
        table: &str,
        mut rows: Vec<Result<TableRow, String>>,
        file: &str,
        range: Range<u64>,
        on_rejected: impl AsyncFnOnce(Vec<RejectedRow>) -> Result<(), SinkError>,
    ) -> Result<u64, SinkError> {
        const UPDATE: &str =
            "UPDATE scatterhoard_replays SET position = ? WHERE file = ? AND position = ?";
        // Each repetition leaves out at least one more row.
        let (transaction, rejected) = loop {
            let mut transaction = self.begin().await?;
            let update = [number(range.end)?, file.into(), number(range.start)?];
            if execute::<D>(&mut transaction, Template::new(UPDATE, update)).await? == 0 {
                return Err(SinkError::Fenced);
            }
            let mut rejected = Vec::new();
            match self.insert_rows(&mut transaction, table, &rows, &mut rejected).await? {
                TransactionState::Open => break (transaction, rejected),
                TransactionState::RolledBack => {
                    rejected.into_iter().for_each(|row| rows[row.position] = Err(row.error));
                }
            }
        };
        let rejected_count = rejected.len() as u64;
        if rejected_count > 0 {
            on_rejected(rejected).await?;
        }
        transaction.commit().await.map_err(unavailable)?;
        Ok(rejected_count)
    }

    async fn insert_rows(
        &self,
        transaction: &mut Transaction<'_, D>,
        table: &str,
        rows: &[Result<TableRow, String>],
        rejected: &mut Vec<RejectedRow>,
    ) -> Result<TransactionState, SinkError> {
        // Fails without the table or the right to insert. That is not an error of the rows.
        let check = format!("EXPLAIN INSERT INTO {} DEFAULT VALUES", quoted_table(table));
        execute::<D>(transaction, Template::new(check, [])).await?;
        let loaded = self.column_types(transaction, table).await;
        let column_types = loaded.map_err(|error| SinkError::Unavailable(error.to_string()))?;
        for (position, columns) in rows.iter().enumerate() {
            execute::<D>(transaction, Template::new(SAVEPOINT, [])).await?;
            let mut counts = BatchCounts::default();
            let connection = &mut **transaction;
            let mut writer =
                RowWriter::<D> { connection, column_types: &column_types, counts: &mut counts };
            let inserted = match columns.clone() {
                Ok(columns) => writer.insert_new(&quoted_table(table), columns).await,
                Err(error) => Err(StatementError::Rejected(error)),
            };
            let state = end_savepoint::<D>(transaction, inserted, position, rejected).await?;
            if state == TransactionState::RolledBack {
                return Ok(state);
            }
        }
        Ok(TransactionState::Open)
    }

    async fn column_types(
        &self,
        connection: &mut D::Connection,
        table: &str,
    ) -> Result<Arc<ColumnTypes>, StatementError> {
        let known = self.column_types.lock().get(table).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let loaded = D::column_types(connection, &quoted_table(table)).await;
        let loaded = Arc::new(loaded.map_err(StatementError::new::<D>)?);
        self.column_types.lock().insert(table.to_owned(), Arc::clone(&loaded));
        Ok(loaded)
    }

    async fn acquire(&self) -> Result<ConnectionGuard<D>, SinkError> {
        let connection = self.pool.acquire().await.map_err(unavailable)?;
        Ok(ConnectionGuard { connection, is_finished: false })
    }

    async fn begin(&self) -> Result<Transaction<'static, D>, SinkError> {
        self.pool.begin_with(D::BEGIN).await.map_err(unavailable)
    }

    /// An error that is not a rejection is in doubt.
    async fn commit(&self, transaction: Transaction<'_, D>) -> Result<(), StatementError> {
        transaction.commit().await.map_err(StatementError::new::<D>)
    }
}

async fn begin_on<D: Dialect>(
    connection: &mut D::Connection,
) -> Result<Transaction<'_, D>, SinkError> {
    connection.begin_with(D::BEGIN.into_sql_str()).await.map_err(unavailable)
}

/// Stores the number of the batch. The first statement of its transaction: it locks the receipt.
async fn set_receipt<D: Dialect>(
    transaction: &mut Transaction<'_, D>,
    bucket: &str,
    batch: &Batch,
) -> Result<(), SinkError> {
    const UPDATE: &str = "UPDATE scatterhoard_batches SET number = ? \
                          WHERE bucket = ? AND token = ? AND number < ?";
    let (number, token) = (number(batch.number.0)?, number(batch.token.0)?);
    let update = Template::new(UPDATE, [number.clone(), bucket.into(), token, number]);
    match execute::<D>(transaction, update).await? {
        0 => Err(SinkError::Fenced),
        _ => Ok(()),
    }
}

/// Keeps the changes since the savepoint, or undoes them if the row was rejected.
async fn end_savepoint<D: Dialect>(
    transaction: &mut Transaction<'_, D>,
    written: Result<(), StatementError>,
    position: usize,
    rejected: &mut Vec<RejectedRow>,
) -> Result<TransactionState, SinkError> {
    const RELEASE: &str = "RELEASE SAVEPOINT scatterhoard_row";
    const ROLLBACK: &str = "ROLLBACK TO SAVEPOINT scatterhoard_row";
    match written {
        Ok(()) => {
            execute::<D>(transaction, Template::new(RELEASE, [])).await?;
            return Ok(TransactionState::Open);
        }
        Err(StatementError::Unavailable(error)) => return Err(SinkError::Unavailable(error)),
        Err(StatementError::Rejected(error)) => rejected.push(RejectedRow { position, error }),
    }
    let rollback = Rendered { sql: ROLLBACK.to_owned(), values: Vec::new() };
    match D::execute(&mut **transaction, rollback).await.map_err(StatementError::new::<D>) {
        Ok(_) => Ok(TransactionState::Open),
        // The savepoint does not exist any more.
        Err(StatementError::Rejected(_)) => Ok(TransactionState::RolledBack),
        Err(StatementError::Unavailable(error)) => Err(SinkError::Unavailable(error)),
    }
}

/// Executes a statement of this module, whose errors are never those of a row.
async fn execute<D: Dialect>(
    transaction: &mut Transaction<'_, D>,
    template: Template,
) -> Result<u64, SinkError> {
    let rendered = render(&template.sql, &template.values, D::placeholder);
    let rendered = rendered.map_err(SinkError::Unavailable)?;
    D::execute(&mut **transaction, rendered).await.map_err(unavailable)
}

async fn fetch<D: Dialect>(
    transaction: &mut Transaction<'_, D>,
    template: Template,
) -> Result<Option<Vec<Value>>, SinkError> {
    let rendered = render(&template.sql, &template.values, D::placeholder);
    let rendered = rendered.map_err(SinkError::Unavailable)?;
    D::fetch(&mut **transaction, rendered).await.map_err(unavailable)
}

fn number(version: u64) -> Result<Value, SinkError> {
    let too_large = |_| SinkError::Unavailable("the version exceeds 63 bits".to_owned());
    i64::try_from(version).map(Value::Int).map_err(too_large)
}

fn unavailable(error: sqlx::Error) -> SinkError {
    SinkError::Unavailable(error.to_string())
}
