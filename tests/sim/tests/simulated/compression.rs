//! Compression in a cluster: restarts and joins evict nothing, and expansions stay within limits.

use std::ops::Range;
use std::time::Duration;

use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};
use scatterhoard_node::settings::Config;
use scatterhoard_node::{Compression, PersistenceMode, Policy};
use scatterhoard_sim::{Cluster, ClusterBuilder, Outage};

use super::databases::{connect, send};
use super::eviction::used_bytes;

const SECOND: Duration = Duration::from_secs(1);
const LIMIT_BYTES: u64 = 1 << 20;

fn builder(nodes_count: usize, policy: Policy) -> ClusterBuilder {
    let config = Config {
        compression: Compression::Dictionary,
        partitions: 2,
        active_defrag: false,
        divide_plain_multi: true,
        ..Config::default()
    };
    Cluster::builder(nodes_count).config(config).maxmemory(LIMIT_BYTES, policy)
}

/// A value that shrinks to a quarter, but only with a dictionary.
fn value(key: usize) -> String {
    let text = |seed: usize, length| {
        Alphanumeric.sample_string(&mut StdRng::seed_from_u64(seed as u64), length)
    };
    text(key % 5, 850) + &text(5 + key, 100)
}

fn fill(cluster: &mut Cluster, keys: Range<usize>) {
    let connection = connect(cluster, 1, 0);
    let replies = cluster
        .send_command_per_key(&connection, keys, |key| format!("SET key:{key} {}", value(key)));
    assert!(replies.iter().all(|it| it == "OK"));
    cluster.wait(3 * SECOND);
}

fn keys_count(cluster: &mut Cluster) -> usize {
    cluster.wait_stable();
    cluster.wait(3 * SECOND);
    send(cluster, (1, 0), "DBSIZE").parse().expect("a number")
}

#[test]
fn restarts_of_a_full_cache_keep_its_keys() {
    let mut cluster =
        builder(3, Policy::AllKeysLru).persistence(PersistenceMode::EverySecond).build(7000);
    fill(&mut cluster, 0..3000);
    assert_eq!(keys_count(&mut cluster), 3000, "three times as many as fit without compression");
    for node in 1..=3 {
        cluster.kill(node);
        cluster.restart(node);
        assert_eq!(keys_count(&mut cluster), 3000);
    }
    cluster.end_processes(&[1, 2, 3], Outage::Kill);
    (1..=3).for_each(|node| cluster.restart(node));
    assert_eq!(keys_count(&mut cluster), 3000);
    assert!(cluster.set_partitions(1, "3"));
    cluster.wait_for_partitions(3);
    assert_eq!(send(&mut cluster, (2, 0), "GET key:7"), value(7));

    fill(&mut cluster, 3000..6000);
    assert!((3000..6000).contains(&keys_count(&mut cluster)));
    assert!((1..=3).all(|node| used_bytes(&mut cluster, node) <= LIMIT_BYTES));
}

#[test]
fn a_node_keeps_its_mode_until_a_start_names_another() {
    let mode = |cluster: &mut Cluster| send(cluster, (1, 0), "CONFIG GET compression");
    let plain = |count| Cluster::builder(count).maxmemory(LIMIT_BYTES, Policy::AllKeysLru);
    for builder in [plain(3), plain(1).persistence(PersistenceMode::EverySecond)] {
        let mut cluster = builder.build(7003);
        for node in cluster.nodes() {
            assert_eq!(send(&mut cluster, (node, 0), "CONFIG SET Compression dictionary"), "OK");
        }
        fill(&mut cluster, 0..2000);
        if cluster.has_disk(1) {
            cluster.delete_state(1);
        }
        cluster.restart_with(1, |_| {});
        assert_eq!(keys_count(&mut cluster), 2000);
        assert!(mode(&mut cluster).contains("dictionary"));
        assert_eq!(send(&mut cluster, (1, 0), "FLUSHALL"), "OK");
        cluster.restart_with(1, |it| it.set("compression", "no").unwrap());
        cluster.wait_stable();
        assert!(mode(&mut cluster).contains("no"));
    }
}

#[test]
fn no_request_collects_far_more_than_maxmemory() {
    let mut cluster = builder(2, Policy::NoEviction).build(7004);
    let value = "0".repeat(60_000);
    for database in [0, 1] {
        for key in ["a", "b"] {
            assert_eq!(send(&mut cluster, (1, database), &format!("SET {key} {value}")), "OK");
        }
    }
    cluster.wait(3 * SECOND);
    let connection = connect(&mut cluster, 1, 1);
    cluster.send_command_per_key(&connection, 0..600, |key| format!("COPY a k{key}"));
    cluster.send_command_per_key(&connection, 0..600, |key| format!("RPUSH l {key}"));
    let many = format!("MGET{}", String::from_iter((0..600).map(|key| format!(" k{key}"))));
    let requests = [
        ((1, 1), many.clone()),
        ((2, 1), many.clone()),
        ((1, 1), format!("{many}{}", " m".repeat(17_000))),
        ((1, 1), format!("MULTI\n{many}\nEXEC")),
        ((1, 1), "SORT l GET k*".to_owned()),
        ((1, 1), format!("MULTI\n{}EXEC", "GET b\n".repeat(600))),
        ((1, 0), format!("MGET{}", " a b".repeat(300))),
        ((1, 0), format!("MULTI\n{}EXEC", "GET a\nGET b\n".repeat(300))),
    ];
    for (target, request) in requests {
        let reply = send(&mut cluster, target, &request);
        assert!(reply.contains("the reply would be too large"), "{request:.20}: {reply:.80}");
    }
}

#[test]
fn a_member_without_compression_gets_only_replicas_that_fit() {
    let mut cluster = builder(2, Policy::AllKeysLru).replicas(1).partitions(1).build(7001);
    fill(&mut cluster, 0..3000);
    let holder = cluster.leader_of("key:0");
    let other = 3 - holder;
    assert!(
        send(&mut cluster, (other, 0), "CONFIG SET compression lz4")
            .contains("no, zstd, dictionary")
    );
    assert_eq!(send(&mut cluster, (other, 0), "CONFIG SET compression no"), "OK");
    cluster.wait(3 * SECOND);
    assert!(cluster.summary_of(holder).contains(&format!("less compression on n{other}")));
    assert!(cluster.drain(holder, holder));
    cluster.wait(10 * SECOND);
    assert_eq!(
        send(&mut cluster, (other, 0), "DBSIZE\nCONFIG SET compression dictionary"),
        "3000\nOK"
    );
    cluster.wait(15 * SECOND);
    assert_eq!(cluster.leader_of("key:0"), other);
    assert_eq!(send(&mut cluster, (other, 0), "DBSIZE"), "3000");
}

#[test]
fn a_pipeline_that_expands_values_meets_the_memory_limit() {
    for nodes_count in [3, 1] {
        let mut cluster = builder(nodes_count, Policy::NoEviction).build(7002);
        let (connection, value) = (connect(&mut cluster, 1, 1), "0".repeat(60_000));
        assert_eq!(cluster.send_command(&connection, &format!("SET first {value}")), "OK");
        cluster.wait(2 * SECOND);
        let copy = |key| format!("COPY first k{key}");
        assert_eq!(cluster.send_command_per_key(&connection, 0..500, copy), vec!["1"; 500]);
        // Too much for the event loop, alone and among many keys.
        for missing_count in [0, 17_000] {
            let keys = String::from_iter((0..40).map(|key| format!(" k{key}")))
                + &" m".repeat(missing_count);
            assert_eq!(
                cluster.send_command(&connection, &format!("MGET{keys}")).matches(&value).count(),
                40
            );
        }
        let sorted = cluster.send_command(&connection, "RPUSH l 98 99\nSORT l GET k*");
        assert_eq!(sorted.matches(&value).count(), 2);

        let replies =
            cluster.send_command_per_key(&connection, 0..500, |key| format!("APPEND k{key} x"));
        assert!(replies[0] == "60001" && replies[499].starts_with("-OOM"), "{}", replies[499]);
        assert!(used_bytes(&mut cluster, 1) < 3 * LIMIT_BYTES);
    }
}
