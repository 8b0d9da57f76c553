//! `SELECT` on the cluster port.

use scatterhoard_sim::{Cluster, Port};

use super::{SECOND, check};

#[test]
fn another_database_makes_every_node_serve_all_keys_until_database_0_is_selected() {
    let cluster = &mut Cluster::builder(3).build(4030);
    let other = cluster.open_connection(1, Port::AnyKey);
    check(cluster, &other, &[("SET k zero; SELECT 1; SET k one", "OK; OK; OK")]);
    cluster.wait_stable();
    for node in 1..=3 {
        let client = cluster.open_connection(node, Port::Cluster);
        let zero = cluster.send_command(&client, "GET k");
        let is_moved = zero.starts_with("-MOVED");
        assert_eq!(is_moved, node != cluster.leader_of("k"));
        let exchanges = [
            ("SELECT 16", "-ERR DB index is out of range"),
            ("GET k; SELECT 1; GET k; SELECT 0; GET k", &format!("{zero}; OK; one; OK; {zero}")),
            ("MULTI; SELECT 1; MSET a 1 b 2; EXEC", "OK; QUEUED; QUEUED; [OK OK]"),
            ("DBSIZE; EVAL return(redis.call('mget','a','b')) 2 a b", "3; [1 2]"),
            ("WATCH a b; MULTI; INCR a; EXEC", "OK; OK; QUEUED; [2]"),
            ("WATCH a b; INCR b; MULTI; INCR a; EXEC", "OK; 3; OK; QUEUED; nil"),
        ];
        check(cluster, &client, &exchanges);
        let pop = cluster.spawn_command(&client, "BLPOP x y 0");
        cluster.wait(SECOND / 2);
        check(cluster, &other, &[("RPUSH y v", "1")]);
        assert_eq!(cluster.wait_task(&pop), "[y v]");
        let replies = cluster.send_command(&client, "MULTI\nSELECT 0\nGET k\nEXEC");
        assert!(replies.contains(if is_moved { &zero } else { "[OK zero]" }), "{replies}");
        assert!(cluster.send_command(&client, "SELECT 1\nINFO").contains("cluster_enabled:0"));
        check(cluster, &client, &[("CLIENT NEAR ON; RESET; GET k", &format!("OK; RESET; {zero}"))]);
    }
}

#[test]
fn subscriptions_follow_the_selected_database() {
    let cluster = &mut Cluster::builder(3).build(4031);
    let writer = cluster.open_connection(1, Port::Cluster);
    let setup = "SELECT 1; SET k v; CONFIG SET notify-keyspace-events KA";
    check(cluster, &writer, &[(setup, "OK; OK; OK")]);
    cluster.wait_stable();
    let node = cluster.leaders_in(1, "k")[0].0 % 3 + 1;
    let subscriber = cluster.open_connection(node, Port::Cluster);
    cluster.send_without_reply(&subscriber, "SUBSCRIBE __keyspace@1__:k");
    cluster.receive_push(&subscriber, SECOND).unwrap();
    let event = Some("[message __keyspace@1__:k set]");
    for (select, expected) in [("SELECT 1", event), ("SELECT 0", None), ("SELECT 2", event)] {
        check(cluster, &subscriber, &[(select, "OK")]);
        check(cluster, &writer, &[("SET k v", "OK")]);
        assert_eq!(cluster.receive_push(&subscriber, SECOND).as_deref(), expected);
    }
    let node = cluster.leader_of("c") % 3 + 1;
    let shard = cluster.open_connection(node, Port::Cluster);
    check(cluster, &shard, &[("SELECT 1", "OK")]);
    cluster.send_without_reply(&shard, "SSUBSCRIBE c");
    assert_eq!(cluster.receive_push(&shard, SECOND).unwrap(), "[ssubscribe c 1]");
    check(cluster, &writer, &[("SPUBLISH c m", "1")]);
    assert_eq!(cluster.receive_push(&shard, SECOND).unwrap(), "[smessage c m]");
    check(cluster, &shard, &[("SELECT 0", "OK")]);
    check(cluster, &writer, &[("SPUBLISH c n", "1")]);
    assert_eq!(cluster.receive_push(&shard, SECOND).unwrap(), "[smessage c n]");
}
