//! Test of Redis Cluster in the chaos testbed: the cluster is created, loses a master, and becomes fully
//! replicated again.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::time::Duration;

use scatterhoard_chaos::target::Target;
use scatterhoard_chaos::target::redis_cluster::{NODES_COUNT, RedisCluster};
use scatterhoard_chaos::testbed::{Testbed, TestbedConfig};
use scatterhoard_launch::wait_until;

/// Timeout. Long enough that only a cluster that never recovers fails.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_killed_master_is_replaced_and_returns_as_a_replica() {
    let target = RedisCluster::new(PathBuf::from("redis-server"), 0).unwrap();
    let dir =
        std::env::temp_dir().join(format!("redis-cluster-{:016x}", RandomState::new().hash_one(0)));
    let config = TestbedConfig {
        target: &target,
        nodes_count: NODES_COUNT,
        dir: dir.clone(),
        client_device: None,
        faketime: None,
        seed: 1,
    };
    let mut testbed = Testbed::new(config).unwrap();
    testbed.create_cluster().unwrap();
    wait_until_replicated(&target, &testbed);
    assert_eq!(leader_of_first_partition(&target, &testbed), Some(1));

    testbed.kill(1);
    wait_until("a replica took over", TIMEOUT, || {
        leader_of_first_partition(&target, &testbed).is_some_and(|it| it > 3)
    });
    testbed.start(1).unwrap();
    wait_until_replicated(&target, &testbed);
    let leader = leader_of_first_partition(&target, &testbed);
    assert!(leader.is_some_and(|it| it > 3), "{leader:?} leads");

    drop(testbed);
    std::fs::remove_dir_all(dir).unwrap();
}

fn wait_until_replicated(target: &RedisCluster, testbed: &Testbed<'_>) {
    wait_until("it was fully replicated", TIMEOUT, || {
        testbed.bootstrap_nodes().iter().all(|addr| {
            let report = target.node_report(addr, &[]);
            report.is_ok_and(|report| {
                report.replication_issues.is_empty() && report.members == NODES_COUNT
            })
        })
    });
}

/// Returns the node that claims to lead the first partition.
fn leader_of_first_partition(target: &RedisCluster, testbed: &Testbed<'_>) -> Option<usize> {
    let leads = |number: &usize| {
        let report = target.node_report(&testbed.bootstrap_nodes()[number - 1], &[]);
        report.is_ok_and(|report| report.leader_claims.iter().any(|lead| lead.partition == 0))
    };
    testbed.running().into_iter().find(leads)
}
