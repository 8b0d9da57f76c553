//! Cases with data folders.

use crate::fixture::{
    apply_change, cluster_map, member, node, partition, set_placement, try_apply_change, upgraded,
};
use crate::recovery::*;
use crate::{MapChange, Member};

const VERSION: &str = "0.1.1+v1-2.disk";

pub(super) fn three_nodes(mode: PersistenceMode) -> ClusterMap {
    let mut map = upgraded(cluster_map(3, 1));
    map.members.values_mut().for_each(|it| it.version = VERSION.to_owned());
    for group in [GroupId::Controller, partition(0)] {
        apply_change(&mut map, set_placement(group, &[1, 2, 3], None));
    }
    map.with_persistence(mode).unwrap()
}

pub(super) fn file(map: &ClusterMap, of: u64, index: u64) -> CopyInfo {
    let placement = &map.controller;
    let halves = vec![placement.replicas.iter().map(|it| (it.id, it.node)).collect()];
    let replica = ReplicaInfo {
        group: GroupId::Controller,
        generation: Generation::new(1),
        replica: placement.replica_on(node(of)).unwrap(),
        votes: false,
        position: Some(LogPosition { index, ..LogPosition::default() }),
        configurations: vec![Configuration { epoch: placement.epoch, halves }],
        is_partial: false,
    };
    CopyInfo {
        replica,
        slots: SlotRange::ALL,
        node: node(of),
        file: Some(1),
        damage: None,
        is_final: false,
    }
}

/// All members have ended. The processes from 11 on each have the folder of a member, with a log of this length.
pub(super) fn restarted(map: &ClusterMap, folders: &[(u64, u64)]) -> Evidence {
    let folder = |(new, &(old, index))| {
        let (processes, copies) = ([node(old), node(new)].into(), vec![file(map, old, index)]);
        (
            node(new),
            FolderInfo { processes, copies, uptime: Duration::from_secs(30), is_failing: false },
        )
    };
    let folders = (11..).zip(folders).map(folder).collect();
    Evidence { ended: [1, 2, 3].map(node).into(), folders, ..Default::default() }
}

pub(super) fn status(map: &ClusterMap, evidence: &Evidence) -> Decision {
    decide(map, GroupId::Controller, evidence).unwrap()
}

pub(super) fn starts_at(number: u64) -> Decision {
    Decision::Recover(Some(node(number)))
}

pub(super) fn waits_for(numbers: &[u64]) -> Decision {
    Decision::AskOperator(Reason::Absent(numbers.iter().copied().map(node).collect()))
}

#[test]
fn a_recovery_waits_for_each_folder_that_is_not_given_up_and_takes_the_longest_log() {
    let map = three_nodes(PersistenceMode::EverySecond);
    assert_eq!(status(&map, &restarted(&map, &[(2, 5), (3, 7), (1, 6)])), starts_at(12));
    let mut two = restarted(&map, &[(1, 6), (2, 5)]);
    assert_eq!(status(&map, &two), waits_for(&[3]));
    two.given_up.insert(node(3));
    assert_eq!(status(&map, &two), starts_at(11));
    two.ended.remove(&node(2));
    assert_eq!(
        status(&map, &two),
        waits_for(&[2]),
        "a folder does not prove the end of its process"
    );
}

#[test]
fn in_the_mode_always_a_majority_of_distinct_ended_and_intact_files_suffices_after_a_time() {
    let map = three_nodes(PersistenceMode::Always);
    let with = |change: fn(&mut FolderInfo)| {
        let mut two = restarted(&map, &[(1, 5), (2, 6)]);
        change(two.folders.get_mut(&node(12)).unwrap());
        status(&map, &two)
    };
    assert_eq!(with(|_| {}), starts_at(12));
    assert_eq!(with(|it| it.uptime /= 2), Decision::Wait(Reason::Expected([node(3)].into())));
    assert_eq!(with(|it| it.copies[0].damage = Some(String::new())), waits_for(&[3]));
    assert_eq!(with(|it| it.copies[0].replica.generation = Generation::new(0)), waits_for(&[3]));
    assert_eq!(status(&map, &restarted(&map, &[(1, 5), (1, 5)])), waits_for(&[2, 3]));
    let mut alive = restarted(&map, &[(1, 5), (2, 6)]);
    alive.ended.remove(&node(2));
    assert_eq!(status(&map, &alive), waits_for(&[2, 3]));
}

#[test]
fn an_old_file_of_the_first_voter_does_not_win_against_a_running_replica() {
    let map = three_nodes(PersistenceMode::Always);
    let mut two = restarted(&map, &[(1, 2), (2, 9)]);
    two.ended.remove(&node(2));
    two.replicas.insert(node(2), vec![file(&map, 2, 9).replica]);
    let old = &mut two.folders.get_mut(&node(11)).unwrap().copies[0].replica;
    old.configurations[0].halves[0].retain(|_, it| *it == node(1));
    assert_eq!(status(&map, &two), waits_for(&[3]));
}

#[test]
fn a_running_node_with_a_failed_disk_is_not_the_survivor() {
    let map = three_nodes(PersistenceMode::EverySecond);
    let mut all = restarted(&map, &[(1, 5), (2, 5), (3, 5)]);
    let folder = all.folders.remove(&node(13)).unwrap();
    all.folders.insert(node(3), FolderInfo { is_failing: true, ..folder });
    all.replicas.insert(node(3), vec![file(&map, 3, 6).replica]);
    assert_eq!(status(&map, &all), starts_at(11));
}

#[test]
fn damage_needs_an_operator_only_if_a_majority_has_it() {
    let map = three_nodes(PersistenceMode::Always);
    let mut all = restarted(&map, &[(1, 9), (2, 6), (3, 5)]);
    let damage = |all: &mut Evidence, at| {
        all.folders.get_mut(&node(at)).unwrap().copies[0].damage = Some("torn".to_owned());
    };
    damage(&mut all, 11);
    assert_eq!(status(&map, &all), starts_at(12));
    damage(&mut all, 12);
    assert!(
        matches!(status(&map, &all), Decision::AskOperator(Reason::Damaged(files)) if files.len() == 2)
    );
    all.accepts_damage = true;
    assert_eq!(status(&map, &all), starts_at(11));
}

#[test]
fn each_slot_comes_from_the_newest_file_that_has_it() {
    let range = |start, end| SlotRange::new(start, end).unwrap();
    let parent = file(&three_nodes(PersistenceMode::Snapshot), 1, 100);
    let mut child = CopyInfo { slots: range(10, 20), ..parent.clone() };
    (child.replica.generation, child.replica.position) =
        (Generation::new(2), Some(LogPosition::default()));
    let expected = [(&child, range(10, 20)), (&parent, range(5, 10)), (&parent, range(20, 30))];
    assert_eq!(best_copies(range(5, 30), [&parent, &child]), expected);
}

#[test]
fn a_replaced_member_stays_listed_until_its_folder_returns() {
    let mut map = three_nodes(PersistenceMode::EverySecond);
    let mut restart = |old, new, inherits: &[u64]| {
        let member = Member { node: node(new), version: VERSION.to_owned(), ..member(1) };
        let inherits = inherits.iter().copied().map(node).collect();
        apply_change(
            &mut map,
            MapChange::AddMemberWithFolder { member, replaces: Some(node(old)), inherits },
        );
        Vec::from_iter(map.removed_members.keys().map(|it| it.number()))
    };
    assert!(restart(1, 11, &[1]).is_empty());
    assert_eq!(restart(11, 21, &[]), [11]);
    assert_eq!(restart(21, 31, &[1, 11]), [21]);
}

#[test]
fn a_stronger_mode_is_promised_after_two_more_steps_and_needs_all_folders() {
    use PersistenceMode::*;
    let mut map = three_nodes(Snapshot);
    apply_change(&mut map, MapChange::SetPersistence { mode: Always });
    for expected in [(Always, Snapshot), (Always, Always)] {
        let step = MapChange::AdvancePersistence { changed: map.persistence.changed };
        apply_change(&mut map, step.clone());
        assert!(try_apply_change(&mut map, step).is_err());
        assert_eq!((map.persistence.enforced, map.persistence.promised), expected);
    }
    let member = Member { version: "0.1.1+v1-2".to_owned(), ..member(4) };
    let join = MapChange::AddMember { member, replaces: None };
    assert!(try_apply_change(&mut map, join.clone()).is_err());
    apply_change(&mut map, MapChange::SetPersistence { mode: Off });
    assert_eq!(map.persistence.promised, Off);
    apply_change(&mut map, join);
    assert!(try_apply_change(&mut map, MapChange::SetPersistence { mode: Always }).is_err());
}
