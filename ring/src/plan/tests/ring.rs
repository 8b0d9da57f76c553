//! The effect of the ring and of weights on placements.

use super::driver::{Driver, SLOTS};
use super::*;
use crate::{PartitionCount, Slot, ring_points, ring_position};

#[test]
fn another_ring_gives_another_placement() {
    for count in [PartitionCount::Auto, PartitionCount::Fixed(24)] {
        let nodes_of_slots = |seed, virtual_nodes| -> Vec<_> {
            let mut driver = Driver::with_count(3, 1, count);
            (driver.map.settings.hash_seed, driver.map.partitioning.virtual_nodes) =
                (seed, virtual_nodes);
            let map = driver.grown_to(10).map;
            let slots = (0..Slot::COUNT).step_by(128).filter_map(Slot::new);
            slots
                .map(|slot| node_numbers(&map.partitions[&map.partition_of(slot)].placement))
                .collect()
        };
        let first = nodes_of_slots(0, 64);
        assert_eq!(nodes_of_slots(0, 64), first);
        for other in [nodes_of_slots(1, 64), nodes_of_slots(0, 16)] {
            let differing = first.iter().zip(&other).filter(|(one, other)| one != other).count();
            assert!(differing > first.len() / 3, "{count}: {differing} of {}", first.len());
        }
    }
}

#[test]
fn a_lost_replica_goes_to_the_first_node_on_the_walk_that_has_room() {
    let mut driver = Driver::new(3, 1).grown_to(12);
    apply_change(&mut driver.map, MapChange::RemoveMember { node: node(12) });
    let map = &mut driver.map;
    let (id, nodes) = loop {
        match plan(map, &driver.reports, &driver.observed).unwrap() {
            MapChange::SetPlacement { group: GroupId::Partition(id), nodes, .. } => {
                break (id, nodes);
            }
            other => apply_change(map, other),
        }
    };
    let (points, position) = (ring_points(&driver.map), ring_position(&driver.map, id).unwrap());
    let (before, after) = points.split_at(points.partition_point(|it| it.position < position));
    let partition = &driver.map.partitions[&id];
    let first = after.iter().chain(before).map(|it| it.node).find(|&it| {
        let stored = driver.slots(it).0 + f64::from(partition.slots.len());
        partition.placement.replica_on(it).is_none() && stored <= 1.09 * 3.0 * SLOTS / 11.0
    });
    assert_eq!(nodes.last().copied(), first);
}

#[test]
fn a_weight_multiplies_the_points_of_a_node() {
    let mut driver = Driver::new(3, 1);
    driver.join_with_weight(2, 250);
    driver.join_with_weight(3, 10);
    for (virtual_nodes, counts) in [(100, [100, 250, 10]), (1, [1, 3, 1])] {
        driver.map.partitioning.virtual_nodes = virtual_nodes;
        let points = ring_points(&driver.map);
        assert!(points.is_sorted_by_key(|it| it.position));
        assert_eq!(
            [1, 2, 3].map(|it| points.iter().filter(|point| point.node == node(it)).count()),
            counts
        );
    }
}

#[test]
fn the_position_of_a_partition_depends_on_its_slots_and_not_on_its_id() {
    let (auto, fixed) = (Driver::new(3, 1).grown_to(3).map, cluster_map(3, 3));
    let positions = |map: &crate::ClusterMap| -> BTreeSet<_> {
        map.partitions.keys().filter_map(|&id| ring_position(map, id)).collect()
    };
    assert!(auto.partitions.keys().all(|id| !fixed.partitions.contains_key(id)));
    assert_eq!((positions(&auto), positions(&auto).len()), (positions(&fixed), 3));
}

/// Adds nodes with these weights to one with weight 1, and checks each node's slots against its part of the weights.
fn assert_proportional(count: PartitionCount, replicas: u8, weights: &[u16]) {
    let mut driver = Driver::with_count(replicas, 1, count);
    for (number, &weight) in (2..).zip(weights) {
        driver.join_with_weight(number, weight);
        driver.settle();
        let is_few = driver.map.partitions.len() as u64 <= 8 * number;
        assert!(is_few || count != PartitionCount::Auto, "{weights:?}: {:?}", driver.sizes());
    }
    let weights: Vec<_> = [100].iter().chain(weights).map(|&it| f64::from(it)).collect();
    let mut shares = vec![0.0; weights.len()];
    // The slots that a heavy node cannot store go to the others.
    for _ in 0..=replicas {
        let missing = SLOTS * f64::from(replicas) - shares.iter().sum::<f64>();
        let open: f64 = shares.iter().zip(&weights).filter(|it| *it.0 < SLOTS).map(|it| it.1).sum();
        shares
            .iter_mut()
            .zip(&weights)
            .for_each(|(it, weight)| *it = SLOTS.min(*it + missing * weight / open));
    }
    for ((number, weight), share) in (1..).zip(&weights).zip(shares) {
        let (stored, led) = driver.slots(node(number));
        for ratio in [stored / share, led / SLOTS * weights.iter().sum::<f64>() / weight] {
            assert!(
                (0.9..=1.1).contains(&ratio),
                "{count}, {number} of {weights:?}: {stored}, {led}"
            );
        }
    }
}

#[test]
fn weights_give_proportional_shares() {
    for count in [PartitionCount::Auto, PartitionCount::Fixed(128)] {
        assert_proportional(count, 3, &[100, 200, 200, 50, 150]);
        assert_proportional(count, 3, &[100, 100, 1000]);
    }
}

proptest! {
    #![proptest_config(proptest_config(32))]

    #[test]
    fn any_weights_give_proportional_shares(
        replicas in 1..=4_u8,
        weights in prop::collection::vec(prop_oneof![10..=1000_u16, 50..=200_u16], 4..10),
    ) {
        assert_proportional(PartitionCount::Auto, replicas, &weights);
    }
}
