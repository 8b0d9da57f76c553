//! Commands and scripts with many keys do little work per turn of the event loop, and remain atomic.

use std::time::Duration;

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::Cluster;

use super::{LONG_TIME, SECOND, connect, leader_of, resume_all, send};

const COUNT: usize = 40_000;

/// Keys that all nodes together may process in one tick.
const TURN_WORK_MAX: usize = 30_000;

fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

/// Increments two counters, before and after many other writes, so that a repeated or missing slice shows.
fn script() -> String {
    // Empty comments instead of spaces, which would end the argument.
    let many = "for i=1,20000 do redis.call('INCR',i)end".replace(' ', "--[[]]");
    format!("EVAL redis.call('INCR','first'){many};return(redis.call('INCR','last')) 0")
}

fn with_database(cluster: &mut Cluster) -> (usize, usize) {
    assert_eq!(send(cluster, (1, 1), "MSET first 0 last 0"), "OK");
    let leader = leader_of(cluster, 1);
    (leader, leader % cluster.nodes_count() + 1)
}

#[test]
fn no_turn_processes_all_keys_of_a_command() {
    let mut cluster = Cluster::builder(3).independent_keys().build(3230);
    with_database(&mut cluster);
    for (database, tag) in [(0, ""), (0, "{t}"), (1, "")] {
        let keys = words(COUNT, |at| format!("{tag}k{at}"));
        let pairs = words(COUNT, |at| format!("{tag}k{at} {at}"));
        let mut cases = vec![
            (format!("MSET {pairs}"), "OK".to_owned()),
            (format!("MGET {keys} none"), format!("[{} nil]", words(COUNT, |at| at.to_string()))),
            (format!("EXISTS {keys}"), COUNT.to_string()),
            (format!("DEL {keys} none"), COUNT.to_string()),
        ];
        if (database, tag) != (0, "") {
            cases.extend(["1", "0"].map(|reply| (format!("MSETNX {pairs}"), reply.to_owned())));
            cases.push((format!("TOUCH {keys}"), COUNT.to_string()));
        }
        for (number, (command, expected)) in cases.into_iter().enumerate() {
            cluster.take_turn_work_max();
            let reply = send(&mut cluster, (number % 3 + 1, database), &command);
            assert!(reply == expected, "{command:.20} in database {database}: {reply:.80}");
            cluster.wait(SECOND / 4);
            let work = cluster.take_turn_work_max();
            assert!(work <= TURN_WORK_MAX, "{command:.20} processes {work} keys in one turn");
        }
    }
    cluster.wait_converged();
}

#[test]
fn one_atomic_command_deletes_hundreds_of_thousands_of_keys() {
    let mut cluster = Cluster::builder(1).build(3231);
    with_database(&mut cluster);
    let command = format!("DEL first {} last", words(300_000, |at| at.to_string()));
    assert_eq!(send(&mut cluster, (1, 1), &command), "2");
}

#[test]
fn no_client_sees_a_part_of_an_entry() {
    for count in [1, 3] {
        let mut cluster = Cluster::builder(count).build(3232);
        let (leader, follower) = with_database(&mut cluster);
        let [writer, reader, counter, next] =
            [follower, follower, leader, leader].map(|node| connect(&mut cluster, node, 1));
        cluster.hold_tasks_at(leader, Failpoint::BetweenSlices);
        let write = cluster.spawn_command(&writer, &script());
        cluster.wait(SECOND);
        let read = cluster.spawn_command(&reader, "MGET first last");
        let size = cluster.spawn_command(&counter, "DBSIZE");
        let next = cluster.spawn_command(&next, "INCR 20000");
        cluster.wait(LONG_TIME);
        assert!(!write.is_done());
        assert_eq!(send(&mut cluster, (leader, 0), "SET other 1"), "OK");
        resume_all(&mut cluster);
        let replies = [write, read, size, next].map(|task| cluster.wait_task(&task));
        assert_eq!(replies, ["1", "[1 1]", "20002", "2"]);
        cluster.wait_converged();
    }
}

#[test]
fn a_blocking_pop_does_not_time_out_on_a_list_that_is_empty_only_between_slices() {
    let mut cluster = Cluster::builder(1).build(3235);
    let [writer, worker] = [(); 2].map(|()| connect(&mut cluster, 1, 1));
    cluster.hold_tasks_at(1, Failpoint::BetweenSlices);
    let lines = format!("RPUSH q old\nMULTI\nDEL q\n{}\nRPUSH q new\nEXEC", script());
    let _write = cluster.spawn_command(&writer, &lines);
    cluster.wait(2 * SECOND);
    let pop = cluster.spawn_command(&worker, "BLPOP q 0.05");
    cluster.wait(SECOND);
    cluster.resume(1);
    assert_eq!(cluster.wait_task(&pop), "[q new]");
}

#[test]
fn a_recovery_completes_the_entry_that_the_survivor_has_applied_in_part() {
    let mut cluster = Cluster::builder(3).replace_after(30 * SECOND).build(3233);
    let (leader, survivor) = with_database(&mut cluster);
    cluster.hold_tasks_at(survivor, Failpoint::BetweenSlices);
    assert_eq!(send(&mut cluster, (leader, 1), &script()), "1");
    cluster.wait(SECOND);
    for node in [leader, survivor % 3 + 1] {
        cluster.kill(node);
        cluster.restart(node);
    }
    cluster.wait(5 * SECOND);
    cluster.resume(survivor);
    cluster.wait_stable();
    assert_eq!(send(&mut cluster, (survivor, 1), "MGET first last\nDBSIZE"), "[1 1]\n20002");
    cluster.wait_converged();
}

#[test]
fn replicas_are_equal_after_a_snapshot_during_entries_with_many_keys() {
    let mut cluster = Cluster::builder(3).log_bytes_max(1 << 10).build(3234);
    let (leader, follower) = with_database(&mut cluster);
    let pairs = words(10_000, |at| format!("k{at} {at:0800}"));
    assert_eq!(send(&mut cluster, (leader, 1), &format!("MSET {pairs}")), "OK");
    cluster.slow_down(follower, Duration::from_millis(20));
    cluster.kill(follower);
    cluster.restart(follower);
    for count in 1..=20 {
        assert_eq!(send(&mut cluster, (leader, 1), &script()), count.to_string());
        cluster.wait(Duration::from_millis(100));
    }
    cluster.heal();
    cluster.wait_stable();
    cluster.wait_converged();
}
