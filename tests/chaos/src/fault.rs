//! Kinds of faults and the actions that implement them. Pure: does not execute anything.

use std::fmt;
use std::str::FromStr;

use crate::net::netem::Netem;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FaultKind {
    /// A node is killed with `kill -9` and started again.
    Kill,
    /// A machine crashes: its network fails before its processes stop, and the kernel state is lost.
    Crash,
    /// A node is paused for longer than any lease, and resumed.
    Pause,
    /// A node is isolated from all others.
    Cut,
    /// The nodes are partitioned into groups that cannot reach each other.
    Island,
    /// Packets between two nodes are delivered in one direction only.
    OneWay,
    /// A share of the packets is lost.
    Loss,
    /// Packets are delayed.
    Delay,
    /// Packets are reordered, and some are duplicated.
    Reorder,
    /// Connections have low bandwidth and short queues.
    Bandwidth,
    /// A node's wall clock jumps.
    Clock,
    /// A node cannot allocate more memory.
    Memory,
    /// A node cannot open more files or sockets.
    Descriptors,
    /// A node is asked to leave, stops, and is started again.
    Leave,
    /// All nodes are restarted, one after the other.
    RestartAll,
    /// An additional node joins for a while.
    Join,
    /// A node gets only a few percent of a core.
    Slow,
    /// The memory limit of all nodes is lowered, and restored.
    MemoryLimit,
    /// Many keys expire at the same time.
    Expiry,
    /// Partitions split and merge.
    Reshape,
    /// All nodes are killed at once, and started again in any order.
    KillAll,
    /// The disk of one node, or those of all, are full.
    DiskFull,
    /// Nodes are killed and started, and disks fill up, while others are down or recover.
    Overlap,
}

/// Target of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultTarget {
    /// Processes.
    Nodes,
    /// The environment of the processes, for example networks and clocks.
    Environment,
}

impl FaultKind {
    /// All kinds.
    pub const ALL: [Self; 23] = [
        Self::Kill,
        Self::Crash,
        Self::Pause,
        Self::Cut,
        Self::Island,
        Self::OneWay,
        Self::Loss,
        Self::Delay,
        Self::Reorder,
        Self::Bandwidth,
        Self::Clock,
        Self::Memory,
        Self::Descriptors,
        Self::Leave,
        Self::RestartAll,
        Self::Join,
        Self::Slow,
        Self::MemoryLimit,
        Self::Expiry,
        Self::Reshape,
        Self::KillAll,
        Self::DiskFull,
        Self::Overlap,
    ];

    /// Returns true if the fault needs nodes with data folders.
    #[must_use]
    pub const fn needs_data(self) -> bool {
        matches!(self, Self::KillAll | Self::DiskFull | Self::Overlap)
    }

    /// Returns true if the fault needs nodes with their own network namespaces.
    #[must_use]
    pub const fn needs_network(self) -> bool {
        match self {
            Self::Crash
            | Self::Cut
            | Self::Island
            | Self::OneWay
            | Self::Loss
            | Self::Delay
            | Self::Reorder
            | Self::Bandwidth => true,
            Self::Kill
            | Self::Pause
            | Self::Clock
            | Self::Memory
            | Self::Descriptors
            | Self::Leave
            | Self::RestartAll
            | Self::Join
            | Self::Slow
            | Self::MemoryLimit
            | Self::Expiry
            | Self::KillAll
            | Self::DiskFull
            | Self::Overlap
            | Self::Reshape => false,
        }
    }

    /// Target of the fault. One fault per target is active at a time: faults overlap frequently, but only
    /// those for data folders lose the memory of two nodes.
    #[must_use]
    pub const fn target(self) -> FaultTarget {
        match self {
            Self::Cut
            | Self::Island
            | Self::OneWay
            | Self::Loss
            | Self::Delay
            | Self::Reorder
            | Self::Bandwidth
            | Self::Clock
            | Self::Slow
            | Self::MemoryLimit
            | Self::Expiry
            | Self::Reshape => FaultTarget::Environment,
            Self::Kill
            | Self::Crash
            | Self::Pause
            | Self::Memory
            | Self::Descriptors
            | Self::Leave
            | Self::RestartAll
            | Self::KillAll
            | Self::DiskFull
            | Self::Overlap
            | Self::Join => FaultTarget::Nodes,
        }
    }

    /// Name in `--faults`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Crash => "crash",
            Self::Pause => "pause",
            Self::Cut => "cut",
            Self::Island => "island",
            Self::OneWay => "one-way",
            Self::Loss => "loss",
            Self::Delay => "delay",
            Self::Reorder => "reorder",
            Self::Bandwidth => "bandwidth",
            Self::Clock => "clock",
            Self::Memory => "memory",
            Self::Descriptors => "descriptors",
            Self::Leave => "leave",
            Self::RestartAll => "restart-all",
            Self::Join => "join",
            Self::Slow => "slow",
            Self::MemoryLimit => "memory-limit",
            Self::Expiry => "expiry",
            Self::Reshape => "reshape",
            Self::KillAll => "kill-all",
            Self::DiskFull => "disk-full",
            Self::Overlap => "overlap",
        }
    }
}

impl FromStr for FaultKind {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|kind| kind.name() == name).ok_or_else(|| {
            let names = Self::ALL.map(Self::name).join(", ");
            format!("unknown fault `{name}`; available: {names}")
        })
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A fault to inject into a cluster. Nodes are identified by their numbers, from 1; times are milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind.
    pub kind: FaultKind,
    /// Affected nodes; empty means all.
    pub nodes: Vec<usize>,
    /// Description for the report.
    pub detail: String,
    /// Actions, in order of execution.
    pub actions: Vec<Action>,
}

/// A single action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Waits until the cluster is fully replicated: all replicas have every acknowledged write in memory.
    /// Only then may a node lose its memory, since a majority of the replicas must keep each write.
    AwaitReplication,
    /// Waits for this number of milliseconds.
    Wait(u64),
    /// Starts the node if it is not running.
    Start(usize),
    /// `kill -9`.
    Kill(usize),
    /// SIGSTOP.
    Pause(usize),
    /// SIGCONT.
    Resume(usize),
    /// SIGTERM: the node transfers its data and exits.
    Terminate(usize),
    /// Waits until the node has exited after SIGTERM.
    AwaitExit(usize),
    /// Disconnects the node's machine from the network.
    Disconnect(usize),
    /// Creates a new machine at the old address of a stopped node.
    Reboot(usize),
    /// Sets the network conditions between all endpoints.
    SetConditions(NetworkConditions),
    /// Restores normal network conditions.
    ResetConditions,
    /// Sets the offset of the node's wall clock, in seconds.
    SetClock(usize, i64),
    /// Limits the node's address space to its current size, and writes large values to the cluster.
    LimitAddressSpace(usize),
    /// Removes the limit of the address space.
    UnlimitAddressSpace(usize),
    /// Limits the node's file descriptors to the current number.
    LimitFiles(usize),
    /// Restores the limit of file descriptors.
    UnlimitFiles(usize),
    /// Limits the node to this percentage of a core.
    Throttle(usize, u8),
    /// Removes the CPU limit of the node.
    Unthrottle(usize),
    /// Sets the memory limit of all nodes to this percentage of their initial limit.
    LimitMemory(u8),
    /// Writes this number of keys that all expire at the same time, soon.
    WriteExpiringKeys(u32),
    /// Requests this number of partitions; `None`: as many as the nodes need.
    SetPartitions(Option<u16>),
    /// Uses up the free space of the node's disk.
    FillDisk(usize),
    /// Frees that space.
    FreeDisk(usize),
}

/// Network conditions of a whole network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkConditions {
    /// Conditions at the affected place. All other connections are normal.
    pub netem: Netem,
    /// The affected connections.
    pub scope: Scope,
    /// If true, connections between clients and the affected nodes are affected too.
    pub clients: bool,
}

/// Endpoints whose connections are affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// All connections.
    All,
    /// Connections to and from this node.
    Node(usize),
    /// Connections between nodes of different groups. A node without a group belongs to the first.
    Groups(Vec<Vec<usize>>),
    /// Packets from the first node to the second.
    OneWay(usize, usize),
    /// Connections between these two nodes.
    Pair(usize, usize),
}

impl NetworkConditions {
    /// Returns the conditions from one endpoint to another; 0 is the clients.
    #[must_use]
    pub fn between(&self, source: usize, target: usize) -> Netem {
        let clients = source == 0 || target == 0;
        let node = source.max(target);
        let affected = match &self.scope {
            _ if source == target || (clients && !self.clients) => false,
            Scope::All => true,
            Scope::Node(centre) => source == *centre || target == *centre,
            Scope::Groups(_) if clients => false,
            Scope::Groups(groups) => {
                let group =
                    |node| groups.iter().position(|group| group.contains(&node)).unwrap_or(0);
                group(source) != group(target)
            }
            Scope::OneWay(_, victim) if clients => source == 0 && node == *victim,
            Scope::OneWay(from, to) => (source, target) == (*from, *to),
            Scope::Pair(..) if clients => false,
            Scope::Pair(one, other) => {
                (source, target) == (*one, *other) || (source, target) == (*other, *one)
            }
        };
        if affected { self.netem } else { Netem::default() }
    }
}
