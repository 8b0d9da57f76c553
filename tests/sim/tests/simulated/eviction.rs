//! Eviction chooses among the keys of all partitions of a node, whichever nodes lead them.

use std::ops::Range;
use std::time::Duration;

use scatterhoard_check::failure::Failure::Liveness;
use scatterhoard_node::settings::Config;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Connection};
use scatterhoard_store::Policy;

use super::databases::{connect, leader_of, send};
use super::shared_policy::set_own_policy;

const SECOND: Duration = Duration::from_secs(1);
pub(super) const LIMIT_BYTES: u64 = 4 << 20;

/// Writes keys with a TTL and values of this length.
pub(super) fn write(
    cluster: &mut Cluster,
    connection: &Connection,
    keys: Range<usize>,
    value_bytes: usize,
) {
    let value = "v".repeat(value_bytes);
    let set = |key| format!("SET key:{key} {value} EX 1000");
    let replies = cluster.send_command_per_key(connection, keys, set);
    assert_eq!(replies.iter().find(|reply| *reply != "OK"), None);
}

/// Writes keys of about 1 KiB, at 1 MiB per second.
pub(super) fn write_slowly(cluster: &mut Cluster, connection: &Connection, keys: Range<usize>) {
    for first in keys.clone().step_by(50) {
        write(cluster, connection, first..keys.end.min(first + 50), 950);
        cluster.wait(SECOND / 20);
    }
}

pub(super) fn keys_count(cluster: &mut Cluster, connection: &Connection) -> usize {
    cluster.send_command(connection, "DBSIZE").parse().expect("a number")
}

pub(super) fn used_bytes(cluster: &mut Cluster, node: usize) -> u64 {
    cluster.metric(node, "hoard_memory_used_bytes")
}

pub(super) fn wait_below_limit(cluster: &mut Cluster) {
    cluster.wait_until("all nodes are below the limit", |cluster| {
        (1..=cluster.nodes_count()).all(|node| used_bytes(cluster, node) <= LIMIT_BYTES)
    });
}

/// A cluster in which databases 1 and 2 exist, with a connection to each of the databases 0 to 2.
fn cluster(nodes_count: usize, policy: Policy, seed: u64) -> (Cluster, [Connection; 3]) {
    let builder = Cluster::builder(nodes_count).partitions(4);
    let mut cluster = builder.maxmemory(LIMIT_BYTES, policy).build(seed);
    for database in [1, 2] {
        assert_eq!(send(&mut cluster, (1, database), "SET k v\nDEL k"), "OK\n1");
    }
    cluster.wait_stable();
    let connections = [0, 1, 2].map(|database| connect(&mut cluster, 1, database));
    (cluster, connections)
}

fn check_busy_keys_survive(nodes_count: usize, policy: Policy, seed: u64) {
    let (mut cluster, [cache, counters, jobs]) = cluster(nodes_count, policy, seed);
    cluster.send_command_per_key(&counters, 0..20, |key| format!("SET n:{key} 0 EX 9000"));
    cluster.send_command_per_key(&jobs, 0..200, |job| format!("RPUSH jobs job:{job}"));
    assert_eq!(cluster.send_command(&jobs, "EXPIRE jobs 9000"), "1");
    for round in 0..64 {
        write(&mut cluster, &cache, round * 10..round * 10 + 9, 3000);
        // The node is usually full after this key, when the other databases are used.
        write(&mut cluster, &cache, round * 10 + 9..round * 10 + 10, 70_000);
        let counts = cluster.send_command_per_key(&counters, 0..20, |key| format!("INCR n:{key}"));
        assert_eq!(counts, vec![(round + 1).to_string(); 20], "{policy}");
        let replies = cluster.send_command(&jobs, "LMOVE jobs jobs LEFT RIGHT\nLLEN jobs");
        assert_eq!(replies, format!("job:{round}\n200"), "{policy}");
        cluster.wait(SECOND / 50);
    }
    wait_below_limit(&mut cluster);
    let used = (1..=nodes_count).map(|node| used_bytes(&mut cluster, node)).max();
    assert!(used > Some(LIMIT_BYTES / 4 * 3), "{policy}: {used:?}");
}

#[test]
fn busy_keys_of_small_databases_survive_a_cache_that_fills_one_node() {
    use Policy::{AllKeysAdaptive, AllKeysLfu, AllKeysLru, VolatileLfu, VolatileLru, VolatileTtl};
    for policy in [AllKeysLru, AllKeysLfu, AllKeysAdaptive, VolatileLru, VolatileLfu, VolatileTtl] {
        check_busy_keys_survive(1, policy, 3200);
    }
}

#[test]
fn busy_keys_of_small_databases_survive_a_cache_that_fills_a_cluster() {
    check_busy_keys_survive(3, Policy::AllKeysLru, 3201);
    check_busy_keys_survive(3, Policy::AllKeysAdaptive, 3202);
}

#[test]
fn busy_keys_survive_if_the_nodes_have_different_partitions() {
    check_busy_keys_survive(4, Policy::AllKeysLfu, 3203);
}

#[test]
fn busy_keys_survive_while_a_new_node_gets_the_snapshot_of_a_full_cache() {
    let (mut cluster, [_, cache, jobs]) = cluster(3, Policy::AllKeysLru, 3210);
    write(&mut cluster, &cache, 0..3500, 950);
    cluster.wait(2 * SECOND);
    assert_eq!(cluster.send_command(&jobs, "RPUSH jobs a b"), "2");
    let lower_limit = format!("CONFIG SET maxmemory {}", used_bytes(&mut cluster, 3) - 100_000);
    cluster.kill(3);
    cluster.restart(3);
    cluster.slow_down(3, Duration::from_millis(40));
    cluster.wait(SECOND / 10);
    assert_eq!(send(&mut cluster, (3, 0), &lower_limit), "OK");
    for _ in 0..100 {
        cluster.wait(SECOND / 10);
        assert_ne!(cluster.send_command(&jobs, "LINDEX jobs 0"), "nil");
    }
    cluster.heal();
    cluster.wait_stable();
    assert!(keys_count(&mut cluster, &cache) < 3500);
}

#[test]
fn hot_keys_survive_the_join_of_a_smaller_node() {
    for policy in [Policy::AllKeysAdaptive, Policy::AllKeysLru] {
        let builder = Cluster::builder(3).partitions(Config::PARTITIONS_AUTO);
        let mut cluster = builder.maxmemory(LIMIT_BYTES / 4, policy).build(3211);
        assert!(cluster.limit_memory(LIMIT_BYTES));
        let cache = connect(&mut cluster, 1, 0);
        write(&mut cluster, &cache, 100..3500, 950);
        cluster.wait(2 * SECOND);
        write(&mut cluster, &cache, 0..100, 950);
        let small = cluster.join();
        cluster.slow_down(small, Duration::from_millis(10));
        let mut lost_count = 0;
        cluster.wait_until("it has its share", |it| {
            let values = it.send_command_per_key(&cache, 0..100, |key| format!("GET key:{key}"));
            lost_count = values.iter().filter(|it| *it == "nil").count();
            it.is_stable() && (1..=LIMIT_BYTES / 4).contains(&used_bytes(it, small))
        });
        assert!(keys_count(&mut cluster, &cache) < 2500);
        assert!(lost_count <= 2, "{Liveness} {policy}: {lost_count} hot keys are evicted");
    }
}

#[test]
fn an_unused_database_is_evicted_before_one_that_is_only_read() {
    for nodes_count in [1, 3] {
        let (mut cluster, [new, read, unused]) = cluster(nodes_count, Policy::AllKeysLru, 3204);
        // Followers see no reads: for them, this is the older database.
        write(&mut cluster, &read, 0..1000, 950);
        cluster.wait(2 * SECOND);
        write(&mut cluster, &unused, 0..2000, 950);
        cluster.wait(2 * SECOND);
        cluster.send_command_per_key(&read, 0..1000, |key| format!("GET key:{key}"));
        cluster.wait(2 * SECOND);
        write_slowly(&mut cluster, &new, 0..2000);
        wait_below_limit(&mut cluster);
        let counts = [&new, &read, &unused].map(|it| keys_count(&mut cluster, it));
        assert!(matches!(counts, [2000, 1000, 400..1100]), "{nodes_count} nodes: {counts:?}");
    }
}

#[test]
fn keys_that_were_read_outlast_a_scan_of_another_database_with_the_adaptive_policy() {
    for nodes_count in [1, 3] {
        let (mut cluster, [scanned, read, _]) = cluster(nodes_count, Policy::AllKeysLru, 3211);
        for node in 1..=nodes_count {
            let reply =
                send(&mut cluster, (node, 0), "CONFIG SET maxmemory-policy allkeys-adaptive");
            assert_eq!(reply, "OK");
        }
        cluster.wait(SECOND);
        write(&mut cluster, &read, 0..1000, 950);
        for _ in 0..3 {
            cluster.wait(SECOND / 10);
            cluster.send_command_per_key(&read, 0..1000, |key| format!("GET key:{key}"));
        }
        assert_eq!(cluster.send_command(&read, "OBJECT FREQ key:0"), "3");
        write_slowly(&mut cluster, &scanned, 0..8000);
        wait_below_limit(&mut cluster);
        assert_eq!(keys_count(&mut cluster, &read), 1000, "{nodes_count} nodes");
    }
}

#[test]
fn a_lower_limit_evicts_the_oldest_keys_of_the_node() {
    let (mut cluster, [old, new, _]) = cluster(3, Policy::AllKeysLru, 3205);
    write(&mut cluster, &old, 0..2800, 950);
    cluster.wait(2 * SECOND);
    write(&mut cluster, &new, 0..500, 950);
    let follower = leader_of(&mut cluster, 1) % 3 + 1;
    assert_eq!(send(&mut cluster, (follower, 0), "CONFIG SET maxmemory 1mb"), "OK");
    cluster.wait_until("it is below the limit", |it| used_bytes(it, follower) <= 1 << 20);
    assert_eq!(keys_count(&mut cluster, &new), 500);
}

#[test]
fn random_eviction_takes_a_similar_part_of_small_and_large_databases() {
    for nodes_count in [1, 3] {
        let (mut cluster, [cache, small, _]) = cluster(nodes_count, Policy::AllKeysRandom, 3206);
        write(&mut cluster, &small, 0..100, 950);
        write_slowly(&mut cluster, &cache, 0..6000);
        wait_below_limit(&mut cluster);
        // A key survives the eviction of 0.6 times as many keys as fit with a probability of 55 %.
        let count = keys_count(&mut cluster, &small);
        assert!((30..85).contains(&count), "{nodes_count} nodes: {count}");
    }
}

#[test]
fn a_fast_writer_waits_for_the_eviction_of_small_keys_in_another_partition() {
    let (mut cluster, [_, old, new]) = cluster(3, Policy::AllKeysLru, 3207);
    write(&mut cluster, &old, 0..40_000, 40);
    cluster.wait(2 * SECOND);
    for key in 0..60 {
        write(&mut cluster, &new, key..key + 1, 50_000);
        let used = used_bytes(&mut cluster, 1);
        assert!(used < LIMIT_BYTES + LIMIT_BYTES / 4, "{used} after {key} keys");
    }
    wait_below_limit(&mut cluster);
    assert_eq!(keys_count(&mut cluster, &new), 60);
}

#[test]
fn the_writes_of_a_full_sole_replica_do_not_wait_for_the_evictor() {
    for (policy, seed) in [(Policy::AllKeysAdaptive, 3212), (Policy::AllKeysLru, 3214)] {
        check_writes_do_not_wait(policy, seed);
    }
}

fn check_writes_do_not_wait(policy: Policy, seed: u64) {
    let builder = Cluster::builder(1).partitions(1);
    let mut cluster = builder.maxmemory(LIMIT_BYTES, policy).build(seed);
    let connections: Vec<_> = (0..20).map(|_| connect(&mut cluster, 1, 0)).collect();
    // With keys in a second partition, writes depend on the demand of the evictor.
    let other = connect(&mut cluster, 1, 1);
    let (value, mut keys) = ("v".repeat(4000), 0..);
    let mut durations = Vec::new();
    for round in 0..120 {
        let command = if round < 80 { "INCR busy" } else { "DEL busy" };
        assert!(!cluster.send_command(&other, command).starts_with('-'));
        let started = cluster.elapsed();
        // The short write evicts, so the evictor hardly ever sees an excess.
        let pair = |key| format!("SET key:{key} {value}\nSET short v");
        let mut pipeline = || Vec::from_iter(keys.by_ref().take(20).map(pair)).join("\n");
        let tasks: Vec<_> =
            connections.iter().map(|it| cluster.spawn_command(it, &pipeline())).collect();
        for task in &tasks {
            assert!(cluster.wait_task(task).lines().all(|reply| reply == "OK"));
        }
        durations.push(cluster.elapsed() - started);
    }
    // In simulated time, which passes only in the network and in waits. The first round finds free memory.
    assert!(durations.iter().all(|&it| it < durations[0] + SECOND / 50), "{durations:?}");
    assert!(used_bytes(&mut cluster, 1) <= LIMIT_BYTES);
}

#[test]
fn a_writer_evicts_the_cold_keys_of_another_sole_replica_itself() {
    let builder = Cluster::builder(1).partitions(1);
    let mut cluster = builder.maxmemory(4 << 20, Policy::AllKeysLru).build(3215);
    let [cold, busy] = [0, 1].map(|database| connect(&mut cluster, 1, database));
    write(&mut cluster, &busy, 0..1, 4000);
    write(&mut cluster, &cold, 0..1100, 4000);
    cluster.wait(5 * SECOND);
    // No proposer runs between the requests of one pipeline.
    let value = "v".repeat(4000);
    let burst = String::from_iter((0..55).map(|key| format!("SET new:{key} {value}\n")));
    let replies = cluster.send_command(&busy, &(burst + "INFO memory"));
    let used = replies.split("used_memory_dataset:").nth(1).unwrap();
    let used: u64 = used.split(|it: char| !it.is_ascii_digit()).next().unwrap().parse().unwrap();
    assert!(used < (4 << 20) + (80 << 10), "{used}");
    let keys = String::from_iter((0..55).map(|key| format!(" new:{key}")));
    assert_eq!(cluster.send_command(&busy, &format!("EXISTS{keys}")), "55");
}

#[test]
fn a_sole_replica_reaches_a_much_lower_limit_while_it_is_written() {
    let builder = Cluster::builder(1).partitions(1);
    let mut cluster = builder.maxmemory(8 * LIMIT_BYTES, Policy::AllKeysLru).build(3213);
    let cache = connect(&mut cluster, 1, 0);
    write(&mut cluster, &cache, 0..30_000, 950);
    cluster.wait(2 * SECOND);
    assert_eq!(cluster.send_command(&cache, &format!("CONFIG SET maxmemory {LIMIT_BYTES}")), "OK");
    write_slowly(&mut cluster, &cache, 30_000..31_000);
    let used = used_bytes(&mut cluster, 1);
    assert!((LIMIT_BYTES / 4 * 3..LIMIT_BYTES + (256 << 10)).contains(&used), "{used}");
}

#[test]
fn a_partition_that_does_not_evict_its_old_keys_does_not_stop_the_others() {
    let faults: [fn(&mut Cluster, usize); 2] = [
        |cluster, node| cluster.hold_tasks_at(node, Failpoint::BeforePropose),
        |cluster, node| set_own_policy(cluster, node, "noeviction maxmemory 0"),
    ];
    for fault in faults {
        let (mut cluster, [new, old, _]) = cluster(3, Policy::AllKeysLru, 3208);
        let stuck = leader_of(&mut cluster, 1);
        let tag = (0..100).find(|tag| cluster.leader_of(&tag.to_string()) != stuck);
        let tag = tag.expect("the leaders are balanced").to_string();
        let working = cluster.leader_of(&tag);
        write(&mut cluster, &old, 0..2000, 950);
        cluster.wait(2 * SECOND);
        fault(&mut cluster, stuck);
        for key in 0..60 {
            let set = format!("SET {{{tag}}}{key} {}", "v".repeat(50_000));
            assert_eq!(cluster.send_command(&new, &set), "OK");
        }
        cluster.wait(3 * SECOND);
        assert!(used_bytes(&mut cluster, working) <= LIMIT_BYTES + (256 << 10));
        cluster.wait(30 * SECOND);
        assert!(used_bytes(&mut cluster, working) <= LIMIT_BYTES);
        assert_eq!(keys_count(&mut cluster, &old), 2000);
        cluster.resume(stuck);
    }
}

#[test]
fn info_counts_the_evictions_at_followers_and_the_metrics_count_each_once() {
    let builder = Cluster::builder(3).partitions(1).maxmemory(LIMIT_BYTES, Policy::AllKeysLru);
    let cluster = &mut builder.build(10_602);
    let connection = connect(cluster, 1, 0);
    write_slowly(cluster, &connection, 0..6000);
    wait_below_limit(cluster);
    cluster.wait(SECOND);
    let evicted_count = 6000 - keys_count(cluster, &connection);
    assert!(evicted_count > 0);
    for node in 1..=3 {
        let info = cluster.send_once(node, "INFO stats");
        assert!(info.contains(&format!("evicted_keys:{evicted_count}\r")), "{info}");
    }
    let counts = [1, 2, 3].map(|node| cluster.metric(node, "hoard_evicted_keys_total"));
    assert_eq!(counts.iter().sum::<u64>(), evicted_count as u64);
}
