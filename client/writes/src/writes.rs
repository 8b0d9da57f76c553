//! Write-behind through a cluster: operations on rows are replicated, merged, and written to the database by workers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use scatterhoard_client::Cluster;
use scatterhoard_metrics::Series;
use scatterhoard_pending::{
    Answer, BatchNumber, BucketNumber, Change, Changes, ColumnChange, ColumnOperation,
    CombineError, Identifier, InvalidIdentifier, InvalidJson, InvalidRow, Json, Operation,
    OperationV2, PendingRow, Query, Row, RowContent, Value,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::worker::RunningWorkers;
use crate::{Reason, SinkError, TransactionalSink, Transport};

mod columns;
mod config;
mod producer;
mod statement;
mod waiting;

pub use columns::{Clear, Column, Counter, Field, List, Map, kind};
pub use config::WritesConfig;
use producer::{Producer, RowOperation, Written};
pub use statement::{OnConflict, Statement};
pub use waiting::WaitError;

/// Default name of a queue.
const QUEUE: &str = "default";
/// Default duration after which a write fails. A new leader is elected within it.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum duration: a bucket remembers a producer that was idle for longer than this.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of attempts to load a row while batches are written.
const LOAD_ATTEMPTS_MAX: u32 = 10;
/// Pauses while a bucket is full.
const FULL_PAUSE_MIN: Duration = Duration::from_millis(50);
const FULL_PAUSE_MAX: Duration = Duration::from_secs(1);

/// A queue of pending writes in a cluster. Cheap to clone.
///
/// ```no_run
/// use scatterhoard_writes::{Counter, List, Row, Writes};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let writes = Writes::connect(["127.0.0.1:7001"]).await?;
/// let likes = Counter::new("posts", "likes"); // table, column
/// writes.add(likes.row("id", 17), 1).await?; // acknowledged: survives any node and this process
///
/// let tags = List::new("posts", "tags");
/// writes.push(tags.row("id", 17), "rust").await?;
/// writes.put(Row::new("users", [("id", 3)])?, [("name", "Ada")]).await?;
/// # Ok(())
/// # }
/// ```
///
/// A [`Worker`](crate::Worker) writes the operations to the database. Operations on one row are written in the order of
/// their acknowledgements. Those on columns have no effect if the row does not exist; [`put`](Self::put) and
/// [`Field::or_insert`] create it.
///
/// Concurrent calls share requests, so throughput grows with the number of concurrent tasks. If a future is dropped
/// before it has finished, the operation may still be accepted.
///
/// Elements of lists and maps can have 99 levels of nesting.
#[derive(Clone)]
pub struct Writes {
    shared: Arc<Shared>,
}

struct Shared {
    queue: String,
    transport: Arc<dyn Transport>,
    /// One for each bucket.
    producers: Vec<Arc<Producer>>,
    timeout: Duration,
    when_full: WhenFull,
    in_outage: Option<Box<DirectWrite>>,
    workers: RunningWorkers,
}

/// A row with its pending operations.
pub(crate) struct Loaded {
    pub(crate) content: Option<RowContent>,
    /// True if the database may still reject them.
    #[cfg_attr(
        not(any(feature = "mysql", feature = "postgres", feature = "sqlite")),
        expect(dead_code)
    )]
    pub(crate) is_provisional: bool,
}

enum WhenFull {
    Fail,
    Wait,
    WriteDirectly(Box<DirectWrite>),
}

type DirectWrite =
    dyn Fn(Row<'static>, Changes) -> BoxFuture<'static, Result<(), SinkError>> + Send + Sync;

/// Error of a write. It shows if the operation will be written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The operation was not accepted, and never will be. It is safe to repeat it.
    #[error("not done: {0}")]
    NotDone(String),
    /// Unknown outcome: the operation will be written once, or never.
    #[error("in doubt: {0}")]
    InDoubt(String),
    /// The queue has reached its limit of memory or of producers. The operation was not accepted.
    #[error("the queue is full")]
    Full,
    /// The pending additions, or the product of the pending factors, would exceed 64 bits. The operation was not accepted.
    #[error("the counter exceeds 64 bits")]
    Overflow,
    /// The operation is too long or nested too deeply, or the column has pending operations of another kind. It was not
    /// accepted.
    #[error("the operation is too long, too deep, or does not fit the pending ones of its column")]
    Invalid,
    /// The row cannot be named like this. The operation was not accepted.
    #[error(transparent)]
    InvalidRow(#[from] InvalidRow),
    /// A column cannot be named like this. The operation was not accepted.
    #[error(transparent)]
    InvalidName(#[from] InvalidIdentifier),
    /// The value cannot be represented as JSON. The operation was not accepted.
    #[error("not a JSON value: {0}")]
    InvalidJson(String),
    /// The statement can never be executed like this. It was not accepted.
    #[error("invalid statement: {0}")]
    InvalidStatement(String),
    /// Workers run on this handle or a clone of it, and none of them allows the table or the statement. The operation was not
    /// accepted. For workers of other processes, this is unknown: there, the row becomes a dead letter.
    #[error("{0}")]
    NotAllowed(String),
    /// The database rejected the operation, which was written directly, or it would reject a value of an `SqlSource`.
    #[error("rejected by the database: {0}")]
    Rejected(String),
    /// The cluster does not know this kind of operation before its upgrade is complete. The operation was not accepted.
    #[error("the operation needs a later cluster version: upgrade all nodes ({0})")]
    NeedsUpgrade(String),
}

impl From<InvalidJson> for WriteError {
    fn from(error: InvalidJson) -> Self {
        Self::InvalidJson(error.to_string())
    }
}

/// Of one row that is written directly.
impl From<SinkError> for WriteError {
    fn from(error: SinkError) -> Self {
        match error {
            SinkError::Rejected(rows) => {
                Self::Rejected(rows.into_iter().next().map_or_else(String::new, |row| row.error))
            }
            SinkError::InDoubt(message) => Self::InDoubt(message),
            SinkError::Unavailable(_) | SinkError::Fenced => Self::NotDone(error.to_string()),
        }
    }
}

/// Builder for [`Writes`]: name of the queue, timeout, and the actions at the memory limit and during an outage.
#[must_use]
pub struct WritesBuilder {
    queue: String,
    transport: Arc<dyn Transport>,
    timeout: Duration,
    when_full: WhenFull,
    in_outage: Option<Box<DirectWrite>>,
}

impl Writes {
    /// Connects to a cluster through any node at one of these addresses, each `host:port` or a URL. The queue
    /// is `default`.
    ///
    /// # Errors
    /// See [`Cluster::connect`].
    pub async fn connect(
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, scatterhoard_client::Error> {
        Ok(Self::builder(Cluster::connect(addresses).await?).build())
    }

    /// Creates a builder for a queue in this cluster.
    pub fn builder(cluster: impl Transport) -> WritesBuilder {
        WritesBuilder {
            queue: QUEUE.to_owned(),
            transport: Arc::new(cluster),
            timeout: TIMEOUT,
            when_full: WhenFull::Fail,
            in_outage: None,
        }
    }

    /// Adds to a counter.
    ///
    /// # Errors
    /// See [`WriteError`]. An overflow in the database is not detected here: the worker moves the row to the dead
    /// letters.
    pub async fn add(&self, field: Field<kind::Counter>, amount: i64) -> Result<(), WriteError> {
        self.write(field.operation(ColumnOperation::Add(amount))?).await
    }

    /// Multiplies a counter. It is merged exactly and in order with the other operations: `add(1)`, `mul(2)` and `add(3)`
    /// are written as `x * 2 + 5`.
    ///
    /// Your own `TransactionalSink` reads the factors from `Changes::iter`.
    ///
    /// # Errors
    /// As [`Self::add`].
    pub async fn mul(&self, field: Field<kind::Counter>, factor: i64) -> Result<(), WriteError> {
        self.write(field.any_operation(|column| OperationV2::Multiply { column, factor })?).await
    }

    /// Sets a counter.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn set(&self, field: Field<kind::Counter>, number: i64) -> Result<(), WriteError> {
        self.write(field.operation(ColumnOperation::Set(number))?).await
    }

    /// Sets a counter to 0, or removes all elements of a list.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn clear<K: Clear>(&self, field: Field<K>) -> Result<(), WriteError> {
        self.write(field.operation(K::CLEAR)?).await
    }

    /// Appends an element to a list.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn push(
        &self,
        field: Field<kind::List>,
        element: impl Serialize,
    ) -> Result<(), WriteError> {
        let element = json(&element)?;
        self.write(field.operation(ColumnOperation::Push(element))?).await
    }

    /// Removes all equal elements from a list. The order of the keys of an object does not matter; `1` and `1.0` are
    /// different.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn remove(
        &self,
        field: Field<kind::List>,
        element: impl Serialize,
    ) -> Result<(), WriteError> {
        let element = json(&element)?;
        self.write(field.operation(ColumnOperation::Remove(element))?).await
    }

    /// Sets a member of a map.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn set_member(
        &self,
        field: Field<kind::Map>,
        key: impl Into<String>,
        value: impl Serialize,
    ) -> Result<(), WriteError> {
        self.merge(field, [(key, value)]).await
    }

    /// Removes a member of a map.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn remove_member(
        &self,
        field: Field<kind::Map>,
        key: impl Into<String>,
    ) -> Result<(), WriteError> {
        self.write(field.operation(ColumnOperation::RemoveMember(key.into()))?).await
    }

    /// Sets several members of a map. The others remain.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn merge<K: Into<String>, V: Serialize>(
        &self,
        field: Field<kind::Map>,
        members: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(), WriteError> {
        let members = members.into_iter().map(|(key, value)| Ok((key.into(), json(&value)?)));
        let members = members.collect::<Result<_, WriteError>>()?;
        self.write(field.operation(ColumnOperation::SetMembers(members))?).await
    }

    /// Sets columns of a row. Creates the row if it does not exist, with the defaults of the table in its other columns.
    /// The key columns need a unique index.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn put<C: AsRef<str>, V: Into<Value>>(
        &self,
        row: Row<'static>,
        columns: impl IntoIterator<Item = (C, V)>,
    ) -> Result<(), WriteError> {
        let columns = values(columns)?;
        self.write((row, Operation::Put(columns))).await
    }

    /// Sets columns of a row, if it exists: a row that was deleted meanwhile does not return. It needs cluster version 5.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn update<C: AsRef<str>, V: Into<Value>>(
        &self,
        row: Row<'static>,
        columns: impl IntoIterator<Item = (C, V)>,
    ) -> Result<(), WriteError> {
        let columns = values(columns)?;
        self.write((row, OperationV2::Update(columns))).await
    }

    /// Executes an SQL statement that sets these columns of this row, after its delay. Until then, [`Self::load`] returns
    /// the row as after a [`put`](Self::put) of the columns. Only the statement is written to the database.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn put_with<C: AsRef<str>, V: Into<Value>>(
        &self,
        row: Row<'static>,
        columns: impl IntoIterator<Item = (C, V)>,
        statement: Statement,
    ) -> Result<(), WriteError> {
        let columns = values(columns)?;
        let (row, Operation::Statement { statement, delay_ms }) =
            statement.of_row(row).operation()?
        else {
            unreachable!("the operation of a statement");
        };
        self.write((row, OperationV2::StatementWithValue { statement, delay_ms, columns })).await
    }

    /// Deletes a row, if it exists.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn delete(&self, row: Row<'static>) -> Result<(), WriteError> {
        self.write((row, Operation::Delete)).await
    }

    /// Executes an SQL statement, after its delay.
    ///
    /// # Errors
    /// See [`WriteError`].
    pub async fn execute(&self, statement: Statement) -> Result<(), WriteError> {
        self.write(statement.operation()?).await
    }

    /// Returns the content of a row as it will be after all pending operations, also while a worker writes them.
    /// A row that they create lacks the defaults of its table, so prefer `SqlSink::load_with_pending`.
    ///
    /// `load` gets the name of a bucket. It returns the content in the database, and the number of the bucket's last batch,
    /// both from the same SQL statement or snapshot. All columns that have operations are needed. `SqlSink::load` does that:
    ///
    /// ```no_run
    /// use scatterhoard_writes::{Reason, Row, SqlSink, Value, Writes};
    ///
    /// # #[cfg(feature = "sqlite")]
    /// async fn likes(writes: &Writes, sink: &SqlSink, id: i64) -> Result<Value, Reason> {
    ///     let row = Row::new("posts", [("id", id)])?;
    ///     let post = writes.load(&row, |bucket| sink.load(&row, bucket)).await?;
    ///     Ok(post.and_then(|mut post| post.remove("likes")).unwrap_or(Value::Null))
    /// }
    /// ```
    ///
    /// # Errors
    /// `load` failed, the cluster did not answer, or a [`Statement`] on the row is pending whose effect is unknown:
    /// see [`Self::put_with`].
    pub async fn load<E, F>(
        &self,
        row: &Row<'_>,
        load: impl Fn(String) -> F,
    ) -> Result<Option<RowContent>, Reason>
    where
        E: Into<Reason>,
        F: Future<Output = Result<(Option<RowContent>, BatchNumber), E>>,
    {
        let no_defaults = std::future::ready(Ok(RowContent::new()));
        Ok(self.load_with_defaults(row, load, no_defaults).await?.content)
    }

    /// As [`Self::load`]. `defaults` is awaited only if a pending operation creates the row.
    pub(crate) async fn load_with_defaults<E, F>(
        &self,
        row: &Row<'_>,
        load: impl Fn(String) -> F,
        defaults: impl Future<Output = Result<RowContent, Reason>>,
    ) -> Result<Loaded, Reason>
    where
        E: Into<Reason>,
        F: Future<Output = Result<(Option<RowContent>, BatchNumber), E>>,
    {
        let bucket = self.bucket(row);
        for _ in 0..LOAD_ATTEMPTS_MAX {
            let (content, written) = load(bucket.to_owned()).await.map_err(Into::into)?;
            let pending = self.pending(row).await?;
            if written < pending.confirmed {
                // A batch was confirmed meanwhile.
                continue;
            }
            let has = |is_kind: fn(&Change) -> bool| {
                let both = [&pending.frozen_changes, &pending.newer_changes];
                both.iter().any(|it| it.complete().any(|it| is_kind(it.change)))
            };
            let is_provisional = has(|it| !only_increases(it));
            // A statement has the effect of a `put`, or the load fails.
            let is_new = has(|it| matches!(it, Change::Put(_) | Change::Statement { .. }))
                && (content.is_none() || has(|it| *it == Change::Delete));
            let defaults = if is_new { defaults.await? } else { RowContent::new() };
            let content = pending.combine_with_defaults(content, written, &defaults)?;
            return Ok(Loaded { content, is_provisional });
        }
        Err(CombineError::Outdated.into())
    }

    /// Returns the pending operations of a row, to combine them with its content in the database: see
    /// [`PendingRow::combine`].
    ///
    /// # Errors
    /// See [`scatterhoard_client::Error`].
    pub async fn pending(&self, row: &Row<'_>) -> Result<PendingRow, scatterhoard_client::Error> {
        match self.query(self.producer(row).bucket(), &Query::Row(row.borrowed())).await? {
            Some(Answer::Row(pending)) => Ok(pending),
            _ => Err(scatterhoard_client::Error::BadReply("not a pending row".to_owned())),
        }
    }

    /// Returns `None` if the answer cannot be decoded.
    async fn query(
        &self,
        bucket: &str,
        query: &Query<'_>,
    ) -> Result<Option<Answer>, scatterhoard_client::Error> {
        let mut encoded = Vec::new();
        query.encode(&mut encoded);
        Ok(Answer::decode(&self.shared.transport.query(bucket, &encoded).await?).ok())
    }

    pub(crate) fn transport(&self) -> &Arc<dyn Transport> {
        &self.shared.transport
    }

    pub(crate) fn workers(&self) -> &RunningWorkers {
        &self.shared.workers
    }

    pub(crate) fn queue(&self) -> &str {
        &self.shared.queue
    }

    /// The name of the bucket of a row.
    pub(crate) fn bucket(&self, row: &Row<'_>) -> &str {
        self.producer(row).bucket()
    }

    fn producer(&self, row: &Row<'_>) -> &Arc<Producer> {
        &self.shared.producers[usize::from(row.bucket().number())]
    }

    pub(crate) async fn write(
        &self,
        (row, operation): (Row<'static>, impl Into<OperationV2<'static>>),
    ) -> Result<(), WriteError> {
        let (producer, started_at) = (self.producer(&row), Instant::now());
        let operation = operation.into();
        self.shared.workers.check(&row, &operation).map_err(WriteError::NotAllowed)?;
        let result = match producer.write((row, operation)).await {
            Ok(Written::Accepted) => Ok(()),
            Ok(Written::Full(operation)) => self.write_to_full(producer, operation).await,
            Ok(Written::Unavailable(operation, reason)) => {
                self.write_in_outage(operation, reason).await
            }
            Err(error) => Err(error),
        };
        let outcome = match &result {
            Ok(()) => "accepted",
            Err(WriteError::InDoubt(_)) => "in_doubt",
            Err(_) => "failed",
        };
        let queue = ("queue", self.queue());
        Series("scatterhoard_queue_operations_total", &[queue, ("outcome", outcome)]).add(1);
        Series("scatterhoard_queue_write_duration_seconds", &[queue]).record(started_at.elapsed());
        result
    }

    /// The bucket has certainly not accepted the operation.
    async fn write_to_full(
        &self,
        producer: &Arc<Producer>,
        mut operation: RowOperation,
    ) -> Result<(), WriteError> {
        let deadline = Instant::now() + self.shared.timeout;
        let mut pause = FULL_PAUSE_MIN;
        loop {
            match &self.shared.when_full {
                WhenFull::Fail => return Err(WriteError::Full),
                WhenFull::Wait => {}
                WhenFull::WriteDirectly(write) => {
                    if self.is_next(&operation).await {
                        return write_directly(&**write, operation).await;
                    }
                }
            }
            if Instant::now() >= deadline {
                return Err(WriteError::Full);
            }
            sleep(pause).await;
            pause = (pause * 2).min(FULL_PAUSE_MAX);
            match producer.write(operation).await? {
                Written::Accepted => return Ok(()),
                Written::Full(returned) => operation = returned,
                Written::Unavailable(operation, reason) => {
                    return self.write_in_outage(operation, reason).await;
                }
            }
        }
    }

    /// The bucket has certainly not accepted the operation, and its pending ones are unknown.
    async fn write_in_outage(
        &self,
        operation: RowOperation,
        reason: String,
    ) -> Result<(), WriteError> {
        match &self.shared.in_outage {
            Some(write) if !is_delayed(&operation.1) => write_directly(&**write, operation).await,
            Some(_) | None => Err(WriteError::NotDone(reason)),
        }
    }

    /// Returns true if the operation can be written now: it has no delay, and the row has no pending operations.
    async fn is_next(&self, (row, operation): &RowOperation) -> bool {
        !is_delayed(operation)
            && self.pending(row).await.is_ok_and(|pending| {
                pending.frozen_changes.is_empty() && pending.newer_changes.is_empty()
            })
    }
}

/// Databases rarely reject such a change, and the most read rows always have one pending.
fn only_increases(change: &Change) -> bool {
    matches!(change, Change::Update(columns) if columns.iter().all(|(_, it)| matches!(it, ColumnChange::Add(1..))))
}

fn is_delayed(operation: &OperationV2<'_>) -> bool {
    matches!(
        operation,
        OperationV2::V1(Operation::Statement { delay_ms: 1.., .. })
            | OperationV2::StatementWithValue { delay_ms: 1.., .. }
    )
}

fn direct_write<S: TransactionalSink>(sink: Arc<S>) -> Box<DirectWrite> {
    Box::new(move |row, changes| {
        let sink = Arc::clone(&sink);
        async move { sink.write_row(row, changes).await }.boxed()
    })
}

async fn write_directly(
    write: &DirectWrite,
    (row, operation): RowOperation,
) -> Result<(), WriteError> {
    let mut changes = Changes::default();
    changes.merge(operation, 0).map_err(|_| WriteError::Invalid)?;
    Ok(write(row, changes).await?)
}

impl WritesBuilder {
    /// Sets the name of the queue. Default: `default`. Each queue has its own workers.
    ///
    /// # Errors
    /// The name breaks the rules of [`Identifier`].
    pub fn queue(self, name: &str) -> Result<Self, InvalidIdentifier> {
        Identifier::new(name)?;
        Ok(Self { queue: name.to_owned(), ..self })
    }

    /// Sets the duration after which a request fails. Default: 10 s; maximum: 30 s. A call can wait for the previous
    /// request, so it takes up to twice as long. [During an outage](Cluster::is_in_outage), calls fail at once.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(TIMEOUT_MAX), ..self }
    }

    /// At the memory limit, a write waits for space, up to the timeout. Default: it fails with [`WriteError::Full`].
    pub fn wait_when_full(self) -> Self {
        Self { when_full: WhenFull::Wait, ..self }
    }

    /// At the memory limit, a write goes directly to the database. If its row has pending operations, or it has a delay,
    /// it waits as in [`Self::wait_when_full`], so that the order is kept.
    pub fn write_directly_when_full<S: TransactionalSink>(self, sink: Arc<S>) -> Self {
        Self { when_full: WhenFull::WriteDirectly(direct_write(sink)), ..self }
    }

    /// If the cluster is unavailable, and has certainly not accepted a write, it goes directly to the database. One with a delay
    /// still fails with [`WriteError::NotDone`].
    ///
    /// **Such a write overtakes the pending operations of its row**, which are unknown meanwhile. An earlier `put` then
    /// overwrites it, and an operation on a column has no effect if its row is only pending. Additions to the counters of
    /// existing rows stay exact.
    pub fn write_directly_in_outage<S: TransactionalSink>(self, sink: Arc<S>) -> Self {
        Self { in_outage: Some(direct_write(sink)), ..self }
    }

    /// Creates the handle.
    #[must_use]
    pub fn build(self) -> Writes {
        let Self { queue, transport, timeout, when_full, in_outage } = self;
        let producer = |bucket: BucketNumber| {
            let bucket = format!("{queue}:{}", bucket.number());
            Arc::new(Producer::new(bucket, Arc::clone(&transport), timeout))
        };
        let producers = BucketNumber::all().map(producer).collect();
        let workers = RunningWorkers::default();
        let shared = Shared { queue, transport, producers, timeout, when_full, in_outage, workers };
        Writes { shared: Arc::new(shared) }
    }
}

impl std::fmt::Debug for Writes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writes").field("queue", &self.shared.queue).finish_non_exhaustive()
    }
}

fn values<C: AsRef<str>, V: Into<Value>>(
    columns: impl IntoIterator<Item = (C, V)>,
) -> Result<Vec<(Identifier<'static>, Value)>, InvalidIdentifier> {
    let column =
        |(name, value): (C, V)| Ok((Identifier::new(name.as_ref().to_owned())?, value.into()));
    columns.into_iter().map(column).collect()
}

fn json(value: &impl Serialize) -> Result<Json, WriteError> {
    let text =
        serde_json::to_string(value).map_err(|error| WriteError::InvalidJson(error.to_string()))?;
    Ok(Json::new(text)?)
}
