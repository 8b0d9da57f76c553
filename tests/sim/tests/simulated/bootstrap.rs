//! Cluster creation in simulated time: exactly one cluster is created, whichever nodes restart or are
//! requested to create one.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Cluster, ProcessState};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Number of random runs. Each takes some hundredths of a second.
const RUNS_COUNT: u64 = 60;

#[test]
fn a_restarted_first_node_returns_to_its_cluster() {
    for deletes_state in [false, true] {
        let mut cluster = Cluster::builder(3).by_hand().build(60);
        cluster.set("k", "v").acked();
        let created = cluster.cluster_ids();
        cluster.kill(1);
        cluster.wait(SECOND);
        if deletes_state {
            cluster.delete_state(1);
        }
        cluster.restart(1);
        cluster.wait_stable();
        assert_eq!(cluster.cluster_ids(), created);
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
    }
}

#[test]
fn a_first_node_returns_to_its_cluster_long_after_it_was_replaced() {
    let mut cluster = Cluster::builder(3).by_hand().build(61);
    let created = cluster.cluster_ids();
    cluster.kill(1);
    cluster.wait_stable();
    cluster.wait(60 * SECOND);
    cluster.delete_state(1);
    cluster.restart(1);
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids(), created);
}

#[test]
fn another_cluster_at_the_address_of_the_leader_admits_no_joining_node() {
    let mut cluster = Cluster::builder(2).by_hand().build(64);
    cluster.end_invariants();
    let leader = cluster.controller_leader();
    let follower = 3 - leader;
    cluster.kill(leader);
    cluster.delete_state(leader);
    cluster.set_join_list(leader, &[]);
    cluster.split(&[leader], &[follower]);
    cluster.restart(leader);
    cluster.wait(10 * SECOND);
    assert_eq!(cluster.cluster_ids().len(), 2);

    let new = cluster.join();
    cluster.set_join_list(new, &[follower]);
    cluster.wait(3 * SECOND);
    assert_eq!(cluster.members_known_to(leader), 1);
    let reasons = cluster.unready_reasons(new);
    assert!(reasons.contains("another cluster has the leader's address"), "{reasons}");
}

#[test]
fn all_nodes_form_one_cluster_after_a_complete_restart() {
    for (seed, order) in [(62, [1, 2, 3]), (63, [3, 2, 1])] {
        let mut cluster = Cluster::builder(3).by_hand().build(seed);
        cluster.kill_all();
        cluster.wait(SECOND);
        for node in order {
            cluster.restart(node);
            cluster.wait(SECOND);
        }
        cluster.wait_stable();
        assert_eq!(cluster.cluster_ids().len(), 1);
    }
}

#[test]
fn a_restarted_node_creates_a_new_cluster_if_all_others_have_ended() {
    let mut cluster = Cluster::builder(3).by_hand().build(64);
    cluster.kill_all();
    cluster.restart(1);
    cluster.wait_stable();
    assert!(cluster.elapsed() < 60 * SECOND);
}

#[test]
fn a_node_creates_no_cluster_while_known_members_are_unreachable() {
    let mut cluster = Cluster::builder(3).by_hand().replace_after(100 * SECOND).build(65);
    let created = cluster.cluster_ids();
    cluster.kill(1);
    cluster.isolate(1);
    cluster.restart(1);
    cluster.wait(20 * SECOND);
    assert_eq!(cluster.process_state(1), ProcessState::Joining);
    cluster.heal();
    cluster.wait_stable();
    assert_eq!(cluster.cluster_ids(), created);
}

#[test]
fn a_new_cluster_that_is_ready_survives_the_loss_of_its_creator() {
    for seed in 70..74 {
        let mut cluster = Cluster::builder(3).start(seed);
        while !cluster.is_ready_as_seen_by(1) {
            assert!(cluster.elapsed() < 60 * SECOND, "the cluster does not become ready");
            cluster.wait(MS);
        }
        assert_eq!(cluster.send_once(1, "SET k v"), "OK");
        cluster.crash(1);
        cluster.wait_stable();
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
    }
}

#[test]
fn survivors_stay_ready_when_a_node_fails() {
    for seed in 66..69 {
        let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(seed);
        cluster.crash(1);
        for _ in 0..100 {
            cluster.wait(100 * MS);
            assert!(cluster.is_node_ready(2) && cluster.is_node_ready(3));
        }
        assert!(!cluster.is_stable(), "the cluster is not complete");
        // A node without a majority cannot serve clients.
        cluster.split(&[2], &[3]);
        cluster.wait(10 * SECOND);
        assert!(!cluster.is_node_ready(2) && !cluster.is_node_ready(3));
    }
}

#[test]
fn concurrent_bootstrap_requests_create_exactly_one_cluster() {
    (0..RUNS_COUNT).for_each(run_seed);
}

/// Runs a single seed, for `scripts/mutants`.
#[test]
fn the_run_of_one_seed_passes() {
    run_seed(super::random::single_seed());
}

/// One node is not restarted after an outage. The others wait for it, until an operator requests several of
/// them at nearly the same time to create a cluster.
fn run_seed(seed: u64) {
    println!("replay: SEED={seed} cargo test --test simulated bootstrap::the_run");
    let mut rng = StdRng::seed_from_u64(seed);
    let count = rng.random_range(3..=4);
    let mut cluster =
        Cluster::builder(count).partitions(1).slow_links(has_slow_links(seed)).start(7000 + seed);
    let crashed = rng.random_range(1..=count);
    cluster.crash(crashed);
    cluster.wait(rng.random_range(1000..3000) * MS);
    let survivors: Vec<_> = (1..=count).filter(|&node| node != crashed).collect();
    let mut requests = Vec::new();
    for &node in &survivors {
        if requests.len() < 2 || rng.random() {
            requests.push(cluster.request_create(node));
            cluster.wait(rng.random_range(0..100) * MS);
        }
        if rng.random_range(0..4) == 0 {
            cluster.slow_down(node, rng.random_range(10..200) * MS);
        }
    }
    let created = requests.iter().filter(|request| cluster.wait_task(request)).count();
    cluster.heal();
    cluster.wait_until("all are members", |cluster| {
        survivors.iter().all(|&node| cluster.process_state(node) == ProcessState::Member)
    });
    let clusters = cluster.cluster_ids().len();
    assert!(clusters == 1 && created == 1, "{created} nodes created {clusters} clusters");
}

#[test]
fn all_commands_wait_for_a_node_that_answers_ping() {
    let commands = [
        ("FLUSHALL", "OK"),
        ("SCAN 0", "[0 []]"),
        ("KEYS *", "[]"),
        ("DBSIZE", "0"),
        ("PUBLISH c m", "0"),
        ("SCRIPT FLUSH", "OK"),
        ("FUNCTION LIST", "[]"),
        ("ACL SETUSER app", "OK"),
        ("WAIT 0 0", "0"),
        ("GET k", "nil"),
    ];
    for (command, reply) in commands {
        let cluster = &mut Cluster::builder(1).start(10_604);
        cluster.wait(Duration::from_millis(50));
        assert_ne!(cluster.process_state(1), ProcessState::Member);
        assert_eq!(cluster.send_once(1, "PING"), "PONG");
        assert_eq!(cluster.send_once(1, command), reply, "{command}");
    }
}
