//! Starts from files while a node stays absent, or just before one dies.

use scatterhoard_check::failure::Failure::{Durability, Liveness};
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::DiskFault::{NewPartitionFiles, Stalled, SyncsStalled};
use scatterhoard_sim::Outage::{Kill, PowerCut, Stop};
use scatterhoard_sim::{Cluster, Port, ProcessState, SimDisk, Traffic};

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
fn always_does_not_acknowledge_with_one_copy_after_a_lasting_fault_of_the_other_disk() {
    let mut cluster = builder(2, Always).partitions(1).replace_after(20 * SECOND).build(seed());
    cluster.set("k", "v").acked();
    cluster.end_processes(&[1, 2], Stop);
    cluster.disk(2).fail(NewPartitionFiles);
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait(90 * SECOND);
    assert_eq!(cluster.get("k").as_deref(), Some("v"));
    assert!(!cluster.set("k", "w").is_acked(), "{Durability} it has one copy");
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
    ALL.into_iter().filter(|&it| it != leader).for_each(|it| cluster.disk(it).fail(SyncsStalled));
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
    it.assert_waits(1, ":16379 in --join: start each such node");
    let advice = it.cluster.unready_reasons(1) + &it.cluster.lost_groups(1);
    assert!(!advice.contains("--ended"), "{advice}");
}

#[test]
fn a_member_returns_at_a_new_address_while_the_only_other_one_is_drained() {
    for (replicas, mode) in [(1, Always), (3, EverySecond)] {
        let builder = builder(2, mode).replicas(replicas).partitions(1);
        let mut cluster = builder.replace_after(5 * SECOND).build(seed());
        cluster.set("k", "kept").acked();
        cluster.wait(2 * SECOND);
        let drained = cluster.controller_leader();
        cluster.kill(3 - drained);
        // The controller plans its only voter on the dead member, which it then cannot remove.
        cluster.request_leave_by_http(drained).unwrap();
        cluster.wait(10 * SECOND);
        let moved = cluster.move_to_new_host(3 - drained);
        cluster.set_join_list(moved, &[drained]);
        cluster.wait(10 * SECOND);
        assert!(cluster.run_named_command(drained), "{Liveness} the status names no way out");
        cluster.wait_until("it has left", |it| it.process_state(drained) == ProcessState::Left);
        cluster.wait_until("the other one serves", |it| it.try_send(moved, "GET k") == "kept");
    }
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

#[test]
fn a_node_that_stops_before_its_first_copy_starts_at_a_new_address() {
    let mut cluster = builder(2, EverySecond).build(seed());
    cluster.set("k", "v").acked();
    let late = 3 - cluster.controller_leader();
    cluster.end_processes(&[late], Stop);
    cluster.disk(late).fail(NewPartitionFiles);
    cluster.restart(late);
    cluster.wait_until("it joins", |it| it.process_state(late) == ProcessState::Member);
    cluster.wait(2 * SECOND);
    cluster.end_processes(&[1, 2], Stop);
    cluster.disk(late).repair();
    [1, 2].into_iter().for_each(|node| cluster.change_peer_address(node));
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait_stable();
    assert_eq!(cluster.get("k").as_deref(), Some("v"), "{Durability}");
}

/// Three nodes after a power cut, and the one with the best copy of the controller.
fn with_best_copy() -> (Cluster, usize) {
    let mut cluster = builder(3, Always).partitions(1).build(seed());
    cluster.set("k", "v").acked();
    let best = cluster.controller_leader();
    ALL.into_iter().filter(|&it| it != best).for_each(|node| cluster.crash(node));
    send(&mut cluster, best, "CONFIG SET lost-majority continue");
    cluster.crash(best);
    (cluster, best)
}

#[track_caller]
fn assert_serves(cluster: &mut Cluster, node: usize) {
    cluster.wait_until("the majority serves", |it| it.try_send(node, "SET new 1") == "OK");
    assert_eq!(send(cluster, node, "GET k"), "v", "{Durability}");
}

#[test]
fn a_node_behind_a_firewall_does_not_start_the_cluster() {
    let (mut cluster, best) = with_best_copy();
    [Traffic::Tcp, Traffic::Udp].into_iter().for_each(|it| cluster.block(it, &ALL, &[best]));
    ALL.into_iter().for_each(|node| cluster.restart(node));
    assert_serves(&mut cluster, best % 3 + 1);
    cluster.heal();
    cluster.wait_stable();
}

#[test]
fn a_node_that_cannot_reach_the_candidate_does_not_prevent_the_start() {
    let (mut cluster, best) = with_best_copy();
    cluster.block(Traffic::Tcp, &[best % 3 + 1], &ALL);
    ALL.into_iter().for_each(|node| cluster.restart(node));
    assert_serves(&mut cluster, best);
    assert!(
        send(&mut cluster, best, "CONFIG GET lost-majority").contains("continue"),
        "it has won"
    );
}

#[test]
fn a_leader_that_reaches_a_minority_removes_no_member() {
    // The three that restart may not count. Five others are still more than the four that the leader reaches.
    let mut cluster = builder(12, Always).replicas(1).partitions(1).build(seed());
    let mut minority = Vec::from_iter(cluster.controller_voters().into_iter().take(3));
    cluster.end_processes(&minority, Kill);
    minority.iter().for_each(|&node| cluster.restart(node));
    cluster.wait_until("the controller is recovered", |it| it.nodes_at_generation(2).len() == 12);
    cluster.wait_stable();
    // Each group keeps its quorum.
    let mut voters = Vec::from_iter(cluster.controller_voters());
    voters.sort_by_key(|it| !minority.contains(it));
    minority = voters[..3].to_vec();
    minority.push(cluster.leader_of("k"));
    let mut majority = cluster.nodes();
    majority.retain(|it| !minority.contains(it));
    cluster.split(&minority, &majority);
    cluster.wait(12 * SECOND);
    assert_eq!(cluster.members_known_to(minority[0]), 12, "{Durability} the majority is removed");
}

#[test]
fn a_disk_that_hangs_at_the_start_is_named_and_then_counts_as_absent() {
    let (mut cluster, best) = with_best_copy();
    let other = best % 3 + 1;
    cluster.disk(best).set_latency(SECOND);
    cluster.restart(best);
    cluster.wait_until("it verifies", |it| it.unready_reasons(best).contains("verif"));
    cluster.disk(best).fail(Stalled);
    ALL.into_iter().filter(|&it| it != best).for_each(|node| cluster.restart(node));
    cluster.wait(2 * SECOND);
    let reasons = cluster.unready_reasons(other);
    assert!(reasons.contains(&format!("waits for n{best}")), "{reasons}");
    assert_serves(&mut cluster, other);
    cluster.disk(best).repair();
    cluster.wait_stable();
}

#[test]
fn status_names_the_command_that_ends_a_wait_after_a_removal() {
    for loses_disk in [false, true] {
        let mut cluster = builder(3, EverySecond).partitions(1).build(seed());
        cluster.crash(3);
        cluster.wait_until("n3 is removed", |it| it.members_known_to(2) == 2 && it.is_stable());
        assert_eq!(send(&mut cluster, 2, "SET k v\nSAVE"), "OK\nOK");
        cluster.crash(1);
        if loses_disk {
            cluster.mount(1, Some(SimDisk::new(seed())));
            cluster.restart(1);
        } else {
            cluster.crash(2);
            [2, 3].into_iter().for_each(|node| cluster.restart(node));
        }
        cluster.wait(15 * SECOND);
        assert_ne!(send(&mut cluster, 2, "SET new 1"), "OK", "{Durability} it does not wait");
        assert!(cluster.run_named_command(2));
        assert_serves(&mut cluster, 2);
    }
}

#[test]
fn the_status_names_the_command_if_the_only_replicas_return_at_new_addresses() {
    let mut cluster = builder(3, Always).replicas(1).partitions(3).build(seed());
    let keys = ["a", "b", "c"];
    keys.iter().for_each(|key| _ = cluster.set(key, "kept").acked());
    let survivor = cluster.controller_leader();
    let others = Vec::from_iter(ALL.into_iter().filter(|&it| it != survivor));
    // Each is admitted again, and crashes before its partition is recovered.
    for &node in &others {
        cluster.kill(node);
        cluster.restart(node);
        while !matches!(cluster.process_state(node), ProcessState::Member) {
            cluster.wait(SECOND / 1000);
        }
        cluster.crash(node);
    }
    // Gossip must have noticed the crashes, or the names would be refused.
    cluster.wait(15 * SECOND);
    for node in others {
        let moved = cluster.move_to_new_host(node);
        cluster.set_join_list(moved, &[survivor]);
    }
    cluster.wait(15 * SECOND);
    cluster.wait_until("the named commands end the wait", |it| {
        it.run_named_command(survivor);
        keys.iter().all(|key| send(it, survivor, &format!("GET {key}")) == "kept")
    });
}
