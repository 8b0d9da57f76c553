//! Readiness of the cluster (`/ready?cluster`): the reasons why it is not complete and balanced.

use std::collections::BTreeSet;

use scatterhoard_cluster::LinkFault;
use scatterhoard_replication::CommittedMembers;
use scatterhoard_ring::{
    ClusterMap, GroupId, MemberState, NodeId, PartitionId, Placement, ReplicaId,
    controller_voters_count,
};

use super::leaders;
use crate::admin::balance;
use crate::admin::context::AdminContext;
use crate::admin::links;
use crate::admin::persistence;
use crate::admin::readiness;
use crate::admin::replication;
use crate::control::health;
use crate::control::links::graph;

/// Reasons why the cluster is not ready, as seen by this node; empty if it is ready. See
/// [`readiness::not_ready`] for the readiness of this node to serve clients.
///
/// The cluster is ready if this node is a member, there are enough members for writes, every partition has a
/// leader, all its planned voters and no old ones, no removed member is listed, and the members lead their
/// shares. The moment of a reshape does not count.
///
/// Members in `ignored` are skipped: they may be disconnected, and still lack replicas that others substitute.
pub(crate) fn not_ready(core: &AdminContext, ignored: &BTreeSet<NodeId>) -> Vec<String> {
    let Some(map) = core.member_map() else {
        return readiness::not_member(core);
    };
    if !map.members.contains_key(&core.shared.node) {
        return vec!["this node is not in the cluster map".to_owned()];
    }
    let mut reasons = [persistence::loads(core), failed_replicas(core, &map)].concat();
    if !core.shared.wall.is_synced() {
        reasons.push(
            "the clock of this node is not synchronized yet, so it opens no partition".to_owned(),
        );
    }
    let active = map.members.values().filter(|member| member.state == MemberState::Active);
    let active_count = active.clone().count();
    let required = usize::from(map.settings.replicas).min(active_count);
    reasons.extend(too_few_members(&map));
    reasons.extend(controller_problem(core, &map, active_count, ignored));
    // Slow members do not lead. Unless they are a minority, leaders stay where they are. Broken links
    // override the plan.
    let slow = health::slow_members(&core.control);
    let follows_plan = graph(&core.control, &map).is_complete();
    let is_healthy = |node| follows_plan && !slow.contains_key(&node) && !ignored.contains(&node);
    let healthy = active.filter(|member| is_healthy(member.node));
    let healthy = healthy.map(|member| member.node).collect();
    let availability = readiness::observe(core, &map);
    for (&id, partition) in &map.partitions {
        let is_running = !availability.starting.contains(&id);
        let planned = partition.placement.leader_node().filter(|_| follows_plan);
        reasons.extend(is_running.then(|| leader_problem(core, &map, id, planned)).flatten());
        reasons.extend(placement_problems(&map, id, partition, required));
        reasons.extend(is_running.then(|| partition_mismatch(core, &map, id, ignored)).flatten());
    }
    reasons.extend(availability.stalled.iter().map(readiness::stalled_text));
    // The information about other nodes is as old as their last message. A connection closes when its process
    // ends, long before gossip detects this. And if a node ends without any contact with this one, it may
    // have made decisions that no other node knows.
    for member in map.members.values() {
        let is_connected = || {
            core.shared.peers.is_connected(member.node)
                && core.control.recovery.has_seen(member.node)
        };
        if member.node != core.shared.node && !ignored.contains(&member.node) && !is_connected() {
            reasons.push(format!("{} is not connected", member.name));
        }
    }
    reasons.extend(reported_faults(core, &map, ignored));
    reasons.extend(removed_members(core, &map, ignored));
    reasons.extend(readiness::held_writes(core, &map));
    for addr in core.control.founders.missing(&map) {
        reasons.push(format!("{addr} has agreed to create the cluster, and has not joined yet"));
    }
    for (group, reason) in core.control.recovery.lost_groups() {
        reasons.push(format!("{group} has lost its quorum and {reason}"));
    }
    if map.persistence.promised != map.persistence.mode {
        reasons.push(format!("persistence is changing to {}", map.persistence.mode));
    }
    reasons.extend(replication::minimum_problem(&map));
    reasons.extend(balance::count_problem(&map));
    reasons.extend(balance::leaders_problem(&map, &leaders(core, &map, &availability), &healthy));
    reasons
}

/// The faults of disks and links that members report in gossip.
fn reported_faults(
    core: &AdminContext,
    map: &ClusterMap,
    ignored: &BTreeSet<NodeId>,
) -> Vec<String> {
    let failed_disks = &health::members_with_failed_disks(&core.control) - ignored;
    let members = failed_disks.iter().filter_map(|node| map.members.get(node));
    let disks = members.map(|member| format!("the disk of {} fails or hangs", member.name));
    let faults = [LinkFault::Broken, LinkFault::Recovering].into_iter();
    disks.chain(faults.filter_map(|fault| links::describe(core, map, fault, ignored))).collect()
}

/// Reason why writes are rejected, if there are too few nodes for them. A leaving node counts while it has
/// replicas.
pub(crate) fn too_few_members(map: &ClusterMap) -> Option<String> {
    let serving = map.members.values().filter(|member| match member.state {
        MemberState::Active => true,
        MemberState::Leaving => map.replicas_on(member.node).next().is_some(),
    });
    let (count, needed) = (serving.count(), usize::from(map.settings.replicas_min));
    (count < needed).then(|| {
        format!("writes are refused: {count} of the {needed} nodes that --min-replicas asks for")
    })
}

/// The removed members that the map still lists. A recovery counts each as an absent node, even if all its replicas were
/// replaced, so it may wait for an operator after failures that the members alone would overcome.
///
/// The controller forgets them when all planned replicas vote. That is not awaited if it may depend on an ignored member.
fn removed_members(
    core: &AdminContext,
    map: &ClusterMap,
    ignored: &BTreeSet<NodeId>,
) -> Vec<String> {
    let is_voter = |group: GroupId, id: ReplicaId| {
        core.partitions.replicas.of_group(group).is_some_and(|it| it.members().voters.contains(&id))
    };
    let mut of_ignored = ignored.iter().flat_map(|&node| map.replicas_on(node));
    if map.removed_members.is_empty() || of_ignored.any(|(group, _, id)| !is_voter(group, id)) {
        return Vec::new();
    }
    let names = map.removed_members.values().map(|it| &it.name);
    names.map(|name| format!("a recovery may still need the removed member {name}")).collect()
}

/// A problem with the replicas of the controller, if there is one: the loss of one more voter may be one too
/// many.
fn controller_problem(
    core: &AdminContext,
    map: &ClusterMap,
    active_count: usize,
    ignored: &BTreeSet<NodeId>,
) -> Option<String> {
    let (placed, required) = (map.controller.replicas.len(), controller_voters_count(active_count));
    if placed < required {
        return Some(format!("the controller is placed on {placed} of {required} nodes"));
    }
    map.controller.replica_on(core.shared.node)?;
    let Some(group) = core.partitions.replicas.controller() else {
        return Some("the controller replica is not open on this node yet".to_owned());
    };
    let mismatch = membership_mismatch(core, &group.members(), &map.controller, ignored)?;
    Some(format!("the controller has {mismatch}"))
}

/// Difference between a group's placement and its membership, as a replica here knows it.
fn membership_mismatch(
    core: &AdminContext,
    members: &CommittedMembers,
    placement: &Placement,
    ignored: &BTreeSet<NodeId>,
) -> Option<String> {
    let is_running = |node| node == core.shared.node || core.shared.peers.is_connected(node);
    (!is_fully_replicated(members, placement, ignored, is_running))
        .then(|| describe_mismatch(&members.voters, &placement.ids().collect()))
}

fn describe_mismatch(voters: &BTreeSet<ReplicaId>, planned: &BTreeSet<ReplicaId>) -> String {
    match voters.len() {
        // Every group has a voter. A new replica learns the membership at the end of its snapshot.
        0 => "no complete replica on this node yet".to_owned(),
        count if count >= planned.len() && !planned.is_subset(voters) => {
            "a replica that is moving to another node".to_owned()
        }
        1 => format!("1 voter of {}", planned.len()),
        count => format!("{count} voters of {}", planned.len()),
    }
}

/// Returns true if the group has exactly its planned replicas.
///
/// The nodes in `ignored` may still lack theirs, but only while other running replicas vote instead of them: with
/// fewer voters, the loss of one more could stop the group.
fn is_fully_replicated(
    members: &CommittedMembers,
    placement: &Placement,
    ignored: &BTreeSet<NodeId>,
    is_running: impl Fn(NodeId) -> bool,
) -> bool {
    let planned: BTreeSet<_> = placement.ids().collect();
    let (missing, substitutes) = (&planned - &members.voters, &members.voters - &planned);
    let may_be_missing = |&id| placement.node_of(id).is_some_and(|node| ignored.contains(&node));
    let can_substitute = |id| {
        members.nodes.get(id).is_some_and(|&node| !ignored.contains(&node) && is_running(node))
    };
    missing.len() == substitutes.len()
        && missing.iter().all(may_be_missing)
        && substitutes.iter().all(can_substitute)
        && members.learners.is_subset(&planned)
}

/// A problem with the leader of a partition, if there is one.
fn leader_problem(
    core: &AdminContext,
    map: &ClusterMap,
    id: PartitionId,
    planned: Option<NodeId>,
) -> Option<String> {
    match core.partitions.routing.load().leader_of(GroupId::Partition(id)) {
        Some(node) if node == core.shared.node && !has_quorum(core, id) => {
            Some(format!("partition {id} has a leader on this node, but no quorum"))
        }
        Some(node) => {
            // A node that is slow, or has released its leaderships, gets none.
            let is_expected = |planned: &NodeId| {
                *planned != node && !health::slow_members(&core.control).contains_key(planned)
            };
            let successor = planned.filter(is_expected)?;
            let successor = map.members.get(&successor).map_or("nobody", |it| &it.name);
            Some(format!("the leadership of partition {id} is being transferred to {successor}"))
        }
        None => Some(format!("partition {id} has no known leader")),
    }
}

/// Problems with the planned replicas of a partition.
fn placement_problems(
    map: &ClusterMap,
    id: PartitionId,
    partition: &scatterhoard_ring::Partition,
    required: usize,
) -> Vec<String> {
    let mut reasons = Vec::new();
    let placed = partition.placement.replicas.len();
    if placed < required {
        reasons.push(format!("partition {id} is placed on {placed} of {required} nodes"));
    } else if placed > map.settings.replicas.into() {
        reasons
            .push(format!("partition {id} is placed on {placed} nodes, and needs only {required}"));
    }
    for name in leaving_members(map, &partition.placement) {
        reasons.push(format!(
            "{name} is leaving, and no other node has room for its replica of partition {id}"
        ));
    }
    reasons
}

/// The leaving members that keep their replica, because no other member can take it over.
pub(super) fn leaving_members(map: &ClusterMap, placement: &Placement) -> Vec<String> {
    let members = placement.nodes().filter_map(|node| map.members.get(&node));
    let leaving = members.filter(|member| member.state == MemberState::Leaving);
    leaving.map(|member| member.name.clone()).collect()
}

/// Failed or retired replicas here that the cluster map still contains.
fn failed_replicas(core: &AdminContext, map: &ClusterMap) -> Vec<String> {
    let failed = core.partitions.replicas.stopped().into_iter();
    let assigned = failed.filter(|local| {
        let spec = local.group.spec();
        map.replicas_on(core.shared.node).any(|(_, _, replica)| replica == spec.replica)
    });
    assigned
        .map(|local| {
            let group = local.group.spec().group;
            match local.group.failure() {
                Some(_) => format!("the Raft core of the replica of {group} on this node failed"),
                None => format!("the replica of {group} on this node has retired for a recovery"),
            }
        })
        .collect()
}

/// Returns true if the leading replica here has had recent contact with a quorum.
pub(crate) fn has_quorum(core: &AdminContext, id: PartitionId) -> bool {
    let routes = core.partitions.routing.load();
    routes.local(id).is_some_and(|partition| partition.group.leader_report().is_some())
}

/// Difference between the cluster map and a partition's membership, as a replica here knows it.
fn partition_mismatch(
    core: &AdminContext,
    map: &ClusterMap,
    id: PartitionId,
    ignored: &BTreeSet<NodeId>,
) -> Option<String> {
    let placement = &map.partitions.get(&id)?.placement;
    let routes = core.partitions.routing.load();
    let members = match routes.local(id) {
        Some(partition) => partition.group.members(),
        None => {
            let missing = placement.replica_on(core.shared.node).is_some();
            return missing.then(|| format!("partition {id} is not open on this node yet"));
        }
    };
    membership_mismatch(core, &members, placement, ignored)
        .map(|mismatch| format!("partition {id} has {mismatch}"))
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::{Epoch, Replica, ReplicaId};

    use super::*;

    /// Checks a group that is planned on the nodes 1, 2 and 5. Node 4 is not running. Each replica has the number
    /// of its node.
    fn is_complete(voters: &[u64], learners: &[u64], ignored: &[u64]) -> bool {
        let replica =
            |&number: &u64| Replica { id: ReplicaId::new(number), node: NodeId::new(number) };
        let ids = |numbers: &[u64]| numbers.iter().map(|it| replica(it).id).collect();
        let members = CommittedMembers {
            voters: ids(voters),
            learners: ids(learners),
            nodes: voters
                .iter()
                .chain(learners)
                .map(|it| (replica(it).id, replica(it).node))
                .collect(),
            epoch: Epoch::default(),
        };
        let replicas = [1, 2, 5].iter().map(replica).collect();
        let placement = Placement { replicas, leader: None, epoch: Epoch::default() };
        let ignored = ignored.iter().copied().map(NodeId::new).collect();
        is_fully_replicated(&members, &placement, &ignored, |node| node != NodeId::new(4))
    }

    #[test]
    fn a_mismatch_never_claims_that_a_group_has_no_voters() {
        let ids = |numbers: &[u64]| numbers.iter().copied().map(ReplicaId::new).collect();
        for (voters, expected) in [
            (&[][..], "no complete replica on this node yet"),
            (&[1], "1 voter of 2"),
            (&[3], "1 voter of 2"),
            (&[1, 3], "a replica that is moving to another node"),
            (&[1, 2, 3], "3 voters of 2"),
        ] {
            assert_eq!(describe_mismatch(&ids(voters), &ids(&[1, 2])), expected);
        }
    }

    #[test]
    fn an_ignored_replica_may_be_missing_only_while_another_one_votes() {
        assert!(is_complete(&[1, 2, 5], &[], &[]));
        assert!(is_complete(&[1, 2, 3], &[5], &[5]));
        assert!(!is_complete(&[1, 2, 3], &[5], &[]), "5 is waited for");
        assert!(!is_complete(&[1, 2], &[5], &[5]), "the loss of 1 or 2 would stop the group");
        assert!(!is_complete(&[1, 2, 4], &[5], &[5]), "4 is not running");
        assert!(!is_complete(&[1, 2, 3], &[5], &[3, 5]), "3 may be cut off");
        assert!(!is_complete(&[1, 3, 5], &[2], &[5]), "2 lacks data");
        assert!(!is_complete(&[1, 2, 3, 5], &[], &[]), "3 is a surplus replica");
    }
}
