//! `WAIT` counts the followers that have the earlier writes, and no others.

use std::time::Duration;

use scatterhoard_sim::Cluster;

#[test]
fn wait_counts_all_healthy_followers_except_in_scripts_and_transactions() {
    let cluster = &mut Cluster::builder(3).partitions(3).build(8303);
    for node in 1..=3 {
        for (commands, replies) in [
            ("SET a 1\nWAIT 2 0\nGET a", "OK\n2\n1"),
            ("SET a 1\nSET b 2\nSET c 3\nWAIT 1000 0", "OK\nOK\nOK\n2"),
            ("SET a 1\nWAIT 1 0", "OK\n1"),
            ("MULTI\nSET a 1\nWAIT 2 0\nEXEC", "OK\nQUEUED\nQUEUED\n[OK 1]"),
            ("EVAL return(redis.call('WAIT',2,0)) 1 a", "1"),
        ] {
            assert_eq!(cluster.send_once(node, commands), replies, "{commands} at {node}");
        }
    }
}

#[test]
fn a_follower_without_the_write_neither_counts_nor_blocks() {
    let cluster = &mut Cluster::builder(3).partitions(1).build(8304);
    let leader = cluster.leader_of("k");
    let follower = 1 + leader % 3;
    cluster.pause(1 + follower % 3);
    for _ in ["seems responsive", "is unresponsive"] {
        for node in [leader, follower] {
            assert_eq!(cluster.send_once(node, "SET k 1\nWAIT 2 0"), "OK\n1");
        }
        cluster.wait(Duration::from_secs(2));
    }
}
