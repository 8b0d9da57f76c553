//! Merged operations of one row: a short sequence with the same result as all operations one by one.

use std::collections::BTreeMap;

use crate::codec::{InvalidEncoding, Reader, put_count, put_u64};
use crate::operation::{identifier, put_identifier};
use crate::sizes::{CHANGE_BYTES, NAME_BYTES, heap_bytes};
use crate::{
    ApplyError, ColumnChange, ColumnOperation, Identifier, MergeError, Operation, Statement, Value,
};

/// Changes of different columns, ordered by name.
pub type Columns = Vec<(Identifier<'static>, ColumnChange)>;

/// Content of a row: the values of its columns. A missing column counts as `NULL`.
pub type RowContent = BTreeMap<String, Value>;

/// One change of a row: one SQL statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// `UPDATE`: changes the row if it exists.
    Update(Columns),
    /// `INSERT … ON CONFLICT DO UPDATE`: creates the row if it does not exist, then changes these columns. If columns
    /// are not [absolute](ColumnChange::is_absolute), a new row needs the `INSERT` first, and then an `UPDATE`: it gets
    /// the defaults of the table.
    Put(Columns),
    /// `DELETE`: deletes the row if it exists.
    Delete,
    /// The statement of the application. Not merged with anything.
    Statement {
        /// The statement.
        statement: Statement,
        /// It is not executed before this time of the partition, in Unix milliseconds.
        due_ms: u64,
    },
}

/// The merged operations of one row, in order. Between two statements there are at most two changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Changes(Vec<Change>);

impl Changes {
    /// The changes, in order.
    #[must_use]
    pub fn as_slice(&self) -> &[Change] {
        &self.0
    }

    /// Returns true if there is no change.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Merges the next operation. `now_ms`: the current time, from which a delay counts.
    ///
    /// # Errors
    /// The operation does not fit the previous ones. It has no effect.
    pub fn merge(&mut self, operation: Operation<'_>, now_ms: u64) -> Result<(), MergeError> {
        if let Some(merged) = self.merge_in_place(&operation) {
            return merged;
        }
        self.push(Change::new(operation, now_ms))
    }

    /// Appends the changes that were merged after these.
    ///
    /// # Errors
    /// They do not fit these changes. Nothing is appended.
    pub fn append(&mut self, later: Self) -> Result<(), MergeError> {
        let mut merged = self.clone();
        for change in later.0 {
            merged.push(change)?;
        }
        *self = merged;
        Ok(())
    }

    /// The content of the row after these changes; `None` is a row that does not exist. See [`Change::apply_to`].
    ///
    /// # Errors
    /// The database would reject the changes, or the effect of a statement is unknown.
    pub fn apply_to(&self, content: Option<RowContent>) -> Result<Option<RowContent>, ApplyError> {
        self.0.iter().try_fold(content, |content, change| change.apply_to(content))
    }

    /// Merges an addition to a counter that has a pending change, without allocating. The memory use stays the same.
    pub(crate) fn merge_in_place(
        &mut self,
        operation: &Operation<'_>,
    ) -> Option<Result<(), MergeError>> {
        let Operation::Column { column, operation: ColumnOperation::Add(amount) } = operation
        else {
            return None;
        };
        let (Change::Update(columns) | Change::Put(columns)) = self.0.last_mut()? else {
            return None;
        };
        let (_, change) = columns.iter_mut().find(|(name, _)| name == column)?;
        let (ColumnChange::Add(sum) | ColumnChange::Set(Value::Int(sum))) = change else {
            return None;
        };
        Some(sum.checked_add(*amount).map(|added| *sum = added).ok_or(MergeError::Overflow))
    }

    /// Merges the next change. An error may leave a part of the columns merged if there are several.
    pub(crate) fn push(&mut self, change: Change) -> Result<(), MergeError> {
        match (self.0.last_mut(), change) {
            (Some(Change::Update(columns)), Change::Update(later))
            | (Some(Change::Put(columns)), Change::Update(later) | Change::Put(later)) => {
                merge_columns(columns, later)?;
                self.drop_overwritten();
            }
            // The row does not exist.
            (Some(Change::Delete), Change::Update(_)) => {}
            (_, Change::Delete) => {
                let is_statement = |change: &Change| matches!(change, Change::Statement { .. });
                let kept = self.0.iter().rposition(is_statement).map_or(0, |last| last + 1);
                self.0.truncate(kept);
                self.0.push(Change::Delete);
            }
            (_, change) => {
                if self.0.is_empty() {
                    // Most rows have one change only.
                    self.0.reserve_exact(1);
                }
                self.0.push(change);
                self.drop_overwritten();
            }
        }
        Ok(())
    }

    /// Removes the columns of an update that the following `Put` overwrites.
    fn drop_overwritten(&mut self) {
        let [.., Change::Update(columns), Change::Put(later)] = &mut *self.0 else { return };
        columns.retain(|(name, _)| !find(later, name).is_ok_and(|at| later[at].1.is_absolute()));
        if columns.is_empty() {
            self.0.remove(self.0.len() - 2);
        }
    }

    /// Splits off the changes that are due. Those after a statement wait for it.
    pub(crate) fn take_due(&mut self, now_ms: u64) -> Self {
        let due = self.0.iter().position(|change| change.due_ms() > now_ms).unwrap_or(self.0.len());
        let later = self.0.split_off(due);
        Self(std::mem::replace(&mut self.0, later))
    }

    /// The time at which the first change is due; 0 if it is not delayed.
    pub(crate) fn due_ms(&self) -> u64 {
        self.0.first().map_or(0, Change::due_ms)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.iter().map(Change::memory_bytes).sum()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_count(out, self.0.len());
        self.0.iter().for_each(|change| change.encode(out));
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        reader.list(Change::decode).map(Self)
    }
}

const UPDATE: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const STATEMENT: u8 = 3;

impl Change {
    pub(crate) fn new(operation: Operation<'_>, now_ms: u64) -> Self {
        match operation {
            Operation::Column { column, operation } => {
                Self::Update(vec![(column.into_owned(), operation.into())])
            }
            Operation::Put(values) => {
                let mut columns = Columns::with_capacity(values.len());
                for (name, value) in values {
                    let change = ColumnChange::Set(value);
                    match find(&columns, &name) {
                        Ok(at) => columns[at].1 = change,
                        Err(at) => columns.insert(at, (name.into_owned(), change)),
                    }
                }
                Self::Put(columns)
            }
            Operation::Delete => Self::Delete,
            Operation::Statement { statement, delay_ms } => {
                Self::Statement { statement, due_ms: now_ms.saturating_add(delay_ms) }
            }
        }
    }

    /// The content of the row after this change; `None` is a row that does not exist.
    ///
    /// `content` must have all columns that the change uses. A column of a new row that was not set counts as `NULL`,
    /// while a database inserts its default.
    ///
    /// # Errors
    /// The database would reject the change, or this is a statement, whose effect is unknown.
    pub fn apply_to(&self, content: Option<RowContent>) -> Result<Option<RowContent>, ApplyError> {
        let (columns, mut content) = match (self, content) {
            (Self::Update(_), None) | (Self::Delete, _) => return Ok(None),
            (Self::Update(columns), Some(content)) => (columns, content),
            (Self::Put(columns), content) => (columns, content.unwrap_or_default()),
            (Self::Statement { .. }, _) => return Err(ApplyError::Statement),
        };
        for (name, change) in columns {
            let value = change.apply_to(content.get(name.as_str()).unwrap_or(&Value::Null))?;
            content.insert(name.as_str().to_owned(), value);
        }
        Ok(Some(content))
    }

    fn due_ms(&self) -> u64 {
        match self {
            Self::Update(_) | Self::Put(_) | Self::Delete => 0,
            Self::Statement { due_ms, .. } => *due_ms,
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        CHANGE_BYTES
            + match self {
                Self::Update(columns) | Self::Put(columns) => {
                    let column_bytes = |(name, change): &(Identifier<'_>, ColumnChange)| {
                        NAME_BYTES + heap_bytes(name.as_str().len()) + change.memory_bytes()
                    };
                    columns.iter().map(column_bytes).sum()
                }
                Self::Delete => 0,
                Self::Statement { statement, .. } => statement.memory_bytes(),
            }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Update(columns) => encode_columns(out, UPDATE, columns),
            Self::Put(columns) => encode_columns(out, PUT, columns),
            Self::Delete => out.push(DELETE),
            Self::Statement { statement, due_ms } => {
                out.push(STATEMENT);
                put_u64(out, *due_ms);
                statement.encode(out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        Ok(match reader.byte()? {
            UPDATE => Self::Update(decode_columns(reader)?),
            PUT => Self::Put(decode_columns(reader)?),
            DELETE => Self::Delete,
            STATEMENT => {
                let due_ms = reader.u64()?;
                Self::Statement { statement: Statement::decode(reader)?, due_ms }
            }
            _ => return Err(InvalidEncoding("unknown change of a row")),
        })
    }
}

fn find(columns: &Columns, name: &Identifier<'_>) -> Result<usize, usize> {
    columns.binary_search_by(|(other, _)| other.as_str().cmp(name.as_str()))
}

fn merge_columns(columns: &mut Columns, later: Columns) -> Result<(), MergeError> {
    for (name, change) in later {
        match find(columns, &name) {
            Ok(at) => columns[at].1.merge(change)?,
            Err(at) => columns.insert(at, (name, change)),
        }
    }
    Ok(())
}

fn encode_columns(out: &mut Vec<u8>, tag: u8, columns: &Columns) {
    out.push(tag);
    put_count(out, columns.len());
    for (name, change) in columns {
        put_identifier(out, name);
        change.encode(out);
    }
}

fn decode_columns(reader: &mut Reader<'_>) -> Result<Columns, InvalidEncoding> {
    let columns = reader
        .list(|reader| Ok((identifier(reader)?.into_owned(), ColumnChange::decode(reader)?)))?;
    if columns.is_sorted_by(|(a, _), (b, _)| a < b) {
        Ok(columns)
    } else {
        Err(InvalidEncoding("columns not in order"))
    }
}
