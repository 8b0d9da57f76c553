//! Status of this node and the cluster, for operators.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_api as api;
use scatterhoard_replication::{CommittedMembers, RaftReplica};
use scatterhoard_ring::{
    ClusterMap, GroupId, LeaderReport, Member, MemberState, NodeId, PartitionId, Placement,
    controller_voters_count,
};
use scatterhoard_store::UnixMillis;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::availability::Availability;
use crate::admin::balance;
use crate::admin::context::AdminContext;
use crate::admin::partitioning;
use crate::admin::readiness;
use crate::admin::risks;
use crate::admin::summary::{Facts, Summary};
use crate::admin::versions;
use crate::clock::WallClock as _;
use crate::control::health;
use crate::partition::memory;
use crate::partition::replicas::LocalReplica;

/// Reasons why the cluster is not ready, as seen by this node; empty if it is ready. See
/// [`readiness::not_ready`] for the readiness of this node to serve clients.
///
/// The cluster is ready if this node is a member, there are enough members for writes, every partition has a
/// leader, all its planned voters and no old ones, and the members lead their shares. The moment of a reshape
/// does not count.
///
/// Members in `ignored` are skipped: they may be disconnected, and still lack replicas that others substitute.
pub(crate) fn not_ready(core: &AdminContext, ignored: &BTreeSet<NodeId>) -> Vec<String> {
    let Some(map) = core.shared.cluster_map.newest() else {
        return vec![core.control.bootstrap.not_member_text()];
    };
    if !map.members.contains_key(&core.shared.node) {
        return vec!["this node is not in the cluster map".to_owned()];
    }
    let mut reasons = failed_replicas(core, &map);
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
    // Slow members do not lead. Unless they are a minority, leaders stay where they are.
    let slow = health::slow_members(&core.control);
    let is_healthy = |node| !slow.contains_key(&node) && !ignored.contains(&node);
    let healthy = active.filter(|member| is_healthy(member.node));
    let healthy = healthy.map(|member| member.node).collect();
    let availability = readiness::observe(core, &map);
    for (&id, partition) in &map.partitions {
        let is_running = !availability.starting.contains(&id);
        reasons.extend(is_running.then(|| leader_problem(core, &map, id, partition)).flatten());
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
    for (group, reason) in core.control.recovery.lost_groups() {
        reasons.push(format!("{group} has lost its quorum and {reason}"));
    }
    reasons.extend(balance::count_problem(&map));
    reasons.extend(balance::leaders_problem(&map, &leaders(core, &map, &availability), &healthy));
    reasons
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
        return Some(format!("the controller is placed on {placed} nodes of {required}"));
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
    let planned: BTreeSet<_> = placement.ids().collect();
    let is_running = |node| node == core.shared.node || core.shared.peers.is_connected(node);
    (!is_fully_replicated(members, placement, ignored, is_running)).then(|| {
        let voters = members.voters.intersection(&planned).count();
        if voters < planned.len() && members.voters.len() >= planned.len() {
            return "a replica that is moving to another node".to_owned();
        }
        format!("{voters} voters of {}", planned.len())
    })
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
    partition: &scatterhoard_ring::Partition,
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
            let successor = partition.placement.leader_node().filter(is_expected)?;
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
        reasons.push(format!("partition {id} is placed on {placed} nodes of {required}"));
    }
    for name in leaving_members(map, &partition.placement) {
        reasons.push(format!(
            "{name} is leaving, and no other node has room for its replica of partition {id}"
        ));
    }
    reasons
}

/// The leaving members that keep their replica, because no other member can take it over.
fn leaving_members(map: &ClusterMap, placement: &Placement) -> Vec<String> {
    let members = placement.nodes().filter_map(|node| map.members.get(&node));
    let leaving = members.filter(|member| member.state == MemberState::Leaving);
    leaving.map(|member| member.name.clone()).collect()
}

/// Failed replicas here that the cluster map still contains.
fn failed_replicas(core: &AdminContext, map: &ClusterMap) -> Vec<String> {
    let failed = core.partitions.replicas.failed().into_iter();
    let assigned = failed.filter(|local| {
        let spec = local.group.spec();
        map.replicas_on(core.shared.node).any(|(_, _, replica)| replica == spec.replica)
    });
    assigned
        .map(|local| {
            format!(
                "the Raft core of the replica of {} on this node failed",
                local.group.spec().group
            )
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

/// The status as this node sees it, for `hoard status` and other programs.
pub(crate) fn local(core: &AdminContext) -> api::Status {
    let map = core.shared.cluster_map.newest();
    let reasons = match map {
        Some(_) => not_ready(core, &BTreeSet::new()),
        None => vec![core.control.bootstrap.not_member_text()],
    };
    api::Status {
        cluster: map.as_ref().map(|map| map.cluster.to_string()),
        node: core.shared.node.to_string(),
        name: core.shared.name.clone(),
        details: map.map(|map| cluster_status(core, &map, &reasons)),
        not_ready: reasons,
        copies: None,
    }
}

/// `reasons` are those from [`not_ready`].
fn cluster_status(core: &AdminContext, map: &ClusterMap, reasons: &[String]) -> api::ClusterStatus {
    let name_of = |node: NodeId| map.members.get(&node).map(|member| member.name.clone());
    let routes = core.partitions.routing.load();
    let availability = readiness::observe(core, map);
    let leaders = leaders(core, map, &availability);
    let facts = facts(core, map, &availability, reasons.to_vec());
    let Summary { level, text, command } = facts.summary();
    let since_ms = core.events.level_since().map(UnixMillis::millis);
    let lost_groups = core.control.recovery.lost_groups().into_iter();
    let describe = |id| {
        let mut described = partition(core, map, id, leaders.get(&id).copied())?;
        // The first voters of a child are the planned ones.
        if described.voters.is_empty() && availability.starting.contains(&id) {
            described.voters.clone_from(&described.planned);
        }
        Some(described)
    };
    let failed = core.partitions.replicas.failed();
    api::ClusterStatus {
        epoch: map.epoch.to_string(),
        version: crate::shared::VERSION.to_owned(),
        cluster_version: Some(versions::status(core, map)),
        wall_clock_ms: core.shared.wall.reading(Instant::now()).own.millis(),
        summary: api::Summary { level, text, command, since_ms },
        missing_replicas: Some(facts.missing_replicas),
        tolerated_failures: Some(facts.tolerated_failures),
        ready: reasons.is_empty(),
        node_ready: readiness::not_ready(core).is_empty(),
        lost_groups: lost_groups
            .map(|(group, reason)| api::LostGroup { group: group.to_string(), reason })
            .collect(),
        controller: api::Controller {
            leader: routes.leader_of(GroupId::Controller).and_then(name_of),
            voters: map.controller.nodes().filter_map(name_of).collect(),
        },
        members: members(core, map, &leaders),
        partitioning: Some(partitioning::status(map)),
        partitions: partitioning::ordered_ids(map).into_iter().filter_map(describe).collect(),
        failed_replicas_count: core.control.failed_replicas.count(),
        failed_replicas: failed.iter().map(|replica| failed_replica(core, replica)).collect(),
    }
}

/// The state of the cluster in one sentence.
pub(crate) fn summary(core: &AdminContext, map: &ClusterMap) -> Summary {
    facts(core, map, &readiness::observe(core, map), not_ready(core, &BTreeSet::new())).summary()
}

/// The known leaders. That of a starting partition is the planned one, until it is elected.
pub(super) fn leaders(
    core: &AdminContext,
    map: &ClusterMap,
    availability: &Availability,
) -> BTreeMap<PartitionId, NodeId> {
    let routes = core.partitions.routing.load();
    let first_leader = |id| {
        let origin = map.partitioning.origins.get(&availability.starting.get(&id).copied()?);
        origin.map(|origin| origin.leader.node)
    };
    let leader =
        |&id| Some((id, routes.leader_of(GroupId::Partition(id)).or_else(|| first_leader(id))?));
    map.partitions.keys().filter_map(leader).collect()
}

/// Returns true if a member is connected to this node. This detects the end of a process long before gossip does. A new
/// member that was never connected is responsive.
pub(crate) fn is_responsive(core: &AdminContext, node: NodeId) -> bool {
    node == core.shared.node
        || core.shared.peers.is_connected(node)
        || !core.control.recovery.has_seen(node)
}

/// Facts for the summary. `not_ready` are the reasons from [`not_ready`].
fn facts(
    core: &AdminContext,
    map: &ClusterMap,
    availability: &Availability,
    not_ready: Vec<String>,
) -> Facts {
    let (view, slow) =
        (core.partitions.views.borrow().clone(), health::slow_members(&core.control));
    let now_ms = core.shared.wall.now().millis();
    let names = |is: &dyn Fn(&Member) -> bool| {
        let members = map.members.values().filter(|member| is(member));
        members.map(|member| member.name.clone()).collect::<Vec<_>>()
    };
    let is_full =
        |placement: &Placement| placement.nodes().any(|node| memory::is_full(&view, node));
    let full = map.partitions.values().filter(|partition| is_full(&partition.placement));
    let active_count = names(&|member| member.state == MemberState::Active).len();
    let serving = leaders(core, map, availability).into_iter().filter(|&(id, node)| {
        node != core.shared.node || has_quorum(core, id) || availability.starting.contains(&id)
    });
    Facts {
        members_count: map.members.len(),
        partitions_count: map.partitions.len(),
        replicas: usize::from(map.settings.replicas).min(active_count),
        missing_replicas: usize::from(map.settings.replicas).saturating_sub(active_count),
        tolerated_failures: risks::tolerated_failures(core, map),
        stalled_queue: risks::stalled_queue(core),
        lost_groups: core
            .control
            .recovery
            .lost_groups()
            .iter()
            .map(|(group, reason)| format!("{group} {reason}"))
            .collect(),
        leaderless_count: map.partitions.len() - serving.count(),
        stalled_count: availability.stalled.len(),
        too_few_members: too_few_members(map),
        full_count: full.count(),
        full_members: names(&|member| memory::is_full(&view, member.node)),
        failed_members: names(&|member| !is_responsive(core, member.node)),
        missing_bytes: memory_missing(core),
        slow_members: names(&|member| slow.get(&member.node).is_some_and(|&since| since <= now_ms)),
        leaving_members: names(&|member| member.state == MemberState::Leaving),
        not_ready,
    }
}

fn failed_replica(core: &AdminContext, replica: &LocalReplica) -> api::FailedReplica {
    let spec = replica.group.spec();
    api::FailedReplica {
        group: spec.group.to_string(),
        replica: spec.replica.to_string(),
        cause: replica.group.failure().map(str::to_owned),
        not_replaced_because: core.control.failed_replicas.pending_reason(spec.group),
    }
}

fn members(
    core: &AdminContext,
    map: &ClusterMap,
    leaders: &BTreeMap<PartitionId, NodeId>,
) -> Vec<api::Member> {
    let view = core.partitions.views.borrow().clone();
    let now_ms = core.shared.wall.now().millis();
    let slow = health::slow_members(&core.control);
    let slots = balance::slot_counts(map, |id| leaders.get(&id).copied());
    let member = |member: &Member| {
        let is_partition = |(group, _, _): &(GroupId, _, _)| matches!(group, GroupId::Partition(_));
        api::Member {
            node: member.node.to_string(),
            name: member.name.clone(),
            zone: member.zone.clone(),
            version: member.build().release.to_owned(),
            cluster_version_max: Some(member.build().version_max.number()),
            auto_upgrade: Some(!member.build().is_manual),
            state: match member.state {
                MemberState::Active => api::MemberState::Active,
                MemberState::Leaving => api::MemberState::Leaving,
            },
            alive: member.node == core.shared.node || view.alive.contains_key(&member.node),
            slow_seconds: slow
                .get(&member.node)
                .and_then(|since_ms| Some(now_ms.checked_sub(*since_ms)? / 1000)),
            released_seconds: slow.get(&member.node).and_then(|until_ms| {
                Some(until_ms.checked_sub(now_ms).filter(|left| *left > 0)? / 1000)
            }),
            listen: member.endpoints.listen.to_string(),
            any_key: member.endpoints.any_key.to_string(),
            http: member.endpoints.http.to_string(),
            peer: member.endpoints.peer.to_string(),
            memory_used_bytes: view.alive.get(&member.node).map(|it| it.meta.memory.used_bytes),
            memory_limit_bytes: view.alive.get(&member.node).map(|it| it.meta.memory.limit_bytes),
            leads: leaders.values().filter(|&&node| node == member.node).count(),
            replicas: map.replicas_on(member.node).filter(is_partition).count(),
            weight: Some(partitioning::factor(member.weight())),
            led_slots: Some(slots[&member.node].led),
            stored_slots: Some(slots[&member.node].stored),
        }
    };
    map.members.values().map(member).collect()
}

/// The followers that are too far behind to lead, if this node leads the group.
fn lagging_followers(map: &ClusterMap, group: &RaftReplica) -> Vec<api::LaggingFollower> {
    let lags = group.follower_lags().into_iter().filter(|lag| !lag.lag_time.is_zero());
    let followers = lags.map(|lag| api::LaggingFollower {
        member: map.members.get(&lag.node).map(|member| member.name.clone()),
        entries: lag.entries_count,
        seconds: lag.lag_time.as_secs(),
        unknown: api::UnknownFields::new(),
    });
    followers.collect()
}

/// The largest amount of memory that a partition here lacks for another replica.
pub(crate) fn memory_missing(core: &AdminContext) -> u64 {
    let Some(map) = core.shared.cluster_map.newest() else { return 0 };
    let view = core.partitions.views.borrow().clone();
    let missing = core
        .partitions
        .routing
        .load()
        .all_local()
        .filter_map(|partition| {
            let nodes: Vec<_> = map.partitions.get(&partition.id)?.placement.nodes().collect();
            memory::missing_bytes(&view, &map, &nodes, partition.store.lock().bytes())
        })
        .max();
    missing.unwrap_or(0)
}

/// A partition in the report of a member to another one.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum PartitionReport {
    /// The member is copying it, and has received this much.
    Copying { id: u16, copied_bytes: u64 },
    /// The member leads it. `None` if the cluster map does not have it.
    Led(Option<Box<api::Partition>>),
}

/// The partitions that this node leads, and those that it is copying.
pub(crate) fn partition_reports(core: &AdminContext) -> Vec<PartitionReport> {
    let Some(map) = core.shared.cluster_map.newest() else { return Vec::new() };
    let routes = core.partitions.routing.load();
    let led = routes.all_led().into_iter();
    let led = led.map(|it| partition(core, &map, it.id, Some(core.shared.node)).map(Box::new));
    let is_copying = |group: &RaftReplica| !group.members().voters.contains(&group.spec().replica);
    let copies = routes.all_local().filter(|it| is_copying(&it.group)).map(|it| {
        PartitionReport::Copying { id: it.id.number(), copied_bytes: it.store.lock().bytes() }
    });
    led.map(PartitionReport::Led).chain(copies).collect()
}

fn partition(
    core: &AdminContext,
    map: &ClusterMap,
    id: PartitionId,
    leader: Option<NodeId>,
) -> Option<api::Partition> {
    let partition = map.partitions.get(&id)?;
    let routes = core.partitions.routing.load();
    let local = routes.local(id);
    let reported = core.control.leader_reports.latest_report(GroupId::Partition(id));
    let members = local.map(|local| local.group.members());
    let node_of = |replica| {
        let known = members.as_ref().and_then(|members| members.nodes.get(&replica).copied());
        known.or_else(|| partition.placement.node_of(replica))
    };
    let name_of = |replica| {
        let member = node_of(replica).and_then(|node| map.members.get(&node));
        member.map_or_else(|| replica.to_string(), |member| member.name.clone())
    };
    let (voters, learners) = match (&members, &reported) {
        (Some(members), _) => (members.voters.clone(), members.learners.clone()),
        (None, Some(LeaderReport { voters, learners, .. })) => (voters.clone(), learners.clone()),
        (None, None) => Default::default(),
    };
    let active = map.members.values().filter(|member| member.state == MemberState::Active);
    let required = usize::from(map.settings.replicas).min(active.count());
    let required = required.max(map.settings.replicas_min.into());
    let view = core.partitions.views.borrow().clone();
    let bytes =
        local.map(|local| local.store.lock().bytes()).or(reported.map(|report| report.bytes));
    let nodes: Vec<_> = partition.placement.nodes().collect();
    let full_on = nodes.iter().filter(|node| memory::is_full(&view, **node)).copied();
    Some(api::Partition {
        id: id.number(),
        slots: partitioning::ends(partition.slots),
        database: partitioning::database_of(id),
        generation: partitioning::visible_generation(map, id),
        leader: leader.and_then(|node| map.members.get(&node)).map(|member| member.name.clone()),
        term: local.map(|local| local.group.leadership().borrow().term),
        voters: voters.iter().map(|&replica| name_of(replica)).collect(),
        learners: learners.iter().map(|&replica| name_of(replica)).collect(),
        planned: partition.placement.ids().map(name_of).collect(),
        keys: local.map(|local| local.store.lock().keys_count()),
        lagging: local.map(|local| lagging_followers(map, &local.group)),
        transfers: routes
            .led(id)
            .map(|_| partitioning::transfers_of(map, id, &core.partitions.groups.transfers())),
        under_replicated: !voters.is_empty() && voters.len() < required,
        bytes,
        full_on: full_on.filter_map(|node| Some(map.members.get(&node)?.name.clone())).collect(),
        pending_full: local.is_some_and(|local| local.leads() && local.memory.is_pending_full()),
        kept_by_leaving: leaving_members(map, &partition.placement),
        missing_bytes: bytes.and_then(|bytes| memory::missing_bytes(&view, map, &nodes, bytes)),
        unknown: api::UnknownFields::new(),
    })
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
