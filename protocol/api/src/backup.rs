//! The response with which a backup starts.

use serde::{Deserialize, Serialize};

/// Header of the data file of a partition: the memory of its keys, as an estimate of its length.
pub const ESTIMATED_BYTES_HEADER: &str = "x-hoard-estimated-bytes";

/// The partitions that a backup must read, and the data of the cluster that is in none of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BackupPlan {
    /// Id of the cluster.
    pub cluster: String,
    /// The time of the node that answers.
    pub time_ms: u64,
    /// Seed of the hashes in the data files, in hexadecimal.
    pub hash_seed: String,
    /// True with `--any-key-database-0 unsharded`.
    pub has_unsharded_database_0: bool,
    /// The settings of the databases. Missing in release 0.1.2 and earlier ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schemars(with = "crate::DatabaseSettings"))]
    pub database_settings: Option<crate::DatabaseSettings>,
    /// HTTP address of the node that answers.
    pub http: String,
    /// HTTP addresses of all members.
    pub members: Vec<String>,
    /// The partitions of all databases.
    pub partitions: Vec<BackupPartition>,
    /// The source code of each function library, in Base64.
    pub functions: Vec<String>,
    /// For each user its name and its rules, each in Base64. Passwords are hashed. An unchanged default user is left out.
    pub users: Vec<Vec<String>>,
}

/// A partition that a backup must read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct BackupPartition {
    /// Its id, for the parameter `partition`.
    pub id: u16,
    /// Its first slot.
    pub first_slot: u16,
    /// Its last slot.
    pub last_slot: u16,
    /// HTTP address of its leader, if one is known.
    pub leader: Option<String>,
}
