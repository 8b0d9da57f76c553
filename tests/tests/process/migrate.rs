//! `MIGRATE` to and from Redis, and to targets that fail.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::thread;
use std::time::Duration;

use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, PortBlock};

use crate::import::contents::{Server, text};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Checks the start of the reply to the last of some commands, which are separated by `; `. `""` is an empty word.
#[track_caller]
fn check(addr: SocketAddr, commands: &str, expected: &str) {
    let (mut connection, mut reply) =
        (Connection::open(addr, TIMEOUT).expect("it runs"), Value::ok());
    for line in commands.split("; ") {
        let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('"').as_bytes()).collect();
        reply = connection.call(&words).expect("it answers");
    }
    let reply = match reply {
        Value::Error(text) => text,
        Value::Array(replies) => text(&replies[0]),
        other => text(&other),
    };
    assert!(reply.starts_with(expected), "{commands}: {reply}");
}

fn migrate(to: SocketAddr, arguments: &str) -> String {
    format!("MIGRATE {} {} {arguments}", to.ip(), to.port())
}

#[test]
fn keys_of_all_leaders_move_to_redis_with_their_deadlines() {
    let (redis, cluster) = (RedisServer::start(), Cluster::new(3));
    let (from, to) = (cluster.ports(1).any_key(), redis.addr());
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 3));
    target.run("CONFIG SET proto-max-bulk-len 4mb");
    source.run_each(100, |i| format!("RPUSH k{i} a {i}"));
    source.call(&[b"SET", b"large", &vec![7; 2 << 20], b"EX", b"5000"]);
    let keys: String = (1..=100).map(|i| format!(" k{i}")).collect();

    let request = migrate(to, &format!("\"\" 3 60000 KEYS large missing k1{keys}"));
    check(cluster.ports(1).listen(), &request, "CROSSSLOT");
    check(from, &request, "OK");
    assert_eq!((source.number("DBSIZE"), target.number("DBSIZE")), (0, 101));
    assert_eq!((target.number("STRLEN large"), target.number("TTL k1")), (2 << 20, -1));
    assert!((1..=5000).contains(&target.number("TTL large")));
    assert_eq!(target.run("LINDEX k100 1"), Value::bulk("100"));
    check(from, &request, "NOKEY");
}

#[test]
fn only_keys_that_the_target_accepts_are_deleted() {
    const REJECTED: &str = "ERR Target instance replied with error:";
    let (redis, cluster) = (RedisServer::start(), Cluster::new(1));
    let (from, to) = (cluster.ports(0).any_key(), redis.addr());
    let (mut source, mut target) = (Server::open(from, 0), Server::open(to, 0));
    source.run("SET a 1");
    source.run("SET b 2");
    target.run("ACL SETUSER mover on >word ~* +select +restore");
    target.run("CONFIG SET requirepass secret");
    for (arguments, expected, counts) in [
        ("a 0 60000", format!("{REJECTED} NOAUTH"), (2, 0)),
        ("a 0 60000 AUTH wrong", format!("{REJECTED} WRONGPASS"), (2, 0)),
        ("a 99 60000 AUTH secret", format!("{REJECTED} ERR DB index"), (2, 0)),
        ("a 0 60000 COPY AUTH secret", "OK".to_owned(), (2, 1)),
        ("\"\" 0 60000 AUTH secret KEYS a b", format!("{REJECTED} BUSYKEY"), (1, 2)),
        ("a 0 60000 REPLACE AUTH2 mover word", "OK".to_owned(), (0, 2)),
    ] {
        check(from, &migrate(to, arguments), &expected);
        assert_eq!((source.number("DBSIZE"), target.number("DBSIZE")), counts, "{arguments}");
    }
}

#[test]
fn a_key_moves_within_its_cluster_but_not_onto_itself() {
    let cluster = Cluster::new(1);
    let addr = cluster.ports(0).any_key();
    let mut source = Server::open(addr, 0);
    source.run("SET k v");
    for to in [addr, cluster.ports(0).listen()] {
        check(addr, &migrate(to, "k 0 60000 REPLACE"), "ERR the target of MIGRATE is the selected");
    }
    source.run("ACL SETUSER user on >word ~k %R~readable +@all -info");
    check(
        addr,
        &migrate(addr, "k 0 60000 REPLACE AUTH2 user word"),
        "ERR a key or its leader changed",
    );
    for arguments in ["readable 1 60000", "\"\" 1 60000 KEYS other keys k"] {
        check(addr, &format!("AUTH user word; {}", migrate(addr, arguments)), "NOPERM");
    }
    let request = migrate(addr, "\"\" 1 60000 KEYS k");
    check(addr, &format!("MULTI; GET k; {request}"), "ERR MIGRATE cannot be atomic");
    let mut target = Server::open(addr, 1);
    target.run("SET other v");
    check(addr, &format!("AUTH user word; MULTI; {request}; EXEC"), "OK");
    assert_eq!((source.number("EXISTS k"), target.run("GET k")), (0, Value::bulk("v")));
}

/// Migrates the key `k` to a server that gets its reply to `RESTORE` from a function.
#[track_caller]
fn check_with_target(
    from: SocketAddr,
    restore: impl FnOnce() -> String + Send + 'static,
    expected: &str,
) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let request = migrate(listener.local_addr().expect("it is bound"), "k 1 60000 REPLACE");
    #[expect(clippy::disallowed_methods, reason = "a scope would hang if the node never connects")]
    let target = thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        stream.write_all(b"+OK\r\n")?;
        let mut lines = BufReader::new(&stream).split(b'\n').map_while(Result::ok);
        assert!(lines.any(|line| line == b"REPLACE\r"));
        stream.write_all(restore().as_bytes())
    });
    check(from, &request, expected);
    let _may_be_closed = target.join().expect("no panic");
}

#[test]
fn a_key_stays_if_it_changes_or_the_target_fails() {
    let cluster = Cluster::new(1);
    let from = cluster.ports(0).any_key();
    Server::open(from, 0).run("SET k old");
    let write = move || {
        Server::open(from, 0).run("SET k new");
        "+OK\r\n".to_owned()
    };
    check_with_target(from, write, "ERR a key or its leader changed");
    for reply in ["", "+QUEUED\r\n", "HTTP/1.1 400\r\n", "*999999999\r\n", &"+".repeat(50_000)] {
        let reply = reply.to_owned();
        check_with_target(from, || reply, "IOERR");
    }
    let (silent, unused) = (TcpListener::bind("127.0.0.1:0").unwrap(), PortBlock::reserve());
    for to in [silent.local_addr().unwrap(), unused.ports(0).listen()] {
        check(from, &migrate(to, "k 0 50"), "IOERR");
    }
    check(from, "GET k", "new");
}

#[test]
fn a_stream_stays_if_a_group_reads_it_meanwhile() {
    let cluster = Cluster::new(1);
    let from = cluster.ports(0).any_key();
    Server::open(from, 0).run("XADD k 1 field value");
    Server::open(from, 0).run("XGROUP CREATE k group 0");
    let read = move || {
        Server::open(from, 0).run("XREADGROUP GROUP group consumer STREAMS k >");
        "+OK\r\n".to_owned()
    };
    check_with_target(from, read, "ERR a key or its leader changed");
    check(from, "TYPE k", "stream");
}

#[test]
fn keys_move_from_redis_cluster_and_back() {
    let (cluster, [node]) = (Cluster::new(1), RedisServer::cluster());
    let (redis, hoard) = (node.addr(), cluster.ports(0).listen());
    Server::open(redis, 0).run("HSET k field value");
    for (from, to) in [(redis, hoard), (hoard, redis)] {
        check(from, &migrate(to, "k 0 60000"), "OK");
        check(to, "HGET k field", "value");
        check(from, "TYPE k", "none");
    }
}
