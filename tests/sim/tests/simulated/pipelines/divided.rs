//! `divide-plain-multi`: divided `MSET` and transactions; the rollback of scripts that fail for another slot.

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_sim::{Cluster, Port};
use scatterhoard_store::Policy;

use super::{
    MOMENT, SECOND, codes, connect, entries_count, invalidated, overtakes_count, payloads,
    subscribe, track,
};

/// Turns the setting on. Also returns the leaders of `a`, `b` and `c`. `f` is in the partition of `b`.
fn dividing(mut cluster: Cluster) -> (Cluster, [usize; 3]) {
    assert_eq!(cluster.send_once(1, "CONFIG SET divide-plain-multi yes"), "OK");
    let leaders = ["a", "b", "c"].map(|key| cluster.leader_of(key));
    (cluster, leaders)
}

fn multi(commands: &str) -> String {
    format!("MULTI\n{commands}\nEXEC")
}

fn last(replies: &str) -> String {
    codes(replies).pop().expect("there is one").to_owned()
}

fn exec(cluster: &mut Cluster, node: usize, commands: &str) -> String {
    last(&cluster.send_once(node, &multi(commands)))
}

/// The commands of Django's `set_many`.
fn set_many(prefix: &str, count: usize) -> String {
    let pairs = Vec::from_iter((0..count).map(|at| format!("{prefix}{at} v")));
    let deadlines = Vec::from_iter((0..count).map(|at| format!("EXPIRE {prefix}{at} 900")));
    format!("MSET {}\n{}", pairs.join(" "), deadlines.join("\n"))
}

#[test]
fn a_divided_transaction_has_the_replies_of_an_unsharded_database() {
    let commands = [
        "DEL l".to_owned(),
        "RPUSH l x".to_owned(),
        multi("MSET a 1 b 2 c 3 f 4 a 5\nEXPIRE a 90\nPERSIST a\nPEXPIREAT c 1\nDEL c f x\nSET c 6 PX 9000"),
        multi("SETEX b 90 7\nPSETEX f 9000 8\nSET f 9 KEEPTTL"),
        multi("GET b\nMGET c x a b f a\nGET l\nMGET f\nEXISTS a b x a\nTTL a\nPTTL x"),
        multi("UNLINK a b c\nDEL a\nEXPIREAT f 1\nPEXPIRE f 1"),
    ]
    .join("\n");
    for count in [1, 3] {
        let (mut cluster, _) = dividing(Cluster::builder(count).build(6900));
        let expected = cluster.send_once(1, &format!("SELECT 1\n{commands}"));
        assert!(expected.contains("[7 [6 nil 5 7 9 5] -WRONGTYPE"), "{expected}");
        for node in 1..=count {
            assert_eq!(cluster.send_once(node, &format!("FLUSHDB\n{commands}")), expected);
        }
    }
}

#[test]
fn only_plain_transactions_are_divided_and_only_on_request() {
    let mut cluster = Cluster::builder(3).build(6901);
    let plain = ["SET a 1\nSET b 1", "SET b 1\nSET f 1", "MSET a 1 b 1", "MGET a b"].map(multi);
    for commands in &plain {
        let replies = cluster.send_once(1, commands);
        assert!(
            replies.contains("-CROSSSLOT") && replies.contains("divide-plain-multi yes"),
            "{replies}"
        );
    }
    let (mut cluster, [_, leader, _]) = dividing(cluster);
    for other in [
        "LPUSH b 7",
        "GET b",
        "SET b 1 NX",
        "SET b 1 GET",
        "SETNX b 1",
        "EXPIRE b 9 GT",
        "PUBLISH news m",
        "CLIENT SETNAME x",
        "EVAL return(1) 1 b",
    ] {
        assert_eq!(
            exec(&mut cluster, 1, &format!("MSET a 1 c 1\n{other}")),
            "-CROSSSLOT",
            "{other}"
        );
    }
    assert_eq!(last(&cluster.send_once(1, &format!("WATCH a\n{}", plain[0]))), "-CROSSSLOT");
    let connection = cluster.open_connection(leader, Port::Cluster);
    for commands in &plain[1..] {
        assert!(cluster.send_command(&connection, commands).contains("-CROSSSLOT"), "{commands}");
    }
    assert_eq!(cluster.send_once(1, "DBSIZE"), "0");
}

#[test]
fn mset_across_slots_is_refused_without_effect_unless_it_is_divided_on_request() {
    for count in [1, 3] {
        let mut cluster = Cluster::builder(count).build(6912);
        for node in 1..=count {
            // `b` and `f` are in one partition.
            for commands in ["MSET a 1 b 1", "MSET b 1 f 1", "CLIENT INDEPENDENT ON\nMSET a 1 b 1"]
            {
                let replies = cluster.send_once(node, commands);
                assert_eq!(last(&replies), "-CROSSSLOT", "{commands}");
                assert!(replies.ends_with("CONFIG SET divide-plain-multi yes"), "{replies}");
            }
            let others = "DBSIZE\nMSET a 1 {a}2 2\nSET b 3\nMGET a b\nEXISTS a b\nTOUCH a b\n\
                          DEL a b\nUNLINK {a}2 b\nSELECT 1\nMSET a 1 b 1";
            assert_eq!(cluster.send_once(node, others), "0\nOK\nOK\n[1 3]\n2\n2\n2\n1\nOK\nOK");
        }
        let (mut cluster, _) = dividing(cluster);
        assert_eq!(cluster.send_once(count, "MSET a 1 b 2\nMGET a b"), "OK\n[1 2]");
    }
}

#[test]
fn no_piece_is_sent_if_a_command_is_invalid_or_forbidden() {
    let (mut cluster, _) = dividing(Cluster::builder(3).build(6902));
    let replies = cluster.send_once(1, &multi("SET a 1\nSET b 1\nEXPIRE b soon"));
    assert!(last(&replies) == "-EXECABORT" && replies.contains("not an integer"), "{replies}");
    let user = connect(&mut cluster, 1, 0);
    let login = "ACL SETUSER u on >p ~a ~b +multi +exec +unlink +set\nAUTH u p";
    assert_eq!(cluster.send_command(&user, login), "OK\nOK");
    assert_eq!(last(&cluster.send_command(&user, &multi("SET a 1\nUNLINK a b"))), "[OK 1]");
    assert_eq!(last(&cluster.send_command(&user, &multi("SET a 1\nSET c 1"))), "-EXECABORT");
    cluster.send_command(&user, "MULTI\nSET a 1\nSET b 1");
    assert_eq!(cluster.send_once(1, "ACL SETUSER u resetkeys ~a"), "OK");
    assert!(cluster.send_command(&user, "EXEC").contains("NOPERM"));
    assert_eq!(cluster.send_once(1, "DBSIZE"), "0");
}

#[test]
fn a_thousand_keys_cost_one_entry_in_each_partition() {
    let (mut cluster, _) = dividing(Cluster::builder(3).build(6903));
    let before = entries_count(&cluster);
    assert_eq!(exec(&mut cluster, 1, &set_many("k", 1000)), format!("[OK{}]", " 1".repeat(1000)));
    assert_eq!(entries_count(&cluster), before + 3);
}

#[test]
fn no_value_is_seen_without_its_deadline_even_if_its_slot_exceeds_a_round() {
    let (mut cluster, [leader, node, _]) = dividing(Cluster::builder(3).build(6904));
    let [observer, writer] = [leader, node].map(|it| connect(&mut cluster, it, 0));
    cluster.send_command(&writer, &format!("MULTI\nSET b 1\n{}", set_many("{a}", 2100)));
    let client = cluster.spawn_command(&writer, "EXEC");
    while !client.is_done() {
        assert_ne!(cluster.send_command(&observer, "TTL {a}2099"), "-1");
    }
    assert_eq!(cluster.wait_task(&client), format!("[OK OK{}]", " 1".repeat(2100)));
}

#[test]
fn a_piece_is_divided_again_if_its_partition_splits() {
    let (mut cluster, _) = dividing(Cluster::builder(3).partitions(2).build(6905));
    let writers = [1, 2, 3].map(|node| (node, connect(&mut cluster, node, 0)));
    let expected = format!("[OK{} 2]", " 1".repeat(12));
    (1..=3).for_each(|node| cluster.hold_tasks_at(node, Failpoint::BeforeSealReport));
    assert!(cluster.set_partitions(1, "4"));
    let is_waiting = |_| {
        let clients = writers.each_ref().map(|(node, writer)| {
            let commands =
                format!("{}\nDEL {node}:0 {node}:1 x", set_many(&format!("{node}:"), 12));
            cluster.spawn_command(writer, &multi(&commands))
        });
        cluster.wait(MOMENT);
        let is_sealed = !clients[0].is_done();
        (1..=3).filter(|_| is_sealed).for_each(|node| cluster.resume(node));
        clients.iter().for_each(|it| assert_eq!(last(&cluster.wait_task(it)), expected));
        is_sealed
    };
    assert!((0..50).any(is_waiting));
}

#[test]
fn only_the_pieces_without_effect_are_retried() {
    for point in [Failpoint::BeforePropose, Failpoint::BeforeReply] {
        let (mut cluster, [other, leader, node]) = dividing(Cluster::builder(3).build(6906));
        let writer = connect(&mut cluster, node, 0);
        cluster.pause_at(leader, point);
        let client =
            cluster.spawn_command(&writer, &multi("DEL a b f\nMSET a 1 b 1 f 1\nEXPIRE f 90"));
        cluster.wait_until("the leader has its piece", |cluster| cluster.is_paused(leader));
        cluster.wait(MOMENT / 4);
        assert_eq!(cluster.send_once(other, "INCR a"), "2");
        cluster.kill(leader);
        assert_eq!(last(&cluster.wait_task(&client)), "[0 OK 1]");
        assert_eq!(cluster.send_command(&writer, "MGET a b f\nPERSIST f"), "[2 1 1]\n1");
    }
}

#[test]
fn the_outcome_is_unknown_if_only_some_pieces_commit() {
    let builder = Cluster::builder(3).replicas(1).maxmemory(64 << 20, Policy::NoEviction);
    let (mut cluster, [full, node, _]) = dividing(builder.build(6907));
    let admin = cluster.open_connection(full, Port::Cluster);
    assert_eq!(cluster.send_command(&admin, "SET a 0\nCONFIG SET maxmemory 1"), "OK\nOK");
    cluster.wait(SECOND);
    assert_eq!(exec(&mut cluster, node, "MSET b 1 a 1\nEXPIRE a 90\nEXPIRE b 90"), "-INDOUBT");
    assert_eq!(cluster.send_once(node, "MGET a b\nTTL a\nPERSIST b"), "[0 1]\n-1\n1");
}

#[test]
fn a_divided_write_is_a_fence_and_a_divided_read_is_none() {
    let (mut cluster, leaders) = dividing(Cluster::builder(3).build(6908));
    for (commands, count) in [
        ("MULTI\nSET a 1\nSET c 1\nEXEC\nLPUSH b 7", 0),
        ("SET a 1\nMULTI\nSET b 1\nSET f 1\nEXEC", 0),
        ("MSET a 1 c 1\nLPUSH b 7", 0),
        ("SET a 1\nMSET c 1 f 1\nSET b 1", 0),
        ("SET a 1\nMSET b 1 c 1", 0),
        ("SET a 1\nMULTI\nGET a\nGET c\nEXEC\nSET b 1", 3),
    ] {
        assert_eq!(overtakes_count(&mut cluster, leaders, commands), count, "{commands}");
    }
}

#[test]
fn a_divided_transaction_tracks_and_invalidates_all_its_keys() {
    let (mut cluster, _) = dividing(Cluster::builder(3).near_reads().build(6909));
    for node in 1..=3 {
        let (tracker, near) = (track(&mut cluster, (node, 0), ""), connect(&mut cluster, node, 0));
        cluster.send_command(&tracker, &multi("GET a\nMGET b c\nTTL f"));
        for value in 0..5 {
            let hits = cluster.metric(node, "hoard_near_hits_total");
            cluster.wait_until("the keys are cached", |cluster| {
                cluster.send_command(&near, "MGET a b c f");
                cluster.metric(node, "hoard_near_hits_total") > hits + 8
            });
            let write = multi(&format!("SET a {value}\nMSET b {value} c {value} f {value}"));
            let replies = cluster.send_command(&near, &format!("{write}\nGET f"));
            assert_eq!(last(&replies), value.to_string());
            assert_eq!(
                invalidated(&mut cluster, &tracker),
                if value == 0 { "a b c f" } else { "" }
            );
        }
    }
}

/// Publishes, pops a job, and stores it in another slot.
const FETCH: &str =
    "redis.call('PUBLISH','news','m');redis.call('RPUSH','b',redis.call('LPOP','a'))";

#[test]
fn a_script_that_ends_with_the_error_for_another_slot_is_rolled_back() {
    let mut cluster = Cluster::builder(3).build(6910);
    let subscriber = subscribe(&mut cluster, 1, Port::AnyKey, "subscribe news");
    let library =
        format!("#!lua name=jobs\nredis.register_function('fetch',function() {FETCH} end)");
    let admin = connect(&mut cluster, 1, 0);
    cluster.send_binary_command(&admin, &[b"FUNCTION", b"LOAD", library.as_bytes()]);
    for call in [
        &format!("EVAL {FETCH} 1 a"),
        &format!("EVAL {FETCH} 0"),
        "FCALL fetch 1 a",
        "EVAL return(redis.pcall('RPUSH','b',redis.call('LPOP','a'))) 1 a",
        "EVAL error(redis.pcall('RPUSH','b',redis.call('LPOP','a')).err) 1 a",
    ] {
        let commands = format!("RPUSH a 1\n{call}\nRPUSH a 2");
        for (node, commands) in
            (1..=3).flat_map(|it| [(it, commands.clone()), (it, multi(&commands))])
        {
            let replies = cluster.send_once(node, &format!("{commands}\nLPOP a 9"));
            assert!(
                replies.contains("CROSSSLOT") && replies.ends_with("\n[1 2]"),
                "{commands}: {replies}"
            );
        }
    }
    assert_eq!(cluster.send_once(1, "PUBLISH news end"), "1");
    assert_eq!(payloads(&mut cluster, &subscriber), ["end"]);
    cluster.wait_converged();
}

#[test]
fn other_scripts_keep_their_writes() {
    let pops = |cluster: &mut Cluster, port, script: &str| {
        let leader = cluster.leader_of("a");
        let connection = cluster.open_connection(leader, port);
        cluster
            .send_command(&connection, &format!("RPUSH a 1\nEVAL {script} 1 a\nDEL a"))
            .ends_with("\n0")
    };
    let mut cluster = Cluster::builder(1).build(6911);
    assert!(pops(&mut cluster, Port::Cluster, FETCH));
    for end in [
        "return(redis.pcall('GET','b').err)",
        "redis.pcall('GET','b');error('other')",
        "error('CROSSSLOT')",
    ] {
        assert!(
            pops(&mut cluster, Port::AnyKey, &format!("redis.call('LPOP','a');{end}")),
            "{end}"
        );
    }
}
