//! The order of blocked clients and the commands that follow a push, in simulated time.

use std::collections::BTreeSet;
use std::time::Duration;

use scatterhoard_sim::{Cluster, Connection, Port, Task};

use super::databases::{connect, leader_of, send};

const SECOND: Duration = Duration::from_secs(1);

/// Long enough for a command to reach the leader.
const MOMENT: Duration = Duration::from_millis(100);

/// Clients block, and then another one sends commands. All replies are those of Redis.
struct Case {
    /// The blocking commands, and a part of the reply to each.
    blocked: &'static [(&'static str, &'static str)],
    commands: &'static str,
    replies: &'static str,
}

const POP: &[(&str, &str)] = &[("BLPOP {k} 0", "[{k} a]")];
const READ_GROUP: &[(&str, &str)] = &[("XREADGROUP GROUP g one BLOCK 0 STREAMS {k}s >", "[f a]")];
const READ: (&str, &str) = ("XREAD BLOCK 0 STREAMS {k}s $", "[[1-0 [f a]]]");

const fn case(
    blocked: &'static [(&'static str, &'static str)],
    commands: &'static str,
    replies: &'static str,
) -> Case {
    Case { blocked, commands, replies }
}

const CASES: &[Case] = &[
    case(POP, "RPUSH {k} a\nDEL {k}", "1\n0"),
    case(POP, "RPUSH {k} a\nDEL other {k}", "1\n0"),
    case(POP, "RPUSH {k} a b\nLPOP {k}", "2\nb"),
    case(POP, "RPUSH {k} a b\nLTRIM {k} 1 0", "2\nOK"),
    case(POP, "RPUSH {k} a b\nRENAME {k} {k}2\nLRANGE {k}2 0 -1", "2\nOK\n[b]"),
    case(POP, "RPUSH {k} a\nEXPIRE {k} 0", "1\n0"),
    case(POP, "RPUSH {k} a\nSET {k} v", "1\nOK"),
    case(POP, "RPUSH {k} a\nLLEN {k}", "1\n0"),
    case(POP, "RPUSH {k} a\nFLUSHDB", "1\nOK"),
    case(POP, "RPUSH {k} a\nKEYS {k}", "1\n[]"),
    case(POP, "LPUSH {k} a\nLPUSH {k} b", "1\n1"),
    case(POP, "RPUSH {k} a b\nBLMPOP 0 1 {k} LEFT COUNT 2", "2\n[{k} [b]]"),
    case(POP, "RPUSH {k}2 a\nRENAME {k}2 {k}\nDEL {k}", "1\nOK\n0"),
    case(
        POP,
        "MULTI\nRPUSH {k} a\nLLEN {k}\nEXEC\nMULTI\nDEL {k}\nEXEC",
        "OK\nQUEUED\nQUEUED\n[1 1]\nOK\nQUEUED\n[0]",
    ),
    case(
        POP,
        "MULTI\nRPUSH {k} x\nDEL {k}\nEXEC\nRPUSH {k} a\nDEL {k}",
        "OK\nQUEUED\nQUEUED\n[1 1]\n1\n0",
    ),
    case(POP, "EVAL return(redis.call('RPUSH',KEYS[1],'a')) 1 {k}\nDEL {k}", "1\n0"),
    case(POP, "EVAL return(redis.call('RPUSH','{k}','a')) 1 {k}2\nDEL {k}", "1\n0"),
    case(POP, "RPUSH {k} a\nEVAL return(redis.call('DEL',KEYS[1])) 1 {k}", "1\n0"),
    case(POP, "RPUSH {k} a\nEVAL return(redis.call('DEL','{k}')) 0", "1\n0"),
    case(
        &[("BLPOP {k} 0", "[{k} a]"), ("BRPOP {k} 0", "[{k} d]"), ("BLPOP {k} 0", "[{k} b]")],
        "RPUSH {k} a b c d\nLRANGE {k} 0 -1",
        "4\n[c]",
    ),
    case(
        &[("BLPOP {k} 0", "[{k} a]"), ("BLPOP {k} 0", "[{k} b]")],
        "RPUSH {k} a\nDEL {k}\nRPUSH {k} b\nDEL {k}",
        "1\n0\n1\n0",
    ),
    case(&[("BLPOP {k}2 {k} 0", "[{k} a]")], "RPUSH {k} a\nRPUSH {k}2 b\nLLEN {k}2", "1\n1\n1"),
    case(&[("BLMPOP 0 1 {k} LEFT COUNT 5", "[a b]")], "RPUSH {k} a b\nDEL {k}", "2\n0"),
    case(&[("BLMOVE {k} {k}2 LEFT LEFT 0", "a")], "RPUSH {k} a\nLRANGE {k}2 0 -1", "1\n[a]"),
    case(&[("BRPOPLPUSH {k} {k} 0", "a")], "RPUSH {k} a\nLPOP {k}", "1\na"),
    case(
        &[("BLMOVE {k}2 {k}3 LEFT LEFT 0", "a"), ("BLMOVE {k} {k}2 LEFT LEFT 0", "a")],
        "RPUSH {k} a\nLRANGE {k}3 0 -1",
        "1\n[a]",
    ),
    case(&[("BZPOPMIN {k} 0", "{k} a")], "ZADD {k} 1 a\nZREM {k} a", "1\n0"),
    case(&[("BZPOPMIN {k} 0", "{k} a")], "ZADD {k} 2 a\nZADD {k} 1 b", "1\n1"),
    case(&[("BZMPOP 0 1 {k} MAX", "[[a ")], "ZADD {k} 1 a\nDEL {k}", "1\n0"),
    case(&[READ, READ], "XADD {k}s 1 f a\nDEL {k}s", "1-0\n1"),
    case(&[READ], "XADD {k}s 1 f a\nXADD {k}s MAXLEN 1 2 f b", "1-0\n2-0"),
    case(READ_GROUP, "XADD {k}s 1 f a\nXDEL {k}s 1", "1-0\n1"),
    case(READ_GROUP, "XADD {k}s 1 f a\nXACK {k}s g 1", "1-0\n1"),
    case(READ_GROUP, "XADD {k}s 1 f a\nXREADGROUP GROUP g two BLOCK 1 STREAMS {k}s >", "1-0\nnil"),
    case(
        &[("XREADGROUP GROUP g one BLOCK 0 STREAMS {k}s >", "-NOGROUP")],
        "XGROUP DESTROY {k}s g\nXGROUP CREATE {k}s g 0",
        "1\nOK",
    ),
];

/// A cluster in which the database exists, and the leader of `{k}` in it.
fn cluster(seed: u64, nodes_count: usize, database: u8) -> (Cluster, usize) {
    let mut cluster = Cluster::builder(nodes_count).partitions(1).build(seed);
    assert_eq!(send(&mut cluster, (1, database), "DEL {k}"), "0");
    let leader = leader_of(&mut cluster, database);
    (cluster, leader)
}

fn block(cluster: &mut Cluster, (node, database): (usize, u8), command: &str) -> Task<String> {
    let connection = connect(cluster, node, database);
    // Its replies have no maps.
    cluster.send_command(&connection, "HELLO 2");
    let task = cluster.spawn_command(&connection, command);
    cluster.wait(MOMENT);
    task
}

/// Runs all cases, with and without a pipeline, for these nodes of the blocked clients and of the writer.
fn check_cases(cluster: &mut Cluster, database: u8, (waiter, writer): (usize, usize)) {
    let (writer, mut failures) = (connect(cluster, writer, database), Vec::new());
    for (case, is_pipelined) in CASES.iter().flat_map(|case| [(case, false), (case, true)]) {
        cluster.send_command(&writer, "FLUSHDB\nXGROUP CREATE {k}s g $ MKSTREAM");
        // With a timeout, so that a client that is not served does not disturb the next cases.
        let limited = |command: &str| {
            command.replace(" 0", if command.starts_with('X') { " 1000" } else { " 1" })
        };
        let blocked: Vec<_> = case
            .blocked
            .iter()
            .map(|it| block(cluster, (waiter, database), &limited(it.0)))
            .collect();
        let requests =
            if is_pipelined { vec![case.commands] } else { case.commands.lines().collect() };
        let replies: Vec<_> = requests.iter().map(|it| cluster.send_command(&writer, it)).collect();
        let served: Vec<_> = blocked.iter().map(|it| cluster.wait_task(it)).collect();
        // Pushes are held only if that is rare.
        cluster.wait(SECOND);
        let mut expected = served.iter().zip(case.blocked);
        if replies.join("\n") != case.replies || !expected.all(|(reply, it)| reply.contains(it.1)) {
            failures.push(format!("{requests:?} returned {replies:?}, blocked clients {served:?}"));
        }
    }
    assert!(failures.is_empty(), "{} cases:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn a_single_node_serves_blocked_clients_before_later_commands() {
    for database in [0, 1] {
        let (mut cluster, node) = cluster(3250, 1, database);
        check_cases(&mut cluster, database, (node, node));
    }
}

#[test]
fn a_leader_serves_its_blocked_clients_before_later_commands() {
    let (mut cluster, leader) = cluster(3251, 3, 1);
    check_cases(&mut cluster, 1, (leader, leader));
}

#[test]
fn blocked_clients_of_another_node_are_served_before_later_commands() {
    let (mut cluster, leader) = cluster(3252, 3, 0);
    check_cases(&mut cluster, 0, (leader % 3 + 1, leader));
}

#[test]
fn blocked_clients_are_served_before_later_forwarded_commands() {
    let (mut cluster, leader) = cluster(3253, 3, 0);
    check_cases(&mut cluster, 0, (leader, leader % 3 + 1));
    let (mut cluster, leader) = self::cluster(3254, 3, 1);
    check_cases(&mut cluster, 1, (leader % 3 + 1, (leader + 1) % 3 + 1));
}

#[test]
fn a_command_of_a_third_client_does_not_overtake_a_blocked_one() {
    let (mut cluster, leader) = cluster(3255, 3, 1);
    let slow = leader % 3 + 1;
    let [pusher, remover] = [(); 2].map(|()| connect(&mut cluster, leader, 1));
    let client = block(&mut cluster, (slow, 1), "BLPOP {k} 0");
    cluster.slow_down(slow, Duration::from_millis(40));
    assert_eq!(cluster.send_command(&pusher, "RPUSH {k} a"), "1");
    assert_eq!(cluster.send_command(&remover, "DEL {k}"), "0");
    assert_eq!(cluster.wait_task(&client), "[{k} a]");
}

/// The reply, and the simulated time until it arrives.
fn timed(cluster: &mut Cluster, connection: &Connection, commands: &str) -> (String, Duration) {
    let began = cluster.elapsed();
    (cluster.send_command(connection, commands), cluster.elapsed() - began)
}

#[test]
fn the_blocked_clients_of_a_silent_node_delay_only_their_key_and_only_briefly() {
    let (mut cluster, leader) = cluster(3256, 3, 1);
    let (silent, writer) = (leader % 3 + 1, connect(&mut cluster, leader, 1));
    let _blocked = [(); 10].map(|()| block(&mut cluster, (silent, 1), "BLPOP {k} 0"));
    cluster.pause(silent);
    let (replies, time) = timed(&mut cluster, &writer, "RPUSH {k} a\nSET other v\nGET other");
    assert_eq!(replies, "1\nOK\nv");
    assert!(time < MOMENT, "simulated time: {time:?}");
    let (replies, time) = timed(&mut cluster, &writer, &["LLEN {k}"; 100].join("\n"));
    assert_eq!(replies, ["1"; 100].join("\n"), "nothing is popped for a silent client");
    assert!(time < SECOND / 2, "simulated time: {time:?}");
    assert_eq!(cluster.send_command(&writer, "LPOP {k}"), "a");
}

#[test]
fn a_pipeline_of_pushes_does_not_take_a_round_for_each_blocked_client() {
    let (mut cluster, leader) = cluster(3257, 3, 1);
    let producer = connect(&mut cluster, leader, 1);
    let workers = [(); 50].map(|()| block(&mut cluster, (leader % 3 + 1, 1), "BRPOP {k} 0"));
    let pushes: Vec<_> = (0..50).map(|job| format!("LPUSH {{k}} {job}")).collect();
    let (_, time) = timed(&mut cluster, &producer, &pushes.join("\n"));
    assert!(time < 2 * MOMENT, "simulated time: {time:?}");
    let served: BTreeSet<_> = workers.iter().map(|worker| cluster.wait_task(worker)).collect();
    assert_eq!(served, (0..50).map(|job| format!("[{{k}} {job}]")).collect());
}

#[test]
fn nothing_is_popped_for_a_client_that_disconnects_while_its_blocking_command_is_held() {
    let (mut cluster, leader) = cluster(9, 3, 1);
    let silent = leader % 3 + 1;
    let _woken = block(&mut cluster, (silent, 1), "BLPOP {k} 0");
    let [writer, leaving] = [(); 2].map(|()| connect(&mut cluster, leader, 1));
    cluster.pause(silent);
    assert_eq!(cluster.send_command(&writer, "RPUSH {k} a b"), "2");
    cluster.send_without_reply(&leaving, "BLPOP {k} 0");
    cluster.wait(MOMENT);
    cluster.close_connection(&leaving);
    cluster.wait(SECOND);
    assert_eq!(cluster.send_command(&writer, "LLEN {k}"), "2");
}

#[test]
fn nothing_is_delivered_to_a_consumer_that_disconnects_while_its_first_attempt_is_held() {
    let (mut cluster, leader) = cluster(10, 3, 1);
    let silent = leader % 3 + 1;
    let [writer, leaving] = [(); 2].map(|()| connect(&mut cluster, leader, 1));
    assert_eq!(cluster.send_command(&writer, "XGROUP CREATE s g 0 MKSTREAM"), "OK");
    let read = "XREADGROUP GROUP g one BLOCK 0 STREAMS s >";
    let _woken = block(&mut cluster, (silent, 1), read);
    cluster.pause(silent);
    assert_eq!(cluster.send_command(&writer, "XADD s 1 f a"), "1-0");
    cluster.send_without_reply(&leaving, read);
    cluster.wait(MOMENT);
    cluster.close_connection(&leaving);
    cluster.wait(SECOND);
    assert_eq!(cluster.send_command(&writer, "XPENDING s g - + 1"), "[]");
}

#[test]
fn no_script_overtakes_a_blocked_client_in_a_busy_queue() {
    let (mut cluster, leader) = cluster(11, 3, 1);
    let writer = connect(&mut cluster, leader, 1);
    for round in 0..20 {
        let worker = block(&mut cluster, (leader % 3 + 1, 1), "BLPOP {k} 0");
        let lines = "RPUSH {k} a\nEVAL return(redis.call('DEL',KEYS[1])) 1 {k}";
        assert_eq!(cluster.send_command(&writer, lines), "1\n0", "round {round}");
        assert_eq!(cluster.wait_task(&worker), "[{k} a]");
    }
}

#[test]
fn a_blocked_reader_claims_an_entry_when_it_becomes_idle() {
    let cluster = &mut Cluster::builder(3).partitions(1).build(10_603);
    let start = "XGROUP CREATE s g $ MKSTREAM\nXADD s 1-1 f v\nXREADGROUP GROUP g dead STREAMS s >";
    assert!(cluster.send_once(1, start).starts_with("OK\n1-1\n["));
    // At each node, and across the crash of a leader.
    for (node, deliveries_count) in [1, 2, 3, 0].into_iter().zip(1..) {
        let leader = cluster.leader_of("s");
        let connection =
            cluster.open_connection(if node == 0 { leader % 3 + 1 } else { node }, Port::AnyKey);
        let read = "XREADGROUP GROUP g live BLOCK 0 CLAIM 3000 STREAMS s >";
        let reply = cluster.spawn_command(&connection, read);
        cluster.wait(Duration::from_secs(1));
        assert!(!reply.is_done());
        if node == 0 {
            cluster.crash(leader);
        }
        let reply = cluster.wait_task(&reply);
        let words = Vec::from_iter(reply.split([' ', ',', '[', ']']).filter(|it| !it.is_empty()));
        let ["s", "1-1", "f", "v", idle_ms, count] = words[..] else { panic!("{reply}") };
        assert!((3000..3500).contains(&idle_ms.parse().expect("a number")), "{reply}");
        assert_eq!(count, deliveries_count.to_string());
    }
}
