//! The leader's part of node-wide eviction: records the demands of the nodes that lack memory, answers with samples, and
//! selects the keys.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_replication::MemoryPressure;
use scatterhoard_replication::failpoints::{self, TraceEvent};
use scatterhoard_ring::{NodeId, PartitionId, ReplicaId};
use scatterhoard_store::{Policy, Store, UnixMillis, Victim};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::decision::{self, DEMAND_TIMEOUT, Eviction, Facts, NodeDemand, ROUND_INTERVAL, Writes};
use super::threshold::Sample;
use crate::clock::WallClock as _;
use crate::partition::Partition;
use crate::partition::context::PartitionContext;
use crate::partition::memory::ReplicaMemory;
use crate::peer::request::requests;

/// Time for evicting a number of keys that was ordered.
const ORDER_TIMEOUT: Duration = ROUND_INTERVAL.saturating_mul(5);

/// A sample is not reused after the eviction of this part of its keys.
const SAMPLE_EVICTED_PARTS: u64 = 16;

/// A follower that has not applied more entries than this delays no writer.
const LAG_ENTRIES_MAX: u64 = 64;

/// The keys that a node wants to have evicted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Demand {
    /// Keys with at least this score, for as long as memory is missing.
    Cold { score_min: u64 },
    /// This part of the keys, once. Random policies have no scores, and slices would take most keys from the
    /// partitions that are small or busy.
    Random { part: f64 },
}

/// Asks a node to evict keys of the partitions that it leads.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EvictRequest {
    /// Name of the sender's policy. Scores of different policies cannot be compared.
    pub(super) policy: String,
    pub(super) demand: Demand,
    pub(super) shortages: Vec<Shortage>,
}

impl Versioned for EvictRequest {}

requests! { Evict on Control: EvictRequest as Bincode => EvictResponse as Bincode; }

/// One replica's share of the memory that its node lacks. Responses to appends report it too, but an idle partition
/// has only its heartbeats.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Shortage {
    partition: PartitionId,
    replica: ReplicaId,
    applied_index: u64,
    excess_bytes: u64,
    is_full: bool,
    /// True if the writes of the partition have to wait for the evictions of others.
    pub(super) must_wait: bool,
    /// True if the partition has to evict a cold key, even if others have ended the shortage by then.
    pub(super) is_overdue: bool,
}

impl Shortage {
    pub(super) fn of(partition: &Partition) -> Self {
        // Read first: the excess must not be older than the index.
        let applied_index = partition.group.applied_index();
        let MemoryPressure { excess_bytes, is_full } = partition.memory.pressure();
        let (partition, replica) = (partition.id, partition.replica());
        Self {
            partition,
            replica,
            applied_index,
            excess_bytes,
            is_full,
            must_wait: false,
            is_overdue: false,
        }
    }
}

/// Answer to an [`EvictRequest`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EvictResponse {
    /// A sample for each replica of the request whose partition the node leads.
    pub(super) samples: Vec<(ReplicaId, Sample)>,
}

impl Versioned for EvictResponse {}

/// The eviction state of one partition. Its locks follow that of the store.
#[derive(Default)]
pub(crate) struct Demands {
    by_node: Mutex<BTreeMap<NodeId, (Instant, NodeDemand)>>,
    order: Mutex<Option<Order>>,
    /// Shared by all nodes that ask at about the same time.
    sample: Mutex<Option<CachedSample>>,
    /// See [`Writes::Unlogged`].
    pub(crate) unlogged_bytes: AtomicU64,
}

/// A demand for a number of keys.
#[derive(Clone, Copy)]
struct Order {
    at: Instant,
    from: NodeId,
    /// The [`Store::evicted_count`] that completes it.
    evicted_count: u64,
}

struct CachedSample {
    at: Instant,
    policy: Policy,
    evicted_count: u64,
    sample: Sample,
}

impl Demands {
    /// Orders keys, unless another node has done so in this round: all nodes usually report the same writes.
    fn order(&self, store: &Mutex<Store>, from: NodeId, keys_count: u64) {
        let evicted_count = store.lock().evicted_count().saturating_add(keys_count);
        let mut order = self.order.lock();
        if order.is_none_or(|it| it.from == from || it.at.elapsed() >= ROUND_INTERVAL) {
            *order = Some(Order { at: Instant::now(), from, evicted_count });
        }
    }

    /// Returns true if a node needs the writes to wait.
    pub(crate) fn must_wait(&self, memory: &ReplicaMemory) -> bool {
        let by_node = self.by_node.lock();
        by_node.values().filter(|(_, it)| it.must_wait).any(|&(at, demand)| {
            decision::delays_writes(demand, at.elapsed(), memory.pressure().excess_bytes)
        })
    }
}

impl Partition {
    /// Returns true if [`Self::select_victims`] would look for keys.
    pub(crate) fn must_evict(&self, core: &PartitionContext) -> bool {
        self.next_eviction(core, &self.store.lock(), Writes::Entry { bytes: 0 }).is_some()
    }

    #[inline]
    fn next_eviction(
        &self,
        core: &PartitionContext,
        store: &Store,
        writes: Writes,
    ) -> Option<(Policy, Eviction)> {
        let order = self.demands.order.lock().filter(|it| it.at.elapsed() < ORDER_TIMEOUT);
        let ordered_count =
            order.map_or(0, |it| it.evicted_count.saturating_sub(store.evicted_count()) as usize);
        let excess_bytes = self.excess_bytes();
        if excess_bytes == 0 && ordered_count == 0 {
            return None;
        }
        let now = Instant::now();
        let policy = core.policy_of(self.id.database());
        let mut by_node = self.demands.by_node.lock();
        by_node.retain(|_, (at, _)| now - *at < DEMAND_TIMEOUT);
        let demands = Vec::from_iter(by_node.values().map(|&(at, demand)| (now - at, demand)));
        let facts = Facts { policy, excess_bytes, demands: &demands, ordered_count, writes };
        Some((policy, decision::decide(facts)?))
    }

    /// Selects the keys that this leader has to evict before its next writes, and counts them as evicted.
    pub(crate) fn select_victims(
        &self,
        core: &PartitionContext,
        store: &Store,
        writes: Writes,
        time: UnixMillis,
    ) -> Vec<Victim> {
        let Some((policy, Eviction { score_min, slice })) = self.next_eviction(core, store, writes)
        else {
            return Vec::new();
        };
        let random = &mut || core.shared.rng.next_u64();
        let victims = store.select_cold_victims((policy, score_min), slice, random, time);
        if victims.is_empty() {
            // A search without a result is the most expensive one, so the next waits for a new demand.
            self.demands
                .by_node
                .lock()
                .values_mut()
                .for_each(|(_, demand)| demand.score_min = None);
            *self.demands.order.lock() = None;
        }
        for Victim { key, .. } in &victims {
            failpoints::emit(|| TraceEvent::Evicted { key });
        }
        core.shared.stats.evicted(self.id.database(), victims.len() as u64);
        victims
    }
}

/// Records the demand of a node, which may be this one, and wakes the proposers.
pub(crate) fn handle_request(
    core: &PartitionContext,
    from: NodeId,
    request: &EvictRequest,
) -> EvictResponse {
    let (routes, policy) = (core.routing.load(), core.shared.settings.policy());
    let is_comparable = request.policy == policy.name();
    let demand = if is_comparable { request.demand } else { Demand::Cold { score_min: 0 } };
    let mut samples = Vec::new();
    for shortage in &request.shortages {
        let Shortage { replica, applied_index, excess_bytes, is_full, must_wait, .. } = *shortage;
        let Some(partition) = routes.led(shortage.partition) else { continue };
        let is_voter = partition.group.members().voters.contains(&replica);
        let lag = partition.group.applied_index().saturating_sub(applied_index);
        let must_wait = must_wait && is_voter && lag <= LAG_ENTRIES_MAX;
        if from != core.shared.node && is_voter {
            let pressure = MemoryPressure { excess_bytes, is_full };
            partition.group.record_pressure(replica, pressure, applied_index);
        }
        let score_min = match demand {
            Demand::Cold { score_min } => Some(score_min),
            // While its writes wait, a partition contributes more than its random part.
            Demand::Random { .. } => must_wait.then_some(0),
        };
        let is_own = from == core.shared.node;
        let received = NodeDemand { policy, score_min, must_wait, is_own };
        partition.demands.by_node.lock().insert(from, (Instant::now(), received));
        match demand {
            Demand::Cold { .. } if shortage.is_overdue => {
                partition.demands.order(&partition.store, from, 1)
            }
            // A follower may not have applied the last evictions yet.
            Demand::Random { part } if is_own || partition.group.follower_excess_bytes() > 0 => {
                let (keys_count, _) = partition.store.lock().evictable(policy);
                // Rounded at random, so that each key of a small partition has the same chance.
                let rounding = core.shared.rng.next_u64() as f64 / u64::MAX as f64;
                let count = part * keys_count as f64 + rounding;
                partition.demands.order(&partition.store, from, count as u64);
            }
            Demand::Cold { .. } | Demand::Random { .. } => {}
        }
        partition.over_limit.notify_one();
        let sample = is_comparable.then(|| sample(core, partition, policy));
        samples.push((replica, sample.unwrap_or_default()));
    }
    EvictResponse { samples }
}

/// A recent sample of the local replica.
pub(super) fn sample(core: &PartitionContext, partition: &Partition, policy: Policy) -> Sample {
    if core.policy_of(partition.id.database()) == Policy::NoEviction {
        return Sample::default();
    }
    let now = Instant::now();
    let time = partition.time(now).max(core.shared.wall.now());
    let store = partition.store.lock();
    let (mut cached, evicted_count) = (partition.demands.sample.lock(), store.evicted_count());
    if let Some(cached) = &*cached
        && cached.policy == policy
        && now - cached.at < ROUND_INTERVAL
        && evicted_count.abs_diff(cached.evicted_count)
            <= cached.sample.keys_count / SAMPLE_EVICTED_PARTS
    {
        return cached.sample.clone();
    }
    let (keys_count, bytes) = store.evictable(policy);
    // No use of a key may be later than this time.
    let time = time.max(store.stamp());
    let scores = store.sample_scores(policy, &mut || core.shared.rng.next_u64(), time);
    let sample = Sample { keys_count, bytes, scores };
    *cached = Some(CachedSample { at: now, policy, evicted_count, sample: sample.clone() });
    sample
}
