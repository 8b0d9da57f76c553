//! The tables and statements that a worker accepts: write access to the cluster does not include all of the database.

use std::collections::HashSet;
use std::sync::{Arc, Weak};

use parking_lot::RwLock;
use scatterhoard_pending::{BatchRow, Change, Operation, OperationV2, Row, Statement};

#[derive(Debug, Default)]
pub(super) struct AllowList {
    pub(super) tables: HashSet<String>,
    pub(super) statements: HashSet<String>,
}

impl AllowList {
    /// Returns the reason for which a row must not be written.
    pub(super) fn check(&self, row: &BatchRow) -> Result<(), String> {
        row.changes.complete().try_for_each(|it| match it.change {
            Change::Update(_) | Change::Put(_) | Change::Delete => self.check_one(&row.row, None),
            Change::Statement { statement, .. } => self.check_one(&row.row, Some(statement)),
        })
    }

    fn check_one(&self, row: &Row<'_>, statement: Option<&Statement>) -> Result<(), String> {
        match statement {
            None if !self.tables.contains(row.table()) => {
                Err(format!("the worker does not allow table {}", row.table()))
            }
            Some(Statement { sql, .. }) if !self.statements.contains(sql) => {
                Err(format!("the worker does not allow: {sql}"))
            }
            _ => Ok(()),
        }
    }
}

/// The lists of the workers that run on one handle of a queue. The cluster does not know those of other workers.
#[derive(Debug, Default)]
pub(crate) struct RunningWorkers(RwLock<Vec<Weak<AllowList>>>);

impl RunningWorkers {
    /// The worker counts as running until the result is dropped.
    pub(super) fn register(&self, list: AllowList) -> Arc<AllowList> {
        let (mut lists, list) = (self.0.write(), Arc::new(list));
        lists.retain(|list| list.strong_count() > 0);
        lists.push(Arc::downgrade(&list));
        list
    }

    /// Returns an error if there are workers, and each would move the operation to the dead letters.
    pub(crate) fn check(&self, row: &Row<'_>, operation: &OperationV2<'_>) -> Result<(), String> {
        let statement = match operation {
            OperationV2::V1(Operation::Statement { statement, .. })
            | OperationV2::StatementWithValue { statement, .. } => Some(statement),
            _ => None,
        };
        let lists = self.0.read();
        let results =
            lists.iter().filter_map(|list| Some(list.upgrade()?.check_one(row, statement)));
        results.reduce(Result::or).unwrap_or(Ok(()))
    }
}
