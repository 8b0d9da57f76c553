//! A node that is refused names the reason, and never creates a cluster of its own.

mod old_releases;

use std::fs;
use std::time::Duration;

use scatterhoard_tests::process::{Cluster, http_get, release_path, sleep_for, wait_until};
use serde_json::Value as Json;

/// Timeout for a node on a busy machine to start and contact others.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Longer than a node without `--join` waits before it creates a cluster.
const CREATION_TIME: Duration = Duration::from_secs(3);

#[test]
fn a_wrong_secret_or_port_in_the_join_list_is_named_and_cannot_be_overruled() {
    let mut cluster = Cluster::new(1);
    let (ports, secret) = (cluster.ports(0), secret_file(&cluster, "secret"));
    let cases = [
        (ports.peer(), "the caller has a secret, the called node none"),
        (ports.listen(), "a port for Redis clients"),
        (ports.any_key(), "a port for Redis clients"),
        (ports.http(), "an HTTP port"),
    ];
    for (addr, reason) in cases {
        let node = cluster.add_node(&["--join", &addr.to_string(), "--secret-file", &secret]);
        assert_waits(&cluster, node, reason);
        let bootstrap = cluster.hoard(node, "bootstrap");
        assert_eq!(bootstrap.status, Some(1), "{bootstrap:?}");
        assert!(bootstrap.stderr.contains(reason), "{bootstrap:?}");
        assert_eq!(cluster.status(node)["cluster"], Json::Null);
        cluster.kill(node);
    }
}

#[test]
fn a_node_without_a_list_notices_members_with_another_secret() {
    let mut cluster = Cluster::new(2);
    let (right, wrong) = (secret_file(&cluster, "right"), secret_file(&cluster, "wrong"));
    (0..2).for_each(|node| cluster.kill(node));
    let first = cluster.ports(0).peer().to_string();
    cluster.set_flags(0, &["--secret-file", &right]);
    cluster.set_flags(1, &["--secret-file", &right, "--join", &first]);
    (0..2).for_each(|node| cluster.start(node));
    wait_until("both are members", TIMEOUT, || cluster.members_count(1) == 2);
    cluster.wait_ready();
    let created = cluster.status(1)["cluster"].clone();

    assert!(cluster.stop(0).success());
    let state_file = format!("1/127.0.0.1_{}.toml", cluster.ports(0).peer().port());
    let _absent_after_leaving = fs::remove_file(cluster.dir().join(state_file));
    cluster.set_flags(0, &["--secret-file", &wrong]);
    cluster.start(0);
    assert_waits(&cluster, 0, "the secrets of the two nodes differ");
    sleep_for(CREATION_TIME);
    assert_eq!(cluster.status(0)["cluster"], Json::Null);

    // The members still contact it after its refusals.
    cluster.kill(0);
    cluster.set_flags(0, &["--secret-file", &right]);
    cluster.start(0);
    cluster.wait_ready();
    assert_eq!(cluster.status(0)["cluster"], created);
}

#[test]
fn a_node_with_a_too_small_value_limit_never_becomes_a_member() {
    let mut cluster = Cluster::new(1);
    let epoch = cluster.status(0)["epoch"].clone();
    let node =
        cluster.add_node(&["--join", &cluster.ports(0).peer().to_string(), "--max-value", "1mb"]);
    wait_until("it stops", TIMEOUT, || cluster.exit_status(node).is_some());
    assert!(cluster.log(node).contains("start it with --max-value"), "{}", cluster.log(node));
    assert_eq!(cluster.status(0)["epoch"], epoch);
}

/// Checks that `hoard ready` fails with this reason, and does not suggest a new cluster.
#[track_caller]
fn assert_waits(cluster: &Cluster, node: usize, reason: &str) {
    wait_until(reason, TIMEOUT, || {
        http_get(cluster.ports(node).http(), "/ready")
            .is_ok_and(|it| it.status == 503 && it.body.contains(reason))
    });
    let ready = cluster.hoard(node, "ready");
    assert_eq!(ready.status, Some(1));
    assert!(ready.stdout.contains(reason) && !ready.stdout.contains("bootstrap"), "{ready:?}");
}

fn secret_file(cluster: &Cluster, secret: &str) -> String {
    let path = cluster.dir().join(secret);
    fs::write(&path, secret).expect("the directory is writable");
    path.display().to_string()
}

mod long {
    mod releases {
        use super::super::*;

        #[test]
        fn a_node_without_a_list_notices_members_from_e9a73d1_with_another_wire_version() {
            let mut cluster = Cluster::of_binary(&release_path("e9a73d1", "hoard"), 3, &[]);
            // After a graceful stop, the others only gossip to its address.
            assert!(cluster.stop(0).success());
            sleep_for(CREATION_TIME);
            cluster.set_flags(0, &[]);
            cluster.start(0);
            assert_waits(&cluster, 0, "wire version");
            sleep_for(CREATION_TIME);
            assert_eq!(cluster.status(0)["cluster"], Json::Null);
            // The others have not authenticated, so they cannot prevent a cluster for ever.
            let created = cluster.hoard(0, "bootstrap").expect_success();
            assert!(created.contains("created"), "{created}");
        }
    }
}
