//! Clusters of real processes: start, kill, pause and stop nodes, and query them through their public
//! interfaces.
//!
//! Uses only the product's command line, ports and signals. Ends every process it started, whatever the
//! result of the test, and keeps the logs of a failed test.
#![expect(
    clippy::disallowed_methods,
    reason = "runs real processes, which need real time and threads"
)]

mod binary;
pub mod differential;
pub mod leaders;
mod node;
mod pods;
mod program;
pub mod tool;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::Duration;

pub use binary::{hoard_chaos_path, hoard_path, hoard_writer_path, release_path};
use client::Client;
use node::Node;
pub use program::{Program, receive_first_line};
pub use scatterhoard_chaos::stop_guard::StopGuard;
pub use scatterhoard_chaos::{client, resp, workload};
pub use scatterhoard_launch::http::{Response, get as http_get, request as http_request};
pub use scatterhoard_launch::postgres::Postgres;
pub use scatterhoard_launch::{PortBlock, Ports, certificates, wait_until};
use scatterhoard_launch::{Signal, hoard, wait_ready};
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// Timeout for a node to hand over its data and exit. Longer than its `--leave-timeout`.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);

/// A cluster of real processes on this machine. Its nodes are numbered from 0, and are ended when it is
/// dropped.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    dir: PathBuf,
    block: PortBlock,
}

impl Cluster {
    /// Creates a cluster of `nodes_count` nodes and waits until it is ready.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn new(nodes_count: usize) -> Self {
        Self::with_flags(nodes_count, &[])
    }

    /// Creates a cluster whose nodes get additional flags, and waits until it is ready.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn with_flags(nodes_count: usize, flags: &[&str]) -> Self {
        Self::of_binary(hoard_path(), nodes_count, flags)
    }

    /// Creates a cluster at one of this machine's addresses, and waits until it is ready. `flags` returns
    /// additional flags for each node, by its number and ports.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn at_ip(
        ip: IpAddr,
        nodes_count: usize,
        flags: impl Fn(usize, Ports) -> Vec<String>,
    ) -> Self {
        Self::create(hoard_path(), ip, nodes_count, flags)
    }

    /// As [`Self::with_flags`], with the binary of another release.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn of_binary(binary: &Path, nodes_count: usize, flags: &[&str]) -> Self {
        Self::create(binary, Ipv4Addr::LOCALHOST.into(), nodes_count, |_, _| {
            flags.iter().map(|&flag| flag.to_owned()).collect()
        })
    }

    /// As [`Self::at_ip`], with the binary of another release.
    ///
    /// # Panics
    /// If it does not become ready.
    #[must_use]
    pub fn create(
        binary: &Path,
        ip: IpAddr,
        nodes_count: usize,
        flags: impl Fn(usize, Ports) -> Vec<String>,
    ) -> Self {
        let block = PortBlock::reserve();
        let dir = create_directory();
        let seeds: Vec<_> = (0..nodes_count).map(|i| block.ports(i).with_ip(ip)).collect();
        let nodes = seeds.iter().enumerate().map(|(i, &ports)| {
            let majority = hoard::majority_flags(nodes_count).to_vec();
            let flags = [majority, hoard::join_flags(ports, &seeds), flags(i, ports)];
            Node::new(&dir, i, ports, flags.concat())
        });
        let mut cluster = Self { nodes: nodes.collect(), dir, block };
        for i in 0..nodes_count {
            cluster.start_binary(i, binary);
        }
        cluster.wait_ready();
        cluster
    }

    /// Adds and starts a node that gets only these flags besides its ports. Does not wait. Returns its
    /// number.
    ///
    /// # Panics
    /// If it cannot be started, or the number of nodes exceeds the limit.
    pub fn add_node(&mut self, flags: &[&str]) -> usize {
        self.add_node_of_binary(hoard_path(), flags)
    }

    /// As [`Self::add_node`], with the binary of another release.
    ///
    /// # Panics
    /// If it cannot be started, or the number of nodes exceeds the limit.
    pub fn add_node_of_binary(&mut self, binary: &Path, flags: &[&str]) -> usize {
        let number = self.nodes.len();
        let flags = flags.iter().map(|&flag| flag.to_owned()).collect();
        self.nodes.push(Node::new(&self.dir, number, self.block.ports(number), flags));
        self.start_binary(number, binary);
        number
    }

    /// Sets the flags of a node, effective from its next start.
    pub fn set_flags(&mut self, node: usize, flags: &[&str]) {
        self.nodes[node].flags = flags.iter().map(|&flag| flag.to_owned()).collect();
    }

    /// Limits the open files of a node (`ulimit -n`), effective from its next start.
    pub fn set_files_max(&mut self, node: usize, count: u32) {
        self.nodes[node].files_max = Some(count);
    }

    /// Returns the exit status of a node that exited by itself, if it did. The node then counts as killed.
    pub fn exit_status(&mut self, node: usize) -> Option<ExitStatus> {
        self.nodes[node].server.exit_status()
    }

    /// Number of nodes, running or not.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a cluster is never empty")]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// The ports of a node.
    #[must_use]
    pub fn ports(&self, node: usize) -> Ports {
        self.nodes[node].server.ports
    }

    /// Directory for files of tests; removed with the cluster.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The cluster ports of all nodes, running or not.
    #[must_use]
    pub fn listen_addrs(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.server.ports.listen()).collect()
    }

    /// The same addresses as strings, for client configuration.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.listen_addrs().iter().map(ToString::to_string).collect()
    }

    /// The any-key ports of all nodes, running or not.
    #[must_use]
    pub fn any_key_addrs(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.server.ports.any_key()).collect()
    }

    /// Starts a program that uses the cluster, and must end before it. `name` appears in failures.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start_program(&self, name: &str, command: &mut Command) -> Program {
        Program::start(name, command)
    }

    /// Creates a client that follows redirects and has the addresses of all nodes.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new(self.listen_addrs())
    }

    /// The process id of a running node.
    ///
    /// # Panics
    /// If it does not run.
    #[must_use]
    pub fn pid(&self, node: usize) -> u32 {
        self.nodes[node].server.process().expect("the node is running").id()
    }

    /// The log of a node, from all its processes.
    #[must_use]
    pub fn log(&self, node: usize) -> String {
        self.nodes[node].server.log()
    }

    /// The status that a node reports; null if it does not answer.
    #[must_use]
    pub fn status(&self, node: usize) -> serde_json::Value {
        let response = http_get(self.ports(node).http(), "/api/status").ok();
        response.and_then(|it| serde_json::from_str(&it.body).ok()).unwrap_or_default()
    }

    /// The sum of the counters whose names begin with this prefix, over all nodes.
    ///
    /// # Panics
    /// If a node does not answer.
    #[must_use]
    pub fn counters_sum(&self, prefix: &str) -> u64 {
        let sum_of = |node| -> u64 {
            let page = http_get(self.ports(node).http(), "/metrics").expect("it runs").body;
            let lines = page.lines().filter(|line| line.starts_with(prefix));
            let values = lines.filter_map(|line| line.rsplit(' ').next());
            values.map(|value| value.parse::<u64>().expect("a count")).sum()
        };
        (0..self.len()).map(sum_of).sum()
    }

    /// Number of members that a node reports.
    #[must_use]
    pub fn members_count(&self, node: usize) -> usize {
        self.status(node)["members"].as_array().map_or(0, Vec::len)
    }

    /// Runs a command of `hoard` that contacts a node over HTTP.
    #[must_use]
    pub fn hoard(&self, node: usize, command: &str) -> tool::ToolOutput {
        tool::run(hoard_path(), [command, "--http", &self.ports(node).http().to_string()])
    }

    /// Starts a stopped node with its previous flags. Does not wait.
    ///
    /// # Panics
    /// If it runs already, or cannot be started.
    pub fn start(&mut self, node: usize) {
        self.start_binary(node, hoard_path());
    }

    /// As [`Self::start`], with the binary of another release.
    ///
    /// # Panics
    /// If it runs already, or cannot be started.
    pub fn start_binary(&mut self, node: usize, binary: &Path) {
        self.nodes[node].start(binary);
    }

    /// Ends a node at once, as `kill -9` does, and returns when the process has exited.
    ///
    /// # Panics
    /// If it does not run.
    pub fn kill(&mut self, node: usize) {
        assert!(self.nodes[node].server.is_running(), "the node is not running");
        self.nodes[node].server.kill();
    }

    /// Suspends a node (`SIGSTOP`): it keeps its connections and answers nothing.
    ///
    /// # Panics
    /// If it does not run.
    pub fn pause(&mut self, node: usize) {
        self.nodes[node].server.signal(Signal::STOP).expect("the node is running");
    }

    /// Resumes a paused node.
    ///
    /// # Panics
    /// If it does not run.
    pub fn resume(&mut self, node: usize) {
        self.nodes[node].server.signal(Signal::CONT).expect("the node is running");
    }

    /// Requests a node to leave (`SIGTERM`) and waits until it has exited.
    ///
    /// # Panics
    /// If it does not exit in time.
    pub fn stop(&mut self, node: usize) -> ExitStatus {
        self.nodes[node].server.stop(Signal::TERM, STOP_TIMEOUT).expect("the node stops")
    }

    /// Waits until every running node reports that the cluster is writable, fully replicated and balanced.
    ///
    /// # Panics
    /// If that does not happen in time, or a node has exited by itself.
    pub fn wait_ready(&mut self) {
        let servers = self.nodes.iter_mut().map(|node| &mut node.server);
        let ready = wait_ready(servers, hoard::check_ready);
        self.assert_alive();
        ready.expect("the cluster becomes ready");
    }

    /// Returns the reasons that running nodes report for the cluster not being ready; `None` if it is ready.
    #[must_use]
    pub fn unready_reasons(&self) -> Option<String> {
        let running = self.nodes.iter().filter(|node| node.server.is_running());
        let ports: Vec<_> = running.map(|node| node.server.ports).collect();
        hoard::check_ready(&ports).err().map(|reasons| reasons.to_string())
    }

    /// Checks that no node has exited by itself or panicked.
    ///
    /// # Panics
    /// If one has.
    pub fn assert_alive(&mut self) {
        for (i, node) in self.nodes.iter_mut().enumerate() {
            node.server.check_alive().unwrap_or_else(|error| panic!("node {i}: {error}"));
            let log = node.server.log();
            let panicked = log.lines().find(|line| line.contains("panicked at"));
            assert!(panicked.is_none(), "node {i}: {}", panicked.unwrap_or_default());
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let failed = thread::panicking();
        if !failed {
            self.assert_alive();
        }
        for node in &mut self.nodes {
            node.server.kill();
        }
        if failed {
            eprintln!("the logs are kept in {}", self.dir.display());
            for (i, node) in self.nodes.iter().enumerate() {
                eprintln!("node {i} ({}):\n{}", node.server.ports.listen(), node.server.log_tail());
            }
        } else {
            // On failure, the files remain in the system's directory for temporary files.
            let _left_behind = fs::remove_dir_all(&self.dir);
        }
    }
}

/// Creates a runtime for clients inside the test.
///
/// # Panics
/// If it cannot be created.
#[must_use]
pub fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("the runtime can be created")
}

/// Sleeps. For conditions that cannot be observed from outside.
pub fn sleep_for(time: Duration) {
    thread::sleep(time);
}

/// Creates a new directory for one cluster.
fn create_directory() -> PathBuf {
    TempDir::with_prefix("scatterhoard-").expect("the temporary directory is writable").keep()
}
