//! Cluster maps for the tests of this module.

use std::net::SocketAddr;

use scatterhoard_ring::{
    Child, ClusterId, ClusterMap, ClusterSettings, ClusterVersion, Endpoints, Epoch, Generation,
    MapChange, Member, MemberState, NodeId, PartitionId, SlotRange, Versions,
};

/// A map with the members n1, n2 and so on, with these weights in hundredths. n1 has all replicas.
pub(super) fn map(weights: &[u16], partitions_count: u16) -> ClusterMap {
    let mut members = (1..).zip(weights).map(|(number, weight)| {
        let addr = SocketAddr::from(([10, 0, 0, number], 1));
        Member {
            node: NodeId::new(number.into()),
            name: format!("n{number}"),
            zone: String::new(),
            endpoints: Endpoints { peer: addr, listen: addr, any_key: addr, http: addr },
            state: MemberState::Active,
            admitted: Epoch::default(),
            version: format!("0.1.1+v1-2.w{weight}"),
            hostname: String::new(),
        }
    });
    let (first, settings) = (members.next().unwrap(), ClusterSettings::default());
    let epoch = Epoch { generation: Generation::new(1), index: 0 };
    let map = ClusterMap::create(ClusterId::new(1), settings, first, partitions_count, epoch);
    let mut map = map.unwrap();
    members.for_each(|member| apply(&mut map, &MapChange::AddMember { member, replaces: None }));
    map
}

/// The map in the latest cluster version, without weights.
pub(super) fn latest(mut map: ClusterMap) -> ClusterMap {
    let version = format!("{}+v1-{}", env!("CARGO_PKG_VERSION"), ClusterVersion::LATEST);
    map.members.values_mut().for_each(|it| it.version.clone_from(&version));
    map.versions = Versions::at(ClusterVersion::LATEST);
    map
}

pub(super) fn apply(map: &mut ClusterMap, change: &MapChange) {
    map.apply_change(map.epoch.index + 1, change).unwrap();
}

/// The change that splits a partition into halves that n1 leads.
pub(super) fn split(map: &ClusterMap, id: u16) -> MapChange {
    let slots = map.partitions[&PartitionId::new(id)].slots;
    let (start, length) = (slots.first().number(), slots.len());
    let children = [(0, length / 2), (length / 2, length)].map(|(from, to)| Child {
        slots: SlotRange::new(start + from, start + to).unwrap(),
        leader: NodeId::new(1),
    });
    MapChange::BeginReshape { parents: vec![PartitionId::new(id)], children: children.to_vec() }
}

pub(super) fn begin_split(map: &mut ClusterMap, id: u16) {
    apply(map, &split(map, id));
}

pub(super) fn finish_reshape(map: &mut ClusterMap) {
    let attempt = map.partitioning.reshapes[0].attempt;
    apply(map, &MapChange::FinishReshape { attempt, seal_index: 1 });
}
