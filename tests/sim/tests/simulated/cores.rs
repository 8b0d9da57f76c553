//! Failures of single Raft cores on a running node, in simulated time.

use std::time::Duration;

use scatterhoard_check::history::Action;
use scatterhoard_check::linear;
use scatterhoard_sim::{Cluster, Port, ProcessState};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn a_follower_with_a_failed_core_is_replaced_without_data_loss() {
    let mut cluster = Cluster::builder(3).partitions(1).build(40);
    for count in 0..50 {
        cluster.set(&format!("key-{count}"), "before").acked();
    }
    let leader = cluster.leader_of("k");
    let victim = 1 + leader % 3;
    cluster.kill_core(victim, "k");
    cluster.set("k", "while it was dead").acked();
    wait_until_replaced(&mut cluster, victim);
    cluster.wait_stable();

    // Without the old leader, the new replica is half of the quorum.
    cluster.crash(leader);
    cluster.wait_until("another leads", |cluster| cluster.leader_of("k") != leader);
    assert_eq!(cluster.get("k"), Some("while it was dead".to_owned()));
    for count in 0..50 {
        assert_eq!(cluster.get(&format!("key-{count}")), Some("before".to_owned()));
    }
    cluster.wait_stable();
}

#[test]
fn a_leader_with_a_failed_core_is_replaced_while_writes_continue() {
    let mut cluster = Cluster::builder(3).clients(1).build(41);
    let mut client = cluster.client(2, Port::Cluster);
    let writes = cluster.spawn(2, async move {
        let mut acked = 0;
        for count in 0..400 {
            let key = format!("key-{}", count % 20);
            acked +=
                usize::from(client.execute(Action::set(key, count.to_string())).await.is_acked());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        acked
    });
    cluster.wait(SECOND);
    let leader = cluster.leader_of("key-0");
    cluster.kill_core(leader, "key-0");
    cluster.wait_until("another leads", |cluster| cluster.leader_of("key-0") != leader);
    wait_until_replaced(&mut cluster, leader);
    let acked = cluster.wait_task(&writes);
    cluster.wait_stable();
    assert!(acked > 380, "{acked} of 400");
    assert!((0..20).all(|count| cluster.get(&format!("key-{count}")).is_some()));
    assert_linearizable(&cluster);
}

#[test]
fn the_only_planned_replica_is_replaced_while_others_still_serve() {
    let mut cluster = Cluster::builder(3).partitions(1).build(47);
    cluster.set("k", "v").acked();
    let leader = cluster.leader_of("k");
    cluster.kill_core(leader, "k");
    cluster.wait_until("another leads", |cluster| cluster.leader_of("k") != leader);
    assert_eq!(cluster.set_replicas(leader, 1, 1), Ok(()));
    wait_until_replaced(&mut cluster, leader);
    cluster.wait_stable();
    assert_eq!(cluster.get("k").as_deref(), Some("v"));
}

#[test]
fn controller_voters_with_failed_cores_are_replaced() {
    let mut cluster = Cluster::builder(3).partitions(1).build(42);
    let leader = cluster.controller_leader();
    for victim in [1 + leader % 3, leader] {
        cluster.kill_controller_core(victim);
        wait_until_replaced(&mut cluster, victim);
        cluster.wait_stable();
    }
    // All three replicas work: if any one fails, the controller can still admit nodes.
    cluster.crash(1 + (leader + 1) % 3);
    let joined = cluster.join();
    cluster.wait_until("a node was admitted", |cluster| {
        cluster.process_state(joined) == ProcessState::Member
    });
    cluster.wait_stable();
}

#[test]
fn a_group_that_loses_its_quorum_by_a_core_failure_recovers_from_the_best_replica() {
    let mut cluster = Cluster::builder(3).replicas(2).partitions(1).build(43);
    let leader = cluster.leader_of("k");
    let placed: Vec<_> = cluster.voters_of("k").into_iter().map(|(node, _)| node).collect();
    let follower = placed.into_iter().find(|&node| node != leader).unwrap();
    check_recovery(cluster, follower);

    // The failed replica is the only one: its data can still be read.
    let mut cluster = Cluster::builder(2).replicas(1).partitions(1).build(45);
    let sole = cluster.leader_of("k");
    check_recovery(cluster, sole);
}

#[track_caller]
fn check_recovery(mut cluster: Cluster, victim: usize) {
    cluster.set("k", "v1").acked();
    cluster.kill_core(victim, "k");
    cluster.wait_until("a new generation", |cluster| cluster.generation_of("k") == 2);
    wait_until_replaced(&mut cluster, victim);
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
    cluster.set("k", "v2").acked();
    assert_linearizable(&cluster);
}

#[test]
fn a_replica_that_fails_again_is_replaced_after_a_minute() {
    let mut cluster = Cluster::builder(3).partitions(1).build(44);
    cluster.set("k", "v1").acked();
    let victim = 1 + cluster.leader_of("k") % 3;
    cluster.kill_core(victim, "k");
    wait_until_replaced(&mut cluster, victim);
    cluster.wait_stable();
    let first = cluster.elapsed();
    cluster.kill_core(victim, "k");
    wait_until_replaced(&mut cluster, victim);
    let pause = cluster.elapsed() - first;
    assert!((50 * SECOND..70 * SECOND).contains(&pause), "{pause:?}");
    cluster.wait_stable();
    assert_eq!(cluster.get("k"), Some("v1".to_owned()));
}

/// Waits until a node has no failed replica: a committed membership no longer contains it.
#[track_caller]
fn wait_until_replaced(cluster: &mut Cluster, node: usize) {
    cluster
        .wait_until("a dead replica was replaced", |cluster| cluster.failed_cores(node).is_empty());
}

fn assert_linearizable(cluster: &Cluster) {
    let verdict = linear::check(&cluster.history());
    assert!(verdict.is_linearizable(), "{verdict}");
}
