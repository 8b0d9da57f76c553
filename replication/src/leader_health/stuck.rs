//! Detects replicas that are stuck in an entry which another replica has applied. Pure.
//!
//! Such a replica acknowledges entries and votes, so it can win an election, and may be the only one that can. The comparison
//! tells it from a long command, which delays all replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use scatterhoard_ring::ReplicaId;
use tokio::time::Instant;

/// Time without progress after which a replica should not begin to lead. A follower that works reports an entry within
/// a heartbeat interval and two round trips.
pub(super) const STUCK_MIN: Duration = Duration::from_millis(500);

/// The replicas that are behind, as a leader has last seen them.
#[derive(Debug, Default)]
pub(super) struct StuckReplicas(BTreeMap<ReplicaId, Position>);

#[derive(Debug)]
struct Position {
    applied_index: u64,
    since: Instant,
}

impl StuckReplicas {
    /// Records the applied indexes of the leader and of the followers that respond.
    pub(super) fn observe(&mut self, now: Instant, applied: &BTreeMap<ReplicaId, u64>) {
        let newest = applied.values().copied().max().unwrap_or(0);
        self.0.retain(|id, it| {
            it.applied_index < newest && applied.get(id) == Some(&it.applied_index)
        });
        for (&id, &applied_index) in applied.iter().filter(|&(_, &index)| index < newest) {
            self.0.entry(id).or_insert(Position { applied_index, since: now });
        }
    }

    /// Time for which the replica has been behind without any progress.
    pub(super) fn stuck_for(&self, now: Instant, replica: ReplicaId) -> Duration {
        self.0.get(&replica).map_or(Duration::ZERO, |it| now.saturating_duration_since(it.since))
    }
}
