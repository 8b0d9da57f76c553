//! The compared systems: start, readiness check, load target and resource usage.
//!
//! All run on loopback, without disk access if possible, and stop when their owner is dropped.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command as Process, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use scatterhoard_chaos::resp::{Connection, Value};

use crate::process::{CpuPin, Pid, Server};
use crate::topology::CONTROL_TIMEOUT;

/// Timeout for a system to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of nodes of every replicated system. Each value is stored on three nodes, and two of them must
/// acknowledge it.
const NODES: u16 = 3;

/// Distance from the cluster port of a Scatterhoard node to its any-key port.
const ANY_KEY_OFFSET: u16 = 1000;

/// A compared system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    /// Scatterhoard.
    Scatterhoard,
    /// `redis-server`.
    Redis,
    /// `valkey-server`.
    Valkey,
    /// `etcd`.
    Etcd,
}

impl System {
    /// Name in the report.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Scatterhoard => "scatterhoard",
            Self::Redis => "redis",
            Self::Valkey => "valkey",
            Self::Etcd => "etcd",
        }
    }
}

/// Directories, ports and programs of the systems.
#[derive(Clone, Debug)]
pub struct Workspace {
    /// Directory for temporary data and logs. Should be on tmpfs, so that etcd does not wait for a disk.
    pub work_dir: PathBuf,
    /// First port. The systems use ports up to 300 above it, and Scatterhoard also 1,000, 2,000 and 10,000
    /// above those.
    pub port: u16,
    /// Path of the `hoard` binary.
    pub hoard: PathBuf,
    /// Script that starts and stops a Scatterhoard cluster.
    pub cluster_script: PathBuf,
}

/// A running system that is ready for load.
#[derive(Debug)]
pub struct RunningSystem {
    kind: System,
    pids: Vec<Pid>,
    target: Target,
    /// Stops the processes when dropped.
    _servers: Vec<Server>,
    _cluster: Option<Cluster>,
}

/// Load target, which determines the arguments of `hoard-load`.
#[derive(Debug)]
enum Target {
    Single(SocketAddr),
    Cluster(Vec<SocketAddr>),
    Database1(Vec<SocketAddr>),
    Primary(SocketAddr),
    EtcdLeader(SocketAddr),
}

impl RunningSystem {
    /// Starts one Scatterhoard node without replication.
    ///
    /// # Errors
    /// If it does not become ready.
    pub fn start_hoard_node(workspace: &Workspace, pin: CpuPin) -> anyhow::Result<Self> {
        let address = loopback(workspace.port + 100);
        let words = [
            workspace.hoard.display().to_string(),
            "node".into(),
            "--listen".into(),
            address.to_string(),
            "--state-dir".into(),
            workspace.work_dir.display().to_string(),
        ];
        let log = workspace.work_dir.join("hoard.log");
        let mut servers = vec![Server::start(&words, pin, &log)?];
        wait_until_ready(&mut servers, &log, || check_writable(address))?;
        Ok(Self::new(System::Scatterhoard, Target::Single(address), servers))
    }

    /// Starts one `redis-server` without persistence.
    ///
    /// # Errors
    /// If it does not become ready.
    pub fn start_redis_single(workspace: &Workspace, pin: CpuPin) -> anyhow::Result<Self> {
        let address = loopback(workspace.port);
        let log = workspace.work_dir.join("redis.log");
        let mut servers = vec![Server::start(&redis_args(workspace, address, None), pin, &log)?];
        wait_until_ready(&mut servers, &log, || check_writable(address))?;
        Ok(Self::new(System::Redis, Target::Single(address), servers))
    }

    /// Starts one `valkey-server` without persistence.
    ///
    /// # Errors
    /// If it does not become ready.
    pub fn start_valkey(
        workspace: &Workspace,
        program: &Path,
        pin: CpuPin,
    ) -> anyhow::Result<Self> {
        let address = loopback(workspace.port + 1);
        let mut words = redis_args(workspace, address, None);
        words[0] = program.display().to_string();
        let log = workspace.work_dir.join("valkey.log");
        let mut servers = vec![Server::start(&words, pin, &log)?];
        wait_until_ready(&mut servers, &log, || check_writable(address))?;
        Ok(Self::new(System::Valkey, Target::Single(address), servers))
    }

    /// Starts three Scatterhoard nodes, with every value on all three.
    ///
    /// # Errors
    /// If they do not become ready.
    pub fn start_hoard_cluster(workspace: &Workspace) -> anyhow::Result<Self> {
        let (cluster, port) = (Cluster::start(workspace)?, workspace.port + 200);
        let pids = (1..=NODES).map(|node| cluster.pid(node)).collect::<Result<_, _>>()?;
        let target = Target::Cluster((0..NODES).map(|node| loopback(port + node)).collect());
        let kind = System::Scatterhoard;
        Ok(Self { kind, pids, target, _servers: Vec::new(), _cluster: Some(cluster) })
    }

    /// Starts a Redis primary with two replicas.
    ///
    /// # Errors
    /// If they do not become ready.
    pub fn start_redis_replicated(workspace: &Workspace) -> anyhow::Result<Self> {
        let primary = loopback(workspace.port + 10);
        let mut servers = Vec::new();
        for node in 0..NODES {
            let address = loopback(workspace.port + 10 + node);
            let of = (node > 0).then_some(primary);
            let log = workspace.work_dir.join(format!("redis-{node}.log"));
            servers.push(Server::start(
                &redis_args(workspace, address, of),
                CpuPin::Anywhere,
                &log,
            )?);
        }
        let log = workspace.work_dir.join("redis-0.log");
        wait_until_ready(&mut servers, &log, || check_replicas(primary, i64::from(NODES) - 1))?;
        Ok(Self::new(System::Redis, Target::Primary(primary), servers))
    }

    /// Starts three etcd members. The load is sent to the leader, which is the fastest configuration for
    /// etcd.
    ///
    /// # Errors
    /// If they do not become ready.
    pub fn start_etcd_cluster(workspace: &Workspace) -> anyhow::Result<Self> {
        let mut servers = Vec::new();
        for node in 0..NODES {
            let log = workspace.work_dir.join(format!("etcd-{node}.log"));
            servers.push(Server::start(&etcd_args(workspace, node), CpuPin::Anywhere, &log)?);
        }
        let members: Vec<_> = (0..NODES).map(|node| loopback(workspace.port + 20 + node)).collect();
        let mut leader = None;
        let log = workspace.work_dir.join("etcd-0.log");
        wait_until_ready(&mut servers, &log, || {
            leader = members.iter().copied().find(|member| is_leader(*member).unwrap_or(false));
            ensure!(leader.is_some(), "no member leads");
            Ok(())
        })?;
        let target = Target::EtcdLeader(leader.context("checked above")?);
        Ok(Self::new(System::Etcd, target, servers))
    }

    fn new(kind: System, target: Target, servers: Vec<Server>) -> Self {
        let pids = servers.iter().map(Server::pid).collect();
        Self { kind, pids, target, _servers: servers, _cluster: None }
    }

    /// Sends the load of a single server or a cluster to database 1; for Scatterhoard, through all any-key ports.
    #[must_use]
    pub fn in_database_1(mut self) -> Self {
        let nodes = match &self.target {
            Target::Single(address) => vec![*address],
            Target::Cluster(nodes) => nodes.clone(),
            Target::Database1(_) | Target::Primary(_) | Target::EtcdLeader(_) => return self,
        };
        let offset = if self.kind == System::Scatterhoard { ANY_KEY_OFFSET } else { 0 };
        self.target =
            Target::Database1(nodes.iter().map(|it| loopback(it.port() + offset)).collect());
        self
    }

    /// Returns the type of the system.
    #[must_use]
    pub fn kind(&self) -> System {
        self.kind
    }

    /// Returns the `hoard-load` arguments for this system. `command` is `get`, `set` or `unlock`. A set uses the
    /// command with which this system acknowledges a write on a majority of its nodes.
    #[must_use]
    pub fn load_args(&self, command: &str) -> Vec<String> {
        let flags = |nodes: &[SocketAddr]| -> String {
            nodes.iter().map(|node| format!(" --address {node}")).collect()
        };
        let words = match &self.target {
            Target::Single(address) => format!("resp --address {address} --command {command}"),
            Target::Primary(address) => {
                format!("resp --address {address} --command {command}-wait1")
            }
            Target::EtcdLeader(address) => format!("etcd --address {address}"),
            Target::Cluster(nodes) => format!("resp --cluster{} --command {command}", flags(nodes)),
            Target::Database1(nodes) => {
                format!("resp --database 1{} --command {command}", flags(nodes))
            }
        };
        words.split(' ').map(str::to_owned).collect()
    }

    /// User and system time of all its processes since their start.
    ///
    /// # Errors
    /// If a process has exited.
    pub fn cpu_time(&self) -> anyhow::Result<Duration> {
        let times: anyhow::Result<Vec<_>> = self.pids.iter().map(|pid| pid.cpu_time()).collect();
        times
            .map(|times| times.iter().sum())
            .with_context(|| format!("{} has exited", self.kind.name()))
    }

    /// Resident memory of all its processes.
    ///
    /// # Errors
    /// If a process has exited.
    pub fn rss_bytes(&self) -> anyhow::Result<u64> {
        let sizes: anyhow::Result<Vec<_>> = self.pids.iter().map(|pid| pid.rss_bytes()).collect();
        sizes
            .map(|sizes| sizes.iter().sum())
            .with_context(|| format!("{} has exited", self.kind.name()))
    }
}

/// A cluster started by `scripts/cluster`. Stops when it is dropped.
#[derive(Debug)]
struct Cluster {
    script: PathBuf,
    dir: PathBuf,
}

impl Cluster {
    fn start(workspace: &Workspace) -> anyhow::Result<Self> {
        let (script, dir) = (workspace.cluster_script.clone(), workspace.work_dir.join("cluster"));
        // Created before the call, so that a partially started cluster is stopped too.
        let cluster = Self { script, dir };
        let port = (workspace.port + 200).to_string();
        let output = Process::new(&cluster.script)
            .args(["up", &NODES.to_string(), "--port", &port, "--dir"])
            .arg(&cluster.dir)
            .env("HOARD_BIN", &workspace.hoard)
            .stdin(Stdio::null())
            .output()
            .with_context(|| format!("running {}", cluster.script.display()))?;
        if !output.status.success() {
            let text = [output.stdout, output.stderr].concat();
            bail!("cluster up failed: {}", String::from_utf8_lossy(&text).trim());
        }
        Ok(cluster)
    }

    fn pid(&self, node: u16) -> anyhow::Result<Pid> {
        Pid::read(&self.dir.join(node.to_string()).join("pid"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let down = Process::new(&self.script)
            .args(["down", "--dir"])
            .arg(&self.dir)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .status();
        if !down.is_ok_and(|status| status.success()) {
            eprintln!("could not stop the cluster in {}", self.dir.display());
        }
    }
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn redis_args(
    workspace: &Workspace,
    address: SocketAddr,
    primary: Option<SocketAddr>,
) -> Vec<String> {
    let mut words: Vec<String> = ["redis-server", "--save", "", "--appendonly", "no"]
        .into_iter()
        .map(str::to_owned)
        .collect();
    let (ip, port, dir) = (address.ip(), address.port(), workspace.work_dir.display());
    let options = format!("--bind {ip} --port {port} --dir {dir} --repl-diskless-sync-delay 0");
    words.extend(options.split(' ').map(str::to_owned));
    if let Some(primary) = primary {
        words.extend(["--replicaof".into(), primary.ip().to_string(), primary.port().to_string()]);
    }
    words
}

fn etcd_args(workspace: &Workspace, node: u16) -> Vec<String> {
    let client = loopback(workspace.port + 20 + node);
    let peer = |node| format!("http://{}", loopback(workspace.port + 30 + node));
    let all: Vec<_> = (0..NODES).map(|node| format!("e{node}={}", peer(node))).collect();
    vec![
        "etcd".into(),
        format!("--name=e{node}"),
        format!("--data-dir={}", workspace.work_dir.join(format!("etcd-{node}")).display()),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls={}", peer(node)),
        format!("--initial-advertise-peer-urls={}", peer(node)),
        format!("--initial-cluster={}", all.join(",")),
        // The default of 2 GiB would abort a long run.
        "--quota-backend-bytes=8589934592".into(),
        "--log-level=error".into(),
    ]
}

/// Waits until `is_ready` returns no error.
fn wait_until_ready(
    servers: &mut [Server],
    log: &Path,
    mut is_ready: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let started = Instant::now();
    loop {
        let error = match is_ready() {
            Ok(()) => return Ok(()),
            Err(error) => error,
        };
        let ended = servers.iter_mut().find_map(|server| server.check_running().err());
        if ended.is_none() && started.elapsed() < READY_TIMEOUT {
            thread::sleep(Duration::from_millis(20));
            continue;
        }
        let log_text = fs::read_to_string(log).unwrap_or_default();
        return Err(ended.unwrap_or(error).context(format!("not ready; log: {log_text}")));
    }
}

fn check_writable(address: SocketAddr) -> anyhow::Result<()> {
    let mut connection = Connection::open(address, CONTROL_TIMEOUT)?;
    match connection.call(&[b"SET", b"ready", b"yes"])? {
        Value::Simple(_) => Ok(connection.call(&[b"DEL", b"ready"]).map(drop)?),
        other => bail!("unexpected reply to SET: {other:?}"),
    }
}

fn check_replicas(primary: SocketAddr, replicas: i64) -> anyhow::Result<()> {
    let mut connection = Connection::open(primary, CONTROL_TIMEOUT)?;
    connection.call(&[b"SET", b"ready", b"yes"])?;
    match connection.call(&[b"WAIT", replicas.to_string().as_bytes(), b"1000"])? {
        Value::Integer(count) if count >= replicas => Ok(()),
        other => bail!("unexpected reply to WAIT: {other:?}"),
    }
}

/// Returns true if this etcd member is the leader. Uses its metrics, the only source without gRPC.
fn is_leader(member: SocketAddr) -> anyhow::Result<bool> {
    let mut stream = TcpStream::connect_timeout(&member, READY_TIMEOUT)?;
    stream.set_read_timeout(Some(CONTROL_TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics)?;
    Ok(metrics.lines().any(|line| line == "etcd_server_is_leader 1"))
}
