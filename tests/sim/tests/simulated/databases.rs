//! Unsharded databases, scripts and watched keys across nodes, in simulated time.

use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection, Port};
use scatterhoard_store::Policy;

const SECOND: Duration = Duration::from_secs(1);

pub(super) fn connect(cluster: &mut Cluster, node: usize, database: u8) -> Connection {
    let connection = cluster.open_connection(node, Port::AnyKey);
    assert_eq!(cluster.send_command(&connection, &format!("SELECT {database}")), "OK");
    connection
}

pub(super) fn send(cluster: &mut Cluster, (node, database): (usize, u8), commands: &str) -> String {
    let connection = connect(cluster, node, database);
    cluster.send_command(&connection, commands)
}

pub(super) fn leader_of(cluster: &mut Cluster, database: u8) -> usize {
    cluster.wait_stable();
    cluster.leaders_in(database, "k")[0].0
}

#[test]
fn only_a_write_creates_a_database_and_it_survives_a_crash_right_after() {
    for victim in 1..=3 {
        let (mut cluster, other) =
            (Cluster::builder(3).build(1650 + victim as u64), victim % 3 + 1);
        assert_eq!(
            send(&mut cluster, (2, 5), "EXISTS a b\nDBSIZE\nFLUSHDB\nKEYS *"),
            "0\n0\nOK\n[]"
        );
        cluster.wait(SECOND);
        assert!(cluster.leaders_in(5, "k").is_empty());
        assert_eq!(send(&mut cluster, (2, 5), "MSET a 1 b 2"), "OK");
        cluster.crash(victim);
        cluster.wait(3 * SECOND);
        assert_eq!(send(&mut cluster, (other, 5), "MGET a b"), "[1 2]");
        assert_eq!(send(&mut cluster, (other, 0), "DBSIZE"), "0");
    }
}

#[test]
fn a_database_is_created_again_if_its_first_node_crashes() {
    for delay_ms in [8, 20, 40, 100] {
        let mut cluster = Cluster::builder(3).build(1660 + delay_ms);
        let first = cluster.controller_leader();
        let connection = connect(&mut cluster, first, 1);
        cluster.send_without_reply(&connection, "SET k lost");
        cluster.wait(Duration::from_millis(delay_ms));
        cluster.crash(first);
        cluster.wait_until("the database accepts writes", |it| {
            send(it, (first % 3 + 1, 1), "SET k v") == "OK"
        });
    }
}

#[test]
fn a_new_database_does_not_wait_for_a_node_that_was_just_killed() {
    let mut cluster = Cluster::builder(3).build(1669);
    let survivor = cluster.controller_leader();
    cluster.kill(survivor % 3 + 1);
    let start = cluster.elapsed();
    assert_eq!(send(&mut cluster, (survivor, 1), "SET k v"), "OK");
    assert!(cluster.elapsed() - start < SECOND, "simulated time");
}

#[test]
fn a_node_with_an_old_cluster_map_does_not_report_a_new_database_as_empty() {
    let mut cluster = Cluster::builder(3).build(1670);
    let writer = cluster.controller_leader();
    let behind = writer % 3 + 1;
    cluster.pause(behind);
    cluster
        .wait_until("the database accepts writes", |it| send(it, (writer, 1), "SET k v") == "OK");
    cluster.isolate(behind);
    cluster.resume(behind);
    let replies = send(&mut cluster, (behind, 1), "GET k\nDBSIZE");
    assert!(replies.lines().all(|reply| reply.contains("CLUSTERDOWN")), "{replies}");
}

#[test]
fn databases_are_counted_copied_and_flushed_from_any_node() {
    let mut cluster = Cluster::builder(4).build(1671);
    assert_eq!(
        send(&mut cluster, (1, 0), "SET k v EX 500\nCOPY k k DB 1\nCOPY k k DB 1"),
        "OK\n1\n0"
    );
    assert_eq!(
        send(&mut cluster, (2, 1), "RENAME k other\nCOPY other k DB 15\nINCR n"),
        "OK\n1\n1"
    );
    cluster.wait_stable();
    for node in 1..=4 {
        let info = send(&mut cluster, (node, 0), "INFO keyspace");
        let lines = ["db0:keys=1,expires=1", "db1:keys=2,expires=1", "db15:keys=1,expires=1"];
        assert!(lines.iter().all(|line| info.contains(line)), "{info}");
    }
    assert_eq!(send(&mut cluster, (3, 1), "FLUSHDB\nDBSIZE\nSELECT 15\nGET k"), "OK\n0\nOK\nv");
    assert_eq!(
        send(&mut cluster, (4, 2), "FLUSHALL\nSELECT 15\nDBSIZE\nSELECT 0\nDBSIZE"),
        "OK\nOK\n0\nOK\n0"
    );
}

/// The field of a database in `INFO keyspace`.
fn keyspace_figure(info: &str, database: u8, name: &str) -> u64 {
    let line = info.split(&format!("db{database}:")).nth(1).expect(info);
    let value = line.split(&format!("{name}=")).nth(1).expect(info);
    value.split(|it: char| !it.is_ascii_digit()).next().expect(info).parse().expect(info)
}

#[test]
fn info_has_the_mean_time_to_live_and_the_hashes_with_expiring_fields() {
    let mut cluster = Cluster::builder(4).build(1679);
    // The partitions have unequal numbers of keys, with unequal deadlines.
    let short = (0..900).map(|at| format!("SET {{a}}{at} v EX 10000"));
    let long = (0..100).map(|at| format!("SET {{b}}{at} v EX 110000"));
    let hashes =
        ["a", "b", "c"].map(|key| format!("HSET {key} f v g v\nHEXPIRE {key} 900 FIELDS 1 f"));
    let fill = Vec::from_iter(short.chain(long).chain(hashes)).join("\n");
    assert!(!send(&mut cluster, (1, 0), &fill).contains('-'));
    assert_eq!(send(&mut cluster, (1, 0), "HPERSIST c FIELDS 1 f"), "[1]");
    assert_eq!(send(&mut cluster, (1, 1), "SET k v"), "OK");
    cluster.wait_stable();
    for node in 1..=4 {
        let info = send(&mut cluster, (node, 0), "INFO keyspace");
        assert!(
            (19_900_000..=20_000_000).contains(&keyspace_figure(&info, 0, "avg_ttl")),
            "{info}"
        );
        assert_eq!(keyspace_figure(&info, 0, "subexpiry"), 2, "{info}");
        assert!(info.contains("db1:keys=1,expires=0,avg_ttl=0,subexpiry=0"), "{info}");
    }
    assert_eq!(send(&mut cluster, (1, 0), "HPEXPIRE a 1 FIELDS 1 f\nDEL b"), "[1]\n1");
    cluster.wait_until("no hash has an expiring field", |cluster| {
        keyspace_figure(&send(cluster, (1, 0), "INFO keyspace"), 0, "subexpiry") == 0
    });
}

#[test]
fn a_new_leader_gets_scripts_but_no_watched_keys() {
    const SCRIPT: &str = "return(redis.call('incr','n'))";
    const SHA: &str = "b77cdf304eeb3ac2e91e433389f0bd91a80098ca";
    let mut cluster = Cluster::builder(5).build(1672);
    assert_eq!(send(&mut cluster, (1, 1), "SET n 0"), "OK");
    let leader = leader_of(&mut cluster, 1);
    let connection = connect(&mut cluster, leader % 5 + 1, 1);
    assert_eq!(cluster.send_command(&connection, &format!("EVAL {SCRIPT} 0\nWATCH k")), "1\nOK");
    cluster.crash(leader);
    cluster.wait(5 * SECOND);
    let commands =
        format!("MULTI\nINCR n\nEXEC\nEVALSHA {SHA} 0\nINCR n\nMULTI\nEVALSHA {SHA} 0\nEXEC");
    assert_eq!(
        cluster.send_command(&connection, &commands),
        "OK\nQUEUED\nnil\n2\n3\nOK\nQUEUED\n[4]"
    );
}

#[test]
fn a_script_without_declared_keys_runs_in_the_slot_of_its_first_key() {
    let mut cluster = Cluster::builder(3).build(1673);
    for node in 1..=3 {
        for key in ["a", "b", "c", "d"] {
            let command = format!("EVAL return(redis.call('incr',ARGV[1])) 0 {key}");
            assert_eq!(send(&mut cluster, (node, 0), &command), node.to_string());
        }
    }
    let reply =
        send(&mut cluster, (1, 0), "EVAL return{redis.call('get','a'),redis.call('get','b')} 0");
    assert!(reply.contains("CROSSSLOT") && reply.contains("SELECT 1"), "{reply}");
}

#[test]
fn scripts_do_not_write_faster_than_keys_are_evicted() {
    let mut cluster = Cluster::builder(3).maxmemory(2 << 20, Policy::AllKeysLru).build(1674);
    let connection = connect(&mut cluster, 1, 1);
    let fill = "for--[[]]i=1,(2000)do(redis.call)('setrange',ARGV[1]..i,999,'x')end;return(redis.call('dbsize'))";
    for round in 0..12 {
        let keys_count = cluster.send_command(&connection, &format!("EVAL {fill} 0 {round}:"));
        assert!(keys_count.parse::<u64>().is_ok_and(|count| count < 7000), "{keys_count}");
    }
}

#[test]
fn the_near_cache_does_not_hide_what_a_script_of_its_client_has_written() {
    let mut cluster = Cluster::builder(3).near_reads().build(1675);
    let node = cluster.leader_of("k") % 3 + 1;
    let connection = connect(&mut cluster, node, 0);
    for value in 1..=20 {
        let keys = if value % 2 == 0 { "0" } else { "1 {k}other" };
        let commands = format!("EVAL return(redis.call('incr','k')) {keys}\nGET k");
        assert_eq!(cluster.send_command(&connection, &commands), format!("{value}\n{value}"));
    }
}
