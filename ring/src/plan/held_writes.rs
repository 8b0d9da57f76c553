//! The end of the [pause of writes](crate::ClusterMap::holds_writes) after a recovery with data folders.
//!
//! A loads the best copy, and sends it to B and C. If it acknowledged writes meanwhile, they would die with it.

use super::cluster_load::ClusterLoad;
use super::overcommit::Fit;
use crate::{GroupId, MapChange, NodeId, Observed, controller_voters_count};

/// The voters with which a group serves through one failure, and those with which it loses no write in it.
const SERVING_COUNT: usize = 3;
const KEEPING_COUNT: usize = 2;

/// Allows the writes of a partition if it and the controller tolerate a failure, as far as the members permit. Missing replicas
/// must be placed first.
pub(super) fn allow_writes(load: &ClusterLoad<'_>) -> Option<MapChange> {
    let map = load.cluster_map;
    map.recovery.held.iter().find_map(|&partition| {
        let group = GroupId::Partition(partition);
        let is_late = load.observed.held_for_long.contains(&group);
        let is_safe = |group| {
            let needed =
                if is_late { needed_count(load, group) } else { wanted_count(load, group) };
            load.report(group).is_some() && voters_count(load, group) >= needed
        };
        let generation = map.generation(group)?;
        let is_due = is_safe(group) && is_safe(GroupId::Controller) && !expects_copy(load, group);
        // No member can get a copy from such a leader.
        let is_mute =
            map.recovering_replica(group).is_some_and(|it| load.observed.mute.contains(&it.node));
        (!map.holds_writes(group) || is_due || is_late && is_mute)
            .then_some(MapChange::AllowWrites { partition, generation })
    })
}

/// Returns true if there is only one copy, and another member may soon take one. A slow sync must not end the pause.
fn expects_copy(load: &ClusterLoad<'_>, group: GroupId) -> bool {
    let leader = load.reported_leader(group);
    load.report(group).is_some_and(|it| it.voters.len() < KEEPING_COUNT)
        && load.observed.faltering.iter().any(|&it| load.is_active(it) && Some(it) != leader)
}

fn is_able(load: &ClusterLoad<'_>, node: NodeId) -> bool {
    let Observed { silent, failed_disks, .. } = load.observed;
    load.is_active(node) && !silent.contains(&node) && !failed_disks.contains(&node)
}

fn placed(load: &ClusterLoad<'_>, group: GroupId) -> impl Iterator<Item = NodeId> {
    load.cluster_map.placement(group).into_iter().flat_map(|it| it.nodes())
}

fn voters_count(load: &ClusterLoad<'_>, group: GroupId) -> usize {
    placed(load, group).filter(|&it| is_able(load, it) && !load.lacks_replica(group, it)).count()
}

/// Includes the members that have no replica yet because they are just joining.
fn wanted_count(load: &ClusterLoad<'_>, group: GroupId) -> usize {
    let has_room = |node| {
        placed(load, group).any(|it| it == node)
            || load.fit(group, node).is_some_and(|it| !matches!(it, Fit::LastResort { .. }))
    };
    let members = load.cluster_map.members.keys();
    let count = members.filter(|&&it| is_able(load, it) && has_room(it)).count();
    // These keep their places until they are removed.
    let unable_count =
        placed(load, group).filter(|&it| load.is_active(it) && !is_able(load, it)).count();
    let places_count = match group {
        GroupId::Controller => controller_voters_count(count + unable_count),
        GroupId::Partition(_) => load.cluster_map.settings.replicas.into(),
    };
    count.min(places_count.saturating_sub(unable_count)).min(SERVING_COUNT)
}

/// A third node that answers, but never completes its copy, must not stop the other two for ever.
fn needed_count(load: &ClusterLoad<'_>, group: GroupId) -> usize {
    let able = placed(load, group).filter(|&it| is_able(load, it));
    able.count().min(KEEPING_COUNT)
}
