//! Real processes join and leave, and their partitions split and merge, under a checked load.

use std::thread;
use std::time::Duration;

use scatterhoard_check::history::lost_writes;
use scatterhoard_check::linear;
use scatterhoard_tests::process::workload::Workload;
use scatterhoard_tests::process::{Cluster, hoard_path, tool, wait_until};

/// Runs a command of `hoard` at the first node. It must succeed.
fn operate(cluster: &Cluster, words: &[&str]) {
    let http = cluster.ports(0).http().to_string();
    let _progress =
        tool::run(hoard_path(), words.iter().copied().chain(["--http", &http])).expect_success();
}

/// The number of slots that each node leads, and the number of partitions.
fn led_slots(cluster: &Cluster) -> (Vec<u64>, usize) {
    let status = cluster.status(0);
    let partitions = status["partitions"].as_array().expect("a list");
    let led_by = |member: &serde_json::Value| {
        let led = partitions.iter().filter(|it| it["leader"] == member["name"]);
        led.map(|it| {
            it["slots"][1].as_u64().expect("a slot") - it["slots"][0].as_u64().expect("a slot") + 1
        })
        .sum()
    };
    (status["members"].as_array().expect("a list").iter().map(led_by).collect(), partitions.len())
}

/// Waits until this many nodes lead their shares. Returns the number of partitions.
fn wait_balanced(cluster: &Cluster, nodes_count: usize) -> usize {
    wait_until("all nodes lead their shares", Duration::from_secs(90), || {
        let (led, _) = led_slots(cluster);
        let is_share =
            |&slots: &u64| (0.9..=1.1).contains(&(slots as f64 * nodes_count as f64 / 16_384.0));
        led.len() == nodes_count && led.iter().all(is_share)
    });
    operate(cluster, &["rebalance", "--wait", "90s"]);
    led_slots(cluster).1
}

#[test]
fn partitions_follow_a_cluster_that_grows_and_shrinks_and_no_write_is_lost() {
    let mut cluster = Cluster::new(1);
    let (workload, seeds) = (Workload::new(36), cluster.listen_addrs());
    let (any_keys, join) = (cluster.any_key_addrs(), cluster.ports(0).peer().to_string());
    thread::scope(|scope| {
        for (number, seeds) in [(0, &seeds), (1, &seeds), (2, &any_keys)] {
            let workload = &workload;
            scope.spawn(move || workload.run_client(number, seeds.clone(), number == 1));
        }
        let _finish = workload.stop_on_drop();
        assert_eq!(wait_balanced(&cluster, 1), 1);
        (1..3).for_each(|_| _ = cluster.add_node(&["--join", &join]));
        assert_eq!(wait_balanced(&cluster, 3), 3);
        (3..5).for_each(|_| _ = cluster.add_node(&["--join", &join]));
        assert!(wait_balanced(&cluster, 5) >= 5);
        operate(&cluster, &["partitions", "7", "--wait", "90s"]);
        assert_eq!(led_slots(&cluster).1, 7);
        operate(&cluster, &["partitions", "auto", "--no-wait"]);
        (3..5).for_each(|node| assert!(cluster.stop(node).success()));
        assert_eq!(wait_balanced(&cluster, 3), 3);
    });
    assert_eq!(workload.read_all(&seeds), [""; 0], "unread keys");
    assert_eq!(workload.invalid_replies(), [""; 0]);
    let history = workload.recorder().history();
    let lost = lost_writes(&history);
    assert!(
        lost.lost.is_empty() && lost.checked > 0,
        "{:?} of {} are gone",
        lost.lost,
        lost.checked
    );
    let verdict = linear::check(&history);
    assert!(verdict.is_linearizable(), "{verdict}");
}
