//! The states of the model, and their successors.

mod members;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use self::members::Event;
use self::voters::{LeaderAction, Leadership, Membership};
use super::Table;
use crate::fixture::{
    apply_change, cluster_map, member, node, partition, report, set_placement, set_replicas,
    try_apply_change,
};
use crate::recovery::records::PossibleVoters;
use crate::recovery::*;
use crate::{
    ClusterVersion, LeaderReport, LeaderReports, MapChange, Member, MemberState, Observed,
    PartitionId, Versions, plan,
};

const MACHINES: [usize; 4] = [0, 1, 2, 3];
const ID: PartitionId = PartitionId::new(0);
const GROUP: GroupId = GroupId::Partition(ID);

/// The rules that can be turned off, to show that the search needs each.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) keeps_initial_replica: bool,
    pub(super) version: u16,
    pub(super) lost_majority: LostMajority,
    pub(super) mistake: Option<Mistake>,
    pub(super) awaits_voters: bool,
    /// False: a higher minimum of replicas applies at once.
    pub(super) defers_minimum: bool,
}

/// A wrong input of a decision, or a wrong execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    OnlyLastPlacementCounts,
    SilenceCounts,
    SettingIsIgnored,
    LastPositionIsIgnored,
    /// A write is confirmed as saved when one file has it.
    OneDiskConfirms,
    /// All members seem to precede the controller's generation.
    EachDeadMemberCounts,
    /// A leaving node overlooks its replica while its map shows it as active.
    RemovedBeforeHandover,
    JointIsSkipped,
}

impl Rules {
    pub(super) const CURRENT: Self = Self {
        keeps_initial_replica: true,
        version: 4,
        lost_majority: LostMajority::Wait,
        mistake: None,
        awaits_voters: true,
        defers_minimum: true,
    };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// `kill -9` and a new process.
    Restart,
    /// The same for two of the first replicas at once.
    RestartTwo,
    CleanRestart,
    /// The machine stays down.
    Kill,
    /// The machine is destroyed, and an operator confirms that.
    LoseDisk,
    Leave,
    /// The controller removes a member that it cannot reach, but that runs.
    Remove,
    /// An operator sets three replicas with a minimum of two. Without `FewerReplicas`, the cluster begins with one.
    MoreReplicas,
    /// An operator sets one replica.
    FewerReplicas,
    /// Of the first replicas, one stays down, and the other two restart.
    PowerCut,
    /// Of the first replicas, one stays down, and another restarts.
    KillAndRestart,
    /// At any time in the first generation, the others may have no contact with the slow machine, and so retire.
    CutOff,
    /// The cluster begins with two replicas.
    TwoReplicas,
    /// As `Kill`, and three more processes join under other names and die.
    CrashLoop,
}

impl Fault {
    pub(super) const ALL: [Self; 12] = [
        Self::PowerCut,
        Self::KillAndRestart,
        Self::CutOff,
        Self::Restart,
        Self::RestartTwo,
        Self::CleanRestart,
        Self::Kill,
        Self::LoseDisk,
        Self::Leave,
        Self::Remove,
        Self::MoreReplicas,
        Self::FewerReplicas,
    ];

    fn changes_replicas(self) -> bool {
        matches!(self, Self::MoreReplicas | Self::FewerReplicas)
    }
}

/// A step, with the machine that takes it, or the bits of a quorum.
#[derive(Clone, Copy, Debug)]
#[expect(dead_code, reason = "the fields are printed")]
pub(super) enum Step {
    Fault(Fault, usize),
    SlowJoins,
    Plan,
    ConfirmVoters,
    SlowGetsMap,
    SlowHasLoaded,
    SlowAnswers,
    Waits,
    Retire(usize),
    Recover(NodeId),
    Write(u8),
    AddLearners(u8),
    ReplaceVoters(u8),
    FinishChange(u8),
    CatchUp(u8),
    RequestLeave(usize),
    Stop(usize),
    RemoveSilent,
    Forget,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    SoleCopyAcknowledges,
    OutdatedCopyServes,
    ReplacedGenerationCommits,
    LeaderLacksWrite,
    WriteInNoCopy,
    NeverServes,
    /// It can serve, but keeps a dead member or lacks a replica for ever.
    NeverSettles,
    /// Although nothing has failed.
    RejectsWrites,
}

/// The index of a value in a list of the [`World`].
type Number = u32;

/// The content of a log. The first fields count most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Data {
    generation: Generation,
    index: u8,
    has_write: bool,
    membership: Number,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Loading,
    Running,
    Retired,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Open {
    id: ReplicaId,
    generation: Generation,
    phase: Phase,
    data: Option<Data>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct File {
    id: ReplicaId,
    writer: NodeId,
    data: Data,
    is_final: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Health {
    Up,
    Down,
    Destroyed,
    /// It has stopped after leaving, and reported its end.
    Left,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Machine {
    /// The last digit is that of the machine, the others count its restarts.
    process: NodeId,
    health: Health,
    has_joined: bool,
    is_leaving: bool,
    map: Number,
    replica: Option<Open>,
    file: Option<File>,
    /// Without folders: the log of the previous process, if that has stopped cleanly. Only its position is left.
    last: Option<Data>,
}

impl Machine {
    /// All processes that it has run.
    fn processes(self) -> impl Iterator<Item = NodeId> {
        (self.process.number() % 10..=self.process.number()).step_by(10).map(node)
    }

    /// Without the fields that its answer to a collection does not show.
    fn answer(self) -> Self {
        Self { map: 0, has_joined: true, is_leaving: false, ..self }
    }

    fn running(self) -> Option<Open> {
        self.replica.filter(|it| it.phase == Phase::Running)
    }

    fn data(self) -> impl Iterator<Item = Data> {
        self.replica.and_then(|it| it.data).into_iter().chain(self.file.map(|it| it.data))
    }

    fn sync(&mut self, is_final: bool) {
        if let Some(Open { id, phase: Phase::Running, data: Some(data), .. }) = self.replica {
            self.file = Some(File { id, writer: self.process, data, is_final });
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Write {
    Unsent,
    Acknowledged,
    /// All copies with it were lost, as the mode allows.
    Gone,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct State {
    map: Number,
    machines: [Machine; 4],
    slow: usize,
    /// The slow machine when it answered a collection for this map.
    old_answer: Option<Machine>,
    write: Write,
    /// True if one voter has acknowledged the write, as the number of replicas allowed, or before it was reached.
    is_write_unreplicated: bool,
    /// True if `SAVE` or `WAITAOF` has confirmed the write, or it is older than the bound of the mode.
    is_write_saved: bool,
    write_generation: Generation,
    /// That of the last step.
    violation: Option<Violation>,
    faults_done_bits: u8,
    /// True if a machine has failed while the partition had fewer than three voters, or a joint configuration. In that, a
    /// restarted node still has the file of its old voter, but a machine has only one file.
    has_failed_early: bool,
}

impl State {
    /// Closes the gaps between the indexes of each generation. Only their order matters.
    fn renumber_entries(&mut self) {
        let mut used = [0_u64; 16];
        self.for_each_log(|it| used[it.generation.number() as usize] |= 1 << it.index);
        self.for_each_log(|it| {
            let earlier = used[it.generation.number() as usize] & ((1 << it.index) - 1);
            it.index = 1 + earlier.count_ones() as u8;
        });
    }

    fn for_each_log(&mut self, mut visit: impl FnMut(&mut Data)) {
        for Machine { replica, file, last, .. } in
            self.machines.iter_mut().chain(&mut self.old_answer)
        {
            let open = replica.as_mut().and_then(|it| it.data.as_mut());
            open.into_iter()
                .chain(file.as_mut().map(|it| &mut it.data))
                .chain(last)
                .for_each(&mut visit);
        }
    }

    /// The set of such machines.
    fn bits(&self, is_in_set: impl Fn(&Machine) -> bool) -> u8 {
        (0..).zip(&self.machines).map(|(at, it)| u8::from(is_in_set(it)) << at).sum()
    }
}

pub(super) struct World {
    mode: PersistenceMode,
    rules: Rules,
    faults: Vec<Fault>,
    is_exhaustive: bool,
    maps: Vec<Rc<ClusterMap>>,
    memberships: Vec<Membership>,
    // The results of the real code, by its input. Most states share that with many others.
    map_numbers: Table<Vec<u8>, Number>,
    changed: Table<(Number, Vec<u8>), Option<Number>>,
    planned: Table<(Number, Option<Number>, u8, u8), Number>,
    decided: Table<(Number, [Option<Machine>; 4]), Decision>,
    leader_actions: Table<Leadership, LeaderAction>,
    member_changes: Table<(Number, Option<Number>, Event), Number>,
}

impl World {
    pub(super) fn new(mode: PersistenceMode, rules: Rules, faults: &[Fault]) -> Self {
        Self {
            mode,
            rules,
            faults: faults.to_vec(),
            is_exhaustive: faults.len() == 1 && scatterhoard_scale::is_long(),
            maps: Vec::new(),
            map_numbers: Table::default(),
            changed: Table::default(),
            planned: Table::default(),
            decided: Table::default(),
            leader_actions: Table::default(),
            member_changes: Table::default(),
            memberships: Vec::new(),
        }
    }

    /// Three settled replicas, or one that is to get more, and spare machines. The slow one is the planned leader, a
    /// follower, or a spare one.
    pub(super) fn first_states(&mut self) -> Vec<State> {
        let mut map = cluster_map(4, 1);
        map.members.values_mut().for_each(|it| *it = process(it.node));
        map.versions = Versions::at(ClusterVersion::new(self.rules.version));
        map.recovery.lost_majority = self.rules.lost_majority;
        apply_change(&mut map, set_placement(GroupId::Controller, &[1, 2, 3], None));
        let has = |fault| self.faults.contains(&fault);
        if has(Fault::MoreReplicas) && !has(Fault::FewerReplicas) {
            map.settings.replicas = 1;
        } else if has(Fault::TwoReplicas) {
            map.settings.replicas = 2;
            apply_change(&mut map, set_placement(partition(0), &[1, 2], Some(1)));
        } else {
            apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(1)));
        }
        let placement = map.partitions[&ID].placement.clone();
        let membership = self.membership(&placement, |_| true);
        let generation = Generation::new(1);
        if let Some(voters) = map.unconfirmed_voters(ID, &report(generation, &placement)) {
            apply_change(&mut map, MapChange::ConfirmVoters { voters: vec![voters] });
        }
        let data = Some(Data { generation, index: 1, has_write: false, membership });
        let map = self.number_of(map.with_persistence(self.mode).unwrap());
        let machines = [1, 2, 3, 4].map(node).map(|process| {
            let open = |id| Open { id, generation, phase: Phase::Running, data };
            let replica = placement.replica_on(process).map(open);
            let mut machine = Machine {
                process,
                health: Health::Up,
                has_joined: true,
                is_leaving: false,
                map,
                replica,
                file: None,
                last: None,
            };
            self.save(&mut machine, false);
            machine
        });
        let state = |slow| State {
            map,
            machines,
            slow,
            old_answer: None,
            write: Write::Unsent,
            is_write_unreplicated: false,
            is_write_saved: false,
            write_generation: generation,
            violation: None,
            faults_done_bits: 0,
            has_failed_early: false,
        };
        [0, 2, 3].map(state).into()
    }

    pub(super) fn check(&self, state: &State) -> Result<(), Violation> {
        state.violation.map_or(Ok(()), Err)?;
        for (_, leader) in self.quorums(state) {
            if leader.generation < self.map(state.map).partitions[&ID].generation {
                return Err(Violation::ReplacedGenerationCommits);
            } else if state.write == Write::Acknowledged && !leader.has_write {
                return Err(Violation::LeaderLacksWrite);
            }
        }
        if self.faults.iter().all(|it| it.changes_replicas()) && !self.serves(state) {
            return Err(Violation::RejectsWrites);
        }
        let destroyed = state.machines.iter().filter(|it| it.health == Health::Destroyed);
        let keeps_all = self.mode == PersistenceMode::Always
            && destroyed.count() <= usize::from(!state.is_write_unreplicated);
        let is_planned = self.faults.iter().all(|&it| it.changes_replicas() || it == Fault::Leave);
        if (keeps_all || is_planned) && state.write == Write::Gone {
            Err(Violation::WriteInNoCopy)
        } else {
            Ok(())
        }
    }

    pub(super) fn serves(&self, state: &State) -> bool {
        self.quorums(state).iter().any(|(_, leader)| self.accepts_writes(state, *leader))
    }

    /// Returns true if the manual promises that the partition continues by itself.
    pub(super) fn must_serve(&self, state: &State) -> bool {
        let has = |fault| self.faults.contains(&fault);
        if has(Fault::PowerCut) || has(Fault::KillAndRestart) {
            let may_continue = self.mode == PersistenceMode::Always
                || self.mode != PersistenceMode::Off && has(Fault::PowerCut)
                || self.rules.lost_majority == LostMajority::Continue;
            return may_continue && self.faults.len() == 1;
        }
        let down_count = state.machines.iter().filter(|it| it.health == Health::Down).count();
        let has_final_files = self.mode == PersistenceMode::Always
            || self.mode != PersistenceMode::Off && !has(Fault::Restart) && !has(Fault::RestartTwo);
        let survivor = self.map(state.map).recovering_replica(GROUP).map(|it| it.node);
        let is_survivor = |it: &Machine| it.health == Health::Down && Some(it.process) == survivor;
        !has(Fault::Remove)
            && !state.machines.iter().any(is_survivor)
            && (down_count == 0
                || down_count == 1
                    && has_final_files
                    && !has(Fault::LoseDisk)
                    && !has(Fault::CutOff)
                    && !has(Fault::FewerReplicas)
                    && !state.has_failed_early)
    }

    pub(super) fn successors(&mut self, state: &State) -> Vec<(Step, State)> {
        let mut steps = Vec::new();
        self.add_faults(state, &mut steps);
        let quorums = self.quorums(state);
        let reported = quorums.iter().map(|(_, leader)| *leader).max().map(|it| it.membership);
        self.add_controller_steps(state, reported, &mut steps);
        self.add_member_steps(state, reported, &mut steps);
        self.add_slow_steps(state, reported, &mut steps);
        for (bits, leader) in quorums {
            if state.write == Write::Unsent && self.accepts_writes(state, leader) {
                self.add_writes(
                    state,
                    bits,
                    Data { index: leader.index + 1, ..leader },
                    &mut steps,
                );
            }
            self.add_leader_steps(state, bits, leader, &mut steps);
        }
        self.add_decisions(state, &mut steps);
        steps.retain(|(_, next)| next != state);
        if !self.is_exhaustive && state.faults_done_bits.count_ones() as usize == self.faults.len()
        {
            self.prune(state, &mut steps);
        }
        steps.dedup_by_key(|(_, next)| *next);
        for (_, next) in &mut steps {
            for at in MACHINES.into_iter().filter(|&at| at != state.slow) {
                self.admit(next, at);
            }
            // A collection ends if an answer shows a newer map.
            next.old_answer = next.old_answer.filter(|_| next.map == state.map);
            for at in MACHINES.into_iter().filter(|&at| at != state.slow) {
                self.adopt(next, at);
                self.finish_loading(&mut next.machines[at]);
            }
            let has_write = next.machines.iter().flat_map(|it| it.data()).any(|it| it.has_write);
            if next.write == Write::Acknowledged && !has_write {
                next.write = Write::Gone;
            }
            next.renumber_entries();
        }
        steps
    }

    /// Leaves out orders after the last fault. The slow machine gets each map at once while the others commit without it, and
    /// members without a running replica end only between changes of the placement and the voters.
    fn prune(&self, state: &State, steps: &mut Vec<(Step, State)>) {
        use Step::{
            AddLearners, FinishChange, Forget, Plan, RemoveSilent, ReplaceVoters, SlowGetsMap,
        };
        let is_bystander = || {
            state.old_answer.is_none()
                && !self.faults.contains(&Fault::CutOff)
                && !state.machines[state.slow].is_leaving
                && self.quorums(state).iter().any(|(bits, _)| bits >> state.slow & 1 == 0)
        };
        let is_change =
            |step| matches!(step, Plan | AddLearners(_) | ReplaceVoters(_) | FinishChange(_));
        if steps.iter().any(|it| matches!(it.0, SlowGetsMap)) && is_bystander() {
            steps.retain(|it| matches!(it.0, SlowGetsMap));
        } else if steps.iter().any(|it| is_change(it.0)) {
            steps.retain(|it| match it.0 {
                RemoveSilent | Forget => false,
                Step::RequestLeave(at) | Step::Stop(at) => state.machines[at].replica.is_some(),
                _ => true,
            });
        }
    }

    fn add_faults(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        let is_done = |index: usize| state.faults_done_bits >> index & 1 == 1;
        let newest = state.machines.iter().flat_map(|it| it.data()).max();
        let generation = self.map(state.map).partitions[&ID].generation;
        let is_complete = newest.is_some_and(|it| {
            it.generation == generation && self.voters_count(it) >= 3 && self.halves(it).len() == 1
        });
        for (index, fault) in self.faults.clone().into_iter().enumerate() {
            if is_done(index) || (0..index).any(|it| !is_done(it) && self.faults[it] == fault) {
                continue;
            }
            for at in MACHINES.into_iter().filter(|&at| state.machines[at].health == Health::Up) {
                let mut next = *state;
                next.faults_done_bits |= 1 << index;
                next.has_failed_early |= !is_complete;
                let outcomes = self.strike(next, fault, at).into_iter();
                steps.extend(outcomes.map(|it| (Step::Fault(fault, at), it)));
            }
        }
    }

    fn strike(&mut self, mut state: State, fault: Fault, at: usize) -> Vec<State> {
        let before = state.machines[at];
        let mut synced = before;
        self.save(&mut synced, fault == Fault::CleanRestart && self.rules.version >= 3);
        let has_positions = fault == Fault::CleanRestart && self.mode == PersistenceMode::Off;
        let last = before
            .replica
            .filter(|it| has_positions && it.phase != Phase::Loading)
            .and_then(|it| it.data);
        let restarted = Machine {
            process: node(before.process.number() + 10),
            has_joined: false,
            is_leaving: false,
            last,
            ..before
        };
        let (after, files) = match fault {
            Fault::Restart => (restarted, vec![before.file, synced.file]),
            Fault::RestartTwo => {
                let other = (at + 1) % 3;
                if at == 3 || state.machines[other].health != Health::Up {
                    return Vec::new();
                }
                let first = self.strike(state, Fault::Restart, at).into_iter();
                return first.flat_map(|it| self.strike(it, Fault::Restart, other)).collect();
            }
            Fault::PowerCut | Fault::KillAndRestart => {
                return self.strike_several(state, fault, at);
            }
            Fault::CutOff | Fault::TwoReplicas => return Vec::new(),
            Fault::CleanRestart => (restarted, vec![synced.file]),
            Fault::Kill => (Machine { health: Health::Down, ..before }, vec![before.file]),
            Fault::LoseDisk => (Machine { health: Health::Destroyed, ..before }, vec![None]),
            Fault::MoreReplicas => return self.change_replicas(state, 3, 2),
            Fault::FewerReplicas => return self.change_replicas(state, 1, 1),
            Fault::Remove => return Vec::from_iter(self.remove_running(state, at)),
            Fault::Leave => return Vec::from_iter(self.begin_leaving(state, at)),
            Fault::CrashLoop => {
                state.map = self.with_dead_members(state.map);
                return self.strike(state, Fault::Kill, at);
            }
        };
        if fault == Fault::LoseDisk {
            state.map = self.without_ended(state.map, before);
        }
        let with_file = |file| {
            state.machines[at] = Machine { replica: None, map: 0, file, ..after };
            state
        };
        files.into_iter().map(with_file).collect()
    }

    fn strike_several(&mut self, state: State, fault: Fault, at: usize) -> Vec<State> {
        let other = (at + 1) % 3;
        if at == 3 || state.machines[other].health != Health::Up {
            return Vec::new();
        }
        let second = if fault == Fault::PowerCut { Fault::RestartTwo } else { Fault::Restart };
        let first = self.strike(state, Fault::Kill, at).into_iter();
        first.flat_map(|it| self.strike(it, second, other)).collect()
    }

    fn change_replicas(&mut self, state: State, replicas: u8, replicas_min: u8) -> Vec<State> {
        let change = set_replicas(&self.map(state.map), replicas, replicas_min);
        let Some(mut map) = self.apply(state.map, &change) else { return Vec::new() };
        if !self.rules.defers_minimum {
            map = self.apply(map, &MapChange::EnforceReplicasMin { replicas_min }).unwrap_or(map);
        }
        vec![State { map, ..state }]
    }

    fn add_controller_steps(
        &mut self,
        state: &State,
        reported: Option<Number>,
        steps: &mut Vec<(Step, State)>,
    ) {
        let mut joined = *state;
        self.admit(&mut joined, state.slow);
        steps.push((Step::SlowJoins, joined));
        let up_bits = state.bits(|it| it.health == Health::Up && it.has_joined);
        // An overdue member is removed before anything is planned, unless it is the whole placement.
        let down_bits = state.bits(|it| it.health == Health::Down);
        let stays =
            self.map(state.map).partitions[&ID].placement.nodes().all(|it| is_on(down_bits, it));
        let map = self.plan(state.map, reported, up_bits, if stays { down_bits } else { 0 });
        steps.push((Step::Plan, State { map, ..*state }));
        // Only a later fault can show the effect.
        if state.faults_done_bits.count_ones() as usize != self.faults.len() {
            self.add_confirmations(state, steps);
        }
    }

    fn add_confirmations(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        let map = self.map(state.map);
        for (bits, leader) in self.quorums(state) {
            let report = self.report(&map, leader.membership);
            let Some(voters) = map.unconfirmed_voters(ID, &report) else { continue };
            let mut next = self.sync(self.commit(state, bits, leader), bits);
            let change = MapChange::ConfirmVoters { voters: vec![voters] };
            next.map = self.apply(state.map, &change).unwrap();
            steps.push((Step::ConfirmVoters, next));
        }
    }

    fn sync(&self, mut state: State, bits: u8) -> State {
        for at in MACHINES.into_iter().filter(|at| bits >> at & 1 == 1) {
            self.save(&mut state.machines[at], false);
        }
        state
    }

    fn report(&self, map: &ClusterMap, membership: Number) -> LeaderReport {
        let Membership { configuration: Configuration { epoch, halves }, nodes } =
            &self.memberships[membership as usize];
        let voters = BTreeSet::from_iter(halves[0].keys().copied());
        let (epoch, leader) = (*epoch, *voters.first().unwrap());
        let settled = report(map.partitions[&ID].generation, &map.partitions[&ID].placement);
        let learners = nodes.keys().copied().filter(|it| !voters.contains(it)).collect();
        LeaderReport { epoch, leader, voters, learners, ..settled }
    }

    /// The map after the next planned change of the partition or of the minimum, and those of the controller before it.
    fn plan(
        &mut self,
        number: Number,
        reported: Option<Number>,
        up_bits: u8,
        overdue_bits: u8,
    ) -> Number {
        if let Some(&planned) = self.planned.get(&(number, reported, up_bits, overdue_bits)) {
            return planned;
        }
        let mut map = ClusterMap::clone(&self.map(number));
        let known = BTreeSet::from_iter(map.members.keys().copied());
        let is_up = |node: &NodeId| is_on(up_bits, *node);
        let alive = known.iter().copied().filter(is_up).collect();
        let leaving = map.members.values().filter(|it| it.state == MemberState::Leaving);
        let departing = leaving.map(|it| it.node).collect();
        let silent = known.iter().copied().filter(|it| !is_up(it)).collect();
        let overdue = known.iter().copied().filter(|&it| is_on(overdue_bits, it)).collect();
        let observed = Observed { overdue, alive, known, silent, departing, ..Observed::default() };
        let before = map.partitions[&ID].clone();
        let mut reports =
            LeaderReports::from_iter(reported.map(|it| (GROUP, self.report(&map, it))));
        let settings = |map: &ClusterMap| (map.settings, map.holds_writes(GROUP));
        let first = settings(&map);
        let is_same = |map: &ClusterMap| map.partitions[&ID] == before && settings(map) == first;
        while is_same(&map) {
            reports.insert(GroupId::Controller, report(map.epoch.generation, &map.controller));
            let mut seen = map.clone();
            if !self.rules.keeps_initial_replica {
                seen.partitions.get_mut(&ID).unwrap().initial_replica = ReplicaId::default();
            }
            let Some(change) = plan(&seen, &reports, &observed) else { break };
            apply_change(&mut map, change);
        }
        let planned = self.number_of(map);
        self.planned.insert((number, reported, up_bits, overdue_bits), planned);
        planned
    }

    fn add_slow_steps(
        &mut self,
        state: &State,
        reported: Option<Number>,
        steps: &mut Vec<(Step, State)>,
    ) {
        let (mut informed, mut loaded) = (*state, *state);
        self.adopt(&mut informed, state.slow);
        self.finish_loading(&mut loaded.machines[state.slow]);
        steps.extend([(Step::SlowGetsMap, informed), (Step::SlowHasLoaded, loaded)]);
        // A collection begins only for a group without a leader.
        if state.old_answer.is_none() && reported.is_none() {
            let old_answer = Some(state.machines[state.slow].answer());
            steps.push((Step::SlowAnswers, State { old_answer, ..*state }));
        }
    }

    /// Closes a replica that is removed or of a replaced generation, and opens the one that the map has for this process.
    fn adopt(&mut self, state: &mut State, at: usize) {
        let map = self.map(state.map);
        let partition = &map.partitions[&ID];
        let is_removed = state.machines[at]
            .replica
            .is_some_and(|it| self.is_removed(state, &partition.placement, it.id));
        let machine = &mut state.machines[at];
        if machine.health != Health::Up || machine.map == state.map && !is_removed {
            return;
        }
        machine.map = state.map;
        let (generation, best) = (partition.generation, machine.data().max());
        machine.replica = machine.replica.filter(|it| it.generation == generation && !is_removed);
        let Some(id) = partition.placement.replica_on(machine.process) else { return };
        if machine.replica.is_some() {
            return;
        }
        let mut open = Open { id, generation, phase: Phase::Running, data: None };
        if id == partition.initial_replica {
            let membership = self.membership(&partition.placement, |it| it == id);
            let has_write = best.is_some_and(|it| it.has_write);
            open.data = Some(Data { generation, index: 1, has_write, membership });
            open.phase = Phase::Loading;
        }
        machine.replica = Some(open);
    }

    fn finish_loading(&self, machine: &mut Machine) {
        if let Some(open) = machine.replica.as_mut().filter(|it| it.phase == Phase::Loading) {
            open.phase = Phase::Running;
            self.save(machine, false);
        }
    }

    fn add_writes(&self, state: &State, bits: u8, entry: Data, steps: &mut Vec<(Step, State)>) {
        let mut next = self.commit(state, bits, Data { has_write: true, ..entry });
        let is_sole = self.voters_count(entry) == 1;
        next.write = Write::Acknowledged;
        next.is_write_unreplicated = is_sole
            && (entry.generation == Generation::new(1)
                || self.map(state.map).settings.replicas == 1);
        if self.mode == PersistenceMode::Off {
            next.write_generation = entry.generation;
        } else if is_sole && self.faults == [Fault::RestartTwo] && self.waits() {
            next.violation = Some(Violation::SoleCopyAcknowledges);
        }
        steps.push((Step::Write(bits), next));
        if self.mode == PersistenceMode::EverySecond && self.rules.version >= 4 && self.waits() {
            let is_wrong = self.rules.mistake == Some(Mistake::OneDiskConfirms);
            let saved = self.sync(next, if is_wrong { 1 << bits.trailing_zeros() } else { bits });
            steps.push((Step::Write(bits), State { is_write_saved: true, ..saved }));
        }
    }

    fn waits(&self) -> bool {
        self.rules.lost_majority == LostMajority::Wait
    }

    fn commit(&self, state: &State, bits: u8, data: Data) -> State {
        let mut next = *state;
        for at in MACHINES.into_iter().filter(|at| bits >> at & 1 == 1) {
            let machine = &mut next.machines[at];
            let open = machine.replica.as_mut().unwrap();
            // A learner gets its data when it becomes a voter, and a removed voter may miss its removal.
            if !self.halves(data).iter().any(|it| it.contains_key(&open.id)) {
                continue;
            }
            let is_first = open.data.replace(data).is_none();
            if is_first || self.mode == PersistenceMode::Always {
                self.save(machine, false);
            }
        }
        next
    }

    /// The sets of machines that can commit together, with and without the slow one. Each has its longest log.
    fn quorums(&self, state: &State) -> Vec<(u8, Data)> {
        // Before it is cut off, the slow machine may commit the write with only one of the others.
        let may_lag = self.faults.contains(&Fault::CutOff) && state.write == Write::Unsent;
        let left_out = [0, 1 << state.slow, u8::from(may_lag) << 1];
        let (mut quorums, mut tried_sets) = (Vec::new(), 0_u16);
        for Open { generation, .. } in state.machines.iter().filter_map(|it| it.running()) {
            let all = state.bits(|it| it.running().is_some_and(|it| it.generation == generation));
            for bits in left_out.map(|it| all & !it) {
                if tried_sets >> bits & 1 == 0 {
                    let leader = in_set(state, bits).filter_map(|it| it.replica?.data).max();
                    quorums.extend(
                        leader.filter(|&it| self.is_quorum(state, bits, it)).map(|it| (bits, it)),
                    );
                }
                tried_sets |= 1 << bits;
            }
        }
        quorums
    }

    fn accepts_writes(&self, state: &State, leader: Data) -> bool {
        let (map, count) = (self.map(state.map), self.voters_count(leader));
        count >= map.settings.replicas_min.into()
            && !map.holds_writes(GROUP)
            && (!self.rules.awaits_voters
                || leader.generation == Generation::new(1)
                || count >= map.voters_after_recovery_count())
    }

    fn add_decisions(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        let (map, after) = (self.map(state.map), State { old_answer: None, ..*state });
        let slow_answers = [None, Some(state.old_answer.unwrap_or(state.machines[state.slow]))];
        for slow_answer in slow_answers {
            let mut answers = state.machines.map(Some);
            answers[state.slow] = slow_answer;
            let answers =
                answers.map(|it| it.filter(|it| it.health == Health::Up).map(Machine::answer));
            let decision = self.decide(state.map, answers);
            self.execute(&after, &map, &answers, decision, steps);
        }
        steps.push((Step::Waits, after));
    }

    fn decide(&mut self, number: Number, answers: [Option<Machine>; 4]) -> Decision {
        if let Some(decision) = self.decided.get(&(number, answers)) {
            return decision.clone();
        }
        let mut map = self.map(number);
        let mut evidence = self.evidence(&map, &answers);
        if let Some(mistake) = self.rules.mistake {
            falsify(mistake, &mut map, &mut evidence);
        }
        let decision = decide(&map, GROUP, &evidence).unwrap();
        self.decided.insert((number, answers), decision.clone());
        decision
    }

    fn evidence(&self, map: &ClusterMap, answers: &[Option<Machine>]) -> Evidence {
        let long = Duration::from_secs(3600);
        let mut evidence = Evidence { leaderless_for: long, ..Evidence::default() };
        for machine in answers.iter().flatten() {
            let Machine { process, replica, file, .. } = *machine;
            evidence.ended.extend(machine.processes().filter(|&it| it != process && map.lists(it)));
            if map.lists(process) {
                let open = replica.filter(|it| it.phase != Phase::Loading);
                let info = |it: Open| self.info(it.id, it.generation, it.data, it.phase);
                evidence.replicas.insert(process, open.map(info).into_iter().collect());
            }
            if let Some(Data { generation, index, .. }) = machine.last {
                let position = LogPosition { index: index.into(), ..LogPosition::default() };
                let last = LastPositions {
                    cluster: map.cluster,
                    node: node(process.number() - 10),
                    logs: vec![(GROUP, generation, position)],
                    ..LastPositions::default()
                };
                evidence.last_positions.insert(process, last);
            }
            if map.persistence.is_on() {
                let copy = |File { id, writer, data, is_final }| {
                    let info = self.info(id, data.generation, Some(data), Phase::Retired);
                    let running = CopyInfo::running(info, SlotRange::ALL, writer);
                    CopyInfo { file: Some(1), is_final, ..running }
                };
                let (processes, copies) =
                    (machine.processes().collect(), Vec::from_iter(file.map(copy)));
                let folder = FolderInfo { processes, copies, uptime: long, is_failing: false };
                evidence.folders.insert(process, folder);
            }
        }
        evidence
    }

    fn info(
        &self,
        replica: ReplicaId,
        generation: Generation,
        data: Option<Data>,
        phase: Phase,
    ) -> ReplicaInfo {
        let membership = |it: Data| self.memberships[it.membership as usize].configuration.clone();
        ReplicaInfo {
            group: GROUP,
            generation,
            replica,
            votes: phase == Phase::Running,
            position: data
                .map(|it| LogPosition { index: it.index.into(), ..LogPosition::default() }),
            configurations: Vec::from_iter(data.map(membership)),
            is_partial: false,
        }
    }

    fn execute(
        &mut self,
        state: &State,
        map: &ClusterMap,
        answers: &[Option<Machine>],
        decision: Decision,
        steps: &mut Vec<(Step, State)>,
    ) {
        match decision {
            Decision::Continue | Decision::Wait(_) | Decision::AskOperator(_) => {}
            // A replica that has a leader refuses.
            Decision::Retire { .. } if self.has_leader(state) => {}
            Decision::Retire { replicas, .. } => {
                for at in MACHINES {
                    let mut next = *state;
                    let machine = &mut next.machines[at];
                    if machine
                        .running()
                        .is_some_and(|open| replicas.iter().any(|it| it.id == open.id))
                    {
                        self.save(machine, true);
                        machine.replica.as_mut().unwrap().phase = Phase::Retired;
                        steps.push((Step::Retire(at), next));
                    }
                }
            }
            Decision::Recover(survivor) | Decision::RecoverWithLoss(survivor) => {
                let generation = Generation::new(map.partitions[&ID].generation.number() + 1);
                let nodes = answers.iter().flatten().map(|it| it.process);
                let lowest = nodes.filter(|it| map.members.contains_key(it)).min();
                let Some(survivor) = survivor.or(lowest) else { return };
                let change = match self.rules.version {
                    ..4 => MapChange::RecoverPartition { partition: ID, generation, survivor },
                    4.. => MapChange::RecoverAndHold {
                        partition: ID,
                        generation,
                        survivor,
                        placement: None,
                    },
                };
                let Some(map) = self.apply(state.map, &change) else { return };
                let mut next = State { map, ..*state };
                let machine = state.machines.iter().find(|it| it.process == survivor);
                let copy = machine.and_then(|it| it.data().max());
                if self.waits() && copy.is_some_and(|it| it.generation < state.write_generation) {
                    next.violation = Some(Violation::OutdatedCopyServes);
                }
                if state.write == Write::Acknowledged
                    && matches!(decision, Decision::RecoverWithLoss(_))
                    && self.may_lose_write(state)
                {
                    next.write = Write::Gone;
                }
                steps.push((Step::Recover(survivor), next));
            }
        }
    }

    fn has_leader(&self, state: &State) -> bool {
        self.quorums(state).iter().any(|(bits, leader)| {
            !self.faults.contains(&Fault::CutOff)
                || bits >> state.slow & 1 == 0
                || leader.generation > Generation::new(1)
        })
    }

    /// The guarantees, from the true state.
    fn may_lose_write(&self, state: &State) -> bool {
        let runs =
            |node| state.machines.iter().any(|it| it.process == node && it.health == Health::Up);
        let newest = state.machines.iter().flat_map(|it| it.data()).max();
        let has_live_majority = newest.is_some_and(|data| {
            self.halves(data)
                .iter()
                .all(|voters| 2 * voters.values().filter(|&&it| runs(it)).count() > voters.len())
        });
        match self.mode {
            PersistenceMode::Always => false,
            PersistenceMode::Off => !self.waits(),
            _ => !self.waits() || !state.is_write_saved && !has_live_majority,
        }
    }

    fn save(&self, machine: &mut Machine, is_final: bool) {
        if self.mode != PersistenceMode::Off {
            machine.sync(is_final);
        }
    }

    fn map(&self, number: Number) -> Rc<ClusterMap> {
        Rc::clone(&self.maps[number as usize])
    }

    fn number_of(&mut self, map: ClusterMap) -> Number {
        *self.map_numbers.entry(map.encode()).or_insert_with(|| {
            self.maps.push(Rc::new(map));
            Number::try_from(self.maps.len() - 1).unwrap()
        })
    }

    /// `None`: the change is rejected.
    fn apply(&mut self, number: Number, change: &MapChange) -> Option<Number> {
        let key = (number, change.encode());
        if let Some(&changed) = self.changed.get(&key) {
            return changed;
        }
        let mut map = ClusterMap::clone(&self.map(number));
        let changed = try_apply_change(&mut map, change.clone()).ok().map(|()| self.number_of(map));
        self.changed.insert(key, changed);
        changed
    }
}

fn falsify(mistake: Mistake, map: &mut Rc<ClusterMap>, evidence: &mut Evidence) {
    match mistake {
        Mistake::OnlyLastPlacementCounts => {
            let count_min = map.partitions[&ID].placement.replicas.len();
            Rc::make_mut(map)
                .recovery
                .voters
                .insert(ID, PossibleVoters { count_min, ..PossibleVoters::default() });
        }
        Mistake::SilenceCounts => {
            evidence
                .ended
                .extend(map.members.keys().filter(|it| !evidence.replicas.contains_key(it)));
        }
        Mistake::SettingIsIgnored => {
            Rc::make_mut(map).recovery.lost_majority = LostMajority::Continue
        }
        Mistake::LastPositionIsIgnored => {
            evidence.last_positions.values_mut().for_each(|it| it.logs[0].2.index = 0);
        }
        Mistake::OneDiskConfirms
        | Mistake::EachDeadMemberCounts
        | Mistake::RemovedBeforeHandover
        | Mistake::JointIsSkipped => {}
    }
}

fn process(id: NodeId) -> Member {
    Member { node: id, version: "0.1.3+v1-4.disk".to_owned(), ..member(id.number() % 10) }
}

fn in_set(state: &State, bits: u8) -> impl Iterator<Item = Machine> {
    MACHINES.into_iter().filter(move |at| bits >> at & 1 == 1).map(|at| state.machines[at])
}

/// Returns true if the process is one of these machines.
fn is_on(bits: u8, process: NodeId) -> bool {
    bits >> (process.number() % 10 - 1) & 1 == 1
}
