//! Configuration and fault schedule of a random run, drawn once from its seed.
//!
//! Each run uses only some kinds of faults, each with its own weight. A run with all kinds rarely reaches
//! deep states; Groce, Zhang, Eide, Chen and Regehr, "Swarm Testing", 2012.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_node::{AnyKeyOrder, Roles};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::{ClusterVersion, PersistenceMode};
use scatterhoard_store::Policy;

use super::load::{LIMIT_BYTES, LIMIT_BYTES_AMPLE, Load};
use crate::sim::Cluster;

/// A kind of fault or membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// Power failure of a host for a while.
    Crash,
    /// Three power failures of the same host in quick succession.
    CrashLoop,
    /// Kill and restart of a process.
    Kill,
    /// Failure of a node until it has been replaced.
    LongAway,
    /// Simultaneous failure of two nodes of an idle cluster: some partitions lose their majority.
    Majority,
    /// Restart of all but one of a partition's replicas while the last one is isolated. The isolation lasts
    /// so long that this node would be removed if others had its data.
    LastHolder,
    /// Each node in turn leaves and is restarted.
    RollingRestart,
    /// A node leaves.
    Leave,
    /// A node is requested to drain another.
    Drain,
    /// A node leaves while another cannot receive its messages, or it cannot receive theirs.
    LeaveUnheard,
    /// A node joins.
    Join,
    /// A node joins during a network partition.
    JoinWhileSplit,
    /// Isolation of one node.
    Isolate,
    /// Network partition into two sides.
    Split,
    /// Two nodes cannot reach each other, but all others reach both.
    Bridge,
    /// Loss of all messages from one node to another; the opposite direction still works.
    OneWay,
    /// All messages to and from one node are held back.
    Hold,
    /// High latency of one node.
    SlowDown,
    /// A process gets little CPU time.
    Starve,
    /// The same for 20 s or longer, and with so little CPU time that the node loses its leaderships.
    StarveForLong,
    /// Loss of a fraction of all messages.
    Lose,
    /// Delayed and duplicated datagrams.
    Shuffle,
    /// Suspension of a process for longer than a lease.
    Pause,
    /// Suspension of a process at a failpoint, between a check and the action that depends on it.
    PauseAt,
    /// Suspension of a process at the moment of an acknowledgement: other replicas may not know the commit
    /// yet.
    PauseAfterAck,
    /// Isolation of a leader at the moment of an acknowledgement, with high latency between all nodes: the
    /// next leader learns only after a while that the write was committed.
    CutAfterAck,
    /// Overlapping suspension of two processes, which resume one after the other.
    PauseTwo,
    /// Jump of a wall clock.
    ClockJump,
    /// Failure of a replica's Raft core.
    CoreDies,
}

impl Fault {
    pub(super) const ALL: [Self; 29] = [
        Self::Crash,
        Self::CrashLoop,
        Self::Kill,
        Self::LongAway,
        Self::Majority,
        Self::LastHolder,
        Self::RollingRestart,
        Self::Leave,
        Self::Drain,
        Self::LeaveUnheard,
        Self::Join,
        Self::JoinWhileSplit,
        Self::Isolate,
        Self::Split,
        Self::Bridge,
        Self::OneWay,
        Self::Hold,
        Self::SlowDown,
        Self::Starve,
        Self::StarveForLong,
        Self::Lose,
        Self::Shuffle,
        Self::Pause,
        Self::PauseAt,
        Self::PauseAfterAck,
        Self::CutAfterAck,
        Self::PauseTwo,
        Self::ClockJump,
        Self::CoreDies,
    ];

    /// Returns true if the fault permanently removes a replica. Then all planned replicas must exist before
    /// it: the product guarantees to survive the loss of a minority.
    pub(super) const fn removes_replica(self) -> bool {
        match self {
            Self::Crash
            | Self::CrashLoop
            | Self::Kill
            | Self::LongAway
            | Self::Majority
            | Self::LastHolder
            | Self::RollingRestart
            | Self::Leave
            | Self::Drain
            | Self::LeaveUnheard
            | Self::CoreDies => true,
            Self::Join
            | Self::JoinWhileSplit
            | Self::Isolate
            | Self::Split
            | Self::Bridge
            | Self::OneWay
            | Self::Hold
            | Self::SlowDown
            | Self::Starve
            | Self::StarveForLong
            | Self::Lose
            | Self::Shuffle
            | Self::Pause
            | Self::PauseAt
            | Self::PauseAfterAck
            | Self::CutAfterAck
            | Self::PauseTwo
            | Self::ClockJump => false,
        }
    }
}

/// Failpoints that a leader reaches continuously. `AfterRead` is as frequent as the others together, because
/// there the lease matters.
pub(super) const FREQUENT: [Failpoint; 4] =
    [Failpoint::AfterRead, Failpoint::AfterRead, Failpoint::BeforePropose, Failpoint::BeforeReply];

/// Faults that move leaderships.
const MOVING: [Fault; 4] = [Fault::RollingRestart, Fault::Isolate, Fault::Pause, Fault::PauseTwo];

/// Failpoints that are only reached after certain faults, with such a fault.
const RARE: [(Failpoint, Fault); 5] = [
    (Failpoint::AfterReadIndex, Fault::Pause),
    (Failpoint::BeforeBootstrap, Fault::Majority),
    (Failpoint::BeforeDrop, Fault::Leave),
    (Failpoint::BeforeMapChange, Fault::Join),
    (Failpoint::BeforeMapChange, Fault::LongAway),
];

/// Maximum number of nodes at the end of a run.
pub(super) const NODES_COUNT_MAX: usize = 5;

/// Changes of the number of partitions during all faults of a run.
#[derive(Clone, Copy)]
pub(super) struct Reshapes {
    pub(super) seed: u64,
    /// A step of a reshape at which processes are suspended, instead of the plan's failpoint.
    pub(super) pause_point: Option<Failpoint>,
}

impl Reshapes {
    /// Every third run has them, and all with the variable `RESHAPES`.
    fn draw(seed: u64) -> Option<Self> {
        let points =
            [Failpoint::BeforeSealReport, Failpoint::BeforeChildren, Failpoint::BeforeMapChange];
        let pause_point = points.get(StdRng::seed_from_u64(!seed).random_range(0..6)).copied();
        (seed % 3 == 2 || std::env::var_os("RESHAPES").is_some())
            .then_some(Self { seed, pause_point })
    }
}

/// The releases of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Releases {
    Latest,
    /// All have the previous cluster version.
    Previous,
    /// As `Previous`, and each restart installs the latest release.
    Upgrading,
}

/// The features that a run combines with the faults of its plan.
#[derive(Clone, Copy, Debug)]
pub(super) struct Combination {
    pub(super) releases: Releases,
    pub(super) has_moves: bool,
}

/// The clients whose results are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Workloads {
    /// Single commands and pipelines, for a linearizable history; and mixed pipelines, whose order is checked.
    Keys,
    /// Transactions and scripts in several databases, for a strictly serializable history.
    Transactions,
    Both,
}

/// The configuration of a run.
pub(super) struct Plan {
    pub(super) workloads: Workloads,
    /// The faults, in order.
    pub(super) faults: Vec<Fault>,
    /// If true, clients also use keys with a deadline.
    pub(super) expiring_keys: bool,
    /// Background data, in addition to the checked keys.
    pub(super) load: Load,
    /// A failpoint at which any process is suspended for a while.
    pub(super) pause_point: Option<Failpoint>,
    pub(super) reshapes: Option<Reshapes>,
    pub(super) any_key_order: AnyKeyOrder,
    roles: Roles,
    /// The only node whose wall clock jumps: the members' median must stay correct.
    pub(super) wrong_clock_node: usize,
    /// If true, the run starts with one node, and the others join while that one renews its leases late.
    pub(super) starts_with_one: bool,
    pub(super) nodes_count: usize,
    /// `None`: the nodes have no disks.
    pub(super) persistence: Option<PersistenceMode>,
    /// If set, each fault is followed by an outage or faults of disks, and the run ends with a lasting fault.
    pub(super) combination: Option<Combination>,
    partitions: u16,
    replicas: u8,
    pub(super) replicas_min: u8,
    replace_after: Duration,
    log_bytes_max: usize,
    clocks_drift: bool,
}

impl Plan {
    pub(super) fn draw(rng: &mut StdRng, seed: u64) -> Self {
        let count = rng.random_range(3..NODES_COUNT_MAX);
        let kinds: Vec<(Fault, u32)> =
            Fault::ALL.iter().filter(|_| rng.random_bool(0.4)).map(|&fault| (fault, 1)).collect();
        let weighted: Vec<(Fault, u32)> =
            kinds.into_iter().map(|(fault, _)| (fault, rng.random_range(1..5))).collect();
        let faults_count = rng.random_range(3..8);
        let draw = |rng: &mut StdRng| match weighted.choose_weighted(rng, |(_, weight)| *weight) {
            Ok((fault, _)) => *fault,
            // No kind of fault was drawn.
            Err(_) => Fault::Crash,
        };
        let mut faults: Vec<_> = (0..faults_count).map(|_| draw(rng)).collect();
        let pause_point = draw_pause_point(rng, &mut faults);
        let special = rng.random_range(0..6);
        let expiring_keys = special < 2;
        if expiring_keys {
            // So that a node with a wrong clock becomes leader.
            faults[0] = Fault::ClockJump;
            faults[1] = *MOVING.choose(rng).expect("there are some");
        }
        let replace_after = replace_after(&faults);
        let grows = rng.random_range(0..10) == 0;
        Self {
            workloads: Workloads::Keys,
            faults,
            expiring_keys,
            load: Load::draw(seed, special == 2),
            pause_point,
            reshapes: Reshapes::draw(seed),
            any_key_order: draw_order(seed),
            roles: if seed % 4 == 3 { Roles::OneMaster } else { Roles::AllMasters },
            wrong_clock_node: rng.random_range(1..=count),
            starts_with_one: grows,
            nodes_count: count,
            persistence: None,
            combination: None,
            partitions: rng.random_range(1..4),
            replicas: 3,
            replicas_min: if grows { 1 } else { rng.random_range(1..=2) },
            replace_after,
            log_bytes_max: if rng.random() { 2 << 20 } else { 1 << 10 },
            clocks_drift: special > 2 && rng.random(),
        }
    }

    /// Adapts the plan to the transaction workload alone.
    pub(super) fn for_transactions(self) -> Self {
        let workloads = Workloads::Transactions;
        Self { workloads, load: Load::Light, starts_with_one: false, replicas_min: 2, ..self }
    }

    /// Returns true if the results of transactions can be checked. Their lists must not be evicted or flushed. A database
    /// that is created during a crash loop must not accept writes while it has only one replica.
    fn keeps_lists(&self) -> bool {
        self.load.has_collections() && self.replicas_min > 1
    }

    /// Adds further features, with or without disks. An outage follows each fault, so fewer remain.
    pub(super) fn combined(
        mut self,
        persistence: Option<PersistenceMode>,
        rng: &mut StdRng,
    ) -> Self {
        use Releases::{Latest, Previous, Upgrading};
        self.faults.truncate(2);
        let releases =
            *[Latest, Latest, Latest, Previous, Upgrading].choose(rng).expect("there are some");
        let combination = Some(Combination { releases, has_moves: rng.random() });
        let replace_after = match persistence {
            Some(_) => self.replace_after,
            None => replace_after(&[Fault::Majority]),
        };
        let workloads =
            if rng.random() && self.keeps_lists() { Workloads::Both } else { Workloads::Keys };
        Self { workloads, persistence, combination, replace_after, ..self }
    }

    /// Returns true if the nodes must agree on one master. Earlier cluster versions have none.
    pub(super) fn has_one_master(&self) -> bool {
        self.roles == Roles::OneMaster
            && self.combination.is_none_or(|it| it.releases == Releases::Latest)
    }

    /// Creates the cluster.
    pub(super) fn create_cluster(
        &self,
        clients_count: usize,
        seed: u64,
        rng: &mut StdRng,
    ) -> Cluster {
        let mut builder = Cluster::builder(if self.starts_with_one { 1 } else { self.nodes_count })
            .clients(clients_count)
            .partitions(self.partitions)
            .replicas(self.replicas)
            .replicas_min(self.replicas_min)
            .replace_after(self.replace_after)
            .any_key_order(self.any_key_order)
            .random_defrag()
            .roles(self.roles)
            .log_bytes_max(self.log_bytes_max);
        if let Load::Full(policy) = self.load {
            // With `noeviction`, a replica is placed only on a node with enough free memory.
            let is_ample = policy == Policy::NoEviction;
            builder =
                builder.maxmemory(if is_ample { LIMIT_BYTES_AMPLE } else { LIMIT_BYTES }, policy);
        }
        if let Some(mode) = self.persistence {
            builder = builder.persistence(mode);
        }
        if self.combination.is_some_and(|it| it.releases != Releases::Latest) {
            builder = builder.version_max(ClusterVersion::new(ClusterVersion::LATEST.number() - 1));
        }
        let mut cluster = builder.build(seed);
        if self.clocks_drift {
            for node in 1..=cluster.nodes_count() {
                // All clock rates are within ten percent of each other.
                cluster.set_clock_rate(node, rng.random_range(0.955..1.045));
                cluster.clock(node).drift(rng.random_range(-200..200));
            }
            cluster.count("clocks that drift");
        }
        cluster
    }
}

/// Uses its own random numbers, so that the rest of the plan does not depend on it.
fn draw_order(seed: u64) -> AnyKeyOrder {
    let is_strict = StdRng::seed_from_u64(!seed.rotate_left(32) ^ 1).random_ratio(1, 3);
    if is_strict { AnyKeyOrder::Strict } else { AnyKeyOrder::Partition }
}

/// Returns the failpoint at which processes are suspended in this run, if there is one. Adds a fault that
/// leads to it.
fn draw_pause_point(rng: &mut StdRng, faults: &mut [Fault]) -> Option<Failpoint> {
    match rng.random_range(0..6) {
        0 => FREQUENT.choose(rng).copied(),
        1 | 2 => RARE.choose(rng).map(|&(point, fault)| {
            let at = rng.random_range(0..faults.len());
            faults[at] = fault;
            point
        }),
        // No fault leads to it reliably.
        3 => Some(Failpoint::AfterReadIndex),
        _ => None,
    }
}

/// Time after which an unresponsive member is removed. If a majority of the controller may fail, it must be
/// long enough to prove that they made no unseen decision before; otherwise recovery waits for an operator.
fn replace_after(faults: &[Fault]) -> Duration {
    let majority_ends = faults.iter().any(|it| matches!(it, Fault::Majority | Fault::LastHolder));
    Duration::from_secs(if majority_ends { 12 } else { 5 })
}

/// Returns a random duration for a fault.
pub(super) fn random_duration(rng: &mut StdRng, ms_max: u64) -> Duration {
    Duration::from_millis(rng.random_range(1..ms_max))
}
