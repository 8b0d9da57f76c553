//! Upgrades from the real binaries of the last release.
//!
//! `rolling`, `all_at_once`, `leadership` and `slow_links` have the scenarios, and the module with the commit of the release
//! runs them. A rolling upgrade has three nodes, and in long runs also two and five.

mod all_at_once;
mod data;
mod from_22c94aee;
mod leadership;
mod rolling;
mod slow_links;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use scatterhoard_check::history::{lost_writes, summarize};
use scatterhoard_check::linear;
use scatterhoard_ring::ClusterVersion;
use scatterhoard_tests::process::workload::Workload;
use scatterhoard_tests::process::{Cluster, http_get, wait_until};

/// Timeout for a cluster on a busy machine to recover by itself.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) const LATEST: u16 = ClusterVersion::LATEST.number();

/// Checks the history of a workload that has stopped.
pub(crate) fn assert_no_write_is_lost(workload: &Workload, listens: &[SocketAddr]) {
    assert_eq!(workload.read_all(listens), [""; 0], "unread keys");
    assert_eq!(workload.invalid_replies(), [""; 0]);
    let history = workload.recorder().history();
    println!("{} nodes: {:?}", listens.len(), summarize(&history));
    let lost = lost_writes(&history);
    assert!(lost.lost.is_empty(), "acknowledged writes are gone: {:?}", lost.lost);
    assert!(lost.checked > 100, "too few writes were read back: {}", lost.checked);
    let verdict = linear::check(&history);
    assert!(verdict.is_linearizable(), "{verdict}");
}

/// Runs `hoard upgrade`, which must activate the latest cluster version.
pub(crate) fn complete_upgrade(cluster: &Cluster, node: usize) {
    let text = cluster.hoard(node, "upgrade").expect_success();
    assert!(
        text.starts_with(&format!("Cluster version {LATEST} is active. No rollback")),
        "{text}"
    );
    let metrics = http_get(cluster.ports(node).http(), "/metrics").expect("it answers").body;
    for line in [format!("hoard_cluster_version {LATEST}").as_str(), "hoard_rollback_possible 0"] {
        assert!(metrics.lines().any(|it| it == line), "{metrics}");
    }
}

/// Starts a node with an earlier release, which must exit with this reason.
fn assert_refused(cluster: &mut Cluster, node: usize, binary: &Path, reason: &str) {
    let earlier_bytes = cluster.log(node).len();
    cluster.start_binary(node, binary);
    wait_until("the earlier release exits", TIMEOUT, || {
        cluster.exit_status(node).inspect(|status| assert_eq!(status.code(), Some(1))).is_some()
    });
    let log = &cluster.log(node)[earlier_bytes..];
    assert!(log.contains(reason), "{log}");
}

/// The reason of a node that finds the completed upgrade in its own folder.
fn refusal_by_folder() -> String {
    format!("needs cluster version {LATEST}; install the release that has written it")
}
