//! Status of this node and the cluster, for operators.

use std::collections::BTreeMap;

use scatterhoard_api as api;
use scatterhoard_replication::RaftReplica;
use scatterhoard_ring::{
    ClusterMap, Feature, GroupId, LeaderReport, Member, MemberState, NodeId, PartitionId,
};
use scatterhoard_store::UnixMillis;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::admin::availability::Availability;
use crate::admin::balance;
use crate::admin::compression;
use crate::admin::context::AdminContext;
use crate::admin::database_usage;
use crate::admin::hit_ratio;
use crate::admin::mode;
use crate::admin::partitioning;
use crate::admin::persistence;
use crate::admin::problems::{Facts, Problems, Scope, leaving_members};
use crate::admin::readiness;
use crate::admin::replication;
use crate::admin::risks::{self, Tolerance};
use crate::admin::versions;
use crate::admin::zones;
use crate::clock::WallClock as _;
use crate::control::observation::health;
use crate::partition::capacity;
use crate::partition::replicas::LocalReplica;

/// The reports of the members that have answered, by their names.
pub(super) type Reports = BTreeMap<String, Vec<PartitionReport>>;

/// The status as this node sees it, with the problems in these reports.
pub(super) fn describe(
    core: &AdminContext,
    reports: &Reports,
    mut folders: Vec<api::DataFolder>,
) -> api::Status {
    if folders.is_empty() {
        folders.extend(persistence::own_folder(core));
    }
    folders.sort_by_cached_key(|it| (it.member.len(), it.member.clone()));
    let map = core.member_map();
    let problems = all_problems(core, reports);
    let config = &core.shared.config;
    let socket = config.unixsocket.as_deref().and_then(|path| std::path::absolute(path).ok());
    api::Status {
        any_key_bound: (!config.unixsocket_only).then(|| core.shared.bound.any_key.to_string()),
        unix_socket: socket.map(|path| path.display().to_string()),
        cluster: map.as_ref().map(|map| map.cluster.to_string()),
        node: core.shared.node.to_string(),
        name: core.shared.name.clone(),
        details: map.map(|map| cluster_status(core, &map, &problems, reports, &folders)),
        data_folders: folders,
        not_ready: problems.reasons(Scope::Cluster),
        problems: Some(problems.iter().cloned().collect()),
        copies: None,
    }
}

fn all_problems(core: &AdminContext, reports: &Reports) -> Problems {
    let mut all = Problems::find(core);
    let routes = core.partitions.routing.load();
    let mut under_replicated = Vec::new();
    for (member, reports) in reports.iter().filter(|(member, _)| **member != core.shared.name) {
        for report in reports {
            match report {
                PartitionReport::Folder { data_folder } => all.add_reported_folder(data_folder),
                PartitionReport::Member { problems, .. } => {
                    problems.iter().for_each(|it| all.add_reported(member, it.clone()));
                }
                PartitionReport::Led(Some(it)) if it.under_replicated => {
                    under_replicated.push(it.id)
                }
                PartitionReport::Led(_) | PartitionReport::Copying { .. } => {}
            }
        }
    }
    all.merge_pauses();
    under_replicated.sort_unstable();
    let is_remote = |&id: &u16| routes.local(PartitionId::new(id)).is_none();
    all.add_under_replicated(under_replicated.into_iter().filter(is_remote));
    all
}

fn cluster_status(
    core: &AdminContext,
    map: &ClusterMap,
    problems: &Problems,
    reports: &Reports,
    folders: &[api::DataFolder],
) -> api::ClusterStatus {
    let name_of = |node: NodeId| map.members.get(&node).map(|member| member.name.clone());
    let routes = core.partitions.routing.load();
    let availability = readiness::observe(core, map);
    let leaders = leaders(core, map, &availability);
    let facts = facts(core, map, reports);
    let mut summary = problems.summary(&facts);
    summary.since_ms = core.events.level_since(summary.level).map(UnixMillis::millis);
    let lost_groups = core.control.recovery.lost_groups().into_iter();
    let tolerance = Tolerance::new(core, map);
    let describe = |id| {
        let mut described = partition(core, map, id, leaders.get(&id).copied(), &tolerance)?;
        // The first voters of a child are the planned ones.
        if described.voters.is_empty() && availability.starting.contains(&id) {
            described.voters.clone_from(&described.planned);
        }
        Some(described)
    };
    let failed = core.partitions.replicas.failed();
    let mut status = api::ClusterStatus {
        epoch: map.epoch.to_string(),
        version: crate::shared::VERSION.to_owned(),
        cluster_version: Some(versions::status(core, map)),
        persistence: Some(persistence::status(core, map, folders)),
        standalone: Some(mode::is_standalone(map)),
        database_settings: Some(mode::database_settings(map)),
        wall_clock_ms: core.shared.wall.reading(Instant::now()).own.millis(),
        summary,
        missing_replicas: Some(
            usize::from(map.settings.replicas).saturating_sub(map.active_count()),
        ),
        tolerated_failures: Some(facts.tolerated_failures),
        replication: Some(replication::status(map)),
        hit_ratio_estimate: hit_ratio::estimate(core),
        zone_risk: zones::risk(map),
        last_loss: last_loss(core, reports),
        ready: problems.is_ready(Scope::Cluster),
        node_ready: problems.is_ready(Scope::Node),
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
        failed_replicas_count: core.control.controller.failed_replicas.count(),
        failed_replicas: failed.iter().map(|replica| failed_replica(core, replica)).collect(),
        database_usage: database_usage::local(core, map),
    };
    database_usage::add_sizes(&mut status);
    status
}

fn last_loss(core: &AdminContext, reports: &Reports) -> Option<api::Event> {
    let reported = reports.values().flatten().filter_map(|report| match report {
        PartitionReport::Member { last_loss, .. } => last_loss.clone(),
        PartitionReport::Copying { .. }
        | PartitionReport::Folder { .. }
        | PartitionReport::Led(_) => None,
    });
    reported.chain(core.events.last_loss()).max_by_key(|it| it.time_ms)
}

/// The summary of the problems that this node knows without asking others.
pub(crate) fn summary(core: &AdminContext, map: &ClusterMap) -> api::Summary {
    Problems::find(core).summary(&facts(core, map, &Reports::new()))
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

/// As [`is_responsive`], but also false for a member whose open connection has been silent for a second.
pub(super) fn is_answering(core: &AdminContext, node: NodeId) -> bool {
    node == core.shared.node
        || is_responsive(core, node) && !core.shared.peers.is_unresponsive(node)
}

fn facts<'a>(core: &AdminContext, map: &'a ClusterMap, reports: &Reports) -> Facts<'a> {
    let routes = core.partitions.routing.load();
    let has_reported = |node| {
        node == core.shared.node
            || map.members.get(&node).is_some_and(|it| reports.contains_key(&it.name))
    };
    let mut leaders =
        map.partitions.keys().filter_map(|&id| routes.leader_of(GroupId::Partition(id)));
    Facts {
        map,
        tolerated_failures: risks::tolerated_failures(core, map),
        has_all_reports: leaders.all(has_reported),
    }
}

fn failed_replica(core: &AdminContext, replica: &LocalReplica) -> api::FailedReplica {
    let spec = replica.group.spec();
    api::FailedReplica {
        group: spec.group.to_string(),
        replica: spec.replica.to_string(),
        cause: replica.group.failure().map(str::to_owned),
        not_replaced_because: core.control.controller.failed_replicas.pending_reason(spec.group),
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
            compression: view
                .alive
                .get(&member.node)
                .and_then(|it| compression::advertised_mode(it.meta.memory)),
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
    let Some(map) = core.member_map() else { return 0 };
    let view = core.partitions.views.borrow().clone();
    let missing = core
        .partitions
        .routing
        .load()
        .all_local()
        .filter_map(|partition| {
            capacity::missing_bytes(&view, &map, partition.id, partition.store.lock().bytes())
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
    /// The folder with the files of all its partitions.
    Folder { data_folder: api::DataFolder },
    /// The member's evictions and own problems. Releases before cluster version 4 cannot read this. Later ones ignore
    /// unknown fields, but an unknown variant makes them drop the whole report.
    Member {
        database_usage: Vec<api::DatabaseUsage>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        problems: Vec<api::Problem>,
        #[serde(skip_serializing_if = "Option::is_none")]
        last_loss: Option<api::Event>,
    },
    /// The member leads it. `None` if the cluster map does not have it.
    Led(Option<Box<api::Partition>>),
}

/// The partitions that this node leads, those that it is copying, its data folder, its evictions and its problems.
pub(crate) fn partition_reports(core: &AdminContext) -> Vec<PartitionReport> {
    let Some(map) = core.member_map() else { return Vec::new() };
    let routes = core.partitions.routing.load();
    let led = routes.all_led().into_iter();
    let tolerance = Tolerance::new(core, &map);
    let led = led
        .map(|it| partition(core, &map, it.id, Some(core.shared.node), &tolerance).map(Box::new));
    let is_copying = |group: &RaftReplica| !group.members().voters.contains(&group.spec().replica);
    let copies = routes.all_local().filter(|it| is_copying(&it.group)).map(|it| {
        PartitionReport::Copying { id: it.id.number(), copied_bytes: it.store.lock().bytes() }
    });
    let folder =
        persistence::own_folder(core).map(|data_folder| PartitionReport::Folder { data_folder });
    let member = map.versions.allows(Feature::DatabaseSettings).then(|| PartitionReport::Member {
        database_usage: database_usage::local(core, &map),
        problems: Problems::own(core).iter().cloned().collect(),
        last_loss: core.events.last_loss(),
    });
    led.map(PartitionReport::Led).chain(copies).chain(folder).chain(member).collect()
}

fn partition(
    core: &AdminContext,
    map: &ClusterMap,
    id: PartitionId,
    leader: Option<NodeId>,
    tolerance: &Tolerance<'_>,
) -> Option<api::Partition> {
    let partition = map.partitions.get(&id)?;
    let routes = core.partitions.routing.load();
    let local = routes.local(id);
    let reported = core.control.map.leader_reports.latest_report(GroupId::Partition(id));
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
    let required = usize::from(map.settings.replicas).min(map.active_count());
    let required = required.max(map.settings.replicas_min.into());
    let view = core.partitions.views.borrow().clone();
    let bytes =
        local.map(|local| local.store.lock().bytes()).or(reported.map(|report| report.bytes));
    let nodes: Vec<_> = partition.placement.nodes().collect();
    let full_on = nodes.iter().filter(|node| capacity::is_full(&view, **node)).copied();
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
        tolerated_failures: Some(tolerance.of(GroupId::Partition(id))),
        bytes,
        full_on: full_on.filter_map(|node| Some(map.members.get(&node)?.name.clone())).collect(),
        pending_full: local.is_some_and(|local| local.leads() && local.memory.is_pending_full()),
        kept_by_leaving: leaving_members(map, &partition.placement),
        missing_bytes: bytes.and_then(|bytes| capacity::missing_bytes(&view, map, id, bytes)),
        unknown: api::UnknownFields::new(),
    })
}
