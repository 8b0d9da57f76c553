//! The memory that the compression of strings saves, or would save.

use serde::{Deserialize, Serialize};

/// The compression in all replicas of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CompressionStatus {
    /// As set by `--compression`.
    pub mode: String,
    /// Memory that all keys and values would take without compression.
    pub plain_bytes: u64,
    /// The part of it that compression saves.
    pub saved_bytes: u64,
    /// Number of dictionaries in memory.
    pub dictionaries: usize,
    /// True while strings wait for compression: after writes, a new mode, or a new dictionary.
    pub running: bool,
}

impl CompressionStatus {
    /// Memory that all keys and values take.
    pub fn stored_bytes(&self) -> u64 {
        self.plain_bytes.saturating_sub(self.saved_bytes)
    }
}

/// Plain size divided by stored size; 1 without data.
pub fn compression_ratio(plain_bytes: u64, stored_bytes: u64) -> f64 {
    plain_bytes.max(1) as f64 / stored_bytes.max(1) as f64
}

/// The memory of one copy of all keys in each mode, from a sample of the replicas of the node that answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CompressionEstimate {
    /// Number of keys for which the estimate stands.
    pub keys: u64,
    /// Their memory at present.
    pub current_bytes: u64,
    /// Their memory in the mode `no`.
    pub plain_bytes: u64,
    /// The part of `plain_bytes` in strings whose length allows compression.
    pub eligible_bytes: u64,
    /// Their memory in the mode `zstd`.
    pub zstd_bytes: u64,
    /// Their memory in the mode `dictionary`.
    pub dictionary_bytes: u64,
    /// Number of strings that were compressed for the estimate. The dictionary was trained on others.
    pub measured_strings: usize,
    /// Keys of the databases of which this node has no key. They are not part of the other fields.
    pub omitted_keys: u64,
    /// HTTP addresses of members that have these keys.
    pub omitted_at: Vec<String>,
}
