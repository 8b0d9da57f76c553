//! Estimates the evictions of a preview: a full node that gets a replica evicts the same part of each of its partitions.

use std::collections::BTreeMap;
use std::ops::Range;

use scatterhoard_api as api;
use scatterhoard_ring::{ClusterMap, Database, NodeId, PartitionId, Slot, SlotRange};

use super::range_of;

/// The data in a slot of the sharded database, or in an unsharded database.
#[derive(Clone, Copy, Default)]
struct Size {
    keys: f64,
    bytes: f64,
}

pub(super) struct Evictions {
    /// `maxmemory` of the nodes that evict.
    limits: BTreeMap<NodeId, u64>,
    /// The slots, then the unsharded databases.
    sizes: Vec<Size>,
    evicted: Size,
}

impl Evictions {
    pub(super) fn new(actual: &[api::Partition], limits: BTreeMap<NodeId, u64>) -> Self {
        let mut sizes =
            vec![Size::default(); usize::from(Slot::COUNT) + usize::from(Database::COUNT)];
        for (known, slots) in actual.iter().filter_map(|it| Some((it, range_of(it)?))) {
            let range = positions(PartitionId::new(known.id), slots);
            let [keys, bytes] = [known.keys.map(|it| it as u64), known.bytes]
                .map(|it| it.unwrap_or(0) as f64 / range.len() as f64);
            sizes[range].fill(Size { keys, bytes });
        }
        Self { limits, sizes, evicted: Size::default() }
    }

    /// Evicts as much as a node needs for its replicas in this map.
    pub(super) fn make_room(&mut self, map: &ClusterMap, node: NodeId) {
        let Some(&limit) = self.limits.get(&node) else { return };
        let stored = |is_protected: bool| {
            let partitions = map.partitions.iter().filter(move |(id, it)| {
                it.placement.replica_on(node).is_some()
                    && map.is_protected(id.database()) == is_protected
            });
            partitions.flat_map(|(&id, it)| positions(id, it.slots))
        };
        let [evictable, protected]: [f64; 2] =
            [false, true].map(|it| stored(it).map(|at| self.sizes[at].bytes).sum());
        let part = ((evictable + protected - limit as f64) / evictable.max(1.0)).clamp(0.0, 1.0);
        for at in stored(false) {
            let Size { keys, bytes } = self.sizes[at];
            self.evicted.keys += keys * part;
            self.evicted.bytes += bytes * part;
            self.sizes[at] = Size { keys: keys * (1.0 - part), bytes: bytes * (1.0 - part) };
        }
    }

    /// `None` if no key is evicted.
    pub(super) fn total(&self) -> Option<api::Eviction> {
        let left: f64 = self.sizes.iter().map(|it| it.keys).sum();
        let Size { keys, bytes } = self.evicted;
        (keys >= 0.5).then(|| api::Eviction {
            keys: keys.round() as u64,
            bytes: bytes.round() as u64,
            keys_before: (keys + left).round() as u64,
        })
    }
}

fn positions(id: PartitionId, slots: SlotRange) -> Range<usize> {
    let (first, count) = match id.database().is_sharded() {
        true => (slots.first().number(), slots.len()),
        false => (Slot::COUNT + u16::from(id.database().index()), 1),
    };
    first.into()..usize::from(first + count)
}
