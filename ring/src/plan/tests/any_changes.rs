//! Random changes of a map that has reshapes.

use super::*;
use crate::fixture::{adapted, any_change, replica_ids, try_apply_change, upgraded};
use crate::plan::settled_report;
use crate::{ClusterMap, Generation, Observed, preview};

proptest! {
    #![proptest_config(proptest_config(96))]

    #[test]
    fn any_changes_give_valid_maps_with_new_ids_for_which_planning_ends(
        changes in prop::collection::vec(any_change(), 1..80),
    ) {
        let mut map = upgraded(cluster_map(2, 3));
        let mut replicas = replica_ids(&map);
        let mut partitions: BTreeSet<_> = map.partitions.keys().copied().collect();
        for change in changes {
            let (before, change) = (map.clone(), adapted(change, &map));
            prop_assert_eq!(MapChange::decode(&change.encode()), Ok(change.clone()));
            if try_apply_change(&mut map, change).is_err() {
                prop_assert_eq!(&map, &before);
            }
            for &id in replica_ids(&map).difference(&replica_ids(&before)) {
                prop_assert!(replicas.insert(id), "{} was already allocated", id);
            }
            for (&id, partition) in &map.partitions {
                match before.partitions.get(&id) {
                    Some(old) => prop_assert_eq!(old.slots, partition.slots),
                    None => prop_assert!(partitions.insert(id), "{} was already allocated", id),
                }
                prop_assert_eq!(map.partition_of(partition.slots.last()), id);
            }
        }
        prop_assert_eq!(ClusterMap::decode(&map.encode()), Ok(map.clone()));
        let all: BTreeSet<_> = map.members.keys().copied().collect();
        let observed = Observed { alive: all.clone(), known: all, ..Observed::default() };
        prop_assert!(preview(&map, &BTreeMap::new(), &observed).is_complete);
    }

    #[test]
    fn no_rule_removes_an_initial_replica_before_its_report(
        changes in prop::collection::vec(any_change(), 0..40),
        survivor in any::<prop::sample::Index>(),
        (has_surplus, leaves, departs) in any::<(bool, bool, bool)>(),
    ) {
        let mut map = upgraded(cluster_map(5, 3));
        for change in changes {
            let change = adapted(change, &map);
            let _rejected = try_apply_change(&mut map, change);
        }
        let all: BTreeSet<_> = map.members.keys().copied().collect();
        let nodes = Vec::from_iter(all.clone());
        let survivor = *survivor.get(&nodes);
        let (&partition, old) = map.partitions.first_key_value().unwrap();
        let (group, generation) = (GroupId::Partition(partition), Generation::new(old.generation.number() + 1));
        apply_change(&mut map, MapChange::RecoverPartition { partition, generation, survivor });
        let surplus = has_surplus.then_some(MapChange::SetPlacement { group, nodes, leader: None });
        for change in surplus.into_iter().chain(leaves.then_some(MapChange::MarkLeaving { node: survivor })) {
            let _rejected = try_apply_change(&mut map, change);
        }
        let departing = BTreeSet::from_iter(departs.then_some(survivor));
        let observed = Observed { alive: all.clone(), known: all, departing, ..Observed::default() };
        for _ in 0..STEPS_MAX {
            let others = map.groups().filter(|it| it.0 != group);
            let reports = others.map(|(other, generation, placement)| (other, settled_report(generation, placement, 0))).collect();
            let Some(change) = plan(&map, &reports, &observed) else { break };
            apply_change(&mut map, change);
            prop_assert_eq!(map.recovering_replica(group).map(|it| it.node), Some(survivor));
        }
    }
}
