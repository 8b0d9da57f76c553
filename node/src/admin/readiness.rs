//! Observations for routing and readiness: the partitions that are down, and the contact with a majority.

use scatterhoard_ring::{ClusterMap, GroupId, PartitionId};
use tokio::time::Instant;

use crate::admin::availability::Availability;
use crate::admin::context::AdminContext;
use crate::admin::risks::Tolerance;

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
    core.availability.has_lost_leader(id, Instant::now())
}

/// Returns true if a partition has no leader and will not elect one soon: this node is cut off, or the
/// partition has had no leader for longer than an election takes.
pub(crate) fn is_down(core: &AdminContext, map: &ClusterMap, id: PartitionId) -> bool {
    is_leaderless(core, id) || is_cut_off(core, map)
}

/// Records the partitions that have a leader now, and returns those in a special state.
pub(super) fn observe(core: &AdminContext, map: &ClusterMap) -> Availability {
    let routes = core.partitions.routing.load();
    let has_leader = |id| match routes.leader_of(GroupId::Partition(id)) {
        // A leader without contact to a quorum cannot serve requests.
        Some(node) if node == core.shared.node => has_quorum(core, id),
        Some(_) => true,
        None => false,
    };
    core.availability.observe(map, Instant::now(), has_leader)
}

/// Returns true if the leading replica here has had recent contact with a quorum.
pub(super) fn has_quorum(core: &AdminContext, id: PartitionId) -> bool {
    let routes = core.partitions.routing.load();
    routes.local(id).is_some_and(|partition| partition.group.leader_report().is_some())
}

/// A line for each partition, with the further failures that it survives.
pub(super) fn tolerances(core: &AdminContext) -> Vec<String> {
    let Some(map) = core.member_map() else { return Vec::new() };
    let tolerance = Tolerance::new(core, &map);
    let line = |&id| {
        let count = tolerance.of(GroupId::Partition(id));
        format!("partition {id}: further failures tolerated: {count}")
    };
    map.partitions.keys().map(line).collect()
}
