//! Changes of the number of replicas.

use super::Cluster;

impl Cluster {
    /// Sends `hoard replicas COUNT --min MIN --yes --no-wait` to a node.
    ///
    /// # Errors
    /// The response.
    pub fn set_replicas(&mut self, node: usize, count: u8, min: u8) -> Result<(), String> {
        let request =
            self.request(node, format!("/api/replicas?count={count}&min={min}&confirm=true"));
        self.wait_task(&request)
    }

    /// The number of replicas and the enforced minimum, as each member that answers reports them.
    pub fn replica_counts(&mut self) -> Vec<(u64, u64)> {
        self.statuses().iter().map(|(_, status)| status.replica_counts()).collect()
    }
}
