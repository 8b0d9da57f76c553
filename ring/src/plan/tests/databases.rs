//! Unsharded databases in the balance of memory.

use super::driver::Driver;
use super::*;
use crate::PartitionCount;

const MIB: u64 = 1 << 20;

/// A balanced cluster with 1 GiB in the sharded database.
fn driver(size: u64) -> Driver {
    let mut driver = Driver::new(3, 1).grown_to(size);
    driver.slot_bytes = 64 << 10;
    driver
}

fn assert_even_memory(driver: &Driver) {
    let memory = driver.memory();
    assert!(memory.iter().all(|ratio| (0.9..=1.1).contains(ratio)), "{memory:?}");
}

#[test]
fn slots_make_room_for_a_growing_database() {
    let mut driver = driver(12);
    let group = driver.create_database(1, 0, 1);
    let mut moved = 0.0;
    for mib in (0..=320).step_by(16) {
        driver.database_bytes.insert(group, mib * MIB);
        moved += driver.settle().moved();
        assert_even_memory(&driver);
    }
    // Three nodes had 4,096 slots each, and now have room for 256.
    assert!(moved <= 1.25 * 3.0 * (4096.0 - 256.0), "{moved} slots moved");
}

#[test]
fn small_changes_of_sizes_stop_moving_data() {
    for size in [5, 8, 12] {
        let mut driver = driver(size);
        let group = driver.create_database(1, 0, 1);
        for round in 0..12 {
            driver.database_bytes.insert(group, (200 + round % 2 * 8) * MIB);
            let effects = driver.settle();
            assert!(round < 4 || effects.changes_count == 0, "{size}, round {round}: {effects:?}");
        }
    }
}

#[test]
fn a_few_keys_in_a_database_move_no_slots() {
    let mut driver = Driver::new(3, 1).grown_to(3);
    driver.slot_bytes = 0;
    driver.create_database(1, 2000, 1);
    let mut driver = driver.grown_to(6);
    driver.assert_balanced();
    driver.create_database(2, 2000, 4);
    assert_eq!(driver.settle().reshapes_count, 0);
}

#[test]
fn a_new_database_avoids_the_nodes_of_a_large_one() {
    let mut driver = driver(7);
    let large = driver.create_database(1, 300 * MIB, 1);
    driver.settle();
    let large = node_numbers(driver.map.placement(large).unwrap());
    let new = driver.create_database(2, 0, (1..=7).find(|it| !large.contains(it)).unwrap());
    driver.settle();
    assert!(node_numbers(driver.map.placement(new).unwrap()).iter().all(|it| !large.contains(it)));
}

#[test]
fn large_databases_on_the_same_nodes_move_apart() {
    let mut driver = driver(3);
    for index in 1..=3 {
        driver.create_database(index, 2048 * MIB, 1);
    }
    driver.settle();
    let driver = driver.grown_to(9);
    assert_even_memory(&driver);
}

#[test]
fn nothing_moves_while_reports_are_missing() {
    let mut driver = driver(8);
    let group = driver.create_database(1, 300 * MIB, 1);
    driver.settle();
    let mut only_database = driver.reports.clone();
    only_database.retain(|&it, _| it == group);
    let mut without_database = driver.reports.clone();
    without_database.remove(&group);
    for reports in [only_database, without_database] {
        assert_eq!(plan(&driver.map, &reports, &driver.observed), None);
    }
}

#[test]
fn with_a_fixed_number_of_partitions_a_large_database_moves_nothing() {
    let mut driver = Driver::with_count(3, 1, PartitionCount::Fixed(8)).grown_to(6);
    let group = driver.create_database(1, 0, 1);
    driver.settle();
    driver.database_bytes.insert(group, 1024 * MIB);
    assert_eq!(driver.settle().changes_count, 0);
}

proptest! {
    #![proptest_config(proptest_config(24))]

    #[test]
    fn planning_ends_with_few_partitions_for_any_sizes_of_databases(
        (size, zones) in (4..12_u64, 1..=3_u64),
        slot_bytes in prop_oneof![Just(0), 0..100_000_u64],
        sizes in prop::collection::vec((0..32_u32).prop_map(|bits| 3 << bits), 1..6),
    ) {
        let mut driver = Driver::new(3, zones).grown_to(size);
        driver.slot_bytes = slot_bytes;
        for (index, bytes) in (1..).zip(sizes) {
            driver.create_database(index, bytes, 1 + u64::from(index) % size);
            driver.settle();
        }
        prop_assert!(driver.map.partitions.len() as u64 <= 10 * size, "{:?}", driver.sizes());
    }
}
