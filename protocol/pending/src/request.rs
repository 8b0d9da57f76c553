//! Requests that change a bucket.

use crate::codec::{InvalidEncoding, Reader, VERSION, put_bytes, put_count, put_u64};
use crate::{Operation, Row};

/// Maximum number of operations in one request.
pub const OPERATIONS_MAX: usize = 1024;

/// Maximum size of an encoded request: it is a part of one log entry, and applied at once. Split a longer `Write`.
pub const REQUEST_BYTES_MAX: usize = 1 << 20;

/// A producer: one handle of the library that writes to a bucket. The version of the step that registered it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerId(pub u64);

/// A worker of a bucket: writes its batches to the database. A random number that it chooses. The worker with the highest
/// one gets the lease, so that the workers of a queue share its buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub u64);

/// Number of a batch: the version of the step that froze it. It only increases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchNumber(pub u64);

/// Fencing token of a worker's lease on a bucket: the version of the step that granted it. A later lease has a higher
/// token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerToken(pub u64);

/// A rejected row: the version of the step that rejected it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeadLetterId(pub u64);

/// A request that changes a bucket. All of them may be repeated if the outcome is unknown.
#[derive(Clone, Debug, PartialEq)]
pub enum Request<'a> {
    /// Registers a producer → [`Reply::Registered`](crate::Reply::Registered). Repeated, it registers another one.
    Register,
    /// Adds operations → [`Reply::Written`](crate::Reply::Written).
    Write {
        /// The producer.
        producer: ProducerId,
        /// 1 for the first request of the producer, then one more for each. Send the next request only after the reply
        /// to the last one: the last one may be repeated, earlier ones may not.
        sequence: u64,
        /// Up to [`OPERATIONS_MAX`] operations. Each of them is accepted or has no effect.
        operations: Vec<(Row<'a>, Operation<'a>)>,
    },
    /// Gets or renews the lease on the bucket, and freezes the next batch if there is none → `Batch`, `Empty` or `Busy`.
    /// Between two batches, a worker with a higher id replaces another one.
    ///
    /// If the batch needs cluster version 2, the reply is [`Refusal::UnknownBatch`](crate::Refusal::UnknownBatch), and the
    /// worker has no lease: see [`RequestV2::Take`](crate::RequestV2::Take).
    Take {
        /// The worker.
        worker: WorkerId,
        /// Duration of the lease, up to [`LEASE_MS_MAX`](crate::LEASE_MS_MAX).
        lease_ms: u64,
        /// Maximum number of rows in a new batch; at least one is taken.
        rows_max: u32,
        /// Maximum size of a new batch, as in [`Statistics::bytes`](crate::Statistics::bytes). A single row may be larger.
        bytes_max: u32,
        /// The last error of the worker, such as that of the connection to the database; empty if there was none. Shown
        /// in the statistics.
        error: &'a str,
    },
    /// Ends a batch that is committed in the database → `Confirmed`.
    Confirm {
        /// Token of the lease.
        token: WorkerToken,
        /// Number of the batch.
        number: BatchNumber,
    },
    /// Moves a row that the database rejects from the batch to the dead letters → `Rejected`. The rest of the batch
    /// keeps its number, also if nothing is left.
    Reject {
        /// Token of the lease.
        token: WorkerToken,
        /// Number of the batch.
        number: BatchNumber,
        /// The row.
        row: Row<'a>,
        /// Message of the database, truncated to [`ERROR_BYTES_MAX`](crate::ERROR_BYTES_MAX).
        error: &'a str,
    },
    /// Ends a lease → `Released`. A frozen batch remains, for the next worker.
    Release {
        /// Token of the lease.
        token: WorkerToken,
    },
    /// Returns dead letters to the pending operations → `DeadLetters`. They come before the operations of their row
    /// that are still pending, but after those that were written meanwhile: a retried `Put` or `Set` can overwrite a
    /// newer value.
    Retry(DeadLetterSelection),
    /// Removes dead letters → `DeadLetters`.
    Drop(DeadLetterSelection),
}

/// Dead letters of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterSelection {
    /// All of them.
    All,
    /// One of them.
    One(DeadLetterId),
}

const REGISTER: u8 = 0;
pub(crate) const WRITE: u8 = 1;
pub(crate) const TAKE: u8 = 2;
const CONFIRM: u8 = 3;
const REJECT: u8 = 4;
const RELEASE: u8 = 5;
const RETRY: u8 = 6;
const DROP: u8 = 7;

impl<'a> Request<'a> {
    /// Appends the encoded request to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(VERSION);
        match self {
            Self::Register => out.push(REGISTER),
            Self::Write { producer, sequence, operations } => {
                encode_write(out, *producer, *sequence, operations, Operation::encode);
            }
            Self::Take { worker, lease_ms, rows_max, bytes_max, error } => {
                out.push(TAKE);
                put_u64(out, worker.0);
                put_u64(out, *lease_ms);
                out.extend_from_slice(&rows_max.to_le_bytes());
                out.extend_from_slice(&bytes_max.to_le_bytes());
                put_bytes(out, error.as_bytes());
            }
            Self::Confirm { token, number } => {
                out.push(CONFIRM);
                put_u64(out, token.0);
                put_u64(out, number.0);
            }
            Self::Reject { token, number, row, error } => {
                out.push(REJECT);
                put_u64(out, token.0);
                put_u64(out, number.0);
                put_bytes(out, row.as_bytes());
                put_bytes(out, error.as_bytes());
            }
            Self::Release { token } => {
                out.push(RELEASE);
                put_u64(out, token.0);
            }
            Self::Retry(selection) => encode_selection(out, RETRY, *selection),
            Self::Drop(selection) => encode_selection(out, DROP, *selection),
        }
    }

    /// Returns true if the reply to an encoded request may be as long as the whole bucket.
    #[must_use]
    pub fn has_long_reply(encoded: &[u8]) -> bool {
        encoded.get(1) == Some(&TAKE)
    }

    /// Decodes and checks a request. Names, keys and counter operations are borrowed from `bytes`.
    ///
    /// # Errors
    /// The bytes are not a valid request of this version, or longer than [`REQUEST_BYTES_MAX`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, InvalidEncoding> {
        if bytes.len() > REQUEST_BYTES_MAX {
            return Err(InvalidEncoding("request too long"));
        }
        let mut reader = Reader::new(bytes)?;
        let request = match reader.byte()? {
            REGISTER => Self::Register,
            WRITE => {
                let (producer, sequence) = (ProducerId(reader.u64()?), reader.u64()?);
                let operation = |reader: &mut Reader<'a>| Operation::decode(reader.byte()?, reader);
                let operations = decode_operations(&mut reader, operation)?;
                Self::Write { producer, sequence, operations }
            }
            TAKE => Self::Take {
                worker: WorkerId(reader.u64()?),
                lease_ms: reader.u64()?,
                rows_max: reader.fixed().map(u32::from_le_bytes)?,
                bytes_max: reader.fixed().map(u32::from_le_bytes)?,
                error: reader.text()?,
            },
            CONFIRM => Self::Confirm {
                token: WorkerToken(reader.u64()?),
                number: BatchNumber(reader.u64()?),
            },
            REJECT => Self::Reject {
                token: WorkerToken(reader.u64()?),
                number: BatchNumber(reader.u64()?),
                row: Row::decode(&mut reader)?,
                error: reader.text()?,
            },
            RELEASE => Self::Release { token: WorkerToken(reader.u64()?) },
            RETRY => Self::Retry(decode_selection(&mut reader)?),
            DROP => Self::Drop(decode_selection(&mut reader)?),
            _ => return Err(InvalidEncoding("unknown request")),
        };
        reader.finish()?;
        Ok(request)
    }
}

pub(crate) fn encode_write<O>(
    out: &mut Vec<u8>,
    producer: ProducerId,
    sequence: u64,
    operations: &[(Row<'_>, O)],
    encode: impl Fn(&O, &mut Vec<u8>),
) {
    out.push(WRITE);
    put_u64(out, producer.0);
    put_u64(out, sequence);
    put_count(out, operations.len());
    for (row, operation) in operations {
        put_bytes(out, row.as_bytes());
        encode(operation, out);
    }
}

pub(crate) fn decode_operations<'a, O>(
    reader: &mut Reader<'a>,
    decode: impl Fn(&mut Reader<'a>) -> Result<O, InvalidEncoding>,
) -> Result<Vec<(Row<'a>, O)>, InvalidEncoding> {
    let operations = reader.list(|reader| Ok((Row::decode(reader)?, decode(reader)?)))?;
    if operations.len() > OPERATIONS_MAX {
        return Err(InvalidEncoding("too many operations"));
    }
    Ok(operations)
}

/// Versions are never 0, so 0 stands for all.
fn encode_selection(out: &mut Vec<u8>, tag: u8, selection: DeadLetterSelection) {
    out.push(tag);
    put_u64(
        out,
        match selection {
            DeadLetterSelection::All => 0,
            DeadLetterSelection::One(DeadLetterId(id)) => id,
        },
    );
}

fn decode_selection(reader: &mut Reader<'_>) -> Result<DeadLetterSelection, InvalidEncoding> {
    Ok(match reader.u64()? {
        0 => DeadLetterSelection::All,
        id => DeadLetterSelection::One(DeadLetterId(id)),
    })
}
