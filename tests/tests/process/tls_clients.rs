//! TLS and users in the client library, `hoard-writer` and the commands of `hoard`. The users have the documented rules.

mod library;
mod programs;

use std::net::SocketAddr;
use std::time::Duration;

use scatterhoard_client::{Config, TlsConfig};
use scatterhoard_launch::redis::{RedisServer, tls_flags};
use scatterhoard_tests::process::certificates::{Authority, Identity};
use scatterhoard_tests::process::{Cluster, tool};

/// Timeout for any condition. Long, because tests share a machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Nodes announce 127.0.0.1, so their certificates have only the name of the seed.
const ONLY_LOCALHOST: &str =
    "-addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost";

/// Starts nodes that require TLS. Each user is a name with rules, and has the password `s3cret`.
fn start(authority: &Authority, count: usize, users: &[&str], flags: &[&str]) -> Cluster {
    let users: Vec<_> = users.iter().map(|user| format!("user {user} on >s3cret\n")).collect();
    authority.write("users.acl", users.concat());
    let (server, acl_file) =
        (authority.issue("server", ONLY_LOCALHOST), authority.path("users.acl"));
    let access = ["--tls", "required", "--requirepass", "s3cret", "--acl-file", &acl_file];
    Cluster::with_flags(count, &[&server.node_flags()[..], &access, flags].concat())
}

fn url(user: &str, addr: SocketAddr) -> String {
    format!("rediss://{user}:s3cret@localhost:{}", addr.port())
}

fn config(url: &str, ca_file: Option<String>, client: Option<&Identity>) -> Config {
    let mut config = Config::new([url]);
    (config.connect_timeout, config.read_timeout, config.request_timeout) =
        (TIMEOUT, TIMEOUT, TIMEOUT);
    config.tls = ca_file.map(|ca_file| {
        let mut tls = TlsConfig::default();
        tls.ca_file = Some(ca_file.into());
        tls.cert_file = client.map(|it| it.cert.clone().into());
        tls.key_file = client.map(|it| it.key.clone().into());
        tls
    });
    config
}

/// Runs a command as the default user.
fn redis_cli(ca_file: &str, addr: SocketAddr, command: &str) -> String {
    let line = format!("--tls --cacert {ca_file} -e -a s3cret -p {} {command}", addr.port());
    tool::run("redis-cli", line.split_whitespace()).expect_success().trim().to_owned()
}

/// The library hides some refusals, for example by calling a loader. `CLIENT SETINFO` is optional.
#[track_caller]
fn assert_nothing_denied(ca_file: &str, addr: SocketAddr) {
    let log = redis_cli(ca_file, addr, "ACL LOG 100");
    let mut objects = log.split("\nobject\n").skip(1);
    assert!(objects.all(|object| object.starts_with("client|setinfo")), "{log}");
}

/// Starts a Redis server that has only a port with TLS.
fn start_redis(identity: &Identity) -> RedisServer {
    RedisServer::with_port_flags(|ports| {
        let mut flags = tls_flags(ports.listen(), &identity.cert, &identity.key);
        flags.extend(["--port", "0", "--requirepass", "s3cret"].map(str::to_owned));
        flags
    })
}
