//! The members that had the replicas which a partition now lacks. A recovery leaves only one of them in the map.
//!
//! These are hints. Each node derives them from the maps that it sees, starting with the one in its folder.

use std::collections::BTreeMap;

use crate::{ClusterMap, GroupId, NodeId, PartitionId, REPLICAS_MAX};

/// A replica that a node had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormerPlace {
    /// The node has stayed a member, possibly through a restart.
    OfMember,
    /// The node was removed.
    OfRemoved,
}

/// The names of the nodes in each placement, since it last was complete.
#[derive(Debug, Default)]
pub struct FormerPlaces(BTreeMap<PartitionId, BTreeMap<String, FormerPlace>>);

impl FormerPlaces {
    /// Records the next map.
    pub fn record(&mut self, map: &ClusterMap) {
        self.0.retain(|id, _| map.partitions.contains_key(id));
        for (&id, partition) in &map.partitions {
            let names = self.0.entry(id).or_default();
            let members = || partition.placement.nodes().filter_map(|it| map.members.get(&it));
            if members().count() >= map.settings.replicas.into()
                || names.len() > 2 * usize::from(REPLICAS_MAX)
            {
                names.clear();
            }
            for (_, place) in names.iter_mut().filter(|it| map.member_named(it.0).is_none()) {
                *place = FormerPlace::OfRemoved;
            }
            names.extend(members().map(|it| (it.name.clone(), FormerPlace::OfMember)));
        }
    }

    /// The places of the members of this map, in its partitions that lack replicas.
    #[must_use]
    pub fn of_members(&self, map: &ClusterMap) -> BTreeMap<(GroupId, NodeId), FormerPlace> {
        let mut places = BTreeMap::new();
        for (&id, names) in &self.0 {
            let group = GroupId::Partition(id);
            let count = map.placement(group).map_or(0, |it| it.replicas.len());
            for (name, &place) in names.iter().filter(|_| count < map.settings.replicas.into()) {
                places.extend(map.member_named(name).map(|it| ((group, it.node), place)));
            }
        }
        places
    }
}
