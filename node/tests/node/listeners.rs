//! Further addresses of a node, and a node with only a Unix socket.

use std::io::{Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use scatterhoard_launch::certificates::Authority;
use scatterhoard_launch::{PortBlock, Ports};
use scatterhoard_node::settings::Config;
use scatterhoard_node::{ClientListener, Environment, Node, Requirement};

fn config_at(ports: Ports) -> Config {
    Config {
        listen: ports.listen(),
        any_key: ports.any_key(),
        http: ports.http(),
        peer: ports.peer(),
        contact_timeout: Duration::ZERO,
        ..Config::default()
    }
}

/// Runs a node in this process during the checks.
#[expect(clippy::disallowed_methods, reason = "the clients of tests block")]
async fn with_node(config: Config, checks: impl FnOnce() + Send + 'static) {
    let node = Node::start(config, Environment::system()).await.expect("it starts");
    tokio::task::spawn_blocking(checks).await.expect("the checks pass");
    node.shutdown().await;
}

/// Sends a command, and returns the lines of its reply without their lengths, separated by spaces.
fn call(addr: SocketAddr, command: &str) -> String {
    let mut stream = TcpStream::connect(addr).expect("it listens");
    write!(stream, "{command}\r\n").expect("the node reads");
    stream.shutdown(Shutdown::Write).expect("it is connected");
    read_words(stream)
}

fn read_words(mut stream: impl Read) -> String {
    let mut reply = String::new();
    stream.read_to_string(&mut reply).expect("the node replies");
    Vec::from_iter(reply.lines().filter(|line| !line.starts_with(['*', '$']))).join(" ")
}

#[tokio::test]
async fn each_listener_has_its_own_kind_and_rule_for_tls() {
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
    let mut config = config_at(main);
    config.listeners = vec![plain, encrypted, cluster, optional];
    config.tls_cert = Some(identity.cert.into());
    config.tls_key = Some(identity.key.into());
    config.initial_settings = vec![("slowlog-max-len".to_owned(), "7".to_owned())];
    with_node(config, move || {
        let expected = format!("slowlog-max-len 7 tls-port {}", encrypted.addr.port());
        assert_eq!(call(plain.addr, "CONFIG GET slowlog-max-len tls-port"), expected);
        assert!(call(cluster.addr, "HELLO").contains("mode cluster"));
        for addr in [encrypted.addr, main.listen()] {
            assert!(call(addr, "PING").contains("requires TLS"));
        }
    })
    .await;
}

#[tokio::test]
async fn a_node_with_only_a_unix_socket_opens_no_port_for_clients() {
    let (dir, block) = (tempfile::tempdir().unwrap(), PortBlock::reserve());
    let (path, ports) = (dir.path().join("s"), block.ports(0));
    let mut config = config_at(ports);
    config.unixsocket = Some(path.clone());
    config.unixsocket_only = true;
    with_node(config, move || {
        let mut stream = UnixStream::connect(path).unwrap();
        stream.write_all(b"CONFIG GET port\r\nQUIT\r\n").unwrap();
        assert_eq!(read_words(stream), "port 0 +OK");
        for addr in [ports.listen(), ports.any_key(), ports.http()] {
            assert!(TcpStream::connect(addr).is_err(), "{addr}");
        }
    })
    .await;
}
