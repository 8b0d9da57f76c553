//! The uses of keys that `OBJECT` reports, and on which eviction relies.

use std::time::Duration;

use scatterhoard_ring::PersistenceMode;
use scatterhoard_sim::{Cluster, Outage, Port};
use scatterhoard_store::Policy;

const MINUTE: Duration = Duration::from_secs(60);
const KEYS_COUNT: usize = 2000;

fn number(cluster: &mut Cluster, node: usize, command: &str) -> usize {
    let mut reply = None;
    cluster.wait_until(command, |it| {
        reply = it.send_once(node, command).parse().ok();
        reply.is_some()
    });
    reply.expect("it has waited")
}

fn send_per_key(cluster: &mut Cluster, count: usize, words: impl Fn(usize) -> String) {
    let connection = cluster.open_connection(1, Port::AnyKey);
    let replies = cluster.send_command_per_key(&connection, 0..count, words);
    assert_eq!(replies.iter().find(|it| !["OK", "1"].contains(&it.as_str())), None);
}

fn restart(cluster: &mut Cluster, nodes: &[usize], outage: Outage) {
    cluster.end_processes(nodes, outage);
    nodes.iter().for_each(|&node| cluster.restart(node));
    cluster.wait_stable();
}

/// Each way in which another replica begins to lead: the number of nodes, and whether all of them end.
const CHANGES: [(usize, bool); 3] = [(1, true), (3, true), (3, false)];

fn change_leader(cluster: &mut Cluster, is_for_all: bool, outage: Outage) {
    let nodes = if is_for_all { cluster.nodes() } else { vec![cluster.leader_of("k")] };
    restart(cluster, &nodes, outage);
}

fn cluster(nodes_count: usize, policy: Policy) -> Cluster {
    let builder = Cluster::builder(nodes_count).partitions(1).maxmemory(64 << 20, policy);
    builder.persistence(PersistenceMode::Always).build(10_601)
}

#[test]
fn the_idle_time_never_includes_a_read_that_another_leader_has_served() {
    for (nodes_count, is_for_all) in CHANGES {
        for outage in [Outage::Stop, Outage::Kill] {
            let cluster = &mut cluster(nodes_count, Policy::NoEviction);
            assert_eq!(cluster.send_once(1, "SET k v"), "OK");
            cluster.wait(MINUTE);
            assert!(number(cluster, 1, "OBJECT IDLETIME k") >= 59);
            assert_eq!(cluster.send_once(1, "GET k"), "v");
            let read_at = cluster.elapsed();
            change_leader(cluster, is_for_all, outage);
            cluster.wait(MINUTE / 6);
            let idle = number(cluster, 1, "OBJECT IDLETIME k") as u64;
            let idle_max = (cluster.elapsed() - read_at).as_secs() + 1;
            assert!((9..=idle_max).contains(&idle), "{idle} of {idle_max} s after {outage:?}");
        }
    }
}

#[test]
fn keys_that_were_read_before_a_clean_stop_are_evicted_last() {
    for policy in [Policy::AllKeysLru, Policy::AllKeysLfu, Policy::AllKeysAdaptive] {
        for (nodes_count, is_for_all) in CHANGES {
            let cluster = &mut cluster(nodes_count, policy);
            let value = "v".repeat(500);
            send_per_key(cluster, KEYS_COUNT, |at| format!("SET read{at} {value}"));
            cluster.wait(MINUTE / 6);
            send_per_key(cluster, KEYS_COUNT, |at| format!("SET unread{at} {value}"));
            for _ in 0..3 {
                cluster.wait(MINUTE / 20);
                send_per_key(cluster, KEYS_COUNT, |at| format!("TOUCH read{at}"));
            }
            change_leader(cluster, is_for_all, Outage::Stop);
            let used = cluster.metric(1, "hoard_memory_used_bytes");
            assert!(cluster.limit_memory(used * 3 / 4));
            cluster.wait_until("eviction", |it| number(it, 1, "DBSIZE") < KEYS_COUNT * 8 / 5);
            let keys = Vec::from_iter((0..KEYS_COUNT).map(|at| format!("read{at}")));
            let kept = number(cluster, 1, &format!("EXISTS {}", keys.join(" ")));
            assert!(kept > KEYS_COUNT * 9 / 10, "{kept}: {policy:?} with {nodes_count} nodes");
        }
    }
}

#[test]
fn each_use_in_a_pipeline_counts_for_the_frequency() {
    for nodes_count in [1, 3] {
        let cluster = &mut cluster(nodes_count, Policy::AllKeysLfu);
        for command in ["TOUCH #", "SET # v", "SADD # m"] {
            let [rare, frequent] = [10, 10_000].map(|count| {
                let key = format!("{}{count}", &command[..3]);
                let words = command.replace('#', &key);
                let connection = cluster.open_connection(1, Port::AnyKey);
                assert_eq!(cluster.send_command(&connection, &format!("SADD {key} m")), "1");
                cluster.send_command_per_key(&connection, 0..count, |_| words.clone());
                number(cluster, 1, &format!("OBJECT FREQ {key}"))
            });
            // Redis has about 6 and 49.
            assert!(rare < 10 && (35..65).contains(&frequent), "{command}: {rare}, {frequent}");
        }
    }
}

#[test]
fn a_write_that_only_reads_a_key_is_a_use_of_it() {
    for nodes_count in [1, 3] {
        let cluster = &mut cluster(nodes_count, Policy::NoEviction);
        assert_eq!(cluster.send_once(1, "SET {t}k v"), "OK");
        send_per_key(cluster, 20_000, |at| format!("SADD {{t}}large m{at}"));
        for (commands, key) in [
            ("SET {t}k w NX GET", "k"),
            ("PERSIST {t}k", "k"),
            ("EXPIRE {t}k 100 XX", "k"),
            ("MSETNX {t}k w {t}other w", "k"),
            ("MULTI\nSETNX {t}k w\nGET {t}k\nEXEC", "k"),
            ("EVAL redis.call('PERSIST',KEYS[1])return(redis.call('GET',KEYS[1])) 1 {t}k", "k"),
            ("COPY {t}k {t}copy REPLACE", "k"),
            ("COPY {t}k {t}copy REPLACE", "copy"),
            ("RENAME {t}copy {t}renamed", "renamed"),
            ("SUNIONSTORE {t}union {t}large", "large"),
        ] {
            cluster.wait(MINUTE / 20);
            cluster.send_once(1, commands);
            assert!(number(cluster, 1, &format!("OBJECT IDLETIME {{t}}{key}")) <= 1, "{commands}");
        }
    }
}
