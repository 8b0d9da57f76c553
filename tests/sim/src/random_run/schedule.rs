//! The fault schedule of a random run, drawn once from its seed.
//!
//! Each run uses only some kinds of faults, each with its own weight. A run with all kinds rarely reaches
//! deep states; Groce, Zhang, Eide, Chen and Regehr, "Swarm Testing", 2012.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use scatterhoard_replication::failpoints::Failpoint;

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
    /// Suspension of all processes at once.
    Freeze,
    /// All disks are so slow that writes wait.
    SlowDisks,
    /// Jump of a wall clock.
    ClockJump,
    /// Failure of a replica's Raft core.
    CoreDies,
}

impl Fault {
    pub(super) const ALL: [Self; 31] = [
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
        Self::Freeze,
        Self::SlowDisks,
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
            | Self::Freeze
            | Self::SlowDisks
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

/// The faults of a run.
pub(super) struct Schedule {
    /// In their order.
    pub(super) faults: Vec<Fault>,
    /// A failpoint at which any process is suspended for a while.
    pub(super) pause_point: Option<Failpoint>,
}

impl Schedule {
    pub(super) fn draw(rng: &mut StdRng, has_deadlines: bool) -> Self {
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
        if has_deadlines && rng.random_ratio(2, 3) {
            // So that a node with a wrong clock becomes leader.
            faults[0] = Fault::ClockJump;
            faults[1] = *MOVING.choose(rng).expect("there are some");
        }
        Self { faults, pause_point }
    }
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

/// Returns a random duration for a fault.
pub(super) fn random_duration(rng: &mut StdRng, ms_max: u64) -> Duration {
    Duration::from_millis(rng.random_range(1..ms_max))
}
