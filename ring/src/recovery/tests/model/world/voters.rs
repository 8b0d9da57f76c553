//! The memberships of the partition. Any voter with the longest log may lead, and takes the [`next_step`] for its own map. With several
//! faults, only the likeliest one of each quorum leads.

use super::*;
use crate::{GroupView, MembershipStep, next_step};

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Membership {
    pub(super) configuration: Configuration,
    /// Voters and learners.
    pub(super) nodes: BTreeMap<ReplicaId, NodeId>,
}

/// All that a leader knows.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Leadership {
    replica: ReplicaId,
    map: Number,
    membership: Number,
    answering: [Option<ReplicaId>; 4],
}

#[derive(Clone, Copy)]
pub(super) enum LeaderAction {
    Wait,
    /// Its successor must first have the whole log.
    Transfer,
    Append(fn(u8) -> Step, Number),
}

impl World {
    pub(super) fn add_leader_steps(
        &mut self,
        state: &State,
        bits: u8,
        log: Data,
        steps: &mut Vec<(Step, State)>,
    ) {
        let answering =
            state.machines.map(|it| it.replica.filter(|_| is_on(bits, it.process)).map(|it| it.id));
        let mut leaders = Vec::from_iter(
            in_set(state, bits)
                .filter_map(|it| Some((it.replica.filter(|it| it.data == Some(log))?.id, it.map))),
        );
        leaders.sort_by_key(|&(id, map)| {
            let map = &self.maps[map as usize];
            let placement = &map.partitions[&ID].placement;
            (map.epoch, placement.leader == Some(id), placement.node_of(id).is_some())
        });
        let leaders_count = if self.faults.len() == 1 { leaders.len() } else { 1 };
        for (replica, map) in leaders.into_iter().rev().take(leaders_count) {
            let leader = Leadership { replica, map, membership: log.membership, answering };
            let action = self.leader_actions.get(&leader).copied().unwrap_or_else(|| {
                let action = self.leader_action(leader);
                *self.leader_actions.entry(leader).or_insert(action)
            });
            match action {
                LeaderAction::Wait => {}
                LeaderAction::Transfer => {
                    steps.push((Step::CatchUp(bits), self.commit(state, bits, log)))
                }
                LeaderAction::Append(step, membership) => {
                    let entry = Data { index: log.index + 1, membership, ..log };
                    // These machines may be no quorum of the new voters. The entry then blocks the group.
                    steps.push((step(bits), self.commit(state, bits, entry)));
                }
            }
        }
    }

    fn leader_action(&mut self, leader: Leadership) -> LeaderAction {
        let (map, view) = (self.map(leader.map), self.view(leader));
        let placement = &map.partitions[&ID].placement;
        let step = next_step(&view, placement);
        view.assert_safe(&step, placement);
        let mut next = self.memberships[leader.membership as usize].clone();
        let Membership { configuration: Configuration { epoch, halves }, nodes } = &mut next;
        let name = match step {
            MembershipStep::Settled | MembershipStep::Wait => return LeaderAction::Wait,
            MembershipStep::TransferLeadership(_) => return LeaderAction::Transfer,
            MembershipStep::AddLearners(ids) => {
                *epoch = placement.epoch;
                nodes.extend(ids.into_iter().map(|id| (id, placement.node_of(id).unwrap())));
                Step::AddLearners
            }
            MembershipStep::ReplaceVoters { voters, leaving } => {
                *epoch = placement.epoch;
                nodes.retain(|id, _| !leaving.contains(id));
                halves.push(voters.into_iter().map(|id| (id, nodes[&id])).collect());
                halves.dedup();
                if halves.len() > 1 && self.rules.mistake == Some(Mistake::JointIsSkipped) {
                    next.finish_change();
                }
                Step::ReplaceVoters
            }
            MembershipStep::FinishChange(_) => {
                next.finish_change();
                Step::FinishChange
            }
        };
        LeaderAction::Append(name, self.membership_number(next))
    }

    /// The group is idle, so a silent voter still seems caught up.
    fn view(&self, leader: Leadership) -> GroupView {
        let Membership { configuration: Configuration { epoch, halves }, nodes } =
            &self.memberships[leader.membership as usize];
        let map = self.map(leader.map);
        let is_active =
            |node| map.members.get(node).is_some_and(|it| it.state == MemberState::Active);
        let (voters, learners): (BTreeSet<_>, BTreeSet<_>) =
            nodes.keys().copied().partition(|id| halves.iter().any(|it| it.contains_key(id)));
        let answering = BTreeSet::from_iter(leader.answering.into_iter().flatten());
        GroupView {
            local_replica: leader.replica,
            joint: halves.get(1).map(|it| it.keys().copied().collect()),
            committed: true,
            epoch: *epoch,
            matched: voters
                .iter()
                .chain(learners.intersection(&answering))
                .map(|&id| (id, 0))
                .collect(),
            unfit: &voters - &answering,
            silent: &voters - &answering,
            late: &learners - &answering,
            draining: nodes.iter().filter(|it| !is_active(it.1)).map(|it| *it.0).collect(),
            voters,
            learners,
            ..GroupView::default()
        }
    }

    /// Returns true if a planned replica can prove that the group continues without this one.
    pub(super) fn is_removed(&self, state: &State, placement: &Placement, id: ReplicaId) -> bool {
        let running = state.machines.iter().filter_map(|it| it.running());
        let mut logs = running.filter_map(|it| placement.node_of(it.id).and(it.data));
        placement.node_of(id).is_none()
            && logs.any(|log| {
                let Membership { configuration, nodes } =
                    &self.memberships[log.membership as usize];
                configuration.epoch >= placement.epoch && !nodes.contains_key(&id)
            })
    }

    pub(super) fn is_quorum(&self, state: &State, bits: u8, log: Data) -> bool {
        self.halves(log).iter().all(|half| {
            2 * in_set(state, bits).filter_map(|it| half.get(&it.replica?.id)).count() > half.len()
        })
    }

    pub(super) fn halves(&self, log: Data) -> &[BTreeMap<ReplicaId, NodeId>] {
        &self.memberships[log.membership as usize].configuration.halves
    }

    /// That of the smaller half.
    pub(super) fn voters_count(&self, log: Data) -> usize {
        self.halves(log).iter().map(BTreeMap::len).min().unwrap()
    }

    /// The first membership of a generation, with these replicas of its placement.
    pub(super) fn membership(
        &mut self,
        placement: &Placement,
        votes: impl Fn(ReplicaId) -> bool,
    ) -> Number {
        let voters = placement.replicas.iter().filter(|it| votes(it.id));
        let nodes = BTreeMap::from_iter(voters.map(|it| (it.id, it.node)));
        let configuration = Configuration { epoch: placement.epoch, halves: vec![nodes.clone()] };
        self.membership_number(Membership { configuration, nodes })
    }

    fn membership_number(&mut self, membership: Membership) -> Number {
        let index = self.memberships.iter().position(|it| *it == membership).unwrap_or_else(|| {
            self.memberships.push(membership);
            self.memberships.len() - 1
        });
        Number::try_from(index).unwrap()
    }
}

impl Membership {
    fn finish_change(&mut self) {
        let halves = &mut self.configuration.halves;
        let old = halves.remove(0);
        self.nodes.retain(|id, _| !old.contains_key(id) || halves[0].contains_key(id));
    }
}
