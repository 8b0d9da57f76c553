//! A search through all orders of a few faults and of the steps of a cluster: four machines, one partition, one write.
//!
//! [`decide`], [`plan`], [`next_step`], the rules of [`members`] and the changes of the map are the real ones. The [`controller`] has its
//! own search. A commit of Raft is one step of any quorum, so a change of the voters takes up to three: learners, the joint
//! configuration, and its end. One machine is slow: it joins and gets maps late, loads for long, misses entries, and its answers may be
//! old or lost.
//!
//! Each state from which the partition can serve must also be able to settle, with all replicas and without dead members.
//!
//! A change of the number of replicas counts as a fault. Each single fault and some pairs are searched.
//! `SCALE=100` searches all pairs of faults, and single faults without [pruning](World::prune).

mod controller;
mod world;

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasherDefault, Hasher};
use std::rc::Rc;

use self::world::{Fault, Mistake, Rules, Step, Violation, World};
use crate::LostMajority;
use crate::PersistenceMode::{self, Always, EverySecond, Off};

const CONTINUING: Rules = Rules { lost_majority: LostMajority::Continue, ..Rules::CURRENT };

type Table<K, V> = HashMap<K, V, BuildHasherDefault<WordHasher>>;

/// A state has about a hundred small fields, for which the default hasher is slow.
#[derive(Default)]
struct WordHasher(u64);

impl Hasher for WordHasher {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&it| self.write_u64(it.into()));
    }

    #[inline]
    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    #[inline]
    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    #[inline]
    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Returns the number of states, or the shortest way to a violation.
fn search(
    mode: PersistenceMode,
    rules: Rules,
    faults: &[Fault],
) -> Result<usize, (Violation, Vec<Step>)> {
    let mut world = World::new(mode, rules, faults);
    let mut states = Vec::from_iter(world.first_states().into_iter().map(Rc::new));
    let mut numbers: Table<_, _> = states.iter().cloned().zip(0..).collect();
    let mut reached_by: Vec<Option<(usize, Step)>> = vec![None; states.len()];
    let mut repaired_from = vec![Vec::new(); states.len()];
    let way_to = |reached_by: &[Option<(usize, Step)>], number: usize| {
        let steps = std::iter::successors(reached_by[number], |&(before, _)| reached_by[before]);
        steps.map(|(_, step)| step).collect::<Vec<_>>().into_iter().rev().collect()
    };
    let mut number = 0;
    while let Some(state) = states.get(number).cloned() {
        world.check(&state).map_err(|it| (it, way_to(&reached_by, number)))?;
        for (step, next) in world.successors(&state) {
            let next_number = *numbers.entry(Rc::new(next)).or_insert_with_key(|next| {
                states.push(Rc::clone(next));
                reached_by.push(Some((number, step)));
                repaired_from.push(Vec::new());
                states.len() - 1
            });
            if !matches!(step, Step::Fault(..)) {
                repaired_from[next_number].push(number);
            }
        }
        number += 1;
    }

    let can_serve = can_reach(states.iter().map(|it| world.serves(it)).collect(), &repaired_from);
    let can_settle = can_reach(
        states.iter().map(|it| world.is_settled(it) || world.may_stay_unsettled(it)).collect(),
        &repaired_from,
    );
    for (number, state) in states.iter().enumerate() {
        if !can_serve[number] && world.must_serve(state) {
            return Err((Violation::NeverServes, way_to(&reached_by, number)));
        } else if can_serve[number] && !can_settle[number] {
            return Err((Violation::NeverSettles, way_to(&reached_by, number)));
        }
    }
    Ok(states.len())
}

/// Also marks the states that reach a marked one without a further fault.
fn can_reach(mut is_marked: Vec<bool>, repaired_from: &[Vec<usize>]) -> Vec<bool> {
    let mut open = VecDeque::from_iter((0..is_marked.len()).filter(|&it| is_marked[it]));
    while let Some(number) = open.pop_front() {
        let earlier = repaired_from[number].iter().copied();
        open.extend(earlier.filter(|&it| !std::mem::replace(&mut is_marked[it], true)));
    }
    is_marked
}

fn assert_safe(mode: PersistenceMode, rules: Rules, faults: &[Fault]) {
    match search(mode, rules, faults) {
        Ok(count) => println!("{mode}, {faults:?}: {count} states"),
        Err((violation, steps)) => panic!("{mode}, {rules:?}: {violation:?} after {steps:?}"),
    }
}

/// All sets of this many faults, with repetition.
fn sets(kinds: &[Fault], count: usize) -> Vec<Vec<Fault>> {
    let Some(rest) = count.checked_sub(1) else { return vec![Vec::new()] };
    let with_first = |first: usize| {
        sets(&kinds[first..], rest).into_iter().map(move |it| [&[kinds[first]], &it[..]].concat())
    };
    (0..kinds.len()).flat_map(with_first).collect()
}

fn assert_all_sets_safe(mode: PersistenceMode) {
    let count = if scatterhoard_scale::is_long() { 2 } else { 1 };
    for faults in (1..=count).flat_map(|it| sets(&Fault::ALL, it)) {
        assert_safe(mode, Rules::CURRENT, &faults);
        assert_safe(mode, CONTINUING, &faults);
    }
}

/// Checks that the faults are safe, and that the search finds the violation with these wrong rules.
fn assert_rule_needed(mode: PersistenceMode, wrong: Rules, faults: &[Fault], expected: Violation) {
    assert_eq!(search(mode, wrong, faults).map_err(|(violation, _)| violation), Err(expected));
    assert_safe(mode, Rules { lost_majority: wrong.lost_majority, ..Rules::CURRENT }, faults);
}

#[test]
fn no_order_of_faults_loses_a_write_in_the_mode_always() {
    assert_all_sets_safe(Always);
}

#[test]
fn no_order_of_faults_loses_a_write_that_a_file_has() {
    assert_all_sets_safe(EverySecond);
}

#[test]
fn no_order_of_faults_loses_a_write_that_a_replica_has() {
    assert_all_sets_safe(Off);
}

#[test]
fn a_restarted_node_and_a_running_one_serve_without_the_third() {
    let wrong = Rules { version: 2, ..Rules::CURRENT };
    assert_rule_needed(Always, wrong, &[Fault::Kill, Fault::Restart], Violation::NeverServes);
}

#[test]
fn a_disk_that_is_lost_after_a_recovery_has_no_only_copy() {
    let wrong = Rules { awaits_voters: false, ..CONTINUING };
    let faults = [Fault::RestartTwo, Fault::LoseDisk];
    assert_rule_needed(Always, wrong, &faults, Violation::WriteInNoCopy);
}

#[test]
fn a_higher_minimum_of_replicas_rejects_no_write() {
    let wrong = Rules { defers_minimum: false, ..Rules::CURRENT };
    assert_rule_needed(Off, wrong, &[Fault::MoreReplicas], Violation::RejectsWrites);
    assert_safe(Always, Rules::CURRENT, &[Fault::FewerReplicas, Fault::MoreReplicas]);
}

#[test]
fn a_recovered_partition_with_folders_acknowledges_no_write_alone() {
    let wrong = Rules { version: 3, ..Rules::CURRENT };
    assert_rule_needed(EverySecond, wrong, &[Fault::RestartTwo], Violation::SoleCopyAcknowledges);
}

#[test]
fn two_of_three_folders_continue_after_a_power_cut_with_each_saved_write() {
    let wrong = Rules { version: 3, ..Rules::CURRENT };
    assert_rule_needed(EverySecond, wrong, &[Fault::PowerCut], Violation::NeverServes);
    let wrong = Rules { mistake: Some(Mistake::OneDiskConfirms), ..Rules::CURRENT };
    assert_rule_needed(EverySecond, wrong, &[Fault::PowerCut], Violation::LeaderLacksWrite);
}

#[test]
fn no_setting_replaces_a_generation_that_can_commit() {
    for mistake in [Mistake::OnlyLastPlacementCounts, Mistake::SilenceCounts] {
        let wrong = Rules { mistake: Some(mistake), ..CONTINUING };
        let faults = [Fault::MoreReplicas, Fault::CutOff];
        assert_rule_needed(Off, wrong, &faults, Violation::ReplacedGenerationCommits);
    }
    assert_safe(Off, CONTINUING, &[Fault::Restart, Fault::CutOff]);
}

#[test]
fn only_the_setting_gives_up_a_write_of_a_live_majority() {
    let wrong = Rules { mistake: Some(Mistake::SettingIsIgnored), ..Rules::CURRENT };
    assert_rule_needed(
        EverySecond,
        wrong,
        &[Fault::Restart, Fault::CutOff],
        Violation::LeaderLacksWrite,
    );
}

#[test]
fn a_copy_of_an_earlier_generation_is_not_served() {
    let wrong = Rules { version: 3, ..Rules::CURRENT };
    let faults = [Fault::TwoReplicas, Fault::CutOff, Fault::Restart];
    assert_rule_needed(Off, wrong, &faults, Violation::OutdatedCopyServes);
}

#[test]
fn a_replica_stands_in_for_a_stopped_one_only_if_it_is_not_behind() {
    let wrong = Rules { mistake: Some(Mistake::LastPositionIsIgnored), ..Rules::CURRENT };
    assert_rule_needed(
        Off,
        wrong,
        &[Fault::CleanRestart, Fault::CutOff],
        Violation::LeaderLacksWrite,
    );
}

#[test]
fn the_dead_members_of_a_crash_loop_do_not_stay() {
    let wrong = Rules { mistake: Some(Mistake::EachDeadMemberCounts), ..Rules::CURRENT };
    assert_rule_needed(Off, wrong, &[Fault::CrashLoop], Violation::NeverSettles);
}

#[test]
fn a_leaving_node_is_not_removed_before_its_handover() {
    let wrong = Rules { mistake: Some(Mistake::RemovedBeforeHandover), ..Rules::CURRENT };
    assert_rule_needed(Off, wrong, &[Fault::FewerReplicas, Fault::Leave], Violation::WriteInNoCopy);
}

#[test]
fn a_recovery_relies_on_joint_configurations() {
    let wrong = Rules { mistake: Some(Mistake::JointIsSkipped), ..Rules::CURRENT };
    let faults = [Fault::TwoReplicas, Fault::FewerReplicas, Fault::Restart];
    assert_rule_needed(Always, wrong, &faults, Violation::ReplacedGenerationCommits);
}

/// Repeats the search with further pairs of faults.
mod long {
    use super::*;

    #[test]
    fn a_survivor_that_leaves_keeps_its_generation() {
        let wrong = Rules { keeps_initial_replica: false, ..Rules::CURRENT };
        let faults = [Fault::RestartTwo, Fault::Leave];
        assert_rule_needed(EverySecond, wrong, &faults, Violation::ReplacedGenerationCommits);
        assert_safe(EverySecond, Rules { version: 2, ..Rules::CURRENT }, &faults);
    }

    #[test]
    fn a_recovery_is_safe_while_the_number_of_replicas_changes() {
        for change in [Fault::MoreReplicas, Fault::FewerReplicas] {
            for (mode, fault) in [
                (Always, Fault::Restart),
                (Always, Fault::Kill),
                (Always, Fault::LoseDisk),
                (EverySecond, Fault::RestartTwo),
                (Off, Fault::Restart),
            ] {
                assert_safe(mode, Rules::CURRENT, &[change, fault]);
            }
        }
    }
}
