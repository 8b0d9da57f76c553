//! The Unix socket, further addresses, and settings around them.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use scatterhoard_node::{ClientListener, Environment, Node, NodeConfig, Requirement};
use scatterhoard_tests::process::certificates::Authority;
use scatterhoard_tests::process::{Cluster, PortBlock, Ports, runtime, tool, wait_until};

use crate::sentinel::{call, open};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Spaces separate the arguments.
fn over_socket(path: &str, args: &str) -> String {
    tool::run("redis-cli", ["-s", path].into_iter().chain(args.split(' '))).stdout.trim().to_owned()
}

fn config_at(ports: Ports) -> NodeConfig {
    NodeConfig {
        listen: ports.listen(),
        any_key: ports.any_key(),
        http: ports.http(),
        peer: ports.peer(),
        contact_timeout: Duration::ZERO,
        ..NodeConfig::default()
    }
}

/// Runs a node in this process during the checks.
#[expect(clippy::disallowed_methods, reason = "the clients of tests block")]
fn with_node(config: NodeConfig, checks: impl FnOnce() + Send + 'static) {
    runtime().block_on(async {
        let node = Node::start(config, Environment::system()).await.expect("it starts");
        tokio::task::spawn_blocking(checks).await.expect("the checks pass");
        node.shutdown().await;
    });
}

#[test]
fn a_unix_socket_needs_the_password_but_no_tls_and_ends_with_its_node() {
    let authority = Authority::new();
    let path = authority.path("s");
    let flags = ["--unixsocket", &path, "--unixsocketperm", "660", "--requirepass", "p"];
    let mut cluster =
        Cluster::with_flags(1, &[&flags[..], &authority.server().node_flags()].concat());
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
    assert!(over_socket(&path, "GET a").starts_with("NOAUTH"));
    assert_eq!(over_socket(&path, "-a p DEL a b"), "0");
    let info = over_socket(&path, "-a p CLIENT INFO");
    assert!(info.contains(&format!(" addr={path}:0 ")) && info.contains("flags=U"), "{info}");
    let settings = format!("unixsocket\n{path}\nunixsocketperm\n660");
    assert_eq!(over_socket(&path, "-a p CONFIG GET unix*"), settings);

    cluster.kill(0);
    assert!(Path::new(&path).exists());
    cluster.start(0);
    wait_until("the stale socket is replaced", TIMEOUT, || {
        over_socket(&path, "-a p PING") == "PONG"
    });
    assert!(cluster.stop(0).success());
    assert!(!Path::new(&path).exists());
}

#[test]
fn a_live_socket_or_another_file_is_never_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let [live, file, long] =
        ["live", "file", &"x".repeat(200)].map(|it| format!("{}/{it}", dir.path().display()));
    fs::write(&file, "kept").unwrap();
    let mut cluster = Cluster::with_flags(1, &["--unixsocket", &live]);
    for (path, reason) in
        [(&live, "another process listens"), (&file, "no socket"), (&long, "too long")]
    {
        let node = cluster.add_node(&["--unixsocket", path]);
        wait_until("the node exits", TIMEOUT, || cluster.exit_status(node).is_some());
        assert!(cluster.log(node).contains(reason), "{}", cluster.log(node));
    }
    assert_eq!(over_socket(&live, "PING"), "PONG");
    assert_eq!(fs::read_to_string(&file).unwrap(), "kept");
}

#[test]
fn each_listener_has_its_own_kind_and_rule_for_tls() {
    let (authority, block) = (Authority::new(), PortBlock::reserve());
    let (main, further, identity) = (block.ports(0), block.ports(1), authority.server());
    let [mut plain, encrypted, mut cluster] =
        [main.any_key(), further.any_key(), further.listen()].map(ClientListener::new);
    plain.tls = Some(Requirement::Optional);
    (cluster.tls, cluster.is_cluster) = (plain.tls, true);
    // Some machines have no IPv6.
    let mut optional =
        ClientListener::new(SocketAddr::new("::1".parse().unwrap(), plain.addr.port()));
    optional.is_optional = true;
    let config = NodeConfig {
        listeners: vec![plain, encrypted, cluster, optional],
        tls_cert: Some(identity.cert.into()),
        tls_key: Some(identity.key.into()),
        initial_settings: vec![("slowlog-max-len".to_owned(), "7".to_owned())],
        ..config_at(main)
    };
    with_node(config, move || {
        let expected = format!("slowlog-max-len 7 tls-port {}", encrypted.addr.port());
        assert_eq!(call(&mut open(plain.addr), "CONFIG GET slowlog-max-len tls-port"), expected);
        assert!(call(&mut open(cluster.addr), "HELLO").contains("mode cluster"));
        for addr in [encrypted.addr, main.listen()] {
            assert!(call(&mut open(addr), "PING").contains("requires TLS"));
        }
    });
}

#[test]
fn a_node_with_only_a_unix_socket_opens_no_port_for_clients() {
    let (dir, block) = (tempfile::tempdir().unwrap(), PortBlock::reserve());
    let (path, ports) = (format!("{}/s", dir.path().display()), block.ports(0));
    let config = NodeConfig {
        unixsocket: Some(path.clone().into()),
        unixsocket_only: true,
        ..config_at(ports)
    };
    with_node(config, move || {
        assert_eq!(over_socket(&path, "CONFIG GET port"), "port\n0");
        for addr in [ports.listen(), ports.any_key(), ports.http()] {
            assert!(TcpStream::connect(addr).is_err(), "{addr}");
        }
    });
}

#[test]
fn config_set_changes_the_log() {
    let mut cluster = Cluster::with_flags(1, &["--log", "warn"]);
    let mut client = open(cluster.ports(0).any_key());
    assert_eq!(call(&mut client, "CONFIG GET loglevel"), "loglevel warning");
    assert!(call(&mut client, "CONFIG SET loglevel loud").contains("verbose, notice"));
    assert!(!cluster.log(0).contains("INFO"));
    assert_eq!(call(&mut client, "CONFIG SET loglevel NOTICE"), "+OK");
    assert_eq!(call(&mut client, "CONFIG GET loglevel"), "loglevel notice");
    assert!(cluster.stop(0).success());
    assert!(cluster.log(0).contains("INFO"));
}
