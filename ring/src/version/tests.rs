use super::*;
use crate::codec::{DecodeError, decode};
use crate::fixture::{apply_change, cluster_map, member, node, try_apply_change};
use crate::{ClusterId, ClusterSettings, Epoch, Generation, InvariantError, MapChange};

const FIRST: ClusterVersion = ClusterVersion::FIRST;
const SECOND: ClusterVersion = ClusterVersion::new(2);
const REQUIRE: MapChange = MapChange::RequireVersion { version: SECOND };
const ACTIVATE: MapChange = MapChange::ActivateVersion { version: SECOND };

fn new_member(number: u64) -> Member {
    Member { version: "0.1.1+v1-2".to_owned(), ..member(number) }
}

/// Replaces the process of a member by one of the new release.
fn upgrade(map: &mut ClusterMap, number: u64) {
    let member = Member { node: node(100 + number), ..new_member(number) };
    apply_change(map, MapChange::AddMember { member, replaces: Some(node(number)) });
}

fn upgraded_members() -> ClusterMap {
    let mut map = cluster_map(2, 2);
    upgrade(&mut map, 1);
    upgrade(&mut map, 2);
    map
}

#[test]
fn a_build_states_its_versions() {
    let check = |text, release, number, is_manual| {
        let version_max = ClusterVersion::new(number);
        let weight = Weight::DEFAULT;
        assert_eq!(
            Build::parse(text),
            Build { release, version_max, is_manual, weight, has_data_dir: false },
            "{text}"
        );
    };
    let weighted = Build::parse("0.1.1+v1-2.manual.w150");
    assert_eq!((weighted.weight.hundredths(), weighted.is_manual), (150, true));
    assert_eq!(weighted.to_string(), "0.1.1+v1-2.manual.w150");
    check("0.1.0", "0.1.0", 1, false);
    check("0.1.1+v1-2", "0.1.1", 2, false);
    check("0.1.1+v1-2.manual", "0.1.1", 2, true);
    check("3.0.0-rc.1+v1-17.later.manual", "3.0.0-rc.1", 17, true);
    for text in ["1+", "1+v1-0", "1+v1-x", "1+v1-70000", "1+debian"] {
        check(text, "1", 1, false);
    }
    for text in ["0.1.1+v1-2", "0.1.1+v1-2.manual"] {
        assert_eq!(Build::parse(text).to_string(), text);
    }
}

#[test]
fn a_new_cluster_starts_at_the_highest_version_of_its_creator() {
    let epoch = Epoch { generation: Generation::new(1), index: 0 };
    let create = |member| {
        ClusterMap::create(ClusterId::new(1), ClusterSettings::default(), member, 1, epoch).unwrap()
    };
    assert_eq!(create(member(1)).versions, Versions::at(FIRST));
    assert_eq!(create(new_member(1)).versions, Versions::at(SECOND));
}

#[test]
fn a_feature_waits_for_all_members_and_both_steps() {
    let mut map = cluster_map(2, 2);
    assert_eq!(map.upgrade_state(), UpgradeState::Complete);
    upgrade(&mut map, 1);
    assert_eq!(map.upgrade_state(), UpgradeState::Mixed(SECOND));
    let error = try_apply_change(&mut map, REQUIRE).unwrap_err();
    assert!(matches!(&error, ChangeError::OldRelease { name, .. } if name == "n2"), "{error}");

    upgrade(&mut map, 2);
    assert_eq!(map.upgrade_state(), UpgradeState::Supported(SECOND));
    assert_eq!(try_apply_change(&mut map, ACTIVATE), Err(ChangeError::Outdated));
    apply_change(&mut map, REQUIRE);
    assert_eq!(map.upgrade_state(), UpgradeState::Required(SECOND));
    assert!(map.versions.is_first());

    apply_change(&mut map, ACTIVATE);
    assert_eq!(map.upgrade_state(), UpgradeState::Complete);
    assert!(!map.versions.is_first());
    for repeated in [REQUIRE, ACTIVATE] {
        assert_eq!(try_apply_change(&mut map, repeated), Err(ChangeError::Unchanged));
    }
    assert_eq!(map.recover_controller(node(101), 0).unwrap().versions, Versions::at(SECOND));
}

#[test]
fn a_removed_member_that_may_still_vote_delays_the_upgrade() {
    let mut map = upgraded_members();
    apply_change(&mut map, MapChange::AddMember { member: member(3), replaces: None });
    apply_change(&mut map, MapChange::RemoveMember { node: node(3) });
    let remains = ChangeError::RemovedMemberRemains("n3".to_owned());
    assert_eq!(try_apply_change(&mut map, REQUIRE), Err(remains));
    apply_change(&mut map, MapChange::ForgetRemoved { node: node(3) });
    assert_eq!(try_apply_change(&mut map, REQUIRE), Ok(()));
}

#[test]
fn an_old_release_is_admitted_until_the_version_is_required() {
    let member = Member { node: node(7), ..member(1) };
    let rollback = MapChange::AddMember { member, replaces: Some(node(101)) };
    let mut map = upgraded_members();
    assert_eq!(try_apply_change(&mut map.clone(), rollback.clone()), Ok(()));
    apply_change(&mut map, REQUIRE);
    let error = try_apply_change(&mut map, rollback).unwrap_err();
    assert!(matches!(error, ChangeError::OldRelease { .. }), "{error}");
}

#[test]
fn release_0_1_0_reads_a_requirement_as_a_change_that_it_rejects() {
    assert_eq!(REQUIRE.encode(), [1, 8, 2, 0]);
    assert_eq!(MapChange::decode(&REQUIRE.encode()), Ok(REQUIRE));
    let as_read_by_old = decode::<MapChange>(&REQUIRE.encode()).unwrap();
    assert!(matches!(as_read_by_old, MapChange::OpenDatabase { .. }));
    let mut map = cluster_map(2, 8);
    assert_eq!(try_apply_change(&mut map, as_read_by_old), Err(ChangeError::Outdated));
    assert_eq!(ACTIVATE.encode(), [1, 11, 2]);
}

#[test]
fn a_map_has_its_first_form_until_a_version_is_required() {
    let mut map = upgraded_members();
    let first_form = map.encode();
    assert_eq!(first_form[..2], [2, 7], "the version of the encoding, and the cluster id");
    map.versions.required = SECOND;
    assert_eq!(
        map.encode(),
        [&[2, 0, 2, 1, 1, 2, 64, 0, 0, 2, 0, 0, 0][..], &[0; 8], &first_form[1..]].concat()
    );
    assert_eq!(ClusterMap::decode(&map.encode()), Ok(map));

    let with_versions = |required, active| {
        ClusterMap::decode(&[&[2, 0, required, active], &first_form[1..]].concat())
    };
    let newer = "the cluster map needs cluster version 99".to_owned();
    assert_eq!(with_versions(99, 2), Err(DecodeError::Malformed(newer)));
    for (required, active) in [(1, 1), (0, 0), (2, 0), (2, 3)] {
        assert!(with_versions(required, active).is_err(), "{required} {active}");
    }
}

#[test]
fn a_map_with_a_member_below_its_version_is_invalid() {
    let mut map = cluster_map(2, 2);
    map.versions.required = SECOND;
    assert_eq!(map.check(), Err(InvariantError::Versions));
}
