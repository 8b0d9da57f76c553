//! Restarts and absent nodes without data folders.

use std::time::Duration;

use scatterhoard_check::failure::Failure::{Durability, Invariant};
use scatterhoard_ring::PersistenceMode::EverySecond;
use scatterhoard_sim::{Cluster, Outage, ProcessState, StateFault};

const SECOND: Duration = Duration::from_secs(1);
const CONTINUE: &str = "CONFIG SET lost-majority continue";

fn with_key(mut cluster: Cluster) -> Cluster {
    cluster.set("k", "v").acked();
    cluster.wait(2 * SECOND);
    cluster
}

fn three_nodes(seed: u64) -> Cluster {
    with_key(Cluster::builder(3).partitions(1).build(seed))
}

#[track_caller]
fn assert_serves(cluster: &mut Cluster, node: usize) {
    cluster.wait_until("a write succeeds", |it| it.send_once(node, "SET {k}new 1") == "OK");
    assert_eq!(cluster.send_once(node, "GET k"), "v", "{Durability}");
}

#[test]
fn machines_that_were_off_for_long_continue_with_the_survivor() {
    for count in [2, 3] {
        let mut cluster = with_key(Cluster::builder(count).partitions(1).build(60));
        (1..count).for_each(|node| cluster.crash(node));
        cluster.wait(10 * SECOND);
        (1..count).for_each(|node| cluster.restart(node));
        assert_serves(&mut cluster, count);
    }
}

#[test]
fn a_survivor_that_has_missed_a_decision_waits_also_if_the_files_could_not_be_written() {
    for fault in [None, Some(StateFault::Full)] {
        let mut cluster = three_nodes(61);
        cluster.isolate(3);
        [1, 2].into_iter().for_each(|node| cluster.set_state_fault(node, fault));
        cluster.wait_until("n3 is removed", |it| it.members_known_to(1) == 2);
        cluster.end_processes(&[1, 2], Outage::PowerCut);
        cluster.wait(5 * SECOND);
        cluster.heal();
        [1, 2].into_iter().for_each(|node| cluster.restart(node));
        cluster.wait(8 * SECOND);
        assert!(cluster.nodes_at_generation(2).is_empty(), "{Durability} a decision is given up");
        assert!(cluster.lost_groups(3).contains("waits for an operator"));
    }
}

#[test]
fn a_voter_that_cannot_change_its_file_does_not_count_for_the_controller() {
    let mut cluster = three_nodes(62);
    let leader = cluster.controller_leader();
    let broken = [leader, leader % 3 + 1];
    broken.into_iter().for_each(|node| cluster.set_state_fault(node, Some(StateFault::ReadOnly)));
    cluster.join();
    cluster.wait(4 * SECOND);
    assert_eq!(cluster.members_known_to(leader), 3, "{Durability} the files lack a decision");
    assert_serves(&mut cluster, leader);
    broken.into_iter().for_each(|node| cluster.set_state_fault(node, None));
    cluster.wait_stable();
}

#[test]
fn a_clean_restart_beside_an_absent_node_loses_nothing() {
    for (offsets, pause_ms) in
        [([1, 2], 0), ([1, 2], 500), ([1, 2], 2000), ([0, 1], 700), ([1, 0], 0), ([0, 1], 6000)]
    {
        let builder = Cluster::builder(3).replace_after(600 * SECOND).leave_timeout(4 * SECOND);
        let mut cluster = with_key(builder.build(63));
        let leader = cluster.controller_leader();
        let [absent, stopped] = offsets.map(|it| (leader + it - 1) % 3 + 1);
        cluster.crash(absent);
        cluster.wait(Duration::from_millis(pause_ms));
        cluster.end_processes(&[stopped], Outage::Stop);
        cluster.restart(stopped);
        assert_serves(&mut cluster, 6 - absent - stopped);
    }
}

#[test]
fn a_crash_beside_an_absent_node_continues_only_with_the_setting() {
    let mut cluster = three_nodes(64);
    cluster.isolate(1);
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait(20 * SECOND);
    assert_eq!(cluster.generation_of("k"), 1, "{Durability} it does not wait");
    assert!(cluster.lost_groups(2).contains(CONTINUE));
    assert!(cluster.send_once(3, "CONFIG SET lost-majority yes").contains("wait, continue"));
    assert_eq!(cluster.send_once(3, CONTINUE), "OK");
    assert!(cluster.send_once(2, "CONFIG GET lost-majority").contains("continue"));
    assert_serves(&mut cluster, 3);
    cluster.heal();
    cluster.wait_until("n1 is back", |it| it.members_known_to(3) == 3 && it.is_stable());
}

/// Three nodes, and the two with the replicas of the key.
fn two_replicas(seed: u64) -> (Cluster, [usize; 2]) {
    let mut cluster = with_key(Cluster::builder(3).replicas(2).partitions(1).build(seed));
    let voters = cluster.voters_of("k");
    (cluster, [voters[0].0, voters[1].0])
}

#[test]
fn two_replicas_without_a_link_continue_with_the_third_node() {
    let (mut cluster, [one, other]) = two_replicas(65);
    let third = 6 - one - other;
    while cluster.controller_leader() != third {
        let leader = cluster.controller_leader();
        cluster.pause(leader);
        cluster.wait(2 * SECOND);
        cluster.resume(leader);
        cluster.wait_stable();
    }
    cluster.split(&[one], &[other]);
    cluster.wait(2 * SECOND);
    assert_serves(&mut cluster, third);
    cluster.wait_until("the third node has a replica", |it| {
        it.voters_of("k").iter().any(|(node, voters)| *node == third && voters.len() == 2)
    });
    cluster.heal();
    cluster.wait_stable();
}

#[test]
fn the_only_node_that_reaches_both_others_may_restart() {
    for mode in [None, Some(EverySecond)] {
        let builder = Cluster::builder(3).partitions(1);
        let mut cluster =
            with_key(mode.into_iter().fold(builder, |it, mode| it.persistence(mode)).build(71));
        cluster.split(&[1], &[3]);
        cluster.wait(6 * SECOND);
        cluster.kill(2);
        cluster.restart(2);
        cluster.wait_until("n2 joins", |it| it.process_state(2) == ProcessState::Member);
        assert_serves(&mut cluster, 2);
        cluster.heal();
        cluster.wait_stable();
    }
}

#[test]
fn a_removed_node_joins_again_but_creates_no_cluster() {
    let mut cluster = three_nodes(66);
    let remove = |cluster: &mut Cluster| {
        cluster.isolate(1);
        cluster.wait_until("n1 is removed", |it| it.members_known_to(2) == 2);
        cluster.wait(2 * SECOND);
        cluster.heal();
        cluster.wait_until("n1 starts again", |it| it.process_state(1) == ProcessState::Joining);
    };
    remove(&mut cluster);
    cluster.wait_until("n1 is back", |it| it.members_known_to(2) == 3 && it.is_stable());
    assert_serves(&mut cluster, 1);

    remove(&mut cluster);
    cluster.end_processes(&[2, 3], Outage::Kill);
    [2, 3].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait(8 * SECOND);
    let has_exited = matches!(cluster.process_state(1), ProcessState::Refused(_));
    assert!(has_exited, "{Invariant} it has a new cluster");
}

#[test]
fn a_partition_that_waits_does_not_stop_the_repair_of_the_others() {
    let mut cluster = Cluster::builder(5).partitions(5).build(67);
    let keys = ["a", "b", "c", "d", "e", "f"];
    let dead = Vec::from_iter(cluster.voters_of("a").into_iter().take(2).map(|it| it.0));
    cluster.end_processes(&dead, Outage::PowerCut);
    let key = keys
        .into_iter()
        .find(|key| cluster.voters_of(key).len() == 2)
        .expect("it has lost one replica");
    cluster.wait_until("that one is replaced", |it| {
        let voters = it.voters_of(key);
        let names = Vec::from_iter(voters.iter().map(|(node, _)| format!("n{node}")));
        voters.len() == 3 && voters.iter().all(|(_, known)| *known == names)
    });
    let leader = cluster.controller_leader();
    assert_eq!((cluster.members_known_to(leader), cluster.generation_of("a")), (5, 1));
}

#[test]
fn an_operator_can_recover_at_a_node_that_is_no_member() {
    for restarted in [&[2][..], &[1, 2]] {
        let mut cluster = three_nodes(68);
        cluster.crash(3);
        cluster.end_processes(restarted, Outage::Kill);
        if restarted.len() == 1 {
            cluster.delete_state(2);
        } else {
            cluster.reset_invariants();
        }
        restarted.iter().for_each(|&node| cluster.restart(node));
        cluster.wait(6 * SECOND);
        assert!(cluster.lost_groups(2).contains("waits for n3"));
        assert!(cluster.confirm_ended(2, "n1").is_err());
        cluster.confirm_ended(2, "n3").unwrap();
        if restarted.len() == 1 {
            cluster.confirm_ended(2, "n2").unwrap();
        }
        cluster.wait_until("a write succeeds", |it| it.send_once(2, "SET new 1") == "OK");
    }
}

#[test]
fn the_fencing_token_of_a_write_that_was_given_up_is_not_issued_again() {
    let token = |it: &mut Cluster, node| it.send_once(node, "HOARD.SET lock me VERSION");
    let mut cluster = three_nodes(69);
    assert_eq!(cluster.send_once(1, CONTINUE), "OK");
    let absent = cluster.leader_of("k");
    let (crashed, behind) = (absent % 3 + 1, (absent + 1) % 3 + 1);
    cluster.wait(SECOND);
    cluster.isolate(behind);
    let lost: u64 = token(&mut cluster, absent).parse().unwrap();
    cluster.end_processes(&[absent, crashed], Outage::PowerCut);
    cluster.heal();
    cluster.restart(crashed);
    assert_serves(&mut cluster, behind);
    assert_eq!(cluster.send_once(behind, "GET lock"), "nil");
    assert!(token(&mut cluster, behind).parse::<u64>().unwrap() > lost, "{Durability}");
}

#[test]
fn a_recent_contact_does_not_outweigh_positions_that_are_ahead() {
    let mut cluster =
        with_key(Cluster::builder(3).partitions(1).replace_after(60 * SECOND).build(70));
    cluster.isolate(3);
    cluster.wait_until("the others decide", |it| it.send_once(1, CONTINUE) == "OK");
    // The new database is a generation.
    cluster.send_once(1, "SELECT 1\nSET k v");
    cluster.end_processes(&[1, 2], Outage::PowerCut);
    cluster.wait(4 * SECOND);
    cluster.heal();
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    cluster.wait(6 * SECOND);
    assert!(cluster.lost_groups(3).contains("has the last decisions of"), "{Durability}");
    assert!(cluster.run_named_command(3));
    assert_serves(&mut cluster, 3);
}

#[test]
fn a_survivor_of_a_short_cut_continues_unless_it_has_missed_a_member_or_a_generation() {
    let mut cluster =
        with_key(Cluster::builder(3).partitions(3).replace_after(30 * SECOND).build(72));
    cluster.isolate(3);
    cluster.wait_until("the others decide", |it| it.send_once(1, CONTINUE) == "OK");
    cluster.wait(5 * SECOND);
    cluster.end_processes(&[1, 2], Outage::Kill);
    cluster.heal();
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    assert_serves(&mut cluster, 3);
}

#[test]
fn status_names_the_command_for_an_only_voter_that_fails_during_a_reboot() {
    let mut cluster = three_nodes(73);
    cluster.end_processes(&[3], Outage::Stop);
    cluster.wait_stable();
    let voter = cluster.controller_leader();
    cluster.kill(voter);
    cluster.restart(3);
    cluster.wait(12 * SECOND);
    assert!(cluster.nodes_at_generation(2).is_empty(), "{Durability} the voter may be alive");
    assert!(cluster.summary_of(3 - voter).contains(&format!("`hoard recover --ended n{voter}`")));
    assert!(cluster.run_named_command(3), "it is no member yet");
    assert_serves(&mut cluster, 3 - voter);
}
