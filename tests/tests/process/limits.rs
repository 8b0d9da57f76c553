//! Nodes beyond their resource limits: they report it, and serve as many requests as they can.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value};
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, wait_until};

use super::import::contents::{Server, text};

/// Timeout for a reply or an exit. Long, so that only a node that never answers fails.
const TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn the_client_limit_is_reduced_to_the_available_file_descriptors() {
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    cluster.set_files_max(0, 256 + 20);
    cluster.start(0);
    cluster.wait_ready();
    let log = cluster.log(0);
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("--max-clients")).collect();
    assert_eq!(warnings.len(), 1, "{log}");
    for figure in ["requested=10000", "clients_max=20", "open_files_max=276"] {
        assert!(warnings[0].contains(figure), "{}", warnings[0]);
    }

    let addr = cluster.listen_addrs()[0];
    let clients_max = Value::Array(vec![Value::bulk("maxclients"), Value::bulk("20")]);
    assert_eq!(execute(addr, "CONFIG GET maxclients"), clients_max);
    let refused = execute(addr, "CONFIG SET maxclients 21");
    let Value::Error(refused) = refused else { panic!("{refused:?} is no error") };
    assert!(refused.starts_with("ERR CONFIG SET failed"), "{refused}");
    assert!(refused.contains("try with 20"), "{refused}");
    assert_eq!(execute(addr, "CONFIG SET maxclients 20"), Value::ok());

    // The node may not have closed the earlier connections yet.
    wait_until("as many clients are served", TIMEOUT, || {
        let mut clients: Vec<_> = (0..21).map(|_| client(addr)).collect();
        let answers: Vec<_> = clients.iter_mut().map(|client| client.call(&[b"PING"])).collect();
        let is_served = |answer: &&io::Result<Value>| matches!(answer, Ok(Value::Simple(pong)) if pong == "PONG");
        let served = answers.iter().filter(is_served).count();
        assert!(served <= 20, "{answers:?}");
        served == 20
    });
}

#[test]
fn a_node_with_too_few_file_descriptors_exits_with_an_error() {
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    cluster.set_files_max(0, 256);
    cluster.start(0);
    let mut ended = None;
    wait_until("the node ends", TIMEOUT, || {
        ended = cluster.exit_status(0);
        ended.is_some()
    });
    assert_eq!(ended.expect("it has").code(), Some(1));
    let log = cluster.log(0);
    assert!(log.contains("hoard: this process may open only 256 files"), "{log}");
}

#[test]
fn clients_that_do_not_read_replies_cannot_exhaust_memory() {
    // Together, the replies are four times the allowed size.
    const VALUE_BYTES: usize = 8 << 20;
    const CLIENTS_COUNT: usize = 512;
    const RESIDENT_KIB_MAX: u64 = 2 << 20;
    let mut cluster = Cluster::new(1);
    let addr = cluster.listen_addrs()[0];
    let value = vec![b'v'; VALUE_BYTES];
    let mut active_client = client(addr);
    assert_eq!(active_client.call(&[b"SET", b"k", &value]).expect("it is done"), Value::ok());

    let mut idle: Vec<_> = (0..CLIENTS_COUNT).map(|_| client(addr)).collect();
    for client in &mut idle {
        client.send_raw(b"GET k\r\n").expect("it is read");
    }
    wait_until("somebody had to go", TIMEOUT, || {
        let reply = active_client.call(&[b"INFO", b"stats"]).expect("small commands are served");
        let Value::Bulk(Some(reply)) = reply else { panic!("{reply:?} is no text") };
        let reply = String::from_utf8_lossy(&reply);
        let count = reply.lines().find_map(|line| line.strip_prefix("evicted_clients:"));
        // The number of clients beyond the limit, minus those whose replies fit into kernel buffers.
        count.and_then(|count| count.trim().parse::<usize>().ok()).expect("a number") > 200
    });
    let kept = active_client.call(&[b"GET", b"k"]).expect("who reads is served");
    assert_eq!(kept, Value::bulk(value));
    let peak = peak_kib(cluster.pid(0));
    assert!(peak < RESIDENT_KIB_MAX, "{peak} KiB for clients that do not read");
    cluster.assert_alive();
}

#[test]
fn full_nodes_stay_within_the_documented_memory_while_one_is_paused() {
    // docs/operate/sizing.md, "Memory".
    const MAXMEMORY_KIB: u64 = 100 << 10;
    const RESIDENT_KIB_MAX: u64 = MAXMEMORY_KIB * 18 / 10 + (256 << 10);
    // The paused node stays a member, however long the writes take.
    let flags = "--maxmemory 100mb --maxmemory-policy allkeys-lru --replace-after 1h";
    let mut cluster = Cluster::with_flags(3, &flags.split(' ').collect::<Vec<_>>());
    let addr = cluster.any_key_addrs()[0];
    let mut client = client(addr);
    let value = vec![b'v'; 5000];
    // Three times the available memory. The second third is written while one node is paused, the last one
    // while it catches up.
    for round in 0..3 {
        for number in 0..20_000 {
            let key = format!("{round}:{number}");
            let reply = client.call(&[b"SET", key.as_bytes(), &value]).expect("it is answered");
            // Until other nodes lead the paused node's partitions, writes there have an unknown outcome.
            assert!(reply == Value::ok() || round == 1, "{key}: {reply:?}");
        }
        match round {
            0 => cluster.pause(2),
            1 => cluster.resume(2),
            _ => {}
        }
    }
    cluster.wait_ready();
    for node in 0..3 {
        let peak = peak_kib(cluster.pid(node));
        assert!(peak < RESIDENT_KIB_MAX, "node {node} took {peak} KiB");
    }
    cluster.assert_alive();
}

#[test]
fn a_node_whose_log_is_not_read_serves_clients() {
    const COMMANDS_COUNT: usize = 2000;
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    let ports = cluster.ports(0);
    // Keeps the pipe open: a write to a closed one would only fail.
    let (_unread, log) = io::pipe().expect("descriptors are free");
    let mut command = Command::new(hoard_path());
    command.args(["node", "--log", "openraft=trace", "--listen", &ports.listen().to_string()]);
    command.args(["--peer", &ports.peer().to_string(), "--http", &ports.http().to_string()]);
    command.args(["--any-key", &ports.any_key().to_string()]).stderr(log);
    let _node = cluster.start_program("unread", &mut command);
    wait_until("it is ready", TIMEOUT, || {
        http_get(ports.http(), "/ready").is_ok_and(|response| response.status == 200)
    });
    let mut client = client(ports.listen());
    // With a tracking client, the writes of a sole replica go through openraft.
    client.call(&[b"CLIENT", b"TRACKING", b"ON", b"BCAST"]).expect("it is answered");
    for _ in 0..COMMANDS_COUNT {
        assert_eq!(client.call(&[b"SET", b"k", b"v"]).expect("it is answered"), Value::ok());
    }
}

/// Peak resident memory of a process.
pub(super) fn peak_kib(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("Linux tells");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("it is there");
    let kib = line.trim().strip_suffix(" kB").expect("in kB");
    kib.parse().expect("a number")
}

fn client(addr: SocketAddr) -> Connection {
    Connection::open(addr, TIMEOUT).expect("the port is open")
}

/// Sends a command on a new connection, and returns the reply.
fn execute(addr: SocketAddr, line: &str) -> Value {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    client(addr).call(&words).expect("it is answered")
}

#[test]
fn resident_memory_grows_like_counted_memory_for_large_values() {
    for value_bytes in [14_000, 16_000, 20_000, 32_000] {
        let cluster = Cluster::with_flags(1, &["--standalone"]);
        let mut server = Server::open(cluster.any_key_addrs()[0], 0);
        let value = vec![b'v'; value_bytes];
        // The first part fills the buffers.
        let [before, after] = [0..500, 500..(100 << 20) / value_bytes].map(|keys| {
            keys.for_each(|key| drop(server.call(&[b"SET", key.to_string().as_bytes(), &value])));
            let info = text(&server.run("INFO memory"));
            ["used_memory_dataset:", "used_memory_rss:"].map(|name| {
                let number = info.lines().find_map(|line| line.strip_prefix(name));
                number.and_then(|it| it.parse::<f64>().ok()).expect(name)
            })
        });
        let ratio = (after[1] - before[1]) / (after[0] - before[0]);
        assert!(ratio < 1.1, "{ratio} for {value_bytes} bytes");
    }
}
