//! Connects the estimator of the hit ratio to the partitions that this node leads, and to their share of its memory.
//!
//! Only a leader sees reads. The other replicas on this node are assumed to grow and shrink with the memory as the
//! led ones do.

use std::sync::Arc;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, Database, Slot, SlotRange};
use scatterhoard_store::{HitCurve, Policy, ReadCounts, SharedEstimator};

use crate::clock::WallClock as _;
use crate::partition::Partition;
use crate::partition::context::PartitionContext;

/// A change of the led slots takes effect after this many updates, so that the history survives a reshape.
const SETTLING_UPDATES_COUNT: u32 = 6;

/// A node that lacks less than this part of its limit counts as full. Gossip rounds its usage.
const FULL_PARTS: u64 = 32;

#[derive(Default)]
pub(crate) struct HitRatios {
    estimator: SharedEstimator,
    observed: Mutex<Observed>,
}

/// The conditions for which the estimator has its history.
#[derive(Default)]
struct Observed {
    /// `maxmemory` and its policy. `None`: this node evicts nothing.
    limit: Option<(u64, Policy)>,
    slots: Vec<(Database, SlotRange)>,
    unsettled_count: u32,
}

/// Memory of the led partitions, in bytes.
#[derive(Default)]
struct LedBytes {
    /// Of those that can grow until this node is full.
    growing: u64,
    /// Of those that evict for a follower on a full node. This node may never become full.
    capped: u64,
    /// The part of both that the policy cannot evict.
    fixed: u64,
    /// The memory that both would take in addition without compression.
    saved: u64,
}

impl HitRatios {
    /// `None`: this node evicts nothing.
    pub(crate) fn curve(&self) -> Option<HitCurve> {
        let evicts = self.observed.lock().limit.is_some();
        evicts.then(|| self.estimator.lock().curve())
    }
}

/// `CONFIG RESETSTAT`. Also drops the reads that the stores have counted since the last update.
pub(crate) fn reset(core: &PartitionContext) {
    if let Some(map) = core.shared.cluster_map.newest() {
        update(core, &map);
    }
    core.hit_ratios.estimator.lock().reset_counts();
}

/// Collects the reads of the led partitions, and follows changes of leaders and settings. Called twice in a second.
pub(crate) fn update(core: &PartitionContext, map: &ClusterMap) {
    let HitRatios { estimator, observed } = &core.hit_ratios;
    let limit = Some((core.shared.settings.maxmemory(), core.shared.settings.policy()));
    let limit = limit.filter(|&(bytes, policy)| bytes > 0 && policy != Policy::NoEviction);
    let (mut reads, mut led) = (ReadCounts::default(), Vec::new());
    for partition in core.routing.load().all_local() {
        let is_sampled = partition.leads() && !map.is_protected(partition.id.database());
        let policy = limit.filter(|_| is_sampled).map(|(_, policy)| policy);
        let mut store = partition.store.lock();
        let ReadCounts { hits, misses } = store.stop_sampling();
        reads = ReadCounts { hits: reads.hits + hits, misses: reads.misses + misses };
        if let Some(policy) = policy {
            store.start_sampling(estimator, partition.id.database(), policy);
            led.push(Arc::clone(partition));
        }
    }
    let slots: Vec<_> = led.iter().map(|it| (it.id.database(), it.slots)).collect();
    let memory = limit.map(|(limit_bytes, policy)| {
        let bytes = led_bytes(core, map, &led, policy);
        // Protected databases do not grow with the memory, so the share of the led partitions in them is fixed, too.
        let protected_bytes = core.memory.protected_bytes();
        let used_bytes = core.memory.used_bytes().saturating_sub(protected_bytes);
        let [all, evictable] = [limit_bytes, limit_bytes.saturating_sub(protected_bytes)]
            .map(|it| bytes.capacity(used_bytes, it));
        // The estimator counts plain sizes.
        let expansion = 1.0 + bytes.saved as f64 / (bytes.growing + bytes.capped).max(1) as f64;
        [all, bytes.fixed + (all - evictable)].map(|it| (it as f64 * expansion) as u64)
    });

    let mut observed = observed.lock();
    let mut estimator = estimator.lock();
    let has_new_limit = std::mem::replace(&mut observed.limit, limit) != limit;
    observed.unsettled_count =
        if slots == observed.slots { 0 } else { observed.unsettled_count + 1 };
    let is_settled = observed.unsettled_count > SETTLING_UPDATES_COUNT || observed.slots.is_empty();
    if slots != observed.slots && (is_settled || has_new_limit) {
        estimator.retain_slots(|database, slot| {
            let has_slot = |slots: &SlotRange| Slot::new(slot).is_some_and(|it| slots.contains(it));
            slots.iter().any(|(led, slots)| led.number() == database && has_slot(slots))
        });
        (observed.slots, observed.unsettled_count) = (slots, 0);
    }
    if let Some([bytes, fixed_bytes]) = memory.filter(|_| observed.unsettled_count == 0) {
        estimator.set_memory(bytes, fixed_bytes);
    }
    estimator.update(reads, core.shared.wall.now().millis());
    if has_new_limit || observed.slots.is_empty() {
        estimator.reset_counts();
    }
}

fn led_bytes(
    core: &PartitionContext,
    map: &ClusterMap,
    led: &[Arc<Partition>],
    policy: Policy,
) -> LedBytes {
    let view = core.views.borrow().clone();
    let is_full = |node| {
        let memory = view.alive.get(&node).map(|live| live.meta.memory).unwrap_or_default();
        let full_bytes = memory.limit_bytes - memory.limit_bytes / FULL_PARTS;
        node != core.shared.node && memory.limit_bytes > 0 && memory.used_bytes >= full_bytes
    };
    let mut bytes = LedBytes::default();
    for partition in led {
        let placed = map.partitions.get(&partition.id);
        let has_full_follower = placed.is_some_and(|it| it.placement.nodes().any(is_full));
        let store = partition.store.lock();
        let counted_bytes = store.bytes() - store.uncounted_bytes();
        bytes.saved += store.expanded_bytes().saturating_sub(counted_bytes);
        match has_full_follower && store.evicted_count() > 0 {
            true => bytes.capped += counted_bytes,
            false => bytes.growing += counted_bytes,
        }
        if policy.is_volatile() {
            bytes.fixed += store.bytes().saturating_sub(store.evictable(policy).1);
        }
    }
    bytes
}

impl LedBytes {
    /// The memory that the led partitions have when eviction begins, on a node with this usage and limit.
    fn capacity(&self, used_bytes: u64, limit_bytes: u64) -> u64 {
        if self.growing + self.capped == 0 {
            return limit_bytes;
        }
        let share = self.growing as f64 / used_bytes.max(self.growing).max(1) as f64;
        self.capped.saturating_add((limit_bytes as f64 * share) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn led_partitions_get_their_share_of_the_limit_unless_a_follower_is_full() {
        for (growing, capped, used_bytes, expected) in [
            (0, 0, 0, 1000),
            (10, 0, 10, 1000),
            (10, 0, 40, 250),
            (500, 0, 2000, 250),
            (0, 100, 400, 100),
            (100, 100, 400, 350),
        ] {
            let bytes = LedBytes { growing, capped, ..LedBytes::default() };
            assert_eq!(bytes.capacity(used_bytes, 1000), expected, "{growing} {capped}");
        }
    }
}
