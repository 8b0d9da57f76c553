//! The table for every input, and the cases that need cluster version 3.

use super::with_folders::{file, restarted, starts_at, status, three_nodes, waits_for};
use crate::PersistenceMode::{Always, EverySecond};
use crate::fixture::{apply_change, node, partition, set_placement};
use crate::recovery::*;
use crate::{ClusterVersion, Versions};

fn all_facts() -> impl Iterator<Item = Facts> {
    let quorums = [Quorum::Present, Quorum::Stalled, Quorum::Divided, Quorum::Missing];
    let finals = [Proof::Enough, Proof::EnoughAfterRetiring, Proof::TooFew];
    (0..4 * 3 * 3 * 16).map(move |it: usize| Facts {
        quorum: quorums[it / 144],
        finals: finals[it / 48 % 3],
        over: finals[it / 16 % 3],
        permits_loss: it & 8 != 0,
        has_absent: it & 1 != 0,
        is_due: it & 2 != 0,
        has_doubt: it & 4 != 0,
    })
}

#[test]
fn each_action_is_taken_exactly_if_its_condition_holds() {
    for facts in all_facts() {
        let Facts { quorum, has_absent, finals, over, permits_loss, is_due, has_doubt } = facts;
        let (is_complete, is_incomplete) =
            (quorum == Quorum::Missing && !has_absent, quorum == Quorum::Missing && has_absent);
        let may_retire =
            matches!(quorum, Quorum::Stalled | Quorum::Divided) || is_incomplete && is_due;
        let retires = may_retire && finals == Proof::EnoughAfterRetiring;
        let lacks_writes = is_incomplete && finals == Proof::TooFew;
        let may_lose = lacks_writes && over != Proof::TooFew && permits_loss && !has_doubt;
        let conditions = [
            (Action::Continue, quorum != Quorum::Missing && !retires),
            (Action::Retire, retires),
            (Action::RecoverFromAll, is_complete && !has_doubt),
            (Action::AskAboutDoubt, is_complete && has_doubt),
            (Action::AskAboutAbsent, lacks_writes && !may_lose),
            (Action::ExpectWrites, may_lose && !is_due),
            (Action::RetireAll, may_lose && is_due && over == Proof::EnoughAfterRetiring),
            (Action::RecoverWithLoss, may_lose && is_due && over == Proof::Enough),
            (Action::Expect, is_incomplete && finals != Proof::TooFew && !is_due),
            (Action::RecoverFromFinals, is_incomplete && finals == Proof::Enough && is_due),
        ];
        for (expected, holds) in conditions {
            assert_eq!(action(facts) == expected, holds, "{expected:?} for {facts:?}");
        }
    }
}

fn version_3(mode: PersistenceMode) -> ClusterMap {
    let mut map = three_nodes(mode);
    map.members.values_mut().for_each(|it| it.version = "0.1.2+v1-3.disk".to_owned());
    map.versions = Versions::at(ClusterVersion::new(3));
    map
}

/// Makes a node answer with a replica of the controller that votes, and has a log of this length.
fn add_running(evidence: &mut Evidence, map: &ClusterMap, of: u64, index: u64) {
    let copy = file(map, of, index);
    evidence.ended.remove(&node(of));
    evidence.replicas.insert(node(of), vec![ReplicaInfo { votes: true, ..copy.replica.clone() }]);
    let folder =
        FolderInfo { processes: [node(of)].into(), copies: vec![copy], ..Default::default() };
    evidence.folders.insert(node(of), folder);
}

/// Node 1 has restarted, 2 runs, and 3 is silent.
fn one_of_each(map: &ClusterMap) -> Evidence {
    let mut evidence = restarted(map, &[(1, 5)]);
    evidence.ended.remove(&node(3));
    add_running(&mut evidence, map, 2, 6);
    evidence
}

fn retires(map: &ClusterMap, numbers: &[u64], is_stalled: bool) -> Decision {
    let is_named = |it: &Replica| numbers.contains(&it.node.number());
    let replicas = map.controller.replicas.iter().copied().filter(is_named).collect();
    Decision::Retire { replicas, is_stalled }
}

#[test]
fn a_running_replica_retires_if_a_final_file_completes_the_majority() {
    let map = version_3(Always);
    let mut evidence = one_of_each(&map);
    assert_eq!(status(&map, &evidence), retires(&map, &[2], false));
    evidence.replicas.get_mut(&node(2)).unwrap()[0].votes = false;
    assert_eq!(status(&map, &evidence), starts_at(2));
    assert_eq!(status(&three_nodes(Always), &evidence), waits_for(&[3]), "in version 2");
}

#[test]
fn in_everysec_a_file_is_final_only_after_a_clean_stop() {
    let map = version_3(EverySecond);
    let mut evidence = one_of_each(&map);
    assert_eq!(status(&map, &evidence), waits_for(&[3]));
    evidence.folders.get_mut(&node(11)).unwrap().copies[0].is_final = true;
    assert_eq!(status(&map, &evidence), retires(&map, &[2], false));
}

#[test]
fn nothing_retires_while_a_quorum_answers_or_too_few_copies_can_be_final() {
    let map = version_3(Always);
    let mut two = Evidence::default();
    add_running(&mut two, &map, 2, 6);
    assert_eq!(status(&map, &two), waits_for(&[1, 3]));
    add_running(&mut two, &map, 1, 5);
    assert_eq!(status(&map, &two), Decision::Continue);
}

#[test]
fn a_quorum_that_needs_a_failed_disk_retires_if_a_voter_has_ended() {
    let map = version_3(Always);
    let mut evidence = one_of_each(&map);
    add_running(&mut evidence, &map, 3, 6);
    assert_eq!(status(&map, &evidence), Decision::Continue);
    evidence.folders.get_mut(&node(3)).unwrap().is_failing = true;
    assert_eq!(status(&map, &evidence), retires(&map, &[2, 3], true));
}

#[test]
fn a_change_that_needs_failed_disks_retires_only_if_a_recovery_can_be_committed() {
    let mut map = version_3(Always);
    apply_change(&mut map, set_placement(partition(0), &[1, 2], None));
    let pair = map.placement(partition(0)).unwrap().clone();
    let halves = vec![pair.replicas.iter().map(|it| (it.id, it.node)).collect()];
    let voters = Configuration { epoch: pair.epoch, halves };
    let mut evidence = Evidence::default();
    (1..=3).for_each(|number| add_running(&mut evidence, &map, number, 6));
    for replica in &pair.replicas {
        let infos = evidence.replicas.get_mut(&replica.node).unwrap();
        let configurations = vec![voters.clone()];
        infos.push(ReplicaInfo {
            group: partition(0),
            replica: replica.id,
            configurations,
            ..infos[0].clone()
        });
    }
    evidence.folders.get_mut(&node(2)).unwrap().is_failing = true;
    assert_eq!(decide(&map, partition(0), &evidence), Some(Decision::Continue));

    apply_change(&mut map, set_placement(partition(0), &[1], None));
    let retire = Decision::Retire { replicas: pair.replicas, is_stalled: true };
    assert_eq!(decide(&map, partition(0), &evidence), Some(retire));

    apply_change(&mut map, set_placement(GroupId::Controller, &[1], None));
    evidence.folders.get_mut(&node(3)).unwrap().is_failing = true;
    assert_eq!(status(&map, &evidence), Decision::Continue);
    assert_eq!(decide(&map, partition(0), &evidence), Some(Decision::Continue));
}

#[test]
fn half_of_the_voters_of_a_partition_suffice_when_the_others_were_silent_for_long() {
    let mut map = version_3(EverySecond);
    apply_change(&mut map, set_placement(partition(0), &[2, 3], None));
    let placement = map.placement(partition(0)).unwrap();
    let halves = vec![placement.replicas.iter().map(|it| (it.id, it.node)).collect()];
    let replica = Replica { id: placement.replica_on(node(2)).unwrap(), node: node(2) };
    let mut evidence = Evidence::default();
    add_running(&mut evidence, &map, 1, 6);
    add_running(&mut evidence, &map, 2, 6);
    let info = &mut evidence.replicas.get_mut(&node(2)).unwrap()[0];
    (info.group, info.replica) = (partition(0), replica.id);
    info.configurations = vec![Configuration { epoch: placement.epoch, halves }];
    let decision = |evidence: &Evidence| decide(&map, partition(0), evidence).unwrap();
    assert_eq!(decision(&evidence), Decision::Wait(Reason::Expected([node(3)].into())));
    evidence.leaderless_for = Duration::from_millis(map.settings.replace_after_ms.into());
    assert_eq!(
        decision(&evidence),
        Decision::Retire { replicas: vec![replica], is_stalled: false }
    );
}
