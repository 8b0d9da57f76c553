//! Cluster creation with real processes: exactly one cluster is created.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, wait_until};
use serde_json::Value as Json;

/// Timeout for a cluster on a busy machine to recover by itself.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_killed_first_node_returns_to_its_cluster() {
    // As in docs/operate/operation.md, "Start nodes by hand": the first node has no join addresses.
    let mut cluster = Cluster::new(1);
    let first = cluster.ports(0).peer();
    for _ in 0..2 {
        cluster.add_node(&["--join", &first.to_string()]);
    }
    wait_until("all are members", TIMEOUT, || members(&cluster, 0) == 3);
    cluster.wait_ready();
    assert_eq!(cluster.client().execute_with_retries(&[b"SET", b"k", b"v"]), Value::ok());
    let created = clusters(&cluster);
    assert_eq!(created.len(), 1);

    let state_file = cluster.dir().join(format!("1/127.0.0.1_{}.toml", first.port()));
    for deletes_state in [false, true] {
        cluster.kill(0);
        if deletes_state {
            fs::remove_file(&state_file).expect("a member has a state file");
        }
        cluster.start(0);
        wait_until("it is a member", TIMEOUT, || members(&cluster, 0) == 3);
        cluster.wait_ready();
        assert_eq!(clusters(&cluster), created);
        assert_eq!(cluster.client().execute_with_retries(&[b"GET", b"k"]), Value::bulk("v"));
    }
}

#[test]
fn one_of_two_concurrent_bootstrap_requests_creates_a_cluster() {
    // After an outage the last node is not restarted, so the others wait for it.
    let (mut cluster, nodes) = (Cluster::new(3), [0, 1]);
    cluster.kill(2);
    for _ in 0..3 {
        nodes.iter().for_each(|&node| cluster.kill(node));
        nodes.iter().for_each(|&node| cluster.start(node));
        for node in nodes {
            let http = cluster.ports(node).http();
            wait_until("it listens", TIMEOUT, || http_get(http, "/health").is_ok());
        }
        let requests = nodes.map(|node| {
            let http_addr = cluster.ports(node).http().to_string();
            let mut command = Command::new(hoard_path());
            command
                .args(["bootstrap", "--http", &http_addr])
                .stdout(Stdio::piped())
                .stderr(Stdio::piped());
            command.spawn().expect("the binary can be started")
        });
        let outputs = requests.map(|request| request.wait_with_output().expect("it ends"));
        assert_eq!(outputs.iter().filter(|it| it.status.success()).count(), 1, "{outputs:?}");
        wait_until("both are members", TIMEOUT, || {
            nodes.iter().all(|&it| members(&cluster, it) == 2)
        });
    }
}

/// Returns a node's status report of its cluster.
fn status(cluster: &Cluster, node: usize) -> Json {
    let response = http_get(cluster.ports(node).http(), "/api/status");
    response.ok().and_then(|response| serde_json::from_str(&response.body).ok()).unwrap_or_default()
}

fn members(cluster: &Cluster, node: usize) -> usize {
    status(cluster, node)["members"].as_array().map_or(0, Vec::len)
}

/// Returns the ids of the clusters that the nodes belong to.
fn clusters(cluster: &Cluster) -> BTreeSet<String> {
    (0..cluster.len()).map(|node| status(cluster, node)["cluster"].to_string()).collect()
}
