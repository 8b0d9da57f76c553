//! Attacks by clients without a password, and by web pages that users visit: they cannot affect a node, and
//! cannot prevent others from using it.

use std::fmt::Write as _;
use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use scatterhoard_tests::process::resp::{Connection, Value, encode_command};
use scatterhoard_tests::process::tool::{ToolOutput, run};
use scatterhoard_tests::process::{Cluster, hoard_path, http_get, sleep_for, wait_until};

/// Timeout, much longer than any operation here takes.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn a_web_page_cannot_run_commands() {
    let mut cluster = Cluster::new(1);
    for addr in [cluster.listen_addrs()[0], cluster.any_key_addrs()[0]] {
        for request in ["POST / HTTP/1.1", "GET / HTTP/1.1"] {
            let request = format!("{request}\r\nHost: {addr}\r\n\r\nSET stolen 1\r\nPING\r\n");
            let mut connection = Connection::open(addr, TIMEOUT).expect("the port is open");
            connection.send_raw(request.as_bytes()).expect("it is read");
            // If the node closes the connection with unread data, the connection may be reset.
            let reply = connection.read_until_closed().unwrap_or_default();
            assert!(!reply.ends_with(b"+PONG\r\n"), "{}", reply.escape_ascii());
            let mut connection = Connection::open(addr, TIMEOUT).expect("the port is open");
            let stolen = connection.call(&[b"EXISTS", b"stolen"]).expect("it is answered");
            assert_eq!(stolen, Value::Integer(0), "{request}");
        }
    }
    wait_until("the attempt is logged", TIMEOUT, || cluster.log(0).contains("it sent HTTP"));
    cluster.assert_alive();
}

#[test]
fn a_web_page_can_neither_change_a_cluster_nor_read_its_status() {
    let mut cluster = Cluster::new(1);
    let addr = cluster.ports(0).http();
    let own = format!("Host: {addr}");
    let check = |request: &str, headers: &[&str], status: &str| {
        let answer = http(addr, request, headers);
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{request} {headers:?}: {answer}"
        );
    };
    let foreign = "Origin: http://evil.example";
    check("POST /api/leave", &[&own, foreign], "403");
    check("POST /api/leave", &[&own, foreign, "X-Hoard: 1"], "403");
    check("POST /api/leave", &[&own], "403");
    // The preflight request of a browser before it sends that header to another site. The browser sends the
    // header only if the reply allows it.
    let preflight = http(addr, "OPTIONS /api/leave", &[&own]);
    assert!(!preflight.to_ascii_lowercase().contains("access-control-allow"), "{preflight}");

    // DNS rebinding: after the page's name resolves to this machine, the browser treats the page as the
    // node's own origin.
    let rebound = format!("Host: evil.example:{}", addr.port());
    let origin = format!("Origin: http://evil.example:{}", addr.port());
    check("POST /api/leave", &[&rebound, &origin, "X-Hoard: 1"], "403");
    check("GET /api/status", &[&rebound], "403");
    for probe in ["GET /health", "GET /ready", "GET /metrics"] {
        check(probe, &["Host: hoard.monitoring.svc"], "200");
    }
    cluster.assert_alive();
    check("POST /api/leave", &[&own, "X-Hoard: 1"], "202");
    wait_until("the node has left", TIMEOUT, || cluster.exit_status(0).is_some());
}

#[test]
fn changes_over_http_need_the_password() {
    let mut cluster = Cluster::with_flags(1, &["--requirepass", "open sesame"]);
    let addr = cluster.ports(0).http().to_string();
    let http_flag = ["--http", addr.as_str()];
    for password in [&[] as &[&str], &["--password", "wrong"]] {
        let args = [&["leave"][..], &http_flag, password].concat();
        let ToolOutput { status, stderr: err, .. } = run(hoard_path(), args);
        assert_eq!(status, Some(1), "{err}");
        assert!(err.contains("HOARD_REQUIREPASS") && err.lines().count() == 1, "{err}");
    }
    cluster.assert_alive();
    let _status = run(hoard_path(), [&["status"][..], &http_flag].concat()).expect_success();
    let metrics = http_get(cluster.ports(0).http(), "/metrics").expect("it answers");
    assert!(metrics.body.contains("\nhoard_auth_failures_total 1\n"), "{}", metrics.body);

    let program = hoard_path().to_str().expect("its path is text");
    let args = ["HOARD_REQUIREPASS=open sesame", program, "leave", "--http", &addr];
    let _agreed = run("env", args).expect_success();
    wait_until("the node has left", TIMEOUT, || cluster.exit_status(0).is_some());
}

#[test]
fn password_guessing_is_slow_and_does_not_block_other_clients() {
    const GUESSES_COUNT: usize = 20_000;
    let mut cluster = Cluster::with_flags(1, &["--requirepass", "open sesame"]);
    let addr = cluster.listen_addrs()[0];
    let _guessers: Vec<_> = (0..20)
        .map(|guesser| {
            let mut connection = Connection::open(addr, TIMEOUT).expect("the port is open");
            let guesses = (0..GUESSES_COUNT / 20).flat_map(|number| {
                encode_command(&[b"AUTH", format!("guess-{guesser}-{number}").as_bytes()])
            });
            connection.send_raw(&guesses.collect::<Vec<_>>()).expect("it is read");
            let wrong = connection.receive().expect("the first is answered");
            assert!(
                matches!(&wrong, Value::Error(text) if text.starts_with("WRONGPASS")),
                "{wrong:?}"
            );
            connection
        })
        .collect();
    let mut client = Connection::open(addr, TIMEOUT).expect("the port is open");
    assert_eq!(client.call(&[b"AUTH", b"open sesame"]).expect("it is let in"), Value::ok());
    let Ok(Value::Bulk(Some(info))) = client.call(&[b"INFO", b"stats"]) else {
        panic!("INFO is text")
    };
    let info = String::from_utf8_lossy(&info);
    let count = info.lines().find_map(|line| line.strip_prefix("acl_access_denied_auth:"));
    let count: usize = count.expect("it is counted").trim().parse().expect("a number");
    assert!((20..GUESSES_COUNT / 2).contains(&count), "{count} passwords were tried");
    let log = cluster.log(0);
    let warning = log.lines().find(|line| line.contains("wrong password"));
    assert!(warning.is_some_and(|line| line.contains("addr=127.0.0.1:")), "{log}");
    cluster.assert_alive();
}

#[test]
fn idle_connections_to_the_peer_ports_do_not_prevent_a_node_from_joining() {
    let secret = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("idle.secret");
    fs::write(&secret, "correct horse battery staple").expect("the directory is writable");
    let mut cluster =
        Cluster::with_flags(3, &["--secret-file", secret.to_str().expect("it is text")]);
    let peers = [0, 1].map(|node| cluster.ports(node).peer());
    while_connecting(&peers, || {
        cluster.kill(2);
        cluster.start(2);
        cluster.wait_ready();
    });
}

#[test]
fn idle_connections_do_not_block_health_checks() {
    let mut cluster = Cluster::new(1);
    let addr = cluster.ports(0).http();
    while_connecting(&[addr], || {
        for _ in 0..20 {
            wait_until("a health check is answered", TIMEOUT, || {
                http_get(addr, "/health").is_ok_and(|health| health.status == 200)
            });
        }
    });
    cluster.assert_alive();
}

#[test]
fn unauthenticated_clients_do_not_block_authenticated_ones() {
    let mut cluster =
        Cluster::with_flags(1, &["--requirepass", "open sesame", "--max-clients", "10"]);
    let addr = cluster.listen_addrs()[0];
    let authenticate = || {
        let mut client = Connection::open(addr, TIMEOUT)?;
        assert_eq!(client.call(&[b"AUTH", b"open sesame"])?, Value::ok());
        io::Result::Ok(client)
    };
    let mut first = authenticate().expect("there is room");
    let _idle: Vec<_> = (0..50).map(|_| Connection::open(addr, TIMEOUT)).collect();
    let _others: Vec<_> =
        (0..9).map(|_| authenticate().expect("the idle ones make room")).collect();
    assert_eq!(first.call(&[b"PING"]).expect("it stays"), Value::Simple("PONG".to_owned()));
    let mut one_too_many = Connection::open(addr, TIMEOUT).expect("the port is open");
    let reply = one_too_many.read_until_closed().expect("it is told why");
    assert_eq!(reply, b"-ERR max number of clients reached\r\n");
    cluster.assert_alive();
}

#[test]
fn remote_access_without_a_password_requires_an_explicit_flag() {
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    let everywhere = format!("0.0.0.0:{}", cluster.ports(0).http().port());
    let open = ["--http", &everywhere, "--advertise", "127.0.0.1"];
    cluster.set_flags(0, &open);
    cluster.start(0);
    let mut ended = None;
    wait_until("the node refuses to start", TIMEOUT, || {
        ended = cluster.exit_status(0);
        ended.is_some()
    });
    assert_eq!(ended.and_then(|status| status.code()), Some(2));
    let log = cluster.log(0);
    let reason = log.lines().last().unwrap_or_default();
    for flag in ["--requirepass", "--secret-file", "--protected-mode no", &everywhere] {
        assert!(reason.contains(flag), "{reason}");
    }
    for allowed in [&["--protected-mode", "no"], &["--requirepass", "open sesame"]] {
        cluster.set_flags(0, &[&open[..], allowed].concat());
        cluster.start(0);
        cluster.wait_ready();
        let removed = {
            let mut client =
                Connection::open(cluster.listen_addrs()[0], TIMEOUT).expect("it listens");
            client.call(&[b"AUTH", b"default", b"open sesame"]).expect("it is answered");
            client.call(&[b"CONFIG", b"SET", b"requirepass", b""]).expect("it is answered")
        };
        // A required password cannot be removed at runtime either.
        let is_protected = allowed[0] == "--requirepass";
        assert_eq!(matches!(removed, Value::Error(_)), is_protected, "{removed:?}");
        cluster.kill(0);
    }
}

#[test]
fn a_node_waits_for_a_port_that_is_in_use() {
    let mut cluster = Cluster::new(1);
    assert!(cluster.stop(0).success());
    let addr = cluster.ports(0).peer();
    let listener = TcpListener::bind(addr).expect("the node has gone");
    cluster.start(0);
    wait_until("the node notices", TIMEOUT, || cluster.log(0).contains("cannot listen yet"));
    drop(listener);
    cluster.wait_ready();
}

/// Runs an action while other clients hold idle connections to these ports, and reopen them when they are
/// closed.
fn while_connecting(addrs: &[SocketAddr], action: impl FnOnce()) {
    /// More than a node allows.
    const OPEN_COUNT: usize = 80;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        for &addr in addrs {
            let mut held: Vec<_> = (0..OPEN_COUNT).map(|_| TcpStream::connect(addr)).collect();
            let is_done = &is_done;
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    for connection in held.iter_mut().filter(|connection| !is_open(connection)) {
                        *connection = TcpStream::connect(addr);
                    }
                    sleep_for(Duration::from_millis(5));
                }
            });
        }
        // Also on a panic: otherwise the scope would wait for the threads forever.
        let _guard = SetOnDrop(&is_done);
        action();
    });
}

/// Returns true if the node has not closed this idle connection.
fn is_open(connection: &io::Result<TcpStream>) -> bool {
    let Ok(mut stream) = connection.as_ref() else { return false };
    let result = stream.set_nonblocking(true).and_then(|()| stream.read(&mut [0]));
    result.is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// Sets a flag when it is dropped.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the complete response to a request with these headers.
fn http(addr: SocketAddr, request: &str, headers: &[&str]) -> String {
    let mut stream = TcpStream::connect(addr).expect("the port is open");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a valid timeout");
    let mut head = format!("{request} HTTP/1.1\r\nConnection: close\r\n");
    for header in headers {
        write!(head, "{header}\r\n").expect("a String accepts all writes");
    }
    stream.write_all(format!("{head}\r\n").as_bytes()).expect("it is read");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it is answered");
    answer
}
