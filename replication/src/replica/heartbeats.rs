//! Heartbeat timer: the leaders of all Raft groups of a node send their heartbeats at the same time.
//!
//! A leader without a quorum pauses them now and then. Otherwise the followers that it still reaches would reject all candidates
//! for ever (openraft #2080). openraft's own pause, `quorum_loss_probe_interval`, also aborts snapshots, so recurring stalls
//! would keep a large one from ever completing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{Instant as _, ServerState};
use tokio::time::Instant;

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
            let (mut led_term, mut elected_at) = (0, Instant::now());
            while let Ok(vote) = changes.wait_for(has_followers).await.map(|it| it.vote) {
                if led_term != vote.leader_id.term {
                    (led_term, elected_at) = (vote.leader_id.term, Instant::now());
                }
                self.ticker.tick(self.spec.timers.heartbeat()).await;
                let membership = Arc::clone(&changes.borrow().membership_config);
                self.round_trips.lock().update(membership.voter_ids(), Instant::now());
                let acked = self.raft.metrics().borrow_watched().last_quorum_acked;
                let silence = acked.map_or_else(|| elected_at.elapsed(), |at| at.elapsed());
                let pauses =
                    self.voters_count() > 1 && is_pause(silence, self.spec.timers.election_max());
                self.paused_term.store(if pauses { led_term } else { 0 }, Ordering::Relaxed);
                if !pauses && self.raft.trigger().heartbeat().await.is_err() {
                    return;
                }
            }
        };
        self.stop_token.run_until_cancelled(heartbeats).await;
    }
}

/// Pauses begin when the quorum has been silent for one election timeout, and alternate with heartbeats. Each lasts for two
/// timeouts: one until the followers accept candidates, and one for the election.
fn is_pause(silence: Duration, election: Duration) -> bool {
    let overdue = silence.checked_sub(election);
    overdue.is_some_and(|it| (it.as_millis() / (2 * election.as_millis())).is_multiple_of(2))
}
