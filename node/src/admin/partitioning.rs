//! Descriptions of the distribution of slots: the setting and its reshapes, the ring, and the copies being sent.

use std::collections::BTreeMap;

use scatterhoard_api as api;
use scatterhoard_replication::TransferProgress;
use scatterhoard_ring::{
    ClusterMap, Database, Generation, GroupId, NodeId, PartitionId, SlotRange, Weight, ring_points,
    ring_position,
};

/// Approximate maximum number of points in a response. A drawing cannot show more.
const POINTS_COUNT_MAX: usize = 16_384;

/// The field `partitioning` of the status.
pub(super) fn status(map: &ClusterMap) -> api::Partitioning {
    let reshapes = map.partitioning.reshapes.iter().map(|reshape| api::Reshape {
        parents: reshape.parents.iter().map(|id| id.number()).collect(),
        children: reshape.children.iter().map(|child| ends(child.slots)).collect(),
    });
    api::Partitioning {
        setting: map.partitioning.count.to_string(),
        count: map.partitions_of(Database::ZERO).count(),
        virtual_nodes: map.partitioning.virtual_nodes,
        ids_left: map.partitioning.ids_left(),
        reshapes: reshapes.collect(),
    }
}

/// The first and the last slot.
pub(super) fn ends(slots: SlotRange) -> [u16; 2] {
    [slots.first().number(), slots.last().number()]
}

/// The number of a partition's database; `None` for the sharded one.
pub(super) fn database_of(id: PartitionId) -> Option<u8> {
    (!id.database().is_sharded()).then(|| id.database().index())
}

/// A weight as a number.
pub(super) fn factor(weight: Weight) -> f64 {
    f64::from(weight.hundredths()) / 100.0
}

/// The ids of all partitions: those of the sharded database in the order of their slots, then the others.
pub(super) fn ordered_ids(map: &ClusterMap) -> Vec<PartitionId> {
    let mut ids: Vec<_> = map.partitions.keys().copied().collect();
    ids.sort_by_cached_key(|id| (database_of(*id), map.partitions[id].slots));
    ids
}

/// The generation for programs, which take one above 1 for a recovery. Reshapes alone do not raise it.
pub(super) fn visible_generation(map: &ClusterMap, id: PartitionId) -> u32 {
    let generation = map.generation(GroupId::Partition(id));
    generation.filter(|&it| map.follows_recovery(id, it)).map_or(1, Generation::number)
}

/// The copies of one partition among the transfers of this node.
pub(super) fn transfers_of(
    map: &ClusterMap,
    id: PartitionId,
    transfers: &[TransferProgress],
) -> Vec<api::Transfer> {
    let own = transfers.iter().filter(|it| it.group == GroupId::Partition(id));
    let described = own.filter_map(|it| {
        Some(api::Transfer {
            member: map.members.get(&it.target)?.name.clone(),
            sent_bytes: it.sent_bytes,
            total_bytes: it.total_bytes,
            bytes_per_second: it.bytes_per_second,
            seconds_left: seconds(unsent_bytes(it), it.bytes_per_second),
            unknown: api::UnknownFields::new(),
        })
    });
    described.collect()
}

pub(super) fn unsent_bytes(transfer: &TransferProgress) -> u64 {
    transfer.total_bytes.saturating_sub(transfer.sent_bytes)
}

/// The time to send some bytes, rounded up. `None` at the rate 0.
pub(super) fn seconds(bytes: u64, bytes_per_second: u64) -> Option<u64> {
    (bytes_per_second > 0).then(|| bytes.div_ceil(bytes_per_second))
}

/// The ring of a cluster. Too slow for the event loop if there are many points.
pub(super) fn ring(map: &ClusterMap) -> api::Ring {
    let high_bits = |position: u64| (position >> 32) as u32;
    let points = ring_points(map);
    let step = points.len().div_ceil(POINTS_COUNT_MAX).max(1);
    let mut by_node = BTreeMap::<NodeId, Vec<u32>>::new();
    for point in points {
        by_node.entry(point.node).or_default().push(high_bits(point.position));
    }
    let members = map.members.values().map(|member| {
        let own = by_node.remove(&member.node).unwrap_or_default();
        let (name, points_count) = (member.name.clone(), own.len());
        api::RingMember { name, points_count, points: own.into_iter().step_by(step).collect() }
    });
    let partitions = ordered_ids(map).into_iter().filter_map(|id| {
        Some(api::RingPartition { id: id.number(), position: high_bits(ring_position(map, id)?) })
    });
    api::Ring { members: members.collect(), partitions: partitions.collect() }
}

#[cfg(test)]
mod tests {
    use scatterhoard_ring::PartitionCount;

    use super::*;
    use crate::admin::fixture::{begin_split, finish_reshape, map};

    #[test]
    fn children_are_listed_by_their_slots_and_were_not_recovered() {
        let mut map = map(&[100], 2);
        begin_split(&mut map, 0);
        let children = vec![[0, 4095], [4096, 8191]];
        assert_eq!(status(&map).reshapes, [api::Reshape { parents: vec![0], children }]);
        finish_reshape(&mut map);
        assert_eq!(ordered_ids(&map), [2, 3, 1].map(PartitionId::new));
        assert_eq!(visible_generation(&map, PartitionId::new(2)), 1);
    }

    #[test]
    fn a_large_ring_is_sampled() {
        let sizes = |map: &ClusterMap| -> Vec<_> {
            ring(map).members.iter().map(|it| (it.points_count, it.points.len())).collect()
        };
        assert_eq!(sizes(&map(&[100, 50], 1)), [(64, 64), (32, 32)]);
        let large = map(&[1000, 1000], 1).with_partitioning(PartitionCount::Auto, 1024).unwrap();
        assert_eq!(sizes(&large), [(10_240, 5120); 2]);
    }
}
