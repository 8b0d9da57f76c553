//! Work that must run with no other entry in flight.

use scatterhoard_check::failure::Failure::{Durability, History, Liveness};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_store::Policy;

use super::{ROUND_TRIP, SECOND, Scenario, builder, script};
use crate::databases::send;
use crate::eviction::used_bytes;

const LONG_WRITE: &str = "SUNIONSTORE {s}copy {s} {s} {s} {s}";

/// [`LONG_WRITE`] lasts until the leader is resumed.
fn with_long_work_held() -> Scenario {
    let mut it = Scenario::new();
    let members = String::from_iter((0..1000).map(|member| format!(" {member:0500}")));
    assert_eq!(it.send(&format!("SADD {{s}}{members}")), "1000");
    it.cluster.wait(2 * SECOND);
    it.cluster.hold_tasks_at(it.leader, Failpoint::DuringLongWork);
    it
}

#[test]
fn victims_are_selected_once_and_after_the_writes_in_flight() {
    let mut it = Scenario::with(builder().maxmemory(64 << 20, Policy::VolatileTtl), 1, ROUND_TRIP);
    let value = "v".repeat(10_000);
    it.send(&String::from_iter((100..200).map(|key| format!("SET k{key} {value} EX {key}\n"))));
    it.cluster.wait(SECOND);
    let limit_bytes = used_bytes(&mut it.cluster, it.leader) - 500_000;
    // The next victims lose their TTL one after the other. The policy must then keep them.
    let persist = |it: &mut Scenario, key| it.start(&format!("PERSIST k{key}"));
    let mut writes = Vec::from_iter((100..104).map(|key| persist(&mut it, key)));
    it.start(&format!("CONFIG SET maxmemory {limit_bytes}"));
    writes.extend((104..130).map(|key| persist(&mut it, key)));
    let persisted = it.replies(&writes).join("\n");
    let kept = it.send(&String::from_iter((100..130).map(|key| format!("EXISTS k{key}\n"))));
    assert_eq!(kept, persisted, "{Durability}");
    assert_eq!(it.cluster.evictions().values().map(Vec::len).max(), Some(1));
}

#[test]
fn no_write_follows_a_seal() {
    // A seal needs several round trips within its timeout.
    let mut it = Scenario::with(builder(), 0, ROUND_TRIP / 2);
    assert!(it.cluster.set_partitions(it.leader, "2"));
    let writes = it.repeat("INCR n", 100);
    let replies = it.replies(&writes);
    assert_eq!(it.cluster.partitions_count(), 2, "{Liveness} writes prevent the reshape");
    assert_eq!(it.send("GET n"), "100", "{Durability} {replies:?}");
    it.assert_overlap("seals");
}

#[test]
fn no_write_follows_the_lock_of_a_move() {
    let mut it = Scenario::new();
    let moving = it.start("MOVE k 0");
    let writes = it.repeat("APPEND k +", 20);
    assert_eq!(it.replies(&[moving]), ["1"]);
    it.replies(&writes);
    let values = [0, 1].map(|database| send(&mut it.cluster, (it.leader, database), "GET k"));
    assert_eq!(values.concat(), format!("old{}", "+".repeat(20)), "{Durability}");
}

#[test]
fn no_ttl_elapses_behind_a_long_entry() {
    let mut it = with_long_work_held();
    let writes = [LONG_WRITE, "SET k new PX 1000"].map(|write| it.start(write));
    it.cluster.wait(2 * SECOND);
    assert!(!writes[0].is_done());
    it.cluster.resume(it.leader);
    assert_eq!(it.replies(&writes), ["1000", "OK"]);
    assert_eq!(it.send("GET k"), "new", "{History}");
}

#[test]
fn no_ttl_elapses_behind_an_entry_that_is_long_only_after_a_rename() {
    let mut it = with_long_work_held();
    let members = String::from_iter((1000..1200).map(|member| format!(" {member:0500}")));
    assert_eq!(it.send(&format!("SADD {{s}}{members}")), "200");
    let writes = ["RENAME {s} {s}2", "SUNIONSTORE {s}3 {s}2 {s}2", "SET k new PX 1000"];
    let writes = writes.map(|write| {
        let task = it.start(write);
        // The last two writes must not share an entry.
        it.cluster.wait(ROUND_TRIP * 5 / 16);
        task
    });
    it.cluster.wait(2 * SECOND);
    assert!(!writes[1].is_done());
    it.cluster.resume(it.leader);
    assert_eq!(it.replies(&writes), ["OK", "1200", "OK"]);
    assert_eq!(it.send("GET k"), "new", "{History}");
}

#[test]
fn a_long_script_does_not_delay_the_replies_to_earlier_writes() {
    let mut it = with_long_work_held();
    let writes = ["SADD {s} new", &script(LONG_WRITE)].map(|write| it.start(write));
    it.cluster.wait(SECOND);
    assert!(writes[0].is_done() && !writes[1].is_done(), "{Liveness}");
    it.cluster.resume(it.leader);
    assert_eq!(it.replies(&writes), ["1", "1001"]);
    it.assert_overlap("scripts");
}

#[test]
fn a_script_that_scans_is_rolled_back_and_runs_alone() {
    let mut it = Scenario::new();
    let scan = "EVAL return{redis.call('incr','n'),redis.call('keys','new*')} 0";
    assert_eq!(it.stagger(&["SET n 1\nSET new v", scan]), ["OK\nOK", "[2 [new]]"]);
    assert_eq!(it.send("GET n"), "2", "{History}");
    // Only another thread could apply an entry between two pages, and a simulated node has one.
    assert_eq!(it.overlaps_count("entries"), 0);
    it.assert_overlap("scripts");
}

#[test]
fn steady_writes_do_not_starve_work_that_runs_alone() {
    let mut it = Scenario::new();
    let large = format!("SET large {}", "v".repeat(300 << 10));
    for (command, reply) in [(&*script("KEYS k"), "[k]"), (&large, "OK"), ("MOVE k 0", "1")] {
        it.repeat("SET other v", 4);
        let task = it.start(command);
        it.repeat("SET other v", 40);
        assert!(task.is_done(), "{Liveness} {command:.50}");
        assert_eq!(it.replies(&[task]), [reply]);
    }
}
