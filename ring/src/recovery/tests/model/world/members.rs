//! The members: processes join, and [`member_change`] and [`Leaver`] decide on their end.

use super::*;
use crate::{
    Epoch, HeldReplica, IfNeeded, LeaveMode, LeaveStep, Leaver, MemberEvent, member_change,
};

/// The machines of a crash loop, as a set. They never run.
const LOOP_BITS: u8 = 0b111_0000;

/// A [`MemberEvent`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Event {
    Leave(NodeId, LeaveMode),
    /// Of all processes of these machines.
    Silence(u8),
    Ended(Option<NodeId>),
}

impl World {
    /// Makes the process of a machine a member, once.
    pub(super) fn admit(&mut self, state: &mut State, at: usize) {
        let machine = &mut state.machines[at];
        if machine.health != Health::Up || std::mem::replace(&mut machine.has_joined, true) {
            return;
        }
        let (map, member) = (self.map(state.map), process(machine.process));
        let replaces = machine.processes().find(|it| map.members.contains_key(it));
        let inherits = machine.processes().collect();
        let change = MapChange::AddMemberWithFolder { member, replaces, inherits };
        state.map = self.apply(state.map, &change).unwrap();
    }

    pub(super) fn with_dead_members(&mut self, map: Number) -> Number {
        (1..=8).map(node).filter(|&it| is_on(LOOP_BITS, it)).fold(map, |map, it| {
            self.apply(map, &MapChange::AddMember { member: process(it), replaces: None }).unwrap()
        })
    }

    pub(super) fn without_ended(&mut self, map: Number, machine: Machine) -> Number {
        machine.processes().fold(map, |map, it| self.handle(map, None, Event::Ended(Some(it))))
    }

    /// The controller may still have a report, although the leader has lost its quorum.
    pub(super) fn remove_running(&mut self, state: State, at: usize) -> Option<State> {
        let generation = self.map(state.map).partitions[&ID].generation;
        let newest = state.machines.iter().filter_map(|it| it.running()?.data).max();
        let reported = newest.filter(|it| it.generation == generation).map(|it| it.membership);
        let map = self.handle(state.map, reported, Event::Silence(1 << at));
        (map != state.map).then_some(State { map, ..state })
    }

    pub(super) fn begin_leaving(&mut self, mut state: State, at: usize) -> Option<State> {
        let machine = &mut state.machines[at];
        machine.is_leaving = true;
        // A process learns of its admission from a map.
        self.map(machine.map).members.get(&machine.process)?;
        let map = self.handle(state.map, None, Event::Leave(machine.process, LeaveMode::Drain));
        (map != state.map).then_some(State { map, ..state })
    }

    pub(super) fn add_member_steps(
        &mut self,
        state: &State,
        reported: Option<Number>,
        steps: &mut Vec<(Step, State)>,
    ) {
        let silence = Event::Silence(state.bits(|it| it.health == Health::Down) | LOOP_BITS);
        for (step, event) in [(Step::RemoveSilent, silence), (Step::Forget, Event::Ended(None))] {
            steps.push((step, State { map: self.handle(state.map, reported, event), ..*state }));
        }
        for at in MACHINES {
            let machine = state.machines[at];
            if !machine.is_leaving || machine.health != Health::Up {
                continue;
            }
            match self.leave_step(machine) {
                LeaveStep::Wait => {}
                LeaveStep::Request(mode) => {
                    let map = self.handle(state.map, None, Event::Leave(machine.process, mode));
                    steps.push((Step::RequestLeave(at), State { map, ..*state }));
                }
                LeaveStep::Stop => {
                    steps.extend(self.stop(*state, at).map(|it| (Step::Stop(at), it)))
                }
            }
        }
    }

    /// The timeout is near, but never passes: a stop at that time is a [`Fault::Kill`].
    fn leave_step(&self, machine: Machine) -> LeaveStep {
        let (map, node) = (self.map(machine.map), machine.process);
        let is_overlooked = self.rules.mistake == Some(Mistake::RemovedBeforeHandover)
            && map.members.get(&node).is_some_and(|it| it.state == MemberState::Active);
        let held = |Open { generation, .. }| HeldReplica {
            group: GROUP,
            generation,
            votes: true,
            voters_count: 1,
            reached_count: 0,
        };
        let replicas = Vec::from_iter(machine.replica.filter(|_| !is_overlooked).map(held));
        let [elapsed, timeout] = [3, 4].map(Duration::from_secs);
        Leaver { node, replicas, elapsed, timeout, if_needed: IfNeeded::Stay, idle_for: elapsed }
            .next_step(&map)
    }

    /// A node gives up its file only when the planned voters have saved their membership.
    fn stop(&mut self, mut state: State, at: usize) -> Option<State> {
        let machine = state.machines[at];
        if machine.file.is_some() {
            let (bits, log) = self.planned_quorum(&state)?;
            state = self.sync(self.commit(&state, bits, log), bits);
        }
        state.machines[at] =
            Machine { health: Health::Left, map: 0, replica: None, file: None, ..machine };
        Some(State { map: self.without_ended(state.map, machine), ..state })
    }

    /// A quorum whose membership is the placement.
    fn planned_quorum(&self, state: &State) -> Option<(u8, Data)> {
        let map = self.map(state.map);
        let is_planned = |half: &BTreeMap<ReplicaId, NodeId>| {
            half.keys().copied().eq(map.partitions[&ID].placement.ids())
        };
        self.quorums(state).into_iter().find(|&(_, log)| self.halves(log).iter().all(is_planned))
    }

    /// Returns true if the map lists only running processes that stay, and the partition has all its voters.
    pub(in super::super) fn is_settled(&self, state: &State) -> bool {
        let map = self.map(state.map);
        let stays = |&node| {
            state
                .machines
                .iter()
                .any(|it| it.process == node && it.health == Health::Up && !it.is_leaving)
        };
        let count = map.members.len().min(map.settings.replicas.into());
        map.removed_members.is_empty()
            && map.members.keys().all(stays)
            && self.planned_quorum(state).is_some_and(|(_, log)| self.voters_count(log) == count)
    }

    /// Returns true in the two cases that need not settle.
    pub(in super::super) fn may_stay_unsettled(&self, state: &State) -> bool {
        let map = self.map(state.map);
        let placement = &map.partitions[&ID].placement;
        // A real node opens its new replica beside the old one. A machine has room for only one.
        let needs_second = |it: &Machine| {
            it.map == state.map
                && it
                    .replica
                    .zip(placement.replica_on(it.process))
                    .is_some_and(|(open, id)| open.id != id)
        };
        // An operator has given up the only planned replica. The map rejects each new placement, even if the old voters serve.
        placement.is_orphaned(&map.members) || state.machines.iter().any(needs_second)
    }

    /// The map after the changes for an event: one for a request, and all for a periodic check.
    fn handle(&mut self, number: Number, reported: Option<Number>, event: Event) -> Number {
        if let Some(&changed) = self.member_changes.get(&(number, reported, event)) {
            return changed;
        }
        let mut changed = number;
        while let Some(change) = self.member_change(changed, reported, event) {
            changed = self.apply(changed, &change).unwrap();
            if matches!(event, Event::Leave(..)) {
                break;
            }
        }
        self.member_changes.insert((number, reported, event), changed);
        changed
    }

    fn member_change(
        &self,
        number: Number,
        reported: Option<Number>,
        event: Event,
    ) -> Option<MapChange> {
        let mut map = self.map(number);
        if self.rules.mistake == Some(Mistake::EachDeadMemberCounts) {
            let earlier = Epoch { generation: Generation::new(0), index: 0 };
            Rc::make_mut(&mut map).members.values_mut().for_each(|it| it.admitted = earlier);
        }
        let mut reports =
            LeaderReports::from_iter(reported.map(|it| (GROUP, self.report(&map, it))));
        reports.insert(GroupId::Controller, report(map.epoch.generation, &map.controller));
        let decide = |event: MemberEvent<'_>| member_change(&map, &reports, event);
        match event {
            Event::Leave(node, mode) => decide(MemberEvent::Leave(node, mode)),
            Event::Ended(node) => decide(MemberEvent::Ended(&BTreeSet::from_iter(node))),
            Event::Silence(bits) => {
                let overdue = &map.members.keys().copied().filter(|&it| is_on(bits, it)).collect();
                decide(MemberEvent::Silence {
                    overdue,
                    disconnected: overdue,
                    ended: &BTreeSet::new(),
                })
            }
        }
    }
}
