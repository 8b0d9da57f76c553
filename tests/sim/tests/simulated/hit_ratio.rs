//! The estimate of the hit ratio with other amounts of memory.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection, Port};
use scatterhoard_store::Policy;

const SECOND: Duration = Duration::from_secs(1);
const VALUE_BYTES: usize = 1000;

/// About three times as many as fit into the memory.
const KEYS_COUNT: usize = 5700;

fn set(key: usize) -> String {
    format!("SET key:{key} {}", "v".repeat(VALUE_BYTES))
}

fn estimate(cluster: &mut Cluster, node: usize, memory: f64) -> Option<f64> {
    let text =
        cluster.metric_text(node, &format!("hoard_estimated_hit_ratio{{memory=\"{memory}\"}}"))?;
    Some(text.parse().expect("the metric is a number"))
}

/// Reads random keys, and stores the missing ones.
fn read_and_load(cluster: &mut Cluster, connection: &Connection) {
    let mut state = 1_u64;
    let mut random_key = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % KEYS_COUNT
    };
    for _ in 0..90 {
        let keys: Vec<_> = (0..100).map(|_| random_key()).collect();
        let get = |at| format!("GET key:{}", keys[at]);
        let replies = cluster.send_command_per_key(connection, 0..keys.len(), get);
        let missed = keys.iter().zip(replies).filter(|(_, reply)| reply.len() != VALUE_BYTES);
        let missed: Vec<_> = missed.map(|(&key, _)| key).collect();
        cluster.send_command_per_key(connection, 0..missed.len(), |at| set(missed[at]));
        cluster.wait(SECOND / 20);
    }
}

#[test]
fn each_leader_estimates_the_hit_ratio_for_the_memory_of_all_its_replicas() {
    let builder = Cluster::builder(3).partitions(3).maxmemory(2 << 20, Policy::AllKeysLru);
    let mut cluster = builder.build(611);
    cluster.wait_stable();
    cluster.wait(5 * SECOND);
    let connection = cluster.open_connection(1, Port::AnyKey);
    for first in (0..KEYS_COUNT).step_by(100) {
        cluster.send_command_per_key(&connection, first..first + 100, set);
        cluster.wait(SECOND / 20);
    }
    assert_eq!(estimate(&mut cluster, 1, 2.0), None, "nothing was read");

    read_and_load(&mut cluster, &connection);
    cluster.wait(SECOND);
    let held: f64 = cluster.send_command(&connection, "DBSIZE").parse().unwrap();
    for memory in [0.5, 1.0, 2.0, 4.0] {
        let expected = (memory * held / KEYS_COUNT as f64).min(1.0);
        let errors = [1, 2, 3].map(|node| {
            let [own, ratio] = [1.0, memory]
                .map(|it| estimate(&mut cluster, node, it).expect("there are enough samples"));
            assert!((ratio - (memory * own).min(1.0)).abs() < 0.08, "n{node}, {memory}: {ratio}");
            ratio - expected
        });
        println!("{memory}: {errors:?}");
        // The expected ratio is that of all partitions together, and each leader samples only one.
        assert!((errors.iter().sum::<f64>() / 3.0).abs() < 0.06);
        assert!(errors.iter().all(|it| it.abs() < 0.12));
    }

    for (node, command) in
        [(1, "CONFIG RESETSTAT"), (2, "CONFIG SET maxmemory 4mb"), (3, "CONFIG SET maxmemory 0")]
    {
        assert_eq!(cluster.send_once(node, command), "OK");
        cluster.wait(SECOND);
        assert_eq!(estimate(&mut cluster, node, 2.0), None, "after {command}");
    }
}

#[test]
fn reports_of_near_hits_are_no_samples() {
    let builder = Cluster::builder(3).partitions(1).near_reads();
    let mut cluster = builder.maxmemory(64 << 20, Policy::AllKeysLru).build(611);
    cluster.wait_stable();
    cluster.wait(5 * SECOND);
    let leader = cluster.leader_of("k");
    let reader = cluster.open_connection(1 + leader % 3, Port::AnyKey);
    // Their loads are too few for an estimate, but one report of each per second would be enough.
    cluster.send_command_per_key(&reader, 0..100, set);
    for _ in 0..75 {
        cluster.send_command_per_key(&reader, 0..100, |key| format!("GET key:{key}"));
        cluster.wait(SECOND / 5);
    }
    assert_eq!(estimate(&mut cluster, leader, 1.0), None);
}

#[test]
fn a_reset_also_drops_the_latest_reads() {
    let mut cluster = Cluster::builder(1).maxmemory(2 << 20, Policy::AllKeysLru).build(612);
    cluster.wait(5 * SECOND);
    for (lines, has_reads) in [("GET a\nGET b", true), ("GET a\nGET b\nCONFIG RESETSTAT", false)] {
        cluster.send_once(1, lines);
        cluster.wait(2 * SECOND);
        let reads = cluster.metric_text(1, "hoard_estimated_reads").expect("the node evicts");
        assert_eq!(reads.parse::<f64>().unwrap() > 0.0, has_reads, "{reads}");
    }
}
