mod model;

use super::MeetingAction::{Adopt, AskController, Exit, Ignore, Keep};
use super::*;
use crate::fixture::{apply_change, cluster_map, latest, member, node, partition, set_placement};
use crate::{ClusterId, ClusterVersion, PartitionId, ReplicaInfo, SlotRange};

fn before_activation() -> ClusterMap {
    let mut map = latest(cluster_map(3, 1));
    map.versions.active = ClusterVersion::new(4);
    map
}

fn first() -> ClusterMap {
    let mut map = before_activation();
    apply_change(&mut map, MapChange::ActivateVersion { version: ClusterVersion::LATEST });
    map
}

fn record(number: u64) -> (NodeId, RemovedMember) {
    (node(number), RemovedMember { name: String::new(), peer: member(number).endpoints.peer })
}

/// The next generation, after one change.
fn recovered(map: &ClusterMap, creator: u64, given_up: &[u64]) -> ClusterMap {
    let mut next = map.recover_controller(node(creator), 0).unwrap();
    if let Some(current) = next.history.ancestors.last_mut() {
        current.given_up.extend(given_up.iter().copied().map(record));
    }
    apply_change(&mut next, set_placement(GroupId::Controller, &[1, 2, 3], None));
    next
}

fn side(map: &ClusterMap, number: u64) -> Side {
    Side { processes: [node(number)].into(), ..Side::of(map) }
}

/// The actions of a member, and of a starting node.
fn actions(own: &Side, other: &ClusterMap) -> [MeetingAction; 2] {
    [Role::Member, Role::Starting]
        .map(|role| meet(own, &side(other, 1), role, Lists::Separate).action)
}

#[test]
fn each_pair_of_maps_has_its_action() {
    let old = before_activation();
    let first = first();
    let survivor = recovered(&first, 1, &[2, 3]);
    let pair = recovered(&recovered(&first, 2, &[]), 2, &[]);
    let mut alone = recovered(&survivor, 1, &[]);
    alone.cluster = ClusterId::new(8);
    let mut renamed = recovered(&first, 1, &[]);
    renamed.cluster = alone.cluster;
    let mut copy = survivor.clone();
    copy.history.ancestors[1].moved.insert(node(2), node(12));
    let mut continued = first.clone();
    apply_change(&mut continued, set_placement(partition(0), &[2, 3], Some(2)));
    let much_later = (0..ANCESTORS_COUNT_MAX).fold(first.clone(), |it, _| recovered(&it, 1, &[]));
    for (case, own, other, expected) in [
        ("the same map", &first, &first, [Keep; 2]),
        ("an ancestor", &pair, &first, [Keep; 2]),
        ("a descendant", &first, &pair, [AskController, Adopt]),
        ("a branch", &continued, &pair, [AskController, Adopt]),
        ("given up by a descendant", &first, &survivor, [AskController, Adopt]),
        ("given up by a branch", &continued, &survivor, [Exit, Adopt]),
        ("given up", &pair, &survivor, [Exit, Ignore]),
        ("neither", &pair, &recovered(&first, 1, &[]), [Ignore; 2]),
        ("both", &recovered(&first, 2, &[1]), &survivor, [Ignore; 2]),
        ("another node", &pair, &recovered(&first, 1, &[3]), [Ignore; 2]),
        ("interrupted", &first.recover_controller(node(2), 0).unwrap(), &survivor, [Exit, Adopt]),
        ("another cluster id", &pair, &alone, [Ignore; 2]),
        ("removed before a new cluster id", &first, &renamed, [Ignore, Keep]),
        ("before the own cluster id", &renamed, &first, [Keep; 2]),
        ("a copy of this folder", &first, &copy, [Ignore; 2]),
        ("given up by a copy", &pair, &copy, [Ignore; 2]),
        ("older than the list", &first, &much_later, [Ignore; 2]),
        ("the activation", &old, &first, [Adopt; 2]),
        ("before the activation", &first, &old, [Keep; 2]),
        ("recovered since the activation", &old, &survivor, [AskController, Adopt]),
        ("recovered before it", &first, &recovered(&old, 1, &[]), [Ignore; 2]),
        ("only epochs", &old, &recovered(&old, 1, &[]), [Adopt; 2]),
    ] {
        assert_eq!(actions(&side(own, 2), other), expected, "{case}");
        assert_eq!(ClusterMap::decode(&other.encode()).as_ref(), Ok(other), "{case}");
    }
}

#[test]
fn a_move_suggests_a_copy_unless_the_lists_are_mutual() {
    let moved = |mut map: ClusterMap| {
        map.history.ancestors[1].moved.insert(node(8), node(9));
        map
    };
    let renamed = |mut map: ClusterMap| {
        map.cluster = ClusterId::new(8);
        map
    };
    let by = |creator, given_up| recovered(&first(), creator, given_up);
    let pair = || moved(by(2, &[]));
    let survivor = || moved(by(1, &[2, 3]));
    for (case, own, other, expected) in [
        ("given up", pair(), survivor(), [Ignore, Ignore, Exit]),
        ("given up at old addresses", pair(), by(1, &[2]), [Exit; 3]),
        ("the other node has only joined", pair(), moved(by(3, &[2])), [Ignore; 3]),
        ("both", moved(by(2, &[1])), survivor(), [Ignore; 3]),
        ("neither", pair(), moved(by(1, &[])), [Ignore; 3]),
        ("the original", renamed(pair()), by(1, &[]), [Ignore, Keep, Ignore]),
        ("the original has given it up", renamed(pair()), by(1, &[2]), [Ignore, Keep, Ignore]),
        ("a copy", by(2, &[]), renamed(survivor()), [Keep, Keep, Ignore]),
        ("no move", by(2, &[]), renamed(by(1, &[])), [Ignore; 3]),
        ("a folder that will follow", renamed(pair()), first(), [Keep; 3]),
    ] {
        let action = |lists| meet(&side(&own, 2), &side(&other, 1), Role::Member, lists).action;
        assert_eq!(
            [Lists::Unknown, Lists::Separate, Lists::Mutual].map(action),
            expected,
            "{case}"
        );
    }
    let meeting = meet(&side(&first(), 2), &side(&survivor(), 1), Role::Member, Lists::Mutual);
    assert_eq!(meeting.given_up, GivenUp::Neither, "this side has kept its majority");
    let starting = Side { has_moved: true, ..side(&first(), 2) };
    let meeting = meet(&starting, &side(&renamed(by(1, &[2])), 1), Role::Starting, Lists::Separate);
    assert_eq!(meeting.given_up, GivenUp::This);
}

#[test]
fn a_promise_or_a_quorum_decides_about_a_descendant() {
    let id = BTreeSet::from([(Generation::new(2), node(1))]);
    let accepting = Side { accepted: id.clone(), ..side(&first(), 2) };
    let rejecting = Side { rejected: id, ..side(&first(), 2) };
    let next = recovered(&first(), 1, &[]);
    assert_eq!(actions(&accepting, &next), [Adopt; 2]);
    assert_eq!(actions(&accepting, &recovered(&first(), 3, &[])), [AskController, Adopt]);
    assert_eq!(actions(&rejecting, &next), [Ignore; 2]);
    assert_eq!(actions(&rejecting, &recovered(&first(), 1, &[2])), [Exit, Adopt]);
    assert_eq!(meet(&side(&next, 1), &rejecting, Role::Member, Lists::Separate).action, Ignore);
}

#[test]
fn a_folder_has_missed_each_generation_that_it_has_not_promised() {
    let promised = BTreeSet::from([(Generation::new(2), node(1))]);
    for saved in [before_activation(), first()] {
        let next = recovered(&saved, 1, &[]);
        assert!(!first().was_recovered_without(&saved, &BTreeSet::new()));
        assert!(!next.was_recovered_without(&saved, &promised));
        assert!(next.was_recovered_without(&saved, &BTreeSet::new()));
        assert!(recovered(&next, 1, &[]).was_recovered_without(&saved, &promised));
    }
    let other = recovered(&first(), 3, &[]);
    assert!(other.was_recovered_without(&first(), &promised));
    assert!(other.was_recovered_without(&recovered(&first(), 1, &[]), &promised));
}

#[test]
fn a_generation_that_was_created_twice_does_not_use_the_files_of_the_other() {
    let generation = Generation::new(2);
    let partition_id = PartitionId::new(0);
    let change =
        MapChange::RecoverPartition { partition: partition_id, generation, survivor: node(1) };
    let mut maps = [first(), recovered(&first(), 2, &[])];
    maps.iter_mut().for_each(|map| apply_change(map, change.clone()));
    maps[0] = maps[0].recover_controller(node(1), 0).unwrap();
    for group in [GroupId::Controller, partition(0)] {
        let counts = maps.each_ref().map(|map| {
            let initial = map.placement(group).unwrap().replicas[0];
            let info = ReplicaInfo {
                group,
                generation,
                replica: initial.id,
                votes: false,
                position: None,
                configurations: Vec::new(),
                is_partial: false,
            };
            maps[1].is_copy_of(&CopyInfo::running(info, SlotRange::ALL, initial.node), group)
        });
        assert_eq!(counts, [false, true], "{group}");
    }
}

#[test]
fn forks_place_replicas_with_different_ids() {
    let ids = [1, 3].map(|it| recovered(&first(), it, &[]).controller.replica_on(node(2)));
    assert_ne!(ids[0], ids[1]);
}

#[test]
fn only_a_binding_change_raises_its_epoch() {
    let mut map = first();
    apply_change(&mut map, set_placement(partition(0), &[1, 2], Some(2)));
    assert_eq!(map.history, first().history);
    let member = crate::Member { version: map.members[&node(1)].version.clone(), ..member(4) };
    apply_change(&mut map, MapChange::AddMember { member, replaces: None });
    assert_eq!(map.history.binding, map.epoch);
}

#[test]
fn no_start_continues_a_folder_that_is_given_up_or_uses_the_id_of_its_original() {
    use StartAction::{Alone, JoinOrRecover, Relocate};
    for bits in 0..1 << 13 {
        let is_set = |bit: usize| bits >> bit & 1 == 1;
        let facts = StartFacts {
            is_clone: is_set(0),
            is_void: is_set(1),
            lacks_map: is_set(2),
            joins_fork: is_set(12),
            joins_other: is_set(3),
            has_stopped_folders: is_set(4),
            have_all_ended: is_set(5),
            given_up: [GivenUp::Neither, GivenUp::Other, GivenUp::Both, GivenUp::This]
                [bits >> 6 & 3],
            place: [Place::Known, Place::New, Place::BesideCluster, Place::Missed][bits >> 8 & 3],
            company: [Company::Single, Company::Nobody, Company::Folders, Company::Members]
                [bits >> 10 & 3],
        };
        let action = start(facts);
        let is_forbidden = bits & 7 != 0
            || facts.joins_fork && facts.company != Company::Members
            || facts.given_up >= GivenUp::Both;
        let creates = matches!(action, Alone | Relocate | JoinOrRecover);
        let has_original = matches!(facts.place, Place::BesideCluster | Place::Missed);
        assert!(!(creates && is_forbidden), "{facts:?}");
        assert!(
            creates || is_forbidden || facts.joins_fork || facts.joins_other || has_original,
            "{facts:?}"
        );
        assert!(action != JoinOrRecover || !has_original, "{facts:?}");
        assert!(action != Relocate || facts.has_stopped_folders, "{facts:?}");
    }
}
