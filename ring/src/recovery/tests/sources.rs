//! The proofs that a late folder has no write that the cluster lacks.

use super::with_folders::{self, three_nodes};
use crate::fixture::{apply_change, latest, node, partition, set_placement};
use crate::recovery::sources::SPARE_COUNT;
use crate::recovery::*;
use crate::{Child, ClusterVersion, MapChange, PartitionId};

fn first() -> ClusterMap {
    latest(three_nodes(PersistenceMode::Always))
}

fn id(map: &ClusterMap) -> PartitionId {
    *map.partitions.keys().next().unwrap()
}

/// A file of the first partition, after a crash.
fn file(map: &ClusterMap, of: u64, index: u64) -> CopyInfo {
    let current = &map.partitions[&id(map)];
    let mut like = map.clone();
    like.controller = current.placement.clone();
    let mut file = CopyInfo { slots: current.slots, ..with_folders::file(&like, of, index) };
    file.replica.group = GroupId::Partition(id(map));
    file.replica.generation = current.generation;
    file
}

fn with(mut file: CopyInfo, change: fn(&mut CopyInfo)) -> CopyInfo {
    change(&mut file);
    file
}

/// The map after node 1 has recovered the first partition, while these files were present.
fn recovered(map: &ClusterMap, files: &[CopyInfo]) -> ClusterMap {
    let folder =
        |it: &CopyInfo| (it.node, FolderInfo { copies: vec![it.clone()], ..Default::default() });
    let evidence = Evidence { folders: files.iter().map(folder).collect(), ..Default::default() };
    let partition = id(map);
    let generation = Generation::new(map.partitions[&partition].generation.number() + 1);
    let survivor = node(1);
    let change = match source_of(map, partition, &evidence, survivor) {
        Some(source) => {
            MapChange::RecoverFromSource { source, generation, survivor, placement: None }
        }
        None => MapChange::RecoverPartition { partition, generation, survivor },
    };
    let mut next = map.clone();
    apply_change(&mut next, change);
    apply_change(&mut next, set_placement(GroupId::Partition(partition), &[1, 2, 3], None));
    assert_eq!(ClusterMap::decode(&next.encode()).as_ref(), Ok(&next));
    next
}

fn restarted(map: &ClusterMap) -> ClusterMap {
    recovered(map, &[file(map, 1, 5)])
}

fn split(map: &ClusterMap) -> ClusterMap {
    let children = [(0, 9), (9, 16_384)]
        .map(|(lo, hi)| Child { slots: SlotRange::new(lo, hi).unwrap(), leader: node(1) });
    let mut next = map.clone();
    apply_change(
        &mut next,
        MapChange::BeginReshape { parents: vec![id(map)], children: children.into() },
    );
    let attempt = next.epoch;
    apply_change(&mut next, MapChange::FinishReshape { attempt, seal_index: 9 });
    next
}

#[test]
fn a_late_file_needs_clean_stops_in_each_quorum_or_an_earlier_end() {
    let map = first();
    let crashed = |of, index| file(&map, of, index);
    let stopped = |of, index| with(crashed(of, index), |it| it.is_final = true);
    let damaged = |file| with(file, |it| it.damage = Some(String::new()));
    let partial = |file| with(file, |it| it.replica.is_partial = true);
    let sole = |file| {
        with(file, |it| it.replica.configurations[0].halves[0].retain(|_, at| *at == node(3)))
    };
    let later_term = with(crashed(3, 4), |it| it.replica.position.as_mut().unwrap().term = 1);
    for (case, present, late, is_needless) in [
        ("the same end", vec![crashed(1, 5)], crashed(3, 5), true),
        ("folders that may be set back", vec![crashed(1, 5), crashed(2, 5)], crashed(3, 6), false),
        ("a later term", vec![crashed(1, 5)], later_term, false),
        ("two clean stops", vec![stopped(1, 5), stopped(2, 4)], crashed(3, 6), true),
        ("one clean stop", vec![stopped(1, 5), crashed(2, 4)], crashed(3, 6), false),
        ("a longer file was not used", vec![stopped(1, 5), stopped(2, 6)], crashed(3, 6), false),
        ("a sole voter", vec![crashed(1, 5)], sole(crashed(3, 5)), false),
        ("learners", vec![sole(stopped(1, 5)), sole(stopped(2, 5))], sole(crashed(3, 5)), false),
        ("a damaged file", vec![crashed(1, 5)], damaged(crashed(3, 4)), false),
        ("a damaged source", vec![damaged(crashed(1, 5))], crashed(3, 4), false),
        ("a partial source", vec![partial(crashed(1, 5))], crashed(3, 4), false),
        ("an empty start", vec![], crashed(3, 0), false),
    ] {
        assert_eq!(
            recovered(&map, &present).has_all_writes_of(&map, &[late]),
            is_needless,
            "{case}"
        );
    }
}

#[test]
fn a_proof_lasts_only_while_the_data_descends_from_its_source() {
    let saved = restarted(&first());
    let next = restarted(&saved);
    let changed = |change: fn(&mut ClusterMap)| {
        let mut map = next.clone();
        change(&mut map);
        map
    };
    let twin = restarted(&first().recover_controller(node(1), 0).unwrap());
    for (case, map, is_needless) in [
        ("no recovery", saved.clone(), true),
        ("two recoveries", restarted(&next), true),
        ("the same source again", recovered(&next, &[file(&saved, 1, 5)]), true),
        ("then a shorter source", recovered(&next, &[file(&saved, 1, 4)]), false),
        ("then an earlier generation", recovered(&next, &[file(&first(), 1, 9)]), false),
        ("then an empty start", recovered(&next, &[]), false),
        ("then a split", split(&next), true),
        ("a split, then a recovery", restarted(&split(&saved)), true),
        ("a split, then an empty child", recovered(&split(&next), &[]), false),
        ("a repeated number", twin.clone(), false),
        ("a source with a repeated number", restarted(&twin), false),
        ("forgotten", changed(|it| apply_change(it, MapChange::ForgetSources)), false),
        ("another cluster", changed(|it| it.settings.hash_seed += 1), false),
        ("persistence was off", changed(|it| it.persistence.since = it.epoch), false),
        ("too long ago", (0..=SPARE_COUNT).fold(next.clone(), |it, _| restarted(&it)), false),
    ] {
        let files = [file(&first(), 3, 9), file(&saved, 3, 5)];
        assert_eq!(map.has_all_writes_of(&saved, &files), is_needless, "{case}");
    }
}

#[test]
fn a_file_of_an_unknown_database_is_needed_beside_a_needless_one() {
    let map = first();
    let other = with(file(&map, 3, 1), |it| it.replica.group = partition(2005));
    assert!(!restarted(&map).has_all_writes_of(&map, &[file(&map, 3, 5), other]));
}

#[test]
fn version_5_records_no_source() {
    let mut map = first();
    map.versions.active = ClusterVersion::new(5);
    assert_eq!(split(&restarted(&map)).sources, []);
}
