//! Readiness probe (`/ready`): whether it can serve clients now, for load balancers and orchestrators.
//! `status.rs` has the readiness of the cluster. If one node fails, the others stay ready.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, GroupId, MemberState, PartitionId};
use tokio::time::Instant;

use crate::admin::context::AdminContext;
use crate::admin::status;
use crate::control::controller_client;

/// Maximum time that a partition may have no leader while the node counts as ready. Elections take less, and
/// commands wait for their end.
const ELECTION_MAX: Duration = Duration::from_secs(2);

/// Time when each partition last had a leader known to this node.
#[derive(Default)]
pub(crate) struct Readiness(Mutex<BTreeMap<PartitionId, Instant>>);

impl Readiness {
    /// Partitions that have had no leader for longer than an election takes, or never. Records the time for
    /// the others.
    fn without_leader(
        &self,
        partitions: impl Iterator<Item = PartitionId>,
        now: Instant,
        has_leader: impl Fn(PartitionId) -> bool,
    ) -> Vec<PartitionId> {
        let mut last_led = self.0.lock();
        let is_leaderless = |&id: &PartitionId| {
            // A new database gets the time of an election until its leader is known here.
            if has_leader(id) || !(id.database().is_sharded() || last_led.contains_key(&id)) {
                last_led.insert(id, now);
            }
            last_led.get(&id).is_none_or(|&at| now - at >= ELECTION_MAX)
        };
        partitions.filter(is_leaderless).collect()
    }
}

/// Returns true if there was no contact with a majority of the members for a second. Others may have elected
/// leaders that are unknown here.
pub(crate) fn is_cut_off(core: &AdminContext, map: &ClusterMap) -> bool {
    let responsive = map
        .members
        .keys()
        .filter(|&&it| it == core.shared.node || !core.shared.peers.is_unresponsive(it));
    2 * responsive.count() <= map.members.len()
}

/// Returns true if a partition has been without a leader for longer than an election takes.
pub(crate) fn is_leaderless(core: &AdminContext, id: PartitionId) -> bool {
    core.readiness.0.lock().get(&id).is_some_and(|last_led| last_led.elapsed() >= ELECTION_MAX)
}

/// Returns true if a partition has no leader and will not elect one soon: this node is cut off, or the
/// partition has had no leader for longer than an election takes.
pub(crate) fn is_down(core: &AdminContext, map: &ClusterMap, id: PartitionId) -> bool {
    is_leaderless(core, id) || is_cut_off(core, map)
}

/// Records the partitions that have a leader now.
pub(super) fn record_leaders(core: &AdminContext, map: &ClusterMap) {
    let _leaderless = without_leader(core, map);
}

/// Reasons why this node cannot serve clients; empty if it can.
pub(crate) fn not_ready(core: &AdminContext) -> Vec<String> {
    let Some(map) = core.shared.cluster_map.newest() else {
        return vec![core.control.bootstrap.not_member_text()];
    };
    let Some(member) = map.members.get(&core.shared.node) else {
        return vec!["this node is no longer a member of the cluster".to_owned()];
    };
    let mut reasons = Vec::new();
    if core.control.leaving.load(Ordering::SeqCst) || member.state == MemberState::Leaving {
        reasons.push("this node is leaving".to_owned());
    }
    if !core.shared.wall.is_synced() {
        reasons.push(
            "the clock of this node is not synchronized yet, so it opens no partition".to_owned(),
        );
    }
    if !reaches_controller(core) && !reaches_majority(core, &map) {
        reasons.push("this node reaches neither the controller leader nor a majority".to_owned());
    }
    reasons.extend(status::too_few_members(&map));
    for id in without_leader(core, &map) {
        reasons.push(format!("partition {id} has no known leader"));
    }
    reasons
}

fn reaches_controller(core: &AdminContext) -> bool {
    controller_client::is_leader(&core.control)
        || controller_client::leader(&core.control)
            .is_some_and(|node| core.shared.peers.is_connected(node))
}

fn reaches_majority(core: &AdminContext, map: &ClusterMap) -> bool {
    let connected = map
        .members
        .keys()
        .filter(|&&it| it == core.shared.node || core.shared.peers.is_connected(it));
    2 * connected.count() > map.members.len()
}

fn without_leader(core: &AdminContext, map: &ClusterMap) -> Vec<PartitionId> {
    let routes = core.partitions.routing.load();
    let has_leader = |id| match routes.leader_of(GroupId::Partition(id)) {
        // A leader without contact to a quorum cannot serve requests.
        Some(node) if node == core.shared.node => status::has_quorum(core, id),
        Some(_) => true,
        None => false,
    };
    let partitions = map.partitions.iter().filter(|(_, it)| it.is_open).map(|(&id, _)| id);
    core.readiness.without_leader(partitions, Instant::now(), has_leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::monitor::INTERVAL;

    #[test]
    fn an_election_does_not_make_a_node_unready() {
        let (readiness, start) = (Readiness::default(), Instant::now());
        let leaderless = |after: Duration, with_leader: &[u16]| {
            let partitions = [1, 2].map(PartitionId::new).into_iter();
            let has_leader = |id: PartitionId| with_leader.contains(&id.number());
            let leaderless = readiness.without_leader(partitions, start + after, has_leader);
            leaderless.into_iter().map(PartitionId::number).collect::<Vec<_>>()
        };
        assert_eq!(leaderless(Duration::ZERO, &[1]), [2], "2 never had a leader");
        assert!(leaderless(INTERVAL, &[1, 2]).is_empty());
        assert!(leaderless(2 * INTERVAL, &[1]).is_empty());
        assert_eq!(leaderless(INTERVAL + ELECTION_MAX, &[1]), [2]);
        assert!(leaderless(2 * INTERVAL + ELECTION_MAX, &[1, 2]).is_empty());
    }
}
