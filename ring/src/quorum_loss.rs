//! Detection of permanent quorum loss, and choice of the replica to recover from.
//!
//! A timeout alone is never a loss. The quorum of a group is lost only if every node that may have a vote in
//! it has either sent its replica information or has provably terminated. Votes are in memory only, so a
//! terminated process can never be part of a quorum again. [`crate::copies`] adds the rules for its files.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::copies::GroupCopies;
use crate::{ClusterMap, Epoch, Folders, Generation, GroupId, NodeId, Replica, ReplicaId};

/// Information of one replica about its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaInfo {
    /// The group.
    pub group: GroupId,
    /// Generation of the group.
    pub generation: Generation,
    /// The replica that sent this.
    pub replica: ReplicaId,
    /// True if it can still vote. A replica that cannot vote may still have data.
    pub votes: bool,
    /// End of its log; `None`: it has no data yet.
    pub position: Option<LogPosition>,
    /// The latest memberships in its log: the last committed one, and a newer uncommitted one, if any.
    pub configurations: Vec<Configuration>,
    /// True if an incomplete snapshot has made some slots newer than its log. It may have parts of transactions.
    pub is_partial: bool,
}

/// Position in a log. Of two logs, the one with the later end contains every entry that was committed in
/// either (Raft, section 5.4.1; several leaders of one term are distinguished by their replica ids).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct LogPosition {
    /// The term of the entry.
    pub term: u64,
    /// Leader of that term that appended the entry.
    pub leader: ReplicaId,
    /// Index of the entry.
    pub index: u64,
}

/// A membership of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Epoch of the placement that this membership implements.
    pub epoch: Epoch,
    /// The voters and their nodes. During a change there are two halves, and each needs a majority.
    pub halves: Vec<BTreeMap<ReplicaId, NodeId>>,
}

/// Information about nodes at the time of the check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterReplicaInfo {
    /// The nodes that answered, with the information of all their replicas.
    pub replicas_by_node: BTreeMap<NodeId, Vec<ReplicaInfo>>,
    /// Nodes that have provably terminated, in addition to those known from the map.
    pub terminated: BTreeSet<NodeId>,
    /// The data folders, if persistence is on.
    pub folders: Folders,
}

/// Quorum status of a group without a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumStatus {
    /// A quorum is available, or the initial replica is starting: the group recovers without help.
    Available,
    /// No quorum is available, but the missing nodes may be part of one, or hold acknowledged writes.
    Unknown {
        /// Nodes that did not answer and are not known to have terminated; or the node with the most advanced
        /// data, if it answered but was removed from the cluster.
        missing: BTreeSet<NodeId>,
    },
    /// A quorum can never form again, and damaged files may have had writes that no intact copy has.
    Damaged {
        /// The node and the description of each.
        files: Vec<(NodeId, String)>,
    },
    /// A quorum can never form again.
    Lost {
        /// The node with the most advanced data; `None`: no data is left.
        survivor: Option<NodeId>,
    },
}

/// Determines the quorum status of a group in the map. `None`: no such Raft group.
///
/// The map must be the newest one among all nodes that answered.
#[must_use]
pub fn quorum_status(
    map: &ClusterMap,
    group: GroupId,
    evidence: &ClusterReplicaInfo,
) -> Option<QuorumStatus> {
    let (generation, placement) = (map.generation(group)?, map.placement(group)?);
    let unopened = unopened_children(map, group, evidence);
    let mut reports = GroupReports::new(group, generation, evidence);
    reports.reports.extend(unopened.iter().map(|(node, info)| (*node, info)));
    if reports.has_quorum() || is_bootstrapping(map, group, &reports, evidence) {
        return Some(QuorumStatus::Available);
    }
    let all_nodes = || map.members.keys().chain(map.removed_members.keys()).copied();
    let mut nodes: BTreeSet<_> = reports.voters().chain(placement.nodes()).collect();
    let known_epoch = reports.epoch();
    // Memberships between the known one and the placement may have had other voters. If the known one has the
    // epoch of the placement, there are none: a group only ever changes to its placement. The controller is
    // an exception: its placement comes from its own map, which may be old.
    if known_epoch != Some(placement.epoch) || group == GroupId::Controller {
        nodes.extend(all_nodes());
    }
    // A membership newer than the placement comes from a map that was lost with its controller. This map does
    // not contain the members of that time.
    let is_old = known_epoch <= Some(placement.epoch);
    let has_ended = |node: &NodeId| {
        let known = map.members.contains_key(node) || map.removed_members.contains_key(node);
        evidence.terminated.contains(node) || is_old && !known
    };
    let mut missing = nodes.clone();
    missing.retain(|node| !evidence.replicas_by_node.contains_key(node) && !has_ended(node));
    if map.persistence.is_on() {
        let copies = GroupCopies::new((map, evidence), group, &reports.reports)?;
        return Some(copies.status(&nodes, missing));
    }
    if !missing.is_empty() {
        return Some(QuorumStatus::Unknown { missing });
    }
    let survivor = reports.most_advanced();
    match survivor {
        Some(node) if !map.members.contains_key(&node) => {
            Some(QuorumStatus::Unknown { missing: BTreeSet::from([node]) })
        }
        survivor => Some(QuorumStatus::Lost { survivor }),
    }
}

/// The first voters of a reshaped partition whose nodes still have its parents. They are described as they will be
/// when their nodes get the map.
fn unopened_children(
    map: &ClusterMap,
    group: GroupId,
    evidence: &ClusterReplicaInfo,
) -> Vec<(NodeId, ReplicaInfo)> {
    let GroupId::Partition(id) = group else { return Vec::new() };
    let Some(origin) = map.partitioning.origins.get(&id) else { return Vec::new() };
    let is_unopened = |voter: &&Replica| {
        let infos = evidence.replicas_by_node.get(&voter.node).map_or(&[][..], Vec::as_slice);
        let has_parent = |&parent| infos.iter().any(|it| it.group == GroupId::Partition(parent));
        origin.parents.iter().all(has_parent) && infos.iter().all(|it| it.replica != voter.id)
    };
    let voters = origin.voters.iter().map(|voter| (voter.id, voter.node)).collect();
    let first = Configuration { epoch: origin.attempt, halves: vec![voters] };
    let info = |voter: &Replica| ReplicaInfo {
        group,
        generation: origin.generation,
        replica: voter.id,
        votes: true,
        position: Some(LogPosition { index: origin.start_index, ..LogPosition::default() }),
        configurations: vec![first.clone()],
        is_partial: false,
    };
    origin.voters.iter().filter(is_unopened).map(|voter| (voter.node, info(voter))).collect()
}

impl ClusterMap {
    /// The initial replica of a recovered partition, while it is in the placement.
    pub(crate) fn recovering_replica(&self, group: GroupId) -> Option<Replica> {
        let GroupId::Partition(id) = group else { return None };
        let partition = self.partitions.get(&id).filter(|it| it.generation > Generation::new(1))?;
        partition.placement.replicas.iter().copied().find(|it| it.id == partition.initial_replica)
    }
}

/// Returns true if the node of this generation's initial replica answered before the group was created.
fn is_bootstrapping(
    map: &ClusterMap,
    group: GroupId,
    reports: &GroupReports<'_>,
    evidence: &ClusterReplicaInfo,
) -> bool {
    let GroupId::Partition(id) = group else { return false };
    let Some(partition) = map.partitions.get(&id) else { return false };
    let bootstrap_node = partition.placement.node_of(partition.initial_replica);
    // The answers have different ages: a learner may know the group, although this node had not opened it yet.
    let is_unopened = |initial: Replica| reports.current().all(|it| it.replica != initial.id);
    (reports.epoch().is_none() || map.recovering_replica(group).is_some_and(is_unopened))
        && bootstrap_node.is_some_and(|node| evidence.replicas_by_node.contains_key(&node))
}

/// Replica information about one group.
struct GroupReports<'a> {
    generation: Generation,
    reports: Vec<(NodeId, &'a ReplicaInfo)>,
}

impl<'a> GroupReports<'a> {
    fn new(group: GroupId, generation: Generation, evidence: &'a ClusterReplicaInfo) -> Self {
        let infos = evidence.replicas_by_node.iter().flat_map(|(&node, infos)| {
            infos.iter().filter(|it| it.group == group).map(move |it| (node, it))
        });
        Self { generation, reports: infos.collect() }
    }

    fn current(&self) -> impl Iterator<Item = &'a ReplicaInfo> {
        let infos = self.reports.iter().map(|&(_, info)| info);
        infos.filter(|it| it.generation == self.generation)
    }

    /// Returns true if a replica can be elected: in its own newest membership, each half has a majority of
    /// voters that answered and whose logs are not ahead of its own. Also returns true if a replica reports a
    /// generation newer than the map, because an old map must not decide.
    fn has_quorum(&self) -> bool {
        let unknown = self.reports.iter().any(|(_, it)| it.generation > self.generation);
        unknown
            || self.current().any(|candidate| {
                let grants = |half: &BTreeMap<ReplicaId, NodeId>| {
                    let voters = self.current().filter(|voter| {
                        let can_vote = voter.votes && half.contains_key(&voter.replica);
                        can_vote && voter.position <= candidate.position
                    });
                    2 * voters.count() > half.len()
                };
                // Elections use the newest membership, committed or not.
                let newest = candidate.configurations.last();
                candidate.votes && newest.is_some_and(|it| it.halves.iter().all(grants))
            })
    }

    /// The newest placement epoch of all known memberships.
    fn epoch(&self) -> Option<Epoch> {
        self.current().flat_map(|it| &it.configurations).map(|it| it.epoch).max()
    }

    /// All voters of all known memberships.
    fn voters(&self) -> impl Iterator<Item = NodeId> {
        let configurations = self.current().flat_map(|it| &it.configurations);
        configurations.flat_map(|it| &it.halves).flat_map(|half| half.values().copied())
    }

    /// The node with the most advanced log in the latest generation that has data. A partial replica only if
    /// there is no complete one.
    fn most_advanced(&self) -> Option<NodeId> {
        let with_data = self.reports.iter().filter(|(_, it)| it.position.is_some());
        let best = with_data.max_by_key(|(node, it)| {
            (it.generation, !it.is_partial, it.position, it.votes, std::cmp::Reverse(*node))
        });
        best.map(|&(node, _)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{apply_change, cluster_map, node, partition, set_placement};
    use crate::{MapChange, Member, PartitionId};

    fn p0() -> GroupId {
        partition(0)
    }

    /// Four members, and partition 0 on the first three of them.
    fn three_of_four() -> ClusterMap {
        let mut map = cluster_map(4, 1);
        apply_change(&mut map, set_placement(p0(), &[1, 2, 3], Some(1)));
        map
    }

    /// Information of a replica that has reached its placement, with `index` entries in its log.
    fn replica_on(map: &ClusterMap, number: u64, index: u64) -> (NodeId, Vec<ReplicaInfo>) {
        let placement = map.placement(p0()).unwrap();
        let half = placement.replicas.iter().map(|it| (it.id, it.node)).collect();
        let leader = placement.replicas[0].id;
        let info = ReplicaInfo {
            group: p0(),
            generation: map.generation(p0()).unwrap(),
            replica: placement.replica_on(node(number)).unwrap(),
            votes: true,
            is_partial: false,
            position: Some(LogPosition { term: 1, leader, index }),
            configurations: vec![Configuration { epoch: placement.epoch, halves: vec![half] }],
        };
        (node(number), vec![info])
    }

    fn without_replicas(number: u64) -> (NodeId, Vec<ReplicaInfo>) {
        (node(number), Vec::new())
    }

    fn evidence<const N: usize>(info: [(NodeId, Vec<ReplicaInfo>); N]) -> ClusterReplicaInfo {
        ClusterReplicaInfo {
            folders: Folders::default(),
            replicas_by_node: info.into(),
            terminated: BTreeSet::new(),
        }
    }

    fn status_of(map: &ClusterMap, evidence: &ClusterReplicaInfo) -> QuorumStatus {
        quorum_status(map, p0(), evidence).unwrap()
    }

    fn unknown<const N: usize>(missing: [u64; N]) -> QuorumStatus {
        QuorumStatus::Unknown { missing: missing.into_iter().map(node).collect() }
    }

    fn lost(survivor: Option<u64>) -> QuorumStatus {
        QuorumStatus::Lost { survivor: survivor.map(node) }
    }

    fn restart(map: &mut ClusterMap, old: u64, new: u64) {
        let member = Member { node: node(new), ..crate::fixture::member(old) };
        apply_change(map, MapChange::AddMember { member, replaces: Some(node(old)) });
    }

    #[test]
    fn a_group_with_a_majority_is_available() {
        let map = three_of_four();
        let two = evidence([replica_on(&map, 2, 7), replica_on(&map, 3, 9)]);
        assert_eq!(status_of(&map, &two), QuorumStatus::Available);
        assert_eq!(quorum_status(&map, partition(9), &two), None);
    }

    #[test]
    fn a_complete_replica_is_preferred_to_a_newer_one_with_a_part_of_a_snapshot() {
        let mut map = cluster_map(5, 1);
        apply_change(&mut map, set_placement(p0(), &[1, 2, 3, 4, 5], Some(1)));
        let mut partial = replica_on(&map, 4, 100);
        partial.1[0].is_partial = true;
        let terminated = [1, 2, 3].map(node).into();
        let info =
            ClusterReplicaInfo { terminated, ..evidence([partial, replica_on(&map, 5, 90)]) };
        assert_eq!(status_of(&map, &info), lost(Some(5)));
    }

    #[test]
    fn an_answer_from_before_the_initial_replica_was_opened_proves_no_loss() {
        let mut map = three_of_four();
        let (partition, generation) = (PartitionId::new(0), Generation::new(2));
        apply_change(
            &mut map,
            MapChange::RecoverPartition { partition, generation, survivor: node(3) },
        );
        let first_membership = replica_on(&map, 3, 1).1.remove(0).configurations;
        apply_change(&mut map, set_placement(p0(), &[3, 4], Some(3)));
        let mut learner = replica_on(&map, 4, 5);
        learner.1[0].configurations = first_membership;
        let mut info =
            evidence([without_replicas(1), without_replicas(2), without_replicas(3), learner]);
        assert_eq!(status_of(&map, &info), QuorumStatus::Available);

        info.replicas_by_node.remove(&node(3));
        assert_eq!(status_of(&map, &info), unknown([3]));
        info.terminated.insert(node(3));
        assert_eq!(status_of(&map, &info), lost(Some(4)));
    }

    #[test]
    fn missing_responses_prove_no_loss() {
        let map = three_of_four();
        let one = evidence([replica_on(&map, 3, 9), without_replicas(4)]);
        assert_eq!(status_of(&map, &one), unknown([1, 2]));
        assert_eq!(status_of(&map, &evidence([without_replicas(4)])), unknown([1, 2, 3]));
    }

    #[test]
    fn restarted_nodes_count_as_terminated() {
        let before = three_of_four();
        let mut map = before.clone();
        restart(&mut map, 1, 11);
        let info = evidence([without_replicas(11), replica_on(&before, 3, 9), without_replicas(4)]);
        assert_eq!(status_of(&map, &info), unknown([2]));
        restart(&mut map, 2, 12);
        let info = evidence([
            without_replicas(11),
            without_replicas(12),
            replica_on(&before, 3, 9),
            without_replicas(4),
        ]);
        assert_eq!(status_of(&map, &info), lost(Some(3)));
    }

    #[test]
    fn reported_terminations_count_before_the_map_has_them() {
        let map = three_of_four();
        let terminated = [1, 2].map(node).into();
        let info = ClusterReplicaInfo {
            terminated,
            ..evidence([replica_on(&map, 3, 9), without_replicas(4)])
        };
        assert_eq!(status_of(&map, &info), lost(Some(3)));
    }

    #[test]
    fn the_most_advanced_replica_is_the_survivor() {
        let mut map = cluster_map(5, 1);
        apply_change(&mut map, set_placement(p0(), &[1, 2, 3, 4, 5], Some(1)));
        let terminated = [1, 2, 3].map(node).into();
        let info = ClusterReplicaInfo {
            terminated,
            ..evidence([replica_on(&map, 4, 9), replica_on(&map, 5, 8)])
        };
        assert_eq!(status_of(&map, &info), lost(Some(4)));
    }

    #[test]
    fn a_removed_member_may_still_return() {
        let before = three_of_four();
        let mut map = before.clone();
        apply_change(&mut map, MapChange::RemoveMember { node: node(1) });
        restart(&mut map, 2, 12);
        let info = evidence([without_replicas(12), replica_on(&before, 3, 9), without_replicas(4)]);
        assert_eq!(status_of(&map, &info), unknown([1]));
        apply_change(&mut map, MapChange::ForgetRemoved { node: node(1) });
        assert_eq!(status_of(&map, &info), lost(Some(3)));
    }

    #[test]
    fn an_unknown_membership_may_include_any_member() {
        let before = three_of_four();
        let mut map = before.clone();
        // The group may have moved to 4 by now without 3.
        apply_change(&mut map, set_placement(p0(), &[1, 2, 4], Some(1)));
        let terminated = [1, 2].map(node).into();
        let info = ClusterReplicaInfo { terminated, ..evidence([replica_on(&before, 3, 9)]) };
        assert_eq!(status_of(&map, &info), unknown([4]));
        let (four, mut infos) = replica_on(&map, 4, 12);
        let with_node_4 = |infos| ClusterReplicaInfo {
            replicas_by_node: [replica_on(&before, 3, 9), (four, infos)].into(),
            ..info.clone()
        };
        assert_eq!(status_of(&map, &with_node_4(infos.clone())), lost(Some(4)));
        infos[0].position = None;
        infos[0].configurations.clear();
        assert_eq!(
            status_of(&map, &with_node_4(infos)),
            lost(Some(3)),
            "the replica on node 4 has no data yet"
        );
    }

    #[test]
    fn unknown_nodes_of_a_newer_membership_are_missing() {
        let map = three_of_four();
        let (three, mut infos) = replica_on(&map, 3, 9);
        let later = Epoch { index: map.epoch.index + 1, ..map.epoch };
        let half = [(infos[0].replica, three), (ReplicaId::new(99), node(77))].into();
        infos[0].configurations = vec![Configuration { epoch: later, halves: vec![half] }];
        let terminated = [1, 2].map(node).into();
        let info =
            ClusterReplicaInfo { terminated, ..evidence([(three, infos), without_replicas(4)]) };
        assert_eq!(status_of(&map, &info), unknown([77]));
    }

    #[test]
    fn an_outdated_replica_elects_no_leader() {
        let before = three_of_four();
        let mut map = before.clone();
        apply_change(&mut map, set_placement(p0(), &[1, 2, 4], Some(1)));
        // 3 still uses the membership 1, 2 and 3; 1 uses one with 2 and 4, which have terminated.
        let terminated = [2, 4].map(node).into();
        let info = ClusterReplicaInfo {
            terminated,
            ..evidence([replica_on(&map, 1, 12), replica_on(&before, 3, 9)])
        };
        assert_eq!(status_of(&map, &info), lost(Some(1)));
    }

    #[test]
    fn a_failed_replica_has_data_but_no_vote() {
        let map = three_of_four();
        let (two, mut infos) = replica_on(&map, 2, 9);
        infos[0].votes = false;
        let terminated: BTreeSet<_> = [node(1)].into();
        let info = evidence([(two, infos), replica_on(&map, 3, 8), without_replicas(4)]);
        assert_eq!(status_of(&map, &ClusterReplicaInfo { terminated, ..info }), lost(Some(2)));
    }

    #[test]
    fn without_a_survivor_no_data_is_left() {
        let mut map = three_of_four();
        for (old, new) in [(1, 11), (2, 12), (3, 13)] {
            restart(&mut map, old, new);
        }
        let info = evidence([
            without_replicas(11),
            without_replicas(12),
            without_replicas(13),
            without_replicas(4),
        ]);
        assert_eq!(status_of(&map, &info), lost(None));
    }

    #[test]
    fn a_running_recovery_is_repeated_only_if_its_node_terminated() {
        let before = three_of_four();
        let mut map = before.clone();
        restart(&mut map, 1, 11);
        restart(&mut map, 2, 12);
        let generation = Generation::new(2);
        let recover = MapChange::RecoverPartition {
            partition: PartitionId::new(0),
            generation,
            survivor: node(4),
        };
        apply_change(&mut map, recover);
        let old = || [without_replicas(11), without_replicas(12), replica_on(&before, 3, 9)];
        let [a, b, c] = old();
        assert_eq!(
            status_of(&map, &evidence([a, b, c, without_replicas(4)])),
            QuorumStatus::Available
        );
        restart(&mut map, 4, 14);
        let [a, b, c] = old();
        let info = evidence([a, b, c, without_replicas(14)]);
        assert_eq!(
            status_of(&map, &info),
            lost(Some(3)),
            "replicas of the previous generation still count"
        );
    }

    #[test]
    fn a_removed_survivor_is_missing() {
        let before = three_of_four();
        let mut map = before.clone();
        restart(&mut map, 1, 11);
        restart(&mut map, 2, 12);
        apply_change(&mut map, MapChange::RemoveMember { node: node(3) });
        let info = evidence([
            without_replicas(11),
            without_replicas(12),
            replica_on(&before, 3, 9),
            without_replicas(4),
        ]);
        assert_eq!(status_of(&map, &info), unknown([3]));
    }

    #[test]
    fn a_newer_generation_than_that_of_the_map_is_available() {
        let map = three_of_four();
        let (three, mut infos) = replica_on(&map, 3, 9);
        infos[0].generation = Generation::new(2);
        let terminated = [1, 2].map(node).into();
        let info =
            ClusterReplicaInfo { terminated, ..evidence([(three, infos), without_replicas(4)]) };
        assert_eq!(status_of(&map, &info), QuorumStatus::Available);
    }
}
