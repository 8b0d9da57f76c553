//! Changes of the number of replicas, and of the minimum.

use super::driver::Driver;
use crate::ProbedDisk::{NearlyFull, Unsynced, Working};
use crate::fixture::{
    FakeCluster, apply_change, cluster_map, latest, node, node_numbers, partition, set_placement,
    set_replicas,
};
use crate::{MapChange, Observed, PartitionCount, plan, surplus_holders};

fn set(cluster: &mut FakeCluster, replicas: u8, min: u8) {
    cluster.apply_change(set_replicas(&cluster.cluster_map, replicas, min));
}

/// One partition on the nodes 1, 2 and 3, of which 1 leads.
fn three_replicas() -> FakeCluster {
    let mut map = latest(cluster_map(3, 1));
    apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(1)));
    let mut cluster = FakeCluster::from_map(map);
    cluster.settle();
    cluster
}

/// The nodes of the partition when the plan has ended, without further reports.
fn remaining(cluster: &FakeCluster, observe: impl Fn(&mut Observed)) -> Vec<u64> {
    let (mut map, mut observed) =
        (cluster.cluster_map.clone(), cluster.observed(cluster.alive.clone()));
    observe(&mut observed);
    while let Some(change) = plan(&map, &cluster.reports, &observed) {
        apply_change(&mut map, change);
    }
    node_numbers(map.placement(partition(0)).unwrap())
}

#[test]
fn partitions_follow_the_number_and_the_controller_does_not() {
    for count in [PartitionCount::Auto, PartitionCount::Fixed(12)] {
        let mut driver = Driver::with_count(1, 1, count).grown_to(6);
        driver.map = latest(driver.map);
        let controller = driver.map.controller.clone();
        for (replicas, min) in [(3, 2), (5, 5), (2, 1), (7, 3), (1, 1)] {
            let change = set_replicas(&driver.map, replicas, min);
            apply_change(&mut driver.map, change);
            driver.settle();
            for it in driver.map.partitions.values() {
                assert_eq!(it.placement.replicas.len(), usize::from(replicas.min(6)), "{count}");
            }
            assert_eq!(driver.map.settings.replicas_min, min);
            assert_eq!(driver.map.controller, controller);
        }
    }
}

#[test]
fn a_higher_minimum_waits_until_that_many_live_replicas_vote() {
    let mut cluster = three_replicas();
    set(&mut cluster, 4, 4);
    cluster.settle();
    assert_eq!(cluster.cluster_map.pending_replicas_min, Some(4), "a member is missing");
    cluster.join(4, "");
    cluster.apply_change(set_placement(partition(0), &[1, 2, 3, 4], Some(1)));
    assert_eq!(cluster.plan(), None, "its replica does not vote");
    cluster.report();
    assert_eq!(cluster.plan(), Some(MapChange::EnforceReplicasMin { replicas_min: 4 }));
    cluster.alive.remove(&node(4));
    assert_eq!(cluster.plan(), None, "it would reject writes after its removal");
}

#[test]
fn the_replica_that_stays_has_the_data_and_a_working_disk() {
    let mut cluster = three_replicas();
    set(&mut cluster, 1, 1);
    assert_eq!(remaining(&cluster, |_| {}), [1]);
    assert_eq!(remaining(&cluster, |it| it.failed_disks = [node(1), node(2)].into()), [3]);
    let voter = cluster.cluster_map.placement(partition(0)).unwrap().replica_on(node(2)).unwrap();
    let report = cluster.reports.get_mut(&partition(0)).unwrap();
    (report.leader, report.voters) = (voter, [voter].into());
    assert_eq!(remaining(&cluster, |_| {}), [2]);
}

#[test]
fn a_probe_of_the_disks_orders_the_surplus_replicas_and_keeps_none() {
    let mut cluster = three_replicas();
    set(&mut cluster, 1, 1);
    let holders = surplus_holders(&cluster.cluster_map, &cluster.plan().unwrap());
    assert_eq!(holders, Some([1, 2, 3].map(node).into()));
    for (disks, kept) in [
        ([NearlyFull, Unsynced, Working], 3),
        ([Unsynced, NearlyFull, Unsynced], 2),
        ([Unsynced; 3], 1),
        ([NearlyFull; 3], 1),
    ] {
        let probe = |it: &mut Observed| it.probed_disks = (1..).map(node).zip(disks).collect();
        assert_eq!(remaining(&cluster, probe), [kept], "{disks:?}");
    }
}

#[test]
fn no_replica_is_removed_without_a_leader_or_while_a_node_is_silent() {
    let mut cluster = three_replicas();
    set(&mut cluster, 1, 1);
    assert_eq!(remaining(&cluster, |it| it.disconnected = [node(1)].into()), [1, 2, 3]);
    cluster.reports.remove(&partition(0));
    assert_eq!(remaining(&cluster, |_| {}), [1, 2, 3]);
}
