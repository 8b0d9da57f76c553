//! Pipelines that mix reads and writes: their order inside and between partitions, their replies during failures, and
//! their [costs].

mod costs;
mod divided;
mod order;

use std::time::Duration;

use scatterhoard_node::AnyKeyOrder;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Port, ProcessState};
use scatterhoard_store::Policy;

use super::databases::{connect, leader_of, send};
use super::pubsub::{payloads, subscribe};
use super::tracking::{earlier_keys, invalidated, track};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Enough for anything that is not held to reach any node and to be committed. Shorter than all timeouts.
const MOMENT: Duration = Duration::from_millis(200);

/// A cluster in which the key `k` of a database is 0, its leader, and the two other nodes.
fn cluster(seed: u64, database: u8) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::builder(3).build(seed);
    assert_eq!(send(&mut cluster, (1, database), "SET k 0"), "OK");
    let leader = leader_of(&mut cluster, database);
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

fn entries_count(cluster: &Cluster) -> u64 {
    cluster.counts().get("entries proposed to partitions")
}

/// The replies, with each error reduced to its code.
fn codes(replies: &str) -> Vec<&str> {
    let lines = replies.lines();
    lines
        .map(|it| it.split_once(' ').filter(|_| it.starts_with('-')).map_or(it, |it| it.0))
        .collect()
}

/// Sends two pipelines to database 1 while an earlier entry is held, so that the next entry has both.
fn send_in_one_entry(
    cluster: &mut Cluster,
    leader: usize,
    node: usize,
    pipelines: [&str; 2],
) -> [String; 2] {
    let [earlier, one, other] = [leader, node, node].map(|node| connect(cluster, node, 1));
    assert_eq!(cluster.send_command(&earlier, "MSET x 0 y 0"), "OK");
    cluster.hold_tasks_at(leader, Failpoint::BeforePropose);
    let held = cluster.spawn_command(&earlier, "SET earlier 1");
    cluster.wait(MOMENT);
    let tasks = [(one, pipelines[0]), (other, pipelines[1])]
        .map(|(connection, commands)| cluster.spawn_command(&connection, commands));
    cluster.wait(MOMENT);
    cluster.resume(leader);
    assert_eq!(cluster.wait_task(&held), "OK");
    tasks.map(|task| cluster.wait_task(&task))
}

#[test]
fn a_read_does_not_move_before_an_earlier_write_to_another_key() {
    let (mut cluster, [leader, follower, _]) = cluster(5410, 1);
    for node in [leader, follower] {
        let pipelines = ["SET x 1\nGET y", "SET y 1\nGET x"];
        let mut replies = send_in_one_entry(&mut cluster, leader, node, pipelines);
        replies.sort();
        assert!(replies == ["OK\n0", "OK\n1"] || replies == ["OK\n1"; 2], "{replies:?}");
    }
}

#[test]
fn a_read_does_not_move_behind_a_later_write_to_another_key() {
    let (mut cluster, [leader, follower, _]) = cluster(5411, 1);
    for node in [leader, follower] {
        for first in ["PING", "SET a 1"] {
            let [one, other] =
                ["GET y\nSET x 1", "GET x\nSET y 1"].map(|it| format!("{first}\n{it}"));
            let replies = send_in_one_entry(&mut cluster, leader, node, [&one, &other]);
            let mut reads = replies.each_ref().map(|it| codes(it)[1]);
            reads.sort_unstable();
            assert!(reads == ["0", "0"] || reads == ["0", "1"], "{replies:?}");
        }
    }
}

#[test]
fn each_read_sees_the_state_at_its_position() {
    let commands = "FLUSHDB\nDBSIZE\nSET a 1\nGET a\nRANDOMKEY\nINCR a\nMGET a b\nMSET a 3 b 4\nDBSIZE\n\
                    MGET a b\nDEL a b\nEXISTS a b\nRPUSH a x\nGET a\nLLEN a";
    let replies = "OK\n0\nOK\n1\na\n2\n[2 nil]\nOK\n2\n[3 4]\n2\n0\n1\n-WRONGTYPE\n1";
    let (mut cluster, [leader, follower, _]) = cluster(5412, 1);
    for node in [leader, follower] {
        assert_eq!(codes(&send(&mut cluster, (node, 1), commands)), codes(replies));
    }
}

#[test]
fn a_read_does_not_return_a_write_that_is_never_committed() {
    for read in ["GET k", "MGET k a"] {
        let (mut cluster, [leader, follower, _]) = cluster(5413, 1);
        let connection = connect(&mut cluster, leader, 1);
        cluster.isolate(leader);
        let replies = cluster.send_command(&connection, &format!("SET k 1\n{read}\nPING"));
        assert_eq!(codes(&replies), ["-INDOUBT", "-CLUSTERDOWN", "PONG"]);
        assert_eq!(send(&mut cluster, (follower, 1), "GET k"), "0");
    }
}

/// Checks that the reads among the replies have these values, or have failed without effect.
#[track_caller]
fn assert_replies_or_failed_reads(commands: &str, replies: &str, expected: &str) {
    let fits = |((command, reply), expected): ((&str, &str), &str)| {
        reply == expected || command.starts_with("GET") && reply == "-CLUSTERDOWN"
    };
    assert!(commands.lines().zip(codes(replies)).zip(expected.lines()).all(fits), "{replies:?}");
}

#[test]
fn a_forwarded_read_is_not_repeated_after_a_later_write_of_its_run() {
    let commands = "GET k\nINCR k\nGET k\nINCR k\nGET k";
    for point in [Failpoint::BeforePropose, Failpoint::BeforeReply] {
        let (mut cluster, [leader, follower, _]) = cluster(5414, 1);
        let connection = connect(&mut cluster, follower, 1);
        cluster.pause_at(leader, point);
        let client = cluster.spawn_command(&connection, commands);
        cluster.wait_until("the leader has the writes", |cluster| cluster.is_paused(leader));
        cluster.kill(leader);
        assert_replies_or_failed_reads(commands, &cluster.wait_task(&client), "0\n1\n1\n2\n2");
        assert_eq!(cluster.send_command(&connection, "GET k"), "2");
    }
}

#[test]
fn a_read_at_a_replaced_leader_is_not_repeated_after_a_later_write_in_doubt() {
    let (mut cluster, [leader, follower, _]) = cluster(5415, 1);
    let connection = connect(&mut cluster, leader, 1);
    cluster.slow_down(leader, 8 * MS);
    let before = entries_count(&cluster);
    let client = cluster.spawn_command(&connection, "SET a 1\nGET k\nINCR k");
    while entries_count(&cluster) == before && !client.is_done() {
        cluster.wait(MS);
    }
    // The followers get the entry, but their acknowledgements are lost.
    cluster.nodes().into_iter().filter(|&it| it != leader).for_each(|it| cluster.cut(it, leader));
    cluster.wait(50 * MS);
    cluster.isolate(leader);
    cluster.wait(700 * MS);
    cluster.heal();
    let replies = cluster.wait_task(&client);
    assert!(["0", "-CLUSTERDOWN"].contains(&codes(&replies)[1]), "{replies:?}");
    // 0 if the entry had to wait for the acknowledgement of a heartbeat.
    let value = send(&mut cluster, (follower, 1), "GET k");
    assert!(value == "1" || value == "0" && codes(&replies)[2] != "1", "{value}: {replies:?}");
}

#[test]
fn a_run_with_tracked_reads_ignores_noloop() {
    let (mut cluster, [leader, follower, _]) = cluster(5420, 1);
    for node in [leader, follower] {
        for (options, commands) in [
            ("NOLOOP", "SET k 1\nGET k"),
            ("NOLOOP", "SET a 1\nGET k\nSET k 1\nGET k"),
            ("NOLOOP OPTIN", "SET k 1\nCLIENT CACHING YES\nGET k"),
        ] {
            let reader = track(&mut cluster, (node, 1), options);
            let before = entries_count(&cluster);
            assert!(cluster.send_command(&reader, commands).ends_with("\n1"), "{commands}");
            assert_eq!(entries_count(&cluster), before + 1, "{commands}");
            assert!(earlier_keys(&reader).is_empty(), "{commands}");
            // The client has cached 1. It must learn that this is outdated, at the latest now.
            assert_eq!(send(&mut cluster, (node, 1), "SET k 2"), "OK");
            cluster.wait(MOMENT);
            assert_eq!(invalidated(&mut cluster, &reader), "k", "{commands}");
            cluster.close_connection(&reader);
        }
    }
}

#[test]
fn the_invalidation_of_a_read_inside_a_run_does_not_overtake_its_reply() {
    let (mut cluster, [leader, follower, _]) = cluster(5421, 1);
    for node in [leader, follower] {
        let target = connect(&mut cluster, node, 1);
        let redirect = format!("REDIRECT {}", cluster.send_command(&target, "CLIENT ID"));
        for options in ["", &redirect] {
            assert_eq!(send(&mut cluster, (leader, 1), "SET k 0"), "OK");
            let reader = track(&mut cluster, (node, 1), options);
            // The entry is applied, but has no replies yet.
            cluster.hold_tasks_at(leader, Failpoint::BeforeReply);
            let client = cluster.spawn_command(&reader, "SET a 1\nGET k\nINCR k");
            assert_eq!(cluster.receive_push(&target, MOMENT), None);
            assert!(!client.is_done());
            cluster.resume(leader);
            assert_eq!(cluster.wait_task(&client), "OK\n0\n1");
            assert!(earlier_keys(&reader).is_empty(), "{options}");
            cluster.wait(MOMENT);
            let receiver = if options.is_empty() { &reader } else { &target };
            assert_eq!(invalidated(&mut cluster, receiver), "k", "{options}");
            cluster.close_connection(&reader);
        }
    }
}

/// A cluster in which the keys `a`, `b` and `c` have different leaders, and these leaders.
fn sharded(order: AnyKeyOrder, seed: u64) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::builder(3).any_key_order(order).build(seed);
    let [a, b, c] = ["a", "b", "c"].map(|key| cluster.leader_of(key));
    assert!(a != b && b != c && c != a, "each node leads one partition");
    (cluster, [a, b, c])
}

#[test]
fn a_message_waits_for_an_earlier_write_to_a_slow_partition() {
    let (mut cluster, [slow, _, other]) = sharded(AnyKeyOrder::Partition, 5430);
    let subscriber = subscribe(&mut cluster, other, Port::AnyKey, "subscribe news");
    for node in 1..=3 {
        let publisher = connect(&mut cluster, node, 0);
        cluster.hold_tasks_at(slow, Failpoint::BeforePropose);
        let client = cluster.spawn_command(&publisher, "SET a 1\nSET b 1\nPUBLISH news m");
        assert_eq!(cluster.receive_push(&subscriber, MOMENT), None, "through n{node}");
        cluster.resume(slow);
        assert_eq!(cluster.wait_task(&client), "OK\nOK\n1");
        let message = cluster.receive_push(&subscriber, SECOND);
        assert_eq!(message.as_deref(), Some("[message news m]"));
    }
}

#[test]
fn the_message_of_a_script_or_transaction_does_not_overtake_an_earlier_one() {
    let (mut cluster, [slow, node, other]) = sharded(AnyKeyOrder::Partition, 5431);
    let subscriber = subscribe(&mut cluster, other, Port::AnyKey, "subscribe news");
    let publisher = connect(&mut cluster, node, 0);
    // The first write is in the partition of the script, or in a slow one.
    for key in ["b", "a"] {
        let commands = format!(
            "SET {key} 1\nPUBLISH news 1\nEVAL redis.call('PUBLISH','news','2') 1 b\nPUBLISH news 3\n\
             MULTI\nSET b 2\nPUBLISH news 4\nEXEC\nPUBLISH news 5"
        );
        cluster.hold_tasks_at(slow, Failpoint::BeforePropose);
        let client = cluster.spawn_command(&publisher, &commands);
        cluster.wait(MOMENT);
        cluster.resume(slow);
        assert_eq!(cluster.wait_task(&client), "OK\n1\nnil\n1\nOK\nQUEUED\nQUEUED\n[OK 1]\n1");
        assert_eq!(payloads(&mut cluster, &subscriber), ["1", "2", "3", "4", "5"], "{key}");
    }
}

/// Sends a pipeline that creates `b` through each node, while the partition of `a` is slow. Returns the number of times
/// that `b` did not wait for it.
fn overtakes_count(cluster: &mut Cluster, [slow, fast, _]: [usize; 3], commands: &str) -> usize {
    let observer = connect(cluster, fast, 0);
    let overtakes = |&node: &usize| {
        assert!(!cluster.send_command(&observer, "SET a 0\nDEL b").contains('-'));
        let producer = connect(cluster, node, 0);
        cluster.hold_tasks_at(slow, Failpoint::BeforePropose);
        let client = cluster.spawn_command(&producer, commands);
        cluster.wait(MOMENT);
        let exists = cluster.send_command(&observer, "EXISTS b");
        assert!(!client.is_done(), "{commands}");
        cluster.resume(slow);
        assert!(!cluster.wait_task(&client).contains('-'), "{commands}");
        assert_eq!(cluster.send_command(&observer, "EXISTS b"), "1", "{commands}");
        exists == "1"
    };
    [1, 2, 3].into_iter().filter(overtakes).count()
}

#[test]
fn a_slow_partition_does_not_delay_the_others() {
    let (mut cluster, leaders) = sharded(AnyKeyOrder::Partition, 5440);
    for between in ["GET a", "PING", "MGET a b c", "PUBLISH news m"] {
        let commands = format!("SET a 1\n{between}\nSET b 1");
        assert_eq!(overtakes_count(&mut cluster, leaders, &commands), 3, "{between}");
    }
}

#[test]
fn wait_is_a_fence_between_partitions() {
    let (mut cluster, leaders) = sharded(AnyKeyOrder::Partition, 5441);
    assert_eq!(overtakes_count(&mut cluster, leaders, "SET a 1\nWAIT 0 0\nSET b 1"), 0);
}

#[test]
fn a_write_to_several_slots_is_a_fence_between_partitions() {
    let (mut cluster, leaders) = sharded(AnyKeyOrder::Partition, 5442);
    for commands in ["DEL a c\nLPUSH b 7", "SET a 1\nUNLINK c f\nSET b 1"] {
        assert_eq!(overtakes_count(&mut cluster, leaders, commands), 0, "{commands}");
    }
}

#[test]
fn in_strict_order_a_job_is_not_queued_before_its_data_exists() {
    let (mut cluster, leaders) = sharded(AnyKeyOrder::Strict, 5443);
    for commands in [
        "HSET {a}job:7 data 1\nLPUSH b 7",
        "SET c 1\nMULTI\nINCR a\nEXEC\nGET c\nEVAL redis.call('LPUSH','b','7') 1 b",
    ] {
        assert_eq!(overtakes_count(&mut cluster, leaders, commands), 0, "{commands}");
    }
}

#[test]
fn in_strict_order_a_read_waits_for_an_earlier_write_to_a_slow_partition() {
    let (mut cluster, [slow, fast, _]) = sharded(AnyKeyOrder::Strict, 5444);
    for node in 1..=3 {
        let reader = connect(&mut cluster, node, 0);
        cluster.hold_tasks_at(slow, Failpoint::BeforePropose);
        let client = cluster.spawn_command(&reader, "SET a 1\nGET b\nMGET b c");
        cluster.wait(MOMENT);
        assert_eq!(send(&mut cluster, (fast, 0), &format!("SET b {node}")), "OK");
        cluster.resume(slow);
        assert_eq!(cluster.wait_task(&client), format!("OK\n{node}\n[{node} nil]"));
    }
}

#[test]
fn a_duration_that_becomes_too_long_during_a_pause_does_not_stop_the_node() {
    let (mut cluster, [leader, ..]) = cluster(5445, 1);
    // The write is retried, because its database does not exist yet.
    let writer = connect(&mut cluster, leader, 7);
    let time = send(&mut cluster, (leader, 1), "CLIENT PAUSE 3000 WRITE\nTIME");
    let seconds: i64 = time.split(['[', ' ']).nth(1).unwrap().parse().unwrap();
    let command = format!("SET b v PX {}\nPING", i64::MAX - (seconds + 2) * 1000);
    assert!(cluster.send_command(&writer, &command).ends_with("\nPONG"));
}

#[test]
fn no_piece_of_a_command_overtakes_a_blocked_client() {
    let (mut cluster, leaders) = sharded(AnyKeyOrder::Partition, 5446);
    for (key, leader) in ["a", "b", "c"].into_iter().zip(leaders) {
        let worker = connect(&mut cluster, leader, 0);
        let pop = cluster.spawn_command(&worker, &format!("BLPOP {key} 0"));
        cluster.wait(MOMENT);
        let replies = send(&mut cluster, (leader, 0), &format!("RPUSH {key} x\nEXISTS a b c"));
        assert_eq!((&*replies, cluster.wait_task(&pop)), ("1\n0", format!("[{key} x]")));
    }
}

#[test]
fn a_read_of_several_slots_is_tracked_although_its_node_is_still_joining() {
    let (mut cluster, [leader, ..]) = cluster(5447, 0);
    (1..=3).for_each(|node| cluster.pause(node));
    let node = cluster.join();
    cluster.wait(MOMENT);
    let reader = track(&mut cluster, (node, 0), "");
    let read = cluster.spawn_command(&reader, "MGET k a");
    cluster.wait(MOMENT);
    (1..=3).for_each(|node| cluster.resume(node));
    assert_eq!(cluster.wait_task(&read), "[0 nil]");
    assert_eq!(send(&mut cluster, (leader, 0), "SET k 1"), "OK");
    assert!(cluster.receive_push(&reader, SECOND).is_some());
}

#[test]
fn a_fence_and_strict_order_keep_a_write_behind_a_message() {
    for (order, fence) in [(AnyKeyOrder::Partition, "WAIT 0 0"), (AnyKeyOrder::Strict, "PING")] {
        let (mut cluster, [leader, ..]) = sharded(order, 5448);
        assert_eq!(send(&mut cluster, (leader, 0), "CONFIG SET notify-keyspace-events E$"), "OK");
        let command = "subscribe __keyevent@0__:set";
        let subscriber = subscribe(&mut cluster, leader, Port::AnyKey, command);
        let commands = format!("SET a 1\nPUBLISH __keyevent@0__:set m\n{fence}\nSET {{a}}2 1");
        assert!(!send(&mut cluster, (leader, 0), &commands).contains('-'));
        assert_eq!(payloads(&mut cluster, &subscriber), ["a", "m", "{a}2"], "{order:?}");
    }
}

#[test]
fn a_random_key_may_be_one_that_its_pipeline_has_written() {
    let (mut cluster, [leader, ..]) = cluster(5449, 1);
    let commands = format!("SET a 1\nSET b 1{}", "\nRANDOMKEY".repeat(50));
    let replies = send(&mut cluster, (leader, 1), &commands);
    assert!(["a", "b", "k"].iter().all(|key| replies.lines().any(|it| it == *key)), "{replies}");
}

#[test]
fn a_full_node_rejects_only_the_commands_of_a_pipeline_that_need_memory() {
    let commands = "LPOP q\nSET k 1\nGET k\nDEL d\nEXISTS d\nRPUSH q c\nLLEN q\n\
                    EVAL return(redis.call('SET','k','2')) 0\nLPOP q\nMGET k d";
    let replies = "a\n-OOM\n0\n1\n0\n-OOM\n1\n-OOM\nb\n[0 nil]";
    let mut cluster = Cluster::builder(3).maxmemory(64 << 20, Policy::NoEviction).build(5450);
    for node in 1..=3 {
        assert!(cluster.limit_memory(64 << 20));
        cluster.wait(SECOND);
        assert_eq!(send(&mut cluster, (node, 1), "MSET k 0 d 0\nRPUSH q a b"), "OK\n2");
        cluster.wait_stable();
        assert!(cluster.limit_memory(1));
        cluster.wait(SECOND);
        assert_eq!(codes(&send(&mut cluster, (node, 1), commands)), codes(replies), "n{node}");
    }
}

#[test]
fn a_partition_with_too_few_replicas_rejects_only_the_writes_of_a_pipeline() {
    let mut cluster = Cluster::builder(2).replicas_min(2).replace_after(60 * SECOND).build(5451);
    cluster.set("k", "0").acked();
    cluster.leave(2);
    cluster.wait_until("it has left", |cluster| cluster.process_state(2) == ProcessState::Left);
    cluster.wait(SECOND);
    let replies = cluster.send_once(1, "GET k\nSET k 1\nGET k\nDEL k\nEXISTS k");
    assert_eq!(codes(&replies), ["0", "-NOREPLICAS", "0", "-NOREPLICAS", "1"]);
}

/// Durations of a stall: it ends during the election, after it, and after the timeout of a write.
const STALLS_MS: [u32; 3] = [700, 1500, 3000];

#[test]
fn commands_that_reach_a_stalled_leader_are_only_delayed() {
    let pipelines = [
        ("GET k", "0"),
        ("INCR {k}a", "1"),
        ("GET {k}b\nINCR {k}b\nGET {k}b", "nil\n1\n1"),
        ("MULTI\nINCR {k}c\nEXEC", "OK\nQUEUED\n[1]"),
    ];
    for stall_ms in STALLS_MS {
        for database in [0, 1] {
            let (mut cluster, [leader, follower, _]) =
                cluster(5460 + u64::from(database), database);
            let clients = pipelines.map(|(it, _)| (connect(&mut cluster, leader, database), it));
            cluster.pause(leader);
            let tasks = clients.map(|(client, commands)| cluster.spawn_command(&client, commands));
            cluster.wait(stall_ms * MS);
            cluster.resume(leader);
            let replies = tasks.map(|task| cluster.wait_task(&task));
            assert_eq!(replies, pipelines.map(|(_, it)| it), "{stall_ms} ms in {database}");
            assert_eq!(send(&mut cluster, (follower, database), "MGET {k}a {k}b {k}c"), "[1 1 1]");
        }
    }
}

#[test]
fn commands_that_reach_the_cluster_port_of_a_stalled_leader_are_redirected() {
    for stall_ms in STALLS_MS {
        let (mut cluster, [leader, ..]) = cluster(5462, 0);
        let clients =
            ["GET k", "SET k 0"].map(|it| (cluster.open_connection(leader, Port::Cluster), it));
        cluster.pause(leader);
        let tasks = clients.map(|(client, command)| cluster.spawn_command(&client, command));
        cluster.wait(stall_ms * MS);
        cluster.resume(leader);
        for (task, served) in tasks.iter().zip(["0", "OK"]) {
            let reply = cluster.wait_task(task);
            let may_still_lead = stall_ms < 1000;
            let is_right = reply.starts_with("-MOVED") || may_still_lead && reply == served;
            assert!(is_right, "{stall_ms} ms: {reply}");
        }
    }
}

#[test]
fn a_node_that_is_cut_off_rejects_commands_without_waiting_for_a_leader() {
    let (mut cluster, [leader, ..]) = cluster(5463, 1);
    let connection = connect(&mut cluster, leader, 1);
    cluster.isolate(leader);
    cluster.wait(3 * SECOND);
    let mut assert_rejected_after = |stall, wait| {
        cluster.pause(leader);
        let client = cluster.spawn_command(&connection, "GET k\nINCR k\nGET k");
        cluster.wait(stall);
        cluster.resume(leader);
        cluster.wait(wait);
        assert!(client.is_done(), "after a stall of {stall:?}");
        assert_eq!(codes(&cluster.wait_task(&client)), ["-CLUSTERDOWN"; 3]);
    };
    assert_rejected_after(Duration::ZERO, MOMENT);
    // After a stall, it has to find out that it is still cut off.
    assert_rejected_after(1500 * MS, 2 * SECOND + MOMENT);
    assert_rejected_after(Duration::ZERO, MOMENT);
}
