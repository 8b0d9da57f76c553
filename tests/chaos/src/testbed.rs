//! Testbed of a chaos campaign: its processes, their machines, and the network between them.
//!
//! It executes actions immediately, and has no plan of its own. All processes are killed when the testbed is
//! dropped, or this process ends for any reason.

mod disk;
mod host;
mod throttle;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use scatterhoard_launch::{PortBlock, Ports};

use crate::fault::NetworkConditions;
use crate::net::netem::Netem;
use crate::net::netns::NetNamespace;
use crate::net::switch::{PacketStats, Switch, address};
use crate::target::{NodeAddr, Target};

pub use disk::SmallDisk;
pub use host::ExitReason;
use host::Host;

/// The nodes of a campaign, numbered from 1.
pub struct Testbed<'a> {
    target: &'a dyn Target,
    hosts: Vec<Host>,
    /// One for each host, or none.
    disks: Vec<SmallDisk>,
    bootstrap_nodes: Vec<NodeAddr>,
    network: Option<Arc<Switch>>,
    /// Reserves the ports on loopback.
    _block: Option<PortBlock>,
}

/// Parameters of a testbed.
pub struct TestbedConfig<'a> {
    /// The system under test.
    pub target: &'a dyn Target,
    /// Number of initial nodes. There is a place for one more.
    pub nodes_count: usize,
    /// Working directory of the nodes; created if necessary.
    pub dir: PathBuf,
    /// Network device of the clients, if nodes have their own networks.
    pub client_device: Option<File>,
    /// The library for wrong clocks, if they are tested.
    pub faketime: Option<PathBuf>,
    /// Seed of the random network faults.
    pub seed: u64,
}

impl<'a> Testbed<'a> {
    /// Creates a testbed with all machines, without running nodes.
    ///
    /// # Errors
    /// A machine or a directory could not be created.
    pub fn new(config: TestbedConfig<'a>) -> anyhow::Result<Self> {
        let TestbedConfig { target, nodes_count, dir, client_device, faketime, seed } = config;
        let hosts_count = nodes_count + 1;
        let network = client_device.map(|device| {
            let switch = Switch::new(hosts_count + 1, seed);
            switch.attach(0, device);
            switch
        });
        let block = network.is_none().then(PortBlock::reserve);
        let mut hosts = Vec::new();
        for number in 1..=hosts_count {
            let name = format!("n{number}");
            let home = dir.join(&name);
            fs::create_dir_all(&home).with_context(|| format!("making {}", home.display()))?;
            let home = fs::canonicalize(&home)?;
            let ports = match &block {
                Some(block) => block.ports(number - 1),
                None => Ports::for_ip(address(number).into()),
            };
            let node = NodeAddr { number, name, ports, home };
            // An earlier run may have left one.
            let _absent = fs::remove_dir_all(node.data_dir());
            hosts.push(Host::new(node, faketime.clone()));
        }
        let bootstrap_nodes =
            hosts.iter().take(nodes_count).map(|host| host.node.clone()).collect();
        let mut testbed =
            Self { target, hosts, disks: Vec::new(), bootstrap_nodes, network, _block: block };
        for number in 1..=hosts_count {
            testbed.boot(number)?;
        }
        Ok(testbed)
    }

    /// Puts the data folder of each node on a disk of this size, before they start.
    ///
    /// # Errors
    /// A disk could not be mounted.
    pub fn mount_disks(&mut self, size_mib: u64) -> anyhow::Result<()> {
        for host in &self.hosts {
            let disk = SmallDisk::mount(size_mib)?;
            disk.link(&host.node.data_dir())?;
            self.disks.push(disk);
        }
        Ok(())
    }

    /// The disk of a node.
    ///
    /// # Errors
    /// No disks were mounted.
    pub fn disk(&mut self, node: usize) -> anyhow::Result<&mut SmallDisk> {
        self.disks.get_mut(node - 1).context("nodes share the disk of the host")
    }

    /// Sites of the bootstrap nodes.
    pub fn bootstrap_nodes(&self) -> &[NodeAddr] {
        &self.bootstrap_nodes
    }

    /// Sites of all nodes, running or not.
    pub fn nodes(&self) -> Vec<NodeAddr> {
        self.hosts.iter().map(|host| host.node.clone()).collect()
    }

    /// Names of the nodes by number, up to the last one that has ever run: without the spare node if it was
    /// not needed.
    pub fn names(&self) -> Vec<String> {
        let count = self.hosts.iter().rposition(Host::has_run).map_or(0, |last| last + 1);
        self.hosts[..count].iter().map(|host| host.node.name.clone()).collect()
    }

    /// Numbers of the running nodes.
    pub fn running(&self) -> Vec<usize> {
        let running = self.hosts.iter().filter(|host| host.is_running());
        running.map(|host| host.node.number).collect()
    }

    /// Starts the bootstrap nodes, and creates a cluster of them.
    ///
    /// # Errors
    /// A node did not start, or the cluster was not created.
    pub fn create_cluster(&mut self) -> anyhow::Result<()> {
        for addr in self.bootstrap_nodes.clone() {
            self.start(addr.number)?;
        }
        self.target.create_cluster(&self.bootstrap_ports())
    }

    /// Starts a node, unless it is running. It joins the cluster by itself.
    ///
    /// # Errors
    /// The node did not start.
    pub fn start(&mut self, node: usize) -> anyhow::Result<()> {
        if self.host(node).is_running() {
            return Ok(());
        }
        let command = self.target.command(&self.host(node).node, &self.bootstrap_ports());
        self.host_mut(node).launch(&command)
    }

    /// Kills a node, if it is running.
    pub fn kill(&mut self, node: usize) {
        self.host_mut(node).kill();
    }

    /// Stops a node gracefully, with SIGTERM.
    ///
    /// # Errors
    /// It is not running.
    pub fn terminate(&mut self, node: usize) -> anyhow::Result<()> {
        self.host_mut(node).terminate()
    }

    /// Pauses or resumes a node.
    ///
    /// # Errors
    /// It is not running.
    pub fn set_paused(&mut self, node: usize, paused: bool) -> anyhow::Result<()> {
        self.host_mut(node).set_paused(paused)
    }

    /// Sets the error of a node's wall clock, in seconds.
    ///
    /// # Errors
    /// The clock file could not be written.
    pub fn set_clock(&mut self, node: usize, offset_s: i64) -> anyhow::Result<()> {
        self.host_mut(node).set_clock(offset_s)
    }

    /// Limits a node's address space to its current size. A crash is then expected.
    ///
    /// # Errors
    /// It is not running, or the limit could not be set.
    pub fn limit_address_space(&mut self, node: usize) -> anyhow::Result<()> {
        self.host_mut(node).limit_address_space()
    }

    /// Removes the limit of the address space.
    ///
    /// # Errors
    /// The limit could not be removed.
    pub fn unlimit_address_space(&mut self, node: usize) -> anyhow::Result<()> {
        self.host_mut(node).unlimit_address_space()
    }

    /// Prevents a node from opening more files.
    ///
    /// # Errors
    /// It is not running, or the limit could not be set.
    pub fn limit_files(&mut self, node: usize) -> anyhow::Result<()> {
        self.host_mut(node).limit_files()
    }

    /// Restores the limit of open files.
    ///
    /// # Errors
    /// The limit could not be set.
    pub fn unlimit_files(&mut self, node: usize) -> anyhow::Result<()> {
        self.host_mut(node).unlimit_files()
    }

    /// Limits the CPU of a node and of its later processes, in percent of a core; `None`: no limit.
    ///
    /// # Errors
    /// The process has no id.
    pub fn set_cpu_limit(&mut self, node: usize, percent: Option<u8>) -> anyhow::Result<()> {
        self.host_mut(node).set_cpu_limit(percent)
    }

    /// Disconnects a node's machine from the network.
    ///
    /// # Errors
    /// Nodes have no networks of their own.
    pub fn disconnect(&self, node: usize) -> anyhow::Result<()> {
        self.network()?.disconnect(node);
        Ok(())
    }

    /// Gives a stopped node a new machine, connected to the network with the old address.
    ///
    /// # Errors
    /// It is running, or no machine could be created.
    pub fn reboot(&mut self, node: usize) -> anyhow::Result<()> {
        if self.host(node).is_running() {
            bail!("n{node} is running");
        }
        self.network()?.detach(node);
        self.host_mut(node).machine = None;
        self.boot(node)?;
        self.network()?.connect(node);
        Ok(())
    }

    /// Delays all packets between nodes from now on, whatever the network conditions are.
    ///
    /// # Errors
    /// Nodes have no networks of their own.
    pub fn set_link_delay(&self, delay_ms: u8) -> anyhow::Result<()> {
        self.network().context("cannot delay the links")?.set_link_delay(delay_ms);
        Ok(())
    }

    /// Sets the network conditions.
    ///
    /// # Errors
    /// Nodes have no networks of their own.
    pub fn set_conditions(&self, conditions: &NetworkConditions) -> anyhow::Result<()> {
        self.network()?.set_netem(|source, target| conditions.between(source, target));
        Ok(())
    }

    /// Resets the network conditions to normal.
    pub fn reset_conditions(&self) {
        if let Some(network) = &self.network {
            network.set_netem(|_, _| Netem::default());
        }
    }

    /// Counts of packets affected by network faults.
    pub fn packet_stats(&self) -> PacketStats {
        self.network.as_ref().map(|network| network.packet_stats()).unwrap_or_default()
    }

    /// Nodes that have stopped since the last call, with the reason if it is known.
    pub fn exited(&mut self) -> Vec<(usize, ExitReason)> {
        let target = self.target;
        let reason = self.hosts.iter_mut().filter_map(|host| {
            let reason = host.exit_reason(|log| target.may_exit(log))?;
            Some((host.node.number, reason))
        });
        reason.collect()
    }

    /// Complete log of each node, including its earlier processes.
    pub fn logs(&self) -> BTreeMap<usize, String> {
        self.hosts.iter().map(|host| (host.node.number, host.log())).collect()
    }

    fn bootstrap_ports(&self) -> Vec<Ports> {
        self.bootstrap_nodes.iter().map(|node| node.ports).collect()
    }

    fn boot(&mut self, node: usize) -> anyhow::Result<()> {
        if let Some(network) = &self.network {
            let (machine, device) = NetNamespace::create(node)
                .with_context(|| format!("creating a machine for n{node}"))?;
            network.attach(node, device);
            self.hosts[node - 1].machine = Some(machine);
        }
        Ok(())
    }

    fn network(&self) -> anyhow::Result<&Arc<Switch>> {
        self.network.as_ref().context("nodes share the host network")
    }

    fn host(&self, node: usize) -> &Host {
        &self.hosts[node - 1]
    }

    fn host_mut(&mut self, node: usize) -> &mut Host {
        &mut self.hosts[node - 1]
    }
}
