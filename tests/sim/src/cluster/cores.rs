//! Failures of single Raft cores on a running node.

use std::time::Duration;

use scatterhoard_ring::{GroupId, PartitionId, Slot};

use super::Cluster;

/// Time for a follower to apply a committed entry.
const APPLY_WAIT: Duration = Duration::from_millis(200);

impl Cluster {
    /// Causes the Raft core of a node's replica to fail, while it applies an entry. The replica is that of the key's
    /// partition.
    ///
    /// # Panics
    /// If the node has no such replica, or its core does not fail.
    #[track_caller]
    pub fn kill_core(&mut self, node: usize, key: &str) {
        let slot = Slot::for_key(key.as_bytes());
        self.kill_group_core(node, |cluster| {
            let id = cluster.partition_of(slot)?;
            let group = GroupId::Partition(PartitionId::new(id.try_into().ok()?));
            cluster.invariants.set_failing_core(Some((node, group)));
            // Even a sole replica logs this.
            Some(cluster.send_once(node, "HOARD.INVALIDATE TAG unused"))
        });
    }

    /// Causes the Raft core of a node's replica of the controller to fail.
    ///
    /// # Panics
    /// If the node has no such replica, or its core does not fail.
    #[track_caller]
    pub fn kill_controller_core(&mut self, node: usize) {
        self.kill_group_core(node, |cluster| {
            let count = cluster.partitions_count().to_string();
            cluster.invariants.set_failing_core(Some((node, GroupId::Controller)));
            ["auto", &count].map(|count| cluster.set_partitions(node, count))
        });
    }

    /// Returns the groups of a node's replicas with a failed core, each with the reason why the replica is
    /// not replaced, if there is one.
    pub fn failed_cores(&mut self, node: usize) -> Vec<(String, Option<String>)> {
        let statuses = self.statuses();
        let status = statuses.into_iter().find(|(it, _)| *it == node);
        status.map(|(_, status)| status.failed_cores()).unwrap_or_default()
    }

    /// Number of cores killed so far.
    #[must_use]
    pub fn killed_cores_count(&self) -> u64 {
        self.killed_cores_count
    }

    /// Number of cores that have failed in the current processes of all running nodes.
    pub fn failed_cores_count(&mut self) -> u64 {
        self.statuses().iter().map(|(_, status)| status.failed_cores_count()).sum()
    }

    /// `attempt` names the core, and causes an entry in its group.
    #[track_caller]
    fn kill_group_core<T>(&mut self, node: usize, attempt: impl Fn(&mut Self) -> T) {
        self.record_event(format!("a core of n{node} dies"));
        self.killed_cores_count += 1;
        let count = |cluster: &Self| cluster.counts().get("Raft cores that died");
        let before = count(self);
        self.wait_until("a core has died", |cluster| {
            attempt(cluster);
            cluster.wait(APPLY_WAIT);
            let is_alive = cluster.invariants.set_failing_core(None);
            if !is_alive {
                cluster.wait(APPLY_WAIT);
            }
            count(cluster) > before
        });
    }
}
