//! Publish and subscribe, and keyspace notifications, in simulated time, while nodes fail and join, and links are cut.

use std::time::Duration;

use scatterhoard_check::failure::Failure::History;
use scatterhoard_sim::{Cluster, Connection, Port, Traffic};
use scatterhoard_store::Policy;

const SECOND: Duration = Duration::from_secs(1);

/// Opens a connection with one subscription.
pub(super) fn subscribe(
    cluster: &mut Cluster,
    node: usize,
    port: Port,
    command: &str,
) -> Connection {
    let connection = cluster.open_connection(node, port);
    cluster.send_without_reply(&connection, command);
    assert_eq!(cluster.receive_push(&connection, 2 * SECOND), Some(format!("[{command} 1]")));
    connection
}

/// Sends a command to the any-key port.
fn send(cluster: &mut Cluster, node: usize, command: &str) -> String {
    let connection = cluster.open_connection(node, Port::AnyKey);
    cluster.send_command(&connection, command)
}

/// The last words of all pushes until there is none for two seconds.
pub(super) fn payloads(cluster: &mut Cluster, connection: &Connection) -> Vec<String> {
    let pushes = std::iter::from_fn(|| cluster.receive_push(connection, 2 * SECOND));
    let last_word = |push: String| {
        let (_, word) = push.rsplit_once(' ').expect("the connection is open");
        word.trim_end_matches(']').to_owned()
    };
    pushes.map(last_word).collect()
}

#[test]
fn the_any_key_port_counts_the_cluster_and_the_cluster_port_one_node() {
    let mut cluster = Cluster::builder(3).build(1600);
    cluster.slow_down(3, Duration::from_millis(30));
    let pattern = subscribe(&mut cluster, 2, Port::Cluster, "psubscribe n*");
    let exact = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe news");
    let commands = "PUBLISH news a\nPUBSUB NUMSUB news\nPUBSUB CHANNELS\nPUBSUB NUMPAT";
    assert_eq!(send(&mut cluster, 3, commands), "2\n[news 1]\n[news]\n1");
    let local = cluster.open_connection(3, Port::Cluster);
    assert_eq!(cluster.send_command(&local, commands), "0\n[news 0]\n[]\n0");
    assert_eq!(payloads(&mut cluster, &exact), ["a", "a"]);
    assert_eq!(payloads(&mut cluster, &pattern), ["a", "a"]);
    assert_eq!(send(&mut cluster, 1, "CLIENT KILL TYPE pubsub"), "2");
    cluster.wait(SECOND);
    assert_eq!(send(&mut cluster, 3, "PUBSUB NUMSUB news"), "[news 0]");
}

#[test]
fn a_pipeline_does_not_wait_for_a_paused_node_and_arrives_once_and_in_order() {
    let mut cluster = Cluster::builder(3).build(1601);
    let subscribers = [2, 3].map(|node| subscribe(&mut cluster, node, Port::AnyKey, "subscribe c"));
    let publisher = cluster.open_connection(1, Port::AnyKey);
    cluster.pause(3);
    let began = cluster.elapsed();
    cluster.send_command_per_key(&publisher, 0..500, |number| format!("PUBLISH c {number}"));
    assert!(cluster.elapsed() - began < SECOND / 5);
    // Long enough for the connection to be closed, so that the request is sent again.
    cluster.wait(SECOND * 7 / 2);
    cluster.resume(3);
    let expected: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    for subscriber in &subscribers {
        assert_eq!(payloads(&mut cluster, subscriber), expected);
    }
}

#[test]
fn a_crashed_node_is_neither_counted_nor_waited_for() {
    let mut cluster = Cluster::builder(3).build(1602);
    let _lost = subscribe(&mut cluster, 3, Port::AnyKey, "subscribe c");
    cluster.crash(3);
    let early = subscribe(&mut cluster, 2, Port::AnyKey, "subscribe c");
    cluster.wait(2 * SECOND);
    let began = cluster.elapsed();
    let late = subscribe(&mut cluster, 2, Port::AnyKey, "subscribe c");
    assert_eq!(send(&mut cluster, 1, "PUBLISH c m\nPUBSUB NUMSUB c"), "2\n[c 2]");
    assert!(cluster.elapsed() - began < SECOND / 2);
    assert_eq!(payloads(&mut cluster, &early), ["m"]);
    assert_eq!(payloads(&mut cluster, &late), ["m"]);
    cluster.wait(10 * SECOND);
    assert_eq!(cluster.metric(1, "hoard_pubsub_dropped_total"), 1);
}

#[test]
fn joined_restarted_and_reconnected_nodes_learn_subscriptions_and_settings() {
    let mut cluster = Cluster::builder(3).replace_after(60 * SECOND).build(1603);
    cluster.isolate(3);
    assert_eq!(send(&mut cluster, 2, "CONFIG SET notify-keyspace-events Ex"), "OK");
    let subscriber = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe c");
    cluster.wait(7 * SECOND);
    cluster.heal();
    cluster.wait_stable();
    cluster.kill(2);
    cluster.restart(2);
    let joined = cluster.join();
    cluster.wait_stable();
    cluster.wait(SECOND);
    for node in [2, 3, joined] {
        assert_eq!(send(&mut cluster, node, "PUBLISH c m"), "1");
        let setting = send(&mut cluster, node, "CONFIG GET notify-keyspace-events");
        assert_eq!(setting, "[notify-keyspace-events xE]");
    }
    assert_eq!(payloads(&mut cluster, &subscriber), ["m"; 3]);
}

#[test]
fn a_shard_subscription_on_the_cluster_port_outlives_the_leadership() {
    let mut cluster = Cluster::builder(3).build(1604);
    let leader = cluster.leader_of("c");
    let other = 1 + leader % 3;
    let by_slot = subscribe(&mut cluster, leader, Port::Cluster, "ssubscribe c");
    let plain = subscribe(&mut cluster, other, Port::AnyKey, "ssubscribe c");
    let wrong = cluster.open_connection(other, Port::Cluster);
    for (command, error) in
        [("SSUBSCRIBE c", "-MOVED"), ("SPUBLISH c m", "-MOVED"), ("SSUBSCRIBE a b", "-CROSSSLOT")]
    {
        assert!(cluster.send_command(&wrong, command).starts_with(error), "{command}");
    }
    assert_eq!(send(&mut cluster, other, "SPUBLISH c 1\nPUBLISH c 0"), "2\n0");
    assert_eq!(payloads(&mut cluster, &by_slot), ["1"]);
    cluster.pause(leader);
    cluster.wait(2 * SECOND);
    send(&mut cluster, other, "SPUBLISH c 2");
    cluster.resume(leader);
    assert_eq!(payloads(&mut cluster, &by_slot), ["2"]);
    assert_eq!(payloads(&mut cluster, &plain), ["1", "2"]);
}

#[test]
fn the_leader_of_a_shard_channel_counts_its_subscribers_on_other_nodes() {
    let mut cluster = Cluster::builder(3).build(1608);
    let leader = cluster.leader_of("c");
    let other = 1 + leader % 3;
    let subscriber = subscribe(&mut cluster, other, Port::AnyKey, "ssubscribe c");
    let [at_leader, at_other] =
        [leader, other].map(|it| cluster.open_connection(it, Port::Cluster));
    let queries = "PUBSUB SHARDNUMSUB c\nPUBSUB SHARDCHANNELS";
    assert_eq!(cluster.send_command(&at_leader, queries), "[c 1]\n[c]");
    assert_eq!(cluster.send_command(&at_other, queries), "[c 0]\n[]");
    assert_eq!(cluster.send_command(&at_leader, "SPUBLISH c m"), "1");
    assert_eq!(payloads(&mut cluster, &subscriber), ["m"]);
}

#[test]
fn only_the_leader_publishes_events_before_and_after_a_failover() {
    let mut cluster = Cluster::builder(3).build(1605);
    let leader = cluster.leader_of("k");
    let other = 1 + leader % 3;
    assert_eq!(send(&mut cluster, other, "CONFIG SET notify-keyspace-events KAn"), "OK");
    let [all, at_leader, at_follower] =
        [(other, Port::AnyKey), (leader, Port::Cluster), (other, Port::Cluster)]
            .map(|(node, port)| subscribe(&mut cluster, node, port, "subscribe __keyspace@0__:k"));
    let events = ["new", "set", "expire", "expired"];
    assert_eq!(send(&mut cluster, other, "SET k v PX 100"), "OK");
    assert_eq!(payloads(&mut cluster, &all), events);
    assert_eq!(payloads(&mut cluster, &at_leader), events);
    assert!(payloads(&mut cluster, &at_follower).is_empty());
    assert_eq!(send(&mut cluster, other, "SET k v PX 500"), "OK");
    cluster.wait(SECOND / 10);
    cluster.crash(leader);
    cluster.wait(3 * SECOND);
    assert_eq!(payloads(&mut cluster, &all), events);
}

#[test]
fn each_evicted_key_has_one_event() {
    let builder = Cluster::builder(3).partitions(1).maxmemory(1 << 20, Policy::AllKeysLru);
    let mut cluster = builder.build(1606);
    assert_eq!(send(&mut cluster, 1, "CONFIG SET notify-keyspace-events Ee"), "OK");
    let subscriber = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe __keyevent@0__:evicted");
    for key in 0..40 {
        assert_eq!(send(&mut cluster, 1, &format!("SETRANGE k{key} 50000 v")), "50001");
    }
    let evicted_count = payloads(&mut cluster, &subscriber).len();
    assert!(evicted_count > 0);
    assert_eq!(send(&mut cluster, 1, "DBSIZE"), (40 - evicted_count).to_string());
}

#[test]
fn a_subscriber_that_does_not_read_is_closed_and_others_continue() {
    let mut cluster = Cluster::builder(3).build(1607);
    let reading = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe c");
    let _slow = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe c");
    let limit: [&[u8]; 4] = [b"CONFIG", b"SET", b"client-output-buffer-limit", b"pubsub 64kb 0 0"];
    cluster.send_binary_command(&reading, &limit);
    let publisher = cluster.open_connection(2, Port::AnyKey);
    let payload = "x".repeat(1000);
    let is_closed = (0..10_000).any(|_| {
        let count = cluster.send_command(&publisher, &format!("PUBLISH c {payload}"));
        assert_eq!(cluster.receive_push(&reading, SECOND), Some(format!("[message c {payload}]")));
        count == "1"
    });
    assert!(is_closed);
    assert_eq!(cluster.metric(1, "hoard_pubsub_subscribers_closed_total"), 1);
    assert_eq!(cluster.metric(1, "hoard_pubsub_queued_bytes"), 0);
}

#[test]
fn confirmations_and_messages_are_sent_while_replies_are_off() {
    let mut cluster = Cluster::builder(3).build(1690);
    let client = cluster.open_connection(1, Port::AnyKey);
    for command in ["CLIENT REPLY OFF", "SUBSCRIBE c", "PUBLISH c m", "UNSUBSCRIBE c", "PING"] {
        cluster.send_without_reply(&client, command);
    }
    assert_eq!(payloads(&mut cluster, &client), ["1", "m", "0"]);
}

#[test]
fn messages_that_are_sent_in_slices_arrive_complete() {
    let mut cluster = Cluster::builder(3).build(1691);
    let client = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe c");
    let large = "x".repeat(200_000);
    assert_eq!(send(&mut cluster, 1, &format!("PUBLISH c {large}\nPUBLISH c m")), "1\n1");
    assert!(payloads(&mut cluster, &client) == [large.as_str(), "m"]);
}

#[test]
fn a_replaced_value_has_the_events_of_redis_8() {
    let mut cluster = Cluster::builder(1).build(1490);
    let [subscriber, writer] = [1; 2].map(|node| cluster.open_connection(node, Port::AnyKey));
    assert_eq!(cluster.send_command(&writer, "CONFIG SET notify-keyspace-events KAnoc"), "OK");
    cluster.send_without_reply(&subscriber, "SUBSCRIBE __keyspace@0__:k");
    let moment = Duration::from_millis(300);
    assert!(cluster.receive_push(&subscriber, moment).is_some());
    for (commands, expected) in [
        ("SET k 1\nSET k 2 NX\nAPPEND k 1", "new set append"),
        ("MSET k 1", "overwritten set"),
        ("SADD {k}s 1\nSUNIONSTORE k {k}s", "overwritten type_changed sunionstore"),
        ("COPY {k}s k REPLACE", "new copy_to overwritten"),
        ("SET k 1 EX 100", "overwritten type_changed set expire"),
        ("DEL k\nCOPY {k}s k", "del new copy_to"),
        ("SET {k}s 1\nRENAME {k}s k", "new rename_to overwritten type_changed"),
    ] {
        cluster.send_command(&writer, commands);
        let pushes = std::iter::from_fn(|| cluster.receive_push(&subscriber, moment));
        let names =
            pushes.take(9).map(|it| it.replace("[message __keyspace@0__:k ", "").replace(']', ""));
        assert_eq!(Vec::from_iter(names).join(" "), expected, "{commands}");
    }
}

#[test]
fn subscriptions_and_messages_of_all_kinds_cross_a_cut_link() {
    let mut cluster = Cluster::builder(3).build(1692);
    let before = subscribe(&mut cluster, 2, Port::AnyKey, "subscribe c");
    cluster.split(&[1], &[2]);
    let at_once = subscribe(&mut cluster, 2, Port::AnyKey, "psubscribe p*");
    assert_eq!(send(&mut cluster, 1, "PUBLISH c 1\nPUBLISH p 2"), "1\n1");
    cluster.wait(6 * SECOND);
    let later = subscribe(&mut cluster, 2, Port::AnyKey, "ssubscribe s");
    let large = "x".repeat(100_000);
    let commands = format!("SPUBLISH s 3\nPUBLISH c {large}\nPUBSUB NUMSUB c");
    assert_eq!(send(&mut cluster, 1, &commands), "1\n1\n[c 1]");
    assert!(payloads(&mut cluster, &before) == ["1", &large]);
    assert_eq!(payloads(&mut cluster, &at_once), ["2"]);
    assert_eq!(payloads(&mut cluster, &later), ["3"]);
    cluster.crash(2);
    cluster.wait(3 * SECOND);
    assert_eq!(send(&mut cluster, 1, "PUBLISH c 4"), "0");
}

#[test]
fn notifications_cross_a_link_that_is_blocked_in_one_direction() {
    let mut cluster = Cluster::builder(3).replicas(1).build(1693);
    let leader = cluster.leader_of("k");
    let other = 1 + leader % 3;
    cluster.block(Traffic::Tcp, &[leader], &[other]);
    cluster.wait(4 * SECOND);
    let subscriber = subscribe(&mut cluster, other, Port::AnyKey, "subscribe __keyspace@0__:k");
    assert_eq!(send(&mut cluster, leader, "PUBSUB CHANNELS"), "[__keyspace@0__:k]");
    assert_eq!(send(&mut cluster, leader, "CONFIG SET notify-keyspace-events KA"), "OK");
    assert_eq!(send(&mut cluster, leader, "SET k v\nDEL k"), "OK\n1");
    assert_eq!(payloads(&mut cluster, &subscriber), ["set", "del"]);
}

/// A change of the network, and the number of messages after it: ten per second.
type Phase = (fn(&mut Cluster), usize);

/// Publishes on node 1 for a subscriber on node 2.
fn assert_all_arrive_once(mut cluster: Cluster, phases: &[Phase]) {
    let subscriber = subscribe(&mut cluster, 2, Port::AnyKey, "subscribe c");
    let publisher = cluster.open_connection(1, Port::AnyKey);
    let mut sent = Vec::new();
    for &(change, messages_count) in phases {
        change(&mut cluster);
        for _ in 0..messages_count {
            cluster.send_command(&publisher, &format!("PUBLISH c {}", sent.len()));
            sent.push(sent.len().to_string());
            cluster.wait(SECOND / 10);
        }
    }
    assert_eq!(payloads(&mut cluster, &subscriber), sent, "{History}");
}

#[test]
fn messages_arrive_once_and_in_order_while_a_link_flaps() {
    let phases: [Phase; 7] = [
        // A request arrives on both routes, because only its response is lost.
        (|it| it.cut(2, 1), 20),
        (Cluster::heal, 15),
        // A request arrives after later ones.
        (|it| it.block(Traffic::Tcp, &[1], &[2]), 8),
        (Cluster::heal, 5),
        (|it| it.split(&[1], &[2]), 60),
        (Cluster::heal, 0),
        (|it| it.crash(3), 20),
    ];
    assert_all_arrive_once(Cluster::builder(3).build(1694), &phases);
}

#[test]
fn another_node_replaces_a_relay_that_fails_or_loses_its_link() {
    let phases: [Phase; 7] = [
        (|it| it.split(&[1, 4, 5], &[2]), 20),
        (Cluster::heal, 0),
        (|it| it.split(&[1, 5], &[2]), 10),
        (|it| it.crash(3), 20),
        (Cluster::heal, 0),
        (|it| it.split(&[1], &[2]), 10),
        (|it| it.split(&[4], &[2]), 20),
    ];
    assert_all_arrive_once(Cluster::builder(5).build(1695), &phases);
}
