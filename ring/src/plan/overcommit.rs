//! Missing replicas on members that lack free memory.
//!
//! A node rejects writes only after it has passed its limit, so the data of a full node fits on no equal one. And a partition with
//! too few replicas rejects even the deletions that would make it fit. So a repair may exceed a limit; a move for balance may not.

use super::cluster_load::ClusterLoad;
use super::former_places::FormerPlace;
use crate::{GroupId, NodeId};

/// The last writes usually pass a limit by less than this part of it. A larger excess suggests more data, or a lower limit.
const USUAL_EXCESS_PARTS: u64 = 8;

/// The memory of a member with a limit, in the sizes that leaders report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemberMemory {
    /// Its `maxmemory`.
    pub limit_bytes: u64,
    /// The excess that its process can take.
    pub excess_bytes_max: u64,
    /// A lower bound of the data that it does not evict for a replica.
    pub kept_bytes: u64,
    /// True if it compresses less than another member.
    pub expands: bool,
}

/// The reason why a member may get a missing replica, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    /// It had one before a recovery. In a full cluster, that may be the only placement that fits.
    Former,
    /// It has enough free memory.
    Free,
    /// It will be no fuller than a member with a replica, or than it was before.
    Full { excess_bytes: u64 },
    /// Only if the partition would reject all writes otherwise.
    LastResort { excess_bytes: u64 },
}

impl ClusterLoad<'_> {
    /// `None`: a replica of the group is too large for the member.
    pub(super) fn fit(&self, group: GroupId, node: NodeId) -> Option<Fit> {
        let free = self.has_memory(group, node, self.bytes_max(group)).then_some(Fit::Free);
        let Some(memory) = self.observed.memory.get(&node) else { return free };
        let excess_bytes = self.excess_bytes(group, node);
        let former = self.observed.former_places.get(&(group, node));
        // As after the restart of one node, no limit applies.
        let has_place = former == Some(&FormerPlace::OfMember) && !memory.expands;
        let is_usual = excess_bytes <= memory.limit_bytes / USUAL_EXCESS_PARTS;
        if has_place && (is_usual || self.awaits_learners(group)) {
            return Some(Fit::Former);
        }
        if free.is_some() || self.report(group).is_none() {
            return free;
        }
        let mut holders = self.cluster_map.placement(group)?.nodes();
        let is_as_full = former.is_some() && is_usual
            || holders.any(|it| self.excess_bytes(group, it) >= excess_bytes);
        match (has_place, excess_bytes <= memory.excess_bytes_max, is_as_full) {
            (true, ..) | (false, true, true) => Some(Fit::Full { excess_bytes }),
            (false, true, false) => Some(Fit::LastResort { excess_bytes }),
            (false, false, _) => None,
        }
    }

    /// Returns true if the survivor of a recovery cannot save its first file. It reports no size until other nodes have the data.
    fn awaits_learners(&self, group: GroupId) -> bool {
        let survivor = self.cluster_map.recovering_replica(group);
        self.report(group).is_none()
            && survivor.is_some_and(|it| self.observed.failed_disks.contains(&it.node))
    }

    /// The bytes above the limit of a member, with a replica of the group and after all evictions.
    fn excess_bytes(&self, group: GroupId, node: NodeId) -> u64 {
        let Some(memory) = self.observed.memory.get(&node) else { return 0 };
        let evicts = self.observed.eviction_limits.contains_key(&node);
        let is_kept = |&it: &GroupId| it != GroupId::Controller && !evicts || self.is_protected(it);
        let placed = || self.cluster_map.replicas_on(node).map(|(it, ..)| it);
        // Gossip lacks the replicas that are on their way, and reports lack the groups without a leader.
        let reports = placed().filter(is_kept).filter_map(|it| self.report(it));
        let bytes = reports.map(|it| it.bytes).fold(0, u64::saturating_add).max(memory.kept_bytes);
        let is_added = is_kept(&group) && placed().all(|it| it != group);
        let added_bytes = if is_added { self.bytes_max(group) } else { 0 };
        bytes.saturating_add(added_bytes).saturating_sub(memory.limit_bytes)
    }

    /// The number of replicas below which the group rejects all writes.
    pub(super) fn writable_count(&self, group: GroupId) -> usize {
        let map = self.cluster_map;
        // Members that join after a recovery do not raise its requirement.
        let was_recovered_among_others = map.recovering_replica(group).is_some()
            && map.placement(group).is_some_and(|placement| {
                map.members.values().filter(|it| it.admitted < placement.epoch).count() > 1
            });
        let recovered_count =
            if was_recovered_among_others { map.voters_after_recovery_count() } else { 0 };
        recovered_count.max(map.settings.replicas_min.into())
    }
}
