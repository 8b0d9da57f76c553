//! Parsed commands: one closed enum, grouped by the component that executes them.

use scatterhoard_ring::Database;
use scatterhoard_store::{Read, ValueType, Write};

use crate::{
    AtomicCommand, CommandError, Glob, LeaseCommand, ServerCommand, SessionCommand,
    TransactionCommand,
};

/// A parsed command. Borrows from the request.
#[derive(Clone, Debug, PartialEq)]
pub enum Command<'a> {
    /// A read in the slots of its keys.
    Read(Read<'a>),
    /// A write in the slots of its keys.
    Write(Write<'a>),
    /// A read of one key that may become a write to it (load lease), or wait for one.
    Lease(LeaseCommand<'a>),
    /// A script or a transaction, which the leader evaluates.
    Atomic(AtomicCommand<'a>),
    /// A command that controls the transaction of the connection.
    Transaction(TransactionCommand<'a>),
    /// A write that names a database.
    Database(DatabaseCommand<'a>),
    /// A read or write of all slots.
    Keyspace(KeyspaceCommand<'a>),
    /// A command for client connections: this one or others.
    Session(SessionCommand<'a>),
    /// A command for the node or the cluster.
    Server(ServerCommand<'a>),
}

/// A write that names a database, which may be the selected one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each field is named after its command argument")]
pub enum DatabaseCommand<'a> {
    /// `COPY from to DB database [REPLACE]`
    Copy { from: &'a [u8], to: &'a [u8], database: Database, replace: bool },
    /// `MOVE key database`
    Move { database: Database },
    /// `SWAPDB one other`
    Swap { one: Database, other: Database },
}

impl<'a> DatabaseCommand<'a> {
    /// The same command as an atomic write to the selected database. `None`: nothing to do, the reply is `+OK`.
    ///
    /// # Errors
    /// The command is invalid, or needs another database.
    pub fn within(self, selected: Database) -> Result<Option<Write<'a>>, CommandError> {
        let is_selected = |database: Database| database.index() == selected.index();
        let text = match self {
            Self::Copy { from, to, database, replace } if is_selected(database) => {
                return Ok(Some(Write::Copy { from, to, replace }));
            }
            Self::Move { database } if is_selected(database) => {
                return Err(CommandError::SameObject);
            }
            Self::Swap { one, other } if one == other => return Ok(None),
            Self::Copy { .. } => {
                "COPY to another database is not possible in scripts and transactions, nor from database 0 of the cluster port; send it alone, to the any-key port"
            }
            Self::Move { .. } => {
                "MOVE is not possible in scripts and transactions, nor from database 0 of the cluster port; send it alone, to the any-key port"
            }
            Self::Swap { .. } => {
                "SWAPDB cannot be atomic, because databases are replicated separately; SELECT the other database"
            }
        };
        Err(CommandError::Unsupported(text))
    }
}

/// A keyspace command: concerns all slots.
#[derive(Clone, Debug, PartialEq)]
pub enum KeyspaceCommand<'a> {
    /// `DBSIZE`: the number of keys.
    Count,
    /// `KEYS pattern`: an array of all matching keys.
    Keys {
        /// Pattern for the keys.
        pattern: Glob<'a>,
    },
    /// `SCAN`: the next cursor and some keys.
    Scan(Scan<'a>),
    /// `RANDOMKEY`: a key, or `Nil` if there is none.
    RandomKey,
    /// `FLUSHDB`
    Flush(FlushMode),
    /// `FLUSHALL`
    FlushAll(FlushMode),
    /// `HOARD.INVALIDATE`
    Invalidate(Invalidate<'a>),
    /// `HOARD.QUEUES`: statistics of pending writes to databases, for each queue, or for each bucket of one.
    Queues {
        /// The name of a queue; `None`: all queues.
        queue: Option<&'a [u8]>,
    },
    /// `HOARD.INSPECT`: a map with information about a key.
    Inspect {
        /// The key.
        key: &'a [u8],
    },
    /// `HOARD.TOPKEYS`: the largest and the most used keys.
    TopKeys {
        /// Number of keys of each kind.
        count: u32,
    },
    /// `HOARD.SAMPLE`: random keys with their sizes, and the totals of the database.
    Sample {
        /// Number of keys; at most [`Self::SAMPLE_COUNT_MAX`].
        count: u32,
    },
}

impl KeyspaceCommand<'_> {
    /// Maximum count of [`Self::Sample`]. With their first bytes, the keys fit into a message between nodes.
    pub const SAMPLE_COUNT_MAX: u32 = 20_000;

    /// Maximum count of [`Self::TopKeys`].
    pub const TOP_KEYS_COUNT_MAX: u32 = 1000;
}

/// An invalidation in all slots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidate<'a> {
    /// `HOARD.INVALIDATE TAG tag…`: `Ok` once every value with one of these tags is stale.
    Tags {
        /// At least one.
        tags: Vec<&'a [u8]>,
    },
    /// `HOARD.INVALIDATE PREFIX prefix`: the number of removed keys.
    Prefix {
        /// Prefix of the keys. Empty: all keys.
        prefix: &'a [u8],
    },
}

/// `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`
#[derive(Clone, Debug, PartialEq)]
pub struct Scan<'a> {
    /// The position of the scan; 0 starts a new one. Any `u64`, because clients may send any number.
    pub cursor: u64,
    /// Only keys that match this pattern. `None`: all keys.
    pub pattern: Option<Glob<'a>>,
    /// Approximate number of keys to examine: `[1, 2^63)`. The caller must limit it.
    pub count: u64,
    /// Only keys with values of this type.
    pub kind: ScanKind,
}

/// Value type for a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanKind {
    /// Any type.
    Any,
    /// This type.
    Only(ValueType),
    /// A type that no key can have, known to Redis or not: the scan returns no keys.
    Absent,
}

impl ScanKind {
    /// The type, if only one is wanted.
    #[must_use]
    pub const fn value_type(self) -> Option<ValueType> {
        match self {
            Self::Only(value_type) => Some(value_type),
            Self::Any | Self::Absent => None,
        }
    }
}

/// Mode of a flush: whether it may return before the memory is freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlushMode {
    /// Not specified.
    Unspecified,
    /// `SYNC`
    Sync,
    /// `ASYNC`
    Async,
}
