//! Replica manager: opens the replicas that the cluster map assigns to this node, and closes those that are
//! proven to be obsolete.
//!
//! A replica is opened only for a replica id in the cluster map. It is closed only with proof: a committed
//! membership without it that implements the placement in the map, or a newer generation with enough voters, or a
//! finished reshape. It is never closed because of a cluster map alone or a timeout.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_replication::copy::FileStart;
use scatterhoard_replication::failpoints::{self, Failpoint, TraceEvent};
use scatterhoard_replication::{
    ControllerStateMachine, RaftReplica, RaftTimers, ReplicaSpec, ReplicaStart,
};
use scatterhoard_ring::{
    ClusterMap, Generation, GroupId, Origin, PartitionId, ReplicaId, SlotRange,
};
use scatterhoard_store::{LogSwitch, Store, UnixMillis};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info};

use crate::clock::{PartitionClock, WallClock as _};
use crate::partition::Partition;
use crate::partition::context::PartitionContext;
use crate::partition::copies;
use crate::partition::listener::NewReplica;
use crate::partition::persistence::CEILING_AHEAD;
use crate::partition::proposer;
use crate::partition::reshape;
use crate::partition::routing_table;
use crate::partition::start_time;
use crate::partition::state_machine::PartitionStateMachine;
use crate::partition::work_timer::WorkTimer;

/// Interval between checks of the replicas that are no longer in the cluster map.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Items of a recovered store that are examined in one turn of the event loop: about a millisecond.
const SWITCH_ITEMS_COUNT: usize = 4096;

/// The replicas open on this node, including that of the controller.
#[derive(Default)]
pub(crate) struct Replicas {
    open: Mutex<BTreeMap<ReplicaId, LocalReplica>>,
    /// All replicas that were ever open here. A task may still have an older map with one of them, and a replica that is
    /// opened again would vote without its log.
    opened: Mutex<BTreeSet<ReplicaId>>,
    /// Counts leadership changes and stopped replicas; wakes the tasks that wait for one.
    changes: watch::Sender<u64>,
}

#[derive(Clone)]
pub(crate) struct LocalReplica {
    pub(crate) group: Arc<RaftReplica>,
    /// `None` for the controller.
    pub(crate) partition: Option<Arc<Partition>>,
}

impl LocalReplica {
    /// Returns true if it has failed or retires: it keeps its data, and never votes again.
    pub(crate) fn is_stopped(&self) -> bool {
        self.group.failure().is_some() || self.group.is_retiring()
    }
}

/// The data with which a replica of a partition is opened.
pub(crate) enum InitialData<'a> {
    Empty,
    /// That of an earlier generation, if there is any, for the first replica.
    Recovered(Store, FileStart),
    /// That of the parents, for a first voter of a reshaped partition.
    Child(Store, &'a Origin, FileStart),
}

impl Replicas {
    /// All open replicas.
    pub(crate) fn all(&self) -> Vec<LocalReplica> {
        self.open.lock().values().cloned().collect()
    }

    /// The local replica of a Raft group: see [`newest_replica`].
    pub(crate) fn of_group(&self, group: GroupId) -> Option<Arc<RaftReplica>> {
        let open = self.open.lock();
        let replicas: Vec<_> = open.values().filter(|it| it.group.spec().group == group).collect();
        newest_replica(&replicas).map(Arc::clone)
    }

    /// The local replica of the controller, if there is one.
    pub(crate) fn controller(&self) -> Option<Arc<RaftReplica>> {
        self.of_group(GroupId::Controller)
    }

    /// The local replica of an earlier generation of this partition with the most advanced log.
    fn previous_replica(
        &self,
        partition: PartitionId,
        generation: Generation,
    ) -> Option<LocalReplica> {
        let group = GroupId::Partition(partition);
        let open = self.open.lock();
        let earlier = open.values().filter(|local| {
            local.group.spec().group == group && local.group.spec().generation < generation
        });
        let infos = earlier.map(|local| (local.group.replica_info(), local));
        let with_data = infos.filter(|(info, _)| info.position.is_some());
        let best =
            with_data.max_by_key(|(info, _)| (info.generation, !info.is_partial, info.position));
        best.map(|(_, local)| local.clone())
    }

    pub(crate) fn get(&self, replica: ReplicaId) -> Option<LocalReplica> {
        self.open.lock().get(&replica).cloned()
    }

    /// The replicas whose Raft core has failed.
    pub(crate) fn failed(&self) -> Vec<LocalReplica> {
        self.all().into_iter().filter(|local| local.group.failure().is_some()).collect()
    }

    /// The replicas that have failed or retire.
    pub(crate) fn stopped(&self) -> Vec<LocalReplica> {
        self.all().into_iter().filter(LocalReplica::is_stopped).collect()
    }

    /// Notifies of each leadership change, and of each replica that has stopped.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn record_change(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn was_opened(&self, replica: ReplicaId) -> bool {
        self.opened.lock().contains(&replica)
    }
}

/// The replica of the latest generation among those of one Raft group; if there are several, the leader, or
/// else the latest one.
pub(super) fn newest_replica<'a>(replicas: &[&'a LocalReplica]) -> Option<&'a Arc<RaftReplica>> {
    let newest = replicas.iter().max_by_key(|local| {
        let spec = local.group.spec();
        (spec.generation, local.group.is_leader(), spec.replica)
    });
    newest.map(|local| &local.group)
}

/// Opens and closes replicas until shutdown.
pub(crate) async fn serve(core: Arc<PartitionContext>) {
    let mut maps = core.shared.cluster_map.subscribe();
    loop {
        let is_synced = core.shared.wall.is_synced();
        let map = maps.borrow_and_update().clone();
        if let Some(map) = map {
            reshape::replace_parents(&core, &map).await;
            open_missing(&core, &map).await;
            close_obsolete(&core, &map).await;
        }
        tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            () = core.groups_closed.cancelled() => return,
            () = core.shared.wall.synced(), if !is_synced => {}
            changed = maps.changed() => if changed.is_err() { return },
            () = core.shared.tick(CHECK_INTERVAL) => {}
        }
    }
}

/// Opens the assigned replicas that are not open yet. Partitions are opened only after the clock is
/// synchronized: otherwise a new leader would use its unsynchronized clock for the timestamps in the log. New
/// replicas wait for their leader.
pub(crate) async fn open_missing(core: &Arc<PartitionContext>, map: &Arc<ClusterMap>) {
    let assigned: Vec<_> = map.replicas_on(core.shared.node).collect();
    // The children of these get their slots first.
    let parents = reshape::replaced_replicas(core, map).into_iter().filter_map(|it| it.partition);
    let parent_slots: Vec<_> = parents.map(|parent| parent.slots).collect();
    let is_in_parent = |id: PartitionId| {
        id.database().is_sharded()
            && parent_slots.iter().any(|it| it.overlaps(map.partitions[&id].slots))
    };
    for (group, generation, replica) in assigned {
        if core.replicas.was_opened(replica) || core.groups_closed.is_cancelled() {
            continue;
        }
        match group {
            GroupId::Controller => {
                let controller = ControllerStateMachine::empty(core.shared.cluster_map.clone());
                open_controller(core, map, generation, replica, controller).await;
            }
            GroupId::Partition(id) if !core.shared.wall.is_synced() || is_in_parent(id) => {}
            GroupId::Partition(partition) => {
                let initial =
                    map.partitions.get(&partition).filter(|it| it.initial_replica == replica);
                if let Some(epoch) = initial.filter(|it| !it.is_open).map(|it| it.placement.epoch) {
                    // The first replica of a new database.
                    let mut store = empty_store(map, map.partitions[&partition].slots);
                    start_time::correct(&mut store, map, 0, core.shared.wall.now()).await;
                    let data = InitialData::Recovered(store, FileStart::Snapshot);
                    if let Some(new) =
                        open_partition(core, map, partition, generation, replica, data).await
                    {
                        core.shared.tasks.spawn(async move { new.group.bootstrap(epoch).await });
                    }
                    continue;
                }
                if initial.is_some() && generation > Generation::new(1) {
                    recover_partition(core, map, partition, generation, replica).await;
                    continue;
                }
                open_partition(core, map, partition, generation, replica, InitialData::Empty).await;
            }
        }
    }
}

/// Opens a replica of the controller with the given state machine.
pub(crate) async fn open_controller(
    core: &Arc<PartitionContext>,
    map: &ClusterMap,
    generation: Generation,
    replica: ReplicaId,
    state_machine: Arc<ControllerStateMachine>,
) -> Arc<RaftReplica> {
    let spec = spec_of(core, map, GroupId::Controller, generation, replica);
    let group = core.groups.open(spec, state_machine, &core.shared.cluster_map).await;
    info!(%replica, "controller replica opened");
    add_replica(core, LocalReplica { group: Arc::clone(&group), partition: None });
    group
}

/// Recovers a partition: creates its next generation from the data of an earlier one on this node, if there
/// is any.
async fn recover_partition(
    core: &Arc<PartitionContext>,
    map: &Arc<ClusterMap>,
    id: PartitionId,
    generation: Generation,
    replica: ReplicaId,
) {
    let parts = copies::best_files(core, map, GroupId::Partition(id), generation);
    if parts.is_empty() {
        let previous = core.replicas.previous_replica(id, generation);
        let source = previous.as_ref().map_or(Generation::new(0), |it| it.group.spec().generation);
        let recovered = match previous {
            Some(previous) => take_store(core, &previous).await,
            None => None,
        };
        let keys = recovered.as_ref().map_or(0, Store::keys_count);
        if map.persistence.is_on() {
            info!(partition = %id, %generation, %replica, keys, "partition recovered from the local replica");
        } else {
            error!(partition = %id, %generation, %replica, keys, "partition recovered from the local copy after quorum loss");
        }
        let store = recovered.unwrap_or_else(|| empty_store(map, map.partitions[&id].slots));
        let data = (store, FileStart::Snapshot, source);
        return start_generation(core, map, (id, replica), data, Instant::now()).await;
    }
    core.replicas.opened.lock().insert(replica);
    let (core, map, decided_at) = (Arc::clone(core), Arc::clone(map), Instant::now());
    core.shared.tasks.clone().spawn(async move {
        for damage in parts.iter().filter_map(|(file, _)| file.damage.as_ref()) {
            error!(partition = %id, %damage, "loading the part of a file before its damage");
        }
        let sources = parts.iter().map(|(file, _)| file.info().replica.generation);
        let source = sources.min().expect("there are parts");
        let (store, base) = tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            () = core.groups_closed.cancelled() => return,
            loaded = copies::load(&core, (id, map.partitions[&id].slots), parts) => loaded,
        };
        info!(partition = %id, %generation, %replica, keys = store.keys_count(), "partition loaded from its files");
        let data = (store, base.map_or(FileStart::Snapshot, FileStart::Recovered), source);
        start_generation(&core, &map, (id, replica), data, decided_at).await;
    });
}

/// Opens the initial replica of a recovered partition, and bootstraps it when the previous generation is over.
/// `source` is the generation of the data.
async fn start_generation(
    core: &Arc<PartitionContext>,
    map: &ClusterMap,
    (id, replica): (PartitionId, ReplicaId),
    (mut store, mut file, source): (Store, FileStart, Generation),
    decided_at: Instant,
) {
    let (generation, epoch) = (map.partitions[&id].generation, map.partitions[&id].placement.epoch);
    let is_from_files = matches!(file, FileStart::Recovered(_));
    let lost_count = generation.number().saturating_sub(source.number() + 1);
    if start_time::correct(&mut store, map, lost_count, core.shared.wall.now()).await {
        file = FileStart::Snapshot;
    }
    let data = InitialData::Recovered(store, file);
    let Some(partition) = open_partition(core, map, id, generation, replica, data).await else {
        return;
    };
    if !map.persistence.is_on() {
        core.shared.stats.count_recovered_group();
    }
    // A leader of the previous generation may still have a lease. It was granted before the quorum was lost
    // and lasts no longer than this. The leader of a single node has ended before this process began.
    let lease = Duration::from_millis(map.settings.election_ms_max.into());
    let is_alone = map.persistence.is_on() && map.members.len() + map.removed_members.len() == 1;
    if is_alone && is_from_files {
        partition.group.record_saved_origin();
    }
    let lease_end = if is_alone { core.shared.started } else { decided_at } + lease;
    // Leaders begin at this time in any case. Waiting for it keeps deadlines exact, unless the clock was set back.
    let ahead_ms = map.persistence.time_ms_min.saturating_sub(core.shared.wall.now().millis());
    let ceiling = Instant::now() + Duration::from_millis(ahead_ms).min(CEILING_AHEAD);
    let shutdown = core.shared.shutdown.clone();
    core.shared.tasks.spawn(async move {
        if shutdown
            .run_until_cancelled(tokio::time::sleep_until(lease_end.max(ceiling)))
            .await
            .is_some()
        {
            failpoints::failpoint(Failpoint::BeforeBootstrap).await;
            partition.group.bootstrap(epoch).await;
        }
    });
}

fn empty_store(map: &ClusterMap, slots: SlotRange) -> Store {
    Store::new(slots, map.settings.hash_seed, map.settings.value_bytes_max as usize)
}

/// Closes a replica whose Raft group is lost. Returns its store after all of its log was applied.
async fn take_store(core: &PartitionContext, local: &LocalReplica) -> Option<Store> {
    let partition = local.partition.as_ref()?;
    let (slots, map) = (partition.slots, core.shared.cluster_map.newest()?);
    close_and_apply_log(core, &local.group).await;
    // Moved out, not shared: users of the old replica must not access it any more.
    let store = std::mem::replace(&mut *partition.store.lock(), empty_store(&map, slots));
    let mut switch = LogSwitch::new(store);
    while !switch.run_slice(SWITCH_ITEMS_COUNT) {
        tokio::task::yield_now().await;
    }
    Some(switch.finish())
}

/// Closes a replica whose Raft group is lost, after all of its log was applied.
pub(crate) async fn close_and_apply_log(core: &PartitionContext, group: &RaftReplica) {
    let spec = group.spec();
    core.replicas.open.lock().remove(&spec.replica);
    routing_table::rebuild(core);
    if let Err(corrupt) = core.groups.close_and_apply_log(group).await {
        error!(group = %spec.group, %corrupt, "log of a lost Raft group applied only in part");
    }
}

/// Opens a replica of a partition.
pub(crate) async fn open_partition(
    core: &Arc<PartitionContext>,
    map: &ClusterMap,
    id: PartitionId,
    generation: Generation,
    replica: ReplicaId,
    data: InitialData<'_>,
) -> Option<Arc<Partition>> {
    let slots = map.partitions.get(&id)?.slots;
    let seed = map.settings.hash_seed;
    let (store, origin, file) = match data {
        InitialData::Empty => (empty_store(map, slots), None, FileStart::Snapshot),
        InitialData::Recovered(store, file) => (store, None, file),
        InitialData::Child(store, origin, file) => (store, Some(origin), file),
    };
    let store = Arc::new(Mutex::new(store));
    let clock = Arc::new(PartitionClock::new(Instant::now(), UnixMillis::new(0)));
    let memory = Arc::new(core.memory.add_replica());
    store.lock().follow_compressor(&core.compressor);
    memory.follow_protection(&mut store.lock(), core.is_protected(id.database()));
    let new = NewReplica { replica, partition: id, generation, hash_seed: seed };
    let listener = (core.new_listener)(&new);
    let state_machine = Arc::new(PartitionStateMachine {
        store: Arc::clone(&store),
        clock,
        skew_ms_max: map.settings.clock_skew_ms_max.into(),
        wall: Arc::clone(&core.shared.wall),
        stats: Arc::clone(&core.shared.stats),
        sweeper: Arc::clone(&core.sweeper),
        partition: id,
        cluster_map: core.shared.cluster_map.clone(),
        pubsub: Arc::clone(&core.pubsub),
        listener,
        memory,
        installed_index: 0.into(),
        applied_ms_min: u64::MAX.into(),
        long_writes: Arc::default(),
        work_timer: WorkTimer::default(),
        wait_queue: Mutex::default(),
    });
    let spec = spec_of(core, map, GroupId::Partition(id), generation, replica);
    let state: Arc<dyn Any + Send + Sync> = Arc::<Mutex<Store>>::clone(&store);
    failpoints::emit(|| TraceEvent::HoldsState {
        group: spec.incarnation(),
        replica,
        state: &state,
    });
    let (maps, start) = (&core.shared.cluster_map, ReplicaStart { slots, origin, file });
    let group = core.groups.open_with(spec, state_machine.clone(), maps, start).await;
    let replicas_min = map.settings.replicas_min;
    let (partition, queue) =
        Partition::new(&core.shared, slots, Arc::clone(&group), state_machine, replicas_min);
    let proposing = proposer::serve(Arc::clone(core), Arc::clone(&partition), queue);
    group.runtime().spawn(core.shared.tasks.track(proposing));
    info!(partition = %id, %replica, "replica opened");
    add_replica(core, LocalReplica { group, partition: Some(Arc::clone(&partition)) });
    if origin.is_some() || map.persistence.is_on() {
        // It may have got expired keys, or garbage.
        core.sweeper.wake();
    }
    Some(partition)
}

pub(crate) fn spec_of(
    core: &PartitionContext,
    map: &ClusterMap,
    group: GroupId,
    generation: Generation,
    replica: ReplicaId,
) -> ReplicaSpec {
    ReplicaSpec {
        cluster: map.cluster,
        group,
        generation,
        replica,
        node: core.shared.node,
        timers: RaftTimers::from_cluster_map(map),
        log_bytes_max: core.shared.config.log_bytes_max,
    }
}

fn add_replica(core: &Arc<PartitionContext>, local: LocalReplica) {
    let group = Arc::clone(&local.group);
    core.replicas.opened.lock().insert(group.spec().replica);
    core.replicas.open.lock().insert(group.spec().replica, local);
    routing_table::rebuild(core);
    let core = Arc::clone(core);
    core.shared.tasks.clone().spawn(async move {
        let mut leadership = group.leadership();
        let mut was_leader = false;
        loop {
            tokio::select! {
                biased;
                () = group.wait_stopped() => break,
                changed = leadership.changed() => if changed.is_err() { break },
            }
            if group.is_leader() != was_leader {
                was_leader = !was_leader;
                core.shared.stats.count_leadership_change(was_leader);
                if !was_leader {
                    core.routing.record_lost_leadership();
                }
            }
            routing_table::rebuild(&core);
            core.replicas.record_change();
        }
        routing_table::rebuild(&core);
        core.replicas.record_change();
    });
}

/// Checks the replicas that are not in the cluster map, and closes those that are proven to be obsolete. Ends
/// early if a reshape is finished meanwhile: clients wait for its children.
async fn close_obsolete(core: &Arc<PartitionContext>, map: &Arc<ClusterMap>) {
    let assigned: BTreeSet<_> =
        map.replicas_on(core.shared.node).map(|(_, _, replica)| replica).collect();
    for local in core.replicas.all() {
        let spec = *local.group.spec();
        if assigned.contains(&spec.replica) {
            continue;
        }
        let mut maps = core.shared.cluster_map.subscribe();
        let has_new_children = |newer: &Option<Arc<ClusterMap>>| {
            newer.as_ref().is_some_and(|it| map.partitions.keys().any(|&id| it.is_replaced(id)))
        };
        let is_obsolete = tokio::select! {
            biased;
            _ = maps.wait_for(has_new_children) => return,
            is_obsolete = is_obsolete(core, map, &spec) => is_obsolete,
        };
        if is_obsolete {
            close(core, &local).await;
        }
    }
}

async fn is_obsolete(core: &PartitionContext, map: &ClusterMap, spec: &ReplicaSpec) -> bool {
    let newer_generation = map.generation(spec.group).filter(|&now| now > spec.generation);
    if let Some(generation) = newer_generation {
        return match spec.group {
            // A cluster map of a newer generation exists only if that generation was created.
            GroupId::Controller => true,
            GroupId::Partition(_) => {
                has_enough_voters(core, map, &ReplicaSpec { generation, ..*spec }).await
            }
        };
    }
    let Some(placement) = map.placement(spec.group) else { return false };
    for replica in &placement.replicas {
        if let Some(membership) = core.groups.fetch_membership(replica.node, spec, replica.id).await
            && membership.proves_removed(spec.replica, placement.epoch)
        {
            return true;
        }
    }
    false
}

/// Returns true if the Raft group's generation has the intended number of voters. Until then, the data of the
/// previous generation may be needed again.
async fn has_enough_voters(core: &PartitionContext, map: &ClusterMap, spec: &ReplicaSpec) -> bool {
    let required = intended_voters_count(map);
    let Some(placement) = map.placement(spec.group) else { return false };
    for replica in &placement.replicas {
        let voters_count = match core.replicas.get(replica.id) {
            Some(local) => Some(local.group.members().voters.len()),
            None => {
                let membership = core.groups.fetch_membership(replica.node, spec, replica.id).await;
                membership.map(|membership| membership.voters_count)
            }
        };
        if voters_count.is_some_and(|count| count >= required) {
            return true;
        }
    }
    false
}

pub(super) fn intended_voters_count(map: &ClusterMap) -> usize {
    usize::from(map.settings.replicas).min(map.active_count()).max(1)
}

/// Closes a replica that is proven to be obsolete, and frees its data.
pub(super) async fn close(core: &PartitionContext, local: &LocalReplica) {
    let spec = local.group.spec();
    failpoints::failpoint(Failpoint::BeforeDrop).await;
    failpoints::emit(|| TraceEvent::Dropped { group: spec.incarnation(), replica: spec.replica });
    core.replicas.open.lock().remove(&spec.replica);
    routing_table::rebuild(core);
    core.groups.close(spec.replica).await;
    if let Some(partition) = &local.partition {
        core.sweeper.free(Arc::clone(&partition.store));
    }
    info!(group = %spec.group, replica = %spec.replica, "replica closed: no longer a member");
}
