//! The input of the decision about a recovery: the answers of nodes, and the processes that have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{CopyInfo, LastPositions};
use crate::{ClusterMap, Epoch, Generation, GroupId, NodeId, Replica, ReplicaId};

/// Information of one replica about its group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaInfo {
    /// The group.
    pub group: GroupId,
    /// Generation of the group.
    pub generation: Generation,
    /// The replica that sent this.
    pub replica: ReplicaId,
    /// False for a file, and for a replica that has failed or retired.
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

impl Configuration {
    /// The nodes of the voters.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.halves.iter().flat_map(|half| half.values().copied())
    }
}

/// The data folder of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderInfo {
    /// The processes that have used it, including the present one.
    pub processes: BTreeSet<NodeId>,
    /// Its files.
    pub copies: Vec<CopyInfo>,
    /// Time since the present process has opened it.
    pub uptime: Duration,
    /// True if the last write to it has failed, or does not end.
    pub is_failing: bool,
}

/// The knowledge of one node after it has queried all others. The answers have different ages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Evidence {
    /// The members and removed members that answered, with all their replicas.
    pub replicas: BTreeMap<NodeId, Vec<ReplicaInfo>>,
    /// The folders of the nodes that answered, members or not. Empty while persistence is off.
    pub folders: BTreeMap<NodeId, FolderInfo>,
    /// Processes that have provably ended, in addition to those that the map no longer lists. A folder is no proof: it
    /// may be a clone.
    pub ended: BTreeSet<NodeId>,
    /// Ended processes whose folders are not waited for: they have left, or an operator has given them up.
    pub given_up: BTreeSet<NodeId>,
    /// Ended processes that were out of contact for long enough to continue the cluster with other nodes, if no folder
    /// and no answer could show that.
    pub unwitnessed: BTreeSet<NodeId>,
    /// The nodes that answered with the last positions of their predecessors. They take part in a ballot.
    pub last_positions: BTreeMap<NodeId, LastPositions>,
    /// For ended processes with last positions, from cluster version 5 on: they have acknowledged no later
    /// [binding](crate::MapChange::is_binding) change.
    pub binding: BTreeMap<NodeId, Epoch>,
    /// Processes whose folders record a clean stop, from cluster version 5 on.
    pub stopped: BTreeSet<NodeId>,
    /// True if the folder of the [tie-breaker](crate::RecoveryRecords::tie_breaker) takes part in a ballot.
    pub has_tie_breaker: bool,
    /// The node that may have recovered the controller with the promise of this one.
    pub promised_to: Option<NodeId>,
    /// True if an operator accepts the loss of everything after the damage in a file.
    pub accepts_damage: bool,
    /// Members that answer, but report that they reach no other one. Only a hint.
    pub mute: BTreeSet<NodeId>,
    /// The time for which this node has missed a leader of the group.
    pub leaderless_for: Duration,
}

impl Evidence {
    /// Returns true if a node that answered has the folder of this process.
    #[must_use]
    pub fn has_folder_of(&self, node: NodeId) -> bool {
        self.folders.values().any(|folder| folder.processes.contains(&node))
    }

    /// Returns true if each member has left a folder whose files are final. That proves nothing about their successors: the
    /// folders may be copies, and the originals in use.
    #[must_use]
    pub fn has_all_stopped_folders(&self, map: &ClusterMap) -> bool {
        map.members.keys().all(|&member| {
            let placed = BTreeSet::from_iter(map.replicas_on(member).map(|(.., id)| id));
            let mut folders = self.folders.values().filter(|it| it.processes.contains(&member));
            // Of two, one may be the original, which must not follow the copies.
            folders.next().filter(|_| folders.next().is_none()).is_some_and(|folder| {
                let files =
                    || folder.copies.iter().filter(|it| placed.contains(&it.replica.replica));
                let has_stopped = placed.is_empty() || self.stopped.contains(&member);
                files().all(|it| it.is_final) && (has_stopped || files().next().is_some())
            })
        })
    }

    pub(super) fn has_failed_disk(&self, node: NodeId) -> bool {
        self.folders.get(&node).is_some_and(|folder| folder.is_failing)
    }

    /// The replicas of a group, of any generation, with their nodes.
    pub(super) fn replicas_of(
        &self,
        map: &ClusterMap,
        group: GroupId,
    ) -> Vec<(NodeId, ReplicaInfo)> {
        let open = self.replicas.iter().flat_map(|(&node, infos)| {
            infos.iter().filter(|it| it.group == group).map(move |it| (node, it.clone()))
        });
        open.chain(unopened_children(map, group, self)).collect()
    }
}

/// The first voters of a reshaped partition whose nodes still have its parents. They are described as they will be
/// when their nodes get the map.
fn unopened_children(
    map: &ClusterMap,
    group: GroupId,
    evidence: &Evidence,
) -> Vec<(NodeId, ReplicaInfo)> {
    let GroupId::Partition(id) = group else { return Vec::new() };
    let Some(origin) = map.partitioning.origins.get(&id) else { return Vec::new() };
    let is_unopened = |voter: &&Replica| {
        let infos = evidence.replicas.get(&voter.node).map_or(&[][..], Vec::as_slice);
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
