//! Requests and operations that need cluster version 2 or later, as supersets of [`Request`] and [`Operation`].
//!
//! An encoded request starts with the lowest version that knows it. So clusters and workers of earlier releases
//! can be used with everything that they know.

use crate::changes::assignments;
use crate::codec::{InvalidEncoding, Reader, VERSION, put_bytes, put_u64};
use crate::extension::Extension;
use crate::operation::{identifier, put_identifier, put_values, values};
use crate::request::{TAKE, WRITE, decode_operations, encode_write};
use crate::{
    Change, ColumnChange, Identifier, OPERATION_BYTES_MAX, Operation, ProducerId,
    REQUEST_BYTES_MAX, Request, Row, Statement, Value, WorkerId,
};

pub(crate) const VERSION_2: u8 = 2;
pub(crate) const VERSION_5: u8 = 5;

/// They follow the tags of [`Operation`].
const MULTIPLY: u8 = 10;
const STATEMENT_WITH_VALUE: u8 = 11;
const UPDATE: u8 = 12;
const WITH_INITIAL: u8 = 13;

/// Any operation on a row.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum OperationV2<'a> {
    /// An operation that all clusters know.
    V1(Operation<'a>),
    /// Multiplies an integer; `NULL` counts as 0. Has no effect if the row does not exist.
    Multiply {
        /// The column.
        column: Identifier<'a>,
        /// The factor.
        factor: i64,
    },
    /// As [`Operation::Statement`]. Until it is written, reads assume the effect of an [`Operation::Put`] of `columns`.
    StatementWithValue {
        /// The statement.
        statement: Statement,
        /// Minimum delay, from the time at which the operation was accepted.
        delay_ms: u64,
        /// The columns that it sets.
        columns: Vec<(Identifier<'a>, Value)>,
    },
    /// Sets these columns. Has no effect if the row does not exist.
    Update(Vec<(Identifier<'a>, Value)>),
    /// Creates the row if it does not exist, and then changes it.
    WithInitial {
        /// Columns of the new row. The others get the defaults of the table.
        initial: Vec<(Identifier<'a>, Value)>,
        /// An operation on columns, without initial values of its own. A deletion or a statement creates no row.
        operation: Box<Self>,
    },
}

/// Any request that changes a bucket.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum RequestV2<'a> {
    /// A request that all clusters know.
    V1(Request<'a>),
    /// As [`Request::Write`], and encoded like it if all operations are [`OperationV2::V1`].
    Write {
        /// The producer.
        producer: ProducerId,
        /// The number of the request. Both kinds of `Write` share one sequence.
        sequence: u64,
        /// Up to [`OPERATIONS_MAX`](crate::OPERATIONS_MAX) operations.
        operations: Vec<(Row<'a>, OperationV2<'a>)>,
    },
    /// As [`Request::Take`], by a worker that knows cluster version 2. Workers up to release 0.1.5 send it after their
    /// `Take` was [refused](crate::Refusal::UnknownBatch).
    Take {
        /// The worker.
        worker: WorkerId,
        /// Duration of the lease.
        lease_ms: u64,
        /// Maximum number of rows in a new batch.
        rows_max: u32,
        /// The last error of the worker; empty if there was none.
        error: &'a str,
    },
    /// As [`Self::Take`], by a worker that also knows initial values.
    #[expect(missing_docs, reason = "as in `Take`")]
    TakeV5 { worker: WorkerId, lease_ms: u64, rows_max: u32, error: &'a str },
}

impl<'a> OperationV2<'a> {
    /// Returns true unless all clusters know the operation.
    #[must_use]
    pub fn needs_version_2(&self) -> bool {
        !matches!(self, Self::V1(_))
    }

    /// The first cluster version that knows the operation.
    #[must_use]
    pub fn cluster_version(&self) -> u8 {
        match self {
            Self::V1(_) => VERSION,
            Self::Multiply { .. } | Self::StatementWithValue { .. } => VERSION_2,
            Self::Update(_) | Self::WithInitial { .. } => VERSION_5,
        }
    }

    /// Returns true if it needs more than [`OPERATION_BYTES_MAX`] in a bucket.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        let (change, extension) = self.clone().into_change(0);
        change.memory_bytes() + extension.memory_bytes() > OPERATION_BYTES_MAX
    }

    /// Returns true if it would nest the JSON document of its column too deeply.
    #[must_use]
    pub fn is_too_deep(&self) -> bool {
        match self {
            Self::V1(operation) => operation.is_too_deep(),
            Self::WithInitial { operation, .. } => operation.is_too_deep(),
            Self::Multiply { .. } | Self::StatementWithValue { .. } | Self::Update(_) => false,
        }
    }

    /// `now_ms`: the current time, from which a delay counts.
    pub(crate) fn into_change(self, now_ms: u64) -> (Change, Extension) {
        let mut extension = Extension::default();
        let change = match self {
            Self::V1(operation) => Change::new(operation, now_ms),
            Self::Multiply { column, factor: 0 } => {
                Change::Update(vec![(column.into_owned(), ColumnChange::Set(Value::Int(0)))])
            }
            Self::Multiply { column, factor } => {
                let column = column.into_owned();
                extension.factors.set(&column, factor);
                Change::Update(vec![(column, ColumnChange::Add(0))])
            }
            Self::StatementWithValue { statement, delay_ms, columns } => {
                extension.effect = Some(Change::new(Operation::Put(columns), now_ms));
                Change::new(Operation::Statement { statement, delay_ms }, now_ms)
            }
            Self::Update(columns) => Change::Update(assignments(columns)),
            Self::WithInitial { initial, operation } => match operation.into_change(now_ms) {
                (Change::Update(columns) | Change::Put(columns), inner) => {
                    extension = inner;
                    extension.set_initial(initial);
                    Change::Put(columns)
                }
                other => return other,
            },
        };
        (change, extension)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::V1(operation) => operation.encode(out),
            Self::Multiply { column, factor } => {
                out.push(MULTIPLY);
                put_identifier(out, column);
                out.extend_from_slice(&factor.to_le_bytes());
            }
            Self::StatementWithValue { statement, delay_ms, columns } => {
                out.push(STATEMENT_WITH_VALUE);
                put_u64(out, *delay_ms);
                statement.encode(out);
                put_values(out, columns);
            }
            Self::Update(columns) => {
                out.push(UPDATE);
                put_values(out, columns);
            }
            Self::WithInitial { initial, operation } => {
                out.push(WITH_INITIAL);
                put_values(out, initial);
                operation.encode(out);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, InvalidEncoding> {
        Ok(match reader.byte()? {
            MULTIPLY => Self::Multiply { column: identifier(reader)?, factor: reader.i64()? },
            STATEMENT_WITH_VALUE => Self::StatementWithValue {
                delay_ms: reader.u64()?,
                statement: Statement::decode(reader)?,
                columns: values(reader)?,
            },
            UPDATE => Self::Update(values(reader)?),
            WITH_INITIAL => {
                let initial = values(reader)?;
                if reader.skip(WITH_INITIAL) {
                    return Err(InvalidEncoding("initial values twice"));
                }
                Self::WithInitial { initial, operation: Box::new(Self::decode(reader)?) }
            }
            tag => Self::V1(Operation::decode(tag, reader)?),
        })
    }
}

impl<'a> RequestV2<'a> {
    /// Returns true if an encoded request must not be logged before cluster version 2 is active.
    #[must_use]
    pub fn needs_version_2(encoded: &[u8]) -> bool {
        matches!(encoded, [VERSION_2 | VERSION_5, ..])
    }

    /// Returns true if an encoded request must not be logged before cluster version 5 is active.
    #[must_use]
    pub fn needs_version_5(encoded: &[u8]) -> bool {
        encoded.first() == Some(&VERSION_5)
    }

    fn cluster_version(&self) -> u8 {
        match self {
            Self::V1(_) => VERSION,
            Self::Write { operations, .. } => {
                operations.iter().map(|(_, it)| it.cluster_version()).max().unwrap_or(VERSION)
            }
            Self::Take { .. } => VERSION_2,
            Self::TakeV5 { .. } => VERSION_5,
        }
    }

    /// Appends the encoded request to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::V1(request) => request.encode(out),
            Self::Write { producer, sequence, operations } => {
                out.push(self.cluster_version());
                encode_write(out, *producer, *sequence, operations, OperationV2::encode);
            }
            Self::Take { worker, lease_ms, rows_max, error }
            | Self::TakeV5 { worker, lease_ms, rows_max, error } => {
                out.extend([self.cluster_version(), TAKE]);
                put_u64(out, worker.0);
                put_u64(out, *lease_ms);
                out.extend_from_slice(&rows_max.to_le_bytes());
                put_bytes(out, error.as_bytes());
            }
        }
    }

    /// Decodes and checks a request of any version.
    ///
    /// # Errors
    /// The bytes are not a valid request, or longer than [`REQUEST_BYTES_MAX`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, InvalidEncoding> {
        if !Self::needs_version_2(bytes) || bytes.len() > REQUEST_BYTES_MAX {
            return Request::decode(bytes).map(Self::V1);
        }
        let mut reader = Reader(&bytes[1..]);
        let request = match reader.byte()? {
            WRITE => Self::Write {
                producer: ProducerId(reader.u64()?),
                sequence: reader.u64()?,
                operations: decode_operations(&mut reader, OperationV2::decode)?,
            },
            TAKE => {
                let worker = WorkerId(reader.u64()?);
                let lease_ms = reader.u64()?;
                let rows_max = reader.fixed().map(u32::from_le_bytes)?;
                let error = reader.text()?;
                match Self::needs_version_5(bytes) {
                    true => Self::TakeV5 { worker, lease_ms, rows_max, error },
                    false => Self::Take { worker, lease_ms, rows_max, error },
                }
            }
            _ => return Err(InvalidEncoding("unknown request")),
        };
        reader.finish()?;
        if request.cluster_version() > bytes[0] {
            return Err(InvalidEncoding("operation of a later version"));
        }
        Ok(request)
    }
}

impl<'a> From<Operation<'a>> for OperationV2<'a> {
    fn from(operation: Operation<'a>) -> Self {
        Self::V1(operation)
    }
}

impl<'a> From<Request<'a>> for RequestV2<'a> {
    fn from(request: Request<'a>) -> Self {
        Self::V1(request)
    }
}
