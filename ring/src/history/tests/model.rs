//! A search through the acts of an operator: three machines, a copy of the first folder, an outage and two recoveries.
//! `SCALE=100` adds a third recovery.
//!
//! [`meet`] and [`start`] are the real ones, and are judged by the true tree of generations. Each meeting has one direction, and any
//! machines may be cut off. A recovery is one step: by a majority of the folders, or by fewer with `--ended`.
//! The three machines have mutual lists, and keep their addresses or get new ones for each recovery.

use std::collections::HashSet;

use super::*;

const COPY: usize = 3;
const OUTAGES_COUNT: u8 = 1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    OnlyEpochsCount,
    ControllerIsNotAsked,
    EndedIsNotRecorded,
    MoveIsNotRecorded,
    ListsAreNotCompared,
    OneListSuffices,
    JoiningCountsAsTakingPart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Violation {
    ForkAdopted,
    QuorumReplaced,
    GivenUpContinues,
    CopyWins,
    WronglyStopped,
    OwnHistoryIgnored,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Created {
    parent: usize,
    /// The machines that took part. If it is only one, the others were given up.
    machines_bits: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Machine {
    generation: usize,
    is_starting: bool,
    /// It has only the first map of its generation.
    is_unchanged: bool,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    generations: Vec<Created>,
    machines: [Machine; 4],
    outages_count: u8,
    are_pods: bool,
}

fn in_set(bits: u8) -> impl Iterator<Item = usize> {
    (0..4).filter(move |at| bits >> at & 1 == 1)
}

impl Created {
    fn has(self, at: usize) -> bool {
        self.machines_bits >> at & 1 == 1
    }

    fn is_copy(self) -> bool {
        self.machines_bits == 1 << COPY
    }

    fn gives_up(self, at: usize) -> bool {
        self.machines_bits.count_ones() == 1
            && in_set(self.machines_bits).all(|it| it % COPY != at % COPY)
    }
}

impl State {
    /// The generations of a machine, oldest first.
    fn line(&self, at: usize) -> Vec<usize> {
        let parent = |&it: &usize| (it > 0).then(|| self.generations[it].parent);
        let mut line =
            Vec::from_iter(std::iter::successors(Some(self.machines[at].generation), parent));
        line.reverse();
        line
    }

    /// The generations of one machine that the other lacks.
    fn beyond(&self, one: usize, other: usize) -> Vec<Created> {
        let known = self.line(other);
        self.line(one)
            .iter()
            .filter(|it| !known.contains(it))
            .map(|&it| self.generations[it])
            .collect()
    }

    fn has_quorum(&self, generation: usize) -> bool {
        let bits = self.generations[generation].machines_bits;
        let voters = in_set(bits).map(|at| self.machines[at]);
        2 * voters.filter(|it| it.generation == generation && !it.is_starting).count()
            > in_set(bits).count()
    }

    fn side(&self, at: usize, mistake: Option<Mistake>) -> Side {
        let epoch = |number, index| Epoch { generation: Generation::new(number), index };
        let ancestors = self.line(at).into_iter().zip(1..).map(|(it, number)| {
            let created = self.generations[it];
            let given_up = (0..COPY)
                .filter(|&at| created.gives_up(at) && mistake != Some(Mistake::EndedIsNotRecorded));
            let has_moved = created.is_copy() && mistake != Some(Mistake::MoveIsNotRecorded);
            let pod = (self.are_pods && it > 0).then(|| (node(8), node(9)));
            Ancestor {
                id: (Generation::new(number), node(100 + it as u64)),
                from: epoch(number - 1, 1),
                given_up: given_up.map(|at| record(at as u64 + 1)).collect(),
                moved: has_moved.then(|| (node(1), node(4))).or(pod).into_iter().collect(),
            }
        });
        let took_part = |it: &usize| {
            self.generations[*it].has(at) || mistake == Some(Mistake::JoiningCountsAsTakingPart)
        };
        let creators = self.line(at).into_iter().filter(took_part).map(|it| 100 + it);
        Side {
            epoch: epoch(self.line(at).len() as u32, u64::from(!self.machines[at].is_unchanged)),
            ancestors: ancestors.filter(|_| mistake != Some(Mistake::OnlyEpochsCount)).collect(),
            processes: creators.chain([at + 1, at % COPY + 1]).map(|it| node(it as u64)).collect(),
            has_moved: at == COPY,
            ..Side::default()
        }
    }

    /// The decision of one machine about another, after the answer of its controller.
    fn meeting(&self, at: usize, from: usize, mistake: Option<Mistake>) -> Meeting {
        let Machine { generation, is_starting, .. } = self.machines[at];
        let role = if is_starting { Role::Starting } else { Role::Member };
        let [mut own, other] = [at, from].map(|it| self.side(it, mistake));
        let lists = match (mistake, from) {
            (Some(Mistake::OneListSuffices), _) => Lists::Mutual,
            (Some(Mistake::ListsAreNotCompared), _) | (_, COPY) => Lists::Separate,
            _ => Lists::Mutual,
        };
        let first = meet(&own, &other, role, lists);
        if first.action != AskController {
            return first;
        }
        match self.has_quorum(generation) && mistake != Some(Mistake::ControllerIsNotAsked) {
            true => own.rejected.extend(first.next),
            false => own.accepted.extend(first.next),
        }
        meet(&own, &other, role, lists)
    }

    fn judge(&self, at: usize, from: usize, meeting: Meeting) -> Option<Violation> {
        let Machine { generation, is_starting, is_unchanged } = self.machines[at];
        let [own, other] = [self.beyond(at, from), self.beyond(from, at)];
        let unmoved = other.iter().take_while(|it| !it.is_copy() && !self.are_pods);
        let at_sender = other.iter().filter(|it| !it.is_copy() && it.has(from));
        let may_stop = is_starting || !own.is_empty() || unmoved.clone().any(|it| it.gives_up(at));
        let is_given_up = unmoved.chain(at_sender).any(|it| it.gives_up(at))
            && own.iter().all(|it| it.machines_bits.count_ones() > 1);
        let is_of_copy = other.iter().any(|it| it.is_copy());
        let serves = !is_starting && self.has_quorum(generation);
        let facts = StartFacts {
            is_clone: false,
            is_void: false,
            given_up: meeting.given_up,
            lacks_map: false,
            joins_fork: false,
            joins_other: false,
            place: Place::Known,
            company: Company::Folders,
            has_stopped_folders: false,
            have_all_ended: true,
        };
        let continues = !is_starting || start(facts) == StartAction::JoinOrRecover;
        Some(match meeting.action {
            Adopt if own.len() > usize::from(is_starting && is_unchanged) => Violation::ForkAdopted,
            Adopt if serves && !other.is_empty() => Violation::QuorumReplaced,
            Adopt if is_of_copy && at == 0 && !is_given_up => Violation::CopyWins,
            Exit if !is_given_up || !may_stop => Violation::WronglyStopped,
            Keep | Ignore if is_given_up && may_stop && continues => Violation::GivenUpContinues,
            Ignore if other.is_empty() && from != 0 || own.is_empty() && !serves && !is_of_copy => {
                Violation::OwnHistoryIgnored
            }
            Keep | Adopt | Ignore | Exit => return None,
            AskController => unreachable!("it has answered"),
        })
    }

    /// An outage of these machines, with or without setting back their folders, and a recovery by them.
    fn acts(&self, bits: u8, recoveries_count: usize) -> Vec<Self> {
        let with = |change: &dyn Fn(Machine) -> Machine| {
            let mut next = self.clone();
            in_set(bits).for_each(|at| next.machines[at] = change(next.machines[at]));
            next
        };
        let mut all =
            vec![with(&|it| Machine { is_unchanged: it.is_unchanged && it.is_starting, ..it })];
        if self.outages_count < OUTAGES_COUNT {
            let outages_count = self.outages_count + 1;
            let set_back = Machine { is_starting: true, ..Machine::default() };
            all.push(Self { outages_count, ..with(&|it| Machine { is_starting: true, ..it }) });
            all.push(Self { outages_count, ..with(&|_| set_back) });
        }
        let parent = self.machines[bits.trailing_zeros() as usize].generation;
        let generation = self.generations.len();
        if generation <= recoveries_count
            && in_set(bits).all(|at| self.machines[at].generation == parent)
            && (bits.count_ones() == 1 || !self.has_quorum(parent))
        {
            let mut next =
                with(&|_| Machine { generation, is_starting: false, is_unchanged: true });
            next.generations.push(Created { parent, machines_bits: bits });
            all.push(next);
        }
        all
    }
}

/// Returns the first violation that `counts`.
fn search(mistake: Option<Mistake>, counts: impl Fn(Violation) -> bool) -> Option<Violation> {
    let generations = vec![Created { parent: 0, machines_bits: 7 }];
    let mut first =
        State { generations, machines: Default::default(), outages_count: 0, are_pods: false };
    first.machines[COPY].is_starting = true;
    let mut open = vec![State { are_pods: true, ..first.clone() }, first];
    let faults_count = if scatterhoard_scale::is_long() { 2 } else { 1 };
    let mut seen = HashSet::new();
    while let Some(state) = open.pop() {
        let mut next =
            Vec::from_iter((1..=1 << COPY).flat_map(|bits| state.acts(bits, 1 + faults_count)));
        // The copy adopts nothing from the old addresses.
        for (at, from) in (0..12).map(|it| (it / 4, it % 4)).filter(|it| it.0 != it.1) {
            let meeting = state.meeting(at, from, mistake);
            if let Some(violation) = state.judge(at, from, meeting).filter(|&it| counts(it)) {
                return Some(violation);
            }
            let mut after = state.clone();
            match meeting.action {
                Adopt => after.machines[at] = state.machines[from],
                Exit => after.machines[at].is_starting = true,
                Keep | Ignore | AskController => continue,
            }
            next.push(after);
        }
        open.extend(next.into_iter().filter(|it| seen.insert(it.clone())));
    }
    None
}

#[test]
fn no_order_of_acts_mixes_two_histories_or_stops_the_wrong_one() {
    assert_eq!(search(None, |_| true), None);
}

#[test]
fn each_record_and_the_question_to_the_controller_is_needed() {
    for (mistake, violation) in [
        (Mistake::OnlyEpochsCount, Violation::ForkAdopted),
        (Mistake::ControllerIsNotAsked, Violation::QuorumReplaced),
        (Mistake::EndedIsNotRecorded, Violation::GivenUpContinues),
        (Mistake::MoveIsNotRecorded, Violation::CopyWins),
        (Mistake::MoveIsNotRecorded, Violation::WronglyStopped),
        (Mistake::ListsAreNotCompared, Violation::GivenUpContinues),
        (Mistake::OneListSuffices, Violation::WronglyStopped),
        (Mistake::JoiningCountsAsTakingPart, Violation::WronglyStopped),
    ] {
        assert_eq!(search(Some(mistake), |it| it == violation), Some(violation), "{mistake:?}");
    }
}
