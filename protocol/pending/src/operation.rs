//! Operations on a row, as producers send them.

use crate::codec::{InvalidEncoding, Reader, put_bytes, put_count, put_u64};
use crate::sizes::heap_bytes;
use crate::{Identifier, Json, Value};

/// Maximum size of one operation. A longer one is [`Outcome::Invalid`](crate::Outcome::Invalid).
pub const OPERATION_BYTES_MAX: usize = 64 << 10;

/// One operation on a row.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation<'a> {
    /// Changes one column. Has no effect if the row does not exist; to create it, precede this by a `Put` without
    /// columns.
    Column {
        /// The column.
        column: Identifier<'a>,
        /// The change.
        operation: ColumnOperation,
    },
    /// Sets these columns. Creates the row if it does not exist, with the defaults of the table in all other columns.
    /// Of two values for a column, the last counts.
    Put(Vec<(Identifier<'a>, Value)>),
    /// Deletes the row if it exists.
    Delete,
    /// Executes an SQL statement. Later operations on the row are executed after it.
    Statement {
        /// The statement.
        statement: Statement,
        /// Minimum delay, from the time at which the operation was accepted.
        delay_ms: u64,
    },
}

/// An operation on one column. `NULL` counts as 0, an empty list, or an empty map.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnOperation {
    /// Adds to an integer.
    Add(i64),
    /// Sets an integer. To clear a counter, set it to 0.
    Set(i64),
    /// Appends an element to a JSON array.
    Push(Json),
    /// Removes all elements from a JSON array that are equal to this one: without regard to white space, escapes and the
    /// order of keys, but `1` and `1.0` are different.
    Remove(Json),
    /// Removes all elements from a JSON array.
    Clear,
    /// Sets members of a JSON object: one for `set`, several for `merge`. Not recursive.
    SetMembers(Vec<(String, Json)>),
    /// Removes a member of a JSON object.
    RemoveMember(String),
}

/// An SQL statement with parameters.
#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    /// The text, with placeholders. A worker executes only texts that it was configured with.
    pub sql: String,
    /// One value per placeholder.
    pub parameters: Vec<Value>,
}

const ADD: u8 = 0;
const SET: u8 = 1;
const PUSH: u8 = 2;
const REMOVE: u8 = 3;
const CLEAR: u8 = 4;
const SET_MEMBERS: u8 = 5;
const REMOVE_MEMBER: u8 = 6;
const PUT: u8 = 7;
const DELETE: u8 = 8;
const STATEMENT: u8 = 9;

impl<'a> Operation<'a> {
    /// Adds to an integer column.
    #[must_use]
    pub fn add(column: Identifier<'a>, amount: i64) -> Self {
        Self::Column { column, operation: ColumnOperation::Add(amount) }
    }

    /// Returns true if the operation would nest the JSON document of its column too deeply.
    pub(crate) fn is_too_deep(&self) -> bool {
        match self {
            Self::Column { operation: ColumnOperation::Push(element), .. } => {
                element.is_too_deep_to_nest()
            }
            Self::Column { operation: ColumnOperation::SetMembers(members), .. } => {
                members.iter().any(|(_, value)| value.is_too_deep_to_nest())
            }
            Self::Column { .. } | Self::Put(_) | Self::Delete | Self::Statement { .. } => false,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Column { column, operation } => {
                out.push(operation.tag());
                put_identifier(out, column);
                operation.encode(out);
            }
            Self::Put(columns) => {
                out.push(PUT);
                put_values(out, columns);
            }
            Self::Delete => out.push(DELETE),
            Self::Statement { statement, delay_ms } => {
                out.push(STATEMENT);
                put_u64(out, *delay_ms);
                statement.encode(out);
            }
        }
    }

    pub(crate) fn decode(tag: u8, reader: &mut Reader<'a>) -> Result<Self, InvalidEncoding> {
        Ok(match tag {
            PUT => Self::Put(values(reader)?),
            DELETE => Self::Delete,
            STATEMENT => {
                let delay_ms = reader.u64()?;
                Self::Statement { statement: Statement::decode(reader)?, delay_ms }
            }
            tag => {
                let column = identifier(reader)?;
                Self::Column { column, operation: ColumnOperation::decode(tag, reader)? }
            }
        })
    }
}

impl ColumnOperation {
    fn tag(&self) -> u8 {
        match self {
            Self::Add(_) => ADD,
            Self::Set(_) => SET,
            Self::Push(_) => PUSH,
            Self::Remove(_) => REMOVE,
            Self::Clear => CLEAR,
            Self::SetMembers(_) => SET_MEMBERS,
            Self::RemoveMember(_) => REMOVE_MEMBER,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Add(number) | Self::Set(number) => out.extend_from_slice(&number.to_le_bytes()),
            Self::Push(element) | Self::Remove(element) => {
                put_bytes(out, element.as_str().as_bytes())
            }
            Self::Clear => {}
            Self::SetMembers(members) => {
                put_count(out, members.len());
                for (key, value) in members {
                    put_bytes(out, key.as_bytes());
                    put_bytes(out, value.as_str().as_bytes());
                }
            }
            Self::RemoveMember(key) => put_bytes(out, key.as_bytes()),
        }
    }

    fn decode(tag: u8, reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        Ok(match tag {
            ADD => Self::Add(reader.i64()?),
            SET => Self::Set(reader.i64()?),
            PUSH => Self::Push(Json::decode(reader)?),
            REMOVE => Self::Remove(Json::decode(reader)?),
            CLEAR => Self::Clear,
            SET_MEMBERS => Self::SetMembers(
                reader.list(|reader| Ok((reader.text()?.to_owned(), Json::decode(reader)?)))?,
            ),
            REMOVE_MEMBER => Self::RemoveMember(reader.text()?.to_owned()),
            _ => return Err(InvalidEncoding("unknown operation")),
        })
    }
}

impl Statement {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, self.sql.as_bytes());
        put_count(out, self.parameters.len());
        self.parameters.iter().for_each(|parameter| parameter.encode(out));
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        heap_bytes(self.sql.len()) + self.parameters.iter().map(Value::memory_bytes).sum::<usize>()
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        Ok(Self { sql: reader.text()?.to_owned(), parameters: reader.list(Value::decode)? })
    }
}

pub(crate) fn put_values(out: &mut Vec<u8>, columns: &[(Identifier<'_>, Value)]) {
    put_count(out, columns.len());
    for (column, value) in columns {
        put_identifier(out, column);
        value.encode(out);
    }
}

pub(crate) fn values<'a>(
    reader: &mut Reader<'a>,
) -> Result<Vec<(Identifier<'a>, Value)>, InvalidEncoding> {
    reader.list(|reader| Ok((identifier(reader)?, Value::decode(reader)?)))
}

pub(crate) fn put_identifier(out: &mut Vec<u8>, name: &Identifier<'_>) {
    put_bytes(out, name.as_str().as_bytes());
}

pub(crate) fn identifier<'a>(reader: &mut Reader<'a>) -> Result<Identifier<'a>, InvalidEncoding> {
    Identifier::new(reader.text()?).map_err(|_| InvalidEncoding("invalid name of a column"))
}
