//! Consistent hashing: the preferred order of nodes for each group, from a hash ring with virtual nodes. The
//! only module that uses hashring.
//!
//! The order is deterministic: it depends only on names, zones and the seed, not on the machine or on the
//! order in which nodes joined. It ignores load; the planner uses it only to break ties.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use hashring::HashRing;
use xxhash_rust::xxh3::Xxh3Builder;

use crate::{ClusterMap, GroupId, NodeId};

/// Points of each node on the ring. With 64, shares of the ring differ by about 1/8 from the mean, and fifty
/// nodes need only 3200 points.
const POINTS_PER_NODE: u16 = 64;

/// Position in a preferred order; 0 is best.
pub(crate) type Rank = usize;

/// The preferred order of the members of one map, for each group.
pub(crate) struct Preference<'a> {
    cluster_map: &'a ClusterMap,
    ring: HashRing<Point<'a>, Xxh3Builder>,
    /// The points in ring order. Kept here because hashring returns neighbours only by copying the whole
    /// ring.
    points: Vec<NodeId>,
    /// Index of each point in `points`.
    positions: BTreeMap<(NodeId, u16), usize>,
    ranks: RefCell<BTreeMap<GroupId, BTreeMap<NodeId, Rank>>>,
}

impl<'a> Preference<'a> {
    /// Builds the ring of all members.
    pub(crate) fn new(map: &'a ClusterMap) -> Self {
        let hasher = Xxh3Builder::new().with_seed(map.settings.hash_seed);
        let mut ring = HashRing::with_hasher(hasher);
        // Hashed by name, so that a restarted node is preferred for the same groups as before. Sorted by
        // name, so that the order is the same everywhere even if two points have the same hash.
        let mut members: Vec<_> = map.members.values().map(|it| (&*it.name, it.node)).collect();
        members.sort_unstable();
        let points = members.iter().flat_map(|&(name, node)| {
            (0..POINTS_PER_NODE).map(move |copy| Point { name, node, index: copy })
        });
        ring.batch_add(points.collect());
        // If more points are requested than exist, hashring returns each one once, in ring order from the
        // key.
        let points = ring.get_with_replicas(&"", ring.len() + 1).unwrap_or_default();
        let positions = points.iter().zip(0..).map(|(it, at)| ((it.node, it.index), at)).collect();
        let points = points.iter().map(|it| it.node).collect();
        Self { cluster_map: map, ring, points, positions, ranks: RefCell::default() }
    }

    /// Position of the node in the group's preferred order. Nodes that are not members come last.
    pub(crate) fn rank(&self, group: GroupId, node: NodeId) -> Rank {
        let mut ranks = self.ranks.borrow_mut();
        let ranks =
            ranks.entry(group).or_insert_with(|| self.order(group).into_iter().zip(0..).collect());
        ranks.get(&node).copied().unwrap_or(Rank::MAX)
    }

    /// All members, best first: nodes in ring order from the group's own point, each counted once; then the
    /// first node of each zone before the second of any zone.
    fn order(&self, group: GroupId) -> Vec<NodeId> {
        let Some(first) = self.ring.get(&GroupPoint(group)) else { return Vec::new() };
        let start = self.positions[&(first.node, first.index)];
        let (before, after) = self.points.split_at(start);
        let mut visited = BTreeSet::new();
        let mut counts_by_zone: BTreeMap<&str, usize> = BTreeMap::new();
        let mut order = Vec::with_capacity(self.cluster_map.members.len());
        for &node in after.iter().chain(before) {
            if visited.insert(node) {
                let in_zone =
                    counts_by_zone.entry(&self.cluster_map.members[&node].zone).or_default();
                order.push((*in_zone, node));
                *in_zone += 1;
            }
            if visited.len() == self.cluster_map.members.len() {
                break;
            }
        }
        order.sort_by_key(|&(in_zone, _)| in_zone);
        order.into_iter().map(|(_, node)| node).collect()
    }
}

/// One of a node's points on the ring.
#[derive(Clone, Debug)]
struct Point<'a> {
    name: &'a str,
    node: NodeId,
    index: u16,
}

// Implemented by hand, because the standard library hashes numbers in native byte order.
impl Hash for Point<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(b"node");
        state.write(&self.index.to_le_bytes());
        state.write(self.name.as_bytes());
    }
}

/// Position of a group on the ring.
struct GroupPoint(GroupId);

impl Hash for GroupPoint {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self.0 {
            // Any constant would do, but another one changes the placement.
            GroupId::Controller => state.write(b"council"),
            GroupId::Partition(id) => {
                state.write(b"partition");
                state.write(&id.number().to_le_bytes());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;
    use crate::fixture::{cluster_map, partition};

    fn order(map: &ClusterMap, number: u16) -> Vec<u64> {
        let order = Preference::new(map).order(partition(number));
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
        let preference = Preference::new(&map);
        let mut firsts: BTreeMap<NodeId, usize> = BTreeMap::new();
        for number in 0..1000 {
            *firsts.entry(preference.order(partition(number))[0]).or_default() += 1;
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
