//! Cases without data folders.

use crate::fixture::{apply_change, cluster_map, node, partition, set_placement};
use crate::recovery::*;
use crate::{Epoch, MapChange, Member, PartitionId};

fn p0() -> GroupId {
    partition(0)
}

/// Four members, and partition 0 on the first three of them.
fn three_of_four() -> ClusterMap {
    let mut map = cluster_map(4, 1);
    apply_change(&mut map, set_placement(p0(), &[1, 2, 3], Some(1)));
    map
}

/// Information of a replica that has reached its placement, with `index` entries in its log.
fn replica_on(map: &ClusterMap, number: u64, index: u64) -> (NodeId, Vec<ReplicaInfo>) {
    let placement = map.placement(p0()).unwrap();
    let half = placement.replicas.iter().map(|it| (it.id, it.node)).collect();
    let leader = placement.replicas[0].id;
    let info = ReplicaInfo {
        group: p0(),
        generation: map.generation(p0()).unwrap(),
        replica: placement.replica_on(node(number)).unwrap(),
        votes: true,
        is_partial: false,
        position: Some(LogPosition { term: 1, leader, index }),
        configurations: vec![Configuration { epoch: placement.epoch, halves: vec![half] }],
    };
    (node(number), vec![info])
}

fn without_replicas(number: u64) -> (NodeId, Vec<ReplicaInfo>) {
    (node(number), Vec::new())
}

fn evidence<const N: usize>(info: [(NodeId, Vec<ReplicaInfo>); N]) -> Evidence {
    Evidence { replicas: info.into(), ..Evidence::default() }
}

fn status_of(map: &ClusterMap, evidence: &Evidence) -> Decision {
    decide(map, p0(), evidence).unwrap()
}

fn unknown<const N: usize>(missing: [u64; N]) -> Decision {
    Decision::AskOperator(Reason::Absent(missing.into_iter().map(node).collect()))
}

fn lost(survivor: Option<u64>) -> Decision {
    Decision::Recover(survivor.map(node))
}

fn restart(map: &mut ClusterMap, old: u64, new: u64) {
    let member = Member { node: node(new), ..crate::fixture::member(old) };
    apply_change(map, MapChange::AddMember { member, replaces: Some(node(old)) });
}

#[test]
fn a_group_with_a_majority_is_available() {
    let map = three_of_four();
    let two = evidence([replica_on(&map, 2, 7), replica_on(&map, 3, 9)]);
    assert_eq!(status_of(&map, &two), Decision::Continue);
    assert_eq!(decide(&map, partition(9), &two), None);
}

#[test]
fn a_complete_replica_is_preferred_to_a_newer_one_with_a_part_of_a_snapshot() {
    let mut map = cluster_map(5, 1);
    apply_change(&mut map, set_placement(p0(), &[1, 2, 3, 4, 5], Some(1)));
    let mut partial = replica_on(&map, 4, 100);
    partial.1[0].is_partial = true;
    let ended = [1, 2, 3].map(node).into();
    let info = Evidence { ended, ..evidence([partial, replica_on(&map, 5, 90)]) };
    assert_eq!(status_of(&map, &info), lost(Some(5)));
}

#[test]
fn an_answer_from_before_the_initial_replica_was_opened_proves_no_loss() {
    let mut map = three_of_four();
    let (partition, generation) = (PartitionId::new(0), Generation::new(2));
    apply_change(
        &mut map,
        MapChange::RecoverPartition { partition, generation, survivor: node(3) },
    );
    let first_membership = replica_on(&map, 3, 1).1.remove(0).configurations;
    apply_change(&mut map, set_placement(p0(), &[3, 4], Some(3)));
    let mut learner = replica_on(&map, 4, 5);
    learner.1[0].configurations = first_membership;
    let mut info =
        evidence([without_replicas(1), without_replicas(2), without_replicas(3), learner]);
    assert_eq!(status_of(&map, &info), Decision::Continue);

    info.replicas.remove(&node(3));
    assert_eq!(status_of(&map, &info), unknown([3]));
    info.ended.insert(node(3));
    assert_eq!(status_of(&map, &info), lost(Some(4)));
}

#[test]
fn missing_responses_prove_no_loss() {
    let map = three_of_four();
    let one = evidence([replica_on(&map, 3, 9), without_replicas(4)]);
    assert_eq!(status_of(&map, &one), unknown([1, 2]));
    assert_eq!(status_of(&map, &evidence([without_replicas(4)])), unknown([1, 2, 3]));
}

#[test]
fn restarted_nodes_count_as_ended() {
    let before = three_of_four();
    let mut map = before.clone();
    restart(&mut map, 1, 11);
    let info = evidence([without_replicas(11), replica_on(&before, 3, 9), without_replicas(4)]);
    assert_eq!(status_of(&map, &info), unknown([2]));
    restart(&mut map, 2, 12);
    let info = evidence([
        without_replicas(11),
        without_replicas(12),
        replica_on(&before, 3, 9),
        without_replicas(4),
    ]);
    assert_eq!(status_of(&map, &info), lost(Some(3)));
}

#[test]
fn reported_terminations_count_before_the_map_has_them() {
    let map = three_of_four();
    let ended = [1, 2].map(node).into();
    let info = Evidence { ended, ..evidence([replica_on(&map, 3, 9), without_replicas(4)]) };
    assert_eq!(status_of(&map, &info), lost(Some(3)));
}

#[test]
fn the_most_advanced_replica_is_the_survivor() {
    let mut map = cluster_map(5, 1);
    apply_change(&mut map, set_placement(p0(), &[1, 2, 3, 4, 5], Some(1)));
    let ended = [1, 2, 3].map(node).into();
    let info = Evidence { ended, ..evidence([replica_on(&map, 4, 9), replica_on(&map, 5, 8)]) };
    assert_eq!(status_of(&map, &info), lost(Some(4)));
}

#[test]
fn a_removed_member_may_still_return() {
    let before = three_of_four();
    let mut map = before.clone();
    apply_change(&mut map, MapChange::RemoveMember { node: node(1) });
    restart(&mut map, 2, 12);
    let info = evidence([without_replicas(12), replica_on(&before, 3, 9), without_replicas(4)]);
    assert_eq!(status_of(&map, &info), unknown([1]));
    apply_change(&mut map, MapChange::ForgetRemoved { node: node(1) });
    assert_eq!(status_of(&map, &info), lost(Some(3)));
}

#[test]
fn an_unknown_membership_may_include_any_member() {
    let before = three_of_four();
    let mut map = before.clone();
    // The group may have moved to 4 by now without 3.
    apply_change(&mut map, set_placement(p0(), &[1, 2, 4], Some(1)));
    let ended = [1, 2].map(node).into();
    let info = Evidence { ended, ..evidence([replica_on(&before, 3, 9)]) };
    assert_eq!(status_of(&map, &info), unknown([4]));
    let (four, mut infos) = replica_on(&map, 4, 12);
    let with_node_4 = |infos| Evidence {
        replicas: [replica_on(&before, 3, 9), (four, infos)].into(),
        ..info.clone()
    };
    assert_eq!(status_of(&map, &with_node_4(infos.clone())), lost(Some(4)));
    infos[0].position = None;
    infos[0].configurations.clear();
    assert_eq!(
        status_of(&map, &with_node_4(infos)),
        lost(Some(3)),
        "the replica on node 4 has no data yet"
    );
}

#[test]
fn unknown_nodes_of_a_newer_membership_are_missing() {
    let map = three_of_four();
    let (three, mut infos) = replica_on(&map, 3, 9);
    let later = Epoch { index: map.epoch.index + 1, ..map.epoch };
    let half = [(infos[0].replica, three), (ReplicaId::new(99), node(77))].into();
    infos[0].configurations = vec![Configuration { epoch: later, halves: vec![half] }];
    let ended = [1, 2].map(node).into();
    let info = Evidence { ended, ..evidence([(three, infos), without_replicas(4)]) };
    assert_eq!(status_of(&map, &info), unknown([77]));
}

#[test]
fn an_outdated_replica_elects_no_leader() {
    let before = three_of_four();
    let mut map = before.clone();
    apply_change(&mut map, set_placement(p0(), &[1, 2, 4], Some(1)));
    // 3 still uses the membership 1, 2 and 3; 1 uses one with 2 and 4, which have ended.
    let ended = [2, 4].map(node).into();
    let info = Evidence { ended, ..evidence([replica_on(&map, 1, 12), replica_on(&before, 3, 9)]) };
    assert_eq!(status_of(&map, &info), lost(Some(1)));
}

#[test]
fn a_failed_replica_has_data_but_no_vote() {
    let map = three_of_four();
    let (two, mut infos) = replica_on(&map, 2, 9);
    infos[0].votes = false;
    let ended: BTreeSet<_> = [node(1)].into();
    let info = evidence([(two, infos), replica_on(&map, 3, 8), without_replicas(4)]);
    assert_eq!(status_of(&map, &Evidence { ended, ..info }), lost(Some(2)));
}

#[test]
fn without_a_survivor_no_data_is_left() {
    let mut map = three_of_four();
    for (old, new) in [(1, 11), (2, 12), (3, 13)] {
        restart(&mut map, old, new);
    }
    let info = evidence([
        without_replicas(11),
        without_replicas(12),
        without_replicas(13),
        without_replicas(4),
    ]);
    assert_eq!(status_of(&map, &info), lost(None));
}

#[test]
fn a_running_recovery_is_repeated_only_if_its_node_ended() {
    let before = three_of_four();
    let mut map = before.clone();
    restart(&mut map, 1, 11);
    restart(&mut map, 2, 12);
    let generation = Generation::new(2);
    let recover = MapChange::RecoverPartition {
        partition: PartitionId::new(0),
        generation,
        survivor: node(4),
    };
    apply_change(&mut map, recover);
    let old = || [without_replicas(11), without_replicas(12), replica_on(&before, 3, 9)];
    let [a, b, c] = old();
    assert_eq!(status_of(&map, &evidence([a, b, c, without_replicas(4)])), Decision::Continue);
    restart(&mut map, 4, 14);
    let [a, b, c] = old();
    let info = evidence([a, b, c, without_replicas(14)]);
    assert_eq!(
        status_of(&map, &info),
        lost(Some(3)),
        "replicas of the previous generation still count"
    );
}

#[test]
fn a_removed_survivor_is_missing() {
    let before = three_of_four();
    let mut map = before.clone();
    restart(&mut map, 1, 11);
    restart(&mut map, 2, 12);
    apply_change(&mut map, MapChange::RemoveMember { node: node(3) });
    let info = evidence([
        without_replicas(11),
        without_replicas(12),
        replica_on(&before, 3, 9),
        without_replicas(4),
    ]);
    assert_eq!(status_of(&map, &info), Decision::AskOperator(Reason::NotMember(node(3))));
}

#[test]
fn a_newer_generation_than_that_of_the_map_is_available() {
    let map = three_of_four();
    let (three, mut infos) = replica_on(&map, 3, 9);
    infos[0].generation = Generation::new(2);
    let ended = [1, 2].map(node).into();
    let info = Evidence { ended, ..evidence([(three, infos), without_replicas(4)]) };
    assert_eq!(status_of(&map, &info), Decision::Continue);
}
