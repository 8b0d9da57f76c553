//! The tables and statements that a worker accepts: write access to the cluster does not include all of the database.

use std::collections::HashSet;

use scatterhoard_pending::{BatchRow, Change};

#[derive(Debug, Default)]
pub(super) struct AllowList {
    pub(super) tables: HashSet<String>,
    pub(super) statements: HashSet<String>,
}

impl AllowList {
    /// Returns the reason for which a row must not be written.
    pub(super) fn check(&self, row: &BatchRow) -> Result<(), String> {
        for (change, _) in row.changes.iter() {
            match change {
                Change::Update(_) | Change::Put(_) | Change::Delete => {
                    if !self.tables.contains(row.row.table()) {
                        return Err(format!("the worker does not allow table {}", row.row.table()));
                    }
                }
                Change::Statement { statement, .. } => {
                    if !self.statements.contains(&statement.sql) {
                        return Err(format!("the worker does not allow: {}", statement.sql));
                    }
                }
            }
        }
        Ok(())
    }
}
