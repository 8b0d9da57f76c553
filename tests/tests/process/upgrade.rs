//! Rolling upgrades from the real binary of release 0.1.0.
//!
//! `UPGRADE_NODES="2 3 5"` sets the sizes of the clusters; the default is 3.

use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use scatterhoard_check::history::{lost_writes, summarize};
use scatterhoard_check::linear;
use scatterhoard_pending::{
    Identifier, Operation, OperationV2, Outcome, ProducerId, Reply, Request, RequestV2, Row,
};
use scatterhoard_tests::process::client::{CallOutcome, Client};
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::tool;
use scatterhoard_tests::process::workload::Workload;
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, release_path, wait_until};

use crate::encrypted_peers::SecretFile;

/// Timeout for a cluster on a busy machine to recover by itself.
const TIMEOUT: Duration = Duration::from_secs(60);

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('answer', function() return 42 end)";

/// Writes of all types, each with a read that shows its result.
const DATA: [(&str, &str); 12] = [
    ("SET string text PXAT 99999999999999", "PEXPIRETIME string"),
    ("APPEND string more", "GET string"),
    ("HSET hash a 1 b 2", "HMGET hash a b"),
    ("HPEXPIREAT hash 19999999999999 FIELDS 1 a", "HPEXPIRETIME hash FIELDS 2 a b"),
    ("RPUSH list a b c", "LRANGE list 0 -1"),
    ("SADD set a b c", "SMISMEMBER set a c d"),
    ("ZADD sorted 1.5 a 2 b", "ZRANGE sorted 0 -1 WITHSCORES"),
    ("XADD stream 1-1 field value", "XRANGE stream - +"),
    ("XGROUP CREATE stream group 0", "XINFO GROUPS stream"),
    ("PFADD visitors a b c", "PFCOUNT visitors"),
    ("BF.ADD filter item", "BF.EXISTS filter item"),
    ("HOARD.SET tagged value TAGS 1 red", "GET tagged"),
];

fn old_binary() -> PathBuf {
    release_path("5078941")
}

#[test]
fn a_cluster_is_upgraded_under_load_with_a_kill_and_a_rollback() {
    let sizes = env::var("UPGRADE_NODES").unwrap_or_else(|_| "3".to_owned());
    for size in sizes.split_whitespace() {
        upgrade_under_load(size.parse().expect("a number of nodes"));
    }
}

fn upgrade_under_load(nodes_count: usize) {
    let (old, secret) = (old_binary(), SecretFile::new("upgrade"));
    let flags = ["--min-replicas", "1", "--secret-file", secret.path()];
    let mut cluster = Cluster::of_binary(&old, nodes_count, &flags);
    let (created, data) = (cluster.status(0)["cluster"].clone(), write_data(&cluster, 0));
    let workload = Workload::new(nodes_count as u64);
    let (listens, any_keys) = (cluster.listen_addrs(), cluster.any_key_addrs());
    thread::scope(|scope| {
        for number in 0..4 {
            let seeds = if number < 2 { &listens } else { &any_keys };
            let (workload, seeds) = (&workload, seeds.clone());
            scope.spawn(move || workload.run_client(number, seeds, number == 1));
        }
        let _finish = workload.stop_on_drop();
        let step = |cluster: &mut Cluster, node, binary: &Path| {
            cluster.start_binary(node, binary);
            cluster.wait_ready();
            let done = workload.done_count();
            wait_until("clients are served", TIMEOUT, || workload.done_count() > done + 300);
            for node in 0..nodes_count {
                assert_eq!(cluster.status(node)["cluster"], created);
                assert_eq!(read_data(cluster, node), data, "at node {node}");
            }
        };
        assert!(cluster.stop(0).success());
        step(&mut cluster, 0, hoard_path());
        assert!(cluster.log(0).contains("peer connection is not encrypted"));
        let refused = cluster.hoard(0, "upgrade");
        assert_eq!(refused.status, Some(1));
        assert!(refused.stderr.contains("install the new release there first"), "{refused:?}");
        for node in 1..nodes_count {
            cluster.kill(node);
            step(&mut cluster, node, hoard_path());
        }
        let text = cluster.hoard(0, "status").expect_success();
        assert!(
            text.contains("A rollback is possible until the upgrade to version 2, in about"),
            "{text}"
        );

        cluster.kill(0);
        step(&mut cluster, 0, &old);
        assert!(cluster.stop(0).success());
        step(&mut cluster, 0, hoard_path());
        // The earlier release logs this for encrypted gossip.
        assert!((0..nodes_count).all(|node| !cluster.log(node).contains("gossip version")));
        complete_upgrade(&cluster, 0);

        let last = nodes_count - 1;
        assert!(cluster.stop(last).success());
        cluster.start_binary(last, &old);
        wait_until("the old release stops", TIMEOUT, || cluster.exit_status(last).is_some());
        assert!(cluster.log(last).contains("a rollback is not possible"), "{}", cluster.log(last));
        step(&mut cluster, last, hoard_path());
    });
    assert_no_write_is_lost(&workload, &listens);

    let mut client = cluster.client();
    client.execute_with_retries(&[b"HOARD.INVALIDATE", b"TAG", b"red"]);
    assert_eq!(client.execute_with_retries(&[b"GET", b"tagged"]), Value::Bulk(None));
}

/// Checks the history of a workload that has stopped.
pub(crate) fn assert_no_write_is_lost(workload: &Workload, listens: &[SocketAddr]) {
    assert_eq!(workload.read_all(listens), [""; 0], "unread keys");
    assert_eq!(workload.invalid_replies(), [""; 0]);
    let history = workload.recorder().history();
    println!("{} nodes: {:?}", listens.len(), summarize(&history));
    let lost = lost_writes(&history);
    assert!(lost.lost.is_empty(), "acknowledged writes are gone: {:?}", lost.lost);
    assert!(lost.checked > 100, "too few writes were read back: {}", lost.checked);
    let verdict = linear::check(&history);
    assert!(verdict.is_linearizable(), "{verdict}");
}

#[test]
fn pending_writes_survive_and_are_multiplied_only_after_the_upgrade() {
    let mut cluster = Cluster::of_binary(&old_binary(), 3, &[]);
    let likes = || Identifier::new("likes").expect("a valid name");
    let registered = queue_reply(pending(&cluster, 0, &Request::Register.into()));
    let Reply::Registered(producer) = registered else { panic!("{registered:?}") };
    let add = write(producer, 1, Operation::add(likes(), 21).into());
    let multiply = write(producer, 2, OperationV2::Multiply { column: likes(), factor: 2 });
    assert_accepted(pending(&cluster, 0, &add));
    for node in 0..3 {
        assert!(cluster.stop(node).success());
        cluster.start(node);
        cluster.wait_ready();
        for asked in 0..3 {
            // The earlier release cannot decode it.
            let code = if asked <= node { "UPGRADE" } else { "ERR" };
            let reply = pending(&cluster, asked, &multiply);
            let Value::Error(text) = &reply else { panic!("{reply:?}") };
            assert!(text.starts_with(code), "{text}");
        }
    }
    complete_upgrade(&cluster, 0);
    // The bucket still knows the producer, and the refusals have not used up its number.
    assert_accepted(pending(&cluster, 1, &multiply));
    cluster.assert_alive();
}

fn post() -> Row<'static> {
    Row::new("posts", [("id", 1_i64)]).expect("a valid row")
}

fn write(producer: ProducerId, sequence: u64, operation: OperationV2<'_>) -> RequestV2<'_> {
    RequestV2::Write { producer, sequence, operations: vec![(post(), operation)] }
}

fn pending(cluster: &Cluster, node: usize, request: &RequestV2<'_>) -> Value {
    let (bucket, mut encoded) = (format!("likes:{}", post().bucket().number()), Vec::new());
    request.encode(&mut encoded);
    let mut client = Client::new(vec![cluster.ports(node).any_key()]);
    client.execute_with_retries(&[b"HOARD.PENDING", bucket.as_bytes(), &encoded])
}

fn queue_reply(reply: Value) -> Reply {
    let Value::Bulk(Some(bytes)) = reply else { panic!("{reply:?}") };
    Reply::decode(&bytes).expect("a valid reply")
}

#[track_caller]
fn assert_accepted(reply: Value) {
    let reply = queue_reply(reply);
    let Reply::Written(outcomes) = &reply else { panic!("{reply:?}") };
    assert!(matches!(outcomes.iter().next(), Some(Outcome::Accepted)), "{reply:?}");
}

#[test]
fn a_single_node_is_upgraded_with_a_temporary_second_one() {
    let mut cluster = Cluster::of_binary(&old_binary(), 1, &[]);
    let data = write_data(&cluster, 0);
    let second = cluster.add_node(&["--join", &cluster.ports(0).peer().to_string()]);
    wait_until("it is a member", TIMEOUT, || cluster.members_count(0) == 2);
    cluster.wait_ready();
    assert!(cluster.stop(0).success());
    cluster.start(0);
    cluster.wait_ready();
    assert!(cluster.stop(second).success());
    complete_upgrade(&cluster, 0);
    assert_eq!(read_data(&cluster, 0), data);
}

#[test]
fn an_old_node_that_returns_after_the_upgrade_serves_no_stale_value() {
    let mut cluster = Cluster::of_binary(&old_binary(), 3, &["--replace-after", "8s"]);
    write_data(&cluster, 0);
    for node in 0..2 {
        assert!(cluster.stop(node).success());
        cluster.start(node);
        cluster.wait_ready();
    }
    cluster.pause(2);
    wait_until("it is removed", TIMEOUT, || cluster.members_count(0) == 2);
    complete_upgrade(&cluster, 0);
    let keys: Vec<_> = (0..30).map(|number| format!("late:{number}")).collect();
    let mut client = Client::new(vec![cluster.ports(0).any_key()]);
    for key in &keys {
        assert_eq!(client.execute_with_retries(&[b"SET", key.as_bytes(), b"new"]), Value::ok());
    }
    cluster.resume(2);
    let mut late = Client::new(vec![cluster.ports(2).any_key()]);
    for key in &keys {
        if let CallOutcome::Answered(reply) = late.execute(&[b"GET", key.as_bytes()]) {
            assert_eq!(reply, Value::bulk("new"));
        }
    }
    cluster.kill(2);
    cluster.start(2);
    cluster.wait_ready();
    assert_eq!(cluster.status(2)["cluster_version"]["active"], 2);
    assert_eq!(late.execute_with_retries(&[b"GET", b"string"]), Value::bulk("textmore"));
}

fn complete_upgrade(cluster: &Cluster, node: usize) {
    let text = cluster.hoard(node, "upgrade").expect_success();
    assert!(text.starts_with("Cluster version 2 is active. No rollback"), "{text}");
    let metrics = http_get(cluster.ports(node).http(), "/metrics").expect("it answers").body;
    for line in ["hoard_cluster_version 2", "hoard_rollback_possible 0"] {
        assert!(metrics.lines().any(|it| it == line), "{metrics}");
    }
}

/// Writes to the databases 0 and 1, and loads a function. Returns what [`read_data`] finds afterwards.
fn write_data(cluster: &Cluster, node: usize) -> Vec<Value> {
    let addr = cluster.ports(node).any_key();
    let mut client = Client::new(vec![addr]);
    assert_eq!(
        client.execute_with_retries(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]),
        Value::bulk("lib")
    );
    for (write, _) in DATA {
        let reply = call(&mut client, write);
        assert!(!matches!(reply, Value::Error(_)), "{write}: {reply:?}");
    }
    wait_until("database 1 exists", TIMEOUT, || {
        in_database_1(addr, &["SET", "other", "1"]) == "OK\n"
    });
    read_data(cluster, node)
}

fn read_data(cluster: &Cluster, node: usize) -> Vec<Value> {
    let addr = cluster.ports(node).any_key();
    let mut client = Client::new(vec![addr]);
    assert_eq!(call(&mut client, "FCALL answer 0"), Value::Integer(42));
    wait_until("database 1 has its key", TIMEOUT, || {
        in_database_1(addr, &["GET", "other"]) == "1\n"
    });
    DATA.iter().map(|(_, read)| call(&mut client, read)).collect()
}

fn call(client: &mut Client, command: &str) -> Value {
    client.execute_with_retries(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

fn in_database_1(addr: SocketAddr, command: &[&str]) -> String {
    tool::run("redis-cli", [&["-p", &addr.port().to_string(), "-n", "1"], command].concat()).stdout
}
