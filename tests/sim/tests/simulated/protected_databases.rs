//! `noeviction-databases`: job queues beside a full cache, and the warnings of commands that evict.

use std::time::Duration;

use scatterhoard_node::ClusterVersion;
use scatterhoard_sim::{Cluster, Connection};
use scatterhoard_store::Policy;

use super::databases::{connect, leader_of, send};
use super::eviction::{LIMIT_BYTES, keys_count, used_bytes, wait_below_limit, write, write_slowly};
use super::shared_policy::set_own_policy;

const SECOND: Duration = Duration::from_secs(1);
const PROTECT: &str = "CONFIG SET noeviction-databases 1";

/// Connections to the cache in database 0, and to the protected database 1. Its 1,000 jobs are the coldest keys.
fn with_jobs(cluster: &mut Cluster) -> [Connection; 2] {
    assert_eq!(send(cluster, (1, 0), PROTECT), "OK");
    let [cache, jobs] = [0, 1].map(|database| connect(cluster, 1, database));
    write(cluster, &jobs, 0..1000, 950);
    cluster.wait_stable();
    cluster.wait(2 * SECOND);
    [cache, jobs]
}

fn full_cluster(nodes_count: usize, policy: Policy, seed: u64) -> (Cluster, [Connection; 2]) {
    let builder = Cluster::builder(nodes_count).partitions(2);
    let mut cluster = builder.maxmemory(LIMIT_BYTES, policy).build(seed);
    let connections = with_jobs(&mut cluster);
    write(&mut cluster, &connections[0], 0..5000, 950);
    wait_below_limit(&mut cluster);
    (cluster, connections)
}

fn restart_with_flag(cluster: &mut Cluster, node: usize) {
    cluster
        .restart_with(node, |config| config.noeviction_databases = "1".parse().expect("a number"));
}

#[test]
fn protected_writes_displace_the_cache_and_then_get_oom() {
    use Policy::{AllKeysAdaptive, AllKeysLru, AllKeysRandom, VolatileTtl};
    for (nodes_count, policy) in
        [(1, AllKeysAdaptive), (1, AllKeysRandom), (1, VolatileTtl), (3, AllKeysLru)]
    {
        let (mut cluster, [cache, jobs]) = full_cluster(nodes_count, policy, 6900);
        write_slowly(&mut cluster, &jobs, 1000..3500);
        wait_below_limit(&mut cluster);
        assert_eq!(keys_count(&mut cluster, &jobs), 3500, "{policy}");
        assert!((1..700).contains(&keys_count(&mut cluster, &cache)), "{policy}");
        assert!(cluster.summary_of(1).contains("protected databases take"));

        let set = |key| format!("SET more:{key} {}", "v".repeat(50_000));
        let mut replies = (0..20).map(|key| cluster.send_command(&jobs, &set(key)));
        let accepted_count =
            replies.position(|it| it.starts_with("-OOM")).expect("the limit applies");
        assert!(cluster.metric(1, "hoard_memory_protected_bytes") > LIMIT_BYTES - 200_000);
        cluster.wait(2 * SECOND);
        assert_eq!(keys_count(&mut cluster, &jobs), 3500 + accepted_count, "{policy}");
        assert_eq!(cluster.send_command(&jobs, "DEL more:0 more:1 more:2"), "3");
        cluster.wait_until("writes succeed", |it| it.send_command(&cache, "SET k v") == "OK");
    }
}

#[test]
fn no_protected_key_is_evicted_for_a_new_replica_a_merge_or_a_lower_limit() {
    let (mut cluster, [cache, jobs]) = full_cluster(4, Policy::AllKeysLru, 6901);
    assert!(cluster.set_partitions(1, "1"));
    cluster.wait_for_partitions(1);
    cluster.leave(4);
    cluster.wait_stable();
    assert!(cluster.limit_memory(500_000));
    cluster.wait_until("the cache is empty", |it| keys_count(it, &cache) == 0);
    cluster.wait(3 * SECOND);
    assert_eq!(keys_count(&mut cluster, &jobs), 1000);

    assert_eq!(cluster.send_command(&jobs, "CONFIG SET noeviction-databases none"), "OK");
    cluster.wait_until("the jobs are evicted", |it| used_bytes(it, 1) <= 500_000);
}

#[test]
fn no_protected_key_is_evicted_for_a_stalled_partition() {
    let mut cluster =
        Cluster::builder(3).partitions(3).maxmemory(LIMIT_BYTES, Policy::AllKeysLru).build(6902);
    let [cache, jobs] = with_jobs(&mut cluster);
    write(&mut cluster, &cache, 0..2500, 950);
    let leader = leader_of(&mut cluster, 1);
    // First, or the other leaders would evict for the new limit.
    for node in (1..=3).filter(|&it| it != leader) {
        set_own_policy(&mut cluster, node, "noeviction");
    }
    assert_eq!(send(&mut cluster, (leader, 0), "CONFIG SET maxmemory 1500kb"), "OK");
    cluster.wait(5 * SECOND);
    assert!(used_bytes(&mut cluster, leader) > 2 << 20);
    assert_eq!(keys_count(&mut cluster, &jobs), 1000);
    assert!(cluster.send_command(&jobs, "SET k v").starts_with("-OOM"), "nothing can make room");
}

#[test]
fn the_reported_policy_follows_the_numbers_of_a_standalone_cluster() {
    let mut config = super::sharded_database::standalone();
    config.sharded_database = Some(1);
    let mut cluster =
        Cluster::builder(1).config(config).maxmemory(LIMIT_BYTES, Policy::AllKeysLru).build(6908);
    for protected in 0..2 {
        assert_eq!(
            send(&mut cluster, (1, 0), &format!("CONFIG SET noeviction-databases {protected}")),
            "OK"
        );
        for (database, command) in
            (0..2).flat_map(|it| [(it, "INFO memory"), (it, "CONFIG GET maxmemory-policy")])
        {
            let reply = send(&mut cluster, (1, database), command);
            assert_eq!(reply.contains("noeviction"), database == protected, "{database}: {reply}");
        }
    }
}

#[test]
fn clients_and_operators_see_the_protection() {
    let (mut cluster, [cache, jobs]) = full_cluster(3, Policy::AllKeysLru, 6903);
    for (connection, policy) in [(&cache, "allkeys-lru"), (&jobs, "noeviction")] {
        assert!(cluster.send_command(connection, "CONFIG GET maxmemory-policy").contains(policy));
        for info in ["INFO", "MULTI\nGET k\nINFO memory\nEXEC"] {
            assert!(
                cluster
                    .send_command(connection, info)
                    .contains(&format!("maxmemory_policy:{policy}"))
            );
        }
    }
    let evicted = 5000 - keys_count(&mut cluster, &cache);
    let status = cluster.http(2, "GET", "/api/status?cluster");
    for field in [format!("\"evicted_keys\":{evicted}"), "\"protected\":true".to_owned()] {
        assert!(status.contains(&field), "{field}: {status}");
    }
    let counts =
        (1..=3).map(|node| cluster.metric(node, "hoard_database_evicted_keys_total{db=\"0\"}"));
    assert_eq!(counts.sum::<u64>(), evicted as u64);
    assert!(cluster.metric(3, "hoard_database_bytes{db=\"1\"}") > 950_000);

    let absent = cluster.controller_leader() % 3 + 1;
    cluster.pause(absent);
    let reply = send(&mut cluster, (absent % 3 + 1, 0), "CONFIG SET noeviction-databases 1,2");
    assert!(reply.contains("may still evict"), "{reply}");
}

#[test]
fn a_protected_database_is_placed_only_on_nodes_with_room_for_it() {
    let mut cluster = Cluster::builder(3)
        .partitions(1)
        .replicas(1)
        .maxmemory(LIMIT_BYTES, Policy::AllKeysLru)
        .build(6904);
    with_jobs(&mut cluster);
    let holder = leader_of(&mut cluster, 1);
    let others = [holder % 3 + 1, (holder + 1) % 3 + 1];
    for node in others {
        assert_eq!(send(&mut cluster, (node, 0), "CONFIG SET maxmemory 800kb"), "OK");
    }
    cluster.wait(3 * SECOND);
    assert!(cluster.drain(holder, holder));
    cluster.wait(10 * SECOND);
    assert_eq!(cluster.leaders_in(1, "k")[0].0, holder);
    assert!(cluster.summary_of(holder).contains("has no room"));
    assert_eq!(send(&mut cluster, (others[0], 0), "CONFIG SET maxmemory 4mb"), "OK");
    assert_eq!(leader_of(&mut cluster, 1), others[0]);
}

#[test]
fn the_flag_of_a_node_adds_to_the_protection_of_its_cluster() {
    let mut cluster = Cluster::builder(3).build(6905);
    assert_eq!(send(&mut cluster, (1, 0), "CONFIG SET noeviction-databases 5"), "OK");
    restart_with_flag(&mut cluster, 2);
    cluster.wait_stable();
    assert_eq!(
        send(&mut cluster, (1, 0), "CONFIG GET noeviction-databases"),
        "[noeviction-databases 1,5]"
    );
}

#[test]
fn an_earlier_cluster_version_refuses_the_protection() {
    let mut cluster = Cluster::builder(3).version_max(ClusterVersion::new(3)).build(6906);
    assert!(send(&mut cluster, (1, 0), PROTECT).contains("needs cluster version 4"));
    cluster.install(2, ClusterVersion::LATEST, None);
    restart_with_flag(&mut cluster, 2);
    cluster.wait(5 * SECOND);
    let state = format!("{:?}", cluster.process_state(2));
    assert!(state.contains("--noeviction-databases needs cluster version 4"), "{state}");
}

#[test]
fn commands_and_their_previews_say_how_many_keys_they_evict() {
    for (preview, command) in [
        ("GET /api/rebalance?partitions=1", "/api/partitions?count=1"),
        ("POST /api/scale?nodes=2&dry_run=true", "/api/drain?node=n3"),
    ] {
        let builder = Cluster::builder(3).partitions(6).replicas(1);
        let mut cluster = builder.maxmemory(1 << 20, Policy::AllKeysLru).build(6907);
        let (method, path) = preview.split_once(' ').unwrap();
        assert!(!cluster.http(1, method, path).contains("eviction"));
        let cache = connect(&mut cluster, 1, 0);
        write(&mut cluster, &cache, 0..2400, 950);
        assert!(cluster.http(1, method, path).contains("\"keys_before\":2400"));
        let response = cluster.http(1, "POST", command);
        let estimate =
            response.split_once("about ").and_then(|it| it.1.split_once(" of 2400 keys"));
        let estimate: usize = estimate.unwrap_or_else(|| panic!("{response}")).0.parse().unwrap();
        cluster.wait(20 * SECOND);
        cluster.wait_stable();
        let evicted = 2400 - keys_count(&mut cluster, &cache);
        assert!(estimate.abs_diff(evicted) < 400, "{command}: {estimate}, {evicted}");
    }
}

#[test]
fn the_advised_limit_is_above_the_data_if_the_limit_was_lowered() {
    let mut cluster = Cluster::builder(1).build(8340);
    let jobs = connect(&mut cluster, 1, 1);
    write(&mut cluster, &jobs, 0..3000, 950);
    assert_eq!(send(&mut cluster, (1, 0), "CONFIG SET maxmemory 500kb"), "OK");
    cluster.wait(2 * SECOND);
    let status = cluster.http(1, "GET", "/api/status");
    let (_, advised) = status.split_once("config set maxmemory ").expect("advice");
    let limit = advised.split('"').next().expect("a limit");
    assert_eq!(send(&mut cluster, (1, 0), &format!("CONFIG SET maxmemory {limit}")), "OK");
    cluster.wait(2 * SECOND);
    assert_eq!(cluster.send_command(&jobs, "SET job 1"), "OK");
}
