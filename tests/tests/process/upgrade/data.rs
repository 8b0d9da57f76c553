//! Data of all types that must survive an upgrade, and features that must work during it.

use std::net::SocketAddr;

use scatterhoard_tests::process::client::Client;
use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, hoard_path, tool, wait_until};

use super::TIMEOUT;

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

/// Errors that an election or a slow disk can cause at any time on a busy machine.
pub(super) const PASSING_ERRORS: [&str; 5] =
    ["CLUSTERDOWN", "TRYAGAIN", "NOREPLICAS", "MISCONF", "INDOUBT"];

/// Writes to the databases 0 and 1, and loads a function. Returns what [`read_data`] finds afterwards.
pub(super) fn write_data(cluster: &Cluster, node: usize) -> Vec<Value> {
    let addr = cluster.ports(node).any_key();
    let load: [&[u8]; 4] = [b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY.as_bytes()];
    assert_eq!(Client::new(vec![addr]).execute_with_retries(&load), Value::bulk("lib"));
    for (write, _) in DATA {
        let reply = call(addr, &[write]);
        assert!(!matches!(reply, Value::Error(_)), "{write}: {reply:?}");
    }
    assert_eq!(call(addr, &["SELECT 1", "SET other 1"]), Value::ok());
    read_data(cluster, node)
}

pub(super) fn read_data(cluster: &Cluster, node: usize) -> Vec<Value> {
    let addr = cluster.ports(node).any_key();
    assert_eq!(call(addr, &["FCALL answer 0"]), Value::Integer(42));
    assert_eq!(call(addr, &["SELECT 1", "GET other"]), Value::bulk("1"));
    DATA.iter().map(|(_, read)| call(addr, &[read])).collect()
}

/// The users and moved keys.
#[derive(Default)]
pub(super) struct UsersAndMoves {
    count: usize,
}

impl UsersAndMoves {
    /// Creates a user and moves a key through each node.
    pub(super) fn add(&mut self, cluster: &Cluster) {
        for addr in cluster.any_key_addrs() {
            let name = format!("name{}", self.count);
            for line in [
                format!("ACL SETUSER {name} on >secret ~{name} +get +select"),
                format!("SET {name} moved"),
            ] {
                assert_eq!(call(addr, &[&line]), Value::ok(), "{line}");
            }
            // 0 if it was repeated.
            let reply = call(addr, &[&format!("MOVE {name} 1")]);
            assert!(matches!(reply, Value::Integer(_)), "{reply:?}");
            self.count += 1;
        }
    }

    /// Checks all users and keys at each node.
    pub(super) fn verify(&self, cluster: &Cluster) {
        for addr in cluster.any_key_addrs() {
            for number in 0..self.count {
                let auth = format!("AUTH name{number} secret");
                let get = format!("GET name{number}");
                wait_until(&auth, TIMEOUT, || call(addr, &[&auth]) == Value::ok());
                assert_eq!(call(addr, &[&auth, &get]), Value::Bulk(None), "{get}");
                assert_eq!(call(addr, &[&auth, "SELECT 1", &get]), Value::bulk("moved"), "{get}");
                let denied = call(addr, &[&auth, "GET string"]);
                assert!(
                    matches!(&denied, Value::Error(it) if it.starts_with("NOPERM")),
                    "{denied:?}"
                );
            }
        }
    }
}

/// Sends a command for several slots and an increment through each node.
pub(super) fn use_several_slots(cluster: &Cluster) {
    let divide = "CONFIG SET divide-plain-multi yes";
    assert_eq!(call(cluster.any_key_addrs()[0], &[divide]), Value::ok());
    for addr in cluster.any_key_addrs() {
        let port = addr.port();
        // The bound makes a repetition harmless.
        let increment = format!("INCREX first BYINT {port} UBOUND {port}");
        let reply = call(addr, &[&format!("MSET first 0 second {port}"), &increment]);
        assert!(matches!(reply, Value::Array(_)), "{reply:?}");
        let expected = Value::Array(vec![Value::bulk(port.to_string()); 2]);
        assert_eq!(call(addr, &["MGET first second"]), expected);
    }
}

/// Splits or merges the partitions, and waits for the result.
pub(super) fn reshape(cluster: &mut Cluster, node: usize, partitions_count: usize) {
    let http = cluster.ports(node).http().to_string();
    let args = ["partitions", &partitions_count.to_string(), "--wait", "180s", "--http", &http];
    let _progress = tool::run(hoard_path(), args).expect_success();
    cluster.wait_ready();
}

/// Sends commands on a new connection, and repeats each after a passing error. Returns the last reply.
pub(super) fn call(addr: SocketAddr, lines: &[&str]) -> Value {
    let mut connection = Connection::open(addr, TIMEOUT).expect("it listens");
    let mut reply = Value::ok();
    for line in lines {
        assert_eq!(reply, Value::ok(), "before {line}");
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        wait_until(line, TIMEOUT, || {
            reply = connection.call(&words).expect("it answers");
            !matches!(&reply, Value::Error(text) if PASSING_ERRORS.iter().any(|it| text.starts_with(it)))
        });
    }
    reply
}
