//! The compared systems: start, readiness check, load target and resource usage.
//!
//! All run on loopback or in private network namespaces, and stop when their owner is dropped. They stay in the session
//! of this process, because Linux schedules each session as a group, which would change their share of the CPUs.

use std::cell::Cell;
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command as Process;
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use scatterhoard_chaos::net::netns::NetNamespace;
use scatterhoard_chaos::net::switch;
use scatterhoard_launch::{POLL_INTERVAL, Ports, Server, hoard, redis, wait_ready, wrap};
use scatterhoard_load::{Command, Connection, Control, Load, Outcome, Session, Topology};
use scatterhoard_resp::Value;

use crate::certificate::Certificate;
use crate::process::{CpuPin, Usage, read_usage, terminate};
use crate::{etcd, floor};

/// Name of Scatterhoard in the report.
pub(crate) const SCATTERHOARD: &str = "Scatterhoard";

/// Number of nodes of every replicated system. Two of them must acknowledge a write.
pub(crate) const NODES: usize = 3;

/// Number of ports that are used in turn.
const PORTS_COUNT: u16 = 300;

/// The default timeout is 15 seconds. Without the validity factor, a replica of a restarted primary may always be elected.
const REDIS_CLUSTER_FLAGS: [&str; 4] =
    ["--cluster-node-timeout", "1000", "--cluster-replica-validity-factor", "0"];

/// The server programs. A missing one is not measured.
pub(crate) struct Programs {
    pub(crate) hoard: Option<PathBuf>,
    /// Another build of `hoard`.
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) writer: Option<PathBuf>,
    pub(crate) valkey: Option<PathBuf>,
    pub(crate) redis: PathBuf,
    pub(crate) etcd: Option<PathBuf>,
}

impl Programs {
    pub(crate) fn all(&self) -> impl Iterator<Item = &Path> {
        let all = self.hoard.iter().chain(&self.baseline).chain(&self.valkey);
        all.chain([&self.redis]).chain(&self.etcd).map(PathBuf::as_path)
    }

    /// The name of a build in the report, and its program.
    fn of(&self, build: Build) -> anyhow::Result<(&'static str, &Path)> {
        let (name, program) = match build {
            Build::Current => (SCATTERHOARD, &self.hoard),
            Build::Baseline => ("baseline", &self.baseline),
        };
        let program = program.as_deref().with_context(|| format!("no binary of {name}"))?;
        Ok((name, program))
    }

    /// Valkey if it is there, and Redis, with their names.
    fn peers(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        let valkey = self.valkey.as_deref().map(|program| ("Valkey", program));
        valkey.into_iter().chain([("Redis", self.redis.as_path())])
    }

    fn valkey_or_redis(&self) -> (&'static str, &Path) {
        self.peers().next().expect("Redis is always there")
    }
}

/// One of the two programs of Scatterhoard.
#[derive(Clone, Copy)]
pub(crate) enum Build {
    Current,
    Baseline,
}

/// Starts systems, and waits until they are ready. Returns `None` for a system without a program.
pub(crate) struct Launcher {
    programs: Programs,
    pub(crate) work_dir: PathBuf,
    first_port: u16,
    next_offset: Cell<u16>,
}

impl Launcher {
    pub(crate) fn new(programs: Programs, work_dir: PathBuf, first_port: u16) -> Self {
        Self { programs, work_dir, first_port, next_offset: Cell::new(0) }
    }

    /// One Scatterhoard node.
    pub(crate) fn hoard_node(&self, pin: CpuPin, flags: &[&str]) -> anyhow::Result<Option<System>> {
        self.hoard(1, pin, flags)
    }

    /// Three Scatterhoard nodes with default settings.
    pub(crate) fn hoard_cluster(&self) -> anyhow::Result<Option<System>> {
        self.hoard_cluster_with(&[])
    }

    /// Three Scatterhoard nodes with one partition.
    pub(crate) fn hoard_partition(&self) -> anyhow::Result<Option<System>> {
        self.hoard_cluster_with(&["--partitions", "1"])
    }

    /// Three Scatterhoard nodes with these flags.
    pub(crate) fn hoard_cluster_with(&self, flags: &[&str]) -> anyhow::Result<Option<System>> {
        self.hoard(NODES, CpuPin::Anywhere, flags)
    }

    /// One Scatterhoard node in each namespace. These have the endpoints from 1 of a [`switch`].
    pub(crate) fn hoard_in(&self, namespaces: &[NetNamespace]) -> anyhow::Result<Option<System>> {
        self.programs.hoard.is_some().then(|| self.build_in(Build::Current, namespaces)).transpose()
    }

    /// The same for either build. Fails without the program.
    pub(crate) fn build_in(
        &self,
        build: Build,
        namespaces: &[NetNamespace],
    ) -> anyhow::Result<System> {
        let (name, program) = self.programs.of(build)?;
        let ports = |it| Ports::derived_from((switch::address(it), self.first_port).into());
        let nodes: Vec<_> = (1..=namespaces.len()).map(ports).collect();
        self.start(name, Kind::Hoard, &nodes, |index, node| {
            let command = hoard_command(program, node, &nodes, &["--protected-mode", "no"]);
            wrap(namespaces[index].command("env"), &command)
        })
    }

    /// A Redis primary in the first of these namespaces, and a replica in each other one.
    pub(crate) fn redis_in(&self, namespaces: &[NetNamespace]) -> anyhow::Result<System> {
        let ports = |it| Ports::derived_from((switch::address(it), self.first_port + 1).into());
        let nodes: Vec<_> = (1..=namespaces.len()).map(ports).collect();
        self.start("Redis", Kind::Replicated, &nodes, |index, node| {
            let mut command =
                redis_command(&self.programs.redis, node, &["--protected-mode", "no"]);
            if index > 0 {
                command.args(redis::replica_flags(nodes[0].listen()));
            }
            wrap(namespaces[index].command("env"), &command)
        })
    }

    /// Nodes of a build with one partition, whose commands `wrapper` changes. Fails without the program.
    pub(crate) fn hoard_wrapped(
        &self,
        build: Build,
        count: usize,
        wrapper: fn(&Process) -> Process,
    ) -> anyhow::Result<System> {
        let (name, program) = self.programs.of(build)?;
        let nodes = self.ports(count)?;
        self.start(name, Kind::Hoard, &nodes, |_, node| {
            wrapper(&hoard_command(program, node, &nodes, &["--partitions", "1"]))
        })
    }

    /// Starts more Scatterhoard nodes, which join the first one, or lets the last ones leave. Waits until the cluster is
    /// ready.
    pub(crate) fn resize(&self, cluster: &mut System, count: usize) -> anyhow::Result<()> {
        let program = self.programs.hoard.as_ref().context("no hoard binary")?;
        for node in self.ports(count.saturating_sub(cluster.nodes.len()))? {
            let mut command = hoard::command(program, node);
            command.args(hoard::join_flags(node, &[cluster.servers[0].ports]));
            cluster.servers.push(self.start_server(node, command)?);
            cluster.nodes.push(node.listen());
        }
        while cluster.nodes.len() > count {
            cluster.nodes.pop();
            cluster.servers.pop().as_mut().map(terminate).transpose()?;
        }
        cluster.wait_until_ready()
    }

    /// The program `hoard`, without arguments.
    pub(crate) fn hoard_tool(&self) -> anyhow::Result<Process> {
        self.programs.hoard.as_deref().map(scatterhoard_launch::command).context("no hoard binary")
    }

    /// The program `hoard-writer`, without arguments.
    pub(crate) fn writer_tool(&self) -> anyhow::Result<Process> {
        self.programs.writer.as_deref().map(scatterhoard_launch::command).context("no --writer")
    }

    /// Starts a program with a log. Does not wait.
    pub(crate) fn start_program(&self, command: Process) -> anyhow::Result<Server> {
        self.start_server(self.ports(1)?[0], command)
    }

    /// Runs a command of `hoard` that contacts the first node.
    pub(crate) fn operate(&self, cluster: &System, words: &[&str]) -> anyhow::Result<()> {
        let http = cluster.servers[0].ports.http().to_string();
        let output = self.hoard_tool()?.args(words).args(["--http", &http]).output()?;
        ensure!(
            output.status.success(),
            "hoard {words:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }

    /// One Valkey server; Redis if Valkey is missing.
    pub(crate) fn valkey(&self, pin: CpuPin) -> anyhow::Result<System> {
        self.standalone(self.programs.valkey_or_redis(), pin)
    }

    /// One Redis server with these flags.
    pub(crate) fn redis_with(&self, flags: &[&str]) -> anyhow::Result<System> {
        self.start("Redis", Kind::Standalone, &self.ports(1)?, |_, node| {
            redis_command(&self.programs.redis, node, flags)
        })
    }

    /// One server of Valkey, and one of Redis.
    pub(crate) fn single_peers(&self, pin: CpuPin) -> anyhow::Result<Vec<System>> {
        self.programs.peers().map(|peer| self.standalone(peer, pin)).collect()
    }

    /// The same, with a second port that has TLS.
    pub(crate) fn tls_peers(
        &self,
        pin: CpuPin,
        certificate: &Certificate,
    ) -> anyhow::Result<Vec<System>> {
        let start = |(name, program)| {
            let Certificate { cert_file, key_file, .. } = certificate;
            let system = self.start(name, Kind::Standalone, &self.ports(1)?, |_, node| {
                let flags = redis::tls_flags(node.any_key(), cert_file, key_file);
                pin.apply(redis_command(program, node, &flags))
            });
            system.with_context(|| format!("{} must be built with TLS", program.display()))
        };
        self.programs.peers().map(start).collect()
    }

    fn standalone(&self, (name, program): (&str, &Path), pin: CpuPin) -> anyhow::Result<System> {
        self.start(name, Kind::Standalone, &self.ports(1)?, |_, node| {
            pin.apply(redis_command::<&str>(program, node, &[]))
        })
    }

    /// A primary with two replicas of Valkey, and the same of Redis.
    pub(crate) fn replicated_peers(&self) -> anyhow::Result<Vec<System>> {
        self.programs.peers().map(|peer| self.replicated(peer, NODES)).collect()
    }

    /// Only that of Redis.
    pub(crate) fn replicated_redis(&self) -> anyhow::Result<System> {
        self.replicated(("Redis", &self.programs.redis), NODES)
    }

    pub(crate) fn redis_with_one_replica(&self) -> anyhow::Result<System> {
        self.replicated(("Redis", &self.programs.redis), 2)
    }

    fn replicated(&self, (name, program): (&str, &Path), count: usize) -> anyhow::Result<System> {
        let nodes = self.ports(count)?;
        let replica_flags = redis::replica_flags(nodes[0].listen());
        self.start(name, Kind::Replicated, &nodes, |index, node| {
            redis_command(program, node, if index == 0 { &[] } else { &replica_flags[..] })
        })
    }

    /// Valkey Cluster with three primaries and six replicas; Redis Cluster if Valkey is missing.
    pub(crate) fn valkey_cluster(&self) -> anyhow::Result<System> {
        let (name, program) = self.programs.valkey_or_redis();
        let nodes = self.ports(NODES * NODES)?;
        self.start(&format!("{name} Cluster"), Kind::RedisCluster, &nodes, |_, node| {
            let mut command = redis_command(program, node, &REDIS_CLUSTER_FLAGS);
            command.args(redis::cluster_flags(node));
            command
        })
    }

    /// Three processes of the [floor], of which this many get the clients.
    pub(crate) fn floor(&self, leaders_count: usize) -> anyhow::Result<System> {
        let (program, nodes) = (std::env::current_exe()?, self.ports(NODES)?);
        let peers: Vec<_> = nodes.iter().map(|it| it.peer().to_string()).collect();
        self.start("floor", Kind::Floor { leaders_count }, &nodes, |index, node| {
            let mut command = Process::new(&program);
            command.args([floor::COMMAND, &node.listen().to_string(), &index.to_string()]);
            command.args(&peers);
            command
        })
    }

    /// Three etcd members.
    pub(crate) fn etcd_cluster(&self) -> anyhow::Result<Option<System>> {
        let Some(program) = &self.programs.etcd else { return Ok(None) };
        let nodes = self.ports(NODES)?;
        let all: Vec<_> =
            (0..NODES).map(|index| format!("e{index}=http://{}", nodes[index].peer())).collect();
        let system = self.start("etcd", Kind::Etcd, &nodes, |index, node| {
            let mut command = scatterhoard_launch::command(program);
            command.arg("--log-level=error").args([
                format!("--name=e{index}"),
                format!("--listen-client-urls=http://{}", node.listen()),
                format!("--advertise-client-urls=http://{}", node.listen()),
                format!("--listen-peer-urls=http://{}", node.peer()),
                format!("--initial-advertise-peer-urls=http://{}", node.peer()),
                format!("--initial-cluster={}", all.join(",")),
            ]);
            command
        });
        system.map(Some)
    }

    fn hoard(&self, count: usize, pin: CpuPin, flags: &[&str]) -> anyhow::Result<Option<System>> {
        self.build(Build::Current, count, pin, flags)
    }

    /// Nodes of either build with these flags.
    pub(crate) fn build(
        &self,
        build: Build,
        count: usize,
        pin: CpuPin,
        flags: &[&str],
    ) -> anyhow::Result<Option<System>> {
        let Ok((name, program)) = self.programs.of(build) else { return Ok(None) };
        let nodes = self.ports(count)?;
        let system = self.start(name, Kind::Hoard, &nodes, |_, node| {
            pin.apply(hoard_command(program, node, &nodes, flags))
        });
        system.map(Some)
    }

    fn start(
        &self,
        name: &str,
        kind: Kind,
        ports: &[Ports],
        command: impl Fn(usize, Ports) -> Process,
    ) -> anyhow::Result<System> {
        let start = |(index, &node)| self.start_server(node, command(index, node));
        let servers = ports.iter().enumerate().map(start).collect::<Result<_, _>>()?;
        let nodes = ports.iter().map(|node| node.listen()).collect();
        let mut system = System { name: name.into(), kind, nodes, servers, database: 0 };
        if kind == Kind::RedisCluster {
            wait_ready(&mut system.servers, |ports| redis::call(ports[0], "PING"))?;
            redis::create_cluster(ports, NODES)?;
        }
        system.wait_until_ready().with_context(|| format!("starting {name}"))?;
        Ok(system)
    }

    fn start_server(&self, ports: Ports, command: Process) -> anyhow::Result<Server> {
        let mut server = Server::temporary(&self.work_dir, ports)?;
        server.start(command)?;
        Ok(server)
    }

    /// Returns free ports, so that the load never reaches a server of someone else.
    fn ports(&self, count: usize) -> anyhow::Result<Vec<Ports>> {
        let candidates = (0..PORTS_COUNT).map(|_| {
            let offset = self.next_offset.replace((self.next_offset.get() + 1) % PORTS_COUNT);
            Ports::derived_from(([127, 0, 0, 1], self.first_port + offset).into())
        });
        let free: Vec<_> = candidates.filter(|ports| ports.are_free()).take(count).collect();
        ensure!(free.len() == count, "no free ports: choose another --port");
        Ok(free)
    }
}

/// The way in which a system is checked and receives load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Hoard,
    Standalone,
    /// The first node is a Redis primary. `WAIT 1` follows every `SET`.
    Replicated,
    /// `WAIT 1` follows every `SET`, too.
    RedisCluster,
    /// The clients are spread over the first nodes.
    Floor {
        leaders_count: usize,
    },
    /// The leader receives the load, which is the fastest configuration for etcd.
    Etcd,
}

/// A running system that is ready for load.
pub(crate) struct System {
    /// Name in the report.
    pub(crate) name: String,
    pub(crate) kind: Kind,
    /// Client addresses of the servers, in the same order.
    pub(crate) nodes: Vec<SocketAddr>,
    pub(crate) servers: Vec<Server>,
    /// Database of the load. Scatterhoard serves those above 0 on its any-key ports.
    pub(crate) database: u32,
}

impl System {
    pub(crate) fn named(self, name: String) -> Self {
        Self { name, ..self }
    }

    pub(crate) fn topology(&self) -> anyhow::Result<Topology> {
        let session = Session { database: self.database, ..Session::default() };
        Ok(if self.kind == Kind::Hoard && self.database != 0 {
            Topology::any_key(self.servers.iter().map(|it| it.ports.any_key()).collect(), session)
        } else if matches!(self.kind, Kind::Hoard | Kind::RedisCluster) && self.nodes.len() > 1 {
            Topology::discover(self.nodes[0], session)?
        } else if let Kind::Floor { leaders_count } = self.kind {
            Topology::any_key(self.nodes[..leaders_count].to_vec(), session)
        } else {
            Topology::any_key(vec![self.nodes[0]], session)
        })
    }

    /// The address at which the first server serves all databases.
    pub(crate) fn any_key_address(&self) -> SocketAddr {
        self.any_key_address_of(self.nodes[0])
    }

    pub(crate) fn any_key_address_of(&self, node: SocketAddr) -> SocketAddr {
        if self.kind == Kind::Hoard { Ports::derived_from(node).any_key() } else { node }
    }

    /// The any-key address of the Scatterhoard node that leads an unsharded database.
    pub(crate) fn leader_of(&self, database: u32) -> anyhow::Result<SocketAddr> {
        let status = http_get(self.servers[0].ports.http(), "/api/status")?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        let mut partitions = status["partitions"].as_array().into_iter().flatten();
        let partition = partitions.find(|it| it["database"] == database);
        let name = partition.and_then(|it| it["leader"].as_str());
        let leader = self.servers.iter().find(|it| Some(&*it.ports.peer().to_string()) == name);
        Ok(leader.with_context(|| format!("database {database} has no leader"))?.ports.any_key())
    }

    /// The any-key address of another node.
    pub(crate) fn follower_of(&self, database: u32) -> anyhow::Result<SocketAddr> {
        let leader = self.leader_of(database)?;
        let mut addresses = self.servers.iter().map(|server| server.ports.any_key());
        addresses.find(|&address| address != leader).context("there is only one node")
    }

    /// The address at which the first server accepts TLS, if it has a certificate.
    pub(crate) fn tls_address(&self) -> SocketAddr {
        if self.kind == Kind::Hoard { self.nodes[0] } else { self.servers[0].ports.any_key() }
    }

    /// The metrics of all Scatterhoard nodes, one after the other.
    pub(crate) fn metrics(&self) -> anyhow::Result<String> {
        self.servers.iter().map(|server| http_get(server.ports.http(), "/metrics")).collect()
    }

    /// Returns a function that runs a load once. The queries for its target are already done, so that their cost
    /// is not measured.
    pub(crate) fn prepare(
        &self,
        load: &Load,
        topology: Topology,
    ) -> anyhow::Result<impl FnOnce() -> anyhow::Result<Outcome> + Send + use<>> {
        let mut load = load.clone();
        if matches!(self.kind, Kind::Replicated | Kind::RedisCluster)
            && load.workload.command == Command::Set
        {
            load.workload.command = Command::SetWait1;
        }
        let leader = (self.kind == Kind::Etcd).then(|| etcd_leader(&self.nodes)).transpose()?;
        Ok(move || {
            check_outcome(match leader {
                Some(leader) => etcd::run(&load, leader)?,
                None => scatterhoard_load::run(&load, &topology, |_| Control::Continue)?,
            })
        })
    }

    /// Resource usage of all its processes together.
    pub(crate) fn usage(&self) -> anyhow::Result<Usage> {
        let mut sum = Usage::default();
        for server in &self.servers {
            let usage = read_usage(server.process()?.id())?;
            sum.cpu += usage.cpu;
            sum.wakeups += usage.wakeups;
            sum.rss_bytes += usage.rss_bytes;
        }
        Ok(sum)
    }

    /// Waits for two successful checks in a row: during a join, some nodes may not know the new one yet.
    pub(crate) fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        let check = |ports: &[Ports]| match self.kind {
            Kind::Hoard => hoard::check_ready(ports),
            Kind::Standalone | Kind::Replicated => check_replicas(self.nodes[0], ports.len() - 1),
            Kind::RedisCluster => redis::check_cluster(ports, NODES),
            Kind::Floor { .. } => ports.iter().try_for_each(|&it| redis::call(it, "SET ready yes")),
            Kind::Etcd => etcd_leader(&self.nodes).map(drop),
        };
        wait_ready(&mut self.servers, |ports| {
            check(ports)?;
            thread::sleep(POLL_INTERVAL);
            check(ports)
        })
    }
}

/// Rejects an outcome whose requests did not all do the intended work.
pub(crate) fn check_outcome(outcome: Outcome) -> anyhow::Result<Outcome> {
    ensure!(outcome.errors.is_empty(), "error replies: {:?}", outcome.errors);
    ensure!(outcome.misses == 0, "{} keys were missing", outcome.misses);
    ensure!(outcome.disconnects == 0, "{} connections failed", outcome.disconnects);
    ensure!(outcome.requests > 0, "no request was answered");
    Ok(outcome)
}

fn hoard_command(program: &Path, node: Ports, seeds: &[Ports], flags: &[&str]) -> Process {
    let mut command = hoard::command(program, node);
    // The loads are those of a cache. As a variable, so that a flag can override it.
    command.env("HOARD_DIVIDE_PLAIN_MULTI", "yes");
    command.args(hoard::join_flags(node, seeds)).args(flags);
    command
}

fn redis_command<S: AsRef<OsStr>>(program: &Path, node: Ports, flags: &[S]) -> Process {
    let mut command = redis::command(program, node);
    command.args(["--repl-diskless-sync-delay", "0"]).args(flags);
    command
}

fn check_replicas(primary: SocketAddr, replicas: usize) -> anyhow::Result<()> {
    let mut connection = Connection::open(primary, &Session::default())?;
    connection.call(&[b"SET", b"ready", b"yes"])?;
    let reply = connection.call(&[b"WAIT", replicas.to_string().as_bytes(), b"1000"])?;
    ensure!(reply == Value::Integer(replicas.try_into()?), "unexpected reply to WAIT: {reply:?}");
    Ok(())
}

/// Uses the metrics of the members, the only source without gRPC.
fn etcd_leader(members: &[SocketAddr]) -> anyhow::Result<SocketAddr> {
    let is_leader = |member: &SocketAddr| {
        http_get(*member, "/metrics").is_ok_and(|text| text.contains("\netcd_server_is_leader 1"))
    };
    members.iter().copied().find(is_leader).context("no member leads")
}

fn http_get(address: SocketAddr, path: &str) -> anyhow::Result<String> {
    let config = ureq::get(format!("http://{address}{path}")).config().proxy(None);
    let config = config.http_status_as_error(false).timeout_global(Some(Duration::from_secs(5)));
    let mut response = config.build().call()?;
    let text = response.body_mut().read_to_string()?;
    ensure!(response.status().is_success(), "{address}: {}", text.trim());
    Ok(text)
}
