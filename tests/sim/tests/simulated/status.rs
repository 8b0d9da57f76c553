//! The status at each node, while requests are refused.

use std::time::Duration;

use scatterhoard_ring::PersistenceMode::EverySecond;
use scatterhoard_sim::{Cluster, DiskFault, Outage, ProcessState};
use serde_json::Value;

/// Time after which the status must be true.
const REACTION: Duration = Duration::from_secs(3);

fn status(cluster: &mut Cluster, node: usize) -> Value {
    let response = cluster.http(node, "GET", "/api/status");
    let (_, body) = response.split_once("\r\n\r\n").expect("the node answers");
    serde_json::from_str(body).expect("the status is JSON")
}

/// Checks that the nodes report failing requests, with all these texts in the summary and in the list.
#[track_caller]
fn assert_critical(cluster: &mut Cluster, nodes: &[usize], texts: &[&str]) {
    for &node in nodes {
        let status = status(cluster, node);
        let summary = status["summary"].to_string();
        let problems = status["problems"].to_string();
        assert_eq!(status["summary"]["level"], "critical", "n{node}: {summary}");
        assert!(!summary.contains("All requests are served"), "n{node}: {summary}");
        for text in texts {
            assert!(summary.contains(text) && problems.contains(text), "n{node}: {summary}");
        }
    }
}

#[test]
fn writes_that_are_held_after_a_restart_of_all_nodes_are_reported() {
    let mut cluster = Cluster::builder(3).partitions(1).persistence(EverySecond).build(8200);
    let all = cluster.nodes();
    cluster.set("k", "v").acked();
    cluster.end_processes(&all, Outage::Stop);
    for &node in &all {
        cluster.slow_down(node, Duration::from_millis(30));
        cluster.restart(node);
    }
    cluster.wait_until("n1 is a member", |it| it.process_state(1) == ProcessState::Member);
    let is_held = |it: &mut Cluster| it.send_once(1, "SET k w").starts_with("-NOREPLICAS");
    cluster.wait_until("writes are held", is_held);
    assert_critical(&mut cluster, &[1], &["accepts writes when"]);
    cluster.heal();
    cluster.wait_until("all is well", |it| status(it, 1)["summary"]["level"] == "ok");
    assert_eq!(cluster.send_once(1, "SET k w"), "OK");
}

#[test]
fn each_node_reports_a_rejection_that_only_the_leader_knows() {
    let mut cluster = Cluster::builder(3).partitions(1).persistence(EverySecond).build(8201);
    let leader = cluster.leader_of("k");
    let other = leader % 3 + 1;
    for node in [leader, other] {
        cluster.disk(node).fail(DiskFault::Writes);
    }
    cluster.wait_until("writes fail", |it| it.send_once(leader, "SET k v").starts_with("-MISCONF"));
    cluster.wait(REACTION);
    let folders = [leader, other].map(|node| format!("folder of n{node}"));
    assert_critical(&mut cluster, &[1, 2, 3], &["rejects writes", &folders[0], &folders[1]]);
}

#[test]
fn each_node_names_the_member_that_a_partition_waits_for() {
    let mut cluster =
        Cluster::builder(3).replicas(1).partitions(3).persistence(EverySecond).build(8202);
    cluster.isolate(3);
    cluster.wait(REACTION);
    assert_critical(&mut cluster, &[1, 2, 3], &[]);
    cluster.wait(4 * REACTION);
    assert_critical(&mut cluster, &[1, 2], &["waits for n3", "hoard recover --ended"]);
}

#[test]
fn a_node_that_is_not_a_member_lists_the_reason() {
    let mut cluster = Cluster::builder(3).partitions(1).persistence(EverySecond).build(8203);
    cluster.end_processes(&[1, 2, 3], Outage::PowerCut);
    cluster.restart(1);
    cluster.wait(2 * REACTION);
    let problem = &status(&mut cluster, 1)["problems"][0];
    let text = problem["text"].as_str().unwrap();
    assert!(text.contains("n2") && text.contains("hoard recover --ended"), "{problem}");
    assert_eq!(problem["affects_node_ready"], true);
    assert!(cluster.unready_reasons(1).contains(text));
}

#[test]
fn a_warning_changes_no_readiness() {
    let mut cluster = Cluster::builder(2).partitions(1).build(8204);
    let summary = cluster.summary_of(1);
    assert!(summary.starts_with("All requests are served, but each partition has 2"), "{summary}");
    let ready = cluster.http(1, "GET", "/ready?cluster&verbose");
    assert!(ready.starts_with("HTTP/1.1 200") && ready.contains("2 of 3 replicas"), "{ready}");
}

#[test]
fn each_node_names_the_explicit_settings_that_are_not_in_force() {
    let new_cluster = "restore a backup into a new cluster";
    let cases = [
        ("lost-majority", "wait", "continue", "send `CONFIG SET lost-majority wait`"),
        ("divide-plain-multi", "yes", "no", "send `CONFIG SET divide-plain-multi yes`"),
        ("noeviction-databases", "none", "5", "send `CONFIG SET noeviction-databases none`"),
        ("replicas", "5", "3", "run `hoard replicas 5`"),
        ("min-replicas", "1", "2", "run `hoard replicas --min 1`"),
        ("partitions", "auto", "1", "run `hoard partitions auto`"),
        ("fsync", "off", "everysec", "run `hoard persistence off`"),
        ("any-key-database-0", "unsharded", "sharded", new_cluster),
        ("sharded-database", "1", "none", new_cluster),
        ("max-value", "128mb", "64mb", new_cluster),
    ];
    let builder = Cluster::builder(3).partitions(1).replicas_min(2);
    let mut cluster = builder.persistence(EverySecond).build(8205);
    let change =
        "CONFIG SET lost-majority continue noeviction-databases 5 notify-keyspace-events Kg";
    assert_eq!(super::databases::send(&mut cluster, (1, 0), change), "OK");
    assert!(!status(&mut cluster, 1).to_string().contains("not in force"));
    let others =
        [("virtual-nodes", "7"), ("replace-after", "77s"), ("notify-keyspace-events", "xE")];
    cluster.restart_with(2, |config| {
        for (flag, value) in cases.iter().map(|it| (it.0, it.1)).chain(others) {
            config.set(flag, value).unwrap();
        }
    });
    cluster.wait_stable();
    cluster.wait(REACTION);
    for node in 1..=3 {
        let problems = status(&mut cluster, node)["problems"].to_string();
        let start = |flag, value| format!("--{flag} {value} of n2 is not in force: ");
        for (flag, value, stored, change) in cases {
            let text = start(flag, value)
                + &format!("the cluster has {stored}. To change that, {change};");
            assert!(problems.contains(&text), "n{node}, {flag}: {problems}");
        }
        assert!(others.iter().all(|it| problems.contains(&start(it.0, it.1))), "{problems}");
        assert_eq!(problems.matches("not in force").count(), cases.len() + others.len());
        assert!(cluster.is_ready_as_seen_by(node));
    }
}
