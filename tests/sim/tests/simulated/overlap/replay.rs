//! Scripts and transactions see the state after all entries in flight.

use std::collections::BTreeSet;

use scatterhoard_check::failure::Failure::{History, Inconclusive, Liveness, WrongReply};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::Cluster;

use super::{ROUND_TRIP, SECOND, Scenario, builder, script};
use crate::databases::connect;

/// The clock of the partition is far ahead, and often stands still. So successive entries have the same time.
fn with_halting_clock() -> Scenario {
    // On slower links, nodes do not compare their clocks.
    let mut it = Scenario::with(builder(), 1, ROUND_TRIP * 2 / 3);
    (1..=3).for_each(|node| it.cluster.clock(node).jump(60 * SECOND, true));
    it.cluster.wait(3 * SECOND);
    it
}

#[test]
fn an_entry_counts_once_whether_it_is_applied_or_not() {
    let mut it = Scenario::new();
    it.cluster.hold_tasks_at(it.leader, Failpoint::BeforeReply);
    let applied = it.start("INCRBY n 1");
    it.cluster.wait(ROUND_TRIP);
    assert_eq!(it.send("GET n"), "1");
    let tasks = [applied, it.start("INCRBY n 10"), it.start(&script("GET n"))];
    it.cluster.resume(it.leader);
    assert_eq!(it.replies(&tasks), ["1", "11", "11"], "{WrongReply}");
    it.assert_overlap("scripts");
}

#[test]
fn an_entry_is_replayed_at_its_own_time() {
    let mut it = Scenario::new();
    let replies = it.stagger(&["SET k v EX 100", &script("PEXPIRETIME k")]);
    assert_eq!(replies[1], it.send("PEXPIRETIME k"), "{WrongReply}");
    it.assert_overlap("scripts");
}

#[test]
fn entries_with_the_same_time_return_increasing_fencing_tokens() {
    let mut it = with_halting_clock();
    // Forwarded writes have receipts, which take versions, too.
    it.connect_to(it.follower(), 1);
    let tasks = it.repeat("MULTI\nHOARD.SET k v VERSION\nEXEC", 20);
    let token = |reply: &String| reply.trim_matches(|it: char| !it.is_ascii_digit()).parse();
    let tokens: Vec<u64> = it.replies(&tasks).iter().map(|it| token(it).expect(it)).collect();
    assert!(tokens.is_sorted_by(|one, next| one < next), "{WrongReply} {tokens:?}");
    assert!(tokens.windows(5).any(|it| it[4] == it[0] + 8), "{Inconclusive} the times differ");
}

#[test]
fn writes_with_the_same_time_draw_different_members() {
    let members = String::from_iter((0..100).map(|member| format!(" {member}")));
    let draw = format!("DEL s\nSADD s{members}\nSPOP s 10\n");
    let mut it = with_halting_clock();
    let tasks = it.repeat(&format!("MULTI\n{draw}EXEC"), 20);
    let overlapping = it.replies(&tasks).join("\n");
    drop(it);
    let unlogged = Cluster::builder(1).partitions(1).build(0).send_once(1, &draw.repeat(20));
    for replies in [overlapping, unlogged] {
        let draws = replies.lines().filter_map(|line| Some(line.rsplit_once('[')?.1));
        assert_eq!(BTreeSet::from_iter(draws).len(), 20, "{WrongReply} {replies}");
    }
}

#[test]
fn a_script_waits_for_steps_that_cannot_be_replayed() {
    let mut it = Scenario::new();
    let get = script("GET loaded");
    for removal in ["HOARD.INVALIDATE TAG red", "HOARD.INVALIDATE PREFIX load", "FLUSHDB"] {
        let lease = it.send("HOARD.GET loaded LEASE 5000");
        let token = lease.split(' ').nth(1).expect("a lease has a token");
        let fill = format!("HOARD.FILL loaded {token} v TAGS 1 red");
        assert_eq!(it.stagger(&[&fill, &get]), ["1", "v"], "{History}");
        assert_eq!(it.stagger(&[removal, &get])[1], "nil", "{History} {removal}");
    }
}

#[test]
fn a_script_waits_for_entries_whose_replay_would_take_long() {
    let mut it = Scenario::new();
    assert_eq!(it.send("SETRANGE large 299999 v"), "300000");
    assert_eq!(it.stagger(&["COPY large copy", &script("STRLEN copy")]), ["1", "300000"]);
    let many_keys = format!("DEL{}", " k".repeat(1500));
    let replies = it.stagger(&[&[&*many_keys; 3].join("\n"), &script("GET k")]);
    assert_eq!(replies, ["1\n0\n0", "nil"]);
    assert_eq!(it.overlaps_count("scripts"), 0, "{Liveness}");
}

#[test]
fn a_script_does_not_wait_for_an_edit_of_a_long_string() {
    let mut it = Scenario::new();
    assert_eq!(it.send("SETRANGE large 299999 v"), "300000");
    assert_eq!(it.stagger(&["APPEND large v", &script("STRLEN large")]), ["300001"; 2]);
    it.assert_overlap("scripts");
}

#[test]
fn a_write_in_flight_aborts_a_transaction_that_watches_its_key() {
    let mut it = Scenario::new();
    let watcher = connect(&mut it.cluster, it.leader, 1);
    for (write, value) in [("SET k theirs", "theirs"), ("SET other v", "mine")] {
        assert_eq!(it.cluster.send_command(&watcher, "WATCH k"), "OK");
        it.start(write);
        let replies = it.cluster.send_command(&watcher, "MULTI\nSET k mine\nEXEC");
        assert_eq!(it.send("GET k"), value, "{WrongReply} {replies}");
    }
    it.assert_overlap("WATCH");
}

#[test]
fn a_watch_begins_after_the_writes_in_flight() {
    let mut it = Scenario::new();
    let watcher = connect(&mut it.cluster, it.leader, 1);
    it.start("SET k theirs");
    assert_eq!(it.cluster.send_command(&watcher, "WATCH k"), "OK");
    it.cluster.send_command(&watcher, "MULTI\nAPPEND k +mine\nEXEC");
    assert_eq!(it.send("GET k"), "theirs+mine", "{Liveness}");
}

#[test]
fn a_script_does_not_wait_for_write_behind() {
    let mut it = Scenario::new();
    let like = r#"HOARD.WRITE default posts {"id":1} ADD likes 1"#;
    assert_eq!(it.stagger(&[like, &script("APPEND k er")]), ["OK", "5"]);
    it.assert_overlap("entries");
}
