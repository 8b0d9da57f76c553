//! The data that returns: all types, tags, users, pending writes and time, from logs and from snapshots.

use std::time::Duration;

use scatterhoard_resp::Value;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Snapshot};
use scatterhoard_sim::Outage::{PowerCut, Stop};
use scatterhoard_sim::{Cluster, DiskFault, Port};

use super::{MODES, SECOND, Scenario, fill, sample, send, sizes_and_modes};
use crate::pending::{Producer, write_batch};

const WRITES: &str = "SET string v EX 1000\nSET short v PX 2500\nRPUSH list a b\nHSET hash f v\nSADD set m\n\
    ZADD sorted 1 m\nXADD stream 1-1 f v\nXGROUP CREATE stream g 0\n\
    XREADGROUP GROUP g c STREAMS stream >\nBF.ADD filter m\nHOARD.SET tagged v TAGS 1 kept\n\
    HOARD.SET void v TAGS 1 old\nHOARD.INVALIDATE TAG old\nACL SETUSER alice on >secret +get";
const READS: &str = "GET string\nPEXPIRETIME string\nLRANGE list 0 -1\nHGET hash f\nSMEMBERS set\n\
    ZRANGE sorted 0 -1\nXRANGE stream - +\nXPENDING stream g\nBF.EXISTS filter m\nGET tagged\n\
    GET void\nACL LIST\nFCALL seven 1 string";
const LIBRARY: &[u8] =
    b"#!lua name=numbers\nredis.register_function('seven', function() return 7 end)";

#[test]
fn everything_returns_from_the_first_files_and_from_their_successors() {
    for mode in sample(MODES) {
        let mut it = Scenario::new(3, mode);
        let connection = it.cluster.open_connection(1, Port::AnyKey);
        let loaded = it.cluster.send_binary_command(&connection, &[b"FUNCTION", b"LOAD", LIBRARY]);
        assert!(matches!(loaded, Some(Value::Bulk(_))), "{loaded:?}");
        it.cluster.close_connection(&connection);
        let replies = [WRITES, READS].map(|lines| send(&mut it.cluster, 1, lines));
        assert!(!replies.join("\n").lines().any(|it| it.starts_with('-')), "{replies:?}");
        let mut producer = Producer::register(&mut it.cluster, &[1], "likes:0");
        for _ in 0..2 {
            producer.like(&mut it.cluster, &[1], 0..50);
            it.make_durable();
            it.verify_after_power_cut();
            assert_eq!(send(&mut it.cluster, 2, READS), replies[1]);
            it.cluster.wait_for_old_files_deleted();
        }
        assert_eq!(write_batch(&mut it.cluster, &[3], "likes:0"), 100);
        let lines = "HOARD.INVALIDATE TAG kept\nGET tagged\nGET short";
        assert_eq!(send(&mut it.cluster, 3, lines), "OK\nnil\nnil");
    }
}

#[test]
fn lost_fencing_tokens_are_not_issued_again_after_the_clocks_were_set_back() {
    let token = |it: &mut Cluster| send(it, 1, "HOARD.SET lock me VERSION").parse::<u64>().unwrap();
    for (count, mode) in sizes_and_modes() {
        let mut it = Scenario::new(count, mode);
        let nodes = it.cluster.nodes();
        // The later starts find tokens that are ahead of the time.
        for days in [365, 365, 0, 0] {
            it.cluster.wait(4 * SECOND);
            if mode != Always {
                nodes.iter().for_each(|&node| it.cluster.disk(node).fail(DiskFault::SyncsStalled));
                it.cluster.wait(SECOND);
            }
            let before = token(&mut it.cluster);
            it.end(&nodes, PowerCut);
            nodes
                .iter()
                .for_each(|&node| it.cluster.clock(node).jump(days * 86_400 * SECOND, true));
            it.verify_after_power_cut();
            assert!(token(&mut it.cluster) > before);
        }
    }
}

#[test]
fn a_time_that_is_far_ahead_is_reported_and_goes_back_at_the_next_start() {
    const HOUR: Duration = Duration::from_secs(3600);
    for (count, mode) in sample([(1, EverySecond), (3, Always), (3, Snapshot)]) {
        let mut it = Scenario::new(count, mode);
        let nodes = it.cluster.nodes();
        let restart = |it: &mut Scenario, by, is_back| {
            it.end(&nodes, Stop);
            nodes.iter().for_each(|&node| it.cluster.clock(node).jump(by, is_back));
            it.verify_after_power_cut();
        };
        restart(&mut it, 2 * HOUR, false);
        let writes =
            "SET gone v PX 100\nSET kept v EX 60\nHSET hash f v g v\nHPEXPIRE hash 100 FIELDS 1 f";
        send(&mut it.cluster, 1, writes);
        let deadline = send(&mut it.cluster, 1, "PEXPIRETIME kept");
        it.cluster.wait(SECOND);
        if count == 3 {
            nodes.iter().for_each(|&node| it.cluster.clock(node).jump(HOUR, true));
            it.cluster.wait_until("a warning", |cluster| {
                cluster.summary_of(1).contains("ahead of the clocks")
            });
        }
        for by in [if count == 3 { HOUR } else { 2 * HOUR }, Duration::ZERO] {
            restart(&mut it, by, true);
            let time = send(&mut it.cluster, 1, "TIME");
            let mut numbers = time.split(|it: char| !it.is_ascii_digit()).map(str::parse::<u64>);
            let soon = numbers.find_map(Result::ok).unwrap() + 1800;
            for database in [0, 3] {
                let lines = format!("SELECT {database}\nSET session v EXAT {soon}\nGET session");
                assert_eq!(send(&mut it.cluster, count, &lines), "OK\nOK\nv");
            }
            let reads = send(&mut it.cluster, 1, "GET gone\nHLEN hash\nPEXPIRETIME kept");
            assert_eq!(reads, format!("nil\n1\n{deadline}"));
            assert!(!it.cluster.summary_of(1).contains("ahead of the clocks"));
        }
    }
}

#[test]
fn a_rewrite_completes_while_a_large_collection_is_renamed_between_slots() {
    for (count, mode) in sample([(1, Always), (3, EverySecond), (1, Snapshot), (3, Snapshot)]) {
        let mut it = Scenario::new(count, mode);
        fill(&mut it.cluster, 1);
        let members = String::from_iter((0..20_000).map(|at| format!(" m{at}")));
        assert_eq!(send(&mut it.cluster, 1, &format!("SELECT 1\nSADD a{members}")), "OK\n20000");
        it.cluster.wait(SECOND);
        it.cluster.disk(count).slow_down(SECOND / 10);
        let connection = it.cluster.open_connection(count, Port::Cluster);
        let (save, mut names) = (it.cluster.spawn_command(&connection, "SAVE"), ["a", "b"]);
        while !save.is_done() {
            let lines = format!("SELECT 1\nRENAME {} {}", names[0], names[1]);
            assert_eq!(send(&mut it.cluster, 1, &lines), "OK\nOK");
            names.reverse();
        }
        assert_eq!(it.cluster.wait_task(&save), "OK");
        it.cluster.close_connection(&connection);
        it.verify_after_power_cut();
        let sizes = send(&mut it.cluster, 1, "SELECT 1\nSCARD a\nSCARD b");
        assert!(["OK\n20000\n0", "OK\n0\n20000"].contains(&sizes.as_str()), "{sizes}");
    }
}

#[test]
fn files_are_rewritten_so_that_a_small_disk_takes_any_number_of_writes() {
    let mut it = Scenario::new(1, EverySecond);
    it.cluster.disk(1).set_free_bytes(8 << 20);
    for _ in 0..30 {
        fill(&mut it.cluster, 0);
        it.cluster.wait(SECOND);
    }
    assert!(it.cluster.disk(1).used_bytes() < 4 << 20);
    it.verify_after_power_cut();
}

#[test]
fn plain_writes_of_a_sole_replica_reach_its_file() {
    for mode in MODES {
        let mut it = Scenario::new(1, mode);
        for round in 1..=3 {
            it.appenders.set_paused(true);
            it.cluster.wait(SECOND);
            it.cluster.save_all();
            assert_eq!(send(&mut it.cluster, 1, "INCR n"), round.to_string());
            it.cluster.wait(2 * SECOND);
            it.end(&[1], if mode.has_log() { PowerCut } else { Stop });
            it.appenders.set_paused(false);
            it.start(&[1]);
            it.verify();
        }
    }
}
