//! Direct writes: each is a transaction of its own, and returns a result.

use scatterhoard_pending::{Changes, Identifier, InvalidIdentifier, Operation, Row, Value};
use serde::de::DeserializeOwned;

use super::database::{Database, Failure};
use super::dialect::{Dialect, Record};
use super::record::from_record;
use super::session::{Session, Write};
use super::statement_error::StatementError;
use super::{AnyDatabase, SqlSink, with_database};
use crate::{SinkError, Statement, WriteError};

/// A direct write.
#[derive(Clone, Copy)]
enum Direct<'a> {
    Execute(&'a scatterhoard_pending::Statement),
    Query(&'a scatterhoard_pending::Statement),
    Put(&'a Row<'a>, &'a Changes),
}

impl SqlSink {
    /// Executes a statement now, and returns the number of changed rows. It does not wait for pending operations.
    ///
    /// # Errors
    /// See [`WriteError`]. A statement with a delay is invalid here.
    pub async fn execute(&self, statement: Statement) -> Result<u64, WriteError> {
        let statement = statement.for_now()?;
        let direct = Direct::Execute(&statement);
        Ok(with_database!(self, database => database.run::<()>(direct).await)?.0)
    }

    /// Executes a statement now, and returns its rows: those of `RETURNING`, or of a `SELECT`.
    ///
    /// A struct gets the columns by name, and a tuple by position. Other types need a result with one column. The types of
    /// the fields are as for `SqlSource`.
    ///
    /// ```no_run
    /// # async fn example(sink: scatterhoard_writes::SqlSink) -> Result<(), scatterhoard_writes::Reason> {
    /// use scatterhoard_writes::Statement;
    ///
    /// let upsert = Statement::new("INSERT INTO users (mail, name) VALUES (?, ?)")
    ///     .bind("ada@example.com")
    ///     .bind("Ada")
    ///     .on_conflict(["mail"])
    ///     .do_update(["name"])
    ///     .returning(["id"]);
    /// let ids: Vec<i64> = sink.query(upsert).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`WriteError`]. If a row does not fit the type, the statement is rolled back: [`WriteError::Rejected`].
    /// PostgreSQL rejects a statement here that has `INSERT`, `UPDATE` or `DELETE` inside of `WITH`.
    pub async fn query<T: DeserializeOwned + Send>(
        &self,
        statement: Statement,
    ) -> Result<Vec<T>, WriteError> {
        let statement = statement.for_now()?;
        let direct = Direct::Query(&statement);
        Ok(with_database!(self, database => database.run(direct).await)?.1)
    }

    /// As [`Writes::put`](crate::Writes::put), but now. Returns the whole row, with its defaults and generated columns: see
    /// [`Self::query`]. It does not wait for pending operations.
    ///
    /// # Errors
    /// See [`Self::query`].
    pub async fn put<T: DeserializeOwned + Send>(
        &self,
        row: Row<'static>,
        columns: impl IntoIterator<Item = (impl AsRef<str>, impl Into<Value>)>,
    ) -> Result<T, WriteError> {
        let changes = put(columns)?;
        let direct = Direct::Put(&row, &changes);
        let (_, mut rows) = with_database!(self, database => database.run(direct).await)?;
        Ok(rows.swap_remove(0))
    }
}

fn put(
    columns: impl IntoIterator<Item = (impl AsRef<str>, impl Into<Value>)>,
) -> Result<Changes, WriteError> {
    let columns = columns.into_iter();
    let columns = columns
        .map(|(name, value)| Ok((Identifier::new(name.as_ref().to_owned())?, value.into())))
        .collect::<Result<_, InvalidIdentifier>>()?;
    let mut changes = Changes::default();
    changes.merge(Operation::Put(columns), 0).map_err(|_| WriteError::Invalid)?;
    Ok(changes)
}

impl<D: Dialect> Database<D> {
    /// Returns the number of changed rows, or the returned ones.
    async fn run<T: DeserializeOwned + Send>(
        &self,
        direct: Direct<'_>,
    ) -> Result<(u64, Vec<T>), WriteError> {
        let mut guard = self.acquire().await?;
        let mut result = self.run_once(&mut guard.connection, direct).await;
        if let Err(Failure::Rejected(..)) = result {
            self.expire(&mut guard.connection).await.map_err(SinkError::from)?;
            if let Direct::Put(..) = direct {
                // With the current schema.
                result = self.run_once(&mut guard.connection, direct).await;
            }
        }
        if let (Err(Failure::Rejected(_, error)), Direct::Put(row, changes)) = (&mut result, direct)
            && let Ok(mut session) = self.begin(&mut guard.connection).await
            && let Ok(Some(named)) = session.error_of_column(Write::Changes(row, changes)).await
        {
            *error = named;
        }
        Ok(guard.finish(result).map_err(Failure::of_direct_write)?)
    }

    async fn run_once<T: DeserializeOwned + Send>(
        &self,
        connection: &mut D::Connection,
        direct: Direct<'_>,
    ) -> Result<(u64, Vec<T>), Failure> {
        let mut session = self.begin(connection).await?;
        let (count, records) = session.run(direct).await?;
        session.check_column_types().await?;
        let rows: Result<Vec<T>, _> =
            records.iter().map(|it| from_record(it, &self.catalog.options)).collect();
        let rows = rows.map_err(|error| StatementError::Rejected(error.to_string()))?;
        session.commit().await.map_err(Failure::of_commit)?;
        Ok((count, rows))
    }
}

impl<D: Dialect> Session<'_, D> {
    async fn run(&mut self, direct: Direct<'_>) -> Result<(u64, Vec<Record>), StatementError> {
        Ok(match direct {
            Direct::Execute(statement) => {
                (self.execute_statement(&statement.sql, &statement.parameters).await?, Vec::new())
            }
            Direct::Query(statement) => {
                let values = self.parameters(&statement.parameters);
                let statement = self.render_statement(&statement.sql, &values).await?;
                let records = self.fetch_records(statement.clone()).await?;
                D::check_executed(self, statement, records.len() as u64).await?;
                (0, records)
            }
            Direct::Put(row, changes) => {
                self.write(Write::Changes(row, changes)).await?;
                let gone =
                    || StatementError::Rejected("the written row has another key".to_owned());
                (0, vec![self.load(row, "").await?.0.ok_or_else(gone)?])
            }
        })
    }
}
