//! A search through the failures of the controller: three machines, one entry, two crashes, and ballots.
//!
//! [`decide`] is the real one. Each collection reaches any set of machines, and each promise is a step of its own. An ended process
//! has a witness, unless it has given a promise.

use std::collections::{BTreeMap, HashSet};

use crate::PersistenceMode::{EverySecond, Off};
use crate::fixture::{apply_change, cluster_map, node, set_placement};
use crate::recovery::*;
use crate::{ClusterVersion, Epoch, MapChange, Versions};

const CRASHES_COUNT: u64 = 2;
const FIRST: Generation = Generation::new(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    AcknowledgesBeforeSync,
    PromiseEndsWithProcess,
    AbsentCandidateIsIgnored,
    TieBreakerIsNotAsked,
    BindingIsNotNoted,
}

#[derive(Debug, PartialEq, Eq)]
enum Violation {
    CreatedTwice,
    EntryLost,
    NeverRecoversWithoutOne,
    WaitsForForgettableEntry,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Machine {
    crashes_count: u64,
    has_retired: bool,
    has_entry: bool,
    /// In its data file, or in its last positions.
    has_synced_entry: bool,
    /// The machines that it has supported.
    candidates_bits: u8,
    /// Without folders: a process has ended after a promise.
    has_lost_promise: bool,
    /// Only the last ballot that a candidate has supported can win there.
    ballot: Option<Ballot>,
    has_created: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Ballot {
    present_bits: u8,
    missing_bits: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct State {
    machines: [Machine; 3],
    is_committed: bool,
}

struct World {
    map: ClusterMap,
    mistake: Option<Mistake>,
    /// The kind of the entry, if the last positions have it. One that is not binding may end with all its processes.
    is_binding: Option<bool>,
}

fn in_set(bits: u8) -> impl Iterator<Item = usize> + Clone {
    (0..3).filter(move |at| bits >> at & 1 == 1)
}

fn process(at: usize, crashes_count: u64) -> NodeId {
    node(at as u64 + 1 + 10 * crashes_count)
}

fn position(has_entry: bool) -> LogPosition {
    LogPosition { index: 100 + u64::from(has_entry), ..LogPosition::default() }
}

impl World {
    fn new(mode: PersistenceMode, mistake: Option<Mistake>) -> Self {
        let mut map = cluster_map(3, 1);
        map.members.values_mut().for_each(|it| it.version = "0.1.3+v1-4.disk".to_owned());
        map.versions = Versions::at(ClusterVersion::new(4));
        apply_change(&mut map, set_placement(GroupId::Controller, &[1, 2, 3], None));
        Self { map: map.with_persistence(mode).unwrap(), mistake, is_binding: None }
    }

    fn with_tie_breaker(mistake: Option<Mistake>) -> Self {
        let mut this = Self::new(EverySecond, mistake);
        apply_change(&mut this.map, MapChange::RemoveSilentMember { node: node(3) });
        apply_change(&mut this.map, MapChange::ForgetRemoved { node: node(3) });
        this
    }

    fn search(&self) -> Result<(), Violation> {
        let (mut open, mut seen) = (vec![State::default()], HashSet::new());
        let mut recovers_without_one = false;
        while let Some(state) = open.pop() {
            let creators = || state.machines.iter().filter(|it| it.has_created);
            let may_forget =
                self.is_binding == Some(false) && state.machines.iter().all(|it| !it.has_entry);
            let is_fresh = |it: &Machine| it.candidates_bits == 0 && !it.has_lost_promise;
            if creators().count() > 1 {
                return Err(Violation::CreatedTwice);
            } else if state.is_committed && creators().any(|it| !it.has_entry) && !may_forget {
                return Err(Violation::EntryLost);
            } else if state.is_committed
                && may_forget
                && state.machines.iter().all(is_fresh)
                && self.collect(state, 7).is_empty()
            {
                return Err(Violation::WaitsForForgettableEntry);
            }
            recovers_without_one |=
                creators().count() == 1 && state.machines[0] == Machine::default();
            let mut next = Vec::from_iter((1..8).filter_map(|bits| self.append(state, bits)));
            next.extend((0..3).filter_map(|at| self.crash(state, at)));
            next.extend((1..8).flat_map(|bits| self.collect(state, bits)));
            next.extend((0..9).filter_map(|it| self.promise(state, it / 3, it % 3)));
            open.extend(next.into_iter().filter(|&it| seen.insert(it)));
        }
        if recovers_without_one { Ok(()) } else { Err(Violation::NeverRecoversWithoutOne) }
    }

    fn append(&self, mut state: State, bits: u8) -> Option<State> {
        let voters_count = self.map.controller.replicas.len();
        for at in in_set(bits) {
            let it = &mut state.machines[at];
            if at >= voters_count || it.crashes_count > 0 || it.has_retired || it.has_created {
                return None;
            }
            it.has_entry = true;
            it.has_synced_entry = self.mistake != Some(Mistake::AcknowledgesBeforeSync);
        }
        state.is_committed |= 2 * in_set(bits).count() > voters_count;
        Some(state)
    }

    /// A creator stands for its generation, which may have spread, so it does not end.
    fn crash(&self, mut state: State, at: usize) -> Option<State> {
        let count: u64 = state.machines.iter().map(|it| it.crashes_count).sum();
        // A request for a promise is addressed to the process that has answered.
        for other in &mut state.machines {
            other.ballot.take_if(|it| it.missing_bits >> at & 1 == 1);
        }
        let (it, has_folder) = (&mut state.machines[at], self.map.persistence.is_on());
        it.crashes_count += 1;
        it.has_entry = has_folder && it.has_synced_entry;
        (it.ballot, it.has_retired) = (None, false);
        if self.mistake == Some(Mistake::PromiseEndsWithProcess) {
            it.candidates_bits = 0;
        } else if !has_folder {
            it.has_lost_promise |= std::mem::take(&mut it.candidates_bits) != 0;
        }
        (count < CRASHES_COUNT && !it.has_created).then_some(state)
    }

    fn collect(&self, mut state: State, bits: u8) -> Vec<State> {
        // Its answer has a newer map.
        if in_set(bits).any(|at| state.machines[at].has_created) {
            return Vec::new();
        }
        let mut evidence = Evidence { leaderless_for: Duration::MAX, ..Evidence::default() };
        in_set(bits).for_each(|at| self.answer(at, state.machines[at], &mut evidence));
        evidence.has_tie_breaker = self.map.recovery.tie_breaker.is_some()
            && (bits & 4 != 0 || self.mistake == Some(Mistake::TieBreakerIsNotAsked));
        let machine_of = |node: NodeId| (node.number() % 10 - 1) as usize;
        match decide(&self.map, GroupId::Controller, &evidence).unwrap() {
            Decision::Retire { replicas, .. } => Vec::from_iter(replicas.iter().map(|it| {
                let mut next = state;
                next.machines[machine_of(it.node)].has_retired = true;
                next
            })),
            Decision::Recover(survivor) | Decision::RecoverWithLoss(survivor) => {
                let at = machine_of(survivor.unwrap());
                state.machines[at].ballot = Some(Ballot { present_bits: bits, missing_bits: bits });
                Vec::from_iter(self.promise(state, at, at))
            }
            Decision::Continue | Decision::Wait(_) | Decision::AskOperator(_) => Vec::new(),
        }
    }

    fn answer(&self, at: usize, machine: Machine, evidence: &mut Evidence) {
        let (first, current) = (process(at, 0), process(at, machine.crashes_count));
        let placement = &self.map.controller;
        let Some(replica) = placement.replica_on(first) else { return };
        let voters = BTreeMap::from_iter(placement.replicas.iter().map(|it| (it.id, it.node)));
        let info = |votes, has_entry| ReplicaInfo {
            group: GroupId::Controller,
            generation: FIRST,
            replica,
            votes,
            position: Some(position(has_entry)),
            configurations: vec![Configuration {
                epoch: placement.epoch,
                halves: vec![voters.clone()],
            }],
            is_partial: false,
        };
        if current == first {
            evidence.replicas.insert(first, vec![info(!machine.has_retired, machine.has_entry)]);
        } else {
            evidence.ended.insert(first);
        }
        if self.map.persistence.is_on() {
            let copy =
                CopyInfo::running(info(false, machine.has_synced_entry), SlotRange::ALL, first);
            let folder = FolderInfo {
                processes: [first, current].into(),
                copies: vec![CopyInfo { file: Some(1), ..copy }],
                uptime: Duration::MAX,
                is_failing: false,
            };
            evidence.folders.insert(current, folder);
        } else if current != first {
            let end = position(machine.has_synced_entry);
            let unknown = Epoch { generation: FIRST, index: end.index };
            let last = LastPositions {
                cluster: self.map.cluster,
                node: first,
                logs: vec![(GroupId::Controller, FIRST, end)],
                epoch: if machine.has_synced_entry { unknown } else { self.map.epoch },
                promised: Generation::new(if machine.has_lost_promise { 2 } else { 0 }),
            };
            evidence.unwitnessed.extend(machine.has_lost_promise.then_some(first));
            evidence.binding.extend(self.is_binding.map(|is_binding| {
                let is_noted = is_binding && self.mistake != Some(Mistake::BindingIsNotNoted);
                (first, if is_noted { last.epoch } else { self.map.epoch })
            }));
            evidence.last_positions.insert(current, last);
        }
    }

    fn promise(&self, mut state: State, candidate: usize, at: usize) -> Option<State> {
        let mut ballot = state.machines[candidate].ballot?;
        let it = &mut state.machines[at];
        let has_absent_candidate = it.candidates_bits & !ballot.present_bits != 0
            && self.mistake != Some(Mistake::AbsentCandidateIsIgnored);
        if ballot.missing_bits >> at & 1 == 0 || it.has_created || has_absent_candidate {
            return None;
        }
        it.candidates_bits |= 1 << candidate;
        it.ballot = None;
        ballot.missing_bits &= !(1 << at);
        state.machines[candidate].has_created = ballot.missing_bits == 0;
        state.machines[candidate].ballot = (ballot.missing_bits != 0).then_some(ballot);
        Some(state)
    }
}

#[test]
fn the_controller_is_recovered_once_and_with_each_entry_whatever_the_setting() {
    for mut world in
        [World::new(Off, None), World::new(EverySecond, None), World::with_tie_breaker(None)]
    {
        for value in [LostMajority::Wait, LostMajority::Continue] {
            world.map.recovery.lost_majority = value;
            assert_eq!(world.search(), Ok(()), "{:?}", world.map);
        }
    }
}

#[test]
fn each_rule_of_the_ballot_and_of_the_files_is_needed() {
    for (mistake, violation) in [
        (Mistake::AcknowledgesBeforeSync, Violation::EntryLost),
        (Mistake::PromiseEndsWithProcess, Violation::CreatedTwice),
        (Mistake::AbsentCandidateIsIgnored, Violation::CreatedTwice),
    ] {
        for mode in [Off, EverySecond] {
            let found = World::new(mode, Some(mistake)).search();
            assert_eq!(found.as_ref(), Err(&violation), "{mistake:?} in {mode}");
        }
    }
    let world = World::with_tie_breaker(Some(Mistake::TieBreakerIsNotAsked));
    assert_eq!(world.search(), Err(Violation::CreatedTwice));
}

#[test]
fn without_folders_only_a_binding_entry_is_waited_for() {
    let search = |is_binding, mistake| World { is_binding, ..World::new(Off, mistake) }.search();
    assert_eq!(search(Some(false), None), Ok(()));
    assert_eq!(search(Some(true), None), Ok(()));
    assert_eq!(search(Some(true), Some(Mistake::BindingIsNotNoted)), Err(Violation::EntryLost));
}
