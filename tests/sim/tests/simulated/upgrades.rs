//! Upgrades of the cluster version in simulated time. `invariants/versions.rs` checks that no node gets anything that
//! its release could not read.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_node::ClusterVersion;
use scatterhoard_sim::{Cluster, ProcessState};

const OLD: ClusterVersion = ClusterVersion::OLDEST;
const NEW: ClusterVersion = ClusterVersion::new(3);
const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A cluster of the old release with a key.
fn old_cluster(count: usize, seed: u64) -> Cluster {
    let mut cluster = Cluster::builder(count).version_max(OLD).build(seed);
    cluster.set("k", "v").acked();
    cluster
}

fn replace(cluster: &mut Cluster, node: usize, version: ClusterVersion, after: Option<Duration>) {
    cluster.kill(node);
    cluster.install(node, version, after);
    cluster.restart(node);
    cluster.wait_stable();
}

fn upgrade(cluster: &mut Cluster, node: usize) -> bool {
    let request = cluster.request_upgrade(node);
    cluster.wait_task(&request)
}

#[test]
fn a_new_cluster_has_the_latest_version_and_refuses_the_old_release() {
    let mut cluster = Cluster::builder(3).build(1);
    let latest = ClusterVersion::LATEST.number();
    assert_eq!(cluster.versions(1), (latest.into(), latest.into()));
    cluster.kill(3);
    for old in (OLD.number()..latest).map(ClusterVersion::new) {
        cluster.install(3, old, None);
        cluster.restart(3);
        cluster.wait(5 * SECOND);
        let ProcessState::Refused(reason) = cluster.process_state(3) else { panic!("not refused") };
        assert!(
            reason.contains(&format!("supports cluster versions up to {old}, not {latest}")),
            "{reason}"
        );
    }
}

#[test]
fn the_automatic_upgrade_counts_from_the_last_old_member() {
    let (mut cluster, delay) = (old_cluster(3, 2), 20 * SECOND);
    for node in 1..=2 {
        replace(&mut cluster, node, NEW, Some(delay));
    }
    cluster.wait(delay + SECOND);
    assert!(!upgrade(&mut cluster, 1), "one member is old");
    let last_old_at = cluster.elapsed();
    replace(&mut cluster, 3, NEW, Some(delay));
    cluster.wait(last_old_at + delay - cluster.elapsed() - SECOND);
    assert_eq!(cluster.versions(1), (2, 2));
    cluster.wait(5 * SECOND);
    (1..=3).for_each(|node| assert_eq!(cluster.versions(node), (3, 3)));
    assert_eq!(cluster.get("k"), Some("v".to_owned()));
}

#[test]
fn blocks_of_streams_end_by_size_from_version_5_on() {
    let mut cluster = Cluster::builder(3).version_max(ClusterVersion::new(4)).build(6);
    let add = format!("XADD s MAXLEN ~ 2 * f {}\n", "v".repeat(3000)).repeat(5);
    let script = "EVAL return(redis.call('XTRIM','s','MAXLEN','~',1)) 1 s";
    let check = |cluster: &mut Cluster, expected| {
        cluster.send_once(1, add.trim_end());
        assert_eq!(cluster.send_once(2, &format!("XLEN s\n{script}")), expected);
        cluster.wait_converged();
    };
    check(&mut cluster, "5\n0");
    (1..=3).for_each(|node| replace(&mut cluster, node, ClusterVersion::new(5), None));
    assert!(upgrade(&mut cluster, 1));
    check(&mut cluster, "2\n1");
}

#[test]
fn any_one_member_can_make_the_upgrade_wait_for_an_operator() {
    for manual in 1..=3 {
        let mut cluster = old_cluster(3, 3);
        for node in 1..=3 {
            replace(&mut cluster, node, NEW, (node != manual).then_some(SECOND));
        }
        cluster.wait(5 * SECOND);
        assert_eq!(cluster.versions(1), (2, 2));
        assert!(upgrade(&mut cluster, manual));
        (1..=3).for_each(|node| assert_eq!(cluster.versions(node), (3, 3)));
    }
}

#[test]
fn a_version_is_not_activated_before_every_member_knows_that_it_is_required() {
    let mut cluster = Cluster::builder(3).version_max(OLD).replace_after(100 * SECOND).build(4);
    (1..=3).for_each(|node| replace(&mut cluster, node, NEW, None));
    let leader = cluster.controller_leader();
    let silent = leader % 3 + 1;
    // Before anybody has noticed that.
    cluster.isolate(silent);
    assert!(!upgrade(&mut cluster, leader));
    assert_eq!((cluster.versions(leader), cluster.versions(silent)), ((3, 2), (2, 2)));
    cluster.heal();
    cluster.wait_stable();
    cluster.wait(2 * SECOND);
    assert_eq!(cluster.versions(silent), (3, 3));
}

#[test]
fn an_upgrade_does_not_begin_while_a_member_is_down() {
    let mut cluster = Cluster::builder(3).version_max(OLD).replace_after(100 * SECOND).build(5);
    (1..=3).for_each(|node| replace(&mut cluster, node, NEW, None));
    cluster.kill(3);
    cluster.wait(2 * SECOND);
    assert!(!upgrade(&mut cluster, 1));
    cluster.install(3, OLD, None);
    cluster.restart(3);
    cluster.wait_stable();
    assert_eq!(cluster.versions(3), (2, 2));
}

#[test]
fn a_rollback_during_the_upgrade_either_prevents_it_or_is_refused() {
    let mut outcomes = [0, 0];
    for seed in 0..12 {
        println!("seed {seed}");
        let mut rng = StdRng::seed_from_u64(seed);
        let mut cluster = old_cluster(3, seed);
        (1..=3).for_each(|node| replace(&mut cluster, node, NEW, None));
        let returning = rng.random_range(1..=3);
        let asked = returning % 3 + 1;
        // The others do not notice a power failure at once.
        cluster.crash(returning);
        cluster.install(returning, OLD, None);
        cluster.restart(returning);
        // From before its request to join until long after it.
        cluster.wait((1_u32 << seed) * MS);
        let is_upgraded = upgrade(&mut cluster, asked);
        cluster.wait(10 * SECOND);
        let is_refused = matches!(cluster.process_state(returning), ProcessState::Refused(_));
        assert!(is_refused || !is_upgraded);
        if is_refused {
            replace(&mut cluster, returning, NEW, None);
            cluster.wait(2 * SECOND);
        }
        cluster.wait_stable();
        assert_eq!(cluster.versions(returning), if is_refused { (3, 3) } else { (2, 2) });
        assert_eq!(cluster.get("k"), Some("v".to_owned()));
        outcomes[usize::from(is_refused)] += 1;
    }
    assert!(outcomes.iter().all(|&count| count > 0), "admitted, refused: {outcomes:?}");
}

#[test]
fn an_old_node_that_was_removed_serves_nothing_when_it_returns() {
    let mut cluster = old_cluster(4, 6);
    (1..=3).for_each(|node| replace(&mut cluster, node, NEW, None));
    cluster.pause(4);
    cluster.wait_until("it is removed", |cluster| cluster.members_known_to(1) == 3);
    cluster.wait_until("the cluster is upgraded", |cluster| upgrade(cluster, 1));
    let (created, keys) = (cluster.cluster_ids(), ["a", "b", "c", "k"]);
    for key in keys {
        // Replaces a connection to a process that was killed.
        cluster.get(key);
        cluster.set(key, "new").acked();
    }
    cluster.resume(4);
    cluster.wait(20 * SECOND);
    assert_eq!((cluster.cluster_ids(), cluster.members_known_to(1)), (created, 3));
    assert_eq!(cluster.versions(1), (3, 3));
    for key in keys {
        assert!(cluster.leaders_of(key).iter().all(|&(node, _)| node != 4));
        assert_eq!(cluster.get(key), Some("new".to_owned()));
    }
}

#[test]
fn an_old_node_that_has_missed_a_recovery_and_the_upgrade_is_no_fork() {
    let mut cluster = Cluster::builder(3).version_max(ClusterVersion::new(7)).build(8);
    cluster.set("k", "v").acked();
    (1..=2).for_each(|node| replace(&mut cluster, node, ClusterVersion::LATEST, None));
    cluster.install(3, ClusterVersion::LATEST, None);
    assert_eq!(cluster.send_once(1, "CONFIG SET lost-majority continue"), "OK");
    cluster.isolate(3);
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait_until("it is removed", |cluster| cluster.members_known_to(1) == 2);
    cluster.wait_until("the cluster is upgraded", |cluster| upgrade(cluster, 1));
    cluster.heal();
    cluster.wait(20 * SECOND);
    for node in 1..=3 {
        let status = cluster.http(node, "GET", "/api/status");
        assert!(!status.contains("another history"), "{status}");
    }
    cluster.restart_outdated();
    cluster.wait_stable();
    assert_eq!(cluster.members_known_to(1), 3);
}

#[test]
fn a_recovered_controller_keeps_the_version() {
    let mut cluster = Cluster::builder(3).version_max(OLD).replace_after(30 * SECOND).build(7);
    cluster.set("k", "v").acked();
    (1..=3).for_each(|node| replace(&mut cluster, node, NEW, None));
    assert!(upgrade(&mut cluster, 1));
    for node in [1, 2] {
        cluster.kill(node);
        cluster.install(node, OLD, None);
        cluster.restart(node);
    }
    let is_refused =
        |cluster: &Cluster, node| matches!(cluster.process_state(node), ProcessState::Refused(_));
    cluster
        .wait_until("both are refused", |cluster| is_refused(cluster, 1) && is_refused(cluster, 2));
    for node in [1, 2] {
        cluster.install(node, NEW, None);
        cluster.restart(node);
    }
    cluster.wait_stable();
    assert_eq!(cluster.versions(1), (3, 3));
    assert_eq!(cluster.get("k"), Some("v".to_owned()));
}
