//! Changes of the settings of the databases.

use super::{Cluster, Task};

impl Cluster {
    /// Sends `POST /api/database-settings` with this query to a node. The error is the response.
    pub fn request_database_settings(
        &mut self,
        node: usize,
        query: &str,
    ) -> Task<Result<(), String>> {
        self.request(node, format!("/api/database-settings?{query}"))
    }

    /// Sends `hoard shard NUMBER` to a node.
    ///
    /// # Errors
    /// The response.
    pub fn shard(&mut self, node: usize, number: u8) -> Result<(), String> {
        let request = self.request_database_settings(node, &format!("sharded_database={number}"));
        self.wait_task(&request)
    }
}
