//! `hoard replicas` as an operator sees it.

use scatterhoard_tests::process::resp::Value as Reply;
use scatterhoard_tests::process::tool::run;
use scatterhoard_tests::process::{Cluster, hoard_path};

/// Runs a command line of `hoard` against a node, and checks its exit code and a part of its output.
#[track_caller]
fn check(cluster: &Cluster, node: usize, line: &str, code: i32, part: &str) {
    let http = cluster.ports(node).http().to_string();
    let output = run(hoard_path(), line.split(' ').chain(["--http", &http]));
    let text = output.stdout + &output.stderr;
    assert!(
        output.status == Some(code) && text.contains(part),
        "{line}: {:?}\n{text}",
        output.status
    );
}

#[test]
fn a_cluster_that_began_with_one_replica_gets_three_and_survives_a_kill() {
    let mut cluster = Cluster::with_flags(3, &["--replicas", "1", "--min-replicas", "1"]);
    let keys = Vec::from_iter((0..100).map(|it| format!("key:{it}")));
    let mut client = cluster.client();
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"v"]), Reply::ok());
    }
    check(&cluster, 0, "replicas", 0, "replicas: 1, minimum for writes: 1");
    check(&cluster, 0, "replicas 8", 2, "from 1 to 7");
    check(&cluster, 0, "replicas 2 --min 3", 1, "--min 3 is more than the 2 replicas");
    check(&cluster, 1, "replicas 3 --min 2 --wait 50s", 0, "replicas: 3, minimum for writes: 2");
    cluster.wait_ready();
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready();
    check(&cluster, 0, "status", 0, "replicas: 3, minimum for writes: 2");
    assert!(cluster.status(0)["zone_risk"].is_null(), "all nodes are on one machine");

    check(&cluster, 2, "replicas 4 --min 4 --wait 50s", 1, "until the cluster has 4 members");
    check(&cluster, 2, "replicas --min 3 --wait 50s", 0, "replicas: 4, minimum for writes: 3");
    check(&cluster, 2, "replicas 3 --wait 50s", 0, "replicas: 3, minimum for writes: 3");
    check(&cluster, 2, "replicas 1", 1, "confirm with --yes");
    check(&cluster, 2, "replicas 1 --yes --wait 50s", 0, "replicas: 1, minimum for writes: 1");
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"GET", key.as_bytes()]), Reply::bulk("v"));
    }
}

#[test]
fn the_status_names_a_zone_that_has_the_majority() {
    let cluster = Cluster::with_flags(2, &["--zone", "east"]);
    check(&cluster, 1, "status", 0, "The loss of zone east may stop");
}
