use crate::fixture::{FakeCluster, node, node_numbers, partition};
use crate::{FormerPlaces, Generation, MapChange, MemberMemory, Observed, PartitionId, plan};

/// The size of each partition.
const BYTES: u64 = 1 << 30;

/// Plans to the end. Each node has a limit in percent of a partition, and does not evict.
fn settle(cluster: &mut FakeCluster, places: &mut FormerPlaces, percents: &[u64]) -> Vec<Vec<u64>> {
    loop {
        places.record(&cluster.cluster_map);
        cluster.report();
        cluster
            .reports
            .values_mut()
            .enumerate()
            .for_each(|(at, it)| it.bytes = BYTES * at.min(1) as u64);
        let map = &cluster.cluster_map;
        let mut observed = Observed {
            former_places: places.of_members(map),
            ..cluster.observed(cluster.alive.clone())
        };
        for (id, count) in cluster.replica_counts() {
            let limit_bytes = BYTES / 100 * percents[id.number() as usize - 1];
            observed.free_bytes.insert(id, limit_bytes.saturating_sub(count as u64 * BYTES));
            observed.memory.insert(
                id,
                MemberMemory {
                    limit_bytes,
                    excess_bytes_max: limit_bytes / 2,
                    ..MemberMemory::default()
                },
            );
        }
        match plan(map, &cluster.reports, &observed) {
            Some(change) => cluster.apply_change(change),
            None => return cluster.placements().map(node_numbers).collect(),
        }
    }
}

fn recover_all(cluster: &mut FakeCluster) {
    for at in 0..cluster.cluster_map.partitions.len() as u16 {
        let survivor = node(node_numbers(cluster.cluster_map.placement(partition(at)).unwrap())[0]);
        cluster.apply_change(MapChange::RecoverPartition {
            partition: PartitionId::new(at),
            generation: Generation::new(2),
            survivor,
        });
    }
}

#[test]
fn recovered_partitions_return_to_their_full_nodes() {
    for count in 3..=7 {
        let mut cluster = FakeCluster::new(count.into(), count);
        let places = &mut FormerPlaces::default();
        let before = settle(&mut cluster, places, &[9000; 7]);
        recover_all(&mut cluster);
        assert_eq!(settle(&mut cluster, places, &[290; 7]), before);
    }
}

#[test]
fn a_node_with_a_much_lower_limit_gets_its_replica_back_unless_another_has_room() {
    for (spare_percent, has_room) in [(10, false), (200, true)] {
        let mut cluster = FakeCluster::new(4, 1);
        let places = &mut FormerPlaces::default();
        let before = settle(&mut cluster, places, &[200, 200, 200, 10]);
        recover_all(&mut cluster);
        let after = settle(&mut cluster, places, &[200, 200, 10, spare_percent]);
        assert_eq!(after, if has_room { vec![vec![1, 2, 4]] } else { before });
    }
}

#[test]
fn a_member_exceeds_its_limit_only_for_a_reason() {
    for (case, percents, replicas_min, expected) in [
        ("as full as the holder", [90, 90, 89], 1, &[1, 2][..]),
        ("writes continue", [200, 80, 90], 1, &[1]),
        ("the minimum", [200, 80, 90], 2, &[1, 3]),
        ("another has room", [200, 110, 90], 2, &[1, 2]),
        ("far too small", [200, 50, 50], 2, &[1]),
    ] {
        let mut cluster = FakeCluster::new(3, 1);
        cluster.settle();
        recover_all(&mut cluster);
        cluster.cluster_map.settings.replicas_min = replicas_min;
        let placed = settle(&mut cluster, &mut FormerPlaces::default(), &percents);
        assert_eq!(placed, [expected], "{case}");
    }
}
