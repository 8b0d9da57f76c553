//! Properties that hold for any bytes in place of a cluster map, a change or a report. For tests and fuzzers
//! only.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::codec::{Versioned, decode, encode};
use crate::plan::settled_report;
use crate::{
    ClusterId, ClusterMap, ClusterSettings, ClusterVersion, Decision, Endpoints, Epoch, Evidence,
    Generation, LeaderReport, LeaderReports, MapChange, Member, MemberState, NodeId, Observed,
    PARTITIONS_MAX, ReplicaInfo, Versions, decide, known_to_all, plan,
};

// They are only encoded as parts of messages between nodes.
impl Versioned for LeaderReport {}
impl Versioned for ReplicaInfos {}

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct ReplicaInfos(pub(crate) Vec<ReplicaInfo>);

/// Decodes one value. The first byte selects its type.
///
/// Properties: nothing panics. A decoded value is unchanged after encoding and decoding it again. For a map,
/// planning and the quorum checks of its groups terminate.
pub fn tables(input: &[u8]) {
    let Some((&kind, bytes)) = input.split_first() else { return };
    match kind & 3 {
        0 => {
            if let Ok(map) = ClusterMap::decode(bytes) {
                assert_eq!(ClusterMap::decode(&map.encode()), Ok(map.clone()));
                assert!(
                    map.partitions_of(crate::Database::ZERO).count() <= usize::from(PARTITIONS_MAX)
                );
                check_planning(&map);
            }
        }
        1 => {
            if let Ok(change) = MapChange::decode(bytes) {
                assert_eq!(MapChange::decode(&change.encode()), Ok(change));
            }
        }
        2 => {
            if let Ok(report) = decode::<LeaderReport>(bytes) {
                assert_eq!(decode(&encode(&report)), Ok(report));
            }
        }
        _ => {
            if let Ok(infos) = decode::<ReplicaInfos>(bytes) {
                assert_eq!(decode(&encode(&infos)), Ok(infos.clone()));
                let map = single_node_map();
                let replicas = BTreeMap::from([(NodeId::new(1), infos.0)]);
                check_decisions(&map, &Evidence { replicas, ..Evidence::default() });
            }
        }
    }
}

/// Applies a sequence of changes to one map. Each is preceded by its length in two bytes, little-endian.
///
/// Properties: nothing panics. A rejected change leaves the map unchanged. An accepted change produces a map
/// that satisfies its invariants, has the change's epoch, and is unchanged after encoding and decoding.
/// Planning from the final map terminates.
pub fn changes(input: &[u8]) {
    let mut map = single_node_map();
    let mut rest = input;
    while let Some((length, after)) = rest.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes(*length)).min(after.len());
        let (bytes, next) = after.split_at(length);
        rest = next;
        let Ok(change) = MapChange::decode(bytes) else { continue };
        let (before, index) = (map.clone(), map.epoch.index + 1);
        match map.apply_change(index, &change) {
            Ok(()) => {
                assert_eq!(map.epoch, Epoch { index, ..before.epoch });
                assert!(map.next_replica >= before.next_replica, "replica ids must not be reused");
                assert_eq!(ClusterMap::decode(&map.encode()), Ok(map.clone()));
            }
            Err(_) => assert_eq!(map, before, "a rejected change must not modify the map"),
        }
    }
    check_planning(&map);
}

/// Applies planned changes until there are none left, and checks the quorum of every group.
fn check_planning(map: &ClusterMap) {
    // Planning for hundreds of members takes seconds; small maps find the same errors.
    if map.members.len() > 20 || map.partitions.len() > 20 {
        return;
    }
    let alive: BTreeSet<_> = map.members.keys().copied().collect();
    let mut next = map.clone();
    for _ in 0..200 {
        let known = known_to_all(&next, &BTreeMap::new());
        let observed = Observed { alive: alive.clone(), known, ..Observed::default() };
        let Some(index) = next.epoch.index.checked_add(1) else { break };
        let reports = || -> LeaderReports {
            let groups = next.groups();
            groups
                .map(|(group, generation, it)| (group, settled_report(generation, it, 1)))
                .collect()
        };
        let planned = plan(&next, &BTreeMap::new(), &observed);
        if let Some(change) = planned.or_else(|| plan(&next, &reports(), &observed)) {
            next.apply_change(index, &change).expect("planned changes are valid");
        } else if let Some(reshape) = next.partitioning.reshapes.first() {
            let finish = MapChange::FinishReshape { attempt: reshape.attempt, seal_index: 1 };
            // It is rejected if the generations are used up.
            if next.apply_change(index, &finish).is_err() || next.partitions.len() > 40 {
                break;
            }
        } else {
            break;
        }
    }
    check_decisions(map, &Evidence::default());
}

fn check_decisions(map: &ClusterMap, evidence: &Evidence) {
    for (group, ..) in map.groups() {
        let status = decide(map, group, evidence).expect("the cluster map contains the group");
        if let Decision::Recover(Some(survivor)) = status {
            assert!(evidence.replicas.contains_key(&survivor), "the survivor must have replied");
        }
    }
}

/// A cluster of one member and four partitions. It has the first cluster version, and can be upgraded.
fn single_node_map() -> ClusterMap {
    let epoch = Epoch { generation: Generation::new(1), index: 1 };
    let map =
        ClusterMap::create(ClusterId::new(7), ClusterSettings::default(), member(1), 4, epoch);
    let mut map = map.expect("the settings are valid");
    map.versions = Versions::at(ClusterVersion::FIRST);
    map
}

fn member(number: u8) -> Member {
    let at = |port| SocketAddr::from(([10, 0, 0, number], port));
    Member {
        node: NodeId::new(number.into()),
        name: format!("n{number}"),
        zone: String::new(),
        endpoints: Endpoints { peer: at(1), listen: at(2), any_key: at(3), http: at(4) },
        state: MemberState::Active,
        admitted: Epoch::default(),
        version: "0.1.1+v1-2".to_owned(),
        hostname: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_fuzz::{joined, run_bounded};

    use super::*;
    use crate::{
        Child, Configuration, GroupId, LogPosition, PartitionCount, PartitionId, ReplicaId,
        ReplicaInfo, SlotRange, fixture::set_placement,
    };

    fn seeds_of_changes() -> Vec<Vec<MapChange>> {
        let (controller, partition) =
            (GroupId::Controller, GroupId::Partition(PartitionId::new(2)));
        let add = |number| MapChange::AddMember { member: member(number), replaces: None };
        let replaced = Member { name: "n3".to_owned(), ..member(4) };
        let version = ClusterVersion::new(2);
        let attempt = |index| Epoch { generation: Generation::new(1), index };
        let begin = |parents: &[u16], ranges: &[(u16, u16)]| MapChange::BeginReshape {
            parents: parents.iter().copied().map(PartitionId::new).collect(),
            children: (ranges.iter().filter_map(|&(first, end)| SlotRange::new(first, end)))
                .map(|slots| Child { slots, leader: NodeId::new(1) })
                .collect(),
        };
        vec![
            vec![
                MapChange::RequireVersion { version },
                MapChange::ActivateVersion { version },
                begin(&[0, 1], &[(0, 100), (100, 5000), (5000, 8192)]),
                begin(&[3], &[(12_288, 13_000), (13_000, 16_384)]),
                MapChange::FinishReshape { attempt: attempt(4), seal_index: 9 },
                MapChange::CancelReshape { attempt: attempt(5) },
                MapChange::SetPartitionCount { count: PartitionCount::Fixed(3) },
                MapChange::SetPartitionCount { count: PartitionCount::Auto },
            ],
            vec![add(2), add(3), set_placement(partition, &[1, 2, 3], Some(2))],
            vec![
                add(3),
                set_placement(controller, &[1, 3], None),
                MapChange::AddMember { member: replaced, replaces: Some(NodeId::new(3)) },
            ],
            vec![
                add(2),
                MapChange::MarkLeaving { node: NodeId::new(2) },
                MapChange::RemoveMember { node: NodeId::new(2) },
                MapChange::ForgetRemoved { node: NodeId::new(2) },
            ],
            vec![
                add(2),
                set_placement(partition, &[1, 2], Some(1)),
                MapChange::ReplaceReplica { group: partition, replica: ReplicaId::new(4) },
                MapChange::RecoverPartition {
                    partition: PartitionId::new(2),
                    generation: Generation::new(2),
                    survivor: NodeId::new(2),
                },
            ],
        ]
    }

    fn infos() -> Vec<ReplicaInfo> {
        let halves = vec![BTreeMap::from([(ReplicaId::new(2), NodeId::new(1))])];
        vec![ReplicaInfo {
            group: GroupId::Partition(PartitionId::new(0)),
            generation: Generation::new(1),
            replica: ReplicaId::new(2),
            votes: true,
            is_partial: false,
            position: Some(LogPosition { term: 3, leader: ReplicaId::new(2), index: 9 }),
            configurations: vec![Configuration { epoch: Epoch::default(), halves }],
        }]
    }

    #[test]
    fn any_map_is_decoded_or_rejected() {
        let mut map = single_node_map();
        let mut seeds = vec![[&[0][..], &map.encode()].concat()];
        let mut changes = seeds_of_changes();
        let reshapes = changes.remove(0);
        for changes in [changes.concat(), reshapes] {
            map = single_node_map();
            for change in changes {
                seeds.push([&[1][..], &change.encode()].concat());
                let index = map.epoch.index + 1;
                if map.apply_change(index, &change).is_ok() {
                    seeds.push([&[0][..], &map.encode()].concat());
                }
            }
        }
        let report = LeaderReport {
            generation: Generation::new(1),
            term: 3,
            leader: ReplicaId::new(2),
            epoch: map.epoch,
            voters: BTreeSet::from([ReplicaId::new(2), ReplicaId::new(9)]),
            learners: BTreeSet::from([ReplicaId::new(11)]),
            index: 77,
            bytes: 1000,
        };
        seeds.push([&[2][..], &encode(&report)].concat());
        seeds.push([&[3][..], &encode(&ReplicaInfos(infos()))].concat());
        run_bounded("tables", &seeds, tables);
    }

    #[test]
    fn any_changes_produce_valid_maps() {
        let seeds: Vec<_> = seeds_of_changes()
            .iter()
            .map(|changes| {
                let encoded: Vec<_> = changes.iter().map(MapChange::encode).collect();
                joined(encoded.iter().map(Vec::as_slice))
            })
            .collect();
        run_bounded("changes", &seeds, changes);
    }
}
