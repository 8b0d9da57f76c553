//! The leader's part of node-wide eviction: records the demands of the nodes that lack memory, and answers with samples.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_replication::MemoryPressure;
use scatterhoard_ring::{NodeId, PartitionId, ReplicaId};
use scatterhoard_store::{Policy, Store};
use scatterhoard_wire::Versioned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::threshold::Sample;
use crate::clock::WallClock as _;
use crate::partition::Partition;
use crate::partition::context::PartitionContext;
use crate::partition::memory::ReplicaMemory;
use crate::peer::request::requests;

/// Interval between the demands of a node, and the time for which a sample is reused.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// A demand applies for this time, so that an entry can evict as soon as a node is full again.
const DEMAND_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for scores that grow with time. After a pause, the busy keys of every partition would exceed an old minimum.
pub(super) const AGING_SCORE_TIMEOUT: Duration = ROUND_INTERVAL.saturating_mul(5);

/// Writes are delayed for this time after the last request for it.
const WAIT_TIMEOUT: Duration = ROUND_INTERVAL.saturating_mul(2);

/// Time for evicting a number of keys that was ordered.
const ORDER_TIMEOUT: Duration = ROUND_INTERVAL.saturating_mul(5);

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

/// The eviction state of one partition.
#[derive(Default)]
pub(crate) struct Demands {
    by_node: Mutex<BTreeMap<NodeId, ReceivedDemand>>,
    /// Time of the last order for a number of keys, and the [`Store::evicted_count`] that completes it.
    order: Mutex<Option<(Instant, u64)>>,
    /// Shared by all nodes that ask at about the same time.
    sample: Mutex<Option<(Instant, Policy, Sample)>>,
    /// The excess after the last eviction within a write.
    pub(crate) excess_bytes_left: AtomicU64,
}

struct ReceivedDemand {
    at: Instant,
    /// The policy of this node at that time.
    policy: Policy,
    /// `None` for a random policy.
    score_min: Option<u64>,
    must_wait: bool,
    is_own: bool,
}

impl Demands {
    /// Number of keys that have to be evicted, whether or not memory is missing.
    pub(crate) fn ordered_count(&self, store: &Mutex<Store>) -> usize {
        let order = self.order.lock().filter(|(at, _)| at.elapsed() < ORDER_TIMEOUT);
        order.map_or(0, |(_, count)| count.saturating_sub(store.lock().evicted_count()) as usize)
    }

    /// The minimum score that allows the most keys. `None`: no node has sent one yet, or the policy is random.
    pub(crate) fn score_min(&self, policy: Policy) -> Option<u64> {
        let timeout = if policy.has_aging_scores() { AGING_SCORE_TIMEOUT } else { DEMAND_TIMEOUT };
        let mut by_node = self.by_node.lock();
        by_node.retain(|_, it| it.policy == policy && it.at.elapsed() < timeout);
        // While its writes wait, a partition contributes more than its random part.
        by_node.values().filter_map(|it| it.score_min.or(it.must_wait.then_some(0))).min()
    }

    /// Orders keys, unless another node has done so in this round: all nodes usually report the same writes.
    fn order(&self, store: &Mutex<Store>, keys_count: u64) {
        let (count, now) =
            (store.lock().evicted_count().saturating_add(keys_count), Instant::now());
        let mut order = self.order.lock();
        if order.is_none_or(|(at, _)| now - at >= ROUND_INTERVAL) {
            *order = Some((now, count));
        }
    }

    /// Returns true if a node needs the writes to wait. No round follows the end of a shortage, so the demand of this node
    /// ends with its excess. Otherwise a burst that is evicted in a millisecond would cost the whole timeout.
    pub(crate) fn must_wait(&self, memory: &ReplicaMemory) -> bool {
        let is_needed = |it: &ReceivedDemand| !it.is_own || memory.pressure().excess_bytes > 0;
        let by_node = self.by_node.lock();
        by_node.values().any(|it| it.must_wait && it.at.elapsed() < WAIT_TIMEOUT && is_needed(it))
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
            Demand::Cold { score_min } => {
                if shortage.is_overdue {
                    partition.demands.order(&partition.store, 1);
                }
                Some(score_min)
            }
            Demand::Random { part } => {
                // A follower may not have applied the last evictions yet.
                if from == core.shared.node || partition.group.follower_excess_bytes() > 0 {
                    let (keys_count, _) = partition.store.lock().evictable(policy);
                    // Rounded at random, so that each key of a small partition has the same chance.
                    let rounding = core.shared.rng.next_u64() as f64 / u64::MAX as f64;
                    let count = part * keys_count as f64 + rounding;
                    partition.demands.order(&partition.store, count as u64);
                }
                None
            }
        };
        let is_own = from == core.shared.node;
        let received = ReceivedDemand { at: Instant::now(), policy, score_min, must_wait, is_own };
        partition.demands.by_node.lock().insert(from, received);
        partition.over_limit.notify_one();
        let sample = is_comparable.then(|| sample(core, partition, policy));
        samples.push((replica, sample.unwrap_or_default()));
    }
    EvictResponse { samples }
}

/// A recent sample of the local replica.
pub(super) fn sample(core: &PartitionContext, partition: &Partition, policy: Policy) -> Sample {
    let (mut cached, now) = (partition.demands.sample.lock(), Instant::now());
    if let Some((at, cached_policy, sample)) = &*cached
        && *cached_policy == policy
        && now - *at < ROUND_INTERVAL
    {
        return sample.clone();
    }
    let time = partition.time(now).max(core.shared.wall.now());
    let store = partition.store.lock();
    let (keys_count, bytes) = store.evictable(policy);
    // No use of a key may be later than this time.
    let time = time.max(store.stamp());
    let scores = store.sample_scores(policy, &mut || core.shared.rng.next_u64(), time);
    let sample = Sample { keys_count, bytes, scores };
    *cached = Some((now, policy, sample.clone()));
    sample
}
