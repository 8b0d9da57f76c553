//! Failures just after a change of the voters, when only a copy from before its end is left.

use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_ring::PersistenceMode::Always;
use scatterhoard_tests::sim::DiskFault::{NewPartitionFiles, Stalled};
use scatterhoard_tests::sim::Outage::PowerCut;

use super::{SECOND, Scenario, builder, seed};

fn with_two_voters() -> (Scenario, Vec<usize>) {
    let cluster = builder(5, Always).replicas(2).partitions(1).build(seed());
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
    let (mut it, voters) = with_two_voters();
    voters.iter().for_each(|&node| it.cluster.hold_tasks_at(node, Failpoint::BeforeDrop));
    it.cluster.set_replicas(1, 1, 1).unwrap();
    it.cluster.wait_until("one voter is left", |it| voters.iter().any(|&n| it.is_sole_voter(n)));
    it.make_durable();
    let (last, removed): (Vec<_>, Vec<_>) =
        voters.iter().partition(|&&node| it.cluster.is_sole_voter(node));
    verify_after_return_of(removed[0], &last, it);
}

#[test]
fn the_file_of_a_voter_that_missed_a_promotion_does_not_replace_the_other_two() {
    let (mut it, voters) = with_two_voters();
    let spares = Vec::from_iter(it.cluster.nodes().into_iter().filter(|it| !voters.contains(it)));
    spares.iter().for_each(|&node| it.cluster.disk(node).fail(NewPartitionFiles));
    it.cluster.set_replicas(1, 3, 1).unwrap();
    it.cluster.wait_until("a learner is added", |it| it.voters_of("a").len() == 3);
    it.cluster.wait(SECOND / 2);
    let leader = it.cluster.leader_of("a");
    let follower = voters.into_iter().find(|&node| node != leader).unwrap();
    it.cluster.disk(follower).fail(Stalled);
    spares.iter().for_each(|&node| it.cluster.disk(node).repair());
    it.cluster.wait(3 * SECOND);
    let others = Vec::from_iter(holders(&mut it).into_iter().filter(|&node| node != follower));
    verify_after_return_of(follower, &others, it);
}
