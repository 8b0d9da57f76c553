//! One transaction: executes and counts its statements.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use scatterhoard_pending::{Change, Changes, Identifier, Row, Value};
use sqlx::{AssertSqlSafe, Connection as _, SqlSafeStr as _, Transaction};

use super::catalog::{Catalog, Table};
use super::dialect::{Dialect, Record};
use super::render::{Rendered, Template, render};
use super::statement_error::StatementError;
use super::values::with_sqlite_time;
use crate::BatchCounts;

/// Columns of a new row.
pub(super) type TableRow = Vec<(Identifier<'static>, Value)>;

/// The unit that is written or rejected as a whole.
#[derive(Clone, Copy)]
pub(super) enum Write<'a> {
    Changes(&'a Row<'a>, &'a Changes),
    /// A new row for this table.
    Insert(&'a str, &'a TableRow),
}

/// Groups the rows by the names of their table and key columns. The row of a statement may not exist in any table.
pub(super) fn by_table_and_key<'a>(
    writes: &[Write<'a>],
) -> BTreeMap<Vec<String>, Vec<&'a Row<'a>>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for write in writes {
        if let Write::Changes(row, changes) = *write
            && changes.complete().any(|it| !matches!(it.change, Change::Statement { .. }))
        {
            let names = row.key().map(|(name, _)| name.to_string());
            groups
                .entry([row.table().to_owned()].into_iter().chain(names).collect())
                .or_default()
                .push(row);
        }
    }
    groups
}

/// The source of the rows of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Queue,
    /// A direct write or a file.
    Caller,
}

/// A transaction. It is rolled back when it is dropped.
pub(super) struct Session<'a, D: Dialect> {
    transaction: Transaction<'a, D>,
    pub(super) catalog: &'a Catalog,
    pub(super) origin: Origin,
    /// A server that ignores `read_only` for this account would also commit what began before a switchover.
    pub(super) commits_on_primary_only: bool,
    /// Those whose definitions this transaction has relied on for writes, by name.
    written_tables: BTreeMap<String, Arc<Table>>,
    /// See [`Dialect::execute_repeated`].
    is_repeating: bool,
    /// The results of [`Self::has_row_security`], by table.
    row_security: HashMap<String, bool>,
    pub(super) counts: BatchCounts,
}

impl<'a, D: Dialect> Session<'a, D> {
    /// `begin`: starts with [`Dialect::BEGIN`] or [`Dialect::BEGIN_READ`].
    pub(super) async fn begin(
        connection: &'a mut D::Connection,
        catalog: &'a Catalog,
        begin: &str,
    ) -> Result<Self, StatementError> {
        let begin = AssertSqlSafe([begin, &catalog.settings].concat());
        let transaction = connection.begin_with(begin.into_sql_str()).await;
        let transaction = transaction.map_err(StatementError::unavailable)?;
        Ok(Self {
            transaction,
            catalog,
            origin: Origin::Caller,
            commits_on_primary_only: false,
            written_tables: BTreeMap::new(),
            is_repeating: false,
            row_security: HashMap::new(),
            counts: BatchCounts::default(),
        })
    }

    /// After [`StatementError::Unavailable`], the outcome is unknown.
    pub(super) async fn commit(mut self) -> Result<BatchCounts, StatementError> {
        if self.commits_on_primary_only {
            self.check_primary().await?;
        }
        self.transaction.commit().await.map_err(StatementError::new::<D>)?;
        Ok(self.counts)
    }

    pub(super) fn connection(&mut self) -> &mut D::Connection {
        &mut self.transaction
    }

    pub(super) async fn table(&mut self, name: &str) -> Result<Arc<Table>, StatementError> {
        if let Some(table) = self.catalog.tables.get(name) {
            return Ok(table);
        }
        let table = D::table(&mut self.transaction, self.catalog, name).await;
        let table = table.map_err(|error| error.at(format_args!("table {name}")))?;
        Ok(self.catalog.tables.insert(name, table))
    }

    pub(super) async fn writable_table(
        &mut self,
        name: &str,
    ) -> Result<Arc<Table>, StatementError> {
        let table = self.table(name).await?;
        self.refuse_if(table.refusal.as_ref())?;
        if !self.written_tables.contains_key(name) {
            self.written_tables.insert(name.to_owned(), Arc::clone(&table));
        }
        Ok(table)
    }

    /// Lets operations wait until the user has removed the reason.
    pub(super) fn refuse_if(&self, refusal: Option<&String>) -> Result<(), StatementError> {
        let Some(refusal) = refusal else { return Ok(()) };
        // The next attempt finds a repair at once.
        self.catalog.expire();
        Err(StatementError::Missing(refusal.clone()))
    }

    /// Fails if values were checked against outdated types: the server may have rounded them. Call it after the writes, whose
    /// locks exclude a later change.
    pub(super) async fn check_column_types(&mut self) -> Result<(), StatementError> {
        for (name, table) in std::mem::take(&mut self.written_tables) {
            let types = D::column_types(self.connection(), &name, &table).await;
            if types.map_err(StatementError::new::<D>)? != table.column_types {
                return Err(StatementError::Rejected(format!(
                    "the columns of table {name} have just changed"
                )));
            }
        }
        Ok(())
    }

    /// Returns true if policies apply to this user. The catalog cannot know: a new policy hides rows without an error.
    pub(super) async fn has_row_security(&mut self, table: &Table) -> Result<bool, StatementError> {
        if let Some(&known) = self.row_security.get(&table.name) {
            return Ok(known);
        }
        let is_active = D::has_row_security(self.connection(), table)
            .await
            .map_err(StatementError::new::<D>)?;
        self.row_security.insert(table.name.clone(), is_active);
        Ok(is_active)
    }

    /// Executes a statement for rows of the application, and returns the number of changed rows.
    pub(super) async fn execute(&mut self, template: &Template) -> Result<u64, StatementError> {
        self.execute_rendered(rendered::<D>(template)?).await
    }

    async fn execute_rendered(&mut self, statement: Rendered<'_>) -> Result<u64, StatementError> {
        self.counts.statements += 1;
        let executed = match self.is_repeating {
            true => D::execute_repeated(self.connection(), statement).await,
            false => D::execute(self.connection(), statement).await,
        };
        executed.map_err(StatementError::new::<D>)
    }

    /// Keeps statements prepared until [`Self::end_repetitions`], which must follow also after an error.
    pub(super) fn start_repetitions(&mut self) {
        self.is_repeating = D::can_repeat(self.connection());
    }

    pub(super) async fn end_repetitions(&mut self) -> Result<(), StatementError> {
        if std::mem::take(&mut self.is_repeating) {
            D::end_repetitions(self.connection()).await.map_err(StatementError::unavailable)?;
        }
        Ok(())
    }

    /// See [`Dialect::fetch`].
    pub(super) async fn fetch(
        &mut self,
        template: &Template,
    ) -> Result<Vec<Vec<Value>>, StatementError> {
        self.counts.statements += 1;
        D::fetch(self.connection(), rendered::<D>(template)?)
            .await
            .map_err(StatementError::new::<D>)
    }

    /// See [`Dialect::fetch_records`].
    pub(super) async fn fetch_records(
        &mut self,
        statement: Rendered<'_>,
    ) -> Result<Vec<Record>, StatementError> {
        D::fetch_records(self.connection(), statement).await.map_err(StatementError::new::<D>)
    }

    /// Executes a statement of the application.
    pub(super) async fn execute_statement(
        &mut self,
        sql: &str,
        values: &[Value],
    ) -> Result<u64, StatementError> {
        if self.origin == Origin::Queue {
            D::check_queued(self, sql).await?;
        }
        let values = self.parameters(values);
        let statement = self.render_statement(sql, &values).await?;
        let rows_count = self.execute_rendered(statement.clone()).await?;
        D::check_executed(self, statement, rows_count).await?;
        Ok(rows_count)
    }

    /// Converts the values for a statement of the application.
    pub(super) fn parameters<'v>(&self, values: &'v [Value]) -> Cow<'v, [Value]> {
        match self.catalog.options.has_sqlite_times {
            true => values.iter().cloned().map(with_sqlite_time).collect(),
            false => values.into(),
        }
    }

    /// Renders a statement of the application.
    pub(super) async fn render_statement<'v>(
        &mut self,
        sql: &str,
        values: &'v [Value],
    ) -> Result<Rendered<'v>, StatementError> {
        let mut statement =
            render(sql, values, D::placeholder).map_err(StatementError::Rejected)?;
        let typed = match self.catalog.statements.get(&statement.sql) {
            Some(typed) => typed,
            None => {
                let typed = D::with_parameter_types(self.connection(), sql, values).await?;
                let typed = typed.unwrap_or_else(|| statement.sql.clone());
                self.catalog.statements.insert(&statement.sql, typed)
            }
        };
        statement.sql.clone_from(&typed);
        Ok(statement)
    }

    /// Executes a statement for the tables of this crate. It is not counted, and its errors are never those of a row.
    pub(super) async fn execute_own(&mut self, template: &Template) -> Result<u64, StatementError> {
        D::execute(self.connection(), rendered::<D>(template)?)
            .await
            .map_err(StatementError::unavailable)
    }

    /// Executes statements without values, whose errors are never those of a row.
    pub(super) async fn execute_text(&mut self, sql: &str) -> Result<(), StatementError> {
        D::execute_text(self.connection(), sql).await.map_err(StatementError::unavailable)
    }
}

pub(super) fn rendered<D: Dialect>(template: &Template) -> Result<Rendered<'_>, StatementError> {
    render(&template.sql, &template.values, D::placeholder).map_err(StatementError::Rejected)
}
