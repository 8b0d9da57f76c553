//! TLS and users in the client library, `hoard-writer` and the commands of `hoard`. The users have the documented rules.

mod library;
mod programs;

use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use scatterhoard_client::{Config, TlsConfig};
use scatterhoard_tests::process::certificates::{Authority, Identity};
use scatterhoard_tests::process::{Cluster, PortBlock, Program, tool, wait_until};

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

/// A Redis server that has only a port with TLS.
struct Redis {
    addr: SocketAddr,
    _program: Program,
    _ports: PortBlock,
}

impl Redis {
    fn start(owner: &Cluster, identity: &Identity) -> Self {
        let ports = PortBlock::reserve();
        let addr = ports.ports(0).listen();
        let mut command = Command::new("redis-server");
        command.current_dir(owner.dir()).args(["--save", "", "--requirepass", "s3cret"]);
        command.args([
            "--bind",
            "127.0.0.1",
            "--port",
            "0",
            "--tls-port",
            &addr.port().to_string(),
        ]);
        command.args(["--tls-cert-file", &identity.cert, "--tls-key-file", &identity.key]);
        let program = owner.start_program("redis", command.args(["--tls-auth-clients", "no"]));
        wait_until("Redis listens", TIMEOUT, || TcpStream::connect(addr).is_ok());
        Self { addr, _program: program, _ports: ports }
    }
}
