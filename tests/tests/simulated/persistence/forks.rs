//! Two histories of one cluster: from nodes that were given up, and from folders that were copied or set back.

use scatterhoard_check::failure::Failure::{Durability, Invariant};
use scatterhoard_ring::PersistenceMode::Always;
use scatterhoard_sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_sim::{Cluster, DiskFault, ProcessState, SimDisk, Traffic};

use super::{ALL, SECOND, builder, seed};

const PAIR: [usize; 2] = [2, 3];
const FORK: &str = "has another history since generation 2";

fn three_nodes() -> Cluster {
    let mut cluster = builder(3, Always).partitions(1).build(seed());
    cluster.end_invariants();
    set(&mut cluster, 1, "first");
    cluster
}

#[track_caller]
fn set(cluster: &mut Cluster, node: usize, value: &str) {
    cluster.wait_until("it serves", |it| it.try_send(node, &format!("SET k {value}")) == "OK");
}

#[track_caller]
fn assert_has(cluster: &mut Cluster, node: usize, value: &str) {
    cluster.wait_until("it serves", |it| it.try_send(node, "SET probe 1") == "OK");
    assert_eq!(cluster.try_send(node, "GET k"), value, "{Durability} at n{node}");
}

fn start(cluster: &mut Cluster, nodes: &[usize]) {
    nodes.iter().for_each(|&node| cluster.restart(node));
}

fn give_up(cluster: &mut Cluster, at: usize, nodes: &[usize]) {
    for node in nodes {
        cluster
            .wait_until("it is given up", |it| it.confirm_ended(at, &format!("n{node}")).is_ok());
    }
}

fn status(cluster: &mut Cluster, node: usize) -> String {
    cluster.http(node, "GET", "/api/status")
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, node: usize) {
    cluster.wait_until("the start ends", |it| it.process_state(node) != ProcessState::Joining);
    let state = cluster.process_state(node);
    let is_refused = matches!(&state, ProcessState::Refused(it) if it.contains(&format!("n1 {FORK}")) && it.contains("given up"));
    assert!(is_refused, "{Invariant} n{node} is {state:?}");
}

/// The pair is down, given up and cut off.
fn with_survivor() -> Cluster {
    let mut cluster = three_nodes();
    cluster.end_processes(&PAIR, PowerCut);
    give_up(&mut cluster, 1, &PAIR);
    set(&mut cluster, 1, "survivor");
    cluster.isolate(1);
    cluster
}

fn restart_alone(cluster: &mut Cluster) {
    cluster.end_processes(&[1], Stop);
    cluster.set_join_list(1, &[]);
    cluster.restart(1);
    assert_has(cluster, 1, "survivor");
}

#[test]
fn a_pair_that_was_given_up_stops_when_the_survivor_reaches_it() {
    let mut cluster = with_survivor();
    start(&mut cluster, &PAIR);
    set(&mut cluster, 2, "of-the-pair");
    cluster.heal();
    cluster.block(Traffic::Udp, &ALL, &ALL);
    cluster.block(Traffic::Tcp, &PAIR, &[1]);
    cluster.wait(4 * SECOND);
    for node in PAIR {
        assert_eq!(cluster.process_state(node), ProcessState::Removed, "{Invariant}");
    }
    cluster.heal();
    // More starts than a folder remembers.
    PAIR.into_iter().for_each(|node| cluster.set_join_list(node, &[1]));
    for _ in 0..66 {
        start(&mut cluster, &PAIR);
        PAIR.into_iter().for_each(|node| assert_refused(&mut cluster, node));
    }
    assert_has(&mut cluster, 1, "survivor");

    cluster.kill(1);
    start(&mut cluster, &PAIR);
    assert_has(&mut cluster, 2, "of-the-pair");
}

#[test]
fn a_pair_that_was_given_up_does_not_start_beside_a_survivor_with_a_new_cluster_id() {
    let mut cluster = with_survivor();
    restart_alone(&mut cluster);
    PAIR.into_iter().for_each(|node| cluster.set_join_list(node, &PAIR));
    cluster.heal();
    start(&mut cluster, &PAIR);
    PAIR.into_iter().for_each(|node| assert_refused(&mut cluster, node));
}

#[test]
fn a_member_that_was_given_up_without_a_recovery_of_the_controller_reports_the_new_cluster_id() {
    let mut cluster = builder(2, Always).replicas(1).partitions(2).build(seed());
    cluster.end_invariants();
    cluster.isolate(1);
    give_up(&mut cluster, 1, &[2]);
    set(&mut cluster, 1, "survivor");
    cluster.wait(10 * SECOND);
    restart_alone(&mut cluster);
    cluster.heal();
    cluster.wait(5 * SECOND);
    assert_eq!(cluster.cluster_ids().len(), 2);
    assert!(status(&mut cluster, 2).contains(&format!("n1 {FORK}")), "{Invariant}");
}

#[test]
fn a_survivor_restarts_beside_a_pair_that_was_given_up() {
    let mut cluster = with_survivor();
    restart_alone(&mut cluster);
    start(&mut cluster, &PAIR);
    set(&mut cluster, 2, "pair");
    cluster.end_processes(&[1], Stop);
    cluster.heal();
    cluster.set_join_list(1, &ALL);
    cluster.restart(1);
    assert_has(&mut cluster, 1, "survivor");
}

#[test]
fn a_pair_waits_for_a_survivor_that_only_calls_it_and_then_joins() {
    let mut cluster = with_survivor();
    cluster.heal();
    cluster.block(Traffic::Tcp, &PAIR, &[1]);
    start(&mut cluster, &PAIR);
    cluster.wait(10 * SECOND);
    assert!(cluster.unready_reasons(2).contains("n1 has given this node up"), "{Invariant}");
    cluster.heal();
    assert_has(&mut cluster, 2, "survivor");
}

#[test]
fn both_sides_serve_and_report_it_if_both_gave_up_nodes_or_their_cluster_ids_differ() {
    for do_both_give_up in [true, false] {
        let mut cluster = with_survivor();
        start(&mut cluster, &PAIR);
        match do_both_give_up {
            true => give_up(&mut cluster, 2, &[1]),
            false => restart_alone(&mut cluster),
        }
        set(&mut cluster, 2, "pair");
        cluster.heal();
        cluster.wait(10 * SECOND);
        for (node, value) in [(1, "survivor"), (2, "pair"), (3, "pair")] {
            assert_has(&mut cluster, node, value);
            assert!(status(&mut cluster, node).contains(FORK), "{Invariant} at n{node}");
            assert!(cluster.is_ready_as_seen_by(node), "a warning changes no status code");
        }
        cluster.end_processes(&PAIR, Kill);
        cluster.wait(3 * SECOND);
        assert!(!status(&mut cluster, 1).contains(FORK));
    }
}

/// Starts nodes with these disks at new addresses. They have only each other in `--join`.
fn start_copies(cluster: &mut Cluster, disks: &[SimDisk]) -> Vec<usize> {
    let copies = Vec::from_iter(disks.iter().map(|_| cluster.join()));
    for (&node, disk) in copies.iter().zip(disks) {
        cluster.mount(node, Some(disk.clone()));
        cluster.set_join_list(node, &copies);
    }
    copies
}

#[test]
fn copies_beside_their_originals_become_another_cluster() {
    let mut cluster = three_nodes();
    cluster.end_processes(&ALL, Stop);
    let mut disks = Vec::from(ALL.map(|node| cluster.disk(node).duplicate()));
    disks.push(SimDisk::new(seed()));
    start(&mut cluster, &ALL);
    set(&mut cluster, 1, "original");
    let copies = start_copies(&mut cluster, &disks);
    cluster.set_join_list(copies[0], &[]);
    cluster.kill(copies[1]);
    cluster.wait(3 * SECOND);
    assert!(cluster.unready_reasons(copies[0]).contains("its cluster answers at"), "{Invariant}");
    cluster.restart(copies[1]);
    assert_has(&mut cluster, copies[3], "first");
    set(&mut cluster, copies[0], "copy");
    assert_has(&mut cluster, 1, "original");
    assert_eq!(cluster.members_known_to(1), 3, "{Invariant}");
}

#[test]
fn a_moved_folder_joins_without_a_list_if_it_has_no_successor() {
    let mut cluster = three_nodes();
    cluster.end_processes(&[1], Kill);
    // Until then, gossip keeps its name in use.
    cluster.wait(4 * SECOND);
    let moved = cluster.move_to_new_host(1);
    assert_has(&mut cluster, moved, "first");
}

/// A copy of the first folder serves with the id of the original, which it does not reach.
fn with_isolated_copy() -> (Cluster, usize) {
    let mut cluster = three_nodes();
    let disk = cluster.disk(1).duplicate();
    let copy = start_copies(&mut cluster, &[disk])[0];
    cluster.isolate(copy);
    give_up(&mut cluster, copy, &ALL);
    set(&mut cluster, copy, "copy");
    (cluster, copy)
}

#[test]
fn a_quorum_proves_that_a_descendant_is_a_fork() {
    let (mut cluster, copy) = with_isolated_copy();
    // The node with the original folder would recognize its copy.
    cluster.kill(1);
    cluster.wait(2 * SECOND);
    cluster.heal();
    cluster.wait_until("both know", |it| [2, copy].iter().all(|&at| status(it, at).contains(FORK)));
    cluster.wait(3 * SECOND);
    cluster.freeze(&[2], 5 * SECOND);
    assert_has(&mut cluster, 3, "first");
    assert_has(&mut cluster, copy, "copy");
}

#[test]
fn a_copy_that_still_lists_an_original_cannot_write_to_it() {
    let mut cluster = builder(3, Always).replicas(1).partitions(1).build(seed());
    cluster.end_invariants();
    set(&mut cluster, 1, "first");
    let leader = cluster.leader_of("k");
    let others = Vec::from_iter(ALL.into_iter().filter(|&it| it != leader));
    let disks = Vec::from_iter(others.iter().map(|&it| cluster.disk(it).duplicate()));
    let copies = start_copies(&mut cluster, &disks);
    cluster.split(&ALL, &copies);
    give_up(&mut cluster, copies[0], &others);
    cluster
        .wait_until("the copies start", |it| it.process_state(copies[0]) == ProcessState::Member);
    cluster.heal();
    for _ in 0..10 {
        cluster.try_send(copies[0], "SET k copy");
        cluster.wait(SECOND / 2);
    }
    assert_has(&mut cluster, leader, "first");
}

#[test]
fn an_original_does_not_follow_its_copy_after_a_power_cut() {
    let (mut cluster, copy) = with_isolated_copy();
    cluster.end_processes(&ALL, PowerCut);
    cluster.heal();
    start(&mut cluster, &PAIR);
    cluster.wait(8 * SECOND);
    assert!(cluster.unready_reasons(2).contains("stop it if it is a copy"), "{Durability}");
    // Only this node can recognize the copy of its folder.
    cluster.restart(1);
    ALL.into_iter().for_each(|node| assert_has(&mut cluster, node, "first"));
    assert_has(&mut cluster, copy, "copy");
}

#[test]
fn the_only_newer_folder_is_set_aside_and_can_be_started() {
    let mut cluster = three_nodes();
    cluster.wait(SECOND);
    let old = PAIR.map(|node| (node, cluster.disk(node).duplicate()));
    set(&mut cluster, 1, "only-here");
    cluster.wait(SECOND);
    cluster.end_processes(&ALL, PowerCut);
    old.into_iter().for_each(|(node, disk)| cluster.mount(node, Some(disk)));
    start(&mut cluster, &PAIR);
    assert_has(&mut cluster, 2, "first");

    let disk = cluster.disk(1);
    disk.fail(DiskFault::NewPartitionFiles);
    cluster.restart(1);
    cluster.wait(8 * SECOND);
    assert!(disk.contains("only-here"), "{Durability} without room, it deletes nothing");
    assert!(status(&mut cluster, 1).contains("/data/set-aside: "), "{Durability}");
    disk.repair();
    cluster.wait_stable();
    cluster.wait_for_old_files_deleted();
    assert!(status(&mut cluster, 2).contains("/data/set-aside/1-epoch-1."), "{Durability}");

    let copy = start_copies(&mut cluster, &disk.sets_aside())[0];
    cluster.isolate(copy);
    give_up(&mut cluster, copy, &ALL);
    assert_has(&mut cluster, copy, "only-here");
}

#[test]
fn the_oldest_set_stays_and_a_start_with_all_folders_makes_none() {
    let mut cluster = three_nodes();
    for (value, first) in
        [("zeroth", &ALL[..]), ("oldest", &PAIR), ("second", &PAIR), ("newest", &PAIR)]
    {
        set(&mut cluster, 1, value);
        cluster.wait(SECOND);
        cluster.end_processes(&ALL, PowerCut);
        start(&mut cluster, first);
        assert_has(&mut cluster, 2, value);
        start(&mut cluster, &ALL[..ALL.len() - first.len()]);
        cluster.wait_stable();
    }
    assert_eq!(ALL.map(|node| cluster.disk(node).sets_aside().len()), [2, 0, 0], "{Durability}");
    let sets = cluster.disk(1).sets_aside();
    assert!(sets[0].contains("oldest") && !sets[0].contains("second"), "{Durability}");
    assert!(sets[1].contains("newest"), "{Durability}");
}

#[test]
fn a_folder_is_set_aside_if_only_its_partition_was_recovered_without_it() {
    let mut cluster = builder(3, Always).replicas(1).partitions(1).build(seed());
    set(&mut cluster, 1, "only-here");
    let node = cluster.leader_of("k");
    cluster.crash(node);
    give_up(&mut cluster, node % 3 + 1, &[node]);
    assert_has(&mut cluster, node % 3 + 1, "nil");
    cluster.restart(node);
    cluster.wait_stable();
    cluster.wait_for_old_files_deleted();
    assert!(cluster.disk(node).contains("only-here"), "{Durability}");
}
