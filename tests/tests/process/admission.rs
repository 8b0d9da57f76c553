//! Cluster admission, and the distribution of replicas over zones.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use scatterhoard_tests::process::client::CallOutcome;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, http_get, wait_until};
use serde_json::Value as Json;

/// Timeout, much longer than it takes to admit or reject a node, or to move replicas.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn only_nodes_with_the_secret_join_and_both_sides_log_a_rejection() {
    let (secret, other) = (secret_file("right"), secret_file("wrong"));
    let mut cluster = Cluster::with_flags(3, &["--secret-file", &secret]);
    let seed = cluster.ports(0).peer().to_string();
    let join = ["--join", &seed];
    let wrong = [&join[..], &["--secret-file", &other]].concat();
    let rejections = [
        (&wrong[..], "the secrets of the two nodes differ"),
        (&join, "the called node has a secret, the caller none"),
    ];
    for (flags, reason) in rejections {
        let rejected = cluster.add_node(flags);
        for node in [rejected, 0] {
            wait_until(&format!("node {node} says why"), TIMEOUT, || {
                cluster
                    .log(node)
                    .lines()
                    .any(|line| line.contains("refused") && line.contains(reason))
            });
        }
        let status = http_get(cluster.ports(rejected).http(), "/ready").expect("it waits");
        assert_eq!(status.status, 503, "{}", status.body);
        cluster.kill(rejected);
    }
    cluster.wait_ready();
    assert_eq!(cluster.client().execute_with_retries(&[b"SET", b"k", b"v"]), Value::ok());
    assert_eq!(zones(&cluster).len(), 3, "nobody else got in");

    let accepted = cluster.add_node(&["--join", &seed, "--secret-file", &secret]);
    wait_until("a friend gets in", TIMEOUT, || zones(&cluster).len() == 4);
    cluster.wait_ready();
    assert!(cluster.exit_status(accepted).is_none());
}

#[test]
fn the_replicas_of_a_partition_are_in_different_zones() {
    let mut cluster = Cluster::with_flags(1, &["--zone", "a"]);
    let seed = cluster.ports(0).peer().to_string();
    for zone in ["a", "b", "b", "c", "c"] {
        cluster.add_node(&["--join", &seed, "--zone", zone]);
    }
    wait_until("all are members", TIMEOUT, || zones(&cluster).len() == 6);
    cluster.wait_ready();
    let zones = zones(&cluster);
    wait_until("every partition is in every zone", TIMEOUT, || {
        let voters = voters(&cluster);
        voters.len() >= 6
            && voters.values().all(|voters| {
                let distinct: BTreeSet<_> = voters.iter().map(|name| &zones[name]).collect();
                voters.len() == 3 && distinct.len() == 3
            })
    });
    cluster.wait_ready();
}

#[test]
fn a_cluster_with_fewer_nodes_than_min_replicas_is_not_ready() {
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    cluster.set_flags(0, &["--min-replicas", "2"]);
    cluster.start(0);
    let http = cluster.ports(0).http();
    let reason = "writes are refused: 1 of the 2 nodes that --min-replicas asks for";
    wait_until("it says why it is not ready", TIMEOUT, || {
        let refuses = |path| {
            http_get(http, path).is_ok_and(|it| it.status == 503 && it.body.contains(reason))
        };
        refuses("/ready") && refuses("/ready?cluster")
    });
    let CallOutcome::Refused(_) = cluster.client().execute(&[b"SET", b"k", b"v"]) else {
        panic!("a write was taken")
    };
    assert_eq!(status(&cluster, 0)["partitions"][0]["under_replicated"], true);

    let seed = cluster.ports(0).peer().to_string();
    cluster.add_node(&["--join", &seed]);
    wait_until("there are enough", TIMEOUT, || zones(&cluster).len() == 2);
    cluster.wait_ready();
    assert_eq!(cluster.client().execute(&[b"SET", b"k", b"v"]), CallOutcome::Answered(Value::ok()));
}

/// Creates a file with a secret in the target directory. It is not deleted.
fn secret_file(content: &str) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{content}.secret"));
    fs::write(&path, content).expect("the directory for tests' files is writable");
    path.into_os_string().into_string().expect("the path is text")
}

/// Returns the cluster status as reported by a node.
fn status(cluster: &Cluster, node: usize) -> Json {
    let answer =
        http_get(cluster.ports(node).http(), "/api/status").expect("a running node answers");
    serde_json::from_str(&answer.body).expect("it answers in JSON")
}

/// Returns the zone of each member, as reported by the first node.
fn zones(cluster: &Cluster) -> BTreeMap<String, String> {
    let status = status(cluster, 0);
    let members = status["members"].as_array().expect("members are a list");
    members.iter().map(|member| (text(&member["name"]), text(&member["zone"]))).collect()
}

/// Returns the voters of each partition, as reported by the nodes with a replica.
fn voters(cluster: &Cluster) -> BTreeMap<u64, BTreeSet<String>> {
    let mut voters = BTreeMap::new();
    for node in 0..cluster.len() {
        let status = status(cluster, node);
        let partitions = status["partitions"].as_array().expect("partitions are a list");
        for partition in partitions.iter().filter(|partition| !partition["keys"].is_null()) {
            let names = partition["voters"].as_array().expect("voters are a list");
            let id = partition["id"].as_u64().expect("an id is a number");
            voters.insert(id, names.iter().map(text).collect());
        }
    }
    voters
}

fn text(value: &Json) -> String {
    value.as_str().expect("a name is text").to_owned()
}
