//! Consistent hashing: the preferred order of nodes for each group, from a hash ring with virtual nodes. The
//! only module that uses hashring.
//!
//! The order is deterministic: it depends only on names, weights, zones, slots and the ring's settings, not on the
//! machine or on the order in which nodes joined. It ignores load: the planner skips the nodes that its bounds forbid.

use std::collections::BTreeMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};

use hashring::HashRing;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{ClusterMap, GroupId, Member, NodeId, PartitionId, Slot, Weight};

/// Position in a preferred order; 0 is best.
pub(crate) type Rank = usize;

/// One virtual node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RingPoint {
    /// Its position; the ring has all numbers of 64 bits.
    pub position: u64,
    /// The member that it stands for.
    pub node: NodeId,
}

/// The points of all members, in ring order.
#[must_use]
pub fn ring_points(map: &ClusterMap) -> Vec<RingPoint> {
    let ring = Ring::new(map);
    let point = |it: &Point| RingPoint { position: it.position, node: ring.members[it.member].0 };
    ring.points.iter().map(point).collect()
}

/// The position at which the partition's walk around the ring begins; `None`: no such partition.
#[must_use]
pub fn ring_position(map: &ClusterMap, id: PartitionId) -> Option<u64> {
    let first = map.partitions.get(&id)?.slots.first();
    Some(match id.database().is_sharded() {
        true => slot_position(map, first),
        false => hash(map, &[b"database", &id.number().to_le_bytes()]),
    })
}

/// The position of a partition of the sharded database with this first slot. Its id does not count, because each
/// reshape changes it.
pub(crate) fn slot_position(map: &ClusterMap, first: Slot) -> u64 {
    hash(map, &[b"partition", &first.number().to_le_bytes()])
}

fn hash(map: &ClusterMap, parts: &[&[u8]]) -> u64 {
    xxh3_64_with_seed(&parts.concat(), map.settings.hash_seed)
}

/// The ring of a map's members. It stays valid while only partitions change.
pub(crate) struct Ring {
    /// In ring order. Kept here because hashring returns neighbours only by copying the whole ring.
    points: Vec<Point>,
    /// Each member, with a number for its zone.
    members: Vec<(NodeId, usize)>,
}

impl Ring {
    pub(crate) fn new(map: &ClusterMap) -> Self {
        // Hashed by name, so that a restarted node is preferred for the same groups as before. Sorted by
        // name, so that the order is the same everywhere even if two points have the same hash.
        let mut members: Vec<_> = map.members.values().collect();
        members.sort_unstable_by_key(|it| &it.name);
        let points = members.iter().enumerate().flat_map(|(member, it)| {
            positions_of(map, it).map(move |position| Point { position, member })
        });
        let mut ring = HashRing::with_hasher(BuildHasherDefault::<PositionHasher>::default());
        ring.batch_add(points.collect());
        let mut zones = BTreeMap::new();
        let members = members.iter().map(|it| {
            let next = zones.len();
            (it.node, *zones.entry(&it.zone).or_insert(next))
        });
        // If more points are requested than exist, hashring returns each one once, in ring order from the key.
        let points = ring.get_with_replicas(&0_u64, ring.len() + 1).unwrap_or_default();
        Self { points, members: members.collect() }
    }

    /// All members, best first for the group.
    pub(crate) fn order(&self, map: &ClusterMap, group: GroupId) -> Vec<NodeId> {
        self.order_from(match group {
            // Any constant would do, but another one changes the placement.
            GroupId::Controller => hash(map, &[b"council"]),
            GroupId::Partition(id) => ring_position(map, id).unwrap_or(0),
        })
    }

    /// The members of all points, in ring order from the position.
    pub(crate) fn walk(&self, position: u64) -> impl Iterator<Item = NodeId> {
        self.points_from(position).map(|point| self.members[point.member].0)
    }

    fn points_from(&self, position: u64) -> impl Iterator<Item = &Point> {
        let (before, after) =
            self.points.split_at(self.points.partition_point(|it| it.position < position));
        after.iter().chain(before)
    }

    /// All members in ring order from the position, each counted once; then the first node of each zone before the
    /// second of any zone.
    pub(crate) fn order_from(&self, position: u64) -> Vec<NodeId> {
        let mut is_visited = vec![false; self.members.len()];
        let mut counts_by_zone = vec![0_usize; self.members.len()];
        let mut order = Vec::with_capacity(self.members.len());
        for point in self.points_from(position) {
            if !std::mem::replace(&mut is_visited[point.member], true) {
                let (node, zone) = self.members[point.member];
                order.push((counts_by_zone[zone], node));
                counts_by_zone[zone] += 1;
                if order.len() == self.members.len() {
                    break;
                }
            }
        }
        order.sort_by_key(|&(in_zone, _)| in_zone);
        order.into_iter().map(|(_, node)| node).collect()
    }
}

/// The positions of a member's points: as many as the virtual nodes times its weight, and at least one.
fn positions_of(map: &ClusterMap, member: &Member) -> impl Iterator<Item = u64> + use<> {
    let hundredths =
        u32::from(map.partitioning.virtual_nodes) * u32::from(member.weight().hundredths());
    let count = hundredths.div_ceil(Weight::DEFAULT.hundredths().into());
    let (mut bytes, seed) =
        ([b"node\0\0", member.name.as_bytes()].concat(), map.settings.hash_seed);
    (0..u16::try_from(count).unwrap_or(u16::MAX)).map(move |index| {
        bytes[4..6].copy_from_slice(&index.to_le_bytes());
        xxh3_64_with_seed(&bytes, seed)
    })
}

/// One of a node's points on the ring.
#[derive(Clone, Copy, Debug)]
struct Point {
    position: u64,
    /// Index in [`Ring::members`].
    member: usize,
}

impl Hash for Point {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.position);
    }
}

/// Passes a position to hashring unchanged. Points are hashed beforehand, because hashring does not return their keys.
#[derive(Default)]
struct PositionHasher(u64);

impl Hasher for PositionHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().copied().map_or(0, u64::from_ne_bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::fixture::{cluster_map, partition};

    fn order(map: &ClusterMap, number: u16) -> Vec<u64> {
        let order = Ring::new(map).order(map, partition(number));
        order.into_iter().map(NodeId::number).collect()
    }

    #[test]
    fn the_order_is_stable() {
        let map = cluster_map(6, 4);
        assert_eq!(order(&map, 0), [2, 4, 3, 5, 1, 6]);
    }

    #[test]
    fn each_member_occurs_once_in_each_order() {
        let map = cluster_map(20, 64);
        for number in 0..64 {
            let mut order = order(&map, number);
            order.sort_unstable();
            assert_eq!(order, (1..=20).collect::<Vec<_>>());
        }
    }

    #[test]
    fn first_places_are_shared_about_evenly() {
        let map = cluster_map(10, 1000);
        let ring = Ring::new(&map);
        let mut firsts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for number in 0..1000 {
            *firsts.entry(ring.order(&map, partition(number))[0]).or_default() += 1;
        }
        let (min, max) = crate::fixture::min_and_max(&firsts);
        assert!(min >= 50 && max <= 160, "{firsts:?}");
    }

    #[test]
    fn a_new_member_does_not_reorder_the_others() {
        let (before, after) = (cluster_map(9, 32), cluster_map(10, 32));
        for number in 0..32 {
            let mut order_after = order(&after, number);
            order_after.retain(|&node| node != 10);
            assert_eq!(order_after, order(&before, number));
        }
    }

    #[test]
    fn a_restarted_member_keeps_its_rank() {
        let map = cluster_map(5, 8);
        let mut restarted = map.clone();
        let old = restarted.members.remove(&NodeId::new(3)).unwrap();
        let new = Member { node: NodeId::new(99), ..old };
        restarted.members.insert(new.node, new);
        for number in 0..8 {
            let expected: Vec<_> =
                order(&map, number).iter().map(|&it| if it == 3 { 99 } else { it }).collect();
            assert_eq!(order(&restarted, number), expected);
        }
    }

    #[test]
    fn each_zone_comes_once_before_any_comes_twice() {
        let mut map = cluster_map(9, 16);
        for member in map.members.values_mut() {
            member.zone = format!("z{}", member.node.number() % 3);
        }
        for number in 0..16 {
            for trio in order(&map, number).chunks(3) {
                let zones: BTreeSet<_> = trio.iter().map(|node| node % 3).collect();
                assert_eq!(zones.len(), 3, "{trio:?}");
            }
        }
    }

    #[test]
    fn the_order_depends_on_the_seed() {
        let mut map = cluster_map(12, 1);
        let before = order(&map, 0);
        map.settings.hash_seed = 1;
        assert_ne!(order(&map, 0), before);
    }
}
