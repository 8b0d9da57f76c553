//! The check for load balancers that finds the leader of a database, and the count of forwarded commands.

use std::time::Duration;

use scatterhoard_sim::Cluster;

use super::databases::{leader_of, send};

pub(super) fn forwarded_count(cluster: &mut Cluster) -> u64 {
    let nodes = cluster.nodes().into_iter();
    nodes.map(|node| cluster.metric(node, "hoard_forwarded_commands_total")).sum()
}

fn check(cluster: &mut Cluster, node: usize, database: &str) -> String {
    cluster.http(node, "GET", &format!("/ready?leader={database}"))
}

/// The nodes that pass the check for database 1.
fn passing(cluster: &mut Cluster) -> Vec<usize> {
    Vec::from_iter((1..=3).filter(|&it| check(cluster, it, "1").starts_with("HTTP/1.1 200")))
}

#[test]
fn only_the_ready_leader_passes_the_check() {
    let mut cluster = Cluster::builder(3).build(10_700);
    assert_eq!(send(&mut cluster, (1, 1), "SET k v"), "OK");
    let leader = leader_of(&mut cluster, 1);
    assert_eq!(passing(&mut cluster), [leader]);
    assert!(check(&mut cluster, leader % 3 + 1, "1").contains("database 1 is led by "));

    cluster.isolate(leader);
    cluster.wait(Duration::from_secs(5));
    let next = passing(&mut cluster);
    assert!(next.len() == 1 && next != [leader], "{next:?}");
}

#[test]
fn the_check_says_why_a_database_has_no_single_leader() {
    let mut cluster = Cluster::builder(3).partitions(3).build(10_701);
    cluster.wait_stable();
    for (database, status, reason) in [
        ("0", 503, "database 0 is sharded"),
        ("2", 503, "database 2 has no leader before its first write"),
        ("16", 400, "a database from 0 to 15"),
        ("", 400, "a database from 0 to 15"),
    ] {
        let response = check(&mut cluster, 1, database);
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        assert!(response.contains(reason), "{response}");
    }
}

#[test]
fn each_forwarded_command_counts_once() {
    let mut cluster = Cluster::builder(3).partitions(3).build(10_702);
    assert_eq!(send(&mut cluster, (1, 1), "SET k v"), "OK");
    let leader = leader_of(&mut cluster, 1);
    let follower = leader % 3 + 1;
    for (target, commands, count) in [
        ((leader, 1), "SET k v\nGET k", 0),
        ((follower, 1), "SET k v\nGET k\nPING", 2),
        ((follower, 1), "MULTI\nINCR n\nINCR n\nEXEC", 4),
        ((follower, 0), "MGET a b c d e f g h", 1),
    ] {
        let before = forwarded_count(&mut cluster);
        send(&mut cluster, target, commands);
        assert_eq!(forwarded_count(&mut cluster) - before, count, "{commands}");
    }
}
