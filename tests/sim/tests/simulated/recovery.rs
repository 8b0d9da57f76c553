//! Groups that lose the majority of their replicas, in simulated time: they recover without replicas that
//! have provably ended, and a timeout alone never creates a new generation.

use std::collections::BTreeSet;
use std::time::Duration;

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_check::history::{Action, Answer};
use scatterhoard_check::linear;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::{ClusterSettings, ClusterVersion, PersistenceMode};
use scatterhoard_sim::{Cluster, Port};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn two_restarted_nodes_of_three_recover_the_data_of_the_third() {
    let mut cluster = Cluster::builder(3).replace_after(30 * SECOND).build(40);
    for key in ["a", "b", "c", "d", "e", "f"] {
        cluster.set(key, "kept").acked();
    }
    cluster.wait(SECOND);
    for (one, other) in [(1, 2), (2, 3)] {
        cluster.kill(one);
        cluster.kill(other);
        cluster.wait(3 * SECOND);
        cluster.restart(one);
        cluster.restart(other);
        cluster.wait_stable();
        for key in ["a", "b", "c", "d", "e", "f"] {
            assert_eq!(cluster.get(key), Some("kept".to_owned()));
        }
    }
    assert_eq!(cluster.generation_of("a"), 3);
    assert_linearizable(&cluster);
}

#[test]
fn the_data_is_recovered_after_two_of_three_machines_crash() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(41);
    cluster.set("k", "v").acked();
    cluster.wait(SECOND);
    cluster.crash(1);
    cluster.crash(2);
    cluster.wait(5 * SECOND);
    cluster.restart(1);
    cluster.restart(2);
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v".to_owned()));
}

#[test]
fn either_node_of_two_can_restart_without_data_loss() {
    let mut cluster = Cluster::builder(2).replace_after(30 * SECOND).build(42);
    cluster.set("k", "v").acked();
    cluster.wait(SECOND);
    // The controller has a single replica, on one of them.
    for node in [1, 2, 1, 2] {
        cluster.kill(node);
        cluster.wait(SECOND);
        cluster.restart(node);
        cluster.wait_stable();
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
    }
}

#[test]
fn log_entries_beyond_the_known_commit_index_are_recovered() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(43);
    cluster.set("k", "v0").acked();
    let leader = cluster.leader_of("k");
    let (survivor, lagging) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.split(&[lagging], &[leader, survivor]);
    // Acknowledged by the leader and the survivor, which does not have the new commit index yet.
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "v1")).acked();
    cluster.crash(leader);
    cluster.crash(lagging);
    cluster.heal();
    cluster.wait(2 * SECOND);
    cluster.restart(leader);
    cluster.restart(lagging);
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    assert_linearizable(&cluster);
}

#[test]
fn a_survivor_that_leaves_before_its_generation_serves_is_not_replaced() {
    let builder = || Cluster::builder(3).partitions(1).replace_after(60 * SECOND);
    let with_disks = builder().persistence(PersistenceMode::EverySecond);
    for builder in [builder(), with_disks.version_max(ClusterVersion::new(2))] {
        let mut cluster = builder.build(46);
        cluster.set("k", "v").acked();
        cluster.wait(SECOND);
        cluster.hold_tasks_at(3, Failpoint::BeforeBootstrap);
        [1, 2].into_iter().for_each(|node| cluster.kill(node));
        [1, 2].into_iter().for_each(|node| cluster.restart(node));
        cluster.wait_until("n3 is to continue the partition", |it| it.generation_of("k") == 2);
        cluster.wait_until("n3 is drained", |it| it.drain(3, 3));
        cluster.wait(10 * SECOND);
        assert_eq!(cluster.generation_of("k"), 2, "{Durability} it is recovered twice");
        assert!(cluster.leaders_of("k").is_empty(), "the generation has not begun");

        cluster.resume(3);
        cluster.wait_until("n3 has left", |it| it.members_known_to(1) == 2 && it.is_stable());
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
        assert_eq!(cluster.generation_of("k"), 2);
    }
}

#[test]
fn a_new_generation_serves_only_after_the_longest_lease_of_the_old_one() {
    let lease = Duration::from_millis(ClusterSettings::default().election_ms_max.into());
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(60 * SECOND).build(47);
    cluster.set("k", "v").acked();
    cluster.wait(SECOND);
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    [1, 2].into_iter().for_each(|node| cluster.restart(node));
    let mut undecided_at = cluster.elapsed();
    cluster.wait_until("the partition is recovered", |it| {
        let (now, is_decided) = (it.elapsed(), it.generation_of("k") == 2);
        undecided_at = if is_decided { undecided_at } else { now };
        is_decided
    });
    cluster.wait_until("the generation begins", |it| {
        it.counts().get("partition generations created") > 0
    });
    assert!(cluster.elapsed() - undecided_at >= lease, "{Durability} an old lease may be valid");
}

#[test]
fn unreachable_replicas_do_not_cause_a_new_generation() {
    let mut cluster = Cluster::builder(3).build(44);
    cluster.set("k", "v").acked();
    cluster.crash(1);
    cluster.crash(2);
    // Twenty times as long as it takes to remove a member with a quorum.
    cluster.wait(100 * SECOND);
    let result = cluster.execute_on(3, Port::AnyKey, Action::set("k", "alone"));
    assert!(!result.is_acked(), "one of three is no majority: {result:?}");
    assert_eq!(cluster.generation_of("k"), 1);

    // Nodes that are only isolated return unchanged.
    let mut cluster = Cluster::builder(3).build(45);
    cluster.set("k", "v").acked();
    cluster.isolate(1);
    cluster.isolate(2);
    cluster.wait(100 * SECOND);
    for node in 1..=3 {
        let result = cluster.execute_on(node, Port::AnyKey, Action::set("k", "alone"));
        assert!(!result.is_acked(), "one of three is no majority: {result:?}");
    }
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v".to_owned()));
    assert_eq!(cluster.generation_of("k"), 1);
    assert_linearizable(&cluster);
}

#[test]
fn a_restarted_replica_does_not_replace_an_unreachable_one_in_a_recovery() {
    let mut cluster = Cluster::builder(3).replace_after(30 * SECOND).build(46);
    cluster.set("k", "v0").acked();
    cluster.wait(SECOND);
    let leader = cluster.leader_of("k");
    let (restarted, remaining) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.split(&[remaining], &[leader, restarted]);
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "v1")).acked();
    cluster.kill(restarted);
    cluster.restart(restarted);
    cluster.isolate(leader);
    cluster.wait(SECOND);
    cluster.heal();
    cluster.isolate(leader);
    // `remaining` detects that `restarted` has ended, but has no information about the leader, which has the write.
    cluster.wait(60 * SECOND);
    assert_eq!(cluster.generation_of("k"), 1);
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    assert_linearizable(&cluster);
}

#[test]
fn a_removed_node_that_is_unaware_of_its_removal_creates_no_generation() {
    let mut cluster = Cluster::builder(3).replace_after(10 * SECOND).build(47);
    cluster.set("k", "old").acked();
    // While node 3 is isolated, it is removed, and the cluster continues with nodes 4 and 5.
    cluster.isolate(3);
    cluster.wait(SECOND);
    cluster.join();
    cluster.join();
    cluster.split(&[3], &[4, 5]);
    cluster.wait_until("it is all on others", |cluster| {
        let voters = cluster.voters_of("k");
        voters
            .iter()
            .filter(|(node, _)| *node != 3)
            .all(|(_, voters)| voters.len() == 3 && !voters.contains(&"n3".to_owned()))
    });
    // A removed voter loses its name before it is replaced.
    cluster.wait(2 * SECOND);
    cluster.execute_on(4, Port::AnyKey, Action::set("k", "new")).acked();
    // The network partition changes: node 3 detects that nodes 1 and 2 have ended, and has no other members
    // in its cluster map.
    cluster.kill(1);
    cluster.kill(2);
    cluster.heal();
    cluster.split(&[1, 2, 3], &[4, 5]);
    cluster.restart(1);
    cluster.restart(2);
    cluster.wait(30 * SECOND);
    for node in [1, 2, 3] {
        let result =
            cluster.execute_on(node, Port::AnyKey, Action::set("k", "by an outdated node"));
        assert!(!result.is_acked(), "n{node} does not know what became of the cluster: {result:?}");
    }
    assert_eq!(cluster.generation_of("k"), 1);
    cluster.heal();
    // Node 3 learns that it was removed, and reports that it ends. The others no longer wait for it.
    cluster.wait_until("those who know found what is lost", |cluster| {
        cluster.execute_on(4, Port::AnyKey, Action::get("k")).is_acked()
    });
    let result = cluster.execute_on(4, Port::AnyKey, Action::get("k")).acked();
    assert_eq!(result, Answer::Value(Some("new".into())));
    assert_linearizable(&cluster);
}

#[test]
fn new_members_get_no_replicas_while_an_old_member_does_not_know_them() {
    // As above, but too fast for any member to be removed.
    let mut cluster = Cluster::builder(3).replace_after(30 * SECOND).clients(1).build(49);
    cluster.set("k", "old").acked();
    cluster.isolate(3);
    cluster.join();
    cluster.join();
    cluster.split(&[3], &[4, 5]);
    let mut writer = cluster.client_for_node(2, 4, Port::AnyKey);
    let writes = cluster.spawn(2, async move {
        for count in 0..200 {
            let _told = writer.execute(Action::set("k", format!("new-{count}"))).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    cluster.wait(5 * SECOND);
    assert!(cluster.voters_of("k").iter().all(|(node, _)| *node < 4));
    cluster.kill(1);
    cluster.kill(2);
    cluster.heal();
    cluster.split(&[1, 2, 3], &[4, 5]);
    // Their last positions would make node 3 wait.
    [1, 2].into_iter().for_each(|node| cluster.delete_state(node));
    cluster.restart(1);
    cluster.restart(2);
    // No other node can have data: node 3 may create a new generation, and only node 3 does.
    cluster.wait_until("3 founds", |cluster| cluster.generation_of("k") > 1);
    cluster.wait(5 * SECOND);
    for node in [1, 2, 3] {
        cluster.execute_on(node, Port::AnyKey, Action::append("k", "+"));
    }
    cluster.heal();
    cluster.wait_task(&writes);
    cluster.wait_stable();
}

#[test]
fn a_crash_of_a_new_node_during_its_membership_change_loses_no_data() {
    for offset_ms in (440..520).step_by(20) {
        let mut cluster = Cluster::builder(1).replace_after(30 * SECOND).build(900);
        cluster.set("k", "v").acked();
        cluster.join();
        cluster.wait(Duration::from_millis(offset_ms));
        // At two of these offsets, the membership change that makes it a voter is in progress.
        cluster.crash(2);
        cluster.wait(3 * SECOND);
        cluster.restart(2);
        cluster.wait_stable();
        assert_eq!(cluster.get("k"), Some("v".to_owned()), "{offset_ms}");
    }
}

/// Creates eight nodes with one partition, whose only replica is on a node without a controller replica;
/// `None` if this seed does not lead to that. Also returns the controller's voters and the partition's
/// leader.
fn led_outside_the_controller(seed: u64) -> Option<(Cluster, BTreeSet<usize>, usize)> {
    let mut cluster =
        Cluster::builder(8).replace_after(10 * SECOND).replicas(1).partitions(1).build(seed);
    // The partition moves from the bootstrap node to another one.
    cluster.leave(1);
    cluster.wait_stable();
    cluster.wait_until("five controller voters", |cluster| cluster.controller_voters().len() == 5);
    cluster.wait(2 * SECOND);
    let (controller, leader) = (cluster.controller_voters(), cluster.leader_of("k"));
    (!controller.contains(&leader)).then_some((cluster, controller, leader))
}

/// Restarts the controller, until one of the two other nodes has recovered it. Returns the slow one, unless that was the creator.
fn recover_with_slow_promiser(
    cluster: &mut Cluster,
    controller: &BTreeSet<usize>,
    bootstrap_node: usize,
) -> Option<usize> {
    let promiser = (2..=8).find(|it| *it != bootstrap_node && !controller.contains(it))?;
    cluster.set("k", "old").acked();
    cluster.wait(2 * SECOND);
    cluster.slow_down(promiser, Duration::from_millis(150));
    cluster.wait(2 * SECOND);
    for &node in controller {
        cluster.kill(node);
    }
    cluster.wait(Duration::from_millis(300));
    for &node in controller {
        cluster.restart(node);
    }
    // `promiser` has given its promise, but has not received the generation that was created with it.
    let deadline = cluster.elapsed() + 30 * SECOND;
    while cluster.nodes_at_generation(2).is_empty() && cluster.elapsed() < deadline {
        cluster.wait(Duration::from_millis(4));
    }
    let creators = cluster.nodes_at_generation(2);
    assert_eq!(creators.len(), 1, "{creators:?}");
    (creators == [bootstrap_node]).then_some(promiser)
}

#[test]
fn a_promised_generation_is_not_created_twice() {
    let prepare = |seed| {
        let (mut cluster, controller, leader) = led_outside_the_controller(seed)?;
        let promiser = recover_with_slow_promiser(&mut cluster, &controller, leader)?;
        Some((cluster, controller, leader, promiser))
    };
    let (mut cluster, controller, bootstrap_node, promiser) =
        (1013..1063).find_map(prepare).expect("one of seven is the leader and the creator");
    let mut outdated: Vec<_> = controller.iter().copied().chain([promiser]).collect();
    cluster.split(&[bootstrap_node], &outdated);
    let new_node = cluster.join();
    cluster.split(&[new_node], &outdated);
    // A minority removes nobody by itself.
    cluster.wait_until("only two are left", |cluster| {
        outdated
            .iter()
            .for_each(|it| drop(cluster.confirm_ended(bootstrap_node, &format!("n{it}"))));
        cluster.members_known_to(bootstrap_node) == 2
    });
    cluster.wait(3 * SECOND);
    cluster.leave(bootstrap_node);
    cluster.wait(15 * SECOND);
    cluster.execute_on(new_node, Port::AnyKey, Action::set("k", "new")).acked();
    // The node that created the generation restarts on the other side of the network partition: `promiser`
    // detects that all the others have ended.
    cluster.heal();
    outdated.push(bootstrap_node);
    cluster.split(&[new_node], &outdated);
    cluster.restart(bootstrap_node);
    for _ in 0..30 {
        cluster.wait(SECOND);
        let result =
            cluster.execute_on(promiser, Port::AnyKey, Action::set("k", "by an outdated node"));
        assert!(!result.is_acked(), "{result:?}");
    }
    let result = cluster.execute_on(new_node, Port::AnyKey, Action::get("k")).acked();
    assert_eq!(result, Answer::Value(Some("new".into())));
}

#[test]
fn a_waiting_node_reports_which_cluster_map_it_needs() {
    let mut cluster = Cluster::builder(3).replace_after(30 * SECOND).build(901);
    cluster.set("k", "v").acked();
    cluster.wait(SECOND);
    // While node 1 is isolated, the others commit a change, and all nodes that have it fail. Node 2 has
    // restarted, and has only heard of it.
    cluster.split(&[1], &[2, 3]);
    cluster.wait(2 * SECOND);
    let joined = cluster.join();
    cluster.split(&[1], &[joined]);
    cluster.wait(2 * SECOND);
    cluster.crash(joined);
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait(2 * SECOND);
    cluster.kill(3);
    cluster.heal();
    cluster.wait(SECOND);
    cluster.restart(3);
    cluster.wait_until("it is said whom 1 waits for", |cluster| {
        cluster.describe().contains("waits for a node that has cluster map 1.")
    });
    assert_eq!(cluster.generation_of("k"), 1);
    cluster.wait_until("the named commands end the wait", |cluster| {
        cluster.run_named_command(1);
        cluster.nodes_at_generation(2).contains(&1)
    });
}

#[test]
fn the_epoch_of_a_cluster_that_has_ended_blocks_no_recovery_of_the_next() {
    let mut cluster = Cluster::builder(3).by_hand().replicas(1).build(902);
    let ended = cluster.cluster_ids();
    let restart_majority = |cluster: &mut Cluster| {
        cluster.kill(2);
        cluster.kill(3);
        cluster.restart(2);
        cluster.restart(3);
    };
    restart_majority(&mut cluster);
    cluster.wait_stable();
    // The new processes receive an epoch of the second generation from node 1, which ends before it can admit them.
    restart_majority(&mut cluster);
    cluster.wait(SECOND / 2);
    cluster.kill(1);
    cluster.reset_invariants();
    cluster.restart(1);
    cluster.wait_stable();
    assert_ne!(cluster.cluster_ids(), ended);

    let keys = ["a", "b", "c", "d", "e", "f"];
    let key = keys.into_iter().find(|key| cluster.leader_of(key) == 1).expect("node 1 has a key");
    cluster.kill(1);
    cluster.wait(SECOND);
    cluster.restart(1);
    cluster.wait_stable();
    cluster.set(key, "again").acked();
}

#[test]
fn an_unreachable_node_with_the_last_replica_is_not_removed() {
    let mut cluster = Cluster::builder(5).partitions(1).replace_after(12 * SECOND).build(48);
    cluster.set("k", "kept").acked();
    cluster.wait(SECOND);
    let holders: Vec<_> = cluster.voters_of("k").into_iter().map(|(node, _)| node).collect();
    let [isolated, one, other] = holders[..] else { panic!("{holders:?} hold it") };
    cluster.isolate(isolated);
    // One after the other, so that the controller always has a majority and continues to make decisions.
    for node in [one, other] {
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait(6 * SECOND);
    }
    cluster.wait(20 * SECOND);
    assert!(!cluster.execute_on(one, Port::AnyKey, Action::get("k")).is_acked());
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("kept".to_owned()));
}

#[test]
fn a_partition_without_surviving_replicas_starts_empty() {
    let mut cluster = Cluster::builder(3).replicas(1).build(48);
    let keys = ["a", "b", "c", "d", "e", "f"];
    for key in keys {
        cluster.set(key, "v").acked();
    }
    let node = cluster.leader_of("a");
    let lost: Vec<_> = keys.into_iter().filter(|key| cluster.leader_of(key) == node).collect();
    cluster.kill(node);
    cluster.wait(SECOND);
    cluster.restart(node);
    cluster.wait_stable();
    for key in keys {
        let kept = (!lost.contains(&key)).then(|| "v".to_owned());
        assert_eq!(cluster.get(key), kept, "{key}");
    }
    cluster.set("a", "again").acked();
}

#[track_caller]
fn assert_linearizable(cluster: &Cluster) {
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{verdict}");
}
