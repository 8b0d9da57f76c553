use super::*;
use crate::fixture::{
    apply_change, cluster_map, member, node, partition, set_placement, try_apply_change,
};
use crate::{
    ClusterVersion, Decision, Evidence, LogPosition, MapChange, ReplicaInfo, Slot, Versions, decide,
};

fn id(number: u16) -> PartitionId {
    PartitionId::new(number)
}

fn child(first: u16, end: u16, leader: u64) -> Child {
    Child { slots: SlotRange::new(first, end).unwrap(), leader: node(leader) }
}

/// Four nodes; the partitions 0 and 1 are on the first three.
fn map() -> ClusterMap {
    let mut map = cluster_map(4, 2);
    map.members.values_mut().for_each(|member| member.version = "0.1.1+v1-2".to_owned());
    map.versions = Versions::at(ClusterVersion::new(2));
    for number in 0..2 {
        apply_change(&mut map, set_placement(partition(number), &[1, 2, 3], Some(1)));
    }
    map
}

fn begin(parents: &[u16], children: &[Child]) -> MapChange {
    let parents = parents.iter().copied().map(id).collect();
    MapChange::BeginReshape { parents, children: children.to_vec() }
}

fn thirds() -> MapChange {
    begin(&[0, 1], &[child(0, 5000, 1), child(5000, 11_000, 2), child(11_000, 16_384, 3)])
}

fn finish(map: &mut ClusterMap) {
    let attempt = map.partitioning.reshapes[0].attempt;
    apply_change(map, MapChange::FinishReshape { attempt, seal_index: 70 });
}

#[test]
fn children_get_new_ids_and_replicas_on_the_same_nodes() {
    let mut map = map();
    let before = map.clone();
    apply_change(&mut map, thirds());
    assert_eq!(ClusterMap::decode(&map.encode()).unwrap(), map);
    finish(&mut map);
    assert_eq!(ClusterMap::decode(&map.encode()).unwrap(), map);
    assert_eq!(map.partitions.keys().copied().collect::<Vec<_>>(), [2, 3, 4].map(id));
    let at = |slot| map.partition_of(Slot::new(slot).unwrap()).number();
    assert_eq!([0, 4999, 5000, 8192, 11_000].map(at), [2, 2, 3, 3, 4]);
    for (number, parents) in [(2, &[0][..]), (3, &[0, 1]), (4, &[1])] {
        let (child, origin) =
            (&map.partitions[&id(number)], &map.partitioning.origins[&id(number)]);
        assert_eq!(origin.parents, parents.iter().copied().map(id).collect::<Vec<_>>());
        assert_eq!((origin.start_index, child.generation), (71, Generation::new(2)));
        assert_eq!(origin.voters, child.placement.replicas);
        assert!(child.placement.ids().all(|replica| replica >= before.next_replica));
        assert_eq!(child.placement.node_of(child.initial_replica), None);
        assert_eq!(child.placement.leader_node(), Some(node(u64::from(number) - 1)));
    }
    assert!(map.is_replaced(id(0)) && !map.is_replaced(id(2)) && !map.is_replaced(id(5)));
}

#[test]
fn only_a_later_map_with_the_parent_ends_a_seal() {
    let mut map = map();
    let before = map.clone();
    apply_change(&mut map, thirds());
    let attempt = map.epoch;
    assert!(!before.ends_seal(id(0), attempt) && !map.ends_seal(id(0), attempt));
    assert!(map.recover_controller(node(1), 0).unwrap().ends_seal(id(0), attempt));
    let mut finished = map.clone();
    finish(&mut finished);
    assert!(!finished.ends_seal(id(0), attempt));
    apply_change(&mut map, MapChange::CancelReshape { attempt });
    apply_change(&mut map, thirds());
    assert!(map.ends_seal(id(0), attempt));
    let late = MapChange::FinishReshape { attempt, seal_index: 1 };
    assert_eq!(try_apply_change(&mut map, late), Err(ChangeError::Outdated));
}

#[test]
fn any_change_of_a_parents_placement_cancels_the_attempt() {
    let mut map = map();
    apply_change(&mut map, thirds());
    let restarted = crate::Member { version: "0.1.1+v1-2".to_owned(), ..member(9) };
    let replica = map.partitions[&id(1)].placement.replicas[1].id;
    let generation = Generation::new(2);
    for (change, cancels) in [
        (set_placement(partition(1), &[1, 2, 4], Some(1)), true),
        (set_placement(partition(1), &[1, 2, 3], Some(2)), true),
        (MapChange::RemoveMember { node: node(3) }, true),
        (MapChange::AddMember { member: restarted, replaces: Some(node(2)) }, true),
        (MapChange::ReplaceReplica { group: partition(1), replica }, true),
        (MapChange::RecoverPartition { partition: id(0), generation, survivor: node(1) }, true),
        (MapChange::RemoveMember { node: node(4) }, false),
    ] {
        let mut changed = map.clone();
        apply_change(&mut changed, change.clone());
        assert_eq!(changed.partitioning.reshapes.is_empty(), cancels, "{change:?}");
    }
}

#[test]
fn invalid_attempts_are_rejected() {
    let mut map = map();
    let whole = [child(0, 16_384, 1)];
    for change in [
        begin(&[], &[]),
        begin(&[0], &[]),
        begin(&[1, 0], &whole),
        begin(&[0, 7], &whole),
        begin(&[0], &whole),
        begin(&[0, 1], &[child(0, 16_384, 4)]),
        begin(&[0], &[child(0, 10, 1), child(11, 8192, 1)]),
    ] {
        assert!(try_apply_change(&mut map, change.clone()).is_err(), "{change:?}");
    }
    let mut apart = map.clone();
    apply_change(&mut apart, set_placement(partition(1), &[1, 2, 4], Some(1)));
    assert!(try_apply_change(&mut apart, thirds()).is_err());
    let mut old = map.clone();
    old.versions.active = ClusterVersion::FIRST;
    assert!(try_apply_change(&mut old, thirds()).is_err());
    apply_change(&mut map, thirds());
    assert!(try_apply_change(&mut map, begin(&[0], &[child(0, 8192, 1)])).is_err());
}

#[test]
fn ids_skip_those_of_databases_and_are_never_reused() {
    let mut map = map();
    map.partitioning.next_id = 1999;
    let left = map.partitioning.ids_left();
    apply_change(&mut map, thirds());
    finish(&mut map);
    assert_eq!(map.partitions.keys().copied().collect::<Vec<_>>(), [1999, 2016, 2017].map(id));
    assert_eq!(map.partitioning.ids_left(), left - 3);
    map.partitioning.next_id = u16::MAX.into();
    let halves = begin(&[1999], &[child(0, 1, 1), child(1, 5000, 1)]);
    assert!(try_apply_change(&mut map, halves).is_err());
    apply_change(&mut map, begin(&[1999, 2016], &[child(0, 11_000, 1)]));
    finish(&mut map);
    assert_eq!((map.partition_of(Slot::FIRST), map.partitioning.ids_left()), (id(u16::MAX), 0));
}

#[test]
fn a_replica_of_a_parent_counts_as_a_copy_of_its_children() {
    let mut map = map();
    apply_change(&mut map, thirds());
    finish(&mut map);
    let parent = ReplicaInfo {
        group: partition(0),
        generation: Generation::new(1),
        replica: ReplicaId::new(2),
        votes: true,
        position: Some(LogPosition { term: 3, leader: ReplicaId::new(2), index: 70 }),
        configurations: Vec::new(),
        is_partial: false,
    };
    let status = |late: &[u64], ended: &[u64]| {
        let answers = late.iter().map(|&number| (node(number), vec![parent.clone()]));
        let replicas = answers.chain([(node(4), Vec::new())]).collect();
        let ended = ended.iter().copied().map(node).collect();
        decide(&map, partition(2), &Evidence { replicas, ended, ..Default::default() })
    };
    assert_eq!(status(&[2, 3], &[1]), Some(Decision::Continue));
    assert_eq!(status(&[3], &[1, 2]), Some(Decision::Recover(Some(node(3)))));
    assert_eq!(
        status(&[3], &[1]),
        Some(Decision::AskOperator(crate::Reason::Absent([node(2)].into())))
    );
}

#[test]
fn only_the_children_of_a_recovered_partition_follow_a_recovery() {
    let mut map = map();
    let recovery = MapChange::RecoverPartition {
        partition: id(1),
        generation: Generation::new(2),
        survivor: node(1),
    };
    apply_change(&mut map, recovery);
    apply_change(&mut map, set_placement(partition(1), &[1, 2, 3], Some(1)));
    apply_change(&mut map, thirds());
    finish(&mut map);
    let follows =
        |number, generation| map.follows_recovery(id(number), Generation::new(generation));
    assert_eq!([follows(2, 3), follows(3, 3), follows(4, 3)], [false, true, true]);
    assert!(follows(2, 4));
}
