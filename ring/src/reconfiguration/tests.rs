use super::*;
use crate::{Generation, NodeId, Replica};

fn ids(numbers: &[u64]) -> BTreeSet<ReplicaId> {
    numbers.iter().copied().map(ReplicaId::new).collect()
}

fn epoch(index: u64) -> Epoch {
    Epoch { generation: Generation::new(1), index }
}

/// Replica `n` is on node `10 n`.
fn placement(replicas: &[u64], leader: Option<u64>) -> Placement {
    let replica = |&id: &u64| Replica { id: ReplicaId::new(id), node: NodeId::new(10 * id) };
    let replicas = replicas.iter().map(replica).collect();
    Placement { replicas, leader: leader.map(ReplicaId::new), epoch: epoch(5) }
}

/// A Raft group at epoch 5 with replica 1 as the leader and all replicas caught up.
fn view(voters: &[u64], learners: &[u64]) -> GroupView {
    let all = voters.iter().chain(learners);
    GroupView {
        local_replica: ReplicaId::new(1),
        voters: ids(voters),
        learners: ids(learners),
        joint: None,
        committed: true,
        epoch: epoch(5),
        matched: all.map(|&id| (ReplicaId::new(id), 1000)).collect(),
        last_index: 1000,
        unfit: BTreeSet::new(),
        on_probation: BTreeSet::new(),
        poorly_linked: BTreeSet::new(),
        silent: BTreeSet::new(),
        draining: BTreeSet::new(),
        late: BTreeSet::new(),
        successor_voters_min: 0,
    }
}

fn behind(mut view: GroupView, replica: u64) -> GroupView {
    view.matched.insert(ReplicaId::new(replica), 1000 - LAG_ENTRIES_MAX - 1);
    view
}

fn replace_voters(voters: &[u64], leaving: &[u64]) -> MembershipStep {
    MembershipStep::ReplaceVoters { voters: ids(voters), leaving: ids(leaving) }
}

#[track_caller]
fn check(view: &GroupView, placement: &Placement, step: &MembershipStep) {
    assert_eq!(&next_step(view, placement), step);
}

#[test]
fn a_broken_link_between_followers_delays_no_removal() {
    let view = GroupView { poorly_linked: ids(&[2, 3]), ..view(&[1, 2, 3, 4], &[]) };
    let (target, step) = (placement(&[1, 2, 3], Some(2)), replace_voters(&[1, 2, 3], &[]));
    check(&view, &target, &step);
    assert_eq!(view.successors(&step, &target).fit, None);
}

#[test]
fn a_group_grows_by_learners_that_have_caught_up() {
    let target = placement(&[1, 2, 3], Some(1));
    check(&view(&[1], &[]), &target, &MembershipStep::AddLearners(ids(&[2, 3])));
    check(&behind(view(&[1], &[2, 3]), 3), &target, &MembershipStep::Wait);
    check(&view(&[1], &[2, 3]), &target, &replace_voters(&[1, 2, 3], &[]));
    check(&view(&[1, 2, 3], &[]), &target, &MembershipStep::Settled);
}

#[test]
fn a_planned_leader_that_would_reject_writes_waits_for_more_voters() {
    let target = placement(&[1, 2, 3, 4], Some(2));
    let growing = |view| GroupView { successor_voters_min: 3, ..view };
    check(&growing(behind(view(&[1, 2], &[3, 4]), 4)), &target, &MembershipStep::Wait);
    check(&growing(view(&[1, 2], &[3, 4])), &target, &replace_voters(&[1, 2, 3, 4], &[]));
    let transfer = MembershipStep::TransferLeadership(ReplicaId::new(2));
    check(&growing(view(&[1, 2, 3], &[4])), &target, &transfer);
}

#[test]
fn learners_that_are_ready_are_promoted_without_late_ones_and_not_sooner() {
    let target = placement(&[1, 2, 3], Some(1));
    let (mut growing, start) = (behind(view(&[1], &[2, 3]), 3), Duration::from_secs(60));
    let mut ready_since = None;
    for time in [Duration::ZERO, LEARNERS_WAIT_MAX / 2] {
        growing.observe_learners(&mut ready_since, start + time);
        check(&growing, &target, &MembershipStep::Wait);
    }
    growing.observe_learners(&mut ready_since, start + LEARNERS_WAIT_MAX);
    check(&growing, &target, &replace_voters(&[1, 2], &[]));

    let target = placement(&[1, 4, 5], Some(1));
    let moving = GroupView { late: ids(&[5]), ..behind(view(&[1, 2, 3], &[4, 5]), 5) };
    check(&moving, &target, &MembershipStep::Wait);
    check(&behind(moving, 2), &target, &replace_voters(&[1, 3, 4], &[]));
}

#[test]
fn a_failed_voter_is_kept_until_its_replacement_has_caught_up() {
    let target = placement(&[1, 2, 4], Some(1));
    check(&behind(view(&[1, 2, 3], &[4]), 4), &target, &MembershipStep::Wait);
    check(&behind(view(&[1, 2, 3], &[4]), 3), &target, &replace_voters(&[1, 2, 4], &[]));
}

#[test]
fn a_healthy_voter_stays_if_the_majority_would_need_a_slow_one() {
    let with_slow = |learners| GroupView { unfit: ids(&[2]), ..view(&[1, 2, 3], learners) };
    let shrunk = placement(&[1, 2], Some(1));
    check(&with_slow(&[]), &shrunk, &MembershipStep::Wait);
    check(&with_slow(&[4]), &placement(&[1, 2, 4], Some(1)), &replace_voters(&[1, 2, 4], &[]));
    let drained = GroupView { draining: ids(&[3]), ..with_slow(&[]) };
    check(&drained, &shrunk, &replace_voters(&[1, 2], &[]));
}

#[test]
fn an_older_placement_is_ignored() {
    let mut newer = view(&[1, 2, 3], &[]);
    newer.epoch = epoch(6);
    check(&newer, &placement(&[1], Some(1)), &MembershipStep::Settled);
}

#[test]
fn a_newer_placement_is_recorded_even_if_nothing_moves() {
    let mut older = view(&[1, 2, 3], &[]);
    older.epoch = epoch(4);
    check(&older, &placement(&[1, 2, 3], Some(1)), &replace_voters(&[1, 2, 3], &[]));
}

#[test]
fn an_interrupted_change_is_completed_first() {
    let mut half = view(&[1, 2, 3, 4], &[]);
    half.joint = Some(ids(&[1, 2, 4]));
    check(&half, &placement(&[1, 5, 6], Some(1)), &MembershipStep::FinishChange(ids(&[1, 2, 4])));
}

#[test]
fn no_change_starts_before_the_last_one_is_committed() {
    let mut open = view(&[1, 2, 3], &[]);
    open.committed = false;
    check(&open, &placement(&[1, 2], Some(1)), &MembershipStep::Wait);
}

#[test]
fn a_leader_transfers_the_leadership_before_it_is_removed() {
    let target = placement(&[2, 3, 4], None);
    check(&view(&[1, 2, 3], &[4]), &target, &replace_voters(&[1, 2, 3, 4], &[]));
    let MembershipStep::TransferLeadership(successor) =
        next_step(&view(&[1, 2, 3, 4], &[]), &target)
    else {
        panic!("expected a leadership transfer");
    };
    assert!(ids(&[2, 3, 4]).contains(&successor));
}

#[test]
fn the_leadership_is_transferred_to_the_planned_leader() {
    let target = placement(&[1, 2, 3], Some(3));
    check(&view(&[1, 2, 3], &[]), &target, &MembershipStep::TransferLeadership(ReplicaId::new(3)));
    check(&behind(view(&[1, 2, 3], &[]), 3), &target, &MembershipStep::Wait);
}

#[test]
fn the_leadership_is_not_transferred_to_a_replica_on_probation() {
    let mut view = view(&[1, 2, 3], &[]);
    view.unfit = ids(&[3]);
    check(&view, &placement(&[1, 2, 3], Some(3)), &MembershipStep::Wait);
    check(
        &view,
        &placement(&[1, 2, 3], Some(2)),
        &MembershipStep::TransferLeadership(ReplicaId::new(2)),
    );
    // A leader outside the placement prefers the fit replica, but does not wait for one.
    check(
        &view,
        &placement(&[2, 3], Some(3)),
        &MembershipStep::TransferLeadership(ReplicaId::new(2)),
    );
    view.unfit = ids(&[2, 3]);
    check(
        &view,
        &placement(&[2, 3], Some(3)),
        &MembershipStep::TransferLeadership(ReplicaId::new(3)),
    );
}

#[test]
fn a_leader_outside_the_placement_waits_for_a_probation_unless_it_is_leaving() {
    let transfer = |to| MembershipStep::TransferLeadership(ReplicaId::new(to));
    let failed =
        |voters| GroupView { unfit: ids(&[2, 3]), on_probation: ids(&[2]), ..view(voters, &[]) };
    let target = placement(&[2], Some(2));
    check(&failed(&[1, 2]), &target, &MembershipStep::Wait);
    check(&GroupView { draining: ids(&[1]), ..failed(&[1, 2]) }, &target, &transfer(2));
    check(&GroupView { on_probation: ids(&[]), ..failed(&[1, 2]) }, &target, &transfer(2));
    check(&failed(&[1, 2, 3]), &placement(&[2, 3], Some(2)), &transfer(3));
}

#[test]
fn the_planned_leader_takes_over_before_the_membership_changes() {
    let target = placement(&[1, 2, 4], Some(2));
    let transfer = MembershipStep::TransferLeadership(ReplicaId::new(2));
    check(&view(&[1, 2, 3], &[]), &target, &transfer);
    let mut catching_up = behind(view(&[1, 2, 3], &[4]), 4);
    check(&catching_up, &target, &transfer);
    catching_up.unfit = ids(&[2]);
    check(&catching_up, &target, &MembershipStep::Wait);
    // With an older cluster map, the next leader must not return the leadership.
    catching_up.unfit.clear();
    catching_up.epoch = epoch(4);
    check(&catching_up, &target, &replace_voters(&[1, 2, 3], &[]));
}

#[test]
fn any_fit_voter_can_succeed_a_leader() {
    let fit = |view: &GroupView, placement: &Placement| {
        view.successors(&next_step(view, placement), placement).fit.map(ReplicaId::number)
    };
    let target = placement(&[1, 2, 4], Some(4));
    let mut view = behind(view(&[1, 2, 3], &[4]), 4);
    check(&view, &target, &MembershipStep::Wait);
    assert_eq!(fit(&view, &target), Some(2));
    assert_eq!(fit(&view, &placement(&[1, 2, 3], Some(3))), Some(3));
    assert_eq!(fit(&view, &placement(&[1, 2, 4], Some(1))), Some(2));
    view.unfit = ids(&[2]);
    assert_eq!(fit(&view, &target), Some(3));
    view.unfit = ids(&[2, 3]);
    assert_eq!(fit(&view, &target), None);
    // Not even an unfinished membership change delays it.
    (view.unfit, view.committed, view.epoch) = (ids(&[3]), false, epoch(4));
    assert_eq!(fit(&view, &target), Some(2));
}

#[test]
fn a_group_never_shrinks_to_voters_that_are_behind() {
    let view = behind(behind(view(&[1, 2, 3, 4, 5], &[]), 2), 3);
    check(&view, &placement(&[1, 2, 3], Some(1)), &MembershipStep::Wait);
}

#[test]
fn learners_outside_the_placement_are_removed() {
    let target = placement(&[1, 2, 3], Some(1));
    check(&view(&[1, 2, 3], &[9]), &target, &replace_voters(&[1, 2, 3], &[9]));
}
