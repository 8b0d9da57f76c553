//! Replay of fallback files to a table.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::FutureExt as _;
use scatterhoard_pending::{Identifier, InvalidRow, Row};
use serde_json::value::RawValue;
use tracing::info;

use super::session::TableRow;
use super::values::value;
use super::{AnyDatabase, with_database};
use crate::blocking::run_blocking;
use crate::{
    FallbackFiles, FallbackWriter as _, Reason, ReplayFile, ReplaySink, SinkError, SqlSink,
};

/// A row of a fallback file: a JSON object with values by column.
pub type JsonRow = BTreeMap<String, Box<RawValue>>;

/// A table to which fallback files are [replayed](crate::Replay::new). The position in each file is stored in the same
/// transaction as the rows, so no row is written twice.
///
/// Rows that the database rejects are written to `<file>.rejected.<YYYYMMDD>.log`, in the same format. If the table
/// does not exist, or the right to insert is missing, the replay fails and keeps its position.
///
/// ```no_run
/// # #[cfg(feature = "sqlite")]
/// # async fn example() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// use scatterhoard_writes::{Replay, SqlSink, SqlTable};
///
/// let table = SqlTable::new(SqlSink::connect("sqlite://app.db").await?, "events")?;
/// let report = Replay::new(["events.20261222.log"], table).await?;
/// println!("{} rows", report.rows);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct SqlTable {
    sink: SqlSink,
    name: String,
}

impl SqlTable {
    /// Names a table: `name` or `schema.name`.
    ///
    /// # Errors
    /// The name is invalid.
    pub fn new(sink: SqlSink, name: &str) -> Result<Self, InvalidRow> {
        // The rules for names are those of rows.
        Row::new(name, [("id", 0)])?;
        Ok(Self { sink, name: name.to_owned() })
    }
}

impl ReplaySink<JsonRow> for SqlTable {
    async fn position(&self, file: &ReplayFile) -> Result<Option<u64>, Reason> {
        let (table, file) = (&self.name, file.id());
        let position =
            with_database!(self.sink, database => database.replay_position(table, file).await)?;
        if position == 0 {
            info!(
                file,
                "scatterhoard_replays has no progress for this file; all its rows are inserted"
            );
        }
        Ok(Some(position))
    }

    async fn write(
        &self,
        rows: Arc<[JsonRow]>,
        file: &ReplayFile,
        range: Range<u64>,
    ) -> Result<u64, Reason> {
        let new_rows = rows.iter().map(|row| columns(row).ok()).collect();
        let write_rejected = |positions: Vec<usize>| {
            let mut prefix = file.path().as_os_str().to_owned();
            prefix.push(".rejected");
            let rejected: Vec<JsonRow> = positions.iter().map(|&at| rows[at].clone()).collect();
            let written = run_blocking(move || FallbackFiles::new(prefix).write(&rejected));
            written
                .map(|done| done.map_err(|error| SinkError::Unavailable(error.to_string())))
                .boxed()
        };
        Ok(with_database!(self.sink, database => {
            database.replay(&self.name, new_rows, file.id(), range, &write_rejected).await
        })?)
    }
}

fn columns(row: &JsonRow) -> Result<TableRow, Reason> {
    row.iter()
        .map(|(name, json)| Ok((Identifier::new(name.clone())?, value(json.get())?)))
        .collect()
}
