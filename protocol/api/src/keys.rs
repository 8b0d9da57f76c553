//! Responses about keys, and about queues of pending writes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::UnknownFields;

/// A key and its location.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Key {
    /// Type of its value.
    #[serde(rename = "type")]
    pub kind: KeyType,
    /// `Some` if the key exists.
    #[serde(flatten)]
    pub stored: Option<StoredKey>,
    /// `Some` if the key does not exist.
    #[serde(flatten)]
    pub removal: Option<Removal>,
    /// Its hash slot.
    pub slot: u16,
    /// Id of the partition that has the slot.
    pub partition: u16,
    /// Name of the leader, if one is known.
    pub leader: Option<String>,
    /// Members that have a replica in the cluster map.
    pub replicas: Vec<String>,
    /// From a leader of a later release.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    pub unknown: UnknownFields,
}

/// Type of a value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum KeyType {
    /// A string.
    String,
    /// A hash.
    Hash,
    /// A list.
    List,
    /// A set.
    Set,
    /// A sorted set.
    Zset,
    /// A stream.
    Stream,
    /// A Bloom filter.
    Filter,
    /// The source has no value.
    Negative,
    /// The key does not exist.
    None,
    /// A word of a later release.
    #[serde(untagged)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    Unknown(String),
}

/// The fields of a key that exists.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct StoredKey {
    /// Size of the value.
    pub value_bytes: u64,
    /// With the key.
    pub memory_bytes: u64,
    /// null: it does not expire.
    pub ttl_ms: Option<u64>,
    /// Time until the value needs a reload.
    pub soft_ttl_ms: Option<u64>,
    /// Number of tags. Their names are not stored.
    pub tags: u64,
    /// Time since the last use.
    pub idle_seconds: u64,
    /// Logarithmic counter of uses, as in `OBJECT FREQ`.
    pub frequency: u8,
}

/// The fields of a key that does not exist.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Removal {
    /// null: unknown. Each partition records its last 8,192 removed keys since its leader started.
    // Makes the field required. Otherwise every key would have a `Removal`.
    #[serde(deserialize_with = "Option::deserialize")]
    pub removed_because: Option<RemovalCause>,
    /// Time since the removal.
    pub removed_ago_ms: Option<u64>,
}

/// Reason why a key was removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum RemovalCause {
    /// Its time to live ended.
    Expired,
    /// Its memory was needed.
    Evicted,
    /// A command deleted it.
    Deleted,
    /// It has another name now.
    Renamed,
    /// One of its tags was invalidated.
    TagInvalidated,
    /// A prefix of it was invalidated.
    PrefixInvalidated,
    /// Its database was flushed.
    Flushed,
    /// A word of a later release.
    #[serde(untagged)]
    #[cfg_attr(feature = "openapi", schemars(skip))]
    Unknown(String),
}

/// The largest and the most used keys of a database.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TopKeys {
    /// Number of all keys.
    pub keys: u64,
    /// Less than `keys` if one second was too short for all of them.
    pub examined_keys: u64,
    /// By descending `memory_bytes`.
    pub largest: Vec<TopKey>,
    /// By descending `frequency`.
    pub hottest: Vec<TopKey>,
}

/// One of the largest or the most used keys.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TopKey {
    /// The key as text. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The exact bytes of the key, percent-encoded. Put it into a query unchanged, as the parameter `key`.
    #[serde(default)]
    pub encoded_key: String,
    /// Memory of the key and its value.
    pub memory_bytes: u64,
    /// Logarithmic counter of uses, as in `OBJECT FREQ`.
    pub frequency: u8,
}

/// The queues by their names.
pub type Queues = BTreeMap<String, Queue>;

/// A queue of pending writes to a database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Queue {
    /// Rows with pending writes.
    pub rows: u64,
    /// Pending operations on these rows.
    pub operations: u64,
    /// Its memory.
    pub bytes: u64,
    /// Age of the oldest pending write.
    pub oldest_age_ms: Option<u64>,
    /// Rows that the database has rejected.
    pub dead_letters: u64,
    /// Time since `last_error`.
    pub last_error_age_ms: Option<u64>,
    /// The last error that a worker has reported.
    pub last_error: Option<String>,
}

/// The result of an invalidation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Invalidation {
    /// Values with a tag are counted just before their invalidation; null if that takes more than a second.
    pub removed_count: Option<u64>,
}
