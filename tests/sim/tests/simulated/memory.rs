//! Clusters with full memory, and slow replicas, in simulated time.

use std::time::Duration;

use scatterhoard_check::failure::Failure::Liveness;
use scatterhoard_check::history::Action;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Connection, Port, ProcessState};
use scatterhoard_store::Policy;

const SECOND: Duration = Duration::from_secs(1);
const MIB: u64 = 1 << 20;

/// Sends one command for each key. Returns the replies that are not `OK`.
fn for_keys(
    cluster: &mut Cluster,
    connection: &Connection,
    count: usize,
    command: impl Fn(usize) -> String,
) -> Vec<String> {
    let mut replies = cluster.send_command_per_key(connection, 0..count, command);
    replies.retain(|reply| reply != "OK");
    replies
}

fn set(key: usize) -> String {
    format!("SET key:{key} {}", "v".repeat(80))
}

fn used_bytes(cluster: &mut Cluster, node: usize) -> u64 {
    cluster.metric(node, "hoard_memory_used_bytes")
}

#[test]
fn a_reduced_memory_limit_is_reached_gradually_while_writes_continue() {
    let builder = Cluster::builder(3).partitions(1).maxmemory(16 * MIB, Policy::AllKeysLru);
    let mut cluster = builder.build(600);
    let connection = cluster.open_connection(1, Port::AnyKey);
    assert_eq!(for_keys(&mut cluster, &connection, 60_000, set), Vec::<String>::new());
    assert!(used_bytes(&mut cluster, 1) > 7 * MIB);
    for node in 1..=3 {
        let connection = cluster.open_connection(node, Port::AnyKey);
        assert_eq!(cluster.send_command(&connection, "CONFIG SET maxmemory 3mb"), "OK");
    }
    assert_eq!(for_keys(&mut cluster, &connection, 2_000, set), Vec::<String>::new());
    cluster.wait_until("all nodes are below the limit", |cluster| {
        (1..=3).all(|node| used_bytes(cluster, node) <= 3 * MIB)
    });
    assert!(used_bytes(&mut cluster, 1) > 2 * MIB, "it evicted more than it had to");
    assert_eq!(cluster.send_command(&connection, "GET key:1999").len(), 80);
    cluster.wait_converged();
}

#[test]
fn an_entry_that_a_job_closes_does_not_evict_for_the_next_write() {
    write_together_while_evicting("MOVE key:29999 1", 200_000);
}

#[test]
fn an_entry_does_not_evict_for_a_write_that_is_too_large_for_it() {
    write_together_while_evicting("APPEND new 1", 300_000);
}

#[test]
fn an_entry_does_not_evict_for_a_write_that_has_timed_out() {
    let (mut cluster, leader) = with_held_evictions();
    let reply = cluster.send_once(leader, &format!("SET large {}", "v".repeat(200_000)));
    assert_ne!(reply, "OK");
    finish_evictions(&mut cluster, leader);
    assert_eq!(cluster.send_once(leader, "EXISTS large"), "0");
}

/// The proposer takes a command and a large write at once.
fn write_together_while_evicting(command: &str, value_bytes: usize) {
    let (mut cluster, leader) = with_held_evictions();
    let tasks = [command, &format!("SET large {}", "v".repeat(value_bytes))].map(|command| {
        let connection = cluster.open_connection(leader, Port::AnyKey);
        let task = cluster.spawn_command(&connection, command);
        cluster.wait(SECOND / 10);
        task
    });
    finish_evictions(&mut cluster, leader);
    assert_eq!(tasks.map(|task| cluster.wait_task(&task)), ["1", "OK"]);
}

/// A cluster and its leader, whose proposer is held before it evicts thousands of small keys.
fn with_held_evictions() -> (Cluster, usize) {
    let builder = Cluster::builder(3).partitions(1).maxmemory(16 * MIB, Policy::AllKeysLru);
    let mut cluster = builder.build(612);
    assert_eq!(cluster.send_once(1, "SELECT 1\nSET k v"), "OK\nOK");
    cluster.wait_stable();
    let leader = cluster.leader_of("k");
    let connection = cluster.open_connection(leader, Port::AnyKey);
    assert_eq!(for_keys(&mut cluster, &connection, 30_000, set), Vec::<String>::new());
    cluster.hold_tasks_at(leader, Failpoint::BeforePropose);
    assert_eq!(cluster.send_command(&connection, "CONFIG SET maxmemory 3mb"), "OK");
    cluster.wait(SECOND / 4);
    (cluster, leader)
}

/// The invariant of slices judges each entry.
fn finish_evictions(cluster: &mut Cluster, leader: usize) {
    assert!(used_bytes(cluster, leader) > 3 * MIB + MIB / 2, "too little is left to evict");
    cluster.resume(leader);
    cluster.wait_until("the limit holds", |cluster| used_bytes(cluster, leader) <= 3 * MIB);
}

#[test]
fn the_loss_of_one_of_four_full_nodes_causes_evictions_but_no_errors() {
    let builder = Cluster::builder(4).partitions(4).replace_after(3 * SECOND);
    let mut cluster = builder.maxmemory(3 * MIB, Policy::AllKeysLru).build(601);
    let connection = cluster.open_connection(1, Port::AnyKey);
    assert_eq!(for_keys(&mut cluster, &connection, 40_000, set), Vec::<String>::new());
    cluster.wait(SECOND);
    cluster.crash(4);
    cluster.wait_stable();
    assert_eq!(for_keys(&mut cluster, &connection, 2_000, set), Vec::<String>::new());
    cluster.wait_until("all nodes are below the limit", |cluster| {
        (1..=3).all(|node| used_bytes(cluster, node) <= 3 * MIB)
    });
    assert_eq!(cluster.send_command(&connection, "GET key:1999").len(), 80);
}

#[test]
fn keys_with_one_hash_tag_may_use_all_memory() {
    let builder = Cluster::builder(3).partitions(8).maxmemory(4 * MIB, Policy::NoEviction);
    let mut cluster = builder.build(602);
    let connection = cluster.open_connection(1, Port::AnyKey);
    let tagged = |key| format!("SET {{tag}}{key} {}", "v".repeat(80));
    assert_eq!(for_keys(&mut cluster, &connection, 25_000, tagged), Vec::<String>::new());
    let failed = for_keys(&mut cluster, &connection, 50_000, tagged);
    assert!(failed.iter().all(|reply| reply.contains("OOM")), "{:?}", failed.first());
    assert!(!failed.is_empty(), "the limit holds");
    assert!(used_bytes(&mut cluster, 1) < 5 * MIB);
    assert!(cluster.send_command(&connection, "MEMORY DOCTOR").contains("partition"));
    assert_eq!(cluster.send_command(&connection, "DEL {tag}1"), "1");
}

#[test]
fn policies_for_volatile_keys_refuse_writes_when_no_key_has_a_ttl() {
    let builder = Cluster::builder(3).partitions(2).maxmemory(2 * MIB, Policy::VolatileLru);
    let mut cluster = builder.build(603);
    let connection = cluster.open_connection(1, Port::AnyKey);
    let failed = for_keys(&mut cluster, &connection, 40_000, set);
    assert!(failed.iter().all(|reply| reply.contains("OOM")), "{:?}", failed.first());
    assert!(!failed.is_empty());
    assert!(used_bytes(&mut cluster, 1) < 3 * MIB);
    let advice = cluster.send_command(&connection, "MEMORY DOCTOR");
    assert!(advice.contains("only keys with a TTL"), "{advice}");
    cluster.wait_until("it is reported", |cluster| cluster.summary_of(1).contains("memory limit"));
}

#[test]
fn a_slow_follower_does_not_delay_writes_and_catches_up() {
    let builder = Cluster::builder(3).partitions(1).clients(1).replace_after(60 * SECOND);
    let mut cluster = builder.log_bytes_max(256 << 10).build(604);
    cluster.set("k", "v").acked();
    let leader = cluster.leader_of("k");
    let slow = 1 + leader % 3;
    let mut client = cluster.client_for_node(2, leader, Port::Cluster);
    let writes = cluster.spawn(2, async move {
        let mut slowest = Duration::ZERO;
        for count in 0..4000_usize {
            let began = tokio::time::Instant::now();
            let value = vec![b'a' + (count % 26) as u8; 30_000];
            let result =
                client.execute_unrecorded(Action::set(format!("key-{}", count % 200), value)).await;
            assert!(result.is_acked(), "write {count}: {result:?}");
            slowest = slowest.max(began.elapsed());
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        slowest
    });
    cluster.pause(slow);
    cluster.wait(4 * SECOND);
    cluster.resume(slow);
    cluster.starve(slow, Duration::from_millis(100));
    cluster.wait(2 * SECOND);
    cluster.heal();
    let slowest = cluster.wait_task(&writes);
    assert!(slowest < SECOND, "a write took {slowest:?}");
    cluster.wait_converged();
}

#[test]
fn a_follower_above_its_memory_limit_catches_up_during_fast_writes() {
    let builder = Cluster::builder(3).partitions(1).replace_after(60 * SECOND);
    let builder = builder.log_bytes_max(256 << 10).maxmemory(4 * MIB, Policy::AllKeysLru);
    let mut cluster = builder.build(605);
    let leader = cluster.leader_of("k");
    let (follower, connection) = (1 + leader % 3, cluster.open_connection(leader, Port::AnyKey));
    let mut writes = (0..).map(|key| format!("SET {key} {}", "v".repeat(100_000)));
    let mut write = |cluster: &mut Cluster, count| {
        for command in writes.by_ref().take(count) {
            assert_eq!(cluster.send_command(&connection, &command), "OK");
        }
    };
    write(&mut cluster, 60);
    cluster.isolate(follower);
    assert_eq!(cluster.send_once(follower, "CONFIG SET maxmemory 3mb"), "OK");
    write(&mut cluster, 60);
    cluster.wait(4 * SECOND);
    cluster.heal();
    // The leader evicts for a follower only after that has caught up.
    let has_caught_up = (0..20).any(|_| {
        write(&mut cluster, 30);
        used_bytes(&mut cluster, leader) < 7 * MIB / 2
    });
    assert!(has_caught_up, "{Liveness} its snapshots never end");
}

#[test]
fn a_replica_without_enough_memory_is_not_placed_and_the_missing_memory_is_reported() {
    let builder = Cluster::builder(4).partitions(4).replace_after(3 * SECOND);
    let mut cluster = builder.maxmemory(4 * MIB, Policy::NoEviction).build(605);
    let connection = cluster.open_connection(1, Port::AnyKey);
    // Three quarters of the data are on each node: 3.6 MiB.
    assert_eq!(for_keys(&mut cluster, &connection, 38_000, set), Vec::<String>::new());
    cluster.crash(4);
    cluster.wait(20 * SECOND);
    let most = (1..=3).map(|node| used_bytes(&mut cluster, node)).max();
    assert!(most < Some(4 * MIB + MIB / 2), "{most:?}");
    let missing = (1..=3).map(|node| cluster.metric(node, "hoard_memory_missing_bytes")).max();
    assert!(missing > Some(0));
    // Stored keys can be read and removed.
    assert_eq!(cluster.send_command(&connection, "GET key:1999").len(), 80);
    assert_eq!(
        for_keys(&mut cluster, &connection, 38_000, |key| format!("UNLINK key:{key}")).len(),
        38_000
    );
    cluster.wait_stable();
}

#[test]
fn a_drained_node_keeps_its_replicas_until_other_nodes_have_enough_memory() {
    let builder = Cluster::builder(4).partitions(4).replace_after(3 * SECOND);
    let builder = builder.leave_timeout(5 * SECOND).maxmemory(4 * MIB, Policy::NoEviction);
    let mut cluster = builder.build(606);
    let connection = cluster.open_connection(1, Port::AnyKey);
    // Three quarters of the data are on each node: 3.6 MiB.
    assert_eq!(for_keys(&mut cluster, &connection, 38_000, set), Vec::<String>::new());
    cluster.wait(2 * SECOND);
    assert!(cluster.drain(1, 4));
    cluster.wait(20 * SECOND);
    let voters = |cluster: &mut Cluster| {
        let keys = (0..20).map(|key| cluster.voters_of(&format!("key:{key}")));
        keys.map(|known| known[0].1.len()).min()
    };
    assert_eq!(cluster.process_state(4), ProcessState::Member, "it waits");
    assert_eq!(voters(&mut cluster), Some(3));
    assert!((1..=3).any(|node| cluster.metric(node, "hoard_memory_missing_bytes") > 0));

    // With more memory on the other nodes, node 4 can hand over its replicas.
    for node in 1..=3 {
        let connection = cluster.open_connection(node, Port::AnyKey);
        assert_eq!(cluster.send_command(&connection, "CONFIG SET maxmemory 8mb"), "OK");
    }
    cluster.wait_until("it has left", |cluster| cluster.process_state(4) == ProcessState::Left);
    assert_eq!(voters(&mut cluster), Some(3));
    cluster.wait_stable();
}

#[test]
fn a_member_that_writes_need_is_not_drained() {
    let mut cluster = Cluster::builder(2).partitions(1).replicas_min(2).build(608);
    assert!(!cluster.drain(1, 2));
    cluster.wait(15 * SECOND);
    cluster.set("k", "v").acked();
}

#[test]
fn a_node_leaves_after_its_timeout_even_if_writes_need_its_replicas() {
    let builder = Cluster::builder(2).partitions(2).replicas_min(2).replace_after(60 * SECOND);
    let mut cluster = builder.leave_timeout(12 * SECOND).build(607);
    cluster.set("k", "v").acked();
    cluster.leave(2);
    cluster.wait(5 * SECOND);
    cluster.set("k", "w").acked();
    cluster.wait_until("it has left", |cluster| cluster.process_state(2) == ProcessState::Left);
    assert_eq!(cluster.get("k").as_deref(), Some("w"));
    assert_eq!(cluster.generation_of("k"), 1, "nothing had to be recovered");
    assert!(cluster.set("k", "x").refused().contains("NOREPLICAS"));
}

#[test]
fn only_writes_are_a_use_with_a_policy_for_the_least_recently_modified() {
    let mut cluster = Cluster::builder(1).build(605);
    let connection = cluster.open_connection(1, Port::AnyKey);
    let reads = "GET k\nTOUCH k\nEVAL return(redis.call('GET','k')) 1 k";
    for (policy, commands, is_use) in [
        ("allkeys-lru", reads, true),
        ("allkeys-lrm", reads, false),
        ("volatile-lrm", reads, false),
        ("allkeys-lrm", "APPEND k 1", true),
    ] {
        let setup = format!("CONFIG SET maxmemory-policy {policy}\nSET k 1");
        assert_eq!(cluster.send_command(&connection, &setup), "OK\nOK");
        cluster.wait(4 * SECOND);
        cluster.send_command(&connection, commands);
        let idle: u64 = cluster.send_command(&connection, "OBJECT IDLETIME k").parse().unwrap();
        assert_eq!(idle < 3, is_use, "{policy}: {commands}");
    }
}
