//! The times of entries in flight, and that of reads: keys expire, and never return.

use std::time::Duration;

use scatterhoard_check::failure::Failure::History;
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::PersistenceMode::Always;
use scatterhoard_sim::DiskFault;

use super::{ROUND_TRIP, SECOND, Scenario, builder, script, storing_script};

/// Lets `k` expire this long after the return.
fn expire_in(it: &mut Scenario, time: Duration) {
    let end = it.cluster.elapsed() + SECOND;
    assert_eq!(it.send(&format!("PEXPIRE k {}", (SECOND + time).as_millis())), "1");
    it.cluster.wait(end - it.cluster.elapsed());
}

/// The leader keeps its lease, and commits nothing. `k` expires after this time.
fn with_hanging_disks(time: Duration) -> Scenario {
    let mut it = Scenario::with(builder().persistence(Always), 1, ROUND_TRIP);
    expire_in(&mut it, time);
    (1..=3).for_each(|node| it.cluster.disk(node).fail(DiskFault::Stalled));
    it
}

#[test]
fn keys_expire_during_steady_writes() {
    let mut it = Scenario::new();
    expire_in(&mut it, ROUND_TRIP);
    it.repeat("SET other v", 12);
    assert_eq!(it.stagger(&["GET k", &script("GET k")]), ["nil", "nil"], "{History}");
    it.assert_overlap("entries");
}

#[test]
fn a_key_does_not_expire_while_its_persist_is_in_flight() {
    let mut it = Scenario::new();
    expire_in(&mut it, ROUND_TRIP * 3 / 8);
    let writes = ["SET before v", "PERSIST k", "SET after v"].map(|write| it.start(write));
    let reads = it.repeat("GET k", 6);
    assert_eq!(it.replies(&writes), ["OK", "1", "OK"]);
    assert_eq!(it.replies(&reads), ["old"; 6], "{History}");
    it.assert_overlap("deadlines");
}

#[test]
fn reads_use_no_earlier_time_than_an_applied_script() {
    let mut it = Scenario::new();
    it.cluster.hold_tasks_at(it.leader, Failpoint::BeforeReply);
    it.start("EXPIRE k 100");
    // An expired key would not show the time of reads, because it is freed at once.
    it.start(&storing_script("PTTL k"));
    it.cluster.wait(ROUND_TRIP * 5 / 4);
    assert_eq!(it.send("PTTL k"), it.send("GET seen"), "{History}");
}

#[test]
fn a_key_that_has_expired_for_a_script_without_effects_does_not_return() {
    let mut it = Scenario::new();
    expire_in(&mut it, ROUND_TRIP / 8);
    it.start("SET other v");
    assert_eq!(it.send(&script("GET k")), "nil");
    assert_eq!(it.send("GET k"), "nil", "{History}");
    it.assert_overlap("reads");
}

#[test]
fn keys_expire_while_writes_arrive_behind_a_late_entry() {
    let mut it = with_hanging_disks(SECOND / 10);
    for _ in 0..4 {
        it.start("SET other v");
        it.cluster.wait(SECOND / 6);
    }
    assert_eq!(it.send("GET k"), "nil", "{History}");
    it.assert_overlap("entries");
}

#[test]
fn a_persist_behind_a_late_entry_does_not_restore_an_expired_key() {
    let mut it = with_hanging_disks(SECOND * 8 / 10);
    let late = it.start("SET other v");
    it.cluster.wait(SECOND * 6 / 10);
    let persist = it.start("PERSIST k");
    it.cluster.wait(SECOND * 3 / 10);
    assert_eq!(it.send("GET k"), "nil");
    (1..=3).for_each(|node| it.cluster.disk(node).repair());
    assert_eq!(it.replies(&[late, persist]), ["OK", "0"], "{History}");
    assert_eq!(it.send("GET k"), "nil", "{History}");
}
