//! Input of all planning rules, computed once per plan.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use crate::preference::{Rank, Ring};
use crate::{
    ClusterMap, GroupId, LeaderReport, LeaderReports, MapChange, MemberState, NodeId, Observed,
    Placement,
};

/// Maximum number of groups that move at the same time for zones or balance. Each move transfers a whole
/// partition and slows down clients. Restoring missing replicas is not limited.
const MOVING_GROUPS_MAX: usize = 4;

/// A zone, as its index in the sorted names: rules compare zones often.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Zone(usize);

pub(super) struct ClusterLoad<'a> {
    pub(super) cluster_map: &'a ClusterMap,
    reports: &'a LeaderReports,
    pub(super) observed: &'a Observed,
    /// Active and alive: may lead and keep its replicas.
    pub(super) eligible: BTreeSet<NodeId>,
    /// Eligible and not slow: preferred as leader. All eligible members if at least half of them are slow.
    pub(super) healthy: BTreeSet<NodeId>,
    /// At least half of the eligible members are slow: leaderships stay where they are.
    pub(super) mostly_slow: bool,
    /// Eligible and known to all: may get new replicas.
    candidates: BTreeSet<NodeId>,
    /// Free memory of nodes that do not evict, minus the replicas that are being transferred to them.
    free_bytes: BTreeMap<NodeId, u64>,
    /// Number of partition replicas on each eligible node.
    pub(super) replica_counts: BTreeMap<NodeId, usize>,
    /// Number of partitions with this planned leader, for each eligible node.
    pub(super) leader_counts: BTreeMap<NodeId, usize>,
    zones: BTreeMap<NodeId, Zone>,
    /// Built when a rule first needs it.
    ring: &'a OnceCell<Ring>,
    orders: RefCell<BTreeMap<GroupId, Vec<NodeId>>>,
}

impl<'a> ClusterLoad<'a> {
    pub(super) fn new(
        map: &'a ClusterMap,
        reports: &'a LeaderReports,
        observed: &'a Observed,
        ring: &'a OnceCell<Ring>,
    ) -> Self {
        let Observed { alive, known, slow, free_bytes, .. } = observed;
        let active = map.members.values().filter(|it| it.state == MemberState::Active);
        let eligible: BTreeSet<_> =
            active.map(|it| it.node).filter(|node| alive.contains(node)).collect();
        let mut healthy = &eligible - slow;
        let mostly_slow = 2 * healthy.len() <= eligible.len();
        if mostly_slow {
            healthy.clone_from(&eligible);
        }
        let none: BTreeMap<_, _> = eligible.iter().map(|&node| (node, 0)).collect();
        let (mut loads, mut leads) = (none.clone(), none);
        for partition in map.partitions.values() {
            for node in partition.placement.nodes() {
                loads.entry(node).and_modify(|count| *count += 1);
            }
            if let Some(node) = partition.placement.leader_node() {
                leads.entry(node).and_modify(|count| *count += 1);
            }
        }
        let candidates = eligible.intersection(known).copied().collect();
        Self {
            cluster_map: map,
            reports,
            observed,
            eligible,
            healthy,
            mostly_slow,
            candidates,
            free_bytes: remaining_free_bytes(map, reports, free_bytes),
            replica_counts: loads,
            leader_counts: leads,
            zones: zones(map),
            ring,
            orders: RefCell::default(),
        }
    }

    /// Returns true if the node may get a replica of the group.
    pub(super) fn can_host(&self, group: GroupId, node: NodeId) -> bool {
        let bytes = self.report(group).map_or(0, |report| report.bytes);
        // Clients wait for all replicas of a new database.
        let is_new =
            || matches!(group, GroupId::Partition(id) if !self.cluster_map.is_open(id.database()));
        self.candidates.contains(&node)
            && !(self.observed.disconnected.contains(&node) && is_new())
            && self.free_bytes.get(&node).is_none_or(|&free_bytes| free_bytes >= bytes)
    }

    /// The partitions as groups, by id, without those that lost all their nodes: these need recovery.
    pub(super) fn partitions(&self) -> impl Iterator<Item = (GroupId, &'a Placement)> {
        self.groups().filter(|&(group, _)| group != GroupId::Controller)
    }

    /// The controller, then the partitions, without those that lost all their nodes.
    pub(super) fn groups(&self) -> impl Iterator<Item = (GroupId, &'a Placement)> {
        let members = &self.cluster_map.members;
        let groups = self.cluster_map.groups().map(|(group, _, placement)| (group, placement));
        groups.filter(|(_, placement)| !placement.is_orphaned(members))
    }

    /// Returns true if the node is a member and not leaving, alive or not.
    pub(super) fn is_active(&self, node: NodeId) -> bool {
        self.cluster_map.members.get(&node).is_some_and(|it| it.state == MemberState::Active)
    }

    /// Returns true if the node is slow, even if most others are slow too.
    pub(super) fn is_slow(&self, node: NodeId) -> bool {
        self.observed.slow.contains(&node)
    }

    /// Number of replicas on the node that matter when a node is chosen for the group. 0 for the controller:
    /// its replicas are few and small.
    pub(super) fn load(&self, group: GroupId, node: NodeId) -> usize {
        match group {
            GroupId::Controller => 0,
            GroupId::Partition(_) => self.replica_counts.get(&node).copied().unwrap_or(0),
        }
    }

    /// The zone of a member; `None` if the node is not a member.
    pub(super) fn zone(&self, node: NodeId) -> Option<Zone> {
        self.zones.get(&node).copied()
    }

    /// Number of the given nodes in the zone.
    pub(super) fn count_in_zone(&self, nodes: &[NodeId], zone: Option<Zone>) -> usize {
        nodes.iter().filter(|&&node| self.zone(node) == zone).count()
    }

    pub(super) fn ring(&self) -> &'a Ring {
        self.ring.get_or_init(|| Ring::new(self.cluster_map))
    }

    /// Position of the node on the group's walk around the ring. Nodes that are not members come last.
    pub(super) fn rank(&self, group: GroupId, node: NodeId) -> Rank {
        let mut orders = self.orders.borrow_mut();
        let order =
            orders.entry(group).or_insert_with(|| self.ring().order(self.cluster_map, group));
        order.iter().position(|&it| it == node).unwrap_or(Rank::MAX)
    }

    /// The node that currently leads the group, if it is part of the placement.
    pub(super) fn reported_leader(&self, group: GroupId) -> Option<NodeId> {
        let report = self.report(group)?;
        self.cluster_map.placement(group)?.node_of(report.leader)
    }

    /// Returns true if the group's reported replicas match its placement.
    pub(super) fn is_settled(&self, group: GroupId, placement: &Placement) -> bool {
        self.report(group).is_some_and(|report| matches_placement(report, placement))
    }

    /// Returns true if the group's leader reports that the planned replica on the node does not vote yet.
    pub(super) fn lacks_replica(&self, group: GroupId, node: NodeId) -> bool {
        let planned = self.cluster_map.placement(group).and_then(|it| it.replica_on(node));
        let report = self.report(group);
        planned.is_some_and(|id| report.is_some_and(|report| !report.voters.contains(&id)))
    }

    /// Returns true if one more group may start to move. Groups without a report are not counted: such a
    /// group may be waiting for its operator, and must not block the others forever.
    pub(super) fn can_start_move(&self) -> bool {
        let moving = self.groups().filter(|&(group, placement)| {
            self.report(group).is_some_and(|report| !matches_placement(report, placement))
        });
        moving.count() < MOVING_GROUPS_MAX
    }

    /// Places the group on the nodes. Keeps its leader if possible.
    pub(super) fn set_placement(&self, group: GroupId, nodes: Vec<NodeId>) -> MapChange {
        let leader = match group {
            GroupId::Controller => None,
            GroupId::Partition(_) => {
                let current = self.cluster_map.placement(group).and_then(Placement::leader_node);
                let current = current.filter(|node| nodes.contains(node));
                let able = current.filter(|node| self.healthy.contains(node));
                able.or_else(|| self.choose_leader(group, &nodes)).or(current)
            }
        };
        MapChange::SetPlacement { group, nodes, leader }
    }

    /// Chooses the leader from the nodes: the current one, unless it already leads its share; else the node
    /// that has the data and leads the fewest partitions. A slow member only if there is no healthy one, or
    /// if it is the current leader and at least half of the members are slow.
    pub(super) fn choose_leader(&self, group: GroupId, nodes: &[NodeId]) -> Option<NodeId> {
        let placement = self.cluster_map.placement(group)?;
        let leads = |node: NodeId| self.leader_counts.get(&node).copied().unwrap_or(0);
        let share = self.cluster_map.partitions.len().div_ceil(self.healthy.len().max(1));
        let has_healthy = nodes.iter().any(|node| self.healthy.contains(node));
        let candidates = if has_healthy { &self.healthy } else { &self.eligible };
        let eligible = || nodes.iter().copied().filter(|node| candidates.contains(node));
        let report = self.report(group);
        let votes = |id| report.is_none_or(|it| it.voters.contains(&id));
        let has_data = |node| placement.replica_on(node).is_some_and(votes);
        let reported = self.reported_leader(group);
        let keeps_leader =
            |node| reported == Some(node) && (self.mostly_slow || leads(node) < share);
        eligible().find(|&node| keeps_leader(node)).or_else(|| {
            eligible().min_by_key(|&node| {
                (self.is_slow(node), !has_data(node), leads(node), self.rank(group, node))
            })
        })
    }

    pub(super) fn report(&self, group: GroupId) -> Option<&'a LeaderReport> {
        let report = self.reports.get(&group)?;
        (Some(report.generation) == self.cluster_map.generation(group)).then_some(report)
    }
}

fn remaining_free_bytes(
    map: &ClusterMap,
    reports: &LeaderReports,
    free_bytes: &BTreeMap<NodeId, u64>,
) -> BTreeMap<NodeId, u64> {
    let mut remaining = free_bytes.clone();
    for (group, _, placement) in map.groups() {
        let Some(report) = reports.get(&group) else { continue };
        for replica in placement.replicas.iter().filter(|it| !report.voters.contains(&it.id)) {
            remaining
                .entry(replica.node)
                .and_modify(|bytes| *bytes = bytes.saturating_sub(report.bytes));
        }
    }
    remaining
}

fn zones(map: &ClusterMap) -> BTreeMap<NodeId, Zone> {
    let names: BTreeSet<_> = map.members.values().map(|it| &*it.zone).collect();
    let zones: BTreeMap<_, _> = names.into_iter().zip((0..).map(Zone)).collect();
    map.members.values().map(|it| (it.node, zones[&*it.zone])).collect()
}

fn matches_placement(report: &LeaderReport, placement: &Placement) -> bool {
    report.learners.is_empty() && report.voters.iter().copied().eq(placement.ids())
}
