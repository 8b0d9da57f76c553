//! The default order of pipelines in the sharded database, and the declarations that give it up.

use scatterhoard_node::AnyKeyOrder;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Port};

use super::{MOMENT, connect, overtakes_count, payloads, send, sharded, subscribe};

const JOB: &str = "HSET {a}job:7 data 1\nLPUSH b 7";

/// A cluster with default settings, and the leaders of `a`, `b` and `c`.
fn default_cluster(seed: u64) -> (Cluster, [usize; 3]) {
    let mut cluster = Cluster::builder(3).build(seed);
    let leaders = ["a", "b", "c"].map(|key| cluster.leader_of(key));
    (cluster, leaders)
}

#[test]
fn by_default_no_write_overtakes_an_earlier_one() {
    let (mut cluster, leaders) = default_cluster(5460);
    for commands in [
        JOB,
        "GET b\nSET a 1\nSET b 1",
        "GET a\nGET b\nSET a 1\nSET b 1",
        "MGET a b c\nSET a 1\nMGET a b c\nSET b 1",
        "SET a 1\nPING\nPUBLISH news m\nSET b 1",
        "SET c 1\nMULTI\nINCR a\nEXEC\nGET c\nEVAL redis.call('LPUSH','b','7') 1 b",
        "EVAL redis.call('INCR','a') 0\nMULTI\nSET b 1\nEXEC",
    ] {
        assert_eq!(overtakes_count(&mut cluster, leaders, commands), 0, "{commands}");
    }
}

#[test]
fn by_default_a_read_waits_for_an_earlier_write() {
    let (mut cluster, [slow, fast, _]) = default_cluster(5461);
    for (node, read) in (1..=3).flat_map(|it| [(it, "GET b"), (it, "MGET b c")]) {
        assert_eq!(send(&mut cluster, (fast, 0), "SET b old"), "OK");
        let reader = connect(&mut cluster, node, 0);
        cluster.hold_tasks_at(slow, Failpoint::BeforePropose);
        let client = cluster.spawn_command(&reader, &format!("GET c\nGET a\nSET a 1\n{read}"));
        cluster.wait(MOMENT);
        assert_eq!(send(&mut cluster, (fast, 0), "SET b new"), "OK");
        cluster.resume(slow);
        assert!(cluster.wait_task(&client).contains("new"), "{read} through n{node}");
    }
}

#[test]
fn by_default_a_write_waits_for_an_earlier_read() {
    let (mut cluster, [slow, fast, _]) = default_cluster(5462);
    for reads in ["GET a", "GET b\nGET a", "MGET b a"] {
        assert_eq!(send(&mut cluster, (fast, 0), "SET b old"), "OK");
        let writer = connect(&mut cluster, fast, 0);
        cluster.hold_tasks_at(slow, Failpoint::AfterRead);
        let client = cluster.spawn_command(&writer, &format!("{reads}\nSET b new"));
        cluster.wait(MOMENT);
        assert_eq!(send(&mut cluster, (fast, 0), "GET b"), "old", "{reads}");
        cluster.resume(slow);
        assert!(cluster.wait_task(&client).ends_with("\nOK"), "{reads}");
    }
}

#[test]
fn by_default_a_write_stays_behind_a_message() {
    let (mut cluster, [leader, ..]) = default_cluster(5463);
    assert_eq!(send(&mut cluster, (leader, 0), "CONFIG SET notify-keyspace-events E$"), "OK");
    let subscriber = subscribe(&mut cluster, leader, Port::AnyKey, "subscribe __keyevent@0__:set");
    let commands = "SET a 1\nPUBLISH __keyevent@0__:set m\nSET {a}2 1";
    assert_eq!(send(&mut cluster, (leader, 0), commands), "OK\n1\nOK");
    assert_eq!(payloads(&mut cluster, &subscriber), ["a", "m", "{a}2"]);
}

#[test]
fn a_connection_or_the_cluster_declares_its_keys_independent_unless_the_order_is_explicit() {
    let orders =
        [(AnyKeyOrder::Auto, 0, 3), (AnyKeyOrder::Strict, 0, 0), (AnyKeyOrder::Partition, 3, 3)];
    for (order, undeclared, declared) in orders {
        let (mut cluster, leaders) = sharded(order, 5464);
        for (first, expected) in [
            ("CLIENT INDEPENDENT ON", declared),
            ("CLIENT INDEPENDENT ON\nCLIENT INDEPENDENT OFF", undeclared),
            ("CLIENT INDEPENDENT ON\nRESET", undeclared),
        ] {
            let count = overtakes_count(&mut cluster, leaders, &format!("{first}\n{JOB}"));
            assert_eq!(count, expected, "{order:?} after {first}");
        }
        for (choice, expected) in [("yes", declared), ("no", undeclared)] {
            let command = format!("CONFIG SET divide-plain-multi {choice}");
            assert_eq!(cluster.send_once(1, &command), "OK");
            let count = overtakes_count(&mut cluster, leaders, JOB);
            assert_eq!(count, expected, "{order:?} after {command}");
        }
    }
}

#[test]
fn the_declaration_needs_a_login_but_no_permission() {
    let (mut cluster, leaders) = default_cluster(5465);
    assert_eq!(cluster.send_once(1, "ACL SETUSER app on >p ~* -@all +hset +lpush"), "OK");
    let commands = format!("AUTH app p\nCLIENT INDEPENDENT ON\n{JOB}");
    assert_eq!(overtakes_count(&mut cluster, leaders, &commands), 3);
    assert_eq!(cluster.send_once(1, "ACL LOG\nACL SETUSER default resetpass >q"), "[]\nOK");
    assert!(cluster.send_once(1, "CLIENT INDEPENDENT ON").starts_with("-NOAUTH"));
}
