//! The settings of a node for the mode `snapshot`.

use std::time::Duration;

use super::Folder;

/// The settings of a node for the mode `snapshot`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavePolicy {
    /// Limit for the pause between two snapshots of a partition that has changes.
    pub pause_max: Duration,
    /// False if leaders accept writes although the disks fail or are full.
    pub stops_writes: bool,
}

impl Default for SavePolicy {
    fn default() -> Self {
        Self { pause_max: Duration::MAX, stops_writes: true }
    }
}

impl Folder {
    /// Applies these settings to all replicas, at once.
    pub fn set_save_policy(&self, policy: SavePolicy) {
        *self.save_policy.lock() = policy;
    }
}
