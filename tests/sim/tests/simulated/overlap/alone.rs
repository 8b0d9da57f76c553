//! Work that must run with no other entry in flight.

use scatterhoard_check::failure::Failure::{Durability, History, Liveness};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_store::Policy;

use super::{ROUND_TRIP, SECOND, Scenario, builder, script};
use crate::databases::{connect, send};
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

#[test]
fn a_pipeline_that_must_run_alone_is_not_divided_by_steady_writes() {
    let pairs = String::from_iter((0..40).map(|it| format!("INCR own{it}\nGET counter\n")));
    for is_forwarded in [false, true] {
        let mut it = Scenario::new();
        let node = if is_forwarded { it.follower() } else { it.leader };
        let client = connect(&mut it.cluster, node, 1);
        it.cluster.send_command(&client, "HELLO 3\nCLIENT TRACKING ON\nGET counter");
        it.repeat("INCR counter", 4);
        let pipeline = it.cluster.spawn_command(&client, &pairs);
        it.repeat("INCR counter", 32);
        assert!(pipeline.is_done(), "{Liveness} forwarded: {is_forwarded}");
        assert_eq!(it.send("MGET own0 own39"), "[1 1]", "{History}");
    }
}

#[test]
fn the_scripts_of_a_pipeline_that_starts_again_have_one_effect_and_one_line_in_monitors() {
    let mut it = Scenario::new();
    let monitor = connect(&mut it.cluster, it.leader, 1);
    assert_eq!(it.cluster.send_command(&monitor, "MONITOR"), "OK");
    let pipeline = [script("INCR n"), script("KEYS new*")].join("\n");
    assert_eq!(it.stagger(&["SET new v", &pipeline]), ["OK", "1\n[new]"], "{History}");
    assert_eq!(it.overlaps_count("entries"), 0, "{Liveness} the pipeline was divided");
    it.assert_overlap("scripts");
    let lines = std::iter::from_fn(|| it.cluster.receive_push(&monitor, 3 * SECOND));
    let calls = Vec::from_iter(lines.filter(|line| line.contains("lua]")));
    assert_eq!(calls.len(), 2, "{calls:?}");
}

#[test]
fn long_pipelines_that_return_one_element_repeatedly_do_not_starve_other_writes() {
    let mut it = Scenario::new();
    let key = "k".repeat(40);
    assert_eq!(it.send(&format!("RPUSH {key} a b c")), "3");
    let rotations = format!("LMOVE {key} {key} LEFT RIGHT\n").repeat(300);
    let mut pipelines = it.repeat(&rotations, 1);
    let write = it.start("SET other v");
    // One arrives in each round trip.
    for _ in 0..10 {
        pipelines.push(it.start(&rotations));
        it.cluster.wait(ROUND_TRIP * 3 / 4);
    }
    assert!(write.is_done(), "{Liveness}");
    for replies in it.replies(&pipelines) {
        assert_eq!(replies, ["a\nb\nc"; 100].join("\n"), "{History}");
    }
}
