//! The connection to the database of an outbox. Each call is one transaction, with a timeout.

use std::time::Duration;

use anyhow::{Result, anyhow};
use scatterhoard_writes::{PlainKind, PlainSql, Reason, Value};
use tokio::time::timeout;

use super::dialect::Dialect;
use super::mysql::syntax::MySql;
use super::postgres::syntax::Postgres;
use super::sqlite::syntax::Sqlite;
use super::syntax::Names;
use crate::args::DatabaseArgs;

/// Longer than a wait for a lock, whose error says more. The next call uses another connection.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// A step of an installation tries for this time to get its locks.
pub(super) const LOCKS_PATIENCE: Duration = Duration::from_secs(30);

pub(super) struct Database {
    pub(super) sql: PlainSql,
    pub(super) names: Names,
    /// `--schema`. Unlike a schema in the URL, it hides the outboxes of other schemas.
    pub(super) schema_flag: Option<String>,
}

/// A row of a result. A column of another type than the expected one counts as NULL.
#[derive(Default)]
pub(super) struct Record(Vec<Value>);

impl Database {
    pub(super) async fn new(sql: PlainSql, args: &DatabaseArgs, name: &str) -> Result<Self> {
        let dialect: &dyn Dialect = match sql.kind() {
            PlainKind::MySql => &MySql,
            PlainKind::Postgres => &Postgres,
            PlainKind::Sqlite => &Sqlite,
        };
        let names = Names::new(dialect, "", name);
        Self { sql, names, schema_flag: args.schema.clone() }.located(name).await
    }

    /// The same connections, for the schema in which the outbox is now.
    pub(super) async fn located(&self, name: &str) -> Result<Self> {
        let dialect = self.names.dialect;
        let names = Names::new(dialect, &dialect.schema(self).await?, name);
        Ok(Self { sql: self.sql.clone(), names, schema_flag: self.schema_flag.clone() })
    }

    pub(super) async fn connect(args: &DatabaseArgs, name: &str) -> Result<Self> {
        Self::new(args.connect().await?, args, name).await
    }

    /// Later queries fail on a read-only server, which may lack entries, and close their connections.
    pub(super) fn requiring_primary(self) -> Self {
        Self { sql: self.sql.requiring_primary(), ..self }
    }

    /// That of the tables whose rules name none.
    pub(super) fn schema(&self) -> Option<&str> {
        self.sql.schema()
    }

    /// See [`PlainSql::rejection`].
    pub(super) async fn rejection(&self, sql: &str) -> Result<Option<String>> {
        limited(CALL_TIMEOUT, async { Ok(self.sql.rejection(sql).await) }).await
    }

    pub(super) async fn fetch(&self, sql: &str) -> Result<Vec<Record>> {
        Ok(limited(CALL_TIMEOUT, self.sql.fetch(sql)).await?.into_iter().map(Record).collect())
    }

    /// Returns the only row, or one of NULLs.
    pub(super) async fn fetch_one(&self, sql: &str) -> Result<Record> {
        Ok(self.fetch(sql).await?.pop().unwrap_or_default())
    }

    /// Returns the first column.
    pub(super) async fn texts(&self, sql: &str) -> Result<Vec<String>> {
        Ok(self.fetch(sql).await?.iter().map(|row| row.text(0).to_owned()).collect())
    }

    pub(super) async fn execute(&self, sql: &str) -> Result<()> {
        limited(CALL_TIMEOUT, self.sql.execute(sql)).await
    }

    /// The inner error is a timeout, usually that of a lock.
    pub(super) async fn try_execute(&self, sql: &str) -> Result<Result<(), String>> {
        limited(CALL_TIMEOUT, self.sql.try_execute(sql)).await
    }

    pub(super) async fn execute_patiently(&self, sql: &str) -> Result<()> {
        limited(LOCKS_PATIENCE + CALL_TIMEOUT, self.sql.execute(sql)).await
    }

    /// Executes scripts that may wait for locks, each in its own transaction.
    pub(super) async fn migrate(&self, scripts: &[String]) -> Result<()> {
        for script in scripts {
            self.names.dialect.migrate(self, script).await?;
        }
        Ok(())
    }
}

/// The call is boxed, because the futures of the driver are large.
fn limited<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Reason>>,
) -> impl Future<Output = Result<T>> {
    let call = Box::pin(timeout(limit, call));
    async move {
        let result =
            call.await.map_err(|_| anyhow!("the database has not answered for {limit:?}"))?;
        result.map_err(|error| anyhow!(error))
    }
}

impl Record {
    pub(super) fn optional_integer(&self, column: usize) -> Option<i64> {
        if let Some(Value::Int(number)) = self.0.get(column) { Some(*number) } else { None }
    }

    /// NULL is 0.
    pub(super) fn integer(&self, column: usize) -> i64 {
        self.optional_integer(column).unwrap_or_default()
    }

    /// NULL is empty.
    pub(super) fn text(&self, column: usize) -> &str {
        self.bytes(column).and_then(|it| str::from_utf8(it).ok()).unwrap_or_default()
    }

    pub(super) fn bytes(&self, column: usize) -> Option<&[u8]> {
        match self.0.get(column)? {
            Value::Bytes(bytes) => Some(bytes),
            Value::Text(text) => Some(text.as_bytes()),
            _ => None,
        }
    }
}
