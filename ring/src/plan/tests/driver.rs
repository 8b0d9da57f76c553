//! A simulated cluster with sizes, weights and delays, which records how its slots move.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use crate::fixture::{STEPS_MAX, apply_change, member, node, single_node_map, upgraded};
use crate::plan::{plan_on_ring, settled_report};
use crate::{
    ClusterMap, Database, Generation, GroupId, LeaderReports, MapChange, Member, NodeId, Observed,
    PartitionCount, Slot,
};

pub(super) const SLOTS: f64 = Slot::COUNT as f64;

#[derive(Clone)]
pub(super) struct Driver {
    pub(super) map: ClusterMap,
    pub(super) reports: LeaderReports,
    pub(super) observed: Observed,
    /// Size of each slot of the sharded database.
    pub(super) slot_bytes: u64,
    pub(super) database_bytes: BTreeMap<GroupId, u64>,
    /// A group needs up to this many rounds to reach its placement, or to send its first report.
    pub(super) rounds_max: u64,
    pub(super) zones: u64,
}

/// The effects of a plan on the sharded database.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// Slots copied to each node.
    pub(super) received: BTreeMap<NodeId, u64>,
    pub(super) changes_count: usize,
    pub(super) reshapes_count: usize,
    /// Boundaries between partitions that reshapes have added, and removed.
    pub(super) splits: BTreeSet<Slot>,
    pub(super) merges: BTreeSet<Slot>,
}

impl Effects {
    pub(super) fn moved(&self) -> f64 {
        self.received.values().sum::<u64>() as f64
    }
}

impl Driver {
    /// One node with one partition, and an automatic number of them. Nodes join the zones in turn.
    pub(super) fn new(replicas: u8, zones: u64) -> Self {
        Self::with_count(replicas, zones, PartitionCount::Auto)
    }

    pub(super) fn with_count(replicas: u8, zones: u64, count: PartitionCount) -> Self {
        let partitions = if let PartitionCount::Fixed(count) = count { count } else { 1 };
        let mut map = upgraded(single_node_map(partitions));
        (map.settings.replicas, map.partitioning.count) = (replicas, count);
        map.members.values_mut().for_each(|it| it.zone = format!("z{}", 1 % zones));
        let all = BTreeSet::from([node(1)]);
        let observed = Observed { alive: all.clone(), known: all, ..Observed::default() };
        let (reports, database_bytes) = (LeaderReports::new(), BTreeMap::new());
        Self { map, reports, observed, slot_bytes: 1, database_bytes, rounds_max: 0, zones }
    }

    /// Adds nodes one by one, and follows the plan after each.
    pub(super) fn grown_to(mut self, size: u64) -> Self {
        for number in self.size() + 1..=size {
            self.join(number);
            self.settle();
        }
        self
    }

    pub(super) fn size(&self) -> u64 {
        self.map.members.len() as u64
    }

    pub(super) fn join(&mut self, number: u64) {
        self.join_with_weight(number, 100);
    }

    pub(super) fn join_with_weight(&mut self, number: u64, hundredths: u16) {
        let (zone, version) =
            (format!("z{}", number % self.zones), format!("0.1.1+v1-2.w{hundredths}"));
        self.add(Member { zone, version, ..member(number) }, None);
    }

    /// Replaces the process of a node.
    pub(super) fn restart(&mut self, old: NodeId, new: NodeId) {
        self.add(Member { node: new, ..self.map.members[&old].clone() }, Some(old));
    }

    fn add(&mut self, member: Member, replaces: Option<NodeId>) {
        self.observed.alive.insert(member.node);
        self.observed.known.insert(member.node);
        apply_change(&mut self.map, MapChange::AddMember { member, replaces });
    }

    pub(super) fn leave(&mut self, numbers: impl Iterator<Item = u64> + Clone) -> Effects {
        let nodes = numbers.map(node);
        nodes.clone().for_each(|node| apply_change(&mut self.map, MapChange::MarkLeaving { node }));
        let effects = self.settle();
        for node in nodes {
            assert_eq!(self.map.replicas_on(node).count(), 0);
            apply_change(&mut self.map, MapChange::RemoveMember { node });
        }
        effects
    }

    pub(super) fn create_database(&mut self, index: u8, bytes: u64, first: u64) -> GroupId {
        let partition = Database::with_index(index.into()).unwrap().partition().unwrap();
        let (generation, node) = (Generation::new(1), node(first));
        apply_change(&mut self.map, MapChange::CreateDatabase { partition, generation, node });
        self.database_bytes.insert(GroupId::Partition(partition), bytes);
        GroupId::Partition(partition)
    }

    /// Follows the plan to its end.
    pub(super) fn settle(&mut self) -> Effects {
        let (ring, mut effects) = (OnceCell::new(), Effects::default());
        self.reports.clear();
        self.report(None);
        for round in 0..STEPS_MAX as u64 {
            let change = plan_on_ring(&self.map, &self.reports, &self.observed, &ring);
            if let Some(change) = &change {
                self.record(change, &mut effects);
                apply_change(&mut self.map, change.clone());
            }
            let reshape = self.map.partitioning.reshapes.first();
            if let Some(reshape) = reshape.filter(|_| round % (self.rounds_max + 1) == 0) {
                let finish = MapChange::FinishReshape { attempt: reshape.attempt, seal_index: 1 };
                apply_change(&mut self.map, finish);
            } else if reshape.is_none() && change.is_none() && self.is_reported() {
                return effects;
            }
            self.report(Some(round));
        }
        panic!("planning does not terminate");
    }

    fn is_reported(&self) -> bool {
        let epoch = |group| self.reports.get(&group).map(|report| report.epoch);
        self.map.groups().all(|(group, _, placement)| epoch(group) == Some(placement.epoch))
    }

    /// Updates the reports that are due in this round, or all.
    fn report(&mut self, round: Option<u64>) {
        for (group, generation, placement) in self.map.groups() {
            let period = 1 + placement.epoch.index.wrapping_mul(7919) % (self.rounds_max + 1);
            let is_current = self.reports.get(&group).is_some_and(|it| it.epoch == placement.epoch);
            if !is_current && round.is_none_or(|round| round % period == 0) {
                self.reports
                    .insert(group, settled_report(generation, placement, self.bytes(group)));
            }
        }
    }

    fn bytes(&self, group: GroupId) -> u64 {
        let GroupId::Partition(id) = group else { return 0 };
        let by_slots = || self.slot_bytes * u64::from(self.map.partitions[&id].slots.len());
        self.database_bytes.get(&group).copied().unwrap_or_else(by_slots)
    }

    fn record(&self, change: &MapChange, effects: &mut Effects) {
        effects.changes_count += 1;
        match change {
            MapChange::SetPlacement { group: GroupId::Partition(id), nodes, .. }
                if id.database().is_sharded() =>
            {
                let partition = &self.map.partitions[id];
                for &node in
                    nodes.iter().filter(|&&it| partition.placement.replica_on(it).is_none())
                {
                    *effects.received.entry(node).or_default() += u64::from(partition.slots.len());
                }
            }
            MapChange::BeginReshape { parents, children } => {
                assert!(parents.len() <= 16 && children.len() <= 16, "{change:?}");
                let old: BTreeSet<_> =
                    parents.iter().map(|id| self.map.partitions[id].slots.first()).collect();
                let new: BTreeSet<_> = children.iter().map(|child| child.slots.first()).collect();
                assert_ne!(old, new);
                effects.reshapes_count += 1;
                effects.splits.extend(new.difference(&old));
                effects.merges.extend(old.difference(&new));
            }
            _ => {}
        }
    }

    /// Stored and led slots of the sharded database on the node.
    pub(super) fn slots(&self, node: NodeId) -> (f64, f64) {
        let partitions = self.map.partitions_of(Database::ZERO).map(|(_, it)| it);
        partitions.filter(|it| it.placement.replica_on(node).is_some()).fold(
            (0.0, 0.0),
            |(stored, led), it| {
                let slots = f64::from(it.slots.len());
                (
                    stored + slots,
                    led + if it.placement.leader_node() == Some(node) { slots } else { 0.0 },
                )
            },
        )
    }

    /// Bytes of all databases on each member, relative to their mean.
    pub(super) fn memory(&self) -> Vec<f64> {
        let bytes =
            |&node| self.map.replicas_on(node).map(|it| self.bytes(it.0) as f64).sum::<f64>();
        let mean = self.map.members.keys().map(bytes).sum::<f64>() / self.size() as f64;
        self.map.members.keys().map(|node| bytes(node) / mean).collect()
    }

    /// The slots that a member should store if all have the same weight.
    pub(super) fn fair_share(&self, member: &Member) -> f64 {
        let replicas = self.size().min(self.map.settings.replicas.into()) as f64;
        let in_zone = self.map.members.values().filter(|it| it.zone == member.zone).count() as f64;
        let mean = SLOTS * replicas / self.size() as f64;
        // With as many zones as replicas, each zone stores each slot once.
        if self.zones == self.map.settings.replicas.into() { SLOTS / in_zone } else { mean }
    }

    /// Checks the bounds in a cluster of equal nodes.
    pub(super) fn assert_balanced(&self) {
        let size = self.size();
        for member in self.map.members.values() {
            let (stored, led) = self.slots(member.node);
            for ratio in [stored / self.fair_share(member), led * size as f64 / SLOTS] {
                assert!(
                    (0.9..=1.1).contains(&ratio),
                    "{} of {size}: {stored} stored, {led} led",
                    member.name
                );
            }
        }
        for partition in self.map.partitions.values() {
            let nodes = partition.placement.nodes();
            let zones: BTreeSet<_> = nodes.map(|it| &self.map.members[&it].zone).collect();
            let replicas = size.min(self.map.settings.replicas.into());
            assert_eq!(partition.placement.replicas.len() as u64, replicas);
            assert_eq!(zones.len() as u64, replicas.min(self.zones));
        }
    }

    /// The sizes of the partitions, ascending.
    pub(super) fn sizes(&self) -> Vec<u16> {
        let mut sizes: Vec<_> = self.map.partitions.values().map(|it| it.slots.len()).collect();
        sizes.sort_unstable();
        sizes
    }
}
