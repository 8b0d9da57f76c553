//! The end of a membership: leaving, removal, and the end of the removed member's record.
//!
//! The state of each node is in the cluster map. [`member_change`] has all transitions, and the controller's leader proposes them:
//!
//! | state | event | next state |
//! |---|---|---|
//! | active | any request to leave | leaving |
//! | leaving | it has no replica, neither open nor planned | removed |
//! | active or leaving | [silence](Silence) for `--replace-after`, while all groups work without it | removed |
//! | active or leaving | it has ended | removed |
//! | removed | it has ended, or no group has voters outside its placement | forgotten |
//!
//! A recovery waits for a removed member, but takes a forgotten one as ended. [`Leaver`] decides on the requests of a node that
//! leaves. Admission is not decided here.

mod silence;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::silence::{Silence, Standing};
use crate::{
    ClusterMap, Feature, Generation, GroupId, LeaderReports, MapChange, MemberState, NodeId,
};

/// An input of the controller's leader.
#[derive(Clone, Copy, Debug)]
pub enum MemberEvent<'a> {
    /// The request of this node, or of an operator for it. It may be repeated.
    Leave(NodeId, LeaveMode),
    /// A periodic check of the contacts.
    Silence {
        /// See [`Silence::overdue`].
        overdue: &'a BTreeSet<NodeId>,
        /// The members that do not answer on their peer connection now.
        disconnected: &'a BTreeSet<NodeId>,
        /// The processes that are known to have ended. Their folders may still be needed.
        ended: &'a BTreeSet<NodeId>,
    },
    /// A periodic check, with the processes that have left or that an operator has given up.
    Ended(&'a BTreeSet<NodeId>),
}

/// Time at which a node leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LeaveMode {
    /// After other nodes have taken over all of its replicas.
    Graceful,
    /// Immediately: replicas that no other node can take over are lost.
    Immediate,
    /// As `Graceful`, from an operator or a node that still has replicas. Never removes the member: only the node
    /// itself knows when its replicas are no longer needed.
    Drain,
}

/// The next change of the members after an event.
#[must_use]
pub fn member_change(
    map: &ClusterMap,
    reports: &LeaderReports,
    event: MemberEvent<'_>,
) -> Option<MapChange> {
    match event {
        MemberEvent::Leave(node, mode) => match map.members.get(&node)?.state {
            MemberState::Active => Some(MapChange::MarkLeaving { node }),
            MemberState::Leaving => {
                // In the other modes, it may still have the only voter of a group whose placement has changed.
                let is_empty =
                    mode == LeaveMode::Graceful && map.replicas_on(node).next().is_none();
                is_empty.then_some(MapChange::RemoveMember { node })
            }
        },
        MemberEvent::Silence { overdue, disconnected, ended } => {
            let node = overdue.iter().copied().find(|&it| is_dispensable(map, reports, it))?;
            let may_return =
                map.versions.allows(Feature::RecoveryRecords) && !ended.contains(&node);
            reaches_half(map, disconnected, ended).then_some(match may_return {
                true => MapChange::RemoveSilentMember { node },
                false => MapChange::RemoveMember { node },
            })
        }
        MemberEvent::Ended(ended) => {
            if let Some(&node) = map.members.keys().find(|it| ended.contains(it)) {
                return Some(MapChange::RemoveMember { node });
            }
            let removed = || map.removed_members.keys().copied();
            let needless = || removed().next().filter(|_| voters_match_map(map, reports));
            let node = removed().find(|it| ended.contains(it)).or_else(needless)?;
            Some(MapChange::ForgetRemoved { node })
        }
    }
}

/// If the leader reaches fewer than half of the members, the fault may be its own.
///
/// A crash loop at changing addresses leaves any number of dead members, which must not outnumber the living. None but the
/// first has a replica, because that one never [learns](crate::known_to_all) of the others. So a member without a connection
/// and without replicas does not count, if this generation of the controller has admitted it. An earlier one does: a recovery
/// leaves all replicas on one node, which may be behind a firewall. A process that is known to have ended never counts.
fn reaches_half(
    map: &ClusterMap,
    disconnected: &BTreeSet<NodeId>,
    ended: &BTreeSet<NodeId>,
) -> bool {
    let members = map.members.values().filter(|it| !ended.contains(&it.node));
    let (missing, reached): (Vec<_>, Vec<_>) =
        members.partition(|it| disconnected.contains(&it.node));
    let counted = missing.iter().filter(|it| {
        it.admitted.generation < map.epoch.generation || map.replicas_on(it.node).next().is_some()
    });
    counted.count() <= reached.len()
}

/// Returns true if every Raft group works without an unresponsive member: the group's leader has had recent contact with a
/// quorum. Otherwise the member may have the last copy of some data, also one that no placement lists any more, and a
/// timeout is no reason to drop that copy.
fn is_dispensable(map: &ClusterMap, reports: &LeaderReports, node: NodeId) -> bool {
    map.groups().all(|(group, generation, placement)| {
        let has_others = placement.nodes().any(|other| other != node);
        has_others && reports.get(&group).is_some_and(|report| report.generation == generation)
    })
}

/// Returns true if the voters of every group match the cluster map. Then no other node has a vote.
///
/// A membership is newer than its placement if its map was lost with the controller. No step of the group changes that.
fn voters_match_map(map: &ClusterMap, reports: &LeaderReports) -> bool {
    map.groups().all(|(group, generation, placement)| {
        reports.get(&group).is_some_and(|report| {
            let has_same_voters = report.voters.iter().copied().eq(placement.ids());
            let is_current = report.generation == generation && report.epoch >= placement.epoch;
            is_current && has_same_voters && report.learners.is_empty()
        })
    })
}

/// The longest time between two moves of a handover. The controller plans each after the report of the previous one.
const HANDOVER_PAUSE_MAX: Duration = Duration::from_secs(5);

/// A node that leaves, as it sees itself.
#[derive(Clone, Debug)]
pub struct Leaver {
    /// The node.
    pub node: NodeId,
    /// Its open replicas.
    pub replicas: Vec<HeldReplica>,
    /// Time since it began to leave.
    pub elapsed: Duration,
    /// Its time limit. After 3/4 of it, it gives up the replicas that no other node can take over.
    pub timeout: Duration,
    /// The action at that limit.
    pub if_needed: IfNeeded,
    /// Time since it has last [handed over](Self::is_handing_over), or has begun to leave.
    pub idle_for: Duration,
}

/// An open replica of a [`Leaver`], with its committed membership.
#[derive(Clone, Copy, Debug)]
pub struct HeldReplica {
    /// The group.
    pub group: GroupId,
    /// The generation of the replica.
    pub generation: Generation,
    /// True if it is a voter.
    pub votes: bool,
    /// The number of all voters.
    pub voters_count: usize,
    /// The number of the other voters that are connected.
    pub reached_count: usize,
}

impl HeldReplica {
    fn is_needed(&self, map: &ClusterMap) -> bool {
        // The data of an earlier generation is needed until the next one has its voters.
        map.generation(self.group) != Some(self.generation)
            || self.votes && 2 * self.reached_count <= self.voters_count
    }
}

/// The action at the timeout, if a group cannot continue without this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfNeeded {
    /// It stops anyway.
    Stop,
    /// It serves, and goes on handing over.
    Stay,
    /// The same while other nodes take over such groups, and for a few seconds after that.
    StayForHandover,
}

/// The next action of a [`Leaver`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaveStep {
    /// It sends this request to the controller.
    Request(LeaveMode),
    /// Other nodes are taking over its replicas.
    Wait,
    /// It closes all replicas, and ends.
    Stop,
}

impl Leaver {
    /// Decides with the node's own map, which may be old.
    #[must_use]
    pub fn next_step(&self, map: &ClusterMap) -> LeaveStep {
        let Some(member) = map.members.get(&self.node) else { return LeaveStep::Stop };
        let may_stay = match self.if_needed {
            IfNeeded::Stop => false,
            IfNeeded::Stay => true,
            IfNeeded::StayForHandover => self.idle_for < HANDOVER_PAUSE_MAX,
        };
        if self.elapsed >= self.timeout && !(may_stay && self.is_needed(map)) {
            return LeaveStep::Stop;
        }
        let is_placed = map.replicas_on(self.node).next().is_some();
        match member.state {
            _ if self.replicas.is_empty() => LeaveStep::Request(LeaveMode::Graceful),
            // The controller's map can be newer. There, `Graceful` would remove this node before its handover.
            MemberState::Active => LeaveStep::Request(LeaveMode::Drain),
            MemberState::Leaving if is_placed && self.elapsed >= self.timeout * 3 / 4 => {
                LeaveStep::Request(LeaveMode::Immediate)
            }
            MemberState::Leaving => LeaveStep::Wait,
        }
    }

    /// Returns true if a group that needs this node is placed on another one that it reaches, and that does not vote yet. Only a group
    /// that reaches a majority can give it a vote.
    pub fn is_handing_over(&self, map: &ClusterMap, is_reached: impl Fn(NodeId) -> bool) -> bool {
        let has_majority = |it: &HeldReplica| 2 * (it.reached_count + 1) > it.voters_count;
        self.replicas.iter().filter(|it| it.is_needed(map) && has_majority(it)).any(|it| {
            let others = map.placement(it.group).into_iter().flat_map(|it| it.nodes());
            others.filter(|&node| node != self.node && is_reached(node)).count() > it.reached_count
        })
    }

    /// The partitions that no other voter in reach has, although the cluster continues.
    pub fn last_copies(&self, map: &ClusterMap) -> impl Iterator<Item = GroupId> {
        let is_last = |it: &&HeldReplica| {
            it.group != GroupId::Controller
                && it.votes
                && it.reached_count == 0
                && map.generation(it.group) == Some(it.generation)
                && self.has_successor(map)
        };
        self.replicas.iter().filter(is_last).map(|it| it.group)
    }

    fn has_successor(&self, map: &ClusterMap) -> bool {
        map.members.values().any(|it| it.node != self.node && it.state == MemberState::Active)
    }

    /// Returns true if a group has no majority without this node, and some member stays that could take over.
    fn is_needed(&self, map: &ClusterMap) -> bool {
        let needs_replica = self.replicas.iter().any(|it| it.is_needed(map));
        let starts_generation = map.groups().any(|(group, ..)| {
            map.recovering_replica(group).is_some_and(|it| it.node == self.node)
        });
        (needs_replica || starts_generation) && self.has_successor(map)
    }
}
