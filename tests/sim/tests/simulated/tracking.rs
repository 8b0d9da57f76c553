//! `CLIENT TRACKING` on the any-key port, for keys that other nodes lead.

mod probes;
mod random;

use std::collections::BTreeSet;
use std::time::Duration;

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Connection, Port};
use scatterhoard_store::Policy;

use super::databases::{connect, leader_of, send};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// The documented time after which no client has an old value.
const BOUND: Duration = Duration::from_secs(3);

/// A cluster with the key `k` in a database, its leader, and the two other nodes.
fn cluster(seed: u64, database: u8) -> (Cluster, [usize; 3]) {
    with_key(Cluster::builder(3).build(seed), database)
}

fn with_key(mut cluster: Cluster, database: u8) -> (Cluster, [usize; 3]) {
    assert_eq!(send(&mut cluster, (1, database), "SET k 0"), "OK");
    let leader = leader_of(&mut cluster, database);
    (cluster, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

pub(super) fn track(
    cluster: &mut Cluster,
    (node, database): (usize, u8),
    options: &str,
) -> Connection {
    let connection = connect(cluster, node, database);
    assert_eq!(
        cluster.send_command(&connection, format!("CLIENT TRACKING ON {options}").trim()),
        "OK"
    );
    connection
}

/// The keys that were invalidated before the last reply. `nil` stands for all keys.
pub(super) fn earlier_keys(connection: &Connection) -> BTreeSet<String> {
    let pushes = connection.take_earlier_pushes().concat();
    let words = pushes.split(['[', ']', ' ']).filter(|word| !["", "invalidate"].contains(word));
    words.map(str::to_owned).collect()
}

/// The same up to now.
pub(super) fn invalidated(cluster: &mut Cluster, connection: &Connection) -> String {
    assert_eq!(cluster.send_command(connection, "PING"), "PONG");
    Vec::from_iter(earlier_keys(connection)).join(" ")
}

#[test]
fn exactly_the_tracked_keys_are_invalidated_before_the_reply_to_a_write_through_the_same_node() {
    // Options, commands of the tracking client, commands of another client, invalidated keys.
    let cases = [
        ("", "GET k\nGET a\nGET b", "SET k 1\nSET b 1\nSET c 1", "b k"),
        ("", "MGET a b c k", "MSET a 1 c 1 d 1 k 1", "a c k"),
        ("", "MULTI\nGET k\nEXEC", "MULTI\nINCR k\nEXEC", "k"),
        ("", "EVAL return(redis.call('GET','k')) 0", "EVAL redis.call('INCR','k') 0", "k"),
        ("", "RPUSH {k}l a\nLLEN {k}l", "BLPOP {k}l 0", "{k}l"),
        ("", "HOARD.SET k 1 TAGS 1 t\nGET k", "HOARD.INVALIDATE TAG t", "k"),
        ("", "GET k\nSET k 1", "PING", "k"),
        ("", "GET k", "FLUSHALL", "nil"),
        ("NOLOOP", "GET k\nSET k 1\nSET {k}a 1\nGET {k}a", "SET {k}a 2", "k {k}a"),
        ("OPTIN", "CLIENT CACHING YES\nGET k\nGET {k}a", "MSET k 1 {k}a 1", "k"),
        ("OPTOUT", "CLIENT CACHING NO\nGET k\nGET {k}a", "MSET k 1 {k}a 1", "{k}a"),
        ("BCAST PREFIX a PREFIX k", "PING", "MSET a1 1 a2 1 a3 1 b 1 k 1", "a1 a2 a3 k"),
        ("BCAST NOLOOP", "SET k 1", "SET {k}a 1", "{k}a"),
        ("", "GET k\nCLIENT TRACKING OFF\nCLIENT TRACKING ON", "SET k 1", ""),
    ];
    for database in [0, 1] {
        let (mut cluster, [leader, other, _]) =
            with_key(Cluster::builder(3).independent_keys().build(4000), database);
        for node in [leader, other] {
            let writer = connect(&mut cluster, node, database);
            for (options, reads, writes, keys) in cases {
                let reader = track(&mut cluster, (node, database), options);
                assert!(!cluster.send_command(&reader, reads).contains('-'), "{reads}");
                assert!(!cluster.send_command(&writer, writes).contains('-'), "{writes}");
                assert_eq!(
                    invalidated(&mut cluster, &reader),
                    keys,
                    "{options} {reads:?} in {database}"
                );
                cluster.close_connection(&reader);
            }
        }
        cluster.wait(SECOND);
        for node in 1..=3 {
            let info = send(&mut cluster, (node, 0), "INFO stats");
            assert!(
                info.contains("tracking_total_keys:0")
                    && info.contains("tracking_total_prefixes:0")
            );
        }
    }
}

#[test]
fn expiry_moves_and_a_full_table_invalidate_keys() {
    let (mut cluster, _) = cluster(4001, 1);
    send(&mut cluster, (1, 2), "SET other 1");
    let leader = leader_of(&mut cluster, 1);
    let node = leader % 3 + 1;
    send(&mut cluster, (node, 1), "SET e 1 PX 1000\nHSET h a 1 b 1\nHPEXPIRE h 1000 FIELDS 1 a");
    let [reader, broadcast] = ["", "BCAST"].map(|it| track(&mut cluster, (node, 1), it));
    assert_eq!(cluster.send_command(&reader, "GET e\nHLEN h\nGET k"), "1\n2\n0");
    cluster.wait(SECOND + 200 * MS);
    assert_eq!(invalidated(&mut cluster, &reader), "e h");
    cluster.wait(3 * SECOND);
    assert_eq!(invalidated(&mut cluster, &broadcast), "e h");

    let in_target = track(&mut cluster, (node, 2), "");
    assert_eq!(cluster.send_command(&in_target, "GET k"), "nil");
    assert_eq!(send(&mut cluster, (node, 1), "MOVE k 2"), "1");
    assert_eq!([&reader, &in_target].map(|it| invalidated(&mut cluster, it)), ["k", "k"]);

    assert_eq!(send(&mut cluster, (leader, 1), "CONFIG SET tracking-table-max-keys 1"), "OK");
    cluster.send_command(&reader, "GET a\nGET b");
    cluster.wait(100 * MS);
    assert_eq!(invalidated(&mut cluster, &reader), "a");
}

#[test]
fn evicted_keys_are_invalidated() {
    let mut cluster = Cluster::builder(3).maxmemory(64 << 20, Policy::AllKeysLru).build(4002);
    let reader = track(&mut cluster, (1, 0), "");
    cluster.send_command(&reader, "SET a 1\nSET b 1\nSET c 1\nMGET a b c");
    assert!(cluster.limit_memory(1));
    cluster.wait_until("all are evicted", |it| it.send_command(&reader, "DBSIZE") == "0");
    cluster.wait(100 * MS);
    assert_eq!(invalidated(&mut cluster, &reader), "a b c");
}

#[test]
fn a_missing_key_of_a_new_database_is_tracked() {
    let mut cluster = Cluster::builder(3).build(4003);
    let reader = track(&mut cluster, (1, 7), "");
    assert_eq!(cluster.send_command(&reader, "GET k"), "nil");
    send(&mut cluster, (1, 7), "SET k 1");
    assert_eq!(invalidated(&mut cluster, &reader), "k");
}

#[test]
fn an_invalidation_waits_for_the_reply_to_a_delayed_read() {
    let (mut cluster, [leader, node, _]) = cluster(4004, 1);
    let (writer, target) = (connect(&mut cluster, leader, 1), connect(&mut cluster, node, 1));
    let redirect = format!("REDIRECT {}", cluster.send_command(&target, "CLIENT ID"));
    let cases =
        [("", "GET k"), ("BCAST", "GET k"), (&redirect, "GET k"), (&redirect, "HOARD.WAIT k 1000")];
    for (old, (options, command)) in cases.into_iter().enumerate() {
        let reader = track(&mut cluster, (node, 1), options);
        // Opens the connection between the nodes.
        cluster.send_command(&reader, "GET other");
        cluster.hold_tasks_at(leader, Failpoint::AfterRead);
        let read = cluster.spawn_command(&reader, command);
        cluster.wait(40 * MS);
        cluster.send_command(&writer, "INCR k");
        assert_eq!(cluster.receive_push(&target, 30 * MS), None);
        assert!(!read.is_done());
        cluster.resume(leader);
        assert!(cluster.wait_task(&read).contains(&old.to_string()));
        assert!(earlier_keys(&reader).is_empty(), "{options}");
        assert_eq!(
            invalidated(&mut cluster, if options == redirect { &target } else { &reader }),
            "k"
        );
    }
}

#[test]
fn idle_time_a_short_pause_and_a_failed_follower_invalidate_nothing() {
    let (mut cluster, [leader, node, follower]) = cluster(4005, 1);
    let [reader, broadcast] = ["", "BCAST"].map(|it| track(&mut cluster, (node, 1), it));
    cluster.send_command(&reader, "GET k");
    cluster.wait(10 * SECOND);
    cluster.pause(leader);
    cluster.wait(200 * MS);
    cluster.resume(leader);
    cluster.wait(BOUND);
    assert_eq!(invalidated(&mut cluster, &broadcast), "");
    cluster.kill(follower);
    cluster.wait(2 * BOUND);
    assert_eq!(invalidated(&mut cluster, &broadcast), "nil", "it has led other partitions");
    cluster.wait(BOUND);
    assert_eq!([&reader, &broadcast].map(|it| invalidated(&mut cluster, it)), ["", ""]);
}

#[test]
fn a_broadcast_does_not_wait_for_a_silent_node_and_is_reset_when_that_returns() {
    let (mut cluster, [_, node, follower]) = cluster(4020, 1);
    cluster.pause(follower);
    cluster.wait(BOUND);
    let client = connect(&mut cluster, node, 1);
    let enabled = cluster.spawn_command(&client, "CLIENT TRACKING ON BCAST");
    cluster.wait(500 * MS);
    assert!(enabled.is_done());
    cluster.resume(follower);
    cluster.wait(BOUND);
    assert_eq!(invalidated(&mut cluster, &client), "nil");
}

#[test]
fn a_node_that_is_cut_off_invalidates_everything_and_repeats_that_for_broadcasts() {
    let (mut cluster, [_, node, _]) = cluster(4006, 1);
    let clients = ["", "BCAST"].map(|it| track(&mut cluster, (node, 1), it));
    cluster.send_command(&clients[0], "GET k");
    cluster.isolate(node);
    for expected in [["nil", "nil"], ["", "nil"], ["", "nil"]] {
        cluster.wait(BOUND);
        assert_eq!(clients.each_ref().map(|it| invalidated(&mut cluster, it)), expected);
    }
}

#[test]
fn invalidations_are_redirected_to_a_connection_of_another_node() {
    let (mut cluster, [leader, node, third]) = cluster(4007, 1);
    let target = connect(&mut cluster, third, 0);
    let id = cluster.send_command(&target, "CLIENT ID");
    let reader = track(&mut cluster, (node, 1), &format!("REDIRECT {id}"));
    let change = |cluster: &mut Cluster| {
        cluster.send_command(&reader, "GET k");
        send(cluster, (leader, 1), "INCR k");
        cluster.wait(100 * MS);
    };
    change(&mut cluster);
    assert_eq!([&target, &reader].map(|it| invalidated(&mut cluster, it)), ["k", ""]);

    cluster.isolate(node);
    cluster.wait(BOUND);
    assert_eq!(invalidated(&mut cluster, &target), "nil");
    let again = format!("CLIENT TRACKING ON REDIRECT {id}");
    assert!(cluster.send_command(&reader, &again).contains("does not respond"));
    cluster.heal();
    cluster.wait_stable();
    cluster.wait(BOUND);
    invalidated(&mut cluster, &target);
    change(&mut cluster);
    assert_eq!(invalidated(&mut cluster, &target), "k");

    cluster.close_connection(&target);
    cluster.wait(SECOND);
    change(&mut cluster);
    assert_eq!(invalidated(&mut cluster, &reader), format!("{id} tracking-redir-broken"));
    assert!(cluster.send_command(&reader, &again).contains("does not exist"));
}

#[test]
fn a_client_of_the_cluster_port_tracks_other_databases_only_after_select() {
    let (mut cluster, [leader, other, _]) = cluster(4008, 1);
    for (node, mode) in [(leader, "ON"), (other, "ON"), (leader, "ON BCAST"), (other, "ON BCAST")] {
        let reader = cluster.open_connection(node, Port::Cluster);
        assert_eq!(cluster.send_command(&reader, &format!("CLIENT TRACKING {mode}")), "OK");
        send(&mut cluster, (node, 1), "FLUSHDB\nSET k 1");
        assert_eq!(invalidated(&mut cluster, &reader), "");
        assert_eq!(cluster.send_command(&reader, "SELECT 1"), "OK");
        invalidated(&mut cluster, &reader);
        assert_eq!(cluster.send_command(&reader, "GET k\nSELECT 0"), "1\nOK");
        send(&mut cluster, (node, 1), "SET k 2");
        assert_eq!(invalidated(&mut cluster, &reader), "k", "{mode}");
    }
}
