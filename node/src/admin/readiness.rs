//! Readiness probe (`/ready`): whether it can serve clients now, for load balancers and orchestrators.
//! `status.rs` has the readiness of the cluster. If one node fails, the others stay ready.

use std::sync::atomic::Ordering;

use scatterhoard_ring::{ClusterMap, GroupId, MemberState, PartitionId};
use tokio::time::Instant;

use crate::admin::availability::Availability;
use crate::admin::context::AdminContext;
use crate::admin::links;
use crate::admin::persistence;
use crate::admin::risks::Tolerance;
use crate::admin::status;
use crate::control::controller_client;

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
        Some(node) if node == core.shared.node => status::has_quorum(core, id),
        Some(_) => true,
        None => false,
    };
    core.availability.observe(map, Instant::now(), has_leader)
}

/// The reason against readiness for a partition in [`Availability::stalled`].
pub(super) fn stalled_text(id: &PartitionId) -> String {
    format!("partition {id} is paused until the controller ends its split or merge")
}

/// Reasons why this node cannot serve clients; empty if it can.
pub(crate) fn not_ready(core: &AdminContext) -> Vec<String> {
    let Some(map) = core.member_map() else {
        return not_member(core);
    };
    let Some(member) = map.members.get(&core.shared.node) else {
        return vec!["this node is no longer a member of the cluster".to_owned()];
    };
    let mut reasons = persistence::loads(core);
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
    reasons.extend(links::unreached_leader(core, &map));
    reasons.extend(status::too_few_members(&map));
    let Availability { leaderless, stalled, .. } = observe(core, &map);
    reasons.extend(leaderless.iter().map(|id| format!("partition {id} has no known leader")));
    if map.persistence.is_on() && !leaderless.is_empty() {
        let lost = core.control.recovery.lost_groups().pop_first();
        reasons.extend(lost.map(|(group, reason)| format!("{group} {reason}")));
    }
    reasons.extend(held_writes(core, &map));
    reasons.extend(stalled.iter().map(stalled_text));
    reasons
}

/// A reason for each recovered partition that serves only reads.
pub(super) fn held_writes(core: &AdminContext, map: &ClusterMap) -> Vec<String> {
    let routes = core.partitions.routing.load();
    let held = map.partitions.keys().filter(|&&id| {
        map.holds_writes(GroupId::Partition(id))
            || routes.local(id).is_some_and(|it| it.leads() && it.group.lacks_voters())
    });
    held.map(|id| format!("partition {id} accepts writes when it has more replicas")).collect()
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

/// The reason why this node is not a member yet, and the progress of its start.
pub(super) fn not_member(core: &AdminContext) -> Vec<String> {
    [vec![core.control.bootstrap.not_member_text()], persistence::loads(core)].concat()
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
