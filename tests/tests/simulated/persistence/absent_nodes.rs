//! Starts from files while a node stays absent, or just before one dies.

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_tests::sim::DiskFault::{NewPartitionFiles, Stalled};
use scatterhoard_tests::sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_tests::sim::{Cluster, Port, ProcessState, SimDisk};

use super::{ALL, SECOND, Scenario, builder, sample, seed, send};

#[test]
fn any_node_may_die_after_the_first_write_that_follows_a_start() {
    let mut cluster =
        builder(3, EverySecond).partitions(1).replace_after(600 * SECOND).build(seed());
    cluster.end_processes(&ALL, Stop);
    for node in ALL {
        cluster.disk(node).slow_down(SECOND / 20);
        cluster.restart(node);
    }
    cluster.wait_until("a write is acknowledged", |it| it.set("first", "kept").is_acked());
    assert!(cluster.tolerates_one_loss(), "{Durability} a group depends on one node");
    let leader = cluster.leader_of("first");
    cluster.crash(leader);
    cluster.wait_until("the others serve", |it| it.set("second", "v").is_acked());
    assert_eq!(cluster.get("first").as_deref(), Some("kept"));
}

#[test]
fn a_short_fault_of_the_other_disks_does_not_let_the_sender_acknowledge_alone() {
    let mut cluster =
        builder(2, EverySecond).partitions(1).replace_after(20 * SECOND).build(seed());
    cluster.set("k", "v").acked();
    cluster.end_processes(&[1, 2], Stop);
    cluster.disk(2).fail(NewPartitionFiles);
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait(12 * SECOND);
    assert_eq!(cluster.get("k").as_deref(), Some("v"));
    assert!(!cluster.set("k", "w").is_acked(), "{Durability} it has one copy");
    cluster.wait_until("a lasting fault is not waited for", |it| it.set("k", "w").is_acked());
}

#[test]
fn second_copies_avoid_a_link_that_is_cut_at_a_start() {
    let cluster = builder(3, EverySecond).replicas(2).partitions(6).build(seed());
    let mut it = Scenario::with(cluster, EverySecond);
    it.end(&ALL, Stop);
    it.cluster.split(&[1], &[3]);
    it.start(&ALL);
    it.cluster.wait_until("all partitions accept writes", |it| it.is_node_ready(2));
    it.cluster.heal();
    it.verify();
}

#[test]
fn most_folders_continue_after_a_power_cut_within_the_bound_of_the_mode() {
    for (count, mode, has_empty_disk) in
        [(3, EverySecond, false), (3, Snapshot, true), (5, EverySecond, false)]
    {
        let mut it = Scenario::new(count, mode);
        let (mut nodes, lost) = (it.cluster.nodes(), it.cluster.leader_of("a"));
        it.end(&nodes, PowerCut);
        it.cluster.mount(lost, Some(SimDisk::new(seed())));
        nodes.retain(|&node| node != lost || has_empty_disk);
        it.start(&nodes);
        it.verify();
        let counts =
            nodes.iter().map(|&node| it.cluster.metric(node, "hoard_partitions_recovered_total"));
        assert!(counts.sum::<u64>() > 0, "the possible loss is counted");
    }
}

#[test]
fn one_folder_of_three_does_not_continue_a_partition() {
    let mut it = Scenario::with(builder(5, EverySecond).partitions(1).build(seed()), EverySecond);
    let (mut nodes, voters) = (it.cluster.nodes(), it.cluster.voters_of("a"));
    it.end(&nodes, PowerCut);
    it.cluster.mount(voters[0].0, Some(SimDisk::new(seed())));
    nodes.retain(|&node| node != voters[1].0);
    it.start(&nodes);
    it.cluster.wait(15 * SECOND);
    assert_eq!(it.cluster.generation_of("a"), 1, "{Durability} synced writes may be lost");
}

#[test]
fn a_waiting_cluster_names_the_setting_that_lets_it_continue() {
    let mut it = Scenario::new(3, EverySecond);
    it.cluster.isolate(1);
    it.allow_loss(it.cluster.elapsed());
    it.end(&[2], Kill);
    it.start(&[2]);
    it.cluster.wait(5 * SECOND);
    it.assert_waits(3, "lost-majority continue");
    assert_eq!(send(&mut it.cluster, 2, "CONFIG SET lost-majority continue"), "OK");
    it.appenders.verify(&mut it.cluster);
    it.cluster.heal();
    it.cluster.wait_until("n1 is back", |it| it.members_known_to(3) == 3 && it.is_stable());
    it.verify();
}

/// Returns the leader, which has the only working disk, and an unsaved write.
fn stall_followers(cluster: &mut Cluster) -> usize {
    cluster.wait(SECOND);
    let leader = cluster.leader_of("k");
    ALL.into_iter().filter(|&it| it != leader).for_each(|it| cluster.disk(it).fail(Stalled));
    cluster.set("k", "v").acked();
    leader
}

#[test]
fn waitaof_confirms_nothing_that_only_the_leader_has_synced() {
    let mut cluster = builder(3, EverySecond).partitions(1).build(seed());
    let leader = stall_followers(&mut cluster);
    assert_eq!(send(&mut cluster, leader, "WAITAOF 1 0 900"), "[0 0]", "{Durability}");
}

#[test]
fn a_save_on_one_node_survives_the_loss_of_that_node() {
    let mut cluster = builder(3, Snapshot).partitions(1).build(seed());
    cluster.wait(SECOND);
    let leader = cluster.leader_of("k");
    let connection = cluster.open_connection(leader, Port::Cluster);
    assert_eq!(cluster.send_command(&connection, "SET k saved\nSAVE"), "OK\nOK");
    cluster.end_processes(&ALL, PowerCut);
    ALL.into_iter().filter(|&it| it != leader).for_each(|it| cluster.restart(it));
    cluster.wait_stable();
    assert_eq!(cluster.get("k").as_deref(), Some("saved"), "{Durability}");
}

#[test]
fn a_removed_node_lets_one_of_the_other_two_continue() {
    for mode in sample([Always, EverySecond]) {
        let mut it = Scenario::new(3, mode);
        it.cluster.crash(3);
        it.cluster.wait_until("n3 is removed", |it| it.members_known_to(1) == 2 && it.is_stable());
        it.cluster.wait(SECOND);
        let leader = it.cluster.controller_leader();
        it.cluster.isolate(leader);
        it.cluster.wait(SECOND);
        it.assert_waits(3 - leader, "waits for");
        it.start(&[3]);
        it.appenders.verify(&mut it.cluster);
        it.cluster.heal();
        it.verify();
    }
}

#[test]
fn a_removed_node_that_was_only_cut_off_breaks_the_tie_too() {
    let mut it = Scenario::new(3, EverySecond);
    it.cluster.isolate(3);
    it.cluster.wait_until("n3 is removed", |it| it.members_known_to(1) == 2);
    it.cluster.wait(3 * SECOND);
    it.cluster.kill(1);
    it.cluster.heal();
    it.cluster.wait_until("n3 starts again", |it| it.process_state(3) == ProcessState::Joining);
    it.verify();
}

#[test]
fn cleanly_stopped_folders_start_at_new_addresses_as_a_cluster_that_the_originals_cannot_join() {
    let mut it = Scenario::new(3, EverySecond);
    let ids = it.cluster.cluster_ids();
    it.end(&ALL, Stop);
    let new = ALL.map(|node| it.cluster.move_to_new_host(node));
    for node in new {
        it.cluster.mount(node, Some(it.cluster.disk(node).duplicate()));
        it.cluster.set_join_list(node, &new);
    }
    it.verify();
    assert_ne!(it.cluster.cluster_ids()[0], ids[0], "{Durability} the originals have this id");
    it.cluster.set_join_list(1, &new);
    it.start(&[1]);
    it.assert_refused(1, &["it belongs to cluster"]);
}

#[test]
fn a_start_at_new_addresses_waits_for_all_of_the_join_list() {
    let mut it = Scenario::new(3, EverySecond);
    it.end(&ALL, Stop);
    let absent = it.cluster.join();
    it.cluster.kill(absent);
    ALL.into_iter().for_each(|node| it.cluster.change_peer_address(node));
    it.start(&ALL);
    it.assert_waits(1, "since its folder is at another address");
}

#[test]
fn a_clean_stop_counts_for_new_addresses_only_until_the_next_start() {
    let mut it = Scenario::new(3, EverySecond);
    it.end(&ALL, Stop);
    it.start(&ALL);
    it.verify();
    it.end(&ALL, Kill);
    ALL.into_iter().for_each(|node| it.cluster.change_peer_address(node));
    it.start(&ALL);
    it.assert_waits(1, "since its folder is at another address");
}
