//! Sequences about one subject, as in swarm testing (Groce et al., 2012).
//!
//! Independent acts seldom meet: an act needs a certain deployment to matter, two acts rarely follow closely on the same node, and
//! each further fault withdraws promises. So a subject has few kinds of acts, and deployments in which these matter. Its acts come in
//! *episodes*: one act on a cluster that has repaired itself, and often a second one before the first is noticed.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{ACTS_COUNT_MAX, Act, JoinList, Kind, Outage, Setup, Who, pick};
use crate::DiskState;

const EPISODES_COUNT_MAX: usize = 4;

/// The time for which a fault may be unnoticed, in percent of `--replace-after`.
const UNNOTICED: u32 = 15;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    /// Changes of replicas and members during a long fault of one node, which the cluster must tolerate.
    Placement,
    /// Nodes come, go and move, so that addresses and `--join` become outdated.
    Addresses,
    /// Recoveries, copies and forks.
    Histories,
}

impl Subject {
    /// Consecutive seeds take turns. `None` stands for independent acts of all kinds.
    pub(super) fn of(seed: u64) -> Option<Self> {
        [None, Some(Self::Placement), Some(Self::Addresses), Some(Self::Histories)]
            [(seed % 4) as usize]
    }

    pub(super) fn draw_setup(self, rng: &mut StdRng) -> Setup {
        use JoinList::{Dns, Empty, OneSeed, Stale};
        let any = Setup::draw(rng);
        let nodes_count = pick(rng, &[(3, 3), (4, 3), (5, 1)]);
        match self {
            Self::Placement => Setup { nodes_count, replicas: 3, ..any },
            Self::Addresses => {
                let lists = [(any.join, 2), (Stale, 3), (OneSeed, 1), (Empty, 1), (Dns, 1)];
                Setup { nodes_count, join: pick(rng, &lists), ..any }
            }
            Self::Histories => pick(rng, &[(any, 1), (Setup { mode: any.mode, ..Setup::PODS }, 1)]),
        }
    }

    pub(super) fn draw_acts(self, rng: &mut StdRng, setup: &Setup) -> Vec<Act> {
        let mut acts = Vec::<Act>::new();
        for _ in 0..rng.random_range(2..=EPISODES_COUNT_MAX) {
            let first = self.draw_first(rng, setup).after_repair(&acts);
            acts.push(first);
            let Some(second) = self.draw_second(rng, setup, &first) else { continue };
            acts.push(second);
            if matches!(second.kind, Kind::Replicas(count) if count < setup.replicas) {
                // Otherwise the cluster would tolerate no later fault.
                let kind = Kind::Replicas(setup.replicas);
                acts.push(Act { kind, count: 1, ..second }.after_repair(&acts));
            }
        }
        acts.truncate(ACTS_COUNT_MAX);
        acts
    }

    fn draw_first(self, rng: &mut StdRng, setup: &Setup) -> Act {
        use Kind::{Add, Copy, Cut, Drain, GiveUp, HarmDisk, IsolatedCopy, Move};
        use Kind::{Restart, Restore, StartLate, Wipe};
        let kinds: &[_] = match self {
            Self::Placement => &[
                (HarmDisk(DiskState::Hanging), 4),
                (HarmDisk(DiskState::Full), 1),
                (Restart, 2),
                (Cut, 1),
            ],
            Self::Addresses => &[(Move, 5), (Drain, 3), (Restart, 3), (Add, 1), (Wipe, 1)],
            Self::Histories => &[
                (GiveUp, 5),
                (Copy, 3),
                (IsolatedCopy, 1),
                (StartLate, 2),
                (Restore, 1),
                (Move, 2),
            ],
        };
        let kind = Kind::draw_among(rng, kinds, setup.mode);
        let act = Act::draw(rng, kind, None);
        let one = Who::One(rng.random_range(0..60));
        match self {
            Self::Placement => {
                // Only long spans end with the checks of service and removal.
                let span = if kind == Restart { 305..340 } else { 110..160 };
                let who = pick(rng, &[(one, 1), (Who::Leader, 1), (Who::PartitionLeader, 2)]);
                Act { who, span: rng.random_range(span), count: 1, ..act }
            }
            // The oldest node is the seed of the others.
            Self::Addresses => {
                Act { who: pick(rng, &[(Who::One(0), 2), (one, 2), (act.who, 1)]), ..act }
            }
            Self::Histories => {
                let outages = [(Outage::Stop, 2), (Outage::Kill, 1), (Outage::PowerCut, 2)];
                Act { outage: pick(rng, &outages), ..act }
            }
        }
    }

    /// An act that begins just after the beginning or the end of the first one, and often has the same nodes.
    fn draw_second(self, rng: &mut StdRng, setup: &Setup, first: &Act) -> Option<Act> {
        use Kind::{Add, Drain, Replicas};
        let (kind, delay) = match self {
            Self::Placement => {
                let kinds = [(Replicas(1), 3), (Replicas(2), 1), (Drain, 2), (Add, 1)];
                (pick(rng, &kinds), pick(rng, &[(0, 4), (first.length(), 1)]))
            }
            Self::Addresses | Self::Histories if rng.random_ratio(1, 4) => {
                (Kind::draw(rng, setup.mode), pick(rng, &[(0, 1), (first.length(), 1)]))
            }
            Self::Addresses | Self::Histories => return None,
        };
        let act = Act::draw(rng, kind, None);
        Some(Act {
            at: first.at + delay + rng.random_range(0..UNNOTICED),
            who: pick(rng, &[(first.who, 1), (act.who, 1)]),
            is_for_copies: first.is_for_copies,
            ..act
        })
    }
}

impl Act {
    fn after_repair(self, earlier: &[Self]) -> Self {
        let end = earlier.iter().map(|it| it.at + it.length()).max();
        Self { at: end.map_or(0, |it| it + 200), awaits_repair: end.is_some(), ..self }
    }
}
