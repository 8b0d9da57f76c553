//! The slow log names the command that took the time, at the node of its client.

use std::time::Duration;

use scatterhoard_tests::process::Cluster;
use scatterhoard_tests::process::resp::{Connection, Value, encode_command};

use super::import::contents::{Server, text};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Writes, and runs until the clock has advanced by a second.
const SCRIPT: &str = "redis.call('INCR',KEYS[1]) local function now() local t=redis.call('TIME') \
                      return t[1]*1e6+t[2] end local start=now() while now()-start<1e6 do end";

fn script() -> Vec<u8> {
    encode_command(&[b"EVAL", SCRIPT.as_bytes(), b"1", b"{k}n"])
}

fn commands(line: &str, count: usize) -> Vec<u8> {
    encode_command(&Vec::from_iter(line.split(' ').map(str::as_bytes))).repeat(count)
}

/// Returns the names of the slow commands of each node, and clears them.
fn take_names(cluster: &Cluster) -> Vec<String> {
    let name = |entry: &Value| match entry {
        Value::Array(parts) if let Value::Array(words) = &parts[3] => text(&words[0]),
        _ => panic!("{entry:?} is no entry"),
    };
    let names = |addr| {
        let mut server = Server::open(addr, 0);
        let Value::Array(entries) = server.run("SLOWLOG GET -1") else { panic!("no list") };
        server.run("SLOWLOG RESET");
        Vec::from_iter(entries.iter().map(name)).join(" ")
    };
    cluster.any_key_addrs().into_iter().map(names).collect()
}

fn check(cluster: &Cluster) {
    let addrs = cluster.any_key_addrs();
    let open = |&addr| Connection::open(addr, TIMEOUT).expect("the node runs");
    let reads = commands("GET {k}n", 100);
    let pipeline = [reads.clone(), script(), reads.clone()].concat();
    let transaction = [commands("MULTI", 1), pipeline.clone(), commands("EXEC", 1)].concat();
    for (node, addr) in addrs.iter().enumerate() {
        for (request, replies_count) in [(&script(), 1), (&pipeline, 201), (&transaction, 203)] {
            let mut client = open(addr);
            let mut others = Vec::from_iter(addrs.iter().map(open));
            client.send_raw(request).expect("the node reads");
            // The first command may overtake the script, and the second one waits for it.
            for waiting in ["INCR {k}n", if node == 0 { "FLUSHDB" } else { "INCR {k}n" }] {
                let write = commands(waiting, 1);
                others.iter_mut().for_each(|it| it.send_raw(&write).expect("the node reads"));
                others.iter_mut().for_each(|it| drop(it.receive().expect("the node answers")));
            }
            (0..replies_count).for_each(|_| drop(client.receive().expect("the node answers")));
            client.call(&[b"PING"]).expect("the node answers");
            let expected = (0..addrs.len()).map(|it| if it == node { "EVAL" } else { "" });
            assert_eq!(take_names(cluster), Vec::from_iter(expected), "{replies_count} replies");
        }
    }
}

#[test]
fn only_the_script_is_slow_and_not_the_commands_that_wait_for_it() {
    for nodes_count in [1, 3] {
        check(&Cluster::with_flags(nodes_count, &["--slow-threshold", "900ms"]));
    }
}

#[test]
fn a_write_to_many_elements_has_its_time_through_every_node() {
    let members = Vec::from_iter((0..10_000).map(|it| it.to_string())).join(" ");
    for nodes_count in [1, 3] {
        let cluster = Cluster::with_flags(nodes_count, &["--slow-threshold", "100us"]);
        for addr in cluster.any_key_addrs() {
            let mut server = Server::open(addr, 0);
            for line in [
                &format!("SADD {{k}}set {members}"),
                "SUNIONSTORE {k}union {k}set",
                "COPY {k}set {k}copy DB 1 REPLACE",
                "SPOP {k}set 9000",
            ] {
                server.run(line);
                let names = take_names(&cluster).join(" ");
                let name = line.split(' ').next().expect("a word");
                assert_eq!(names.matches(name).count(), 1, "{name} in {names}");
            }
        }
    }
}

#[test]
fn the_flag_and_the_setting_of_redis_are_one_threshold() {
    for (flag, usec) in [("off", "-1"), ("250", "250"), ("5ms", "5000")] {
        let cluster = Cluster::with_flags(1, &["--slow-threshold", flag]);
        let name = "slowlog-log-slower-than";
        let reply = Server::open(cluster.any_key_addrs()[0], 0).run(&format!("CONFIG GET {name}"));
        assert_eq!(reply, Value::Array(vec![Value::bulk(name), Value::bulk(usec)]));
    }
}
