//! Random changes of a map that has reshapes.

use super::*;
use crate::fixture::{adapted, any_change, replica_ids, try_apply_change, upgraded};
use crate::{ClusterMap, Observed, preview};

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
}
