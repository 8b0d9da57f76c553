//! `MOVE` between databases, during writes and faults.

use std::collections::BTreeSet;
use std::time::Duration;

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::{Cluster, Outage};

use crate::databases::{connect, leader_of, send};

const SECOND: Duration = Duration::from_secs(1);

/// Each has a move that is a little behind that of the previous one, so a fault meets every step.
const KEYS_COUNT: usize = 40;

fn fill(cluster: &mut Cluster, (from, to): (u8, u8)) {
    let sets = String::from_iter((0..KEYS_COUNT).map(|key| format!("\nSET k{key} {key}")));
    assert_eq!(send(cluster, (1, to), "SET other 1\nFLUSHALL"), "OK\nOK");
    let replies = send(cluster, (1, from), &format!("CLIENT INDEPENDENT ON{sets}"));
    assert!(replies.lines().all(|it| it == "OK"), "{replies}");
    cluster.wait_stable();
}

/// Starts the moves at intervals, and causes the fault after the last start.
fn interrupt_moves(
    cluster: &mut Cluster,
    (node, from, to): (usize, u8, u8),
    interval: Duration,
    fault: impl FnOnce(&mut Cluster),
) {
    let connections = Vec::from_iter((0..KEYS_COUNT).map(|_| connect(cluster, node, from)));
    for (key, connection) in connections.iter().enumerate() {
        cluster.send_without_reply(connection, &format!("MOVE k{key} {to}"));
        cluster.wait(interval);
    }
    fault(cluster);
}

/// Checks that each key is in exactly one database, and returns the databases that have any.
#[track_caller]
fn assert_once(cluster: &mut Cluster, node: usize, databases: [u8; 2]) -> BTreeSet<u8> {
    let keys = String::from_iter((0..KEYS_COUNT).map(|key| format!(" k{key}")));
    let read = |it: &mut Cluster| databases.map(|at| send(it, (node, at), &format!("MGET{keys}")));
    cluster.wait(3 * SECOND);
    cluster.wait_until("no key is locked", |it| read(it).iter().all(|it| it.starts_with('[')));
    let replies = read(cluster);
    let [one, other] = replies.each_ref().map(|it| it.trim_matches(['[', ']']).split(' '));
    let place = |(key, values): (usize, _)| match values {
        (value, "nil") if value == key.to_string() => databases[0],
        ("nil", value) if value == key.to_string() => databases[1],
        _ => panic!("{Durability} k{key} is {values:?}"),
    };
    one.zip(other).enumerate().map(place).collect()
}

#[test]
fn a_key_moves_with_its_deadline_and_tags_unless_the_target_has_one() {
    let mut cluster = Cluster::builder(4).build(4000);
    for node in 1..=4 {
        let commands = "FLUSHALL\nMOVE k 1\nHSET k f v\nEXPIREAT k 4000000000\nHOARD.TAG k red\nMOVE k 1\nEXISTS k";
        assert_eq!(send(&mut cluster, (node, 0), commands), "OK\n0\n1\n1\n1\n1\n0");
        assert_eq!(send(&mut cluster, (node, 2), "SET k v\nMOVE k 1\nGET k"), "OK\n0\nv");
        assert_eq!(
            send(&mut cluster, (node, 1), "HGET k f\nEXPIRETIME k\nMOVE k 0"),
            "v\n4000000000\n1"
        );
        let replies = send(&mut cluster, (node, 0), "EXISTS k\nHOARD.INVALIDATE TAG red\nEXISTS k");
        assert!(replies.starts_with('1') && replies.ends_with('0'), "{replies}");
    }
    assert!(send(&mut cluster, (1, 2), "MOVE k 2").contains("objects are the same"));
    assert!(send(&mut cluster, (1, 2), "MULTI\nMOVE k 3\nEXEC").contains("MOVE is not possible"));
}

#[test]
fn a_write_during_a_move_is_kept_and_a_read_never_finds_the_moved_key_again() {
    let mut cluster = Cluster::builder(3).build(4002);
    fill(&mut cluster, (1, 2));
    let (source, target) = (leader_of(&mut cluster, 1), leader_of(&mut cluster, 2));
    let [mover, old, new] =
        [(source, 1), (source, 1), (target, 2)].map(|it| connect(&mut cluster, it.0, it.1));
    for key in 0..KEYS_COUNT {
        cluster.send_without_reply(&mover, &format!("MOVE k{key} 2"));
        cluster.wait(Duration::from_millis(key as u64 / 2));
        if cluster.send_command(&new, &format!("EXISTS k{key}")) == "1" {
            assert_eq!(cluster.send_command(&old, &format!("EXISTS k{key}")), "0");
        }
        let add = ["INCR", "EVAL return(redis.call('incr',ARGV[1])) 0"][key % 2];
        cluster.send_command(&old, &format!("{add} k{key}"));
        cluster.wait(SECOND / 10);
        let values = [&old, &new].map(|it| cluster.send_command(it, &format!("GET k{key}")));
        let sum: usize = values.iter().flat_map(|it| it.parse::<usize>()).sum();
        assert_eq!(sum, key + 1, "{Durability} k{key} is {values:?}");
    }
}

#[test]
fn a_key_ends_in_one_database_if_either_leader_fails() {
    let mut cluster = Cluster::builder(3).build(4003);
    for (database, is_paused) in [(1, false), (2, false), (1, true), (2, true)] {
        fill(&mut cluster, (1, 2));
        let victim = leader_of(&mut cluster, database);
        let fault = |it: &mut Cluster| if is_paused { it.pause(victim) } else { it.crash(victim) };
        interrupt_moves(&mut cluster, (victim % 3 + 1, 1, 2), SECOND / 200, fault);
        assert!(assert_once(&mut cluster, victim % 3 + 1, [1, 2]).contains(&2));
        if is_paused {
            cluster.resume(victim)
        } else {
            cluster.restart(victim)
        }
        cluster.wait_stable();
        assert_once(&mut cluster, victim, [1, 2]);
    }
}

#[test]
fn a_key_ends_in_one_database_after_a_power_cut() {
    for (count, mode) in
        [(1, Snapshot), (1, EverySecond), (3, Snapshot), (3, EverySecond), (3, Always)]
    {
        let mut cluster = Cluster::builder(count).partitions(1).persistence(mode).build(4004);
        let nodes = cluster.nodes();
        fill(&mut cluster, (0, 1));
        cluster.wait(SECOND);
        cluster.save_all();
        interrupt_moves(&mut cluster, (1, 0, 1), SECOND / 70, |it| {
            it.end_processes(&nodes, Outage::PowerCut)
        });
        nodes.iter().for_each(|&node| cluster.restart(node));
        cluster.wait_stable();
        assert!(assert_once(&mut cluster, 1, [0, 1]).contains(&1), "{count} nodes, {mode}");
    }
}

#[test]
fn locks_and_decisions_go_with_their_slots_in_a_reshape() {
    let mut cluster = Cluster::builder(3).build(4005);
    for (from, to) in [(0, 1), (1, 0)] {
        fill(&mut cluster, (from, to));
        let reshaper = cluster.reshape_continuously(from.into(), SECOND / 10);
        reshaper.set_active(true);
        interrupt_moves(&mut cluster, (1, from, to), SECOND / 40, |_| reshaper.set_active(false));
        assert!(assert_once(&mut cluster, 2, [from, to]).contains(&to));
    }
}

#[test]
fn a_flushed_key_does_not_arrive_later() {
    let mut cluster = Cluster::builder(3).partitions(1).persistence(Snapshot).build(4006);
    fill(&mut cluster, (1, 2));
    cluster.nodes().into_iter().for_each(|node| cluster.disk(node).slow_down(SECOND / 100));
    interrupt_moves(&mut cluster, (1, 1, 2), SECOND / 200, |it| {
        assert_eq!(send(it, (1, 1), "FLUSHDB\nSELECT 2\nFLUSHDB"), "OK\nOK\nOK");
    });
    cluster.wait(3 * SECOND);
    assert_eq!(send(&mut cluster, (1, 2), "DBSIZE"), "0");
}

#[test]
fn an_invalidation_in_several_steps_is_completed_during_moves() {
    let mut cluster = Cluster::builder(1).partitions(1).persistence(EverySecond).build(4007);
    fill(&mut cluster, (0, 1));
    for slot in 0..20 {
        let pairs = String::from_iter((0..1000).map(|key| format!(" p{{{slot}}}{key} 1")));
        assert_eq!(send(&mut cluster, (1, 0), &format!("MSET{pairs}")), "OK");
    }
    cluster.disk(1).slow_down(SECOND / 20);
    let mover = connect(&mut cluster, 1, 0);
    // The key is in one of the last slots.
    assert_eq!(cluster.send_command(&mover, "SET x 1"), "OK");
    cluster.send_without_reply(&mover, "MOVE x 1");
    assert_eq!(send(&mut cluster, (1, 0), "HOARD.INVALIDATE PREFIX p"), "20000");
}
