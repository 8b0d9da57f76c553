//! Tests of `hoard bench` as a process, against a node and against `redis-server`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use scatterhoard_launch::{PortBlock, Ports, hoard, redis, wait_until};
use scatterhoard_load::{Connection, Session};
use scatterhoard_resp::Value;
use scatterhoard_tests::process::hoard_path;

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A server with the password `secret`. Killed when this is dropped.
struct Server {
    address: SocketAddr,
    _running: scatterhoard_launch::Server,
    _block: PortBlock,
}

impl Server {
    fn hoard() -> Self {
        Self::start(|ports| hoard::command(hoard_path(), ports))
    }

    fn redis() -> Self {
        Self::start(|ports| redis::command(Path::new("redis-server"), ports))
    }

    fn start(command: fn(Ports) -> Command) -> Self {
        let block = PortBlock::reserve();
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let mut running = scatterhoard_launch::Server::temporary(dir, block.ports(0)).unwrap();
        let mut command = command(running.ports);
        command.args(["--requirepass", "secret"]);
        running.start(command).unwrap();
        let server = Self { address: running.ports.listen(), _running: running, _block: block };
        wait_until("it accepts writes", TIMEOUT, || server.call(0, "DEL ready").is_some());
        server
    }

    fn call(&self, database: u32, line: &str) -> Option<Value> {
        let session = Session { user: None, password: Some("secret".into()), database };
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        Connection::open(self.address, &session).ok()?.call(&words).ok()
    }

    fn bench(&self, flags: &str) -> Child {
        bench_command(&self.address.to_string(), flags).spawn().unwrap()
    }
}

fn bench_command(server: &str, flags: &str) -> Command {
    let mut command = Command::new(hoard_path());
    command.env_clear().args(["bench", server, "--keys", "100", "-c", "3"]);
    command.args(flags.split_whitespace()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Checks the exit code, and returns stdout and stderr.
fn output(bench: Child, code: i32) -> [String; 2] {
    let output = bench.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
}

#[test]
fn a_node_and_redis_are_measured_and_keep_only_their_own_keys() {
    for (server, is_cluster) in [(Server::hoard(), true), (Server::redis(), false)] {
        server.call(0, "SET own 1").unwrap();
        for flags in ["--pipeline 7", "--rate 5000"] {
            let [out, err] =
                output(server.bench(&format!("--password secret --json -n 200 {flags}")), 0);
            assert!(err.contains("hoard-bench:*"), "{err}");
            let report: serde_json::Value = serde_json::from_str(&out).unwrap();
            assert_eq!(report["cluster"], is_cluster);
            for (index, command) in ["SET", "GET"].into_iter().enumerate() {
                let result = &report["results"][index];
                assert_eq!(result["command"], command);
                assert!(result["requests"] == 200 && result["misses"] == 0, "{result}");
            }
            assert_eq!(
                server.call(0, "KEYS *"),
                Some(Value::Array(vec![Value::Bulk("own".into())]))
            );
        }
    }
}

#[test]
fn kept_keys_are_in_the_selected_database() {
    let server = Server::redis();
    output(
        server.bench("--user default --password secret -n 1 --database 2 --keep-keys --prefix p:"),
        0,
    );
    assert_eq!(server.call(2, "STRLEN p:000000000099"), Some(Value::Integer(100)));
}

#[test]
fn each_part_of_a_url_is_used_or_rejected() {
    let server = Server::redis();
    let url = format!("redis://default:secret@{}/3", server.address);
    let mut bench = bench_command(&url, "-n 1 --keep-keys --json");
    let printed = output(bench.env("HOARD_REQUIREPASS", "other").spawn().unwrap(), 0).concat();
    assert!(!printed.contains("secret"), "{printed}");
    assert_eq!(server.call(3, "DBSIZE"), Some(Value::Integer(100)));
    for (url, flags, reason) in [
        (url.clone(), "--database 0", "another database"),
        (url.clone(), "--password other", "another password"),
        (url.replace("redis:", "rediss:"), "", "TLS"),
        (url.replace("/3", "/three"), "", "number of a database"),
    ] {
        let [_, err] = output(bench_command(&url, flags).spawn().unwrap(), 1);
        assert!(err.contains(reason) && !err.contains("secret"), "{err}");
    }
}

#[test]
fn failures_are_explained() {
    let server = Server::redis();
    server.call(0, "CONFIG SET maxmemory 1").unwrap();
    for (flags, reason) in [
        ("", "needs a password"),
        ("--password wrong", "rejected AUTH: WRONGPASS"),
        ("--password secret --database 99", "rejected SELECT"),
        ("--password secret --command set -n 5", "requests failed: 5 × OOM"),
    ] {
        let [_, err] = output(server.bench(flags), 1);
        assert!(err.contains(reason), "{err}");
    }
}

#[test]
fn ctrl_c_prints_the_results_so_far() {
    let server = Server::redis();
    let bench = server.bench("--password secret --duration 1h --rate 100");
    wait_until("a key is written", TIMEOUT, || {
        matches!(server.call(0, "DBSIZE"), Some(Value::Integer(1..)))
    });
    kill_process(Pid::from_child(&bench), Signal::INT).unwrap();
    let [out, _] = output(bench, 130);
    assert!(out.contains("\nSET ") && out.contains("Interrupted") && !out.contains("GET"), "{out}");
    assert_eq!(server.call(0, "DBSIZE"), Some(Value::Integer(0)));
}
