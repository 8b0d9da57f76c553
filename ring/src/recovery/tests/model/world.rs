//! The states of the model, and their successors.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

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

/// A wrong input of the decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mistake {
    OnlyLastPlacementCounts,
    SilenceCounts,
    SettingIsIgnored,
    LastPositionIsIgnored,
    /// A write is confirmed as saved when one file has it.
    OneDiskConfirms,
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
    Reconfigure(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    SoleCopyAcknowledges,
    OutdatedCopyServes,
    ReplacedGenerationCommits,
    LeaderLacksWrite,
    WriteInNoCopy,
    NeverServes,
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
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Machine {
    /// The last digit is that of the machine, the others count its restarts.
    process: NodeId,
    health: Health,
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
    /// True if a machine has failed while the partition had fewer than three voters.
    has_failed_early: bool,
}

pub(super) struct World {
    mode: PersistenceMode,
    rules: Rules,
    faults: Vec<Fault>,
    maps: Vec<Rc<ClusterMap>>,
    map_numbers: HashMap<String, Number>,
    changed: HashMap<(Number, String), Option<Number>>,
    planned: HashMap<(Number, Option<Number>, u8), Number>,
    memberships: Vec<Configuration>,
}

impl World {
    pub(super) fn new(mode: PersistenceMode, rules: Rules, faults: &[Fault]) -> Self {
        Self {
            mode,
            rules,
            faults: faults.to_vec(),
            maps: Vec::new(),
            map_numbers: HashMap::new(),
            changed: HashMap::new(),
            planned: HashMap::new(),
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
            let mut machine =
                Machine { process, health: Health::Up, map, replica, file: None, last: None };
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
        if keeps_all && state.write == Write::Gone { Err(Violation::WriteInNoCopy) } else { Ok(()) }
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
        self.add_controller_steps(state, &mut steps);
        self.add_slow_steps(state, &mut steps);
        self.add_commits(state, &mut steps);
        self.add_decisions(state, &mut steps);
        for (_, next) in &mut steps {
            for at in MACHINES.into_iter().filter(|&at| at != state.slow) {
                next.map = self.admit(next.map, next.machines[at]);
            }
            // A collection ends if an answer shows a newer map.
            next.old_answer = next.old_answer.filter(|_| next.map == state.map);
            for at in MACHINES.into_iter().filter(|&at| at != next.slow) {
                self.adopt(&mut next.machines[at], next.map);
                self.finish_loading(&mut next.machines[at]);
            }
            let has_write = next.machines.iter().flat_map(|it| it.data()).any(|it| it.has_write);
            if next.write == Write::Acknowledged && !has_write {
                next.write = Write::Gone;
            }
        }
        steps
    }

    fn add_faults(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        let is_done = |index: usize| state.faults_done_bits >> index & 1 == 1;
        let newest = state.machines.iter().flat_map(|it| it.data()).max();
        let generation = self.map(state.map).partitions[&ID].generation;
        let is_complete =
            newest.is_some_and(|it| it.generation == generation && self.voters(it).len() >= 3);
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
        let restarted = Machine { process: node(before.process.number() + 10), last, ..before };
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
            Fault::Remove if !self.has_begun(&state) => return Vec::new(),
            Fault::Leave | Fault::Remove => {
                let change = match fault {
                    Fault::Leave => MapChange::MarkLeaving { node: before.process },
                    _ => MapChange::RemoveMember { node: before.process },
                };
                let changed = self.apply(state.map, &change);
                return Vec::from_iter(changed.map(|map| State { map, ..state }));
            }
        };
        if fault == Fault::LoseDisk {
            for node in before.processes() {
                for change in [MapChange::RemoveMember { node }, MapChange::ForgetRemoved { node }]
                {
                    state.map = self.apply(state.map, &change).unwrap_or(state.map);
                }
            }
        }
        let with_file = |file| {
            state.machines[at] = Machine { replica: None, file, ..after };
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

    /// Returns true if the controller may have a report of the current generation. It removes no member without one.
    fn has_begun(&self, state: &State) -> bool {
        let generation = self.map(state.map).partitions[&ID].generation;
        let running = state.machines.iter().filter_map(|it| it.running()?.data);
        running.map(|it| it.generation).max() == Some(generation)
    }

    /// The map with the process of this machine.
    fn admit(&mut self, number: Number, machine: Machine) -> Number {
        let map = self.map(number);
        if machine.health != Health::Up || map.lists(machine.process) {
            return number;
        }
        let member = process(machine.process);
        let replaces = machine.processes().find(|it| map.members.contains_key(it));
        let inherits = machine.processes().collect();
        self.apply(number, &MapChange::AddMemberWithFolder { member, replaces, inherits }).unwrap()
    }

    fn add_controller_steps(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        let joined = self.admit(state.map, state.machines[state.slow]);
        steps.push((Step::SlowJoins, State { map: joined, ..*state }));
        let map = self.map(state.map);
        let up = MACHINES.into_iter().filter(|&at| {
            let Machine { process, health, .. } = state.machines[at];
            health == Health::Up && map.members.contains_key(&process)
        });
        let up_bits = up.map(|at| 1 << at).sum();
        let reported = self.quorums(state).iter().map(|(_, leader)| *leader).max();
        let map = self.plan(state.map, reported.map(|it| it.membership), up_bits);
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
        let Configuration { epoch, halves } = &self.memberships[membership as usize];
        let voters = BTreeSet::from_iter(halves[0].keys().copied());
        let (epoch, leader) = (*epoch, *voters.first().unwrap());
        let settled = report(map.partitions[&ID].generation, &map.partitions[&ID].placement);
        LeaderReport { epoch, leader, voters, ..settled }
    }

    /// The map after the next planned change of the partition, or of the minimum.
    fn plan(&mut self, number: Number, reported: Option<Number>, up_bits: u8) -> Number {
        if let Some(&planned) = self.planned.get(&(number, reported, up_bits)) {
            return planned;
        }
        let mut map = ClusterMap::clone(&self.map(number));
        let known = BTreeSet::from_iter(map.members.keys().copied());
        let is_up = |node: &NodeId| up_bits >> (node.number() % 10 - 1) & 1 == 1;
        let alive = known.iter().copied().filter(is_up).collect();
        let leaving = map.members.values().filter(|it| it.state == MemberState::Leaving);
        let departing = leaving.map(|it| it.node).collect();
        let silent = known.iter().copied().filter(|it| !is_up(it)).collect();
        let observed = Observed { alive, known, silent, departing, ..Observed::default() };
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
        let planned = if is_same(&map) { number } else { self.number_of(map) };
        self.planned.insert((number, reported, up_bits), planned);
        planned
    }

    fn add_slow_steps(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        let (mut informed, mut loaded) = (*state, *state);
        self.adopt(&mut informed.machines[state.slow], state.map);
        self.finish_loading(&mut loaded.machines[state.slow]);
        steps.extend([(Step::SlowGetsMap, informed), (Step::SlowHasLoaded, loaded)]);
        // A collection begins only for a group without a leader.
        if state.old_answer.is_none() && self.quorums(state).is_empty() {
            let old_answer = Some(state.machines[state.slow]);
            steps.push((Step::SlowAnswers, State { old_answer, ..*state }));
        }
    }

    /// Closes a replica of a replaced generation, and opens the one that the map has for this process.
    fn adopt(&mut self, machine: &mut Machine, number: Number) {
        if machine.health != Health::Up || machine.map == number {
            return;
        }
        machine.map = number;
        let map = self.map(number);
        let partition = &map.partitions[&ID];
        let (generation, best) = (partition.generation, machine.data().max());
        machine.replica = machine.replica.filter(|it| it.generation == generation);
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

    fn add_commits(&mut self, state: &State, steps: &mut Vec<(Step, State)>) {
        for (bits, leader) in self.quorums(state) {
            let appended = Data { index: leader.index + 1, ..leader };
            if state.write == Write::Unsent && self.accepts_writes(state, leader) {
                self.add_writes(state, bits, appended, steps);
            }
            let open = Vec::from_iter(in_set(state, bits).filter_map(Machine::running));
            let is_leader = |it: &Machine| it.running().is_some_and(|it| it.data == Some(leader));
            let newest = in_set(state, bits).filter(is_leader).map(|it| self.map(it.map));
            let map = newest.max_by_key(|it| it.epoch).unwrap();
            let (placement, voters) = (&map.partitions[&ID].placement, self.voters(leader).clone());
            let is_present = |id| open.iter().any(|it| it.id == id);
            // Learners that are late are left out, unless that would reduce the voters.
            let membership =
                self.membership(placement, |id| voters.contains_key(&id) || is_present(id));
            let changed = Data { membership, ..appended };
            let new_voters = self.voters(changed);
            if placement.epoch >= self.memberships[leader.membership as usize].epoch
                && membership != leader.membership
                && new_voters.len() >= voters.len().min(placement.replicas.len())
                && 2 * new_voters.keys().filter(|&&id| is_present(id)).count() > new_voters.len()
            {
                let mut next = self.commit(state, bits, changed);
                for machine in &mut next.machines {
                    let is_removed =
                        |it: &Open| it.data == Some(changed) && placement.node_of(it.id).is_none();
                    machine.replica = machine.replica.filter(|it| !is_removed(it));
                }
                steps.push((Step::Reconfigure(bits), next));
            }
        }
    }

    fn add_writes(&self, state: &State, bits: u8, entry: Data, steps: &mut Vec<(Step, State)>) {
        let mut next = self.commit(state, bits, Data { has_write: true, ..entry });
        let is_sole = self.voters(entry).len() == 1;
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
            // A learner gets its data when it becomes a voter.
            if open.data.is_none() && !self.voters(data).contains_key(&open.id) {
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
        let running = state.machines.map(Machine::running);
        let generations = BTreeSet::from_iter(running.iter().flatten().map(|it| it.generation));
        let quorum = |(generation, without): (Generation, Option<usize>)| {
            let takes_part = |&at: &usize| {
                Some(at) != without && running[at].is_some_and(|it| it.generation == generation)
            };
            let all = || MACHINES.into_iter().filter(takes_part);
            let leader = all().filter_map(|at| running[at]?.data).max()?;
            let voters = self.voters(leader);
            let votes = all().filter_map(|at| voters.get(&running[at]?.id));
            (2 * votes.count() > voters.len()).then(|| (all().map(|at| 1 << at).sum(), leader))
        };
        // Before it is cut off, the slow machine may commit the write with only one of the others.
        let may_lag = self.faults.contains(&Fault::CutOff) && state.write == Write::Unsent;
        let left_out = [None, Some(state.slow)].into_iter().chain(may_lag.then_some(Some(1)));
        let sets = generations.into_iter().flat_map(|it| left_out.clone().map(move |at| (it, at)));
        sets.filter_map(quorum).collect()
    }

    fn accepts_writes(&self, state: &State, leader: Data) -> bool {
        let (map, count) = (self.map(state.map), self.voters(leader).len());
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
            let others = MACHINES.into_iter().filter(|&at| at != state.slow);
            let answers = others.map(|at| state.machines[at]).chain(slow_answer);
            let answers = Vec::from_iter(answers.filter(|it| it.health == Health::Up));
            let (mut seen, mut evidence) = (Rc::clone(&map), self.evidence(&map, &answers));
            if let Some(mistake) = self.rules.mistake {
                falsify(mistake, Rc::make_mut(&mut seen), &mut evidence);
            }
            self.execute(&after, &map, &evidence, decide(&seen, GROUP, &evidence).unwrap(), steps);
        }
        steps.push((Step::Waits, after));
    }

    fn evidence(&self, map: &ClusterMap, answers: &[Machine]) -> Evidence {
        let long = Duration::from_secs(3600);
        let mut evidence = Evidence { leaderless_for: long, ..Evidence::default() };
        for machine in answers {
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
        let membership = |it: Data| self.memberships[it.membership as usize].clone();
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
        evidence: &Evidence,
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
                let mut members =
                    evidence.replicas.keys().filter(|it| map.members.contains_key(it));
                let Some(survivor) = survivor.or_else(|| members.next().copied()) else { return };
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
        let has_live_majority = newest.map(|it| self.voters(it)).is_some_and(|voters| {
            2 * voters.values().filter(|&&it| runs(it)).count() > voters.len()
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
        *self.map_numbers.entry(format!("{map:?}")).or_insert_with(|| {
            self.maps.push(Rc::new(map));
            Number::try_from(self.maps.len() - 1).unwrap()
        })
    }

    /// `None`: the change is rejected.
    fn apply(&mut self, number: Number, change: &MapChange) -> Option<Number> {
        let key = (number, format!("{change:?}"));
        if let Some(&changed) = self.changed.get(&key) {
            return changed;
        }
        let mut map = ClusterMap::clone(&self.map(number));
        let changed = try_apply_change(&mut map, change.clone()).ok().map(|()| self.number_of(map));
        self.changed.insert(key, changed);
        changed
    }

    /// The membership that has these replicas of a placement.
    fn membership(&mut self, placement: &Placement, votes: impl Fn(ReplicaId) -> bool) -> Number {
        let voters = placement.replicas.iter().filter(|it| votes(it.id));
        let halves = vec![voters.map(|it| (it.id, it.node)).collect()];
        let membership = Configuration { epoch: placement.epoch, halves };
        let index = self.memberships.iter().position(|it| *it == membership).unwrap_or_else(|| {
            self.memberships.push(membership);
            self.memberships.len() - 1
        });
        Number::try_from(index).unwrap()
    }

    fn voters(&self, data: Data) -> &BTreeMap<ReplicaId, NodeId> {
        &self.memberships[data.membership as usize].halves[0]
    }
}

fn falsify(mistake: Mistake, map: &mut ClusterMap, evidence: &mut Evidence) {
    match mistake {
        Mistake::OnlyLastPlacementCounts => {
            let count_min = map.partitions[&ID].placement.replicas.len();
            map.recovery
                .voters
                .insert(ID, PossibleVoters { count_min, ..PossibleVoters::default() });
        }
        Mistake::SilenceCounts => {
            evidence
                .ended
                .extend(map.members.keys().filter(|it| !evidence.replicas.contains_key(it)));
        }
        Mistake::SettingIsIgnored => map.recovery.lost_majority = LostMajority::Continue,
        Mistake::LastPositionIsIgnored => {
            evidence.last_positions.values_mut().for_each(|it| it.logs[0].2.index = 0);
        }
        Mistake::OneDiskConfirms => {}
    }
}

fn process(id: NodeId) -> Member {
    Member { node: id, version: "0.1.3+v1-4.disk".to_owned(), ..member(id.number() % 10) }
}

fn in_set(state: &State, bits: u8) -> impl Iterator<Item = Machine> {
    MACHINES.into_iter().filter(move |at| bits >> at & 1 == 1).map(|at| state.machines[at])
}
