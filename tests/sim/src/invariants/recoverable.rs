//! The assumptions of a recovery hold at each change of voters or members, whether or not a crash follows:
//!
//! - A member that leaves is removed only when each partition has a majority of its voters elsewhere. Nobody waits for it afterwards.
//! - In the mode `always`, all nodes may lose their power now, and any of them return. If [`decide`] then recovers a partition,
//!   the chosen folder has each committed write.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use scatterhoard_node::storage::{InspectedFile, Inspection};
use scatterhoard_replication::failpoints::{GroupIncarnation, Payload, TraceEvent};
use scatterhoard_ring::{
    ClusterMap, CopyInfo, Decision, Evidence, FolderInfo, GroupId, MemberState, NodeId,
    PersistenceMode, ReplicaId, decide,
};

use super::{ProcessId, group_name};

/// The simulated hosts between two ticks.
pub(crate) trait Hosts {
    fn runs(&self, process: ProcessId) -> bool;
    /// The synced part of the data folder of each member that has one.
    fn synced_folders(&self, map: &ClusterMap) -> BTreeMap<NodeId, Inspection>;
}

#[derive(Default)]
pub(super) struct Recoverable {
    map: Option<ClusterMap>,
    nodes: HashMap<ReplicaId, NodeId>,
    processes: HashMap<ReplicaId, ProcessId>,
    /// The index and the voters of the last committed membership.
    voters: HashMap<GroupIncarnation, (u64, Vec<ReplicaId>)>,
    /// The index of the last write that was committed in the mode `always`.
    written: HashMap<GroupIncarnation, u64>,
    /// The members that have left since the last check.
    left: Vec<NodeId>,
    has_changed: bool,
}

impl Recoverable {
    pub(super) fn on_event(&mut self, process: ProcessId, event: &TraceEvent<'_>) {
        match event {
            TraceEvent::Opened { replica, .. } => drop(self.processes.insert(*replica, process)),
            TraceEvent::Ends => self.processes.retain(|_, it| *it != process),
            TraceEvent::CoreFailed { replica, .. } => drop(self.processes.remove(replica)),
            TraceEvent::MapChanged { cluster_map } => self.on_map(cluster_map),
            TraceEvent::Applied { group, entry, payload, .. } => match payload {
                Payload::Membership { voters, .. } => {
                    if self.voters.get(group).is_none_or(|it| it.0 < entry.index) {
                        self.voters.insert(*group, (entry.index, voters.clone()));
                        self.has_changed = true;
                    }
                }
                Payload::Normal(_) if self.map.as_ref().is_some_and(syncs_each) => {
                    let index = self.written.entry(*group).or_default();
                    *index = entry.index.max(*index);
                }
                Payload::Normal(_) | Payload::Blank => {}
            },
            _ => {}
        }
    }

    fn on_map(&mut self, map: &ClusterMap) {
        if self.map.as_ref().is_some_and(|it| it.epoch >= map.epoch) {
            return;
        }
        let replicas = map.groups().flat_map(|(.., placement)| &placement.replicas);
        self.nodes.extend(replicas.map(|it| (it.id, it.node)));
        let Some(old) = self.map.replace(map.clone()) else { return };
        self.has_changed |= !old.members.keys().eq(map.members.keys());
        let leaving = old.members.values().filter(|it| it.state == MemberState::Leaving);
        self.left.extend(leaving.map(|it| it.node).filter(|it| !map.members.contains_key(it)));
    }

    /// Checks the changes since the last call. Returns the number of recoveries that it has tried.
    pub(super) fn check(&mut self, hosts: &dyn Hosts) -> Result<u64, String> {
        let has_changed = std::mem::take(&mut self.has_changed);
        let Some(map) = self.map.as_ref().filter(|_| has_changed) else { return Ok(0) };
        let left = std::mem::take(&mut self.left);
        let folders = if syncs_each(map) { hosts.synced_folders(map) } else { BTreeMap::new() };
        let mut count = 0;
        for (group, generation, _) in map.groups().filter(|it| it.0 != GroupId::Controller) {
            let of = GroupIncarnation { group, generation };
            let has_left = |voter: &ReplicaId| {
                self.nodes.get(voter).is_some_and(|it| left.contains(it))
                    && self.processes.get(voter).is_some_and(|it| hosts.runs(*it))
            };
            if self.voters.get(&of).is_some_and(|it| it.1.len() < 3 && it.1.iter().any(has_left)) {
                return Err(format!("{}: a voter was removed before its handover", group_name(of)));
            }
            let Some(&written) = self.written.get(&of) else { continue };
            for returned in 1..1_u32 << folders.len() {
                let back = folders.iter().enumerate().filter(|(at, _)| returned >> at & 1 == 1);
                let evidence = evidence_of(back.map(|it| it.1));
                count += u64::from(check_recovery(map, of, &evidence, written)?);
            }
        }
        Ok(count)
    }
}

fn syncs_each(map: &ClusterMap) -> bool {
    [map.persistence.mode, map.persistence.promised] == [PersistenceMode::Always; 2]
}

/// The answers of these members after a restart. Each keeps its id, so that the map needs no admissions.
fn evidence_of<'a>(folders: impl Iterator<Item = (&'a NodeId, &'a Inspection)>) -> Evidence {
    let mut evidence = Evidence { leaderless_for: Duration::MAX, ..Evidence::default() };
    for (&node, folder) in folders {
        let copies = Vec::from_iter(folder.files.iter().map(|(&number, it)| copy_of(number, it)));
        let processes = BTreeSet::from_iter(copies.iter().map(|it| it.node).chain([node]));
        evidence.ended.extend(&processes);
        evidence.replicas.insert(node, Vec::new());
        let info = FolderInfo { processes, copies, uptime: Duration::MAX, is_failing: false };
        evidence.folders.insert(node, info);
    }
    evidence
}

fn copy_of(number: u64, file: &InspectedFile) -> CopyInfo {
    file.header.describe(number, file.summary.clone(), file.damage.as_ref())
}

/// Returns true if the partition would be recovered.
fn check_recovery(
    map: &ClusterMap,
    of: GroupIncarnation,
    evidence: &Evidence,
    written: u64,
) -> Result<bool, String> {
    // The node of the initial replica would count as starting, because it has kept its id.
    let mut map = map.clone();
    map.partitions.values_mut().for_each(|it| it.initial_replica = ReplicaId::default());
    let Some(Decision::Recover(survivor)) = decide(&map, of.group, evidence) else {
        return Ok(false);
    };
    let copies = survivor.iter().flat_map(|it| &evidence.folders[it].copies).map(|it| &it.replica);
    let current = copies.filter(|it| (it.group, it.generation) == (of.group, of.generation));
    let end = current.filter_map(|it| it.position).max().map(|it| it.index);
    if end >= Some(written) {
        return Ok(true);
    }
    Err(format!(
        "{}: after a power cut, {:?} would continue from index {end:?}, but {written} is committed",
        group_name(of),
        evidence.folders.keys()
    ))
}
