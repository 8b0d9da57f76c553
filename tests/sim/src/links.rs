//! Reachability between hosts. turmoil has no query for it, and a host without power must not hide earlier
//! cuts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use turmoil::Sim;

/// Source and destination.
type Way = (IpAddr, IpAddr);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// Messages are delayed until release, not lost.
    Held,
    Cut,
    /// Messages from the first to the second are lost.
    CutForward,
    CutBackward,
}

/// The states of the links between hosts.
#[derive(Debug, Default)]
pub(super) struct Links {
    hosts: Vec<IpAddr>,
    off: BTreeSet<IpAddr>,
    cut: BTreeSet<Way>,
    held: BTreeSet<Way>,
    applied: BTreeMap<Way, State>,
}

impl Links {
    pub(super) fn add_host(&mut self, host: IpAddr) {
        self.hosts.push(host);
    }

    /// Cuts all links of a host without power.
    pub(super) fn switch_off(&mut self, sim: &Sim<'_>, host: IpAddr) {
        self.off.insert(host);
        self.apply(sim);
    }

    pub(super) fn switch_on(&mut self, sim: &Sim<'_>, host: IpAddr) {
        self.off.remove(&host);
        self.apply(sim);
    }

    /// Drops messages in these directions only.
    pub(super) fn cut(&mut self, sim: &Sim<'_>, ways: impl IntoIterator<Item = Way>) {
        self.cut.extend(ways);
        self.apply(sim);
    }

    /// Holds back messages in both directions.
    pub(super) fn hold(&mut self, sim: &Sim<'_>, pairs: impl IntoIterator<Item = Way>) {
        self.held.extend(pairs.into_iter().map(|(a, b)| (a.min(b), a.max(b))));
        self.apply(sim);
    }

    /// Restores all links; messages that were held back are delivered.
    pub(super) fn heal(&mut self, sim: &Sim<'_>) {
        self.cut.clear();
        self.held.clear();
        self.apply(sim);
    }

    fn state(&self, a: IpAddr, b: IpAddr) -> State {
        let off = self.off.contains(&a) || self.off.contains(&b);
        match (off || self.cut.contains(&(a, b)), off || self.cut.contains(&(b, a))) {
            (true, true) => State::Cut,
            (true, false) => State::CutForward,
            (false, true) => State::CutBackward,
            (false, false) if self.held.contains(&(a, b)) => State::Held,
            (false, false) => State::Open,
        }
    }

    fn apply(&mut self, sim: &Sim<'_>) {
        let hosts = self.hosts.clone();
        for (&a, &b) in hosts.iter().flat_map(|a| hosts.iter().map(move |b| (a, b))) {
            if a >= b {
                continue;
            }
            let state = self.state(a, b);
            if self.applied.insert((a, b), state).unwrap_or_default() == state {
                continue;
            }
            // `release` also repairs the link. Messages held back before a cut are lost with it.
            if state != State::Cut {
                sim.release(a, b);
            }
            match state {
                State::Open => {}
                State::Held => sim.hold(a, b),
                State::Cut => sim.partition(a, b),
                State::CutForward => sim.partition_oneway(a, b),
                State::CutBackward => sim.partition_oneway(b, a),
            }
        }
    }
}
