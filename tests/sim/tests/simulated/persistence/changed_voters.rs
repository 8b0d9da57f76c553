//! Failures during a change of the voters, or just after it.

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::PersistenceMode::{Always, EverySecond};
use scatterhoard_sim::DiskFault::{NewPartitionFiles, Stalled, Writes};
use scatterhoard_sim::Outage::PowerCut;

use super::{SECOND, Scenario, builder, sample, seed};

fn with_two_voters(count: usize) -> (Scenario, Vec<usize>) {
    let cluster = builder(count, Always).replicas(2).partitions(1).build(seed());
    let mut it = Scenario::with(cluster, Always);
    let voters = holders(&mut it);
    assert_eq!(voters.len(), 2);
    (it, voters)
}

fn holders(it: &mut Scenario) -> Vec<usize> {
    it.cluster.voters_of("a").into_iter().map(|(node, _)| node).collect()
}

/// Cuts the power of all replicas. One returns at once, and the others after several times `--replace-after`.
fn verify_after_return_of(first: usize, others: &[usize], mut it: Scenario) {
    it.end(&[&[first], others].concat(), PowerCut);
    it.cluster.disk(first).repair();
    it.start(&[first]);
    it.cluster.wait(20 * SECOND);
    it.start(others);
    it.verify();
}

#[test]
fn the_file_of_a_removed_voter_does_not_replace_the_last_one() {
    let (mut it, voters) = with_two_voters(5);
    voters.iter().for_each(|&node| it.cluster.hold_tasks_at(node, Failpoint::BeforeDrop));
    it.cluster.set_replicas(1, 1, 1).unwrap();
    it.cluster.wait_until("one voter is left", |it| voters.iter().any(|&n| it.is_sole_voter(n)));
    it.make_durable();
    let (last, removed): (Vec<_>, Vec<_>) =
        voters.iter().partition(|&&node| it.cluster.is_sole_voter(node));
    verify_after_return_of(removed[0], &last, it);
}

/// Returns the two voters, the leader first. The learner has no file yet, but its disk works again.
fn before_a_promotion(count: usize) -> (Scenario, [usize; 2]) {
    let (mut it, voters) = with_two_voters(count);
    let spares = Vec::from_iter(it.cluster.nodes().into_iter().filter(|it| !voters.contains(it)));
    spares.iter().for_each(|&node| it.cluster.disk(node).fail(NewPartitionFiles));
    it.cluster.set_replicas(1, 3, 1).expect("the controller works");
    it.cluster.wait_until("a learner is added", |it| it.voters_of("a").len() == 3);
    it.cluster.wait(SECOND / 2);
    let leader = it.cluster.leader_of("a");
    let follower = voters.into_iter().find(|&node| node != leader).expect("two vote");
    spares.iter().for_each(|&node| it.cluster.disk(node).repair());
    (it, [leader, follower])
}

#[test]
fn the_file_of_a_voter_that_missed_a_promotion_does_not_replace_the_other_two() {
    let (mut it, [_, follower]) = before_a_promotion(5);
    it.cluster.disk(follower).fail(Stalled);
    it.cluster.wait(3 * SECOND);
    let others = Vec::from_iter(holders(&mut it).into_iter().filter(|&node| node != follower));
    verify_after_return_of(follower, &others, it);
}

#[test]
fn two_of_three_disks_serve_if_the_other_fails_just_before_a_promotion() {
    for (at, fault) in sample([(0, Stalled), (1, Stalled), (0, Writes), (1, Writes)]) {
        let (mut it, voters) = before_a_promotion(3);
        it.cluster.disk(voters[at]).fail(fault);
        it.cluster.wait(SECOND);
        it.appenders.verify(&mut it.cluster);
    }
}

#[test]
fn one_of_two_nodes_serves_when_the_other_leaves_with_a_failed_disk() {
    for (mode, fault) in [(Always, Writes), (Always, Stalled), (EverySecond, Writes)] {
        let mut it = Scenario::new(2, mode);
        let other = 3 - it.cluster.controller_leader();
        it.cluster.disk(other).fail(fault);
        it.cluster.wait(3 * SECOND);
        it.cluster.leave(other);
        it.cluster.wait_until("it has left", |it| it.members_known_to(3 - other) == 1);
        it.appenders.verify(&mut it.cluster);
    }
}

#[test]
fn a_lower_number_of_replicas_removes_the_voter_with_a_failed_disk() {
    let (mut it, voters) = with_two_voters(3);
    let leader = it.cluster.leader_of("a");
    let follower = voters.into_iter().find(|&node| node != leader).unwrap();
    it.cluster.disk(follower).fail(Writes);
    it.cluster.wait(3 * SECOND);
    it.cluster.set_replicas(leader, 1, 1).unwrap();
    it.cluster.wait_until("one voter is left", |it| it.is_sole_voter(leader));
    it.appenders.verify(&mut it.cluster);
}
