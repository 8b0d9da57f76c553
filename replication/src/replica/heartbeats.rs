//! Heartbeat timer: the leaders of all Raft groups of a node send their heartbeats at the same time.

use std::sync::Arc;

use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;

use super::RaftReplica;
use crate::raft::Types;

impl RaftReplica {
    /// Sends heartbeats while this replica leads others. Runs until the replica stops.
    pub(crate) async fn send_heartbeats(self: Arc<Self>) {
        let mut changes = self.role.clone();
        let has_followers = |metrics: &RaftServerMetrics<Types>| {
            metrics.state == ServerState::Leader && metrics.membership_config.nodes().count() > 1
        };
        let heartbeats = async {
            while changes.wait_for(has_followers).await.is_ok() {
                self.ticker.tick(self.spec.timers.heartbeat()).await;
                if self.raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
        };
        self.stop_token.run_until_cancelled(heartbeats).await;
    }
}
