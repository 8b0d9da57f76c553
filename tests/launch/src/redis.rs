//! Redis and Valkey: single servers, a primary with replicas, and Redis Cluster.

use std::env;
use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use redis::{FromRedisValue, Parser};
use scatterhoard_slots::{Slot, SlotRange};

use crate::{PortBlock, Ports, READY_TIMEOUT, Server, Signal, retry, wait_ready};

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Logged after the files are loaded. A command would need the password and the TLS settings of the server.
const READY_TEXT: &str = "Ready to accept connections";

/// The `redis-server` of a test, with its own ports and directory. It is killed when this is dropped.
///
/// All functions wait until it is ready, and panic after a failure.
#[derive(Debug)]
pub struct RedisServer {
    server: Server,
    _block: PortBlock,
}

impl RedisServer {
    /// Starts a server whose values are limited to 1 MiB.
    #[must_use]
    pub fn start() -> Self {
        // Blocked clients time out only at a tick.
        Self::with_flags(&["--proto-max-bulk-len", "1mb", "--hz", "200"])
    }

    /// Starts a server with these flags.
    #[must_use]
    pub fn with_flags(flags: &[&str]) -> Self {
        Self::with_port_flags(|_| flags.iter().map(|&flag| flag.to_owned()).collect())
    }

    /// Starts a server with flags that depend on its ports.
    #[must_use]
    pub fn with_port_flags(flags: impl FnOnce(Ports) -> Vec<String>) -> Self {
        let block = PortBlock::reserve();
        let mut server = Server::temporary(&env::temp_dir(), block.ports(0)).expect("a directory");
        let mut command = command(Path::new("redis-server"), server.ports);
        command.args(flags(server.ports));
        server.start(command).expect("`scripts/test setup` has installed it");
        server.wait_for_log(READY_TEXT).expect("redis-server starts");
        Self { server, _block: block }
    }

    /// Starts a Redis Cluster without replicas. Its servers have the slots of [`shards`].
    #[must_use]
    pub fn cluster<const N: usize>() -> [Self; N] {
        let mut all = [(); N].map(|()| Self::with_port_flags(cluster_flags));
        create_cluster(&all.each_ref().map(Self::ports), N).expect("Redis Cluster is created");
        wait_ready(all.iter_mut().map(|it| &mut it.server), |nodes| check_cluster(nodes, N))
            .expect("Redis Cluster becomes ready");
        all
    }

    /// Its address for clients.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.ports().listen()
    }

    /// Its ports. That for peers is the bus of Redis Cluster.
    #[must_use]
    pub fn ports(&self) -> Ports {
        self.server.ports
    }

    /// Sends a signal, and returns at once.
    pub fn signal(&self, signal: Signal) {
        self.server.signal(signal).expect("redis-server is running");
    }

    /// Kills the server, and starts it again.
    pub fn restart(&mut self) {
        self.server.restart().expect("redis-server has started before");
        self.server.wait_for_log(READY_TEXT).expect("redis-server starts again");
    }
}

/// Returns the command of a server without persistence. Further flags override its settings.
#[must_use]
pub fn command(program: &Path, ports: Ports) -> Command {
    let addr = ports.listen();
    let mut command = crate::command(program);
    command.args(["--bind", &addr.ip().to_string(), "--port", &addr.port().to_string()]);
    command.args(["--save", "", "--appendonly", "no"]);
    command
}

/// Returns the flags of a port with TLS, at which clients need no certificate.
#[must_use]
pub fn tls_flags(addr: SocketAddr, cert_file: &str, key_file: &str) -> Vec<String> {
    let port = addr.port().to_string();
    let flags = ["--tls-port", &port, "--tls-cert-file", cert_file, "--tls-key-file", key_file];
    flags.into_iter().chain(["--tls-auth-clients", "no"]).map(str::to_owned).collect()
}

/// Returns the flags of a replica.
#[must_use]
pub fn replica_flags(primary: SocketAddr) -> Vec<String> {
    vec!["--replicaof".to_owned(), primary.ip().to_string(), primary.port().to_string()]
}

/// Returns the flags of a node of Redis Cluster.
#[must_use]
pub fn cluster_flags(ports: Ports) -> Vec<String> {
    let bus = ports.peer().port().to_string();
    ["--cluster-enabled", "yes", "--cluster-port", &bus].map(str::to_owned).into()
}

/// Returns the initial slots of each primary: equal ranges in ascending order.
pub fn shards(primaries_count: usize) -> impl Iterator<Item = SlotRange> {
    let bound = move |shard| u16::try_from(shard * usize::from(Slot::COUNT) / primaries_count).ok();
    (0..primaries_count).filter_map(move |shard| SlotRange::new(bound(shard)?, bound(shard + 1)?))
}

/// Creates a Redis Cluster of new servers. The first ones are the primaries, and the others replicate them in turn.
///
/// # Errors
/// A server does not answer, or rejects a command.
pub fn create_cluster(nodes: &[Ports], primaries_count: usize) -> Result<()> {
    let run = |node, line: &str| retry(READY_TIMEOUT, || call::<String>(node, line));
    for (shard, slots) in shards(primaries_count).enumerate() {
        let [first, last] = [slots.first(), slots.last()].map(|slot| slot.number());
        run(nodes[shard], &format!("CLUSTER ADDSLOTSRANGE {first} {last}"))?;
        // Epochs resolve conflicts between primaries. With equal epochs the result would be random.
        run(nodes[shard], &format!("CLUSTER SET-CONFIG-EPOCH {}", shard + 1))?;
    }
    for &node in &nodes[1..] {
        run(node, "PING")?;
        meet(nodes[0], node)?;
    }
    for (index, &replica) in nodes.iter().enumerate().skip(primaries_count) {
        let primary = run(nodes[index % primaries_count], "CLUSTER MYID")?;
        // Fails until the replica has discovered its primary.
        run(replica, &format!("CLUSTER REPLICATE {primary}"))?;
    }
    Ok(())
}

/// Connects two nodes of Redis Cluster.
///
/// # Errors
/// As for [`call`].
pub fn meet(node: Ports, other: Ports) -> Result<()> {
    let addr = other.listen();
    call(node, &format!("CLUSTER MEET {} {} {}", addr.ip(), addr.port(), other.peer().port()))
}

/// Checks that no node of a Redis Cluster is suspected, and that each primary has its replicas.
///
/// # Errors
/// The first node that is not ready.
pub fn check_cluster(nodes: &[Ports], primaries_count: usize) -> Result<()> {
    let replicas_count = nodes.len() - primaries_count;
    for &node in nodes {
        let known: String = call(node, "CLUSTER NODES")?;
        let is_settled = call::<String>(node, "CLUSTER INFO")?.contains("cluster_state:ok")
            && known.matches("master").count() == primaries_count
            && known.matches("slave").count() == replicas_count
            && !known.contains("fail");
        ensure!(is_settled, "{} does not know all servers and slots", node.listen());
        let replication: String = call(node, "INFO replication")?;
        let is_in_sync = replication.contains("master_link_status:up")
            || replication.matches("state=online").count() == replicas_count / primaries_count;
        ensure!(is_in_sync, "{} is not in sync", node.listen());
    }
    Ok(())
}

/// Sends a command, whose words are separated by spaces, on a new connection.
///
/// # Errors
/// There is no reply within 2 s, or it is an error or has another type.
pub fn call<T: FromRedisValue>(node: Ports, line: &str) -> Result<T> {
    let mut stream = TcpStream::connect_timeout(&node.listen(), REPLY_TIMEOUT)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.write_all(&redis::pack_command(&Vec::from_iter(line.split(' ').map(Vec::from))))?;
    Ok(T::from_redis_value(Parser::new().parse_value(stream)?.extract_error()?)?)
}
