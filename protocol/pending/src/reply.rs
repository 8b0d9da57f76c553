//! Replies to the requests that change a bucket.

use std::sync::Arc;

use crate::codec::{InvalidEncoding, Reader, VERSION, put_bytes, put_count, put_u64};
use crate::sizes::{BATCH_ROW_BYTES, heap_bytes};
use crate::{BatchNumber, Changes, ProducerId, Row, WorkerToken};

/// Reply to a [`Request`](crate::Request).
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The new producer.
    Registered(ProducerId),
    /// The outcome of each operation. A repeated request gets the same reply.
    Written(Outcomes),
    /// The worker has the lease, and must write this batch.
    Batch(Batch),
    /// The worker has the lease, but nothing is due.
    Empty {
        /// Token of the lease.
        token: WorkerToken,
        /// The time at which the next row is due, in Unix milliseconds; `None` if nothing is pending.
        next_due_ms: Option<u64>,
    },
    /// Another worker has the lease. Nothing was changed.
    Busy {
        /// End of the lease, in Unix milliseconds, if it is not renewed.
        until_ms: u64,
    },
    /// The batch has ended, now or before.
    Confirmed,
    /// The row is not in the batch any more.
    Rejected,
    /// The worker does not have the lease any more.
    Released,
    /// Dead letters were retried or dropped.
    DeadLetters {
        /// Number of those that are not dead letters any more.
        done_count: u32,
        /// Number of selected ones that remain, because they cannot be merged with the pending operations of their row.
        failed_count: u32,
    },
    /// Nothing was changed.
    Refused(Refusal),
}

/// The reason for which a request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The producer was never registered, or removed because it was idle. Register again. If this is the reply to a
    /// repeated request, the outcome of the first attempt remains unknown.
    #[error("unknown producer")]
    UnknownProducer,
    /// The request is not the next one of its producer, nor the last one again.
    #[error("not the next request of the producer: the last one was {last}")]
    OutOfSequence {
        /// Number of the producer's last request.
        last: u64,
    },
    /// There are [`PRODUCERS_MAX`](crate::PRODUCERS_MAX) active producers.
    #[error("too many producers")]
    TooManyProducers,
    /// Another worker got the lease: the database may have a receipt of its token, so it must not be written to.
    #[error("another worker has the lease")]
    LeaseLost,
    /// No such batch was frozen. If the database has it, then the quorum was lost, and its operations may be written
    /// again with another number.
    ///
    /// As the reply to [`Request::Take`](crate::Request::Take): the batch needs a [later kind](crate::RequestV2::Take) of it.
    #[error("unknown batch")]
    UnknownBatch,
}

/// Outcome of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is pending, and will be written.
    Accepted,
    /// The pending additions to the counter, or its pending factors, would exceed `i64`. No effect.
    Overflow,
    /// The memory limit is reached. No effect. Additions to a counter that has pending changes do not need memory, and
    /// are still accepted.
    Full,
    /// The operation is longer than [`OPERATION_BYTES_MAX`](crate::OPERATION_BYTES_MAX), or the column has pending
    /// operations of another kind. No effect.
    Invalid,
}

/// Outcomes of the operations of one request, in their order. Uses memory only if not all were accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    count: u32,
    /// Two bits for each operation, four operations per byte; empty if all were accepted.
    packed: Box<[u8]>,
}

/// Rows that were frozen together.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// Token of the lease.
    pub token: WorkerToken,
    /// Number of the batch.
    pub number: BatchNumber,
    /// The rows, in the order of their first operations. Empty if all of them were rejected.
    pub rows: Arc<Vec<BatchRow>>,
}

/// A row of a batch.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchRow {
    /// The row.
    pub row: Row<'static>,
    /// Its merged operations, all due.
    pub changes: Changes,
    /// Number of operations before merging.
    pub operations_count: u64,
    /// Time of the first operation, in Unix milliseconds.
    pub since_ms: u64,
}

impl Outcome {
    /// Decodes the lowest two bits.
    pub(crate) fn of_bits(bits: u8) -> Self {
        [Self::Accepted, Self::Overflow, Self::Full, Self::Invalid][usize::from(bits & 3)]
    }
}

impl Outcomes {
    /// Packs the outcomes of a request.
    #[must_use]
    pub fn new(outcomes: impl ExactSizeIterator<Item = Outcome>) -> Self {
        let count = u32::try_from(outcomes.len()).expect("the number of operations is limited");
        let mut packed = Vec::new();
        for (position, outcome) in outcomes.enumerate() {
            if outcome != Outcome::Accepted {
                packed.resize((count as usize).div_ceil(4), 0);
                packed[position / 4] |= (outcome as u8) << (position % 4 * 2);
            }
        }
        Self { count, packed: packed.into() }
    }

    /// The outcomes, in the order of the operations.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Outcome> {
        (0..self.count as usize).map(|position| {
            Outcome::of_bits(
                self.packed.get(position / 4).map_or(0, |four| four >> (position % 4 * 2)),
            )
        })
    }

    /// Returns true if all operations were accepted.
    #[must_use]
    pub fn all_accepted(&self) -> bool {
        self.packed.is_empty()
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        if self.packed.is_empty() { 0 } else { heap_bytes(self.packed.len()) }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.count.to_le_bytes());
        put_bytes(out, &self.packed);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        let (count, packed) = (reader.fixed().map(u32::from_le_bytes)?, reader.bytes()?);
        let is_valid = count as usize <= crate::OPERATIONS_MAX
            && (packed.is_empty() || packed.len() == (count as usize).div_ceil(4));
        if is_valid {
            Ok(Self { count, packed: packed.into() })
        } else {
            Err(InvalidEncoding("invalid number of outcomes"))
        }
    }
}

impl BatchRow {
    pub(crate) fn memory_bytes(&self) -> usize {
        row_bytes(self.row.as_bytes()) + self.changes.memory_bytes()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        put_row(out, self.row.as_bytes(), self.operations_count, self.since_ms, &self.changes);
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, InvalidEncoding> {
        let row = Row::decode(reader)?.into_owned();
        let (operations_count, since_ms) = (reader.u64()?, reader.u64()?);
        Ok(Self { row, changes: Changes::decode(reader)?, operations_count, since_ms })
    }
}

const REGISTERED: u8 = 0;
const WRITTEN: u8 = 1;
const BATCH: u8 = 2;
const EMPTY: u8 = 3;
const BUSY: u8 = 4;
const CONFIRMED: u8 = 5;
const REJECTED: u8 = 6;
const RELEASED: u8 = 7;
const DEAD_LETTERS: u8 = 8;
const UNKNOWN_PRODUCER: u8 = 9;
const OUT_OF_SEQUENCE: u8 = 10;
const TOO_MANY_PRODUCERS: u8 = 11;
const LEASE_LOST: u8 = 12;
const UNKNOWN_BATCH: u8 = 13;

impl Reply {
    /// Appends the encoded reply to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        let mut numbers = |tag: u8, numbers: &[u64]| {
            out.push(tag);
            numbers.iter().for_each(|&number| put_u64(out, number));
        };
        match self {
            Self::Registered(producer) => numbers(REGISTERED, &[producer.0]),
            Self::Written(outcomes) => {
                out.push(WRITTEN);
                outcomes.encode(out);
            }
            Self::Batch(batch) => {
                numbers(BATCH, &[batch.token.0, batch.number.0]);
                put_count(out, batch.rows.len());
                batch.rows.iter().for_each(|row| row.encode(out));
            }
            // No time is the end of time.
            Self::Empty { token, next_due_ms } => {
                numbers(EMPTY, &[token.0, next_due_ms.unwrap_or(u64::MAX)]);
            }
            Self::Busy { until_ms } => numbers(BUSY, &[*until_ms]),
            Self::Confirmed => numbers(CONFIRMED, &[]),
            Self::Rejected => numbers(REJECTED, &[]),
            Self::Released => numbers(RELEASED, &[]),
            Self::DeadLetters { done_count, failed_count } => {
                numbers(DEAD_LETTERS, &[(*done_count).into(), (*failed_count).into()]);
            }
            Self::Refused(refusal) => match refusal {
                Refusal::UnknownProducer => numbers(UNKNOWN_PRODUCER, &[]),
                Refusal::OutOfSequence { last } => numbers(OUT_OF_SEQUENCE, &[*last]),
                Refusal::TooManyProducers => numbers(TOO_MANY_PRODUCERS, &[]),
                Refusal::LeaseLost => numbers(LEASE_LOST, &[]),
                Refusal::UnknownBatch => numbers(UNKNOWN_BATCH, &[]),
            },
        }
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// The bytes are not a valid reply of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidEncoding> {
        let mut reader = Reader::new(bytes)?;
        let reply = match reader.byte()? {
            REGISTERED => Self::Registered(ProducerId(reader.u64()?)),
            WRITTEN => Self::Written(Outcomes::decode(&mut reader)?),
            BATCH => Self::Batch(Batch {
                token: WorkerToken(reader.u64()?),
                number: BatchNumber(reader.u64()?),
                rows: Arc::new(reader.list(BatchRow::decode)?),
            }),
            EMPTY => Self::Empty {
                token: WorkerToken(reader.u64()?),
                next_due_ms: Some(reader.u64()?).filter(|&due| due != u64::MAX),
            },
            BUSY => Self::Busy { until_ms: reader.u64()? },
            CONFIRMED => Self::Confirmed,
            REJECTED => Self::Rejected,
            RELEASED => Self::Released,
            DEAD_LETTERS => {
                let mut count = || {
                    u32::try_from(reader.u64()?).map_err(|_| InvalidEncoding("count out of range"))
                };
                Self::DeadLetters { done_count: count()?, failed_count: count()? }
            }
            UNKNOWN_PRODUCER => Self::Refused(Refusal::UnknownProducer),
            OUT_OF_SEQUENCE => Self::Refused(Refusal::OutOfSequence { last: reader.u64()? }),
            TOO_MANY_PRODUCERS => Self::Refused(Refusal::TooManyProducers),
            LEASE_LOST => Self::Refused(Refusal::LeaseLost),
            UNKNOWN_BATCH => Self::Refused(Refusal::UnknownBatch),
            _ => return Err(InvalidEncoding("unknown reply")),
        };
        reader.finish()?;
        Ok(reply)
    }
}

/// Encodes the parts of a [`BatchRow`].
pub(crate) fn put_row(
    out: &mut Vec<u8>,
    row: &[u8],
    operations_count: u64,
    since_ms: u64,
    changes: &Changes,
) {
    put_bytes(out, row);
    put_u64(out, operations_count);
    put_u64(out, since_ms);
    changes.encode(out);
}

/// Memory use of a row without its changes.
pub(crate) fn row_bytes(row: &[u8]) -> usize {
    BATCH_ROW_BYTES + heap_bytes(row.len())
}
