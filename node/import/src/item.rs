//! The contents of a file. All times are Unix milliseconds.

use scatterhoard_rdb::StreamId;
use scatterhoard_store::{KeyAttributes, UnixMillis};

use crate::Payload;
use crate::rdb::unsupported::MODULE_DATA;

/// A part of a dump, or of the result of a replay.
#[derive(Debug)]
pub enum Item {
    /// A key, which may have expired.
    Key(Key),
    /// The source code of a library of functions.
    Library(Vec<u8>),
    /// A fact about the file, such as `redis-ver` or `repl-offset`.
    Property {
        /// Its name.
        name: Vec<u8>,
        /// Its value.
        value: Vec<u8>,
    },
    /// The description of data outside of keys that was skipped. It has only printable characters.
    Unsupported(String),
}

impl Item {
    /// Returns true for auxiliary data of a module, which belongs to no key. Redis Stack writes it into every dump.
    #[must_use]
    pub fn is_module_data(&self) -> bool {
        matches!(self, Self::Unsupported(description) if description.starts_with(MODULE_DATA))
    }
}

/// A key with its value.
#[derive(Debug)]
#[non_exhaustive]
pub struct Key {
    /// The number of its database.
    pub database: u32,
    /// Its name.
    pub name: Vec<u8>,
    /// The time at which it expires.
    pub deadline_ms: Option<u64>,
    /// Its value.
    pub value: Value,
    /// Its soft deadline and tags, which only the files of Scatterhoard have.
    pub(crate) entry: Option<KeyAttributes>,
}

impl Key {
    /// Its deadlines and tags. `None` if it has neither a soft deadline nor tags.
    #[must_use]
    pub fn attributes(&self) -> Option<KeyAttributes> {
        let deadline = self.deadline_ms.map(|it| UnixMillis::new(it.max(1)));
        self.entry.clone().map(|entry| KeyAttributes { deadline, ..entry })
    }

    /// Returns true if the key, or each of its fields, has expired at this time.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline| deadline <= now_ms)
            || matches!(&self.value, Value::Collection(payload) if payload.ends_at_ms <= now_ms)
    }
}

/// The value of a [`Key`].
#[derive(Debug)]
pub enum Value {
    /// A string, bitmap or HyperLogLog.
    String(Vec<u8>),
    /// A list, set, sorted set, hash or stream.
    Collection(Payload),
    /// The description of a type that nodes do not have. It has only printable characters.
    Unsupported(String),
}

/// All of a stream except its entries. Redis 6 does not record the optional numbers.
#[derive(Clone, Debug)]
pub struct StreamState {
    /// The highest ID that was added.
    pub last_id: StreamId,
    /// The highest ID that was deleted.
    pub max_deleted_id: Option<StreamId>,
    /// The number of entries that were ever added.
    pub entries_added: Option<u64>,
    /// The consumer groups.
    pub groups: Vec<Group>,
}

/// A consumer group.
#[derive(Clone, Debug)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// Its position.
    pub last_delivered_id: StreamId,
    /// The number of added entries up to its position.
    pub entries_read: Option<u64>,
    /// The names of its consumers.
    pub consumers: Vec<Vec<u8>>,
    /// The entries that were delivered, but not acknowledged.
    pub pending: Vec<PendingEntry>,
}

/// A pending entry of a [`Group`].
#[derive(Clone, Debug)]
pub struct PendingEntry {
    /// The entry, which may have been deleted.
    pub id: StreamId,
    /// The name of its owner; empty after `XNACK`.
    pub consumer: Vec<u8>,
    /// The time of its last delivery.
    pub delivered_at_ms: u64,
    /// The number of its deliveries.
    pub deliveries_count: u64,
}
