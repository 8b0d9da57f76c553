//! Receives near-cache invalidations: polls leaders while the cached values of their partitions are in use.
//!
//! There is one task for each such leader, with one request in progress at all times. The freshness that a
//! response proves counts from the send time of its request. After a failed request, a rejected partition or
//! a leader change, previously loaded values are not served again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use scatterhoard_near::{
    BatchOutcome, ChangeCounters, MonotonicNanos, PartitionFreshness, PollRequest, Subscription,
};
use scatterhoard_ring::{ClusterMap, GroupId, NodeId, PartitionId, Slot, SlotRange};
use tokio::time::Instant;

use super::message::{PollMessage, PollPosition, PollResponse};
use super::{NearCache, NearCacheState};
use crate::invalidation::context::InvalidationContext;
use crate::peer::forward::target_of;
use crate::peer::request::Request as _;

/// Maximum time that a leader delays a response without invalidations. It is a quarter of the staleness bound
/// if that is shorter, so that the next response arrives before the last proof of freshness expires.
const HOLD: Duration = Duration::from_millis(50);

/// Additional timeout of a response. A response later than the staleness bound proves no freshness, but its
/// invalidations avoid a reload of all values.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Pause after a failed poll.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Polling of a partition stops this long after the last lookup.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Minimum interval between two updates of the lookup time, to avoid contention on one cache line.
const LOOKUP_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// Memory of cached values per change counter. This gives a few counters for each value, so that values
/// rarely share one.
const BYTES_PER_COUNTER: u64 = 128;

/// A partition with cached values.
pub(crate) struct CachedPartition {
    id: PartitionId,
    slots: SlotRange,
    pub(super) freshness: Arc<PartitionFreshness>,
    /// Time of the last lookup, in nanoseconds.
    last_lookup: AtomicU64,
}

/// The partitions with cached values, and the node that is polled for each of them.
pub(super) struct PollSchedule {
    counters: Arc<ChangeCounters>,
    cached: RwLock<BTreeMap<PartitionId, Arc<CachedPartition>>>,
    tasks: Mutex<PollTasks>,
}

/// Assignment of partitions to polling tasks. Each partition has at most one task.
#[derive(Default)]
struct PollTasks {
    node_by_partition: BTreeMap<PartitionId, NodeId>,
    running: BTreeSet<NodeId>,
}

/// The next poll of a task.
struct PollAssignment {
    partitions: Vec<Arc<CachedPartition>>,
    /// Other nodes that have to be polled from now on, and have no task yet.
    new_nodes: Vec<NodeId>,
}

impl CachedPartition {
    /// Records the lookup of a key.
    pub(super) fn record_lookup(&self, now: MonotonicNanos) {
        let before = MonotonicNanos::from_nanos(self.last_lookup.load(Ordering::Relaxed));
        if now >= before.after(LOOKUP_INTERVAL_MIN) {
            self.last_lookup.store(now.nanos(), Ordering::Relaxed);
        }
    }

    fn is_idle(&self, now: MonotonicNanos) -> bool {
        now >= MonotonicNanos::from_nanos(self.last_lookup.load(Ordering::Relaxed))
            .after(IDLE_TIMEOUT)
    }
}

impl PollSchedule {
    pub(super) fn new(bytes_max: u64) -> Self {
        let bits = (bytes_max / BYTES_PER_COUNTER).max(1).ilog2();
        let counters = Arc::new(ChangeCounters::new(bits));
        Self { counters, cached: RwLock::default(), tasks: Mutex::default() }
    }

    pub(super) fn cached(&self, id: PartitionId) -> Option<Arc<CachedPartition>> {
        self.cached.read().get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<CachedPartition>> {
        self.cached.read().values().cloned().collect()
    }

    /// Invalidates and removes the partitions that are not in this map.
    pub(super) fn remove_replaced(&self, map: &ClusterMap) {
        let is_replaced = |id: &PartitionId, cached: &mut Arc<CachedPartition>| {
            map.partitions.get(id).is_none_or(|partition| partition.slots != cached.slots)
        };
        self.cached.write().extract_if(.., is_replaced).for_each(|(_, it)| it.freshness.reset());
    }

    /// The partition with this id. It is added if it is missing.
    fn get_or_insert(&self, map: &ClusterMap, id: PartitionId) -> Option<Arc<CachedPartition>> {
        if let Some(partition) = self.cached(id) {
            return Some(partition);
        }
        let slots = map.partitions.get(&id)?.slots;
        let partition = || {
            let freshness = Arc::new(PartitionFreshness::new(slots, Arc::clone(&self.counters)));
            Arc::new(CachedPartition { id, slots, freshness, last_lookup: AtomicU64::new(0) })
        };
        Some(Arc::clone(self.cached.write().entry(id).or_insert_with(partition)))
    }

    /// Assigns a partition to the task of this node, unless it has a task. Returns true if that task has to
    /// be started.
    fn assign_partition(&self, id: PartitionId, node: NodeId) -> bool {
        let mut tasks = self.tasks.lock();
        let is_new = !tasks.node_by_partition.contains_key(&id);
        if is_new {
            tasks.node_by_partition.insert(id, node);
        }
        is_new && tasks.running.insert(node)
    }

    /// The next poll for the task of this node. With `None` or without partitions, the task ends.
    fn next_poll(
        &self,
        core: &InvalidationContext,
        node: NodeId,
        now: MonotonicNanos,
    ) -> Option<PollAssignment> {
        let routes = core.partitions.routing.load();
        routes.cluster_map()?;
        let mut tasks = self.tasks.lock();
        let ids = tasks
            .node_by_partition
            .iter()
            .filter(|&(_, &polled_node)| polled_node == node)
            .map(|(&id, _)| id);
        let ids: Vec<_> = ids.collect();
        let mut assignment = PollAssignment { partitions: Vec::new(), new_nodes: Vec::new() };
        for id in ids {
            let cached = self.cached(id).filter(|cached| !cached.is_idle(now));
            let leader = routes.leader_of(GroupId::Partition(id));
            match (cached, leader) {
                (None, _) => drop(tasks.node_by_partition.remove(&id)),
                // A node does not cache the keys that it leads.
                (Some(_), Some(leader)) if leader == core.shared.node => {
                    tasks.node_by_partition.remove(&id);
                }
                (Some(_), Some(leader)) if leader != node => {
                    tasks.node_by_partition.insert(id, leader);
                    if tasks.running.insert(leader) {
                        assignment.new_nodes.push(leader);
                    }
                }
                // If no leader is known, the last one may still lead.
                (Some(cached), _) => assignment.partitions.push(cached),
            }
        }
        if assignment.partitions.is_empty() {
            tasks.running.remove(&node);
        }
        Some(assignment)
    }

    /// The task of this node ends.
    fn end_task(&self, node: NodeId) {
        let mut tasks = self.tasks.lock();
        tasks.running.remove(&node);
        tasks.node_by_partition.retain(|_, polled_node| *polled_node != node);
    }
}

/// Ensures that the partition of a slot is polled: by its current task, or else by the task of the given
/// node.
pub(super) fn ensure_polled(
    core: &Arc<InvalidationContext>,
    cache: &Arc<NearCacheState>,
    map: &ClusterMap,
    (slot, node): (Slot, NodeId),
    now: MonotonicNanos,
) -> Option<Arc<CachedPartition>> {
    let id = map.partition_of(slot);
    let partition = cache.schedule.get_or_insert(map, id)?;
    partition.record_lookup(now);
    if cache.schedule.assign_partition(id, node) {
        spawn_poller(core, cache, node);
    }
    Some(partition)
}

fn spawn_poller(core: &Arc<InvalidationContext>, cache: &Arc<NearCacheState>, node: NodeId) {
    let poller = Poller {
        core: Arc::clone(core),
        state: Arc::clone(cache),
        node,
        subscriptions: BTreeMap::new(),
    };
    core.shared.tasks.spawn(poller.run());
}

/// Polls one node.
struct Poller {
    core: Arc<InvalidationContext>,
    state: Arc<NearCacheState>,
    node: NodeId,
    subscriptions: BTreeMap<PartitionId, Subscription>,
}

impl Poller {
    async fn run(mut self) {
        let shutdown = self.core.shared.shutdown.clone();
        while self.prepare() {
            let succeeded = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                succeeded = self.poll_once() => succeeded,
            };
            if !succeeded {
                tokio::select! {
                    biased;
                    () = shutdown.cancelled() => break,
                    () = tokio::time::sleep(RETRY_INTERVAL) => {}
                }
            }
        }
    }

    /// Creates the missing subscriptions for the partitions of the next poll. Returns false if there are
    /// none.
    fn prepare(&mut self) -> bool {
        let now = self.near().monotonic_nanos(Instant::now());
        let Some(PollAssignment { partitions, new_nodes }) =
            self.state.schedule.next_poll(&self.core, self.node, now)
        else {
            self.state.schedule.end_task(self.node);
            return false;
        };
        new_nodes.into_iter().for_each(|node| spawn_poller(&self.core, &self.state, node));
        self.subscriptions.retain(|id, _| partitions.iter().any(|partition| partition.id == *id));
        let staleness_max = self.near().staleness_max;
        for partition in &partitions {
            let new_subscription =
                || Subscription::new(Arc::clone(&partition.freshness), staleness_max);
            self.subscriptions.entry(partition.id).or_insert_with(new_subscription);
        }
        !partitions.is_empty()
    }

    /// Sends one poll and processes the response. Returns false if anything failed.
    async fn poll_once(&mut self) -> bool {
        let hold = HOLD.min(self.near().staleness_max / 4);
        let now = Instant::now();
        let now_nanos = self.near().monotonic_nanos(now);
        let requests: Vec<_> = self
            .subscriptions
            .iter()
            .map(|(&id, subscription)| (id, subscription.next_poll(now_nanos)))
            .collect();
        match self.send_poll(&requests, hold, now + hold + RESPONSE_TIMEOUT).await {
            Some(response) => self.process_response(&requests, response),
            None => {
                requests.iter().for_each(|&(id, _)| self.reset_partition(id));
                false
            }
        }
    }

    async fn send_poll(
        &self,
        requests: &[(PartitionId, PollRequest)],
        hold: Duration,
        deadline: Instant,
    ) -> Option<PollResponse> {
        let target = target_of(&self.core.shared, self.node)?;
        let position =
            |&(partition, PollRequest { stream, received, .. }): &(PartitionId, PollRequest)| {
                PollPosition { partition, stream, received }
            };
        let hold_ms = u16::try_from(hold.as_millis()).expect("the hold time is at most 50 ms");
        let request = PollMessage { hold_ms, partitions: requests.iter().map(position).collect() };
        // All errors are treated alike: the leader may have sent a response.
        request.call(&self.core.shared.peers, target, deadline).await.ok()
    }

    fn process_response(
        &mut self,
        requests: &[(PartitionId, PollRequest)],
        response: PollResponse,
    ) -> bool {
        let batches: BTreeMap<_, _> =
            response.partitions.into_iter().map(|it| (it.partition, it.batch)).collect();
        let mut succeeded = true;
        for &(id, request) in requests {
            let Some(Some(batch)) = batches.get(&id) else {
                self.reset_partition(id);
                succeeded = false;
                continue;
            };
            let Some(subscription) = self.subscriptions.get_mut(&id) else { continue };
            match subscription.process_response(request, batch) {
                BatchOutcome::Applied | BatchOutcome::NewStream => {}
                BatchOutcome::Duplicate | BatchOutcome::Outdated => succeeded = false,
                BatchOutcome::Gap | BatchOutcome::OtherStream => {
                    self.near().counters.resets.fetch_add(1, Ordering::Relaxed);
                    succeeded = false;
                }
            }
        }
        succeeded
    }

    fn reset_partition(&mut self, id: PartitionId) {
        let Some(subscription) = self.subscriptions.get_mut(&id) else { return };
        if subscription.prover().leader_term().is_some() {
            self.core.near.counters.resets.fetch_add(1, Ordering::Relaxed);
        }
        subscription.reset();
    }

    fn near(&self) -> &NearCache {
        &self.core.near
    }
}
