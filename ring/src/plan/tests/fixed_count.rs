//! Changes of a fixed number of partitions.

use super::*;
use crate::fixture::{single_node_map, upgraded};
use crate::{ClusterMap, PartitionCount, SlotRange, preview};

fn slots(map: &ClusterMap) -> BTreeSet<SlotRange> {
    map.partitions.values().map(|it| it.slots).collect()
}

fn cluster(nodes: u64, zones: u64, partitions: u16) -> FakeCluster {
    let mut map = upgraded(cluster_map(nodes, partitions));
    map.members.values_mut().for_each(|it| it.zone = format!("z{}", it.node.number() % zones));
    let mut cluster = FakeCluster::from_map(map);
    cluster.settle();
    cluster
}

fn set_count(cluster: &mut FakeCluster, count: u16) {
    cluster.apply_change(MapChange::SetPartitionCount { count: PartitionCount::Fixed(count) });
}

#[test]
fn any_number_of_partitions_is_reached_from_any_other() {
    for (nodes, zones) in [(1, 1), (3, 1), (5, 1), (6, 2), (8, 4)] {
        let mut cluster = cluster(nodes, zones, 8);
        for count in [3, 1, 40, 7, 8, 16, 2] {
            set_count(&mut cluster, count);
            cluster.settle();
            assert_eq!(slots(&cluster.cluster_map), slots(&single_node_map(count)));
            assert_settled(&cluster);
        }
    }
}

#[test]
fn partitions_on_the_same_nodes_are_reshaped_at_once() {
    let mut cluster = cluster(3, 1, 8);
    set_count(&mut cluster, 12);
    let observed = cluster.observed(cluster.alive.clone());
    let preview = preview(&cluster.cluster_map, &cluster.reports, &observed);
    assert!(matches!(preview.changes[..], [MapChange::BeginReshape { .. }]), "{preview:?}");
    cluster.settle();
    assert_eq!(slots(&preview.map), slots(&cluster.cluster_map));
}

#[test]
fn the_highest_number_of_partitions_is_never_exceeded() {
    let mut cluster = cluster(1, 1, 1024);
    for count in [1023, 1024] {
        set_count(&mut cluster, count);
        cluster.settle();
        assert_eq!(slots(&cluster.cluster_map), slots(&single_node_map(count)));
    }
}
