//! `CONFIG SET maxmemory-policy` for all members, and memory settings that differ between them.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Port};
use scatterhoard_store::Policy;

use super::databases::{connect, leader_of, send};
use super::eviction::{LIMIT_BYTES, keys_count, write};

const SECOND: Duration = Duration::from_secs(1);
const SET: &str = "CONFIG SET maxmemory-policy";

fn cache(seed: u64) -> Cluster {
    Cluster::builder(3).partitions(1).maxmemory(LIMIT_BYTES, Policy::AllKeysLru).build(seed)
}

fn set(cluster: &mut Cluster, node: usize, port: Port, words: &str) {
    let connection = cluster.open_connection(node, port);
    assert_eq!(cluster.send_command(&connection, &format!("{SET} {words}")), "OK");
}

/// Sets the policy of one node, and the settings after it.
pub(super) fn set_own_policy(cluster: &mut Cluster, node: usize, words: &str) {
    set(cluster, node, Port::Cluster, words);
}

fn policies(cluster: &mut Cluster) -> [String; 3] {
    [1, 2, 3].map(|node| {
        let reply = send(cluster, (node, 0), "CONFIG GET maxmemory-policy");
        reply.trim_start_matches("[maxmemory-policy ").trim_end_matches(']').to_owned()
    })
}

#[test]
fn a_policy_is_in_force_with_its_reply_and_a_limit_stays_with_its_node() {
    let mut cluster = cache(8301);
    let leader = leader_of(&mut cluster, 0);
    let follower = leader % 3 + 1;
    let client = connect(&mut cluster, follower, 0);
    write(&mut cluster, &client, 0..100, 20_000);
    let lower = "CONFIG SET maxmemory 1mb MAXMEMORY-POLICY NoEviction";
    let raise = &format!("{SET} allkeys-random maxmemory 4mb\nSET key:0 v");
    for (commands, replies) in [(lower, "OK"), (raise, "OK\nOK"), (lower, "OK")] {
        assert_eq!(cluster.send_command(&client, commands), replies);
        assert!(!cluster.summary_of(leader).contains("differ"));
        cluster.wait(2 * SECOND);
        assert_eq!(keys_count(&mut cluster, &client), 100, "{commands}");
    }
    assert_eq!(send(&mut cluster, (leader, 0), "CONFIG GET maxmemory"), "[maxmemory 4194304]");
    let full = format!(
        "-OOM command not allowed when used memory > 'maxmemory'. Memory is full on n{follower}."
    );
    for commands in ["SET k v", "EVAL return(redis.call('SET','k','v')) 1 k", "FUNCTION LOAD x"] {
        let reply = cluster.send_command(&client, commands);
        assert!(reply.starts_with(&full), "{reply}");
    }

    assert_eq!(cluster.send_command(&client, &format!("{SET} allkeys-lru\nSET k v")), "OK\nOK");
    cluster.wait(2 * SECOND);
    let summary = cluster.summary_of(leader);
    assert!(summary.ends_with(&format!("by the lower maxmemory of n{follower}.")), "{summary}");
    assert!(cluster.is_ready_as_seen_by(leader));
}

#[test]
fn the_cluster_port_and_a_restart_change_one_member_and_the_status_warns() {
    let mut cluster = cache(8302);
    assert!(send(&mut cluster, (1, 0), &format!("{SET} noeviction maxmemory x")).starts_with('-'));
    set_own_policy(&mut cluster, 2, "volatile-ttl");
    assert_eq!(policies(&mut cluster), ["allkeys-lru", "volatile-ttl", "allkeys-lru"]);

    let replies = send(&mut cluster, (1, 0), &format!("MULTI\n{SET} noeviction\nEXEC"));
    assert_eq!(replies, "OK\nQUEUED\n[OK]");
    assert_eq!(policies(&mut cluster), ["noeviction"; 3]);

    cluster.wait(SECOND);
    cluster.restart(3);
    cluster.wait_stable();
    cluster.wait(3 * SECOND);
    let summary = cluster.summary_of(1);
    assert!(summary.starts_with("All requests are served"), "{summary}");
    assert!(summary.ends_with("noeviction on n1 and n2; allkeys-lru on n3."), "{summary}");
    assert!(cluster.is_ready_as_seen_by(1));
}

#[test]
fn members_agree_after_concurrent_and_delayed_changes() {
    let mut cluster = cache(8303);
    let clients = [1, 2].map(|node| connect(&mut cluster, node, 0));
    let first = cluster.spawn_command(&clients[0], &format!("{SET} allkeys-lfu"));
    let second = cluster.spawn_command(&clients[1], &format!("{SET} volatile-lfu"));
    assert_eq!([first, second].map(|it| cluster.wait_task(&it)), ["OK"; 2]);
    let all = policies(&mut cluster);
    assert!(all.iter().all(|it| *it == all[0] && it.ends_with("lfu")), "{all:?}");

    // Each change takes another millisecond, so the stamp of this node gets ahead of the clocks.
    let own = cluster.open_connection(3, Port::Cluster);
    cluster.send_command(&own, &vec![format!("{SET} volatile-ttl"); 200].join("\n"));
    set(&mut cluster, 1, Port::AnyKey, "allkeys-lru");
    assert_eq!(policies(&mut cluster), ["allkeys-lru"; 3]);

    cluster.split(&[1], &[3]);
    cluster.wait(3 * SECOND);
    set(&mut cluster, 1, Port::AnyKey, "allkeys-random");
    set(&mut cluster, 2, Port::AnyKey, "noeviction");
    cluster.heal();
    cluster.wait(5 * SECOND);
    assert_eq!(policies(&mut cluster), ["noeviction"; 3]);
}

#[test]
fn a_member_that_was_cut_off_gets_the_policy_when_it_returns() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(8304);
    cluster.split(&[3], &[1, 2]);
    cluster.wait(5 * SECOND);
    set(&mut cluster, 1, Port::AnyKey, "allkeys-lfu");
    assert_eq!(policies(&mut cluster), ["allkeys-lfu", "allkeys-lfu", "noeviction"]);
    cluster.wait(5 * SECOND);
    cluster.heal();
    cluster.wait_until("all have the policy", |it| policies(it) == ["allkeys-lfu"; 3]);
}

#[test]
fn a_node_that_has_not_joined_changes_no_policy_and_gets_that_of_the_members() {
    let mut cluster = cache(8306);
    cluster.split(&[3], &[1, 2]);
    cluster.restart(3);
    cluster.wait(SECOND);
    let reply = send(&mut cluster, (3, 0), &format!("{SET} allkeys-lfu"));
    assert!(reply.starts_with("-LOADING"), "{reply}");
    set(&mut cluster, 1, Port::AnyKey, "noeviction");
    assert_eq!(policies(&mut cluster), ["noeviction", "noeviction", "allkeys-lru"]);
    cluster.heal();
    cluster.wait_until("all have the policy", |it| policies(it) == ["noeviction"; 3]);
}
