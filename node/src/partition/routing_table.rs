//! Routing table (slot to leader): the local replica and the known leader of each partition.
//!
//! Every command looks up its slot here, without a lock. The table is built as a whole from the cluster map,
//! the local replicas and the gossip view, each time one of them changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use scatterhoard_cluster::View;
use scatterhoard_replication::RaftReplica;
use scatterhoard_ring::{
    ClusterMap, Database, DatabaseSlot, Generation, GroupId, NodeId, PartitionId, Slot, SlotRange,
};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::origin::Origin;
use crate::partition::Partition;
use crate::partition::context::PartitionContext;
use crate::partition::replicas::{LocalReplica, newest_replica};
use crate::peer::forward::LeaderTerm;

/// One version of the table. A session uses the same version for a whole pipeline.
#[derive(Default)]
pub(crate) struct RoutingTable {
    cluster_map: Option<Arc<ClusterMap>>,
    controller_leader: Option<KnownLeader>,
    /// Sorted by id.
    partitions: Vec<PartitionRoute>,
    /// For each slot of the sharded database, the index of its partition. Empty until the node has a cluster map.
    partition_by_slot: Arc<[u16]>,
}

/// A partition, as this node sees it.
pub(crate) struct PartitionRoute {
    pub(crate) id: PartitionId,
    pub(crate) slots: SlotRange,
    is_open: bool,
    /// The replica on this node that serves requests: of the generation in the cluster map, the leader, or
    /// else the latest one. Replicas of an abandoned generation are kept only for their data.
    local: Option<Arc<Partition>>,
    leader: Option<KnownLeader>,
}

/// The leader of a Raft group.
struct KnownLeader {
    node: NodeId,
    term: LeaderTerm,
    /// The leading replica, if this node has it.
    local: Option<Arc<RaftReplica>>,
}

/// The leader of a Raft group according to one source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LeaderCandidate {
    generation: Generation,
    term: u64,
    /// `None`: no leader is known, there is an election.
    node: Option<NodeId>,
}

impl LeaderCandidate {
    fn age(&self) -> (Generation, u64) {
        (self.generation, self.term)
    }
}

/// Holds the current version of the table.
pub(crate) struct Routing {
    current: ArcSwap<RoutingTable>,
    /// Held while a new version is built, so that the latest state remains.
    building: Mutex<()>,
    /// Counts the versions; wakes tasks that wait for a change.
    version: watch::Sender<u64>,
    /// Time when this node last lost a leadership.
    leadership_lost_at: Mutex<Option<Instant>>,
    /// Increases before a table is published whose map may follow a recovery.
    pub(crate) recoveries_count: AtomicU64,
}

impl KnownLeader {
    /// The leader, unless it is this node and has just lost its leadership.
    fn node(&self) -> Option<NodeId> {
        self.local.as_ref().is_none_or(|local| local.is_leader()).then_some(self.node)
    }
}

impl PartitionRoute {
    /// The replica on this node.
    pub(crate) fn local(&self) -> Option<&Arc<Partition>> {
        self.local.as_ref()
    }

    /// The replica on this node, if it leads.
    pub(crate) fn led(&self) -> Option<&Arc<Partition>> {
        self.local().filter(|partition| partition.leads())
    }

    /// The known leader.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.leader.as_ref()?.node()
    }
}

impl RoutingTable {
    fn build(
        previous: &Self,
        map: Arc<ClusterMap>,
        replicas: &[LocalReplica],
        view: &View,
        me: NodeId,
    ) -> Self {
        let mut hints = BTreeMap::<GroupId, LeaderCandidate>::new();
        for (&node, live) in &view.alive {
            for lead in &live.meta.leaderships {
                let (generation, term) = (lead.generation, lead.term);
                let hint = LeaderCandidate { generation, term, node: Some(node) };
                let newest = hints.entry(lead.group).or_insert(hint);
                if newest.age() <= hint.age() {
                    *newest = hint;
                }
            }
        }
        let mut by_group = BTreeMap::<GroupId, Vec<&LocalReplica>>::new();
        for local in replicas {
            by_group.entry(local.group.spec().group).or_default().push(local);
        }
        let replicas_of = |group| by_group.get(&group).map_or(&[][..], Vec::as_slice);
        let leader = |group| {
            let hint = hints.get(&group).copied();
            known_leader(&map, group, newest_replica(replicas_of(group)), hint, view, me)
        };
        let route = |&id: &PartitionId| PartitionRoute {
            id,
            slots: map.partitions[&id].slots,
            is_open: map.partitions[&id].is_open,
            local: serving_replica(
                map.generation(GroupId::Partition(id)),
                replicas_of(GroupId::Partition(id)),
            ),
            leader: leader(GroupId::Partition(id)),
        };
        let partitions: Vec<_> = map.partitions.keys().map(route).collect();
        let slots_of = |route: &PartitionRoute| (route.id, route.slots);
        let has_same_slots =
            previous.partitions.iter().map(slots_of).eq(partitions.iter().map(slots_of));
        let partition_by_slot = match has_same_slots {
            true => Arc::clone(&previous.partition_by_slot),
            false => index_by_slot(&map),
        };
        let controller_leader = leader(GroupId::Controller);
        Self { cluster_map: Some(map), controller_leader, partitions, partition_by_slot }
    }

    /// The cluster map from which this version was built.
    pub(crate) fn cluster_map(&self) -> Option<&Arc<ClusterMap>> {
        self.cluster_map.as_ref()
    }

    /// The database that a client of this port uses after it has selected one.
    pub(crate) fn database(&self, origin: Origin, selected: Database) -> Database {
        self.cluster_map.as_ref().map_or(selected, |map| origin.database(map, selected))
    }

    /// The partition of a slot. `None` until the node has a cluster map in which the database is open.
    pub(crate) fn partition_of(
        &self,
        DatabaseSlot { database, slot }: DatabaseSlot,
    ) -> Option<&PartitionRoute> {
        if let Some(id) = database.partition() {
            return self.route(id).filter(|route| route.is_open);
        }
        let index = self.partition_by_slot.get(usize::from(slot.number()))?;
        self.partitions.get(usize::from(*index))
    }

    /// The local replica of the partition of a slot, if it leads.
    pub(crate) fn led_partition_of(&self, slot: DatabaseSlot) -> Option<&Arc<Partition>> {
        self.partition_of(slot)?.led()
    }

    /// The local replica of a partition.
    pub(crate) fn local(&self, id: PartitionId) -> Option<&Arc<Partition>> {
        self.route(id)?.local()
    }

    /// The local replica of a partition, if it leads.
    pub(crate) fn led(&self, id: PartitionId) -> Option<&Arc<Partition>> {
        self.route(id)?.led()
    }

    /// All local replicas, by partition id.
    pub(crate) fn all_local(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().filter_map(PartitionRoute::local)
    }

    /// The partitions that this node leads, sorted by slot.
    pub(crate) fn all_led(&self) -> Vec<Arc<Partition>> {
        let mut led: Vec<_> = self.partitions.iter().filter_map(PartitionRoute::led).collect();
        led.sort_by_key(|partition| partition.slots);
        led.into_iter().cloned().collect()
    }

    /// The partitions of the sharded database that this node leads, sorted by slot: those that cluster clients see.
    pub(crate) fn led_shards(&self) -> Vec<Arc<Partition>> {
        let mut led = self.all_led();
        led.retain(|partition| partition.id.database().is_sharded());
        led
    }

    /// The known leader of a Raft group. Returns this node only if it leads.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        match group {
            GroupId::Controller => self.controller_leader.as_ref()?.node(),
            GroupId::Partition(id) => self.route(id)?.leader(),
        }
    }

    /// The known leader of a partition, and its term.
    pub(crate) fn leadership_of(&self, id: PartitionId) -> Option<(NodeId, LeaderTerm)> {
        let leader = self.route(id)?.leader.as_ref()?;
        Some((leader.node()?, leader.term))
    }

    /// The known node that serves a partition: its leader, unless that has lost its quorum.
    pub(crate) fn server_of(&self, id: PartitionId) -> Option<NodeId> {
        let route = self.route(id)?;
        let is_lost =
            route.led().is_some_and(|partition| partition.has_lost_quorum(Instant::now()));
        route.leader().filter(|_| !is_lost)
    }

    fn route(&self, id: PartitionId) -> Option<&PartitionRoute> {
        let index = self.partitions.binary_search_by_key(&id, |route| route.id).ok()?;
        Some(&self.partitions[index])
    }
}

impl Default for Routing {
    fn default() -> Self {
        Self {
            current: ArcSwap::default(),
            building: Mutex::default(),
            version: watch::Sender::new(0),
            leadership_lost_at: Mutex::default(),
            recoveries_count: AtomicU64::new(0),
        }
    }
}

impl Routing {
    /// The current version.
    pub(crate) fn load(&self) -> Arc<RoutingTable> {
        self.current.load_full()
    }

    /// Replaces `table` by the current version, if that is another one. Unlike [`Self::load`], it usually writes no
    /// memory that threads share.
    pub(crate) fn refresh(&self, table: &mut Arc<RoutingTable>) {
        let current = self.current.load();
        if !Arc::ptr_eq(&current, table) {
            *table = Arc::clone(&current);
        }
    }

    /// Reads the cluster map of the current table, without a lock or a clone.
    pub(crate) fn read_map<T>(&self, read: impl FnOnce(&ClusterMap) -> T) -> Option<T> {
        self.current.load().cluster_map.as_deref().map(read)
    }

    /// Notifies of each new version.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }

    /// Records that this node has lost a leadership.
    pub(crate) fn record_lost_leadership(&self) {
        *self.leadership_lost_at.lock() = Some(Instant::now());
    }

    /// Time of the last lost leadership.
    pub(crate) fn leadership_lost_at(&self) -> Option<Instant> {
        *self.leadership_lost_at.lock()
    }
}

/// Builds a new version from the current state.
pub(crate) fn rebuild(core: &PartitionContext) {
    let routing = &core.routing;
    let building = routing.building.lock();
    let Some(map) = core.shared.cluster_map.newest() else { return };
    let (replicas, view) = (core.replicas.all(), Arc::clone(&core.views.borrow()));
    for partition in replicas.iter().filter_map(|it| it.partition.as_ref()) {
        partition.replicas_min.store(map.settings.replicas_min, Ordering::Relaxed);
    }
    let previous = routing.load();
    let table =
        RoutingTable::build(&previous, Arc::clone(&map), &replicas, &view, core.shared.node);
    if !Arc::ptr_eq(&previous.partition_by_slot, &table.partition_by_slot) {
        (core.slots_listener)(&map);
    }
    if previous
        .cluster_map()
        .is_some_and(|it| it.epoch < map.epoch && map.may_follow_recovery_since(it))
    {
        routing.recoveries_count.fetch_add(1, Ordering::SeqCst);
    }
    routing.current.store(Arc::new(table));
    drop(building);
    routing.version.send_modify(|version| *version += 1);
}

/// Rebuilds the table when the cluster map or the gossip view changes, until shutdown.
pub(crate) async fn serve(core: Arc<PartitionContext>) {
    let (mut maps, mut views) = (core.shared.cluster_map.subscribe(), core.views.subscribe());
    loop {
        // First, because the node may have got its cluster map before this task began.
        rebuild(&core);
        tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            changed = maps.changed() => if changed.is_err() { return },
            changed = views.changed() => if changed.is_err() { return },
        }
    }
}

fn index_by_slot(map: &ClusterMap) -> Arc<[u16]> {
    let mut indexes = vec![0; usize::from(Slot::COUNT)];
    let partitions = (0..).zip(&map.partitions);
    for (index, (_, partition)) in partitions.filter(|(_, (id, _))| id.database().is_sharded()) {
        for slot in partition.slots.iter() {
            indexes[usize::from(slot.number())] = index;
        }
    }
    indexes.into()
}

/// The replica that serves requests, among the local replicas of one partition.
fn serving_replica(
    generation: Option<Generation>,
    replicas: &[&LocalReplica],
) -> Option<Arc<Partition>> {
    let current = replicas.iter().filter(|it| Some(it.group.spec().generation) == generation);
    let best = current.max_by_key(|it| (it.group.is_leader(), it.group.spec().replica));
    best?.partition.clone()
}

/// The leader of a Raft group. `replica` is the local replica, `hint` the newest information in gossip.
fn known_leader(
    map: &ClusterMap,
    group: GroupId,
    replica: Option<&Arc<RaftReplica>>,
    hint: Option<LeaderCandidate>,
    view: &View,
    me: NodeId,
) -> Option<KnownLeader> {
    let own = replica.map(|replica| {
        let leadership = *replica.leadership().borrow();
        LeaderCandidate {
            generation: replica.spec().generation,
            term: leadership.term,
            node: leadership.leader.map(|leader| leader.node),
        }
    });
    // The leader of an abandoned generation does not count, even if it claims to lead.
    let is_current = |it: &LeaderCandidate| Some(it.generation) >= map.generation(group);
    let newest = newest_leader(own.filter(is_current), hint.filter(is_current))?;
    let (node, term) =
        (newest.node?, LeaderTerm { generation: newest.generation, term: newest.term });
    if !map.members.contains_key(&node) {
        return None;
    }
    if node == me {
        let local = replica.filter(|replica| replica.is_leader()).map(Arc::clone);
        return local.map(|local| KnownLeader { node, term, local: Some(local) });
    }
    // A follower still names a failed leader until there is a new one; gossip detects the failure.
    view.alive.contains_key(&node).then_some(KnownLeader { node, term, local: None })
}

/// The leader of a partition, according to this node's replica, if it has one, and to gossip.
///
/// Gossip may be older than the state of the replica. It counts only if its term is newer, or if the replica
/// does not know the leader of the same term. Otherwise two nodes could redirect a client to each other
/// forever.
fn newest_leader(
    own: Option<LeaderCandidate>,
    hint: Option<LeaderCandidate>,
) -> Option<LeaderCandidate> {
    match (own, hint) {
        (Some(own), Some(hint)) if hint.age() > own.age() => Some(hint),
        (Some(own), Some(hint)) if own.node.is_none() && hint.age() == own.age() => Some(hint),
        _ => own.or(hint),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(generation: u32, term: u64, node: u64) -> LeaderCandidate {
        let node = (node != 0).then(|| NodeId::new(node));
        LeaderCandidate { generation: Generation::new(generation), term, node }
    }

    #[track_caller]
    fn check(own: Option<LeaderCandidate>, hints: &[LeaderCandidate], leader: u64) {
        let expected = (leader != 0).then(|| NodeId::new(leader));
        let newest = hints.iter().copied().max_by_key(LeaderCandidate::age);
        assert_eq!(newest_leader(own, newest).and_then(|it| it.node), expected);
    }

    #[test]
    fn the_newest_term_wins_and_the_local_replica_on_a_tie() {
        check(None, &[], 0);
        check(None, &[hint(1, 4, 2), hint(1, 5, 3)], 3);
        check(Some(hint(1, 5, 1)), &[hint(1, 4, 2)], 1);
        check(Some(hint(1, 5, 1)), &[hint(1, 5, 2)], 1);
        check(Some(hint(1, 5, 1)), &[hint(1, 6, 2)], 2);
        check(Some(hint(1, 9, 1)), &[hint(2, 1, 2)], 2);
    }

    #[test]
    fn an_older_hint_that_names_this_node_is_ignored() {
        // This node voted in term 6 and does not know its leader; gossip still names this node as the leader
        // of term 5.
        check(Some(hint(1, 6, 0)), &[hint(1, 5, 1)], 0);
        check(Some(hint(1, 6, 0)), &[hint(1, 6, 3)], 3);
    }
}
