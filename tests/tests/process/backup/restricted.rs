//! Backup, restore, import and export with nodes that disable commands, or are not at their advertised addresses.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;

use scatterhoard_tests::process::differential::RedisServer;
use scatterhoard_tests::process::tool::{self, ToolOutput};
use scatterhoard_tests::process::{Cluster, PortBlock, Program, hoard_path};

use super::{assert_fails, open};
use crate::import::contents::{Server, assert_same, fill};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn hoard(line: &str) -> ToolOutput {
    tool::run(hoard_path(), line.split(' '))
}

#[track_caller]
fn assert_succeeds(line: &str) {
    let _output = hoard(line).expect_success();
}

/// A node with `port 0` and a Unix socket. Its HTTP interface needs [`TOKEN`].
struct SocketNode {
    _node: Program,
    programs: Cluster,
    http: String,
    _block: PortBlock,
}

impl SocketNode {
    fn start(disabled: &[&str]) -> Self {
        let (programs, block) = (Cluster::new(0), PortBlock::reserve());
        let (dir, ports) = (programs.dir().display(), block.ports(0));
        let mut conf = format!("port 0\nunixsocket {dir}/socket\ndir {dir}\nsave ''\n");
        conf.extend(disabled.iter().map(|name| format!("rename-command {name} ''\n")));
        fs::write(format!("{dir}/redis.conf"), conf).expect("writable");
        fs::write(format!("{dir}/token"), TOKEN).expect("writable");
        let (http, peer) = (ports.http().to_string(), ports.peer());
        let flags = format!(
            "node --log error --config {dir}/redis.conf --state-dir {dir}/state --http {http} --peer {peer} \
             --admin-token-file {dir}/token"
        );
        let node =
            programs.start_program("node", Command::new(hoard_path()).args(flags.split(' ')));
        while !node.receive_line().contains("is up") {}
        assert_succeeds(&format!("ready --http {http} --wait 90s"));
        Self { _node: node, programs, http, _block: block }
    }

    fn path(&self, name: &str) -> String {
        self.programs.dir().join(name).display().to_string()
    }

    fn run(&self, line: &str) -> String {
        let line = format!("-s {} {line}", self.path("socket"));
        tool::run("redis-cli", line.split(' ')).stdout.trim().to_owned()
    }
}

#[test]
fn all_tools_work_through_a_unix_socket_without_config_and_unneeded_commands() {
    let node = SocketNode::start(&["CONFIG", "DEL", "FUNCTION", "SELECT", "MULTI", "KEYS"]);
    let (socket, http) = (format!("unix://{}", node.path("socket")), &node.http);
    let [first, second, dump] = ["first", "second", "dump.rdb"].map(|name| node.path(name));
    assert_eq!([node.run("SET string v"), node.run("RPUSH list a b")], ["OK", "2"]);
    assert_succeeds(&format!("backup {first} --from {socket}"));
    assert_succeeds(&format!("backup {second} --http {http} --password {TOKEN}"));
    assert_succeeds(&format!("export {dump} --http {http}"));
    assert_succeeds(&format!("export {dump} --from {socket}"));
    for line in [
        format!("restore {first} --http {http}"),
        format!("restore {second} --to {socket}"),
        format!("import --from {dump} --to {}", node.path("socket")),
    ] {
        assert_eq!(node.run("FLUSHALL"), "OK");
        assert_succeeds(&line);
        assert_eq!([node.run("GET string"), node.run("LLEN list")], ["v", "2"], "{line}");
    }
    assert!(node.run("CONFIG GET maxmemory").starts_with("NOPERM"));

    let mut stream = TcpStream::connect(http).unwrap();
    let headers = format!("X-Hoard: 1\r\nAuthorization: Bearer {TOKEN}\r\nConnection: close");
    write!(stream, "DELETE /api/value?key=string HTTP/1.1\r\nHost: {http}\r\n{headers}\r\n\r\n")
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 403") && node.run("EXISTS string") == "1", "{response}");
}

#[test]
fn a_tool_names_the_disabled_commands_that_its_data_needs_before_it_changes_anything() {
    let (old, node) = (Cluster::new(1), SocketNode::start(&["RESTORE", "ZADD", "XADD", "SYNC"]));
    let (from, http, to) = (old.ports(0).any_key(), old.ports(0).http(), node.path("socket"));
    let mut source = open(&old, 0);
    source.run("SET string v");
    source.run("RPUSH list a b");
    source.run("ZADD scores 1 a");
    let [backup, dump] = ["backup", "dump.rdb"].map(|name| node.path(name));
    assert_succeeds(&format!("backup {backup} --http {http}"));
    assert_succeeds(&format!("export {dump} --http {http}"));
    let import = format!("import --from {from} --to {to}");
    for line in [
        &format!("restore {backup} --to {to}"),
        &format!("import --from {dump} --to {to}"),
        &import,
    ] {
        assert_fails(&hoard(line), "the target must allow ZADD:");
        assert_eq!(node.run("DBSIZE"), "0", "{line}");
    }
    source.run("DEL scores");
    assert_succeeds(&import);
    assert_eq!(node.run("LLEN list"), "2", "a collection needs no RESTORE");

    assert!(node.run("HOARD.RESTORE key STRING v").starts_with("NOPERM"));
    assert_fails(&hoard(&format!("export {dump} --from {to}")), "'hoard.export'");
}

#[test]
fn commands_that_the_source_or_the_user_of_the_target_lacks_are_named_first() {
    let (redis, cluster) =
        (RedisServer::with_flags(&["--rename-command", "STRLEN", ""]), Cluster::new(1));
    let (mut source, mut target) = (Server::open(redis.addr(), 0), open(&cluster, 0));
    let import =
        format!("import --from {} --to redis://app:p@{}", redis.addr(), cluster.ports(0).any_key());
    target.run("ACL SETUSER app on >p ~* +@all -set -xclaim");
    source.run("SADD set a");
    source.run("SET string v");
    assert_fails(&hoard(&import), "STRLEN");
    assert_fails(&hoard(&format!("{import} --follow")), "the target must allow SET, XCLAIM:");
    assert_eq!(target.number("DBSIZE"), 0);
    source.run("DEL string");
    assert_succeeds(&import);
}

#[test]
fn nodes_are_reached_although_their_advertised_addresses_are_not() {
    let unused = PortBlock::reserve();
    let cluster = Cluster::at_ip(Ipv4Addr::LOCALHOST.into(), 2, |number, _| {
        vec!["--advertise-any-key".to_owned(), unused.ports(number).any_key().to_string()]
    });
    let (copy, dir, http) = (Cluster::new(1), cluster.dir().display(), cluster.ports(0).http());
    let [first, second] = [0, 1].map(|number| cluster.ports(number).any_key());
    let mut server = open(&cluster, 0);
    fill(&mut server);
    server.run("ACL SETUSER reader on >p %R~* +hoard.export +sync");

    let backup = format!("backup {dir}/backup --from {first}");
    assert_fails(&hoard(&format!("{backup} --user reader --password p")), "'acl|list'");
    assert_fails(&hoard(&format!("{backup} --wait 1s")), "name each with --from");
    assert_succeeds(&format!("{backup} --from {second}"));
    assert_succeeds(&format!("restore {dir}/backup --http {}", copy.ports(0).http()));
    assert_same(&[first], copy.ports(0).any_key(), 0);

    assert_succeeds(&format!("restore {dir}/backup --http {http} --replace"));
    assert_succeeds(&format!("export {dir}/dump.rdb --http {http}"));
    let cluster_port = cluster.ports(0).listen();
    assert_fails(&hoard(&format!("export {dir}/dump.rdb --from {cluster_port}")), "a cluster port");
}
