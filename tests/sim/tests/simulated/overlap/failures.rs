//! Entries that are never committed: no result depends on them.

use std::time::Duration;

use scatterhoard_check::failure::Failure::{History, Inconclusive};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::Cluster;

use super::{ROUND_TRIP, SECOND, Scenario, builder, script, storing_script};

#[test]
fn no_entry_is_computed_from_one_that_raft_has_rejected() {
    // With a third node, the leader would hand over.
    let mut it = Scenario::with(Cluster::builder(2).partitions(1).slow_links(true), 1, ROUND_TRIP);
    let terms = it.cluster.leaders_in(1, "k");
    it.cluster.hold_tasks_at(it.leader, Failpoint::BeforePropose);
    it.start("SET k rejected");
    // The lease expires, and the follower starts no election.
    it.cluster.set_clock_rate(it.follower(), 0.1);
    it.cluster.hold(it.leader);
    it.cluster.wait(SECOND * 3 / 2);
    // Raft rejects the entry. The lease returns before the proposer knows that.
    it.cluster.resume(it.leader);
    it.cluster.hold_tasks_at(it.leader, Failpoint::BeforeReply);
    it.cluster.wait(SECOND / 50);
    it.cluster.set_clock_rate(it.follower(), 1.0);
    it.cluster.heal();
    it.cluster.wait(SECOND * 4 / 10);
    let copy = it.start(&storing_script("GET k"));
    it.cluster.wait(SECOND / 5);
    assert_eq!(it.send("MGET k seen"), "[old nil]", "{History}");
    it.cluster.resume(it.leader);
    assert_eq!(it.replies(&[copy]), ["OK"]);
    assert_eq!(it.cluster.leaders_in(1, "k"), terms, "{Inconclusive} the term has changed");
}

#[test]
fn a_script_does_not_return_a_write_that_a_failover_discards() {
    // The entry fails before it is late, or afterwards.
    for outage in [SECOND * 4 / 10, SECOND * 6 / 10] {
        let mut it = Scenario::with(builder(), 1, ROUND_TRIP / 2);
        it.cluster.hold(it.leader);
        // For a quick election.
        it.cluster.slow_down(it.follower(), Duration::from_millis(1));
        it.cluster.wait(SECOND * 15 / 100);
        let tasks = ["SET k new", &script("GET k"), "APPEND k too"].map(|words| it.start(words));
        it.cluster.wait(outage);
        it.cluster.heal();
        let replies = it.replies(&tasks);
        assert_eq!(it.send("GET k"), "old", "{Inconclusive} the write was committed");
        let words = Vec::from_iter(replies.iter().filter_map(|it| it.split(' ').next()));
        assert_eq!(words, ["-INDOUBT", "old", "-INDOUBT"], "{History}");
        it.assert_overlap("reads");
        it.assert_overlap("failures");
    }
}

#[test]
fn a_script_without_effects_is_not_in_doubt_when_the_majority_is_lost() {
    let mut it = Scenario::new();
    it.cluster.hold(it.leader);
    let replies = it.stagger(&["SET k new", &script("GET k")]);
    assert!(replies[0].starts_with("-INDOUBT"), "{Inconclusive} {replies:?}");
    assert!(replies[1].starts_with("-CLUSTERDOWN"), "{History} {replies:?}");
    it.assert_overlap("reads");
}
