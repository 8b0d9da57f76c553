use super::*;
use crate::fixture::{apply_change, cluster_map, node, partition, report, set_placement};

const SECOND: Duration = Duration::from_secs(1);

fn settled_reports(map: &ClusterMap) -> LeaderReports {
    map.groups().map(|(group, generation, it)| (group, report(generation, it))).collect()
}

/// Returns true if one of these silent members is removed.
fn removes(map: &ClusterMap, reports: &LeaderReports, silent: &[u64]) -> bool {
    let overdue = &silent.iter().copied().map(node).collect();
    let event = MemberEvent::Silence { overdue, disconnected: overdue, ended: &BTreeSet::new() };
    member_change(map, reports, event).is_some()
}

/// Observes a silent member once a second. Returns true if it is overdue then.
fn miss(silence: &mut Silence, standing: Standing, count: usize) -> bool {
    let map = cluster_map(1, 1);
    (0..count).for_each(|_| silence.observe(&map, standing, SECOND, |_| false));
    !silence.overdue(&map).is_empty()
}

#[test]
fn no_member_is_removed_while_any_group_lacks_a_leader() {
    let map = cluster_map(2, 1);
    let mut reports = settled_reports(&map);
    assert!(removes(&map, &reports, &[2]));
    reports.pop_last();
    assert!(!removes(&map, &reports, &[2]), "it may have an earlier generation");
}

#[test]
fn a_silent_majority_stays_if_it_has_replicas_or_precedes_a_recovery() {
    let mut map = cluster_map(3, 1);
    assert!(removes(&map, &settled_reports(&map), &[2, 3]));
    let recovered = map.recover_controller(node(1), 0).unwrap();
    apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], Some(1)));
    for map in [map, recovered] {
        assert!(!removes(&map, &settled_reports(&map), &[2, 3]));
        assert!(removes(&map, &settled_reports(&map), &[3]));
    }
}

#[test]
fn a_member_is_overdue_after_the_time_in_the_settings_without_any_contact() {
    let mut silence = Silence::default();
    assert!(!miss(&mut silence, Standing::Leader, 30));
    silence.observe(&cluster_map(1, 1), Standing::Leader, SECOND, |_| true);
    assert!(!miss(&mut silence, Standing::Leader, 30));
    assert!(miss(&mut silence, Standing::Leader, 1));
}

#[test]
fn a_suspension_of_the_observer_is_no_silence() {
    let mut silence = Silence::default();
    miss(&mut silence, Standing::Leader, 1);
    silence.observe(&cluster_map(1, 1), Standing::Leader, 3600 * SECOND, |_| false);
    assert!(!miss(&mut silence, Standing::Leader, 29));
}

#[test]
fn silence_adds_up_under_all_leaders_but_not_without_one() {
    let mut silence = Silence::default();
    miss(&mut silence, Standing::Leader, 10);
    miss(&mut silence, Standing::Follower, 10);
    miss(&mut silence, Standing::Leaderless, 100);
    assert!(!miss(&mut silence, Standing::Leader, 10));
    assert!(miss(&mut silence, Standing::Leader, 1));
}

#[test]
fn a_new_or_resumed_leader_first_waits_for_contacts() {
    let mut silence = Silence::default();
    assert!(!miss(&mut silence, Standing::Follower, 100));
    assert!(!miss(&mut silence, Standing::Leader, 3));
    assert!(miss(&mut silence, Standing::Leader, 1));
    silence.observe(&cluster_map(1, 1), Standing::Leader, 2 * SECOND, |_| false);
    assert!(!miss(&mut silence, Standing::Leader, 2));
    assert!(miss(&mut silence, Standing::Leader, 1));
}

#[test]
fn only_a_group_with_a_majority_is_handed_over() {
    let mut map = cluster_map(3, 1);
    apply_change(&mut map, set_placement(partition(0), &[1, 2, 3], None));
    for (voters_count, reached_count, expected) in [(1, 0, true), (2, 1, true), (3, 0, false)] {
        let (group, generation) = (partition(0), Generation::new(1));
        let leaver = Leaver {
            node: node(1),
            replicas: vec![HeldReplica {
                group,
                generation,
                votes: true,
                voters_count,
                reached_count,
            }],
            elapsed: SECOND,
            timeout: SECOND,
            if_needed: IfNeeded::StayForHandover,
            idle_for: SECOND,
        };
        assert_eq!(leaver.is_handing_over(&map, |_| true), expected, "{leaver:?}");
    }
}

#[test]
fn a_leaving_node_outstays_its_timeout_only_for_a_group_that_needs_it() {
    let mut map = cluster_map(3, 1);
    apply_change(&mut map, MapChange::MarkLeaving { node: node(1) });
    let (group, generation) = (partition(0), Generation::new(1));
    for (seconds, if_needed, reached_count, step) in [
        (2, IfNeeded::Stop, 2, LeaveStep::Wait),
        (3, IfNeeded::Stop, 2, LeaveStep::Request(LeaveMode::Immediate)),
        (4, IfNeeded::Stop, 1, LeaveStep::Stop),
        (4, IfNeeded::Stay, 2, LeaveStep::Stop),
        (4, IfNeeded::Stay, 1, LeaveStep::Request(LeaveMode::Immediate)),
        (9, IfNeeded::Stay, 1, LeaveStep::Request(LeaveMode::Immediate)),
        (4, IfNeeded::StayForHandover, 2, LeaveStep::Stop),
        (4, IfNeeded::StayForHandover, 1, LeaveStep::Request(LeaveMode::Immediate)),
        (5, IfNeeded::StayForHandover, 1, LeaveStep::Stop),
    ] {
        let replicas =
            vec![HeldReplica { group, generation, votes: true, voters_count: 3, reached_count }];
        let (elapsed, timeout) = (seconds * SECOND, 4 * SECOND);
        let leaver =
            Leaver { node: node(1), replicas, elapsed, timeout, if_needed, idle_for: elapsed };
        assert_eq!(leaver.next_step(&map), step, "{leaver:?}");
    }
}
