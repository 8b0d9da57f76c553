//! New unsharded databases. A database starts with one replica, and is opened for clients when a majority of the
//! planned ones vote: a write to the first replica alone would not survive the loss of its node. Its leader promotes all
//! together, unless some fail or are late.

use super::cluster_load::ClusterLoad;
use crate::{Generation, GroupId, MapChange, Partition, PartitionId};

/// Creates a database again if one of its nodes has failed before it was opened. It has no data yet, so a timeout is
/// reason enough.
pub(super) fn restart_creation(load: &ClusterLoad<'_>) -> Option<MapChange> {
    unopened(load).find_map(|(id, Partition { generation, initial_replica, placement, .. })| {
        let is_intact = placement.nodes().all(|node| {
            load.eligible.contains(&node) && !load.observed.disconnected.contains(&node)
        }) && placement
            .node_of(*initial_replica)
            .is_some_and(|node| !load.observed.failed_disks.contains(&node));
        if is_intact {
            return None;
        }
        let group = GroupId::Partition(id);
        let hosts = load.eligible.iter().copied().filter(|&node| load.can_host(group, node));
        let node = hosts.min_by_key(|&node| (load.is_slow(node), load.load(group, node)))?;
        let generation = Generation::new(generation.number().checked_add(1)?);
        Some(MapChange::CreateDatabase { partition: id, generation, node })
    })
}

/// Opens a database if most of its planned replicas are voters.
pub(super) fn open_database(load: &ClusterLoad<'_>) -> Option<MapChange> {
    let majority = usize::from(load.cluster_map.settings.replicas) / 2 + 1;
    unopened(load).find_map(|(id, Partition { generation, placement, .. })| {
        let report =
            load.report(GroupId::Partition(id)).filter(|it| it.epoch == placement.epoch)?;
        let voters_count = placement.ids().filter(|id| report.voters.contains(id)).count();
        let is_complete = voters_count == report.voters.len()
            && voters_count >= majority.min(load.eligible.len())
            && 2 * voters_count > placement.replicas.len();
        is_complete.then_some(MapChange::OpenDatabase { partition: id, generation: *generation })
    })
}

fn unopened<'a>(load: &ClusterLoad<'a>) -> impl Iterator<Item = (PartitionId, &'a Partition)> {
    load.cluster_map.partitions.iter().filter(|(_, it)| !it.is_open).map(|(&id, it)| (id, it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{apply_change, cluster_map, node};
    use crate::{ChangeError, Database};

    #[test]
    fn a_database_can_be_created_again_only_until_it_is_open() {
        let (mut map, database) = (cluster_map(3, 2), Database::with_index(1).unwrap());
        let partition = database.partition().unwrap();
        let create = |number| MapChange::CreateDatabase {
            partition,
            generation: Generation::new(number),
            node: node(1),
        };
        let open =
            |number| MapChange::OpenDatabase { partition, generation: Generation::new(number) };
        apply_change(&mut map, create(1));
        apply_change(&mut map, create(2));
        assert_eq!(map.apply_change(100, &open(1)), Err(ChangeError::Outdated));
        assert!(!map.is_open(database));
        apply_change(&mut map, open(2));
        assert_eq!(map.apply_change(100, &create(3)), Err(ChangeError::Outdated));
        assert!(map.is_open(database));
    }
}
