//! Forwarded writes whose leader fails: the node of the client learns their outcome from the next leader.

use std::time::Duration;

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Port, Task};

use super::databases::{connect, leader_of, send};

const FAULTS: [fn(&mut Cluster, usize); 3] = [Cluster::kill, Cluster::crash, Cluster::pause];

/// Commands for the list `[a b c]` that must not run twice, their replies, and the list afterwards.
const PIPELINES: [(&str, &str, &str); 4] = [
    ("BLPOP {k} 0", "[{k} a]", "[b c]"),
    ("LPOP {k}\nRPUSH {k} d\nLLEN {k}\nLPOP {k}", "a\n3\n3\nb", "[c d]"),
    ("MULTI\nLPOP {k}\nRPUSH {k} d\nEXEC", "OK\nQUEUED\nQUEUED\n[a 3]", "[b c d]"),
    ("EVAL return(redis.call('RPOP',KEYS[1])) 1 {k}", "c", "[a b]"),
];

/// A cluster with the list in this database, and the leader of the list.
fn cluster(seed: u64, nodes_count: usize, database: u8) -> (Cluster, usize) {
    let mut cluster = Cluster::builder(nodes_count).build(seed);
    assert_eq!(send(&mut cluster, (1, database), "RPUSH {k} a b c"), "3");
    let leader = leader_of(&mut cluster, database);
    (cluster, leader)
}

/// Sends each pipeline through another node, and lets the leader fail at this point.
fn check_failure_at(point: Failpoint, first_seed: u64) {
    for (number, (commands, replies, list)) in PIPELINES.into_iter().enumerate() {
        for (kind, fault) in FAULTS.into_iter().enumerate() {
            let database = ((number + kind) % 2) as u8;
            let (mut cluster, leader) =
                cluster(first_seed + (number * 3 + kind) as u64, 3, database);
            let node = (leader + number % 2) % 3 + 1;
            let connection = connect(&mut cluster, node, database);
            cluster.pause_at(leader, point);
            let client = cluster.spawn_command(&connection, commands);
            while !cluster.is_paused(leader) {
                cluster.wait(Duration::from_millis(1));
            }
            fault(&mut cluster, leader);
            assert_eq!(cluster.wait_task(&client), replies, "fault {kind}");
            cluster.resume(leader);
            cluster.wait(Duration::from_secs(1));
            assert_eq!(cluster.send_command(&connection, "LRANGE {k} 0 -1"), list, "fault {kind}");
        }
    }
}

#[test]
fn a_committed_write_gets_its_reply_from_the_next_leader() {
    check_failure_at(Failpoint::BeforeReply, 1820);
}

#[test]
fn a_write_that_was_not_logged_is_executed_once_by_the_next_leader() {
    check_failure_at(Failpoint::BeforePropose, 1840);
}

#[test]
fn a_node_without_a_replica_gets_the_reply_too() {
    let (mut cluster, leader) = cluster(1860, 5, 0);
    let voters = cluster.voters_of("k");
    let node = (1..=5).find(|node| voters.iter().all(|(voter, _)| voter != node));
    let connection = connect(&mut cluster, node.expect("three nodes have a replica"), 0);
    cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
    let client = cluster.spawn_command(&connection, "LPOP {k}");
    cluster.wait(Duration::from_millis(50));
    cluster.kill(leader);
    assert_eq!(cluster.wait_task(&client), "a");
}

#[test]
fn the_outcome_remains_unknown_without_a_next_leader() {
    let (mut cluster, leader) = cluster(1861, 3, 1);
    let connection = connect(&mut cluster, leader % 3 + 1, 1);
    cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
    let client = cluster.spawn_command(&connection, "LPOP {k}");
    cluster.wait(Duration::from_millis(50));
    cluster.kill(leader);
    cluster.pause((leader + 1) % 3 + 1);
    assert!(cluster.wait_task(&client).starts_with("-INDOUBT"));
}

#[test]
fn a_counter_is_exact_whenever_its_leader_fails() {
    for delay_ms in 0..12 {
        let (mut cluster, leader) = cluster(1870 + delay_ms, 3, 1);
        let increments = ["MULTI\nINCR n\nEXEC", "INCR n", "INCR n\nINCR n"];
        let clients = [0, 1].map(|offset| {
            increments
                .map(|commands| (connect(&mut cluster, (leader + offset) % 3 + 1, 1), commands))
        });
        let start =
            |(connection, commands): &(_, &str)| cluster.spawn_command(connection, commands);
        let tasks: Vec<_> = clients.iter().flatten().map(start).collect();
        cluster.wait(Duration::from_millis(delay_ms));
        FAULTS[delay_ms as usize % 3](&mut cluster, leader);
        let replies: Vec<_> = tasks.iter().map(|task| cluster.wait_task(task)).collect();
        let words = replies.iter().flat_map(|reply| reply.split(['\n', '[', ']']));
        let mut counts: Vec<u32> = words.filter_map(|word| word.parse().ok()).collect();
        counts.sort_unstable();
        assert_eq!(counts, [1, 2, 3, 4, 5, 6, 7, 8], "after {delay_ms} ms: {replies:?}");
        assert_eq!(send(&mut cluster, (leader % 3 + 1, 1), "GET n"), "8");
    }
}

#[test]
fn a_pop_that_is_queued_at_the_leader_is_cancelled_when_its_client_disconnects() {
    const MOMENT: Duration = Duration::from_millis(50);
    let (mut cluster, leader) = cluster(1862, 3, 1);
    let [writer, worker] = [leader, leader % 3 + 1].map(|node| connect(&mut cluster, node, 1));
    assert_eq!(cluster.send_command(&writer, "DEL {k}"), "1");
    cluster.send_without_reply(&worker, "BLPOP {k} 0");
    cluster.wait(MOMENT);
    // The push wakes the worker, but its entry remains in progress.
    cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
    cluster.send_without_reply(&writer, "RPUSH {k} job");
    cluster.wait(MOMENT);
    cluster.close_connection(&worker);
    cluster.wait(MOMENT);
    cluster.resume(leader);
    cluster.wait(MOMENT);
    assert_eq!(send(&mut cluster, (leader, 1), "LRANGE {k} 0 -1"), "[job]");
}

#[test]
fn a_write_gets_its_reply_although_an_earlier_read_cannot_be_retried() {
    let (mut cluster, leader) = cluster(1863, 5, 0);
    let voters = cluster.voters_of("k");
    let node = (1..=5).find(|node| voters.iter().all(|(voter, _)| voter != node));
    let connection = connect(&mut cluster, node.expect("three nodes have a replica"), 0);
    cluster.pause_at(leader, Failpoint::BeforeReply);
    let replies = cluster.send_command(&connection, "LLEN {k}\nLPOP {k}");
    assert_eq!(replies, "-CLUSTERDOWN Hash slot not served\na");
}

#[test]
fn a_rejected_retry_has_an_unknown_outcome() {
    for commands in ["RPUSH {k} d", "EVAL return(redis.call('RPUSH','{k}','d')) 0"] {
        let (mut cluster, leader) = cluster(1864, 3, 0);
        let connection = connect(&mut cluster, leader % 3 + 1, 0);
        cluster.pause_at(leader, Failpoint::BeforePropose);
        let client = cluster.spawn_command(&connection, commands);
        cluster.wait(Duration::from_millis(50));
        for node in (1..=3).filter(|&node| node != leader) {
            let admin = cluster.open_connection(node, Port::Cluster);
            let limit = "CONFIG SET maxmemory-policy noeviction maxmemory 1";
            assert_eq!(cluster.send_command(&admin, limit), "OK");
        }
        assert!(cluster.wait_task(&client).starts_with("-INDOUBT"), "{commands}");
    }
}

/// Sends commands through a follower to a leader that logs them, but is cut off. Then the next leader gets `change`
/// before their retry. Returns the cluster, the first leader, and the replies.
fn retry_after_change(before: &str, commands: &str, change: &str) -> (Cluster, usize, String) {
    let mut cluster = Cluster::builder(5).replace_after(Duration::from_secs(60)).build(1865);
    assert_eq!(send(&mut cluster, (1, 0), "RPUSH {k} a"), "1");
    let leader = leader_of(&mut cluster, 0);
    let mut followers: Vec<_> = cluster.voters_of("k").iter().map(|it| it.0).collect();
    let node = (1..=5).find(|node| !followers.contains(node)).expect("three nodes have a replica");
    followers.retain(|&it| it != leader);
    let connection = connect(&mut cluster, node, 0);
    // The node has to know the leader, and to have a connection to it.
    cluster.wait(Duration::from_secs(1));
    assert_eq!(cluster.send_command(&connection, "RPUSH {k} b"), "2");
    cluster.send_command(&connection, before);
    cluster.split(&[leader], &followers);
    let client = cluster.spawn_command(&connection, commands);
    cluster.wait(Duration::from_millis(50));
    cluster.pause(node);
    cluster.isolate(leader);
    cluster.wait_until("the next leader has changed the key", |cluster| {
        !send(cluster, (followers[0], 0), change).starts_with('-')
    });
    cluster.resume(node);
    let replies = cluster.wait_task(&client);
    followers.iter().for_each(|&it| cluster.kill(it));
    cluster.heal();
    followers.iter().for_each(|&it| cluster.restart(it));
    (cluster, leader, replies)
}

#[test]
fn a_retry_without_effect_has_an_unknown_outcome_because_a_recovery_applies_the_first_attempt() {
    for (before, commands, value) in [
        ("PING", "SET {k}2 first NX", "first"),
        ("PING", "SETNX {k}2 first", "first"),
        ("PING", "INCR {k}2", "1"),
        ("PING", "EVAL return(redis.call('INCR',KEYS[1])) 1 {k}2", "1"),
        ("WATCH {k}2\nMULTI\nSET {k}2 first", "EXEC", "first"),
    ] {
        let (mut cluster, leader, reply) = retry_after_change(before, commands, "SET {k}2 other");
        cluster.wait_stable();
        assert_eq!(cluster.generation_of("k"), 2);
        assert_eq!(send(&mut cluster, (leader, 0), "GET {k}2"), value, "{commands}: {reply}");
        assert!(reply.starts_with("-INDOUBT"), "{commands}: {reply}");
    }
}

#[test]
fn a_retry_whose_null_reply_does_not_deny_its_effect_keeps_that_reply() {
    for commands in ["GETSET {k}2 first", "EVAL redis.call('INCR',KEYS[1]) 1 {k}2"] {
        assert_eq!(retry_after_change("PING", commands, "DEL {k}").2, "nil", "{commands}");
    }
}

/// Sends the pipelines on their own connections, so that the node reads them in one turn. Returns their replies.
fn send_together(cluster: &mut Cluster, node: usize, pipelines: &[&str]) -> Vec<Task<String>> {
    let connections: Vec<_> = pipelines.iter().map(|_| connect(cluster, node, 1)).collect();
    cluster.pause(node);
    let sent = connections.iter().zip(pipelines);
    let tasks =
        sent.map(|(connection, commands)| cluster.spawn_command(connection, commands)).collect();
    cluster.wait(Duration::from_millis(20));
    cluster.resume(node);
    tasks
}

#[test]
fn clients_whose_reads_are_combined_get_their_own_replies_although_one_is_declined() {
    let ((mut cluster, leader), large) = (cluster(1866, 3, 1), "v".repeat(70_000));
    assert_eq!(send(&mut cluster, (leader, 1), &format!("MSET a 1 b 2 large {large}")), "OK");
    let pipelines = ["GET a\nGET b", "GET b\nGET large\nGET a", "LLEN {k}", "INCR n\nGET n"];
    let tasks = send_together(&mut cluster, leader % 3 + 1, &pipelines);
    let replies: Vec<_> = tasks.iter().map(|task| cluster.wait_task(task)).collect();
    assert!(replies == ["1\n2", &format!("2\n{large}\n1"), "3", "1\n1"]);
}

#[test]
fn combined_writes_are_executed_once_and_in_order_when_their_leader_fails() {
    for (seed, point) in [(1867, Failpoint::BeforePropose), (1868, Failpoint::BeforeReply)] {
        let (mut cluster, leader) = cluster(seed, 3, 1);
        cluster.pause_at(leader, point);
        let pipelines = ["INCR a\nINCRBY a 10", "INCRBY b 5", "INCRBY c 7\nDECR c"];
        let tasks = send_together(&mut cluster, leader % 3 + 1, &pipelines);
        cluster.wait_until("the leader has the writes", |cluster| cluster.is_paused(leader));
        cluster.kill(leader);
        let replies: Vec<_> = tasks.iter().map(|task| cluster.wait_task(task)).collect();
        assert_eq!(replies, ["1\n11", "5", "7\n6"]);
        assert_eq!(send(&mut cluster, (leader % 3 + 1, 1), "MGET a b c"), "[11 5 6]");
    }
}

#[test]
fn a_write_that_is_queued_at_the_leader_is_cancelled_when_its_client_is_killed() {
    const MOMENT: Duration = Duration::from_millis(50);
    let (mut cluster, leader) = cluster(1869, 3, 1);
    let node = leader % 3 + 1;
    let [earlier, victim] = [leader, node].map(|node| connect(&mut cluster, node, 1));
    let id = cluster.send_command(&victim, "CLIENT ID");
    cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
    for (connection, command) in [(&earlier, "SET a 1"), (&victim, "SET b 1")] {
        cluster.send_without_reply(connection, command);
        cluster.wait(MOMENT);
    }
    assert_eq!(send(&mut cluster, (node, 1), &format!("CLIENT KILL ID {id}")), "1");
    cluster.wait(MOMENT);
    cluster.resume(leader);
    cluster.wait(MOMENT);
    assert_eq!(send(&mut cluster, (leader, 1), "MGET a b"), "[1 nil]");
}
