//! The last release can run below its own cluster version. Then no node of this build may join it.

use std::net::Ipv4Addr;

use scatterhoard_tests::process::{hoard_path, tool, wait_until};

use super::{compare_and_upgrade, name_flags};
use crate::backup::recorded::recording_path;
use crate::persistence::{End, Stored, TIMEOUT, copy_folder, files};
use crate::release::{LAST, V0_1_5};

#[test]
fn a_cluster_of_the_last_release_below_its_version_is_refused_until_hoard_upgrade() {
    let old = LAST.binary();
    let folders = files(&recording_path("0.1.5/data/cluster-always-stopped"));
    let mut stored = Stored::create(&old, Ipv4Addr::LOCALHOST, 3, |node, copy| {
        copy_folder(&folders[node], copy);
        [name_flags(node, 3), vec!["--auto-upgrade=no".to_owned()]].concat()
    });
    let cluster = &mut stored.cluster;
    assert_eq!(cluster.status(0)["cluster_version"]["active"], V0_1_5.cluster_version);

    End::Stop.apply(cluster, 0);
    let earlier_bytes = cluster.log(0).len();
    cluster.start(0);
    wait_until("it names the way", TIMEOUT, || {
        cluster.log(0)[earlier_bytes..].contains("`hoard upgrade`")
    });
    assert_eq!(cluster.hoard(0, "ready").status, Some(1));
    stored.open(1, 7).run("SET meanwhile value");

    let cluster = &mut stored.cluster;
    cluster.kill(0);
    cluster.start_binary(0, &old);
    cluster.wait_ready();
    let http = cluster.ports(0).http().to_string();
    let _upgraded = tool::run(&old, ["upgrade", "--http", &http]).expect_success();
    for node in 0..3 {
        End::Stop.apply(cluster, node);
        cluster.start(node);
        cluster.wait_ready();
    }
    assert_eq!(stored.open(0, 7).number("DEL meanwhile"), 1);
    compare_and_upgrade(stored, hoard_path(), None);
}
