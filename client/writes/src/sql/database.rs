//! Transactions with receipts.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use scatterhoard_pending::{Batch, BatchNumber, Changes, Row, RowContent, Value, WorkerToken};
use sqlx::pool::{PoolConnection, PoolOptions};
use sqlx::{ConnectOptions as _, Pool};
use tokio::time::timeout;

use super::catalog::{Catalog, Kind, quoted_table};
use super::dialect::{Dialect, Options};
use super::rejected::RejectedBy;
use super::render::Template;
use super::session::{Session, TableRow, Write};
use super::statement_error::StatementError;
use super::values::document;
use crate::{BatchCounts, Reason, RejectedRow, SinkError};

/// Time to get a connection. After it, a worker leaves the batch to others.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for one more attempt to connect, which shows why the pool has none.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(500);

/// A pool of connections to one database.
#[derive(Debug)]
pub(super) struct Database<D: Dialect> {
    pub(super) pool: Pool<D>,
    pub(super) catalog: Catalog,
}

/// Runs when the rows of a transaction are known to be valid, before its commit.
pub(super) type BeforeCommit<'a> = BoxFuture<'a, Result<(), SinkError>>;

/// The reason for which a transaction was not committed, or may not be.
pub(super) enum Failure {
    /// A row was rejected; it is unknown which one.
    Rejected(RejectedBy, String),
    /// See [`StatementError::Missing`].
    Missing(String),
    Sink(SinkError),
}

impl Failure {
    pub(super) fn of_commit(error: StatementError) -> Self {
        match error {
            StatementError::Rejected(error) => Self::Rejected(RejectedBy::Commit, error),
            StatementError::Missing(error) => Self::Missing(error),
            StatementError::Unavailable(error) => Self::Sink(SinkError::InDoubt(error)),
        }
    }

    fn into_reason(self) -> Reason {
        match self {
            Self::Rejected(_, error) | Self::Missing(error) => error.into(),
            Self::Sink(error) => error.into(),
        }
    }

    /// For a caller that waits, and so cannot wait for a deployment.
    pub(super) fn of_direct_write(self) -> SinkError {
        match self {
            Self::Rejected(_, error) | Self::Missing(error) => {
                SinkError::Rejected(vec![RejectedRow { position: 0, error }])
            }
            Self::Sink(error) => error,
        }
    }
}

impl From<StatementError> for Failure {
    fn from(error: StatementError) -> Self {
        match error {
            StatementError::Rejected(error) => Self::Rejected(RejectedBy::Statement, error),
            StatementError::Missing(error) => Self::Missing(error),
            StatementError::Unavailable(error) => Self::Sink(SinkError::Unavailable(error)),
        }
    }
}

/// The transaction is repeated.
impl From<Failure> for SinkError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Rejected(_, error) | Failure::Missing(error) => Self::Unavailable(error),
            Failure::Sink(error) => error,
        }
    }
}

/// Closes the connection of a cancelled call. Otherwise the pool would wait for the pending reply, perhaps for ever.
pub(super) struct ConnectionGuard<D: Dialect> {
    pub(super) connection: PoolConnection<D>,
    is_usable: bool,
}

impl<D: Dialect> ConnectionGuard<D> {
    /// Returns the connection to the pool, unless its server was unavailable: it may be a standby now, and a new
    /// connection may reach the primary.
    pub(super) fn finish<T>(mut self, result: Result<T, Failure>) -> Result<T, Failure> {
        self.is_usable = !matches!(
            result,
            Err(Failure::Sink(SinkError::Unavailable(_) | SinkError::InDoubt(_)))
        );
        result
    }
}

impl<D: Dialect> Drop for ConnectionGuard<D> {
    fn drop(&mut self) {
        if D::IS_REMOTE && !self.is_usable {
            self.connection.close_on_drop();
        }
    }
}

impl<D: Dialect> Database<D> {
    pub(super) fn new(pool: Pool<D>) -> Self {
        Self { pool, catalog: Catalog::default() }
    }

    pub(super) async fn connect(options: Options<D>) -> Result<Pool<D>, Reason> {
        let pool = PoolOptions::new().acquire_timeout(ACQUIRE_TIMEOUT);
        match pool.connect_with(options.clone()).await {
            Err(error @ sqlx::Error::PoolTimedOut) => {
                Err(connection_error::<D>(error, &options).await.into())
            }
            result => Ok(result?),
        }
    }

    pub(super) async fn acquire(&self) -> Result<ConnectionGuard<D>, SinkError> {
        match self.pool.acquire().await {
            Ok(connection) => Ok(ConnectionGuard { connection, is_usable: false }),
            Err(error) => {
                let options = self.pool.connect_options();
                Err(SinkError::Unavailable(connection_error::<D>(error, &options).await))
            }
        }
    }

    pub(super) async fn fence(
        &self,
        bucket: &str,
        token: WorkerToken,
    ) -> Result<BatchNumber, SinkError> {
        const INSERT: &str = "INSERT INTO scatterhoard_batches (bucket, number, token) \
                              VALUES (?, 0, 0) ON CONFLICT (bucket) DO NOTHING";
        // Also for an equal token: it waits for a transaction whose connection was lost.
        const UPDATE: &str = "UPDATE scatterhoard_batches SET token = ? \
                              WHERE bucket = ? AND token <= ? RETURNING number";
        let (name, token) = (Value::from(bucket), number(token.0)?);
        let insert = Template::new(INSERT, [name.clone()]);
        let update = Template::new(UPDATE, [token.clone(), name, token]);
        self.create_and_read(&insert, &update).await.map(BatchNumber)
    }

    /// Returns the position in a file that is replayed to this table.
    pub(super) async fn replay_position(&self, table: &str, file: &str) -> Result<u64, SinkError> {
        const INSERT: &str = "INSERT INTO scatterhoard_replays (file, position) \
                              VALUES (?, 0) ON CONFLICT (file) DO NOTHING";
        const SELECT: &str = "SELECT position FROM scatterhoard_replays WHERE file = ?";
        // Fails if nothing can be inserted. That is not an error of the rows.
        let check = format!("EXPLAIN INSERT INTO {} DEFAULT VALUES", quoted_table(table));
        let mut guard = self.acquire().await?;
        let checked = D::execute_text(&mut *guard.connection, &check).await;
        guard.finish(checked.map_err(|error| StatementError::unavailable(error).into()))?;
        let (insert, select) =
            (Template::new(INSERT, [file.into()]), Template::new(SELECT, [file.into()]));
        self.create_and_read(&insert, &select).await
    }

    /// Creates a row in a table of this crate, and returns a number from it.
    async fn create_and_read(&self, insert: &Template, read: &Template) -> Result<u64, SinkError> {
        let mut guard = self.acquire().await?;
        let result = async {
            let mut session = self.begin(&mut guard.connection).await?;
            session.execute_own(insert).await?;
            let rows = session.fetch(read).await?;
            session.commit().await?;
            match rows.first().map(Vec::as_slice) {
                Some([Value::Int(number)]) => Ok(number.cast_unsigned()),
                _ => Err(Failure::Sink(SinkError::Fenced)),
            }
        };
        let result = result.await;
        Ok(guard.finish(result)?)
    }

    pub(super) async fn write(
        &self,
        bucket: &str,
        batch: &Batch,
    ) -> Result<BatchCounts, SinkError> {
        const UPDATE: &str = "UPDATE scatterhoard_batches SET number = ? \
                              WHERE bucket = ? AND token = ? AND number < ?";
        let (number, token) = (number(batch.number.0)?, number(batch.token.0)?);
        let receipt = Template::new(UPDATE, [number.clone(), bucket.into(), token, number]);
        let writes: Vec<_> =
            batch.rows.iter().map(|row| Write::Changes(&row.row, &row.changes)).collect();
        Ok(self.transact(Some(&receipt), &writes, None).await?)
    }

    pub(super) async fn write_row(
        &self,
        row: &Row<'_>,
        changes: &Changes,
    ) -> Result<(), SinkError> {
        let written = self.transact(None, &[Write::Changes(row, changes)], None).await;
        written.map(drop).map_err(Failure::of_direct_write)
    }

    /// Inserts the rows in this range of a file, and stores its end as the position. Rows that are `None` or rejected are left
    /// out; `on_rejected` gets their positions. Returns their number.
    pub(super) async fn replay<'a>(
        &self,
        table: &str,
        mut rows: Vec<Option<TableRow>>,
        file: &str,
        range: Range<u64>,
        on_rejected: &(dyn Fn(Vec<usize>) -> BeforeCommit<'a> + Sync),
    ) -> Result<u64, SinkError> {
        const UPDATE: &str =
            "UPDATE scatterhoard_replays SET position = ? WHERE file = ? AND position = ?";
        let receipt =
            Template::new(UPDATE, [number(range.end)?, file.into(), number(range.start)?]);
        // Each repetition leaves out at least one more row.
        loop {
            let (valid, rejected): (Vec<_>, Vec<_>) =
                (0..rows.len()).partition(|&position| rows[position].is_some());
            let writes: Vec<_> =
                rows.iter().flatten().map(|row| Write::Insert(table, row)).collect();
            let rejected_count = rejected.len() as u64;
            let before_commit = (rejected_count > 0).then(|| on_rejected(rejected));
            match self.transact(Some(&receipt), &writes, before_commit).await {
                Ok(_) => return Ok(rejected_count),
                Err(Failure::Sink(SinkError::Rejected(found))) => {
                    found.iter().for_each(|row| rows[valid[row.position]] = None);
                }
                Err(failure) => return Err(failure.into()),
            }
        }
    }

    /// Writes rows in one transaction, or finds rejected ones. `receipt`: the first statement, which must change a row.
    async fn transact(
        &self,
        receipt: Option<&Template>,
        writes: &[Write<'_>],
        mut before_commit: Option<BeforeCommit<'_>>,
    ) -> Result<BatchCounts, Failure> {
        let mut guard = self.acquire().await.map_err(Failure::Sink)?;
        let connection = &mut *guard.connection;
        let mut result = Err(Failure::Rejected(RejectedBy::Statement, String::new()));
        // The second attempt also has the current schema.
        for is_together in [writes.len() > 1, false] {
            let attempt = async {
                let mut session = self.begin(&mut *connection).await?;
                if let Some(receipt) = receipt
                    && session.execute_own(receipt).await? == 0
                {
                    return Err(Failure::Sink(SinkError::Fenced));
                }
                match is_together {
                    true => session.write_together(writes).await?,
                    false => session.write_each(writes).await?,
                }
                if before_commit.is_some() {
                    D::check_constraints(session.connection()).await.map_err(Failure::of_commit)?;
                }
                if let Some(before_commit) = before_commit.take() {
                    before_commit.await.map_err(Failure::Sink)?;
                }
                session.commit().await.map_err(Failure::of_commit)
            };
            result = attempt.await;
            if !matches!(result, Err(Failure::Rejected(..))) {
                return guard.finish(result);
            }
            self.catalog.expire();
        }
        if let Err(Failure::Rejected(by, _)) = result {
            match self.find_rejected(connection, writes, by).await {
                // The rows are valid now.
                Ok(rows) if rows.is_empty() => {}
                Ok(rows) => result = Err(Failure::Sink(SinkError::Rejected(rows))),
                Err(error) => result = Err(error.into()),
            }
        }
        guard.finish(result)
    }

    async fn find_rejected(
        &self,
        connection: &mut D::Connection,
        writes: &[Write<'_>],
        by: RejectedBy,
    ) -> Result<Vec<RejectedRow>, StatementError> {
        self.begin(connection).await?.find_rejected(writes, by).await
    }

    /// Returns all columns of a row, and the number of the last batch of a bucket, from one snapshot.
    pub(super) async fn load(
        &self,
        row: &Row<'_>,
        bucket: &str,
        form: Form,
    ) -> Result<(Option<RowContent>, BatchNumber), Reason> {
        let mut guard = self.acquire().await?;
        let result = async {
            let mut session =
                Session::<D>::begin(&mut guard.connection, &self.catalog, D::BEGIN_READ).await?;
            Ok((session.load(row, bucket).await?, session.table(row.table()).await?))
        };
        let result = result.await;
        let ((record, number), table) = guard.finish(result).map_err(Failure::into_reason)?;
        let column = |(name, value): (String, Value)| {
            let is_json = table.column(&name).is_ok_and(|column| column.kind == Kind::Json);
            (name, form.convert(value, is_json))
        };
        Ok((record.map(|record| record.into_iter().map(column).collect()), number))
    }

    pub(super) async fn begin<'a>(
        &'a self,
        connection: &'a mut D::Connection,
    ) -> Result<Session<'a, D>, StatementError> {
        Session::begin(connection, &self.catalog, D::BEGIN).await
    }
}

/// The form of loaded values.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// Numbers and truth values are not documents.
    Values,
    /// For the fields of a type. Decimal fractions keep their digits, and SQLite's texts in columns for JSON are documents.
    #[cfg_attr(not(feature = "cache"), expect(dead_code))]
    Fields,
}

impl Form {
    fn convert(self, value: Value, is_json: bool) -> Value {
        match (self, value) {
            (Self::Values, Value::Json(json)) if !json.as_str().starts_with(['"', '[', '{']) => {
                super::values::value(json.as_str()).unwrap_or(Value::Json(json))
            }
            (Self::Fields, Value::Text(text)) if is_json => {
                document(&text).map_or(Value::Text(text), Value::Json)
            }
            (_, value) => value,
        }
    }
}

/// A pool repeats its attempts to connect, and then reports only that its time is over.
async fn connection_error<D: Dialect>(error: sqlx::Error, options: &Options<D>) -> String {
    let reason = match error {
        sqlx::Error::PoolTimedOut if D::IS_REMOTE => {
            match timeout(DIAGNOSIS_TIMEOUT, options.connect()).await {
                Ok(Ok(_)) => "no connection of the pool became free in time".to_owned(),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the server does not answer".to_owned(),
            }
        }
        error => error.to_string(),
    };
    format!("{}: {reason}", D::address(options))
}

fn number(version: u64) -> Result<Value, SinkError> {
    let too_large = |_| SinkError::Unavailable("the version exceeds 63 bits".to_owned());
    i64::try_from(version).map(Value::Int).map_err(too_large)
}
