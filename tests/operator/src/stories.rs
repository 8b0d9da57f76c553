//! Fixed sequences: the mistakes and procedures that every release must get right.

use crate::Outage::{Kill, PowerCut, Stop};
use crate::Who::{All, Most, One};
use crate::{Act, DiskState, JoinList, Kind, Outage, Sequence, Setup, Who};

const fn act(kind: Kind, who: Who, outage: Outage, span: u32) -> Act {
    Act { kind, who, outage, at: 0, span, count: 1, is_for_copies: false, awaits_repair: false }
}

/// The fixed sequences, with their titles.
#[must_use]
pub fn stories(seed: u64) -> Vec<(&'static str, Sequence)> {
    let story = |title, setup, acts: &[Act]| (title, Sequence { seed, setup, acts: acts.to_vec() });
    let plain = Setup::PLAIN;
    let four = Setup { nodes_count: 4, ..plain };
    let returning = act(Kind::GiveUp, Most(1), PowerCut, 220);
    let copy = act(Kind::Copy, All, Stop, 0);
    let moved = Act { at: 200, ..act(Kind::Move, One(0), Stop, 150) };
    let drain = act(Kind::Drain, One(0), Stop, 0);
    let hang = act(Kind::HarmDisk(DiskState::Hanging), One(2), Stop, 200);
    let one_replica = Act { at: 10, ..act(Kind::Replicas(1), All, Stop, 0) };
    let death = act(Kind::Restart, One(3), PowerCut, 320);
    vec![
        story("nodes that were given up return", plain, &[returning]),
        story("nodes that were given up still run", plain, &[Act { outage: Kill, ..returning }]),
        story("copies start beside the originals", plain, &[copy]),
        story("copies start in another network", plain, &[act(Kind::IsolatedCopy, All, Kill, 120)]),
        story("most folders are set back", plain, &[act(Kind::Restore, Most(0), Stop, 160)]),
        story("a node moves without --join", Setup { join: JoinList::Empty, ..plain }, &[moved]),
        story("a crash loop", Setup::CONTAINERS, &[Act { count: 5, span: 0, ..death }]),
        story("a cloned namespace", Setup::PODS, &[copy, moved]),
        story("a late start", plain, &[act(Kind::StartLate, One(1), Stop, 180)]),
        story("fewer replicas while a disk hangs", plain, &[hang, one_replica]),
        story("pods that were given up return", Setup::PODS, &[returning]),
        story("the seed was retired", Setup { join: JoinList::Stale, ..four }, &[drain, moved]),
        story("a death during elections", Setup { has_elections: true, ..four }, &[death]),
        story("two networks", Setup { join: JoinList::SecondNetwork, ..plain }, &[]),
    ]
}
