//! The removal of dead members while other faults continue.

use std::time::Duration;

use scatterhoard_check::failure::Failure::Liveness;
use scatterhoard_ring::PersistenceMode;
use scatterhoard_sim::{Cluster, DiskFault, Outage, ProcessState};

const SECOND: Duration = Duration::from_secs(1);

/// Crashes a node this often. Each new process has another name and address.
fn crash_loop(cluster: &mut Cluster, mut node: usize, count: usize) {
    for _ in 0..count {
        cluster.crash(node);
        node = cluster.join();
        cluster.set_join_list(node, &[1, 2]);
        cluster.wait_until("it has joined", |it| it.process_state(node) == ProcessState::Member);
    }
}

fn assert_repaired_after_crash_loop(mut cluster: Cluster) {
    cluster.set("k", "v").acked();
    crash_loop(&mut cluster, 3, 4);
    cluster.wait_until("most members are dead", |it| it.members_known_to(1) == 7);
    cluster.wait_stable();
    cluster.crash(2);
    cluster.wait_until("the others serve", |it| it.set("other", "v").is_acked());
    assert_eq!(cluster.get("k").as_deref(), Some("v"));
}

#[test]
fn the_dead_members_of_a_crash_loop_are_removed() {
    let builder = Cluster::builder(3).partitions(1).replace_after(15 * SECOND);
    assert_repaired_after_crash_loop(builder.build(1));
}

#[test]
fn a_recovered_controller_removes_the_dead_members_of_a_crash_loop() {
    let builder = Cluster::builder(3).partitions(1).replace_after(15 * SECOND);
    let mut cluster = builder.persistence(PersistenceMode::Always).build(2);
    cluster.end_processes(&[1, 2], Outage::Kill);
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_until("the controller is recovered", |it| it.nodes_at_generation(2).len() == 3);
    cluster.wait_stable();
    assert_repaired_after_crash_loop(cluster);
}

#[test]
fn the_named_command_removes_a_crash_loop_of_one_folder_from_before_a_recovery() {
    let builder = Cluster::builder(3).partitions(1).replace_after(10 * SECOND);
    let mut cluster = builder.persistence(PersistenceMode::Always).build(4);
    cluster.set("k", "v").acked();
    let mut last = 3;
    for _ in 0..4 {
        cluster.crash(last);
        let disk = cluster.disk(last);
        last = cluster.join();
        cluster.mount(last, Some(disk));
        cluster.set_join_list(last, &[1, 2]);
        cluster.wait_until("it has joined", |it| it.process_state(last) == ProcessState::Member);
    }
    cluster.end_processes(&[1, 2], Outage::Kill);
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_until("the controller is recovered", |it| it.nodes_at_generation(2).len() == 3);
    cluster.wait(20 * SECOND);
    assert_eq!(cluster.members_known_to(last), 7, "the controller reaches too few members");

    // This node does not lead the controller.
    assert!(cluster.run_named_command(last), "{Liveness} the status names no way out");
    cluster.wait_until("they are removed", |it| it.members_known_to(last) == 3 && it.is_stable());
    assert_eq!(cluster.get("k").as_deref(), Some("v"));
}

#[test]
fn a_dead_member_is_removed_while_the_leader_keeps_changing() {
    let mut cluster = Cluster::builder(4).partitions(1).replace_after(15 * SECOND).build(3);
    cluster.crash(4);
    for _ in 0..4 {
        cluster.wait(7 * SECOND);
        let leader = cluster.controller_leader();
        cluster.freeze(&[leader], 2 * SECOND);
    }
    assert_eq!(cluster.members_known_to(1), 3, "{Liveness} the dead member stays");
}

#[test]
fn the_last_node_to_reconnect_after_a_long_outage_stays() {
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(15 * SECOND).build(4);
    [1, 2].into_iter().for_each(|node| cluster.isolate(node));
    cluster.wait(25 * SECOND);
    cluster.heal();
    cluster.isolate(3);
    cluster.wait_until("two nodes serve", |it| it.set("k", "v").is_acked());
    cluster.wait(6 * SECOND);
    assert_eq!(cluster.members_known_to(1), 3);
}

#[test]
fn a_node_that_dies_while_it_receives_an_only_copy_is_removed() {
    let builder = Cluster::builder(2).replicas(1).partitions(3);
    let mut cluster = builder.persistence(PersistenceMode::Always).build(5);
    for key in ["a", "b", "c"] {
        cluster.set(key, "v").acked();
    }
    let target = cluster.join();
    cluster.disk(target).fail(DiskFault::NewPartitionFiles);
    cluster.wait(3 * SECOND);
    cluster.crash(target);
    cluster.wait_stable();
    for key in ["a", "b", "c"] {
        assert_eq!(cluster.get(key).as_deref(), Some("v"));
    }
}

#[test]
fn a_dead_member_is_removed_after_a_drain_has_made_it_the_only_planned_voter() {
    // The controller keeps one of the two.
    for (dead, survivor) in [(2, 3), (3, 2)] {
        let mut cluster = Cluster::builder(3).partitions(1).replace_after(5 * SECOND).build(5);
        cluster.set("k", "v").acked();
        cluster.crash(dead);
        cluster.request_leave_by_http(1).unwrap();
        cluster.wait_until("n1 has left", |it| it.process_state(1) == ProcessState::Left);
        cluster.wait_until("one member is left", |it| it.members_known_to(survivor) == 1);
        cluster.wait_until("it serves", |it| it.try_send(survivor, "GET k") == "v");
    }
}
