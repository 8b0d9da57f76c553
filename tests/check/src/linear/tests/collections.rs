//! Histories of lists, sets and sorted sets.

use proptest::prelude::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{HistoryBuilder, Plan, a_value, builder, check_agreement, mutate, plans, run};
use crate::history::CollectionCommand::{
    BlockingPopLeft, ListRange, PopLeft, PopRight, PushLeft, PushRight, SetAdd, SetContains,
    SetMembers, SetRemove, SortedAdd, SortedPopMin, SortedRange, SortedRemove, SortedScore,
};
use crate::history::{Action, Answer, CollectionCommand, Operation};
use crate::linear::{COLLECTION_WRITES_IN_DOUBT_MAX, Rules, Verdict, check_with_rules};

const BLOCKING_POP: CollectionCommand = BlockingPopLeft { timeout_ms: 100 };

impl HistoryBuilder {
    /// Adds an operation that overlaps no earlier one.
    fn then(self, command: CollectionCommand, answer: Answer) -> Self {
        let start = 10 * self.history.len() as u64;
        self.done((start, start + 1), on_key(command), answer)
    }

    fn then_in_doubt(self, command: CollectionCommand) -> Self {
        let start = 10 * self.history.len() as u64;
        self.doubtful(start, on_key(command))
    }

    fn then_list(self, elements: &[&'static str]) -> Self {
        self.then(ListRange, Answer::values(elements.iter().copied()))
    }
}

fn on_key(command: CollectionCommand) -> Action {
    Action::Collection { key: "k".into(), command }
}

fn list_ab() -> HistoryBuilder {
    builder()
        .then(PushRight("b".into()), Answer::Number(1))
        .then(PushLeft("a".into()), Answer::Number(2))
}

fn add(score: u32, member: &'static str) -> CollectionCommand {
    SortedAdd { score, member: member.into() }
}

#[test]
fn a_list_keeps_its_order_and_is_removed_with_its_last_element() {
    list_ab()
        .then_list(&["a", "b"])
        .then(PopRight, Answer::value("b"))
        .then(PopLeft, Answer::value("a"))
        .then(PopLeft, Answer::nil())
        .done((90, 91), Action::delete("k"), Answer::Bool(false))
        .assert_linearizable();
}

#[test]
fn lost_duplicated_and_reordered_elements_are_detected() {
    list_ab().then_list(&["a"]).assert_violation_at(2);
    list_ab().then_list(&["a", "b", "b"]).assert_violation_at(2);
    list_ab().then_list(&["b", "a"]).assert_violation_at(2);
    list_ab().then(PopLeft, Answer::value("b")).assert_violation_at(2);
    list_ab().then(PushRight("c".into()), Answer::Number(2)).assert_violation_at(2);
}

#[test]
fn an_element_for_two_clients_is_explained_with_its_push() {
    let explanation = list_ab()
        .done((20, 30), on_key(PopLeft), Answer::value("a"))
        .done((21, 31), on_key(BLOCKING_POP), Answer::value("a"))
        .assert_violation_at(3);
    assert!(explanation.contains("client 3: BLPOP k 0.100 → a"), "{explanation}");
    assert!(explanation.contains("a was set by operation 1: client 1: LPUSH k a"), "{explanation}");
}

#[test]
fn a_blocking_pop_may_get_a_later_element_but_takes_none_if_it_times_out() {
    let waited = |answer| {
        builder()
            .done((0, 15), on_key(BLOCKING_POP), answer)
            .then(PushLeft("a".into()), Answer::Number(1))
    };
    waited(Answer::value("a")).then_list(&[]).assert_linearizable();
    waited(Answer::value("a")).then_list(&["a"]).assert_violation_at(2);
    waited(Answer::nil()).then_list(&["a"]).assert_linearizable();
    waited(Answer::nil()).then_list(&[]).assert_violation_at(2);
    list_ab().then(BLOCKING_POP, Answer::nil()).assert_violation_at(2);
}

#[test]
fn a_pop_in_doubt_takes_at_most_one_element_and_a_refused_one_none() {
    let doubted = || list_ab().then_in_doubt(BLOCKING_POP);
    doubted().then_list(&["a", "b"]).then_list(&["b"]).assert_linearizable();
    doubted().then_list(&["a"]).assert_violation_at(3);
    doubted().then_list(&[]).assert_violation_at(3);
    list_ab().refused((20, 21), on_key(PopLeft)).then_list(&["b"]).assert_violation_at(3);
}

#[test]
fn a_push_in_doubt_adds_its_element_at_most_once() {
    let doubted = || list_ab().then_in_doubt(PushRight("c".into()));
    doubted().then_list(&["a", "b"]).then(PopRight, Answer::value("c")).assert_linearizable();
    doubted().then(PopRight, Answer::value("c")).then_list(&["a", "b", "c"]).assert_violation_at(4);
}

#[test]
fn a_set_has_each_member_once_until_it_is_removed() {
    let set = || {
        builder()
            .then(SetAdd("b".into()), Answer::Number(1))
            .then(SetAdd("a".into()), Answer::Number(1))
    };
    let removed = || set().then(SetRemove("a".into()), Answer::Number(1));
    set()
        .then(SetAdd("a".into()), Answer::Number(0))
        .then(SetRemove("c".into()), Answer::Number(0))
        .then(SetContains("b".into()), Answer::Number(1))
        .then(SetMembers, Answer::values(["a", "b"]))
        .assert_linearizable();
    set().then(SetAdd("a".into()), Answer::Number(1)).assert_violation_at(2);
    set().then(SetMembers, Answer::values(["a"])).assert_violation_at(2);
    set().then(SetMembers, Answer::values(["a", "a", "b"])).assert_violation_at(2);
    removed().then(SetMembers, Answer::values(["b"])).assert_linearizable();
    removed().then(SetContains("a".into()), Answer::Number(1)).assert_violation_at(3);
}

#[test]
fn a_sorted_set_is_ordered_by_the_latest_scores_and_then_by_members() {
    let sorted = || {
        builder()
            .then(add(1, "a"), Answer::Number(1))
            .then(add(9, "c"), Answer::Number(1))
            .then(add(9, "b"), Answer::Number(1))
            .then(add(10, "a"), Answer::Number(0))
    };
    sorted()
        .then(SortedRange, Answer::values(["b", "9", "c", "9", "a", "10"]))
        .then(SortedPopMin, Answer::values(["b", "9"]))
        .then(SortedScore("b".into()), Answer::nil())
        .then(SortedRemove("c".into()), Answer::Number(1))
        .then(SortedRange, Answer::values(["a", "10"]))
        .assert_linearizable();
    sorted().then(SortedScore("a".into()), Answer::value("1")).assert_violation_at(4);
    sorted().then(SortedPopMin, Answer::values(["c", "9"])).assert_violation_at(4);
    sorted().then(SortedRange, Answer::values(["b", "9", "a", "10"])).assert_violation_at(4);
}

/// Returns one of the six commands of one of the three types.
fn command(kind: usize, choice: usize, member: &str, score: u32) -> CollectionCommand {
    let member = || member.to_owned().into();
    let (set, sort) = (SetAdd(member()), SortedAdd { score, member: member() });
    let remove = SetRemove(member());
    let commands = [
        [PushLeft(member()), PushRight(member()), PopLeft, PopRight, BLOCKING_POP, ListRange],
        [set.clone(), set, remove.clone(), remove, SetContains(member()), SetMembers],
        [
            sort.clone(),
            sort,
            SortedRemove(member()),
            SortedPopMin,
            SortedScore(member()),
            SortedRange,
        ],
    ];
    commands[kind][choice].clone()
}

fn collection_plans() -> impl Strategy<Value = Vec<Plan>> {
    (0..3usize).prop_flat_map(|kind| {
        let action =
            (0..13usize, a_value(), 0..3u32).prop_map(
                move |(choice, member, score)| match choice {
                    12 => Action::delete("k"),
                    _ => on_key(command(kind, choice / 2, member, score)),
                },
            );
        plans(action, 7)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1000) })]

    #[test]
    fn the_search_agrees_with_brute_force_for_collections(
        plans in collection_plans(),
        which in 0..7usize,
        value in a_value(),
        number in 0..3i64,
    ) {
        let mut history = run(&plans, &["k"], 30);
        check_agreement(&Rules::default(), &history)?;
        mutate(&mut history, which, value, number);
        check_agreement(&Rules::default(), &history)?;
    }
}

/// 200 operations, of which about four overlap. The writes in doubt are early, so they can affect all others.
fn busy_history(kind: usize, seed: u64) -> Vec<Operation> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut in_doubt_count = 0;
    let plan = |index: u32| {
        let member = if kind == 0 { index } else { rng.random_range(0..4) }.to_string();
        let action = on_key(command(kind, rng.random_range(0..6), &member, rng.random()));
        let is_in_doubt =
            !action.is_read() && in_doubt_count < COLLECTION_WRITES_IN_DOUBT_MAX && rng.random();
        in_doubt_count += usize::from(is_in_doubt);
        let roll = if is_in_doubt { rng.random_range(0..2) } else { 99 };
        Plan { action, before: rng.random_range(0..40), after: rng.random_range(0..40), roll }
    };
    run(&(0..200).map(plan).collect::<Vec<_>>(), &["k"], 2)
}

#[test]
fn a_busy_collection_with_the_most_writes_in_doubt_needs_a_small_part_of_the_search_limit() {
    let rules = Rules { work_max: Rules::default().work_max / 20, ..Rules::default() };
    for (kind, seed) in (0..3).flat_map(|kind| (0..10).map(move |seed| (kind, seed))) {
        let verdict = check_with_rules(&rules, &busy_history(kind, seed));
        assert!(verdict.is_linearizable(), "kind {kind}, seed {seed}: {verdict}");
    }
}

#[test]
fn an_invented_element_at_the_end_of_a_busy_list_is_detected() {
    let history = HistoryBuilder { history: busy_history(0, 1) }
        .done((9000, 9001), on_key(PopLeft), Answer::value("invented"))
        .history;
    let verdict = check_with_rules(&Rules::default(), &history);
    assert!(matches!(&verdict, Verdict::Violation(it) if it.culprit == 200), "{verdict}");
}
