//! Scripted tests of whole clusters in simulated time.

use std::time::Duration;

use scatterhoard_check::history::{Action, Answer};
use scatterhoard_check::linear;
use scatterhoard_sim::{Cluster, CommandResult, Port, ProcessState};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn an_acknowledged_write_survives_a_leader_crash() {
    let mut cluster = Cluster::builder(3).build(7);
    cluster.set("k", "v1").acked();
    let leader = cluster.leader_of("k");
    cluster.crash(leader);
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("k") != leader);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
}

#[test]
fn a_leader_without_a_quorum_lets_its_last_follower_vote() {
    let builder = Cluster::builder(5).replicas(5).partitions(1).replace_after(600 * SECOND);
    let mut cluster = builder.version_max(scatterhoard_node::ClusterVersion::new(3)).build(70);
    cluster.set("k", "v").acked();
    let old = cluster.leader_of("k");
    let others = Vec::from_iter((1..=5).filter(|&node| node != old));
    // With fast links, this follower would hold back the marked appends of the leader.
    cluster.slow_down(others[1], Duration::from_millis(80));
    cluster.crash(others[0]);
    cluster.split(&[old], &others[2..]);
    // With gossip, it would notice its broken links, and hand over.
    cluster.block(scatterhoard_sim::Traffic::Udp, &others, &[old]);
    // Each read makes the old leader ask for a quorum.
    cluster.wait_until("the three others have a leader", |cluster| {
        cluster.execute_on(old, Port::AnyKey, Action::get("k"));
        cluster.leaders_of("k").iter().any(|&(node, _)| node != old)
    });
}

#[test]
fn a_minority_refuses_writes_and_default_reads() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(8);
    cluster.set("k", "before").acked();
    let isolated = cluster.leader_of("k");
    cluster.isolate(isolated);
    cluster.wait_until("the majority has a leader", |cluster| cluster.leader_of("k") != isolated);

    for port in [Port::Cluster, Port::AnyKey] {
        let result = cluster.execute_on(isolated, port, Action::set("k", "by the minority"));
        assert!(!result.is_acked(), "a minority must not acknowledge: {result:?}");
        let result = cluster.execute_on(isolated, port, Action::get("k"));
        assert!(!result.is_acked(), "a minority must not answer reads: {result:?}");
    }
    let majority = cluster.leader_of("k");
    cluster.execute_on(majority, Port::Cluster, Action::set("k", "by the majority")).acked();

    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("by the majority".to_owned()));
    assert_linearizable(&cluster);
}

#[test]
fn an_isolated_leader_stops_serving_reads_before_a_new_leader_accepts_writes() {
    let mut cluster = Cluster::builder(3).clients(2).replace_after(60 * SECOND).build(9);
    cluster.set("k", "old").acked();
    let old = cluster.leader_of("k");
    cluster.isolate(old);
    // Clients query both sides continuously; the history shows whether the replies overlap incorrectly.
    let mut reader = cluster.client_for_node(2, old, Port::Cluster);
    let reads = cluster.spawn(2, async move {
        for _ in 0..300 {
            let _result = reader.execute(Action::get("k")).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    let mut writer = cluster.client_for_node(3, 1 + old % 3, Port::AnyKey);
    let writes = cluster.spawn(3, async move {
        let mut acked = 0;
        for count in 0..40 {
            let result = writer.execute(Action::set("k", format!("new-{count}"))).await;
            acked += usize::from(result.is_acked());
        }
        acked
    });
    assert!(cluster.wait_task(&writes) > 30);
    cluster.heal();
    cluster.wait_task(&reads);
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("new-39".to_owned()));
    assert_linearizable(&cluster);
}

#[test]
fn a_restarted_memory_only_node_does_not_vote_under_its_old_id() {
    // Two of three nodes have a write. One of them restarts empty while the other is unreachable. If it still
    // had its vote, it would form a majority with the third one, without the write.
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(10);
    cluster.set("k", "v0").acked();
    let leader = cluster.leader_of("k");
    let (holder, lagging) = (1 + leader % 3, 1 + (leader + 1) % 3);
    cluster.split(&[lagging], &[leader, holder]);
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "v1")).acked();
    cluster.crash(holder);
    cluster.isolate(leader);
    cluster.heal();
    cluster.isolate(leader);
    cluster.restart(holder);
    cluster.wait(20 * SECOND);
    for node in [holder, lagging] {
        let result = cluster.execute_on(node, Port::AnyKey, Action::get("k"));
        assert!(!result.is_acked(), "an empty node and a lagging one are no majority: {result:?}");
    }
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    assert_linearizable(&cluster);
}

#[test]
fn a_joining_node_gets_replicas_while_writes_continue_and_no_data_is_lost() {
    let mut cluster = Cluster::builder(3).partitions(6).clients(1).build(11);
    let mut client = cluster.client(2, Port::Cluster);
    let writes = cluster.spawn(2, async move {
        let mut acked = 0;
        for count in 0..600 {
            let key = format!("key-{}", count % 60);
            acked +=
                usize::from(client.execute(Action::set(key, count.to_string())).await.is_acked());
        }
        acked
    });
    cluster.wait(SECOND);
    let before: usize = (0..60).map(|key| cluster.voters_of(&format!("key-{key}")).len()).sum();
    assert_eq!(before, 3 * 60);
    let joined = cluster.join();
    cluster.wait_stable();
    let acked = cluster.wait_task(&writes);
    assert!(acked > 590, "only {acked} of 600 writes were acknowledged");
    let moved = (0..60).filter(|key| {
        let voters = cluster.voters_of(&format!("key-{key}"));
        voters.iter().any(|(node, _)| *node == joined)
    });
    assert!(moved.count() > 0, "the new node holds nothing");
    for key in 0..60 {
        assert!(cluster.get(&format!("key-{key}")).is_some());
    }
    assert_linearizable(&cluster);
}

#[test]
fn unlogged_writes_of_a_sole_replica_survive_joins_and_leaves() {
    let mut cluster = Cluster::builder(1).partitions(1).clients(1).build(13);
    let mut sole = 1;
    for _ in 0..3 {
        let mut client = cluster.client_for_node(2, sole, Port::AnyKey);
        let writes = cluster.spawn(2, async move {
            let until = tokio::time::Instant::now() + 4 * SECOND;
            while tokio::time::Instant::now() < until {
                let _result = client.execute(Action::incr("k", 1)).await;
            }
        });
        cluster.wait(SECOND);
        cluster.update_join_lists();
        let joined = cluster.join();
        cluster.wait_task(&writes);
        cluster.wait_stable();
        cluster.wait_converged();
        cluster.leave(sole);
        cluster.wait_until("it has left", |it| it.process_state(sole) == ProcessState::Left);
        sole = joined;
        cluster.execute_on(sole, Port::AnyKey, Action::get("k")).acked();
    }
    assert_linearizable(&cluster);
}

#[test]
fn a_leaving_node_loses_no_data() {
    let mut cluster = Cluster::builder(4).build(12);
    cluster.set("k", "v1").acked();
    let leader = cluster.leader_of("k");
    cluster.leave(leader);
    cluster
        .wait_until("it has left", |cluster| cluster.process_state(leader) == ProcessState::Left);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
}

/// After a cut, the node gets new maps late, so it repeats its request to leave.
#[test]
fn a_leaving_node_with_an_old_map_hands_over_the_only_copies() {
    for seed in 0..4 {
        let builder = Cluster::builder(3).partitions(4).replicas(1).replace_after(60 * SECOND);
        let mut cluster = builder.build(seed);
        let keys = || (0..20).map(|count| format!("key-{count}"));
        for key in keys() {
            cluster.set(&key, "v").acked();
        }
        let controller = cluster.controller_leader();
        let mut holders = keys().map(|key| cluster.leader_of(&key));
        let leaving = holders.find(|&node| node != controller).expect("partitions are spread");
        let others: Vec<_> = (1..=3).filter(|&node| node != leaving).collect();
        cluster.split(&[leaving], &others);
        cluster.wait(4 * SECOND);
        cluster.heal();
        cluster.leave(leaving);
        cluster.wait_until("it has left", |it| it.process_state(leaving) == ProcessState::Left);
        cluster.wait_stable();
        for key in keys() {
            assert_eq!(cluster.get(&key).as_deref(), Some("v"), "{key} with seed {seed}");
        }
    }
}

#[test]
fn a_restarted_sole_voter_does_not_lead_with_its_old_membership() {
    // The bootstrap node held every partition alone. After its restart, it must not consider that membership
    // valid.
    let mut cluster = Cluster::builder(3).build(13);
    for count in 0..20 {
        cluster.set(&format!("key-{count}"), "v1").acked();
    }
    cluster.crash(1);
    cluster.wait_stable();
    cluster.restart(1);
    // Once isolated, node 1 has no quorum: a replica would answer only if it considered itself the sole
    // voter.
    cluster.wait_stable();
    cluster.split(&[1], &[2, 3]);
    cluster.wait(3 * SECOND);
    for count in 0..20 {
        let key = format!("key-{count}");
        let result = cluster.execute_on(1, Port::AnyKey, Action::set(key, "alone"));
        assert!(!result.is_acked(), "{result:?}");
    }
    cluster.heal();
    cluster.wait_stable();
    for count in 0..20 {
        assert_eq!(cluster.get(&format!("key-{count}")), Some("v1".to_owned()));
    }
    assert_linearizable(&cluster);
}

#[test]
fn a_restarted_bootstrap_node_joins_the_cluster_that_it_created() {
    let mut cluster = Cluster::builder(3).build(14);
    cluster.set("k", "v1").acked();
    let created = cluster.cluster_ids();
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids(), created, "there is one cluster, the one it created");
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
}

#[test]
fn a_restarted_bootstrap_node_waits_while_it_is_isolated() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(15);
    cluster.set("k", "v1").acked();
    let created = cluster.cluster_ids();
    cluster.crash(1);
    cluster.isolate(1);
    cluster.restart(1);
    cluster.wait(20 * SECOND);
    assert_eq!(
        cluster.process_state(1),
        ProcessState::Joining,
        "silence is no reason to found anything"
    );
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids(), created);
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
}

#[test]
fn two_processes_with_one_name_cannot_both_be_members() {
    let mut cluster = Cluster::builder(3).build(16);
    let second = cluster.join_as(Some("n2"));
    cluster.wait_until("it is refused", |cluster| {
        matches!(cluster.process_state(second), ProcessState::Refused(_))
    });
    let ProcessState::Refused(reason) = cluster.process_state(second) else {
        unreachable!("it was refused")
    };
    assert!(reason.contains("n2"), "{reason}");
    assert_eq!(cluster.process_state(2), ProcessState::Member);
    cluster.wait_stable();
}

#[test]
fn a_reconnected_old_leader_overwrites_no_newer_value() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(17);
    cluster.set("k", "v0").acked();
    let old = cluster.leader_of("k");
    cluster.hold(old);
    // The leader accepts the write, but cannot replicate it yet.
    let result = cluster.execute_on(old, Port::Cluster, Action::set("k", "stalled"));
    assert!(matches!(result, CommandResult::InDoubt(_)), "{result:?}");
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("k") != old);
    let leader = cluster.leader_of("k");
    cluster.execute_on(leader, Port::Cluster, Action::set("k", "v1")).acked();
    cluster.heal();
    for _ in 0..50 {
        let read = cluster.execute_on(old, Port::Cluster, Action::get("k"));
        assert!(
            !matches!(read, CommandResult::Done(_)) || cluster.leader_of("k") == old,
            "{read:?}"
        );
    }
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    assert_linearizable(&cluster);
}

#[test]
fn an_outdated_leader_hint_causes_no_redirection_loop() {
    // The old leader does not learn of the election that replaced it; the other nodes redirect clients to the
    // new leader.
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(18);
    cluster.set("k", "v0").acked();
    let old = cluster.leader_of("k");
    for other in (1..=3).filter(|&node| node != old) {
        cluster.cut(other, old);
    }
    for count in 0..100 {
        let _result = cluster.set("k", &count.to_string());
        cluster.wait(Duration::from_millis(50));
    }
    cluster.wait_until("somebody else leads", |cluster| cluster.leader_of("k") != old);
    cluster.heal();
    cluster.wait_stable();
    for count in 0..20 {
        cluster.set("k", &format!("after-{count}")).acked();
    }
    assert!(
        cluster.redirects_max() <= 3,
        "{} redirections for one request",
        cluster.redirects_max()
    );
    assert_linearizable(&cluster);
}

#[test]
fn a_lost_quorum_does_not_create_a_new_cluster() {
    let mut cluster = Cluster::builder(3).replace_after(3 * SECOND).build(20);
    cluster.set("k", "v1").acked();
    let created = cluster.cluster_ids();
    cluster.crash(1);
    cluster.crash(2);
    cluster.wait(60 * SECOND);
    assert_eq!(
        cluster.process_state(3),
        ProcessState::Member,
        "the last replica is not thrown away"
    );
    for action in [Action::set("k", "alone"), Action::get("k")] {
        let result = cluster.execute_on(3, Port::AnyKey, action);
        assert!(!result.is_acked(), "one of three is no majority: {result:?}");
    }
    cluster.restart(1);
    cluster.restart(2);
    cluster.wait(60 * SECOND);
    assert_eq!(cluster.cluster_ids(), created, "an empty majority is no cluster");
    let result = cluster.execute_on(3, Port::AnyKey, Action::get("k"));
    assert!(!result.is_acked() || result == CommandResult::Done(Answer::value("v1")), "{result:?}");
}

#[test]
fn a_controller_leader_crash_during_a_join_does_not_block_the_cluster() {
    for delay in [20, 60, 150, 400] {
        let mut cluster = Cluster::builder(3).build(100 + delay);
        cluster.set("k", "v1").acked();
        let leader = cluster.controller_leader();
        cluster.join();
        cluster.wait(Duration::from_millis(delay));
        cluster.crash(leader);
        cluster.wait_stable();
        assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    }
}

#[test]
fn an_isolated_node_reports_failure_and_rejects_commands_quickly() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(21);
    cluster.set("k", "v").acked();
    let isolated = cluster.leader_of("k");
    let connection = cluster.open_connection(isolated, Port::Cluster);
    let info = cluster.send_command(&connection, "CLUSTER INFO");
    assert!(info.contains("cluster_state:ok"), "{info}");
    assert!(cluster.send_command(&connection, "CLUSTER SLOTS").contains("6379"));

    cluster.isolate(isolated);
    cluster.wait(2 * SECOND);
    for command in ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES"] {
        let connection = cluster.open_connection(isolated, Port::Cluster);
        assert_eq!(
            cluster.send_command(&connection, command),
            "lost",
            "{command}: the connection is closed"
        );
    }
    let info = cluster.send_command(&connection, "CLUSTER INFO");
    assert!(info.contains("cluster_state:fail"), "{info}");
    for port in [Port::Cluster, Port::AnyKey] {
        let (connection, began) = (cluster.open_connection(isolated, port), cluster.elapsed());
        for number in 0..20 {
            let reply =
                cluster.send_command(&connection, &format!("SET k{number} v\nGET k{number}"));
            for line in reply.lines() {
                let is_rejected = line.contains("CLUSTERDOWN") || line.contains("MOVED");
                assert!(is_rejected, "{port:?}: {reply}");
            }
        }
        let duration = cluster.elapsed() - began;
        assert!(duration < 2 * SECOND, "{port:?}: 20 commands were rejected after {duration:?}");
    }
    let other = 1 + isolated % 3;
    let connection = cluster.open_connection(other, Port::Cluster);
    assert!(cluster.send_command(&connection, "CLUSTER INFO").contains("cluster_state:ok"));
    assert!(cluster.send_command(&connection, "CLUSTER SLOTS").contains("6379"));

    cluster.heal();
    cluster.wait_stable();
    let connection = cluster.open_connection(isolated, Port::Cluster);
    assert!(cluster.send_command(&connection, "CLUSTER INFO").contains("cluster_state:ok"));
    assert!(cluster.send_command(&connection, "CLUSTER SLOTS").contains("6379"));
}

#[test]
fn a_partition_without_a_quorum_does_not_affect_the_others() {
    // Two of five nodes have failed: partitions with replicas on both are unavailable.
    let mut cluster = Cluster::builder(5).partitions(16).replace_after(600 * SECOND).build(22);
    let keys: Vec<_> = (0..60).map(|key| format!("key-{key}")).collect();
    for key in &keys {
        cluster.set(key, "v").acked();
    }
    let failed = [1, 2];
    let is_lost = |cluster: &mut Cluster, key: &String| {
        let voters = cluster.voters_of(key);
        voters.iter().filter(|(node, _)| failed.contains(node)).count() == 2
    };
    let (lost, kept): (Vec<_>, Vec<_>) =
        keys.into_iter().partition(|key| is_lost(&mut cluster, key));
    assert!(!lost.is_empty() && !kept.is_empty());
    failed.into_iter().for_each(|node| cluster.crash(node));
    cluster.wait(10 * SECOND);

    let connection = cluster.open_connection(3, Port::AnyKey);
    for key in &kept {
        assert_eq!(cluster.send_command(&connection, &format!("SET {key} new")), "OK");
    }
    let began = cluster.elapsed();
    for key in &lost {
        let reply = cluster.send_command(&connection, &format!("SET {key} new"));
        assert!(reply.contains("CLUSTERDOWN"), "{reply}");
    }
    let duration = cluster.elapsed() - began;
    assert!(duration < SECOND, "{} commands were rejected after {duration:?}", lost.len());
    let connection = cluster.open_connection(3, Port::Cluster);
    let info = cluster.send_command(&connection, "CLUSTER INFO");
    assert!(info.contains("cluster_state:ok"), "{info}");
    assert!(!info.contains("cluster_slots_fail:0"), "{info}");
    assert!(cluster.send_command(&connection, "CLUSTER SLOTS").contains("6379"));
}

#[track_caller]
fn assert_linearizable(cluster: &Cluster) {
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{verdict}");
}
