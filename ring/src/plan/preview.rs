//! Preview: all changes that the planner would make, computed on a copy of the map.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use super::plan_on_ring;
use crate::{
    ClusterMap, Generation, GroupId, LeaderReport, LeaderReports, MapChange, Observed, Placement,
    Reshape, SlotRange,
};

/// Maximum number of changes in a preview: enough to move each replica of 1,024 partitions once.
const CHANGES_MAX: usize = 5000;

/// The planned changes, and their result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The changes in their order, without the ends of reshapes.
    pub changes: Vec<MapChange>,
    /// The map after these changes, with all reshapes finished.
    pub map: ClusterMap,
    /// False if the plan has more changes than a preview may have.
    pub is_complete: bool,
}

/// Follows [`plan`](super::plan) to its end, as if every group reached its placement and every reshape finished at
/// once. Children get the bytes of their parents in proportion to their slots. `observed` stays as it is, except that
/// free memory follows the replicas. Takes seconds in a large cluster.
#[must_use]
pub fn preview(map: &ClusterMap, reports: &LeaderReports, observed: &Observed) -> Preview {
    let mut copy =
        Simulation { map: map.clone(), reports: reports.clone(), observed: observed.clone() };
    // Each change copies the map, and these can be most of it.
    let sources = std::mem::take(&mut copy.map.libraries.sources);
    let users = std::mem::take(&mut copy.map.users);
    copy.reports.retain(|&group, _| map.placement(group).is_some());
    map.groups().for_each(|(group, ..)| copy.settle(group));
    let (ring, mut changes) = (OnceCell::new(), Vec::new());
    let is_complete = loop {
        if copy.finish_reshapes().is_none() {
            break false;
        }
        let Some(change) = plan_on_ring(&copy.map, &copy.reports, &copy.observed, &ring) else {
            break true;
        };
        if changes.len() == CHANGES_MAX || copy.apply(&change).is_none() {
            break false;
        }
        changes.push(change);
    };
    (copy.map.libraries.sources, copy.map.users) = (sources, users);
    Preview { changes, map: copy.map, is_complete }
}

struct Simulation {
    map: ClusterMap,
    reports: LeaderReports,
    observed: Observed,
}

impl Simulation {
    /// `None` if the map rejects the change.
    fn apply(&mut self, change: &MapChange) -> Option<()> {
        let group = match *change {
            MapChange::SetPlacement { group, .. } => Some(group),
            MapChange::CreateDatabase { partition, .. } => Some(GroupId::Partition(partition)),
            _ => None,
        };
        let before = group.and_then(|group| self.map.placement(group)).cloned();
        self.map.apply_change(self.map.epoch.index.checked_add(1)?, change).ok()?;
        if let Some((group, before)) = group.zip(before) {
            let (after, bytes) = (self.map.placement(group)?, self.bytes(group));
            for node in before.nodes().filter(|&node| after.replica_on(node).is_none()) {
                let free_bytes = self.observed.free_bytes.entry(node);
                free_bytes.and_modify(|free| *free = free.saturating_add(bytes));
            }
            self.settle(group);
        }
        Some(())
    }

    /// Gives the group the report that it has when it has reached its placement.
    fn settle(&mut self, group: GroupId) {
        let Some((generation, placement)) =
            self.map.generation(group).zip(self.map.placement(group))
        else {
            return;
        };
        let bytes = self.bytes(group);
        let old = self.reports.insert(group, settled_report(generation, placement, bytes));
        let voters = old.map(|it| it.voters).unwrap_or_default();
        for replica in placement.replicas.iter().filter(|it| !voters.contains(&it.id)) {
            let free_bytes = self.observed.free_bytes.entry(replica.node);
            free_bytes.and_modify(|free| *free = free.saturating_sub(bytes));
        }
    }

    fn finish_reshapes(&mut self) -> Option<()> {
        while let Some(Reshape { attempt, parents, children }) =
            self.map.partitioning.reshapes.first().cloned()
        {
            let sizes = parents.iter().map(|&id| {
                let report = self.reports.remove(&GroupId::Partition(id));
                (self.map.partitions[&id].slots, report.map_or(0, |it| it.bytes))
            });
            let sizes: Vec<_> = sizes.collect();
            self.apply(&MapChange::FinishReshape { attempt, seal_index: 0 })?;
            for child in children {
                let id = self.map.partition_of(child.slots.first());
                let partition = &self.map.partitions[&id];
                let parts =
                    sizes.iter().map(|&(slots, bytes)| part_bytes(slots, bytes, child.slots));
                let bytes = parts.fold(0, u64::saturating_add);
                let report = settled_report(partition.generation, &partition.placement, bytes);
                self.reports.insert(GroupId::Partition(id), report);
            }
        }
        Some(())
    }

    fn bytes(&self, group: GroupId) -> u64 {
        self.reports.get(&group).map_or(0, |report| report.bytes)
    }
}

/// The part of a parent's bytes that is in the slots of a child.
fn part_bytes(parent: SlotRange, bytes: u64, child: SlotRange) -> u64 {
    let common = parent.intersection(child).map_or(0, SlotRange::len);
    let part = u128::from(bytes) * u128::from(common) / u128::from(parent.len());
    u64::try_from(part).unwrap_or(bytes)
}

/// The report of a group that has reached its placement.
pub(crate) fn settled_report(
    generation: Generation,
    placement: &Placement,
    bytes: u64,
) -> LeaderReport {
    LeaderReport {
        generation,
        term: 1,
        leader: placement.leader.unwrap_or(placement.replicas[0].id),
        epoch: placement.epoch,
        voters: placement.ids().collect(),
        learners: BTreeSet::new(),
        index: 1,
        bytes,
    }
}
