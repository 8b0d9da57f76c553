//! The reasons why a file cannot be read.

use std::io;

use scatterhoard_rdb::{Encoding, Malformed};
use scatterhoard_store::CorruptEntry;

/// A problem, and its place.
#[derive(Debug, thiserror::Error)]
#[error("{problem} (at byte {offset})")]
#[non_exhaustive]
pub struct ReadError {
    /// The start of the affected key, command or transaction.
    pub offset: u64,
    /// The name of the affected key of a dump.
    pub key: Option<Vec<u8>>,
    /// The cause.
    pub problem: Problem,
}

/// The cause of a [`ReadError`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// The reader has failed.
    #[error("{0}")]
    Io(io::Error),
    /// The first bytes are unknown.
    #[error("it is neither an RDB file nor an append-only file")]
    UnknownFormat,
    /// A dump ends before its end marker or checksum.
    #[error("the dump is truncated, or a length in it is damaged")]
    Truncated,
    /// An append-only file ends within a command or a transaction. All earlier ones were returned.
    #[error("the file is truncated: its last command or transaction is incomplete")]
    IncompleteCommand,
    /// A dump is inconsistent.
    #[error("the dump is damaged: {0}")]
    Damaged(&'static str),
    /// The bytes of an append-only file are not a command.
    #[error("the file is damaged: {0}")]
    DamagedCommand(&'static str),
    /// The length of such a record is unknown, so it cannot be skipped.
    #[error(
        "the dump is damaged, or from an unsupported server: unknown type {kind} in RDB version {version}"
    )]
    UnknownType {
        /// The first byte of the record.
        kind: u8,
        /// The version of the file.
        version: u16,
    },
    /// Only the module knows the length of a value from a release candidate of Redis 4.
    #[error("the module type {0} has an early format that cannot be skipped")]
    EarlyModule(String),
}

impl Problem {
    pub(crate) fn at(self, offset: u64) -> ReadError {
        ReadError { offset, key: None, problem: self }
    }

    pub(crate) const fn unknown_type(Encoding { kind, version }: Encoding) -> Self {
        Self::UnknownType { kind, version }
    }
}

impl From<Malformed> for Problem {
    fn from(malformed: Malformed) -> Self {
        match malformed {
            Malformed::Truncated => Self::Truncated,
            Malformed::Invalid(fault) => Self::Damaged(fault),
        }
    }
}

impl From<CorruptEntry> for Problem {
    fn from(_: CorruptEntry) -> Self {
        Self::Damaged("invalid ziplist, listpack or intset")
    }
}

pub(crate) fn require(is_valid: bool, otherwise: &'static str) -> Result<(), Problem> {
    is_valid.then_some(()).ok_or(Problem::Damaged(otherwise))
}
