//! Queries of a bucket: reads without an effect.

use crate::codec::{InvalidEncoding, Reader, VERSION, put_bytes, put_count, put_u64};
use crate::sizes::DEAD_LETTER_BYTES;
use crate::{ApplyError, BatchNumber, BatchRow, Changes, DeadLetterId, Row, RowContent};

/// Maximum number of dead letters in one answer.
pub const DEAD_LETTERS_PAGE: usize = 100;

/// A question that changes nothing.
#[derive(Clone, Debug, PartialEq)]
pub enum Query<'a> {
    /// The pending operations of a row → [`Answer::Row`].
    Row(Row<'a>),
    /// Up to [`DEAD_LETTERS_PAGE`] dead letters, the oldest first → [`Answer::DeadLetters`].
    DeadLetters {
        /// Only those after this one: the last one of the previous page. 0 for the first page.
        after: DeadLetterId,
    },
    /// Numbers for monitoring → [`Answer::Statistics`].
    Statistics,
}

/// Answer to a [`Query`].
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The pending operations of a row.
    Row(PendingRow),
    /// Dead letters. Empty after the last page.
    DeadLetters(Vec<DeadLetter>),
    /// Numbers for monitoring.
    Statistics(Statistics),
}

/// The pending operations of a row, and what is needed to combine them with a read from the database.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingRow {
    /// Number of the last confirmed batch of the bucket; 0 if there was none.
    pub confirmed: BatchNumber,
    /// Number of the frozen batch of the bucket; it may not contain the row.
    pub frozen: Option<BatchNumber>,
    /// Operations of the row in the frozen batch, which may be written already.
    pub frozen_changes: Changes,
    /// Later operations.
    pub newer_changes: Changes,
}

/// A row that the database rejected.
#[derive(Clone, Debug, PartialEq)]
pub struct DeadLetter {
    /// Increases with each dead letter.
    pub id: DeadLetterId,
    /// The row and its operations.
    pub row: BatchRow,
    /// Message of the database. Empty if the memory limit was reached.
    pub error: String,
    /// Time of the rejection, in Unix milliseconds.
    pub rejected_ms: u64,
}

/// Numbers for monitoring.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Statistics {
    /// Rows with pending operations. A row counts twice if it has newer operations than those in the frozen batch.
    pub rows_count: u64,
    /// Pending operations, before merging.
    pub operations_count: u64,
    /// Estimated memory use of pending operations and dead letters. The limit applies to it, and it is higher than the
    /// encoded size.
    pub bytes: u64,
    /// Time of the oldest pending operation, in Unix milliseconds.
    pub oldest_ms: Option<u64>,
    /// Dead letters.
    pub dead_letters_count: u64,
    /// The last error of a worker, and its time in Unix milliseconds.
    pub last_error: Option<(String, u64)>,
}

/// The content of a row cannot be combined with its pending operations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CombineError {
    /// A batch was confirmed after the read from the database. Read again.
    #[error("the content is older than the last confirmed batch")]
    Outdated,
    /// The operations cannot be applied.
    #[error(transparent)]
    Apply(#[from] ApplyError),
}

impl PendingRow {
    /// Applies the pending operations to the content of the row in the database.
    ///
    /// `written`: the number of the last batch in the database, read in the same transaction as `content`, and *before*
    /// the query was sent.
    ///
    /// # Errors
    /// The content is outdated, or the operations cannot be applied to it.
    pub fn combine(
        &self,
        content: Option<RowContent>,
        written: BatchNumber,
    ) -> Result<Option<RowContent>, CombineError> {
        self.combine_with_defaults(content, written, &RowContent::new())
    }

    /// As [`Self::combine`]. A row that a pending operation creates starts with these columns.
    ///
    /// # Errors
    /// As [`Self::combine`].
    pub fn combine_with_defaults(
        &self,
        mut content: Option<RowContent>,
        written: BatchNumber,
        defaults: &RowContent,
    ) -> Result<Option<RowContent>, CombineError> {
        if written < self.confirmed {
            return Err(CombineError::Outdated);
        }
        if self.frozen.is_some_and(|frozen| frozen > written) {
            content = self.frozen_changes.apply_with_defaults(content, defaults)?;
        }
        Ok(self.newer_changes.apply_with_defaults(content, defaults)?)
    }
}

impl DeadLetter {
    /// Returns true if the database may have the operations already, so that a retry could repeat them.
    #[must_use]
    pub fn is_possibly_written(&self) -> bool {
        self.error.starts_with(crate::POSSIBLY_WRITTEN)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        DEAD_LETTER_BYTES + self.row.memory_bytes() + self.error.len()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_u64(out, self.id.0);
        put_u64(out, self.rejected_ms);
        put_bytes(out, self.error.as_bytes());
        self.row.encode(out);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        Ok(Self {
            id: DeadLetterId(reader.u64()?),
            rejected_ms: reader.u64()?,
            error: reader.text()?.to_owned(),
            row: BatchRow::decode(reader)?,
        })
    }
}

const ROW: u8 = 0;
const DEAD_LETTERS: u8 = 1;
const STATISTICS: u8 = 2;

impl<'a> Query<'a> {
    /// Appends the encoded query to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        match self {
            Self::Row(row) => {
                out.push(ROW);
                put_bytes(out, row.as_bytes());
            }
            Self::DeadLetters { after } => {
                out.push(DEAD_LETTERS);
                put_u64(out, after.0);
            }
            Self::Statistics => out.push(STATISTICS),
        }
    }

    /// Decodes a query.
    ///
    /// # Errors
    /// The bytes are not a valid query of this version.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, InvalidEncoding> {
        let mut reader = Reader::new(bytes)?;
        let query = match reader.byte()? {
            ROW => Self::Row(Row::decode(&mut reader)?),
            DEAD_LETTERS => Self::DeadLetters { after: DeadLetterId(reader.u64()?) },
            STATISTICS => Self::Statistics,
            _ => return Err(InvalidEncoding("unknown query")),
        };
        reader.finish()?;
        Ok(query)
    }
}

impl Answer {
    /// Appends the encoded answer to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        match self {
            Self::Row(row) => {
                out.push(ROW);
                put_u64(out, row.confirmed.0);
                // Batch numbers are never 0.
                put_u64(out, row.frozen.map_or(0, |number| number.0));
                row.frozen_changes.encode(out);
                row.newer_changes.encode(out);
            }
            Self::DeadLetters(letters) => {
                out.push(DEAD_LETTERS);
                put_count(out, letters.len());
                letters.iter().for_each(|letter| letter.encode(out));
            }
            Self::Statistics(statistics) => {
                out.push(STATISTICS);
                let Statistics { rows_count, operations_count, bytes, .. } = *statistics;
                let oldest_ms = statistics.oldest_ms.unwrap_or(u64::MAX);
                for number in
                    [rows_count, operations_count, bytes, oldest_ms, statistics.dead_letters_count]
                {
                    put_u64(out, number);
                }
                put_error(out, &statistics.last_error);
            }
        }
    }

    /// Decodes an answer.
    ///
    /// # Errors
    /// The bytes are not a valid answer of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidEncoding> {
        let mut reader = Reader::new(bytes)?;
        let answer = match reader.byte()? {
            ROW => Self::Row(PendingRow {
                confirmed: BatchNumber(reader.u64()?),
                frozen: Some(BatchNumber(reader.u64()?)).filter(|number| number.0 != 0),
                frozen_changes: Changes::decode(&mut reader)?,
                newer_changes: Changes::decode(&mut reader)?,
            }),
            DEAD_LETTERS => Self::DeadLetters(reader.list(DeadLetter::decode)?),
            STATISTICS => Self::Statistics(Statistics {
                rows_count: reader.u64()?,
                operations_count: reader.u64()?,
                bytes: reader.u64()?,
                oldest_ms: Some(reader.u64()?).filter(|&oldest| oldest != u64::MAX),
                dead_letters_count: reader.u64()?,
                last_error: error(&mut reader)?,
            }),
            _ => return Err(InvalidEncoding("unknown answer")),
        };
        reader.finish()?;
        Ok(answer)
    }
}

pub(crate) fn put_error(out: &mut Vec<u8>, error: &Option<(String, u64)>) {
    let (text, time_ms) = error.as_ref().map_or(("", 0), |(text, time_ms)| (text, *time_ms));
    put_bytes(out, text.as_bytes());
    put_u64(out, time_ms);
}

/// An empty text stands for no error.
pub(crate) fn error(reader: &mut Reader<'_>) -> Result<Option<(String, u64)>, InvalidEncoding> {
    let (text, time_ms) = (reader.text()?, reader.u64()?);
    Ok((!text.is_empty()).then(|| (text.to_owned(), time_ms)))
}
