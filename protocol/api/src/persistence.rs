//! Responses about persistence: the mode of the cluster, and the data folders of its nodes.

use serde::{Deserialize, Serialize};

/// The writes that survive a stop of all nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct PersistenceStatus {
    /// The setting: `always`, `everysec`, `snapshot` or `off`.
    pub mode: String,
    /// The mode whose promise holds now. It is weaker than `mode` until all members have followed a change.
    pub promised: String,
    /// The same, in sentences.
    pub text: String,
    /// The conditions that a change still needs.
    pub waits_for: Vec<String>,
}

/// The data folder of a node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DataFolder {
    /// Name of the node.
    pub member: String,
    /// As set by `--data-dir`.
    pub path: String,
    /// Size of the data files.
    pub bytes: u64,
    /// Free space of the file system, if it is known.
    pub free_bytes: Option<u64>,
    /// Age of the oldest change that is not synced.
    pub lag_ms: u64,
    /// Replicas that lack the file that the mode requires.
    pub missing_files_count: usize,
    /// The progress of reading files, while the node does that.
    pub loading: Option<String>,
    /// Current faults, each with its file and a remedy.
    pub problems: Vec<String>,
    /// The last failed operation since the start of the node. It may have succeeded since.
    pub last_error: Option<String>,
    /// Partitions that the node leads, and whose writes it rejects with `MISCONF`.
    pub rejecting: Vec<u16>,
}
