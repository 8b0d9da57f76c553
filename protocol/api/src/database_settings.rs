//! The settings of the databases.

use serde::{Deserialize, Serialize};

/// The settings of the databases of a cluster. All numbers are those of the any-key port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DatabaseSettings {
    /// The database that is spread over all nodes. Null if only the cluster port has it.
    pub sharded_database: Option<u8>,
    /// The databases whose keys are never evicted.
    pub noeviction_databases: Vec<u8>,
    /// True if plain transactions with keys in several slots are divided, and so not atomic.
    pub divide_plain_multi: bool,
}
