//! `hoard import`, with real servers as its sources.

pub(crate) mod contents;
mod files;
mod follow;
mod sources;
mod verify;

use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::Duration;

use scatterhoard_pending::{Identifier, Operation, Reply, Request, Row};
use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::Value;
use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, PortBlock};
use scatterhoard_tests::process::{hoard_path, release_path, sleep_for, wait_until};

use self::contents::{Server, assert_same, fill, text};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(90);

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('seven', function() return 7 end)";

fn import(from: impl ToString, to: impl ToString, flags: &[&str]) -> ToolOutput {
    let (from, to) = (from.to_string(), to.to_string());
    tool::run(hoard_path(), ["import", "--from", &from, "--to", &to].iter().chain(flags))
}

#[track_caller]
fn assert_fails(output: &ToolOutput, status: i32, error: &str) {
    assert!(output.status == Some(status) && output.stderr.contains(error), "{output:?}");
}

fn any_key(cluster: &Cluster) -> SocketAddr {
    cluster.ports(0).any_key()
}

#[test]
fn all_types_databases_and_functions_of_redis_are_copied() {
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    for database in [0, 15] {
        fill(&mut Server::open(redis.addr(), database));
    }
    Server::open(redis.addr(), 0).call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    let count = Server::open(redis.addr(), 0).number("DBSIZE");

    let out = import(format!("redis://{}", redis.addr()), any_key(&cluster), &[]).expect_success();
    let counts = format!("{} keys (database 0: {count}, database 15: {count})", 2 * count);
    assert!(out.starts_with(&format!("copied {counts} and 1 function library in ")), "{out}");
    for database in [0, 15] {
        assert_same(&[redis.addr()], any_key(&cluster), database);
    }
    assert_eq!(Server::open(any_key(&cluster), 0).number("FCALL seven 0"), 7);
}

#[test]
fn a_user_without_dump_gets_the_same_copy_and_its_password_is_never_printed() {
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let mut source = Server::open(from, 0);
    fill(&mut source);
    source.run("ACL SETUSER reader on >s3cret@/ ~* +@read +@connection +info +time +function|list -dump -memory");
    source.run("ACL SETUSER default off");

    for (url, flag, status, error) in [
        (format!("{from}"), "--replace", 1, "needs a password"),
        (
            format!("redis://reader:s3cret@{from}"),
            "--replace",
            1,
            "rejected the user or the password",
        ),
        (format!("rediss://reader:s3cret@{from}"), "--replace", 1, "without TLS"),
        ("redis://reader:s3cret".to_owned(), "--replace", 2, "invalid --from"),
        (format!("{from}"), "redis://:s3cret@127.0.0.1:1", 2, "each URL needs --from or --to"),
    ] {
        let output = import(url, to, &[flag]);
        assert_fails(&output, status, error);
        assert!(!format!("{output:?}").contains("s3cret"), "{output:?}");
    }
    let _copied = import(format!("redis://reader:s3cret%40%2F@{from}"), to, &[]).expect_success();
    source.run("ACL SETUSER default on");
    assert_same(&[from], to, 0);
}

#[test]
fn a_wrong_target_is_refused_and_replace_overwrites_only_the_same_names() {
    let (redis, other_redis, cluster) =
        (RedisServer::start(), RedisServer::start(), Cluster::new(2));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    source.run("SET string new");
    source.run_each(2000, |i| format!("RPUSH list {i}"));
    target.run("SET string old");
    target.run("SET other old");
    target.run_each(2000, |_| "RPUSH list old".to_owned());
    target.run("EXPIRE list 1000");

    assert_fails(&import(from, to, &[]), 1, "the target has 3 keys in database 0");
    for (from, to, error) in [
        (from, cluster.ports(0).listen(), "is a cluster port"),
        (to, other_redis.addr(), "not a node of Scatterhoard"),
        (cluster.ports(0).listen(), to, "the same server as --from"),
        (cluster.ports(1).any_key(), to, "nodes of the same cluster"),
        (cluster.ports(1).listen(), to, "nodes of the same cluster"),
    ] {
        assert_fails(&import(from, to, &["--replace"]), 1, error);
    }
    assert_eq!((target.number("DBSIZE"), target.run("GET string")), (3, Value::bulk("old")));

    let _copied = import(from, to, &["--replace"]).expect_success();
    assert_eq!(target.number("DEL other"), 1);
    assert_same(&[from], to, 0);

    Server::open(from, 2).run("SET second 2");
    assert_fails(&import(from, format!("{to}/1"), &[]), 1, "keys in the databases 0, 2");
    let output = import(format!("{from}/2"), format!("{to}/1"), &[]);
    assert_fails(&output, 0, "database 0 with 2 keys is not copied");
    assert_eq!(Server::open(to, 1).run("KEYS *"), Value::Array(vec![Value::bulk("second")]));
}

#[test]
fn what_does_not_fit_into_the_target_fails_the_import() {
    let (redis, cluster) = (RedisServer::start(), Cluster::with_flags(1, &["--max-value", "1kb"]));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    source.call(&[b"SET", b"long\x1b[2J\n", &[b'x'; 1025]]);
    source.run_each(5000, |i| format!("RPUSH long-element {i}"));
    source.call(&[b"RPUSH", b"long-element", &[b'x'; 1025]]);
    source.run_each(900, |i| format!("SADD long-payload member{i}"));

    let output = import(from, to, &["--skip-unsupported"]);
    assert_fails(&output, 1, "2 items were left out");
    for key in [r"long\x1b[2J\x0a", "long-element"] {
        let line = format!(
            "left out: key \"{key}\" of database 0: 1025 bytes are more than --max-value 1kb"
        );
        assert!(output.stdout.contains(&line), "{output:?}");
    }
    assert_eq!((target.number("DBSIZE"), target.number("SCARD long-payload")), (1, 900));

    source.run("FLUSHALL");
    source.run_each(20_000, |i| format!("SET key{i} {i:01000}"));
    target.run("CONFIG SET maxmemory 8mb maxmemory-policy noeviction");
    assert_fails(&import(from, to, &["--replace"]), 1, "the target is full");
    target.run("CONFIG SET maxmemory-policy allkeys-lru");
    assert_fails(&import(from, to, &["--replace"]), 1, "of the 20000 copied keys");
}

#[test]
fn all_shards_of_redis_cluster_are_copied_while_a_slot_migrates() {
    let (cluster, nodes) = (Cluster::new(1), RedisServer::cluster::<2>());
    let addrs = nodes.each_ref().map(RedisServer::addr);
    let [mut first, mut second] = addrs.map(|addr| Server::open(addr, 0));
    for node in [&mut first, &mut second] {
        node.call(&[b"FUNCTION", b"LOAD", LIBRARY.as_bytes()]);
    }
    // The slots of these tags are 3300, 7365 and 15495.
    first.run_each(1500, |i| format!("SET {{b}}{i} {i}"));
    first.run("MSET {c}moved 1 {c}last 2");
    second.run_each(1500, |i| format!("HSET {{a}}{i} field {i}"));
    let [first_id, second_id] =
        [&mut first, &mut second].map(|node| text(&node.run("CLUSTER MYID")));
    second.run(&format!("CLUSTER SETSLOT 7365 IMPORTING {first_id}"));
    first.run(&format!("CLUSTER SETSLOT 7365 MIGRATING {second_id}"));
    let migrate = |key| format!("MIGRATE 127.0.0.1 {} {key} 0 60000", addrs[1].port());
    first.run(&migrate("{c}moved"));

    let (to, mut target) = (any_key(&cluster), Server::open(any_key(&cluster), 0));
    let out = thread::scope(|scope| {
        let running = scope.spawn(|| import(addrs[0], to, &[]));
        wait_until("the other slots are copied", TIMEOUT, || target.number("DBSIZE") >= 3000);
        first.run(&migrate("{c}last"));
        for node in [&mut second, &mut first] {
            node.run(&format!("CLUSTER SETSLOT 7365 NODE {second_id}"));
        }
        running.join().unwrap().expect_success()
    });
    assert!(out.starts_with("copied 3002 keys and 1 function library"), "{out}");
    assert_same(&addrs, to, 0);
}

/// Imports a long list into three nodes, and calls `disturb` when they have a part of it.
fn import_with_fault(disturb: impl FnOnce(&mut Cluster)) {
    const LENGTH: i64 = 300_000;
    let (redis, mut cluster) = (RedisServer::start(), Cluster::new(3));
    let (from, to) = (redis.addr(), cluster.any_key_addrs());
    let (mut source, mut target) = (Server::open(from, 1), Server::open(to[1], 1));
    let script = format!("for i = 1, {LENGTH} do redis.call('RPUSH', 'list', i) end");
    source.call(&[b"EVAL", script.as_bytes(), b"0"]);
    Server::open(from, 2).run_each(3000, |i| format!("RPUSH key{i} a b"));

    let out = thread::scope(|scope| {
        let running = scope.spawn(|| import(from, to[0], &["--to", &to[1].to_string()]));
        wait_until("a part of the list is copied", TIMEOUT, || target.number("LLEN list") > 0);
        source.run("CLIENT PAUSE 1000");
        assert!(target.number("LLEN list") < LENGTH, "the import was not interrupted");
        disturb(&mut cluster);
        running.join().expect("the import ends in time").expect_success()
    });
    assert!(out.starts_with("copied 3001 keys") && out.contains("sent again"), "{out}");
    for database in [1, 2] {
        assert_same(&[from], to[1], database);
    }
}

#[test]
fn a_set_is_sent_again_if_its_first_parts_disappear_as_by_eviction() {
    const LENGTH: i64 = 300_000;
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    let (from, to) = (redis.addr(), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    let script = format!("for i = 1, {LENGTH} do redis.call('SADD', 'set', i) end");
    source.call(&[b"EVAL", script.as_bytes(), b"0"]);
    thread::scope(|scope| {
        let running = scope.spawn(|| import(from, to, &[]));
        wait_until("a part of the set is copied", TIMEOUT, || target.number("SCARD set") > 0);
        source.run("CLIENT PAUSE 1000");
        assert!(target.number("SCARD set") < LENGTH, "the import was not interrupted");
        target.run("DEL set");
        let _summary = running.join().expect("the import ends in time").expect_success();
    });
    assert_eq!(target.number("SCARD set"), LENGTH);
}

#[test]
fn an_import_continues_with_another_node_when_its_node_is_killed() {
    import_with_fault(|cluster| cluster.kill(0));
}

#[test]
fn a_list_is_sent_again_after_its_partition_had_no_majority() {
    import_with_fault(|cluster| {
        [1, 2].into_iter().for_each(|node| cluster.pause(node));
        // Longer than the pause of the source and `--write-timeout` together.
        sleep_for(Duration::from_secs(5));
        [1, 2].into_iter().for_each(|node| cluster.resume(node));
    });
}

#[test]
fn both_ports_of_another_cluster_are_sources_and_tagged_keys_are_left_out() {
    let (old, cluster) = (Cluster::new(2), Cluster::new(1));
    let (from, to) = (any_key(&old), any_key(&cluster));
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    fill(&mut source);
    source.run("HPEXPIREAT small-hash 4000000000000 FIELDS 1 f1");
    source.run("HPEXPIREAT large-hash 4000000000001 FIELDS 1 f1");
    source.run("HOARD.SET tagged value TAGS 1 tag");
    Server::open(from, 3).run("SET third 3");

    let output = import(old.ports(0).listen(), to, &[]);
    assert_fails(&output, 1, "2 items were left out");
    assert!(output.stdout.contains("the any-key port has 1 key"), "{output:?}");
    assert!(output.stdout.contains("key \"tagged\" of database 0: its tags"), "{output:?}");
    assert_eq!(target.number("EXISTS tagged"), 0);
    assert_eq!(target.number("DBSIZE"), source.number("DBSIZE") - 1);

    target.run("FLUSHALL");
    let _copied = import(from, to, &["--drop-tags"]).expect_success();
    assert_same(&[from], to, 0);
    assert_same(&[from], to, 3);
    for key in ["small-hash", "large-hash"] {
        let deadlines = format!("HPEXPIRETIME {key} FIELDS 2 f1 f2");
        assert_eq!(target.run(&deadlines), source.run(&deadlines));
    }
}

#[test]
fn keys_at_the_other_port_of_the_source_fail_an_import_and_a_comparison() {
    let old = Cluster::with_flags(1, &["--any-key-database-0", "unsharded"]);
    let cluster = Cluster::new(1);
    let (from, to) = (any_key(&old), any_key(&cluster));
    Server::open(from, 0).run("SET unsharded v");
    let _complete = import(from, to, &["--replace", "--verify"]).expect_success();

    assert_eq!(old.client().execute_with_retries(&[b"SET", b"sharded", b"v"]), Value::ok());
    for (from, other) in [(from, "cluster"), (old.ports(0).listen(), "any-key")] {
        Server::open(to, 0).run("FLUSHALL");
        for (flag, status) in [("--replace", 1), ("--verify", 3)] {
            let output = import(from, to, &[flag]);
            let is_listed = output.stdout.contains(&format!("the {other} port has 1 key"));
            assert!(output.status == Some(status) && is_listed, "{output:?}");
        }
        for flag in ["--skip-unsupported", "--from-database=0"] {
            let _accepted = import(from, to, &["--replace", "--verify", flag]).expect_success();
        }
    }
    let output = import(old.ports(0).listen(), to, &["--verify", "--from-database=1"]);
    assert_fails(&output, 1, "has only database 0");
}

#[test]
fn pending_writes_are_listed_and_not_copied() {
    let (old, cluster) = (Cluster::new(1), Cluster::new(1));
    let mut source = Server::open(any_key(&old), 0);
    let mut send = |bucket: &[u8], request: Request<'_>| {
        let mut encoded = Vec::new();
        request.encode(&mut encoded);
        let reply = source.call(&[b"HOARD.PENDING", bucket, &encoded]);
        let Value::Bulk(Some(reply)) = reply else { panic!("{reply:?}") };
        Reply::decode(&reply).unwrap()
    };
    send(b"empty:1", Request::Register);
    let Reply::Registered(producer) = send(b"likes:1", Request::Register) else { panic!("no id") };
    let like = Operation::add(Identifier::new("likes").unwrap(), 1);
    let operations = vec![(Row::new("posts", [("id", 1_i64)]).unwrap(), like)];
    send(b"likes:1", Request::Write { producer, sequence: 1, operations });

    let output = import(any_key(&old), any_key(&cluster), &[]);
    assert_fails(&output, 1, "1 item was left out");
    assert!(output.stdout.starts_with("left out: queue \"likes\": pending writes"), "{output:?}");
    assert_eq!(Server::open(any_key(&cluster), 0).run("HOARD.QUEUES"), Value::Array(Vec::new()));
}

mod long {
    mod releases {
        use super::super::*;

        #[test]
        fn the_strings_from_e9a73d1_are_copied_and_its_bloom_filters_are_listed() {
            let (cluster, block) = (Cluster::new(1), PortBlock::reserve());
            let (old, to) = (block.ports(0), any_key(&cluster));
            let mut command = Command::new(release_path("e9a73d1", "hoard"));
            command.current_dir(cluster.dir()).args(["node", "--log", "error"]).args(old.flags());
            let _old_node = cluster.start_program("old", &mut command);
            let ready = ["ready", "--wait", "90s", "--http", &old.http().to_string()];
            let _ready = tool::run(command.get_program(), ready).expect_success();
            let (mut source, mut target) = (Server::open(old.any_key(), 0), Server::open(to, 0));
            source.run_each(5000, |i| format!("SET key{i} {i}"));
            source.run("SET expiring value PXAT 4000000000000");
            source.run("HOARD.SET soft value PX 9000000 SOFT 5000000");
            source.run("HOARD.SET stale value SOFT 1");
            source.run("BF.ADD filter item");

            let listed = "left out: key \"filter\" of database 0: a Bloom filter cannot be copied";
            let output = import(old.listen(), to, &[]);
            assert_fails(&output, 1, "1 item was left out as unsupported");
            assert!(
                output.stdout.contains(listed) && output.stdout.contains("copied 5003 keys"),
                "{output:?}"
            );

            target.run("FLUSHALL");
            let output = import(old.any_key(), to, &["--skip-unsupported"]);
            assert_fails(&output, 0, "does not show which keys have tags");
            assert!(output.stdout.contains(listed), "{output:?}");
            source.run("DEL filter");
            assert_same(&[old.any_key()], to, 0);
            let Value::Array(soft) = target.run("HOARD.GET soft") else { panic!("not an array") };
            assert!(matches!(soft[2], Value::Integer(4_000_000..=5_000_000)), "{soft:?}");
            assert!(format!("{:?}", target.run("HOARD.GET stale")).contains("stale"));
        }
    }
}
