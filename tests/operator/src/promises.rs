//! The promises of `docs/reference/failures.md` for one cluster: the writes that must survive its faults, and the waits that
//! these faults permit.
//!
//! Faults add up during an *episode*, which lasts until the cluster is whole again. Where the outcome depends on the placement of
//! replicas, this assumes the worst one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{JoinList, Mode, Names, Setup};

/// The promise of `everysec`. It also covers the lag of a healthy follower.
const LOSS_MAX: Duration = Duration::from_secs(2);

/// The first cluster version in which copies of stopped nodes get another cluster id.
pub(crate) const WITH_RELOCATION: u16 = 4;
/// The first one whose map remembers the members that it has removed for their silence.
pub(crate) const WITH_SILENT_MEMBERS: u16 = 4;
/// The first one that records the ancestry of generations.
pub(crate) const WITH_ANCESTRY: u16 = 5;
/// The first one that deletes needless sets, probes disks, and uses `--join` to tell moves from copies.
pub(crate) const WITH_MOVES: u16 = 6;

/// The effect of a fault on a node. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Harm {
    /// It has stopped cleanly, or leaves.
    Stopped,
    CutOff,
    /// Its files may lack its last writes.
    Crashed,
    /// Its data is gone.
    Lost,
}

/// The state in which a key must be at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expect {
    Present,
    Absent,
    Any,
}

#[derive(Clone, Debug, Default)]
struct Episode {
    began_at: Duration,
    /// The worst harm of each node.
    harms: BTreeMap<usize, Harm>,
    /// The node of each move.
    moves: Vec<usize>,
    /// A folder has a new address or a new `--join`, and a list through which it cannot return.
    has_stray_folder: bool,
    /// The nodes that the other ones have given up.
    given_up: BTreeSet<usize>,
    /// No write is promised: all its copies may be gone, or it may be in a history that the operator drops.
    is_void: bool,
    /// A group may have lost its majority.
    is_severe: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Promises {
    setup: Setup,
    writes: BTreeMap<String, (Duration, Expect)>,
    episode: Option<Episode>,
    /// The lowest number of replicas that a partition may have had since the cluster was whole.
    copies_count: usize,
    saved_at: Duration,
    may_have_sets: bool,
}

impl Promises {
    /// The promises of a cluster that was not whole yet.
    pub(crate) fn new(setup: Setup) -> Self {
        Self {
            setup,
            writes: BTreeMap::new(),
            episode: Some(Episode { is_severe: true, ..Episode::default() }),
            copies_count: 1,
            saved_at: Duration::ZERO,
            may_have_sets: setup.version < WITH_MOVES,
        }
    }

    fn episode(&mut self, now: Duration) -> &mut Episode {
        self.episode.get_or_insert_with(|| Episode { began_at: now, ..Episode::default() })
    }

    /// Ends the episode. All earlier writes are saved.
    pub(crate) fn record_whole(&mut self, now: Duration, copies_count: usize) {
        self.episode = None;
        self.copies_count = copies_count;
        self.saved_at = now;
    }

    pub(crate) fn record_write(&mut self, now: Duration, key: String, expect: Expect) {
        self.writes.insert(key, (now, if self.is_void() { Expect::Any } else { expect }));
    }

    /// Begins a change that loses nothing by itself, and leaves at least this many replicas.
    pub(crate) fn record_change(&mut self, now: Duration, copies_count: usize) {
        let is_probed = self.setup.version >= WITH_MOVES;
        let is_lower = copies_count < self.copies_count;
        self.copies_count = self.copies_count.min(copies_count);
        let episode = self.episode(now);
        episode.is_severe |= is_lower && !is_probed && !episode.harms.is_empty();
    }

    pub(crate) fn record_move(&mut self, now: Duration, node: usize, can_return: bool) {
        let episode = self.episode(now);
        episode.moves.push(node);
        episode.has_stray_folder |= !can_return;
    }

    pub(crate) fn record_stray_folder(&mut self, now: Duration) {
        self.episode(now).has_stray_folder = true;
    }

    /// Withdraws the promises that this fault ends.
    pub(crate) fn record_harm(&mut self, now: Duration, node: usize, harm: Harm) {
        let Self { copies_count, saved_at, setup, .. } = *self;
        let episode = self.episode(now);
        if episode.given_up.contains(&node) {
            return;
        }
        episode.harms.entry(node).and_modify(|it| *it = harm.max(*it)).or_insert(harm);
        let count = |least| episode.harms.values().filter(|&&it| it >= least).count();
        let [harmed, unclean, crashed, lost] =
            [Harm::Stopped, Harm::CutOff, Harm::Crashed, Harm::Lost].map(count);
        episode.is_severe |= 2 * harmed >= copies_count;
        let recent = episode.began_at.saturating_sub(LOSS_MAX);
        self.may_have_sets |= episode.is_severe && unclean > 0;
        match setup.mode {
            _ if 2 * harmed <= copies_count || crashed == 0 => {}
            _ if 2 * lost >= copies_count => self.void(now),
            Mode::Always if lost == 0 => {}
            Mode::Snapshot => self.excuse_since(saved_at.min(recent)),
            Mode::Off | Mode::EverySecond | Mode::Always => self.excuse_since(recent),
        }
    }

    /// Withdraws all promises until the cluster is whole.
    pub(crate) fn void(&mut self, now: Duration) {
        let episode = self.episode(now);
        episode.is_void = true;
        episode.is_severe = true;
        self.allow_sets();
        self.excuse_since(Duration::ZERO);
    }

    pub(crate) fn allow_sets(&mut self) {
        self.may_have_sets = true;
    }

    /// Renews the promises for the nodes that serve after they have given up these.
    pub(crate) fn record_given_up(&mut self, now: Duration, nodes: &[usize]) {
        let given_up = nodes.iter().copied().collect();
        self.episode =
            Some(Episode { began_at: now, given_up, is_severe: true, ..Episode::default() });
        self.copies_count = 1;
    }

    fn excuse_since(&mut self, time: Duration) {
        self.writes.values_mut().filter(|it| it.0 >= time).for_each(|it| it.1 = Expect::Any);
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.episode.is_none()
    }

    pub(crate) fn is_void(&self) -> bool {
        self.episode.as_ref().is_some_and(|it| it.is_void)
    }

    pub(crate) fn is_given_up(&self, node: usize) -> bool {
        self.episode.as_ref().is_some_and(|it| it.given_up.contains(&node))
    }

    pub(crate) fn has_moved(&self, node: usize) -> bool {
        self.episode.as_ref().is_some_and(|it| it.moves.contains(&node))
    }

    /// Returns true if the node had no fault in this episode.
    pub(crate) fn is_unharmed(&self, node: usize) -> bool {
        self.episode.as_ref().is_none_or(|it| !it.harms.contains_key(&node))
    }

    /// Returns true if the cluster must serve and repair itself during its present faults.
    pub(crate) fn tolerates_faults(&self) -> bool {
        self.episode.as_ref().is_none_or(|it| !it.is_severe)
    }

    pub(crate) fn may_have_sets(&self) -> bool {
        self.may_have_sets
    }

    /// The reason for which the cluster may wait for an operator when all its nodes run again.
    pub(crate) fn deliberate_wait(&self, nodes: &[usize]) -> Option<&'static str> {
        let episode = self.episode.as_ref()?;
        let worst = episode.harms.values().max().copied();
        let Setup { names, join, version, .. } = self.setup;
        let lists_all =
            matches!(join, JoinList::Complete | JoinList::SecondNetwork | JoinList::Dns);
        if episode.has_stray_folder {
            Some("a folder with a new address or list reaches no member")
        } else if !episode.is_severe {
            None
        } else if episode.is_void || !episode.given_up.is_empty() {
            Some("a fork, or the loss of most data")
        } else if worst == Some(Harm::Lost) {
            Some("a lost node may have had the only vote or writes")
        } else if episode.moves.is_empty() {
            None
        } else if !lists_all || version < WITH_ANCESTRY {
            Some("moved folders may not find each other")
        } else {
            let is_clean = worst == Some(Harm::Stopped) && episode.moves == nodes;
            (names != Names::Exclusive && !is_clean)
                .then_some("nothing proves the end of moved nodes")
        }
    }

    pub(crate) fn expectation(&self, key: &str) -> Expect {
        self.writes.get(key).map_or(Expect::Absent, |it| it.1)
    }

    /// Returns true if a node may not have synced this write yet.
    pub(crate) fn is_recent(&self, key: &str, now: Duration) -> bool {
        self.writes.get(key).is_some_and(|it| it.0 + LOSS_MAX >= now)
    }

    pub(crate) fn promised_keys(&self) -> impl Iterator<Item = &String> {
        self.writes.iter().filter(|it| it.1.1 == Expect::Present).map(|it| it.0)
    }
}
