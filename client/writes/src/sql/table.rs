//! Replay of fallback files to a table.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use scatterhoard_pending::{Identifier, InvalidRow, Json, Row, Value};
use serde_json::value::RawValue;

use super::database::TableRow;
use crate::blocking::run_blocking;
use crate::{
    FallbackFiles, FallbackWriter as _, Reason, RejectedRow, ReplayFile, ReplaySink, SinkError,
    SqlSink,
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
        Ok(Some(self.sink.replay_position(file.id()).await?))
    }

    async fn write(
        &self,
        rows: Arc<[JsonRow]>,
        file: &ReplayFile,
        range: Range<u64>,
    ) -> Result<u64, Reason> {
        let new_rows = rows.iter().map(|row| columns(row).map_err(|error| error.to_string()));
        let write_rejected = async |rejected: Vec<RejectedRow>| {
            let mut prefix = file.path().as_os_str().to_owned();
            prefix.push(".rejected");
            let rejected: Vec<JsonRow> =
                rejected.iter().map(|rejected| rows[rejected.position].clone()).collect();
            let written = run_blocking(move || FallbackFiles::new(prefix).write(&rejected)).await;
            written.map_err(|error| SinkError::Unavailable(error.to_string()))
        };
        let new_rows = new_rows.collect();
        Ok(self.sink.replay(&self.name, new_rows, file.id(), range, write_rejected).await?)
    }
}

pub(super) fn columns(row: &JsonRow) -> Result<TableRow, Reason> {
    row.iter()
        .map(|(name, json)| Ok((Identifier::new(name.clone())?, value(json.get())?)))
        .collect()
}

pub(super) fn value(json: &str) -> Result<Value, Reason> {
    Ok(match json.as_bytes().first() {
        Some(b'"') => Value::Text(serde_json::from_str(json)?),
        Some(b'n') => Value::Null,
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        Some(b'[' | b'{') => Value::Json(Json::new(json)?),
        _ => number(json),
    })
}

/// A number that fits neither `i64` nor `f64` remains a text, which the database converts to the type of its column.
fn number(json: &str) -> Value {
    let exact = match json.contains(['.', 'e', 'E']) {
        true => {
            let is_exact = |number: &f64| {
                significant_digits(&format!("{number:e}")) == significant_digits(json)
            };
            json.parse().ok().filter(is_exact).map(Value::Float)
        }
        false => json.parse().ok().map(Value::Int),
    };
    exact.unwrap_or_else(|| json.into())
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
}
