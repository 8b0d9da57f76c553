//! The input of a run: a setup and acts, and their random selection.

mod subject;

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::DiskState;
use subject::Subject;

const ACTS_COUNT_MAX: usize = 8;

/// The value of `--fsync`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// No data folders.
    Off,
    /// `snapshot`.
    Snapshot,
    /// `everysec`.
    EverySecond,
    /// `always`.
    Always,
}

/// The names of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Names {
    /// No `--name`.
    Default,
    /// `--name`, which a copy keeps.
    Fixed,
    /// Also `--exclusive-name`.
    Exclusive,
}

/// The address of a node that starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addresses {
    /// Its last one, except in a [`Kind::Move`].
    Kept,
    /// One that was never used.
    Fresh,
    /// Any that is free. Copies share the pool if they have a [separate](Identity::Separate) secret or name: the manual demands that.
    Reused,
}

/// The value of `--join`. A node with an empty volume always gets a running node, or all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinList {
    /// The addresses that all nodes have at the start of this one.
    Complete,
    /// The same, on a second network.
    SecondNetwork,
    /// The address of the oldest node.
    OneSeed,
    /// The first address of the first node, for ever.
    Stale,
    /// Nothing.
    Empty,
    /// The names of the first three pods and of their service, which lag behind.
    Dns,
}

/// The secret, or the name of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Identity {
    /// No node has one.
    Absent,
    /// Copies keep it.
    Shared,
    /// Copies get another one.
    Separate,
}

/// The way in which a cluster is deployed.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    /// The first number of nodes.
    pub nodes_count: usize,
    /// `--replicas`.
    pub replicas: usize,
    /// `--min-replicas`.
    pub replicas_min: usize,
    /// `--fsync`.
    pub mode: Mode,
    /// `--replace-after`.
    pub replace_after: Duration,
    /// The names of nodes.
    pub names: Names,
    /// The addresses of nodes.
    pub addresses: Addresses,
    /// `--join`.
    pub join: JoinList,
    /// `--secret-file`.
    pub secret: Identity,
    /// `--cluster-name`.
    pub cluster_name: Identity,
    /// The cluster version before an upgrade. Earlier ones promise less.
    pub version: u16,
    /// If true, the controller's leader is paused more often than once per `--replace-after`, until the acts have ended.
    pub has_elections: bool,
}

/// The way in which processes end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// `SIGTERM`.
    Stop,
    /// `SIGKILL`.
    Kill,
    /// The host loses its power.
    PowerCut,
}

/// The nodes of an act. A number selects the first one among those that exist then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Who {
    /// A single node.
    One(usize),
    /// The leader of the controller.
    Leader,
    /// The leader of the first partition.
    PartitionLeader,
    /// A majority, or one of two nodes.
    Most(usize),
    /// The whole cluster.
    All,
}

/// The effect of an act on its nodes, from the beginning to the end of its span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// They are down.
    Restart,
    /// All nodes end, and only the others start at once.
    StartLate,
    /// They are down, and return at other addresses.
    Move,
    /// They are down, and return with empty volumes.
    Wipe,
    /// All folders are copied for staging: after a clean stop, or with any other outage while the nodes run.
    Copy,
    /// The same, but the copies start in a network that is connected later.
    IsolatedCopy,
    /// Their folders are saved. At the end, all nodes end, and these start first, with the saved folders.
    Restore,
    /// The first of them is drained.
    Drain,
    /// A node is added.
    Add,
    /// They are cut off, and given up with `--ended`. With an outage other than a kill, they restart meanwhile. A power
    /// cut also restarts the other nodes, if they have folders.
    GiveUp,
    /// They reach no other node.
    Cut,
    /// The controller's leader stands still for longer than an election takes.
    PauseLeader,
    /// Their disks have a fault.
    HarmDisk(DiskState),
    /// `hoard replicas`.
    Replicas(usize),
    /// They restart with the latest release, as all nodes do from then on.
    Upgrade,
}

/// One act of the operator. Its times are in percent of `--replace-after`.
#[derive(Clone, Copy, Debug)]
pub struct Act {
    /// The effect.
    pub kind: Kind,
    /// The nodes.
    pub who: Who,
    /// The way in which it ends processes.
    pub outage: Outage,
    /// The time of its beginning.
    pub at: u32,
    /// The time from its beginning to its end.
    pub span: u32,
    /// The number of times that it occurs in quick succession.
    pub count: u32,
    /// If true, it applies to the copies, if these exist.
    pub is_for_copies: bool,
    /// If true, it begins when the clusters are whole, and have passed the check of their writes.
    pub awaits_repair: bool,
}

/// The input of a run.
#[derive(Clone, Debug)]
pub struct Sequence {
    /// The seed of the small choices, such as that of an address.
    pub seed: u64,
    /// The deployment.
    pub setup: Setup,
    /// The acts, in the order of their beginnings.
    pub acts: Vec<Act>,
}

fn pick<T: Copy>(rng: &mut StdRng, values: &[(T, u32)]) -> T {
    values.choose_weighted(rng, |it| it.1).expect("there are weights").0
}

fn draw_independent_acts(rng: &mut StdRng, mode: Mode) -> Vec<Act> {
    let mut acts = Vec::new();
    // Short sequences are cheaper, and leave more promises to check.
    let count_max = rng.random_range(2..=ACTS_COUNT_MAX);
    for _ in 0..rng.random_range(2..=count_max) {
        let kind = Kind::draw(rng, mode);
        acts.push(Act::draw(rng, kind, acts.last().copied()));
    }
    acts
}

impl Sequence {
    /// Draws a sequence. The variable `ACTS=0,2` keeps only the acts with these numbers, to narrow a failure down.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let subject = Subject::of(seed);
        let setup = match subject {
            Some(subject) => subject.draw_setup(rng),
            None => Setup::draw(rng),
        };
        let mut acts = match subject {
            Some(subject) => subject.draw_acts(rng, &setup),
            None => draw_independent_acts(rng, setup.mode),
        };
        if let Ok(kept) = std::env::var("ACTS") {
            let numbers = kept.split(',').map(|it| it.parse::<usize>().expect("ACTS has numbers"));
            acts = numbers.map(|it| acts[it]).collect();
        }
        Self { seed, setup, acts }
    }
}

impl Setup {
    /// Three nodes on hosts with fixed addresses.
    pub const PLAIN: Self = Self {
        nodes_count: 3,
        replicas: 3,
        replicas_min: 1,
        mode: Mode::EverySecond,
        replace_after: Duration::from_secs(10),
        names: Names::Fixed,
        addresses: Addresses::Kept,
        join: JoinList::Complete,
        secret: Identity::Absent,
        cluster_name: Identity::Absent,
        version: u16::MAX,
        has_elections: false,
    };

    /// The settings of the chart, in a namespace that may be cloned.
    pub(crate) const PODS: Self = Self {
        names: Names::Exclusive,
        addresses: Addresses::Reused,
        join: JoinList::Dns,
        secret: Identity::Shared,
        cluster_name: Identity::Separate,
        ..Self::PLAIN
    };

    /// Containers with default settings.
    pub(crate) const CONTAINERS: Self =
        Self { names: Names::Default, addresses: Addresses::Fresh, mode: Mode::Off, ..Self::PLAIN };

    /// Draws each dimension independently. The usual deployments would be rare that way, so they get a share of their own.
    fn draw(rng: &mut StdRng) -> Self {
        use JoinList::{Complete, Dns, Empty, OneSeed, SecondNetwork, Stale};
        use Mode::{Always, EverySecond, Off, Snapshot};
        let identities = [(Identity::Absent, 1), (Identity::Shared, 1), (Identity::Separate, 1)];
        let addresses = [(Addresses::Kept, 4), (Addresses::Fresh, 3), (Addresses::Reused, 3)];
        let lists =
            [(Complete, 3), (SecondNetwork, 1), (OneSeed, 1), (Stale, 2), (Empty, 1), (Dns, 4)];
        let any = Self {
            nodes_count: pick(rng, &[(1, 1), (2, 2), (3, 9), (4, 3), (5, 1)]),
            replicas: pick(rng, &[(1, 1), (2, 1), (3, 8)]),
            mode: pick(rng, &[(Off, 2), (Snapshot, 1), (EverySecond, 3), (Always, 4)]),
            names: pick(rng, &[(Names::Default, 1), (Names::Fixed, 1), (Names::Exclusive, 1)]),
            addresses: pick(rng, &addresses),
            join: pick(rng, &lists),
            secret: pick(rng, &identities),
            cluster_name: pick(rng, &identities),
            has_elections: rng.random_ratio(1, 6),
            ..Self::PLAIN
        };
        let pods = Self { mode: any.mode, ..Self::PODS };
        let seeded = Self { join: Stale, addresses: any.addresses, ..Self::PLAIN };
        pick(rng, &[(any, 7), (pods, 2), (Self::CONTAINERS, 1), (seeded, 1)])
    }

    pub(crate) fn has_folders(&self) -> bool {
        self.mode != Mode::Off
    }

    /// Returns true if copies and originals refuse each other.
    pub(crate) fn separates_copies(&self) -> bool {
        [self.secret, self.cluster_name].contains(&Identity::Separate)
    }

    pub(crate) fn time(&self, percent: u32) -> Duration {
        self.replace_after * percent / 100
    }
}

impl Kind {
    fn draw(rng: &mut StdRng, mode: Mode) -> Self {
        let kinds = [
            (Self::Restart, 6),
            (Self::StartLate, 3),
            (Self::Move, 4),
            (Self::Wipe, 2),
            (Self::Copy, 3),
            (Self::IsolatedCopy, 1),
            (Self::Restore, 1),
            (Self::Drain, 3),
            (Self::Add, 1),
            (Self::GiveUp, 3),
            (Self::Cut, 3),
            (Self::PauseLeader, 1),
            (Self::HarmDisk(DiskState::Hanging), 3),
            (Self::HarmDisk(DiskState::Full), 1),
            (Self::Replicas(1), 2),
            (Self::Replicas(2), 1),
            (Self::Replicas(3), 2),
            (Self::Upgrade, 1),
        ];
        Self::draw_among(rng, &kinds, mode)
    }

    /// Draws one that is possible in this mode.
    fn draw_among(rng: &mut StdRng, kinds: &[(Self, u32)], mode: Mode) -> Self {
        let mut kinds = kinds.to_vec();
        kinds.retain(|it| mode != Mode::Off || !it.0.needs_folders());
        pick(rng, &kinds)
    }

    /// Returns true if it has no span.
    fn is_command(self) -> bool {
        matches!(self, Self::Drain | Self::Add | Self::Replicas(_) | Self::PauseLeader)
    }

    pub(crate) fn needs_folders(self) -> bool {
        matches!(self, Self::Copy | Self::IsolatedCopy | Self::Restore | Self::HarmDisk(_))
    }
}

impl Act {
    /// The time from one of its beginnings to the next. The rest lets a node join.
    pub(crate) fn period(&self) -> u32 {
        self.span + 13
    }

    /// The time from its first beginning to its last end.
    fn length(&self) -> u32 {
        self.period() * (self.count - 1) + self.span
    }

    fn draw(rng: &mut StdRng, kind: Kind, previous: Option<Self>) -> Self {
        let first = rng.random_range(0..60);
        let most = (Who::Most(first), if kind == Kind::GiveUp { 20 } else { 2 });
        let is_restart = matches!(kind, Kind::Restart | Kind::Move | Kind::Wipe);
        let count = pick(rng, &[(1, 12), (2, 1), (5, if is_restart { 5 } else { 1 })]);
        // Nodes that were given up need a long one to begin a history. The longest ones are for the check of removals.
        let long = ((110, 220), if kind == Kind::GiveUp { 12 } else { 3 });
        let (span_min, span_max) = match count > 1 || kind.is_command() || kind == Kind::Copy {
            true => (0, 4),
            false => pick(
                rng,
                &[((0, 4), 1), ((4, 60), 2), long, ((305, 340), 2 * u32::from(is_restart))],
            ),
        };
        // It begins just after the previous one, during it, just after its end, or when the cluster has recovered. A command
        // is most dangerous before a fault is noticed.
        let at = previous.map_or(0, |it| {
            let length = it.length();
            let at_once = (0, if kind.is_command() { 6 } else { 1 });
            let delays =
                [at_once, (rng.random_range(0..=length), 1), (length, 1), (length + 200, 4)];
            it.at + pick(rng, &delays) + rng.random_range(0..15)
        });
        Self {
            kind,
            who: pick(rng, &[(Who::One(first), 6), (Who::Leader, 2), most, (Who::All, 2)]),
            outage: pick(rng, &[(Outage::Stop, 2), (Outage::Kill, 1), (Outage::PowerCut, 1)]),
            at,
            span: rng.random_range(span_min..span_max),
            count,
            is_for_copies: rng.random_ratio(1, 4),
            awaits_repair: false,
        }
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.setup)?;
        self.acts.iter().enumerate().try_for_each(|(number, act)| write!(f, "\n{number}: {act:?}"))
    }
}
