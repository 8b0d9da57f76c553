//! Real processes as pods of a StatefulSet, configured as in `examples/kubernetes`: names resolve with a
//! delay, and addresses change with each restart. The cluster needs no manual help.

use std::io::Write as _;
use std::time::Duration;

use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, http_get, sleep_for, wait_until};

/// Timeout for a cluster on a busy machine to recover by itself.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn pods_form_one_cluster_and_keep_it_when_their_addresses_change() {
    let Some(mut pods) = Cluster::new_pods(3) else {
        // The test harness would capture `eprintln!`.
        let text = "SKIPPED: pods need mounts for their names, which this system does not permit";
        return writeln!(std::io::stderr(), "{text}").unwrap();
    };
    pods.start(0);
    wait_until("it says what it waits for", TIMEOUT, || {
        let response = http_get(pods.ports(0).http(), "/ready");
        response.is_ok_and(|it| it.status == 503 && it.body.contains("cannot resolve pod-0"))
    });
    pods.publish(&[0]);
    pods.start(1);
    pods.start(2);
    wait_until("it says whom it waits for", TIMEOUT, || {
        let response = http_get(pods.ports(0).http(), "/ready?cluster");
        response.is_ok_and(|it| it.body.contains("cannot resolve pod-1") && it.status == 503)
    });
    pods.publish(&[0, 1, 2]);
    pods.wait_ready();
    assert_eq!(pods.client().execute_with_retries(&[b"SET", b"k", b"v"]), Value::ok());

    // Two of three at once: they were a majority in the controller and in the partitions.
    for restarted in [&[0][..], &[0, 1], &[2, 1]] {
        let remaining: Vec<_> = (0..3).filter(|pod| !restarted.contains(pod)).collect();
        restarted.iter().for_each(|&pod| pods.kill(pod));
        pods.publish(&remaining);
        sleep_for(Duration::from_secs(1));
        for &pod in restarted {
            pods.change_address(pod);
            pods.start(pod);
        }
        pods.publish(&[0, 1, 2]);
        pods.wait_ready();
        assert_eq!(
            pods.client().execute_with_retries(&[b"GET", b"k"]),
            Value::bulk("v"),
            "without {restarted:?}"
        );
    }

    // A rolling update.
    for pod in [2, 1, 0] {
        assert!(pods.stop(pod).success());
        pods.change_address(pod);
        pods.start(pod);
        pods.publish(&[0, 1, 2]);
        pods.wait_ready();
    }
    assert_eq!(pods.client().execute_with_retries(&[b"GET", b"k"]), Value::bulk("v"));

    (0..3).for_each(|pod| pods.kill(pod));
    for pod in 0..3 {
        pods.change_address(pod);
        pods.start(pod);
    }
    pods.publish(&[0, 1, 2]);
    pods.wait_ready();
    assert_eq!(
        pods.client().execute_with_retries(&[b"GET", b"k"]),
        Value::Bulk(None),
        "a new cluster"
    );
}
