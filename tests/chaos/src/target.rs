//! Interface to the tested system: starting nodes and reading their status. Everything else (processes,
//! networks, faults, clients) is the same for all systems.

pub mod hoard;
pub mod redis_cluster;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

use scatterhoard_launch::Ports;
use scatterhoard_ring::SlotRange;

use crate::availability::Voters;
use crate::fault::FaultKind;

/// A type of cluster. Nodes are processes that serve clients with the Redis Cluster protocol.
///
/// All methods except `create_cluster` may be called at any time from any thread, and take at most a few seconds.
pub trait Target: Sync {
    /// Display name and version: `scatterhoard 0.1.0`, `Redis Cluster 7.0.15`.
    fn title(&self) -> String;

    /// Returns the command line of a node: the program and its arguments. `bootstrap_nodes` are the addresses
    /// of the initial nodes, which may include this one. Called before each start. Standard output and error of
    /// the process are written to its log, and its working directory is its home.
    fn command(&self, addr: &NodeAddr, bootstrap_nodes: &[Ports]) -> Command;

    /// Creates a cluster from the nodes, which have just been started for the first time. Does not have to
    /// wait until it is fully replicated.
    ///
    /// # Errors
    /// The reason of the failure, which aborts the run.
    fn create_cluster(&self, bootstrap_nodes: &[Ports]) -> anyhow::Result<()>;

    /// Returns the status of a node. Problems of the `excepted` nodes are ignored: they may be slow, or lack
    /// replicas.
    ///
    /// # Errors
    /// The node is not reachable, or not a member yet.
    fn node_report(&self, addr: &NodeAddr, excepted: &[NodeAddr]) -> Result<NodeReport, String>;

    /// Returns the slots of each partition, or fixed ranges if partitions change. Called once, when the cluster is fully
    /// replicated for the first time.
    ///
    /// # Errors
    /// The reason why the partitions are not known.
    fn partitions(&self, bootstrap_nodes: &[NodeAddr]) -> Result<Vec<(u16, SlotRange)>, String>;

    /// Address at which a node serves all keys without redirections, if it has one. It must support databases,
    /// transactions and scripts.
    fn any_key(&self, addr: &NodeAddr) -> Option<SocketAddr>;

    /// Reason why a kind of fault does not apply to this system.
    fn unsupported_reason(&self, kind: FaultKind) -> Option<String>;

    /// Returns true if the log since the last start shows that the node may exit on its own, for example
    /// because the others have removed it. Such a node is restarted.
    fn may_exit(&self, log: &str) -> bool;

    /// Returns log lines that indicate an error under any fault.
    fn error_lines(&self, log: &str) -> Vec<String>;

    /// Counts events in a node's log: installed snapshots, removed members. The names are display names, and
    /// the same for all nodes.
    fn count_events(&self, log: &str) -> Vec<(String, u64)>;
}

/// Identity and addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddr {
    /// Number of the node, from 1.
    pub number: usize,
    /// Name of the node: `n1`.
    pub name: String,
    /// Addresses at which the node listens.
    pub ports: Ports,
    /// Directory for the files of the node. Kept when its process or its machine is replaced.
    pub home: PathBuf,
}

impl NodeAddr {
    /// The data folder of the node, if it uses one.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.home.join("data")
    }
}

/// Status that a node reports about itself and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Reasons why the cluster is not fully replicated. Empty if every partition accepts writes and has all
    /// its replicas with all their data: then any single node may lose its memory.
    pub replication_issues: Vec<String>,
    /// Number of live members from the node's point of view.
    pub members: usize,
    /// Partitions that the node claims to lead.
    pub leader_claims: Vec<LeaderClaim>,
    /// Voters of each partition that the node leads, if it reports them; `from` is not set yet.
    pub voters: Vec<Voters>,
    /// Wall clock of the node's machine in milliseconds since 1970, if it reports it.
    pub wall_clock_ms: Option<u64>,
    /// Counters of the node, if it has any.
    pub counters: Option<Counters>,
}

/// Counters since the start of the node's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Uptime of the process in seconds. A lower value than before means that the process was restarted.
    pub uptime_s: u64,
    /// Counters with their display names.
    pub counts: Vec<(String, u64)>,
}

/// A node's claim to lead a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderClaim {
    /// The partition's number.
    pub partition: u16,
    /// The term, or another value that distinguishes successive leaderships.
    pub term: u64,
}
