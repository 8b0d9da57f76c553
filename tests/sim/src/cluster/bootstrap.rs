//! Cluster creation, and the state files of nodes.

use super::{Cluster, MONITOR_HOST, Task};
use crate::{StateFault, status};

impl Cluster {
    /// Deletes a node's state file, as when its container is replaced.
    pub fn delete_state(&mut self, node: usize) {
        self.record_event(format!("n{node} loses its state file"));
        self.host(node).state_dir.clear();
    }

    /// Sets or ends the fault of a node's state directory.
    pub fn set_state_fault(&mut self, node: usize, fault: Option<StateFault>) {
        self.record_event(format!("state directory of n{node}: {fault:?}"));
        *self.host(node).state_dir.1.lock() = fault;
    }

    /// Kills all processes, and so ends the cluster. Resets the invariant checks for the next one.
    pub fn kill_all(&mut self) {
        (1..=self.nodes_count()).for_each(|node| self.kill(node));
        self.invariants.reset();
    }

    /// Requests a node to create a cluster although others do not answer. The result is true if the node
    /// reports success.
    pub fn request_create(&mut self, node: usize) -> Task<bool> {
        self.record_event(format!("n{node} is asked to create a cluster"));
        let ip = self.host(node).ip;
        self.spawn(MONITOR_HOST, async move { status::post(ip, "/api/bootstrap").await })
    }

    /// Returns true if a node reports that the cluster is complete, as to `hoard ready`.
    pub fn is_ready_as_seen_by(&mut self, node: usize) -> bool {
        let ip = self.host(node).ip;
        let status = self.run(MONITOR_HOST, async move { status::fetch_status(ip).await });
        status.is_some_and(|it| it.is_ready())
    }

    /// Returns true if a node reports that it can serve clients.
    pub fn is_node_ready(&mut self, node: usize) -> bool {
        let ip = self.host(node).ip;
        self.run(MONITOR_HOST, async move { status::is_ready(ip).await })
    }
}
