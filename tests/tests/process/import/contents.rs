//! Fills servers with keys, and compares their contents.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use scatterhoard_tests::process::resp::{Connection, Value, encode_command};
use scatterhoard_tests::process::wait_until;

use super::TIMEOUT;

/// Commands of a pipeline: few enough for the buffers of a socket.
const PIPELINE_COUNT: usize = 100;

/// A connection whose commands must succeed.
pub(crate) struct Server(Connection);

impl Server {
    pub(crate) fn open(addr: SocketAddr, database: u8) -> Self {
        let mut server = Self(Connection::open(addr, TIMEOUT).expect("the server runs"));
        server.run(&format!("SELECT {database}"));
        server
    }

    /// Repeats a command that had no effect because a leader was missing.
    pub(crate) fn call(&mut self, words: &[&[u8]]) -> Value {
        let mut reply = Value::ok();
        wait_until("a leader", TIMEOUT, || {
            reply = self.0.call(words).expect("the server answers");
            !matches!(&reply, Value::Error(text) if text.starts_with("CLUSTERDOWN"))
        });
        assert!(!matches!(reply, Value::Error(_)), "{}: {reply:?}", words[0].escape_ascii());
        reply
    }

    pub(crate) fn run(&mut self, line: &str) -> Value {
        self.call(&words(line))
    }

    pub(crate) fn number(&mut self, line: &str) -> i64 {
        let Value::Integer(number) = self.run(line) else { panic!("{line}: not a number") };
        number
    }

    /// Runs a command for each number from 1 to `count`.
    pub(crate) fn run_each(&mut self, count: usize, line: impl Fn(usize) -> String) {
        let commands: Vec<_> = (1..=count).map(|i| encode_command(&words(&line(i)))).collect();
        for commands in commands.chunks(PIPELINE_COUNT) {
            self.0.send_raw(&commands.concat()).expect("the server reads");
            for _ in commands {
                let reply = self.0.receive().expect("the server answers");
                assert!(!matches!(reply, Value::Error(_)), "{}: {reply:?}", line(0));
            }
        }
    }

    /// The elements of the reply to `COMMAND key ARGUMENTS`.
    fn list(&mut self, command: &str, key: &[u8], arguments: &str) -> Vec<Value> {
        elements(self.call(&[words(command), vec![key], words(arguments)].concat()))
    }

    /// The type, deadline and value of each key, in a form that is the same for all servers.
    fn contents(&mut self) -> BTreeMap<String, Vec<Value>> {
        let keys = elements(self.run("KEYS *"));
        let describe = |key: Value| {
            let Value::Bulk(Some(name)) = &key else { panic!("{key:?} is not a key") };
            let kind = self.call(&[b"TYPE", name]);
            let mut all = self.value(&text(&kind), name);
            all.extend([kind, self.call(&[b"PEXPIRETIME", name])]);
            (format!("{key:?}"), all)
        };
        keys.into_iter().map(describe).collect()
    }

    fn value(&mut self, kind: &str, key: &[u8]) -> Vec<Value> {
        let sorted = |mut values: Vec<Value>| {
            values.sort_by_cached_key(|value| format!("{value:?}"));
            values
        };
        let pairs =
            |values: Vec<Value>| values.chunks(2).map(|it| Value::Array(it.to_vec())).collect();
        match kind {
            "string" => vec![self.call(&[b"GET", key])],
            "list" => self.list("LRANGE", key, "0 -1"),
            "set" => sorted(self.list("SMEMBERS", key, "")),
            "hash" => sorted(pairs(self.list("HGETALL", key, ""))),
            "zset" => {
                let mut values = self.list("ZRANGE", key, "0 -1 WITHSCORES");
                for score in values.iter_mut().skip(1).step_by(2) {
                    *score = Value::bulk(text(score).parse::<f64>().expect("a score").to_string());
                }
                values
            }
            _ => self.stream(key),
        }
    }

    fn stream(&mut self, key: &[u8]) -> Vec<Value> {
        let mut all = self.list("XRANGE", key, "- +");
        let names = ["last-generated-id", "max-deleted-entry-id", "entries-added"];
        all.extend(fields(self.list("XINFO STREAM", key, ""), &names));
        for group in self.list("XINFO GROUPS", key, "") {
            let group = fields(elements(group), &["name", "last-delivered-id", "entries-read"]);
            let name = text(&group[0]);
            all.extend(group);
            for consumer in self.list("XINFO CONSUMERS", key, &name) {
                all.extend(fields(elements(consumer), &["name", "pending"]));
            }
            for pending in self.list("XPENDING", key, &format!("{name} - + 100000")) {
                let mut pending = elements(pending);
                let Value::Integer(idle_ms) = pending[2] else { panic!("{pending:?}") };
                pending[2] = Value::Integer(idle_ms / 3_600_000);
                all.extend(pending);
            }
        }
        all
    }
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split_whitespace().map(str::as_bytes).collect()
}

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::Simple(text) => text.clone(),
        Value::Bulk(Some(bytes)) => String::from_utf8_lossy(bytes).into_owned(),
        _ => panic!("{value:?} is not a text"),
    }
}

fn elements(value: Value) -> Vec<Value> {
    let Value::Array(values) = value else { panic!("{value:?} is not an array") };
    values
}

/// The values of these fields of a map.
fn fields(map: Vec<Value>, names: &[&str]) -> Vec<Value> {
    let value =
        |name: &&str| map.chunks(2).find(|pair| text(&pair[0]) == *name).expect(name)[1].clone();
    names.iter().map(value).collect()
}

/// Checks that a database of the target has exactly the keys of the sources.
#[track_caller]
pub(crate) fn assert_same(sources: &[SocketAddr], target: SocketAddr, database: u8) {
    let contents = |&addr: &SocketAddr| Server::open(addr, database).contents();
    let expected: BTreeMap<_, _> = sources.iter().flat_map(contents).collect();
    let found = contents(&target);
    assert!(!expected.is_empty());
    assert_eq!(found.len(), expected.len(), "the number of keys");
    for (key, expected) in &expected {
        let found = found.get(key).unwrap_or_else(|| panic!("{key} is missing"));
        let difference = found.iter().zip(expected).find(|(found, expected)| found != expected);
        assert_eq!((difference, found.len()), (None, expected.len()), "{key}");
    }
}

/// Writes more keys than one `SCAN` returns, and a small and a large collection of each type.
pub(crate) fn fill(server: &mut Server) {
    server.run_each(1200, |i| format!("SET key{i} {i}"));
    server.call(&[b"SET", b"", b""]);
    server.call(&[b"SET", b"\xff\r\n\0", &[0xfe; 500_000], b"PXAT", b"4000000000000"]);
    server.run("PFADD visitors a b c");
    for (size, count) in [("small", 10), ("large", 2500)] {
        server.run_each(count, |i| format!("RPUSH {size}-list {}", i % 7));
        server.run_each(count, |i| format!("SADD {size}-set m{i}"));
        server.run_each(count, |i| format!("HSET {size}-hash f{i} v{i}"));
        server.run_each(count, |i| format!("ZADD {size}-zset {} m{i}", i as f64 / 3.0));
        server.run(&format!("ZADD {size}-zset -inf lowest inf highest"));
        server.run(&format!("PEXPIREAT {size}-set 4000000000123"));
        for name in ["trimmed", "deleted", "emptied"] {
            fill_stream(server, &format!("{size}-{name}"), count);
        }
        server.run(&format!("XTRIM {size}-trimmed MINID 3"));
        server.run(&format!("XDEL {size}-deleted 1-1 5-1 {count}-1"));
        server.run(&format!("XTRIM {size}-emptied MAXLEN 0"));
    }
    server.run("XGROUP CREATE new-stream group 0 MKSTREAM");
}

fn fill_stream(server: &mut Server, key: &str, count: usize) {
    server.run_each(count, |i| format!("XADD {key} {i}-1 n {i} n again"));
    for line in [
        "XGROUP CREATE KEY idle $",
        "XGROUP CREATE KEY busy 0",
        "XGROUP CREATECONSUMER KEY busy unused",
        "XREADGROUP GROUP busy first COUNT 6 STREAMS KEY >",
        "XREADGROUP GROUP busy second STREAMS KEY >",
        "XACK KEY busy 4-1",
        "XCLAIM KEY busy second 0 6-1 IDLE 7300000 RETRYCOUNT 9",
    ] {
        server.run(&line.replace("KEY", key));
    }
}

/// The key `a`, after auxiliary data like that of RediSearch without an index.
pub(crate) const STACK_DUMP: &[u8] = b"REDIS0009\xf7\x81\xb1\xc7\x6d\xca\x97\xb4\xd0\x02\x02\x02\x02\0\0\0\x01a\x011\xff\0\0\0\0\0\0\0\0";
