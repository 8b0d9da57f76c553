//! `hoard import --follow`: copies under writes, failures at both ends, and cutovers that must not succeed.
#![expect(clippy::disallowed_methods, reason = "clients outside the cluster have real threads")]

mod harness;

use scatterhoard_launch::Signal;
use scatterhoard_launch::redis::{RedisServer, cluster_flags, meet};
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::{Cluster, wait_until};

use self::harness::{
    Follow, Gate, assert_fenced, start_redis, start_replica, start_writer, wait_for_reply,
};
use super::contents::{Server, assert_same, fill, text};
use super::{LIBRARY, TIMEOUT, any_key, assert_fails, import};

fn wait_for_key(server: &mut Server, key: &str) {
    wait_until(key, TIMEOUT, || server.number(&format!("EXISTS {key}")) == 1);
}

/// Returns the output of the import.
fn follow_under_writes(user_rule: &str) -> String {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    fill(&mut source);
    source.run(&format!("ACL SETUSER default {user_rule}"));
    source.call(&[b"FUNCTION", b"LOAD", LIBRARY.replace("=lib", "=old").as_bytes()]);
    Server::open(from, 5).run("SET swapped 1");
    Server::open(from, 7).run("SET flushed 1");
    let writer = start_writer(from);
    let follow = Follow::start(from, &cluster, &["--verify"]);

    source.run("SWAPDB 5 6");
    wait_for_key(&mut Server::open(to, 6), "swapped");
    assert_eq!(source.number("WAIT 1 300"), 0, "the import is no replica");
    source.run("CLIENT KILL TYPE replica");
    Server::open(from, 7).run("FLUSHDB");
    source.run("FUNCTION DELETE old");
    source.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    follow.signal(Signal::USR1);
    let output = follow.expect_exit(0, "source and target are equal");

    let mut target = Server::open(to, 0);
    assert_eq!(text(&target.run("GET rounds")), writer.join().expect("no error").to_string());
    [0, 2, 3, 6].into_iter().for_each(|database| assert_same(&[from], to, database));
    assert_eq!([5, 7].map(|it| Server::open(to, it).number("DBSIZE")), [0, 0]);
    assert_eq!(target.number("FCALL seven 0"), 7);
    source.run(output.split_once("rejects writes; to undo that: ").expect("a way back").1);
    source.run("SET after undo");
    output
}

#[test]
fn no_acknowledged_write_of_any_type_is_missing_after_the_cutover() {
    let output = follow_under_writes("+psync");
    assert!(output.contains("writes were paused for") && !output.contains("warning"), "{output}");
}

#[test]
fn a_source_that_forbids_psync_is_followed_with_tracking() {
    assert!(follow_under_writes("-psync").contains("with CLIENT TRACKING"));
}

#[test]
fn a_source_that_closes_idle_connections_is_synchronized_once() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    source.run("SET key 1");
    // The connection that reads keys is idle while the source delays its dump.
    source.run("CONFIG SET repl-diskless-sync yes repl-diskless-sync-delay 5 timeout 2");
    let output = Follow::start(from, &cluster, &[]).cut_over();
    assert!(!output.contains("warning"), "{output}");
    assert!(text(&Server::open(from, 0).run("INFO stats")).contains("sync_full:1\r"));
    assert_same(&[from], to, 0);
}

#[test]
fn a_connection_that_replaces_an_idle_one_reads_the_same_database() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    Server::open(from, 3).run("SET key old");
    let follow = Follow::start(from, &cluster, &[]);
    follow.signal(Signal::STOP);
    source.run("CONFIG SET timeout 2");
    wait_for_reply(&mut source, "INFO clients", "connected_clients:1\r");
    source.run("CONFIG SET timeout 0");
    Server::open(from, 3).run("SET key new");
    follow.signal(Signal::CONT);
    follow.cut_over();
    assert_eq!(text(&Server::open(to, 3).run("GET key")), "new");
}

#[test]
fn repeated_failures_of_the_source_end_the_import_with_their_cause() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    source.run("SET key 1");
    let mut follow = Follow::start(redis.addr(), &cluster, &[]);
    wait_until("the import gives up", TIMEOUT, || {
        // Only while it is in sync, so that it can connect again.
        let output = follow.output();
        if output.rfind("in sync;") > output.rfind("will be copied again") {
            source.run("CLIENT KILL TYPE normal");
        }
        follow.status().is_some()
    });
    follow.expect_exit(1, "has failed 5 times: the connection to");
}

#[test]
fn a_killed_import_starts_again_but_a_finished_one_does_not() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    source.run("MSET kept 1 lost 1");
    Server::open(from, 4).run("SET lost 1");
    source.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    drop(Follow::start(from, &cluster, &[]));
    for line in ["FLUSHALL", "FUNCTION FLUSH", "SET kept 2"] {
        source.run(line);
    }

    assert_fails(&import(from, to, &["--follow"]), 1, "keys of an unfinished --follow");
    let second = Follow::start(from, &cluster, &["--replace"]);
    let third = Follow::start(from, &cluster, &["--replace"]);
    second.expect_exit(1, "another import has taken over");
    third.cut_over();
    assert_same(&[from], to, 0);
    let mut target = Server::open(to, 4);
    assert_eq!(
        (target.number("DBSIZE"), target.run("FUNCTION LIST")),
        (0, Value::Array(Vec::new()))
    );

    target.run("SET live 1");
    assert_fails(&import(from, to, &["--follow", "--cutover", "--replace"]), 1, "may be in use");
    assert_eq!(target.number("EXISTS live"), 1);
}

#[test]
fn an_import_survives_the_loss_of_both_named_servers() {
    let ((redis, mut source), mut cluster) = (start_redis(), Cluster::new(3));
    let (promoted, mut replica) = start_replica(&redis);
    source.run_each(100, |i| format!("RPUSH key{i} a"));
    wait_for_key(&mut replica, "key100");
    let (follow, to) = (Follow::start(redis.addr(), &cluster, &[]), cluster.ports(1).any_key());

    replica.run("REPLICAOF NO ONE");
    source.run("SET unreplicated 1");
    wait_for_key(&mut Server::open(to, 0), "unreplicated");
    drop(redis);
    cluster.kill(0);
    replica.run_each(200, |i| format!("RPUSH key{i} b"));
    follow.cut_over();
    assert_same(&[promoted.addr()], to, 0);
    assert_fenced(promoted.addr(), "key");
}

#[test]
fn the_import_does_not_count_for_min_replicas_and_fences_real_replicas() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let (standby, mut replica) = start_replica(&redis);
    source.run("SET key 1");
    let mut follow = Follow::start(standby.addr(), &cluster, &[]);
    assert!(text(&source.run("INFO")).contains("port=0,state=online,offset=0,"));
    source.run("CONFIG SET min-replicas-to-write 1");
    follow.wait_for("would count as a replica");
    wait_for_reply(&mut source, "INFO", "connected_slaves:1");
    assert!(follow.cut_over().contains("to undo that: CONFIG SET min-replicas-to-write 1\n"));
    replica.run("REPLICAOF NO ONE");
    assert_fenced(standby.addr(), "key");
}

#[test]
fn a_cutover_that_expires_is_interrupted_or_meets_a_failover_releases_the_source() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let ((_standby, mut replica), gate) = (start_replica(&redis), Gate::before(redis.addr()));
    let start_cutover = |flags: &[&str]| {
        let mut follow = Follow::start(gate.addr, &cluster, flags);
        follow.type_cutover();
        gate.wait_for_pause();
        follow
    };

    let follow = start_cutover(&["--cutover-timeout", "100ms"]);
    source.run("SET after expiry");
    gate.open();
    follow.expect_exit(1, "not copied within --cutover-timeout");

    let follow = start_cutover(&["--replace"]);
    follow.signal(Signal::INT);
    follow.expect_exit(1, "interrupted; there was no cutover");
    source.run("SET after interruption");
    gate.open();

    let follow = start_cutover(&["--replace"]);
    replica.run("REPLICAOF NO ONE");
    gate.open();
    follow.expect_exit(1, "has become a primary");
    source.run("SET after failover");
    replica.run("SET after failover");
}

#[test]
fn there_is_no_cutover_to_an_incomplete_target() {
    let ((redis, mut source), cluster) =
        (start_redis(), Cluster::with_flags(1, &["--max-value", "1kb"]));
    let mut target = Server::open(any_key(&cluster), 0);
    source.run("SET key 1");
    for (damage, flags, status, error) in [
        ("DEL key", &[][..], 1, "only 0 of at least 1 keys"),
        ("SET key 2", &["--replace", "--verify"], 3, "the values differ"),
    ] {
        let mut follow = Follow::start(redis.addr(), &cluster, flags);
        target.run(damage);
        follow.type_cutover();
        follow.expect_exit(status, error);
    }
    source.run("SETRANGE long 2000 x");
    let output = import(redis.addr(), any_key(&cluster), &["--follow", "--replace", "--cutover"]);
    assert_fails(&output, 1, "1 item was left out; there was no cutover");
    source.run("DEL long");
}

#[test]
fn writes_that_a_restart_of_the_target_loses_are_copied_again() {
    let ((redis, mut source), folder) = (start_redis(), tempfile::TempDir::new().unwrap());
    let flags = ["--data-dir", folder.path().to_str().unwrap(), "--fsync", "snapshot"];
    let mut cluster = Cluster::with_flags(1, &flags);
    source.run("MSET changed old deleted old");
    let (follow, to) = (Follow::start(redis.addr(), &cluster, &[]), any_key(&cluster));
    Server::open(to, 0).run("SAVE");
    source.run("DEL deleted");
    source.run("SET changed new");
    wait_for_reply(&mut Server::open(to, 0), "GET changed", "new");
    cluster.kill(0);
    cluster.start(0);
    cluster.wait_ready();
    follow.cut_over();
    assert_same(&[redis.addr()], to, 0);
}

#[test]
fn evicted_keys_with_deadlines_prevent_the_cutover() {
    let flags = ["--maxmemory", "4mb", "--maxmemory-policy", "volatile-lru"];
    let ((redis, mut source), cluster) = (start_redis(), Cluster::with_flags(1, &flags));
    let (from, to) = (redis.addr(), any_key(&cluster));
    source.run_each(1000, |i| format!("SET key{i} {i:010000} EX 9000"));
    assert_fails(&import(from, to, &["--follow", "--cutover"]), 1, "of at least 1000 keys");

    // A plain import protects the target as a cutover does.
    Server::open(to, 0).run("CONFIG SET maxmemory 0");
    let _copied = import(from, to, &["--replace"]).expect_success();
    assert_fails(&import(from, to, &["--follow", "--cutover", "--replace"]), 1, "may be in use");
}

#[test]
fn evictions_prevent_the_cutover_through_every_node() {
    let (redis, mut source) = start_redis();
    source.run_each(1000, |i| format!("SET key{i} {i:010000} EX 9000"));
    // One node leads, one follows, and one has no replica.
    let flags = "--maxmemory 4mb --maxmemory-policy volatile-lru --replicas 2 --partitions 1";
    let rules = ["+hoard.sample", "-hoard.sample"];
    for (node, rule) in (0..3).flat_map(|node| rules.map(|it| (node, it))) {
        let cluster = Cluster::with_flags(3, &Vec::from_iter(flags.split(' ')));
        Server::open(cluster.any_key_addrs()[node], 0).run(&format!("ACL SETUSER default {rule}"));
        let output =
            import(redis.addr(), cluster.any_key_addrs()[node], &["--follow", "--cutover"]);
        assert_fails(&output, 1, "of at least 1000 keys");
    }
}

#[test]
fn there_is_no_cutover_if_the_address_of_the_source_leads_to_another_server() {
    let ((old, _), (new, mut promoted), cluster) = (start_redis(), start_redis(), Cluster::new(1));
    let gate = Gate::before(old.addr());
    let mut follow = Follow::start(gate.addr, &cluster, &["--no-pause"]);
    gate.switch_to(new.addr());
    promoted.run("SET key 1");
    follow.type_cutover();
    follow.expect_exit(1, "now leads to another server");
}

#[test]
fn a_source_without_config_stays_paused_and_one_without_pause_needs_a_flag() {
    let ((redis, mut source), cluster) = (start_redis(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    source.run("ACL SETUSER default -config");
    let output = Follow::start(from, &cluster, &[]).cut_over();
    assert!(output.contains("blocks writes; to undo that: CLIENT UNPAUSE"), "{output}");
    let writer = std::thread::spawn(move || Server::open(from, 0).run("SET key 1"));
    wait_for_reply(&mut source, "INFO", "blocked_clients:1");
    source.run("CLIENT UNPAUSE");
    writer.join().unwrap();

    source.run("ACL SETUSER default -@admin");
    assert_fails(&import(from, to, &["--follow"]), 1, "use --no-pause");
    let _copied = import(from, to, &["--follow", "--no-pause", "--cutover"]).expect_success();
    assert_same(&[from], to, 0);
}

#[test]
fn redis_cluster_is_followed_through_a_resharding_and_a_failover() {
    let cluster = Cluster::new(1);
    let servers = [(); 3].map(|()| RedisServer::with_port_flags(cluster_flags));
    let addrs = servers.each_ref().map(RedisServer::addr);
    let mut nodes = addrs.map(|addr| Server::open(addr, 0));
    let ids = nodes.each_mut().map(|node| text(&node.run("CLUSTER MYID")));
    nodes[0].run("CLUSTER ADDSLOTSRANGE 0 16383");
    for (i, node) in nodes.iter_mut().enumerate() {
        node.run("CONFIG SET repl-diskless-sync-delay 0");
        node.run(&format!("CLUSTER SET-CONFIG-EPOCH {}", i + 1));
    }
    for (i, server) in servers.iter().enumerate() {
        meet(server.ports(), servers[(i + 1) % 3].ports()).unwrap();
    }
    for node in &mut nodes {
        wait_for_reply(node, "CLUSTER INFO", "state:ok");
        ids.iter().for_each(|id| wait_for_reply(node, "CLUSTER NODES", id));
    }
    let [first, second, replica] = &mut nodes;
    replica.run(&format!("CLUSTER REPLICATE {}", ids[0]));
    wait_for_reply(replica, "INFO", "master_link_status:up");
    // The slots of these tags are 3300 and 7365.
    first.run_each(1500, |i| format!("SET {{b}}{i} {i}"));
    first.run("MSET {c}kept 1 {c}changed 1 {c}deleted 1");
    let mut follow = Follow::start(addrs[0], &cluster, &["--verify"]);

    second.run(&format!("CLUSTER SETSLOT 7365 IMPORTING {}", ids[0]));
    first.run(&format!("CLUSTER SETSLOT 7365 MIGRATING {}", ids[1]));
    for key in ["kept", "changed", "deleted"] {
        first.run(&format!("MIGRATE 127.0.0.1 {} {{c}}{key} 0 60000", addrs[1].port()));
    }
    for line in ["ASKING", "INCR {c}changed", "ASKING", "DEL {c}deleted", "ASKING", "SET {c}new 1"]
    {
        second.run(line);
    }
    follow.wait_for("waiting: slot 7365 of the source is migrating");
    for node in [&mut *second, first] {
        node.run(&format!("CLUSTER SETSLOT 7365 NODE {}", ids[1]));
    }
    wait_for_key(&mut Server::open(any_key(&cluster), 0), "{c}new");
    wait_for_reply(replica, "CLUSTER NODES", "connected 7365");
    let [named, _second, _third] = servers;
    drop(named);
    replica.run("CLUSTER FAILOVER TAKEOVER");
    replica.run("DEL {b}1");
    second.run("INCR {c}changed");
    follow.cut_over();
    assert_same(&addrs[1..], any_key(&cluster), 0);
    assert_fenced(addrs[1], "{c}");
    assert_fenced(addrs[2], "{b}");
}
