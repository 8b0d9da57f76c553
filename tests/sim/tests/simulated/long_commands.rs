//! Commands on large collections, in simulated time: they run beside the event loop, and take as long as they need.

mod catalog;
mod many_arguments;
mod many_keys;

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{Cluster, Connection};

use super::databases::{connect, leader_of, send};

const SECOND: Duration = Duration::from_secs(1);

/// Longer than the timeouts of a write and of its forwarding, and shorter than that of the test's client.
const LONG_TIME: Duration = Duration::from_secs(7);

/// Members of a sorted set whose commands are long.
const COUNT: usize = 20_000;

/// Sends `command` with the words of `count` elements, a thousand at a time.
fn fill(
    cluster: &mut Cluster,
    connection: &Connection,
    (command, count): (&str, usize),
    words: impl Fn(usize) -> String,
) {
    for start in (0..count).step_by(1000) {
        let words: Vec<_> = (start..count.min(start + 1000)).map(&words).collect();
        let reply = cluster.send_command(connection, &format!("{command} {}", words.join(" ")));
        assert!(reply.parse::<usize>().is_ok(), "{command}: {reply}");
    }
}

/// Adds the sorted set `{t}z` to database 1. Returns its leader and a follower.
fn with_sorted_set(cluster: &mut Cluster) -> (usize, usize) {
    let connection = connect(cluster, 1, 1);
    fill(cluster, &connection, ("ZADD {t}z", COUNT), |at| format!("{at} m{at}"));
    let leader = leader_of(cluster, 1);
    (leader, leader % cluster.nodes_count() + 1)
}

fn hold_long_work(cluster: &mut Cluster) {
    (1..=cluster.nodes_count()).for_each(|it| cluster.hold_tasks_at(it, Failpoint::DuringLongWork));
}

fn resume_all(cluster: &mut Cluster) {
    (1..=cluster.nodes_count()).for_each(|node| cluster.resume(node));
}

#[test]
fn a_write_that_outlasts_its_timeout_gets_its_reply_and_delays_only_writes_to_its_partition() {
    for count in [1, 3] {
        let mut cluster = Cluster::builder(count).build(3200);
        let (leader, follower) = with_sorted_set(&mut cluster);
        let terms = cluster.leaders_in(1, "k");
        let [first, second] = [follower, leader].map(|node| connect(&mut cluster, node, 1));
        hold_long_work(&mut cluster);
        let lines = "ZREMRANGEBYSCORE {t}z -inf (19000\nZCARD {t}z\nSET after 1";
        let long = cluster.spawn_command(&first, lines);
        cluster.wait(SECOND);
        let queued = cluster.spawn_command(&second, "ZADD {t}z 0 new");
        cluster.wait(LONG_TIME);
        assert!(!long.is_done() && !queued.is_done());
        assert_eq!(send(&mut cluster, (follower, 1), "ZCARD {t}z"), "20000");
        assert_eq!(send(&mut cluster, (follower, 0), "SET other 1\nGET other"), "OK\n1");
        resume_all(&mut cluster);
        let replies = cluster.wait_task(&long);
        assert!(["19000\n1000\nOK", "19000\n1001\nOK"].contains(&&*replies), "{replies}");
        assert_eq!(cluster.wait_task(&queued), "1");
        assert_eq!(cluster.leaders_in(1, "k"), terms);
        cluster.wait_converged();
    }
}

#[test]
fn the_ttl_of_a_write_that_waits_for_a_long_one_starts_after_it() {
    let mut cluster = Cluster::builder(3).build(3214);
    let (leader, _) = with_sorted_set(&mut cluster);
    let connections = [(); 3].map(|()| connect(&mut cluster, leader, 1));
    // The first write holds the proposer, so that it takes the other two at once.
    cluster.hold_tasks_at(leader, Failpoint::BeforePropose);
    let commands = ["SET a 1", "ZUNIONSTORE {t}u 4 {t}z {t}z {t}z {t}z", "SET k v EX 2\nGET k"];
    let tasks = [0, 1, 2].map(|at| {
        let task = cluster.spawn_command(&connections[at], commands[at]);
        cluster.wait(SECOND / 20);
        task
    });
    cluster.resume(leader);
    hold_long_work(&mut cluster);
    cluster.wait(LONG_TIME);
    resume_all(&mut cluster);
    assert_eq!(tasks.map(|task| cluster.wait_task(&task)), ["OK", "20000", "OK\nv"]);
}

#[test]
fn the_results_of_the_long_writes_of_one_transaction_have_a_limit() {
    let mut cluster = Cluster::builder(1).build(3215);
    let connection = connect(&mut cluster, 1, 1);
    fill(&mut cluster, &connection, ("SADD s", 2000), |at| format!("{at:04000}"));
    let stores: String = (0..50).map(|at| format!("SUNIONSTORE copy{at} s\n")).collect();
    let replies = cluster.send_command(&connection, &format!("MULTI\n{stores}EXEC\nDBSIZE"));
    assert!(replies.ends_with("for one atomic operation; nothing was changed\n1"), "{replies}");
}

#[test]
fn a_forwarded_read_that_outlasts_its_timeout_returns_the_state_at_its_start() {
    let mut cluster = Cluster::builder(3).build(3201);
    let (leader, follower) = with_sorted_set(&mut cluster);
    let connection = connect(&mut cluster, follower, 1);
    hold_long_work(&mut cluster);
    let read = cluster.spawn_command(&connection, "ZRANGE {t}z 0 -1");
    cluster.wait(SECOND);
    assert_eq!(send(&mut cluster, (leader, 1), "ZREM {t}z m0\nDEL {t}z"), "1\n1");
    cluster.wait(LONG_TIME);
    resume_all(&mut cluster);
    let members: Vec<_> = (0..COUNT).map(|at| format!("m{at}")).collect();
    assert!(cluster.wait_task(&read) == format!("[{}]", members.join(" ")));
}

#[test]
fn a_large_reply_is_forwarded_in_pieces_between_the_other_replies() {
    let mut cluster = Cluster::builder(3).build(3202);
    let (_, follower) = with_sorted_set(&mut cluster);
    let connection = connect(&mut cluster, follower, 1);
    let element = |at: usize| format!("{at:0250}");
    fill(&mut cluster, &connection, ("RPUSH l", 40_000), element);
    let all = (0..40_000).map(element).collect::<Vec<_>>().join(" ");
    for command in ["LRANGE l 0 -1", "LPOP l 40000"] {
        let replies =
            cluster.send_command(&connection, &format!("LLEN l\n{command}\nZCARD {{t}}z"));
        assert!(replies == format!("40000\n[{all}]\n20000"), "{command}: {:.80}", replies);
    }
}

#[test]
fn a_follower_that_applies_a_long_entry_keeps_acknowledging_later_ones() {
    let mut cluster = Cluster::builder(3).build(3203);
    let (leader, follower) = with_sorted_set(&mut cluster);
    let (terms, connection) = (cluster.leaders_in(1, "k"), connect(&mut cluster, leader, 1));
    for node in [follower, follower % 3 + 1] {
        cluster.hold_tasks_at(node, Failpoint::DuringLongWork);
    }
    assert_eq!(cluster.send_command(&connection, "ZUNIONSTORE {t}u 2 {t}z {t}z"), "20000");
    for count in 1..=1200 {
        assert_eq!(cluster.send_command(&connection, "INCR n"), count.to_string());
    }
    assert_eq!(cluster.leaders_in(1, "k"), terms);
    resume_all(&mut cluster);
    cluster.wait_converged();
}

#[test]
fn a_follower_that_is_far_behind_in_applying_is_not_elected() {
    for offset in [0, 1] {
        let mut cluster = Cluster::builder(3).build(3216);
        let (leader, _) = with_sorted_set(&mut cluster);
        let slow = (leader + offset) % 3 + 1;
        cluster.hold_tasks_at(slow, Failpoint::DuringLongWork);
        assert_eq!(send(&mut cluster, (leader, 1), "ZUNIONSTORE {t}u 2 {t}z {t}z"), "20000");
        // Only a later entry shows the follower that its leader has applied that one.
        assert_eq!(send(&mut cluster, (leader, 1), "INCR n"), "1");
        cluster.wait(65 * SECOND);
        assert_eq!(send(&mut cluster, (leader, 1), "INCR n"), "2");
        cluster.wait(SECOND);
        cluster.kill(leader);
        cluster.wait_until("a leader serves", |it| send(it, (slow, 1), "GET n") == "2");
        assert_eq!(send(&mut cluster, (slow, 1), "INCR n"), "3");
        cluster.resume(slow);
    }
}

#[test]
fn a_follower_that_hangs_with_the_newest_log_replicates_it_and_hands_over() {
    let mut cluster = Cluster::builder(3).partitions(1).build(3217);
    let (leader, stuck) = with_sorted_set(&mut cluster);
    let other = stuck % 3 + 1;
    cluster.hold_tasks_at(stuck, Failpoint::DuringLongWork);
    cluster.split(&[leader], &[other]);
    assert_eq!(send(&mut cluster, (leader, 1), "ZUNIONSTORE {t}u 2 {t}z {t}z"), "20000");
    cluster.kill(leader);
    cluster.wait_until("a leader serves", |it| send(it, (other, 1), "ZCARD {t}u") == "20000");
    let terms = cluster.leaders_in(1, "k");
    cluster.wait(2 * LONG_TIME);
    assert_eq!(cluster.leaders_in(1, "k"), terms);
    assert_eq!(send(&mut cluster, (stuck, 1), "INCR n"), "1");
    cluster.resume(stuck);
}

#[test]
fn a_leader_that_hangs_in_an_entry_is_replaced_and_does_not_get_the_leadership_back() {
    let mut cluster = Cluster::builder(3).partitions(1).build(3218);
    let (stuck, follower) = with_sorted_set(&mut cluster);
    let connection = connect(&mut cluster, stuck, 1);
    cluster.hold_tasks_at(stuck, Failpoint::DuringLongWork);
    cluster.send_without_reply(&connection, "ZUNIONSTORE {t}u 2 {t}z {t}z");
    cluster.wait(55 * SECOND);
    cluster.wait_until("another leads", |it| send(it, (follower, 1), "ZCARD {t}u") == "20000");
    let terms = cluster.leaders_in(1, "k");
    cluster.wait(LONG_TIME);
    assert_eq!(cluster.leaders_in(1, "k"), terms);
    assert_eq!(send(&mut cluster, (stuck, 1), "INCR n"), "1");
    cluster.resume(stuck);
}

#[test]
fn a_long_write_takes_effect_once_if_its_leader_fails_while_it_is_applied() {
    let mut cluster = Cluster::builder(3).build(3204);
    let (leader, follower) = with_sorted_set(&mut cluster);
    let connection = connect(&mut cluster, follower, 1);
    hold_long_work(&mut cluster);
    let write = cluster.spawn_command(&connection, "ZREMRANGEBYRANK {t}z 0 14999");
    cluster.wait(LONG_TIME);
    cluster.kill(leader);
    [follower, follower % 3 + 1].into_iter().for_each(|node| cluster.resume(node));
    let reply = cluster.wait_task(&write);
    assert!(reply == "15000" || reply.starts_with("-INDOUBT"), "{reply}");
    cluster.wait_until("a leader serves", |it| send(it, (follower, 1), "ZCARD {t}z") == "5000");
}

#[test]
fn a_recovery_applies_the_long_entry_that_the_survivor_was_applying() {
    let mut cluster = Cluster::builder(3).replace_after(30 * SECOND).build(3205);
    let (leader, survivor) = with_sorted_set(&mut cluster);
    cluster.hold_tasks_at(survivor, Failpoint::DuringLongWork);
    assert_eq!(send(&mut cluster, (leader, 1), "ZREMRANGEBYRANK {t}z 0 11999\nINCR n"), "12000\n1");
    cluster.wait(SECOND);
    for node in [leader, survivor % 3 + 1] {
        cluster.kill(node);
        cluster.restart(node);
    }
    cluster.wait(5 * SECOND);
    cluster.resume(survivor);
    cluster.wait_stable();
    assert_eq!(send(&mut cluster, (survivor, 1), "ZCARD {t}z\nGET n"), "8000\n1");
    cluster.wait_converged();
}

#[test]
fn a_large_collection_is_renamed_to_another_slot_without_passing_through_the_log() {
    let mut cluster = Cluster::builder(3).build(3206);
    let (leader, follower) = with_sorted_set(&mut cluster);
    let subscriber = connect(&mut cluster, leader, 1);
    assert_eq!(send(&mut cluster, (leader, 1), "CONFIG SET notify-keyspace-events Eg"), "OK");
    cluster.send_without_reply(&subscriber, "PSUBSCRIBE __keyevent@1__:rename*");
    assert!(cluster.receive_push(&subscriber, SECOND).is_some());
    cluster.take_turn_work_max();
    let lines = "EXPIRE {t}z 1000\nCOPY {t}z build\nSET live old\nRENAME build live";
    assert_eq!(send(&mut cluster, (follower, 1), lines), "1\n1\nOK\nOK");
    cluster.wait(SECOND);
    assert!(cluster.take_turn_work_max() < 100);
    let lines = "EXISTS build\nZCARD live\nPERSIST live\nZREM live m1\nZCARD {t}z";
    assert_eq!(send(&mut cluster, (follower, 1), lines), "0\n20000\n1\n1\n20000");
    for event in ["rename_from build]", "rename_to live]"] {
        let push = cluster.receive_push(&subscriber, SECOND);
        assert!(push.as_ref().is_some_and(|it| it.ends_with(event)), "{push:?}");
    }
    assert_eq!(cluster.receive_push(&subscriber, SECOND), None);
    cluster.wait_converged();
}

#[test]
fn a_rename_waits_for_a_snapshot_in_progress_while_other_writes_continue() {
    let mut cluster = Cluster::builder(3).build(3209);
    let (leader, follower) = with_sorted_set(&mut cluster);
    let connection = connect(&mut cluster, follower % 3 + 1, 1);
    fill(&mut cluster, &connection, ("RPUSH {t}l", 10_000), |at| format!("{at:01000}"));
    for copy in 0..4 {
        assert_eq!(cluster.send_command(&connection, &format!("COPY {{t}}l {{t}}{copy}")), "1");
    }
    cluster.kill(follower);
    cluster.restart(follower);
    cluster.slow_down(follower, Duration::from_millis(120));
    let mut waits_count = 0;
    for lines in ["RENAME {t}l live\nLLEN live", "RENAME live {t}l\nLLEN {t}l"].repeat(10) {
        let rename = cluster.spawn_command(&connection, lines);
        cluster.wait(SECOND * 3 / 2);
        assert_eq!(send(&mut cluster, (leader, 1), "SET other 1"), "OK");
        waits_count += usize::from(!rename.is_done());
        assert_eq!(cluster.wait_task(&rename), "OK\n10000");
    }
    assert!(waits_count > 0);
    cluster.heal();
    cluster.wait_stable();
    cluster.wait_converged();
}

#[test]
fn replicas_are_equal_after_snapshots_during_long_commands_across_slots() {
    for seed in 3210..3213 {
        let mut cluster =
            Cluster::builder(3).log_bytes_max(1 << 10).slow_links(has_slow_links(seed)).build(seed);
        let (leader, follower) = with_sorted_set(&mut cluster);
        let (mut rng, connection) = (StdRng::seed_from_u64(seed), connect(&mut cluster, leader, 1));
        let keys = ["a", "b", "c", "{t}y"];
        for key in keys {
            assert_eq!(cluster.send_command(&connection, &format!("COPY {{t}}z {key}")), "1");
        }
        cluster.slow_down(follower, Duration::from_millis(20));
        cluster.kill(follower);
        cluster.restart(follower);
        for number in 0..40 {
            let [to, from] = [(); 2].map(|()| keys[rng.random_range(0..keys.len())]);
            let lines = match rng.random_range(0..4) {
                0 => format!("ZADD {from} 0 n{number}\nRENAME {from} {to}\nCOPY {{t}}z {from}"),
                1 => format!("ZUNIONSTORE {to} 2 {from} {{t}}z"),
                2 => format!("ZREMRANGEBYRANK {to} 0 10999\nZADD {to} 0 n{number}"),
                _ => "ZUNIONSTORE {t}y 2 {t}y {t}z".to_owned(),
            };
            cluster.send_command(&connection, &lines);
            cluster.wait(Duration::from_millis(rng.random_range(0..150)));
        }
        cluster.heal();
        cluster.wait_stable();
        cluster.wait_converged();
    }
}

#[test]
fn a_sort_reads_its_patterns_from_the_store_and_from_earlier_writes_of_its_transaction() {
    let mut cluster = Cluster::builder(1).build(3208);
    let connection = connect(&mut cluster, 1, 1);
    for others_count in [0, COUNT] {
        cluster.send_command(&connection, "FLUSHDB\nRPUSH l x y z\nMSET wx 30 wy 20");
        fill(&mut cluster, &connection, ("RPUSH l", others_count), |at| at.to_string());
        let sort = "SORT l BY w* DESC LIMIT 0 3 GET w*";
        let lines = format!("MULTI\nSET wz 25\n{sort} STORE d\nLRANGE d 0 -1\nEXEC\n{sort}");
        let replies = cluster.send_command(&connection, &lines);
        assert!(replies.ends_with("[OK 3 [30 25 20]]\n[30 25 20]"), "{replies}");
    }
}
