mod collections;

use proptest::prelude::*;

use super::{Rules, Verdict, brute, check, check_with_rules, model};
use crate::history::{Action, Answer, Operation, Outcome, Recorder};

/// Builder for handwritten histories.
#[derive(Default)]
struct HistoryBuilder {
    history: Vec<Operation>,
}

impl HistoryBuilder {
    fn done(self, window: (u64, u64), action: Action, answer: Answer) -> Self {
        self.push(window.0, action, Outcome::Done { answer, at: window.1 })
    }

    fn refused(self, window: (u64, u64), action: Action) -> Self {
        self.push(window.0, action, Outcome::Refused { at: window.1 })
    }

    fn doubtful(self, invoked: u64, action: Action) -> Self {
        self.push(invoked, action, Outcome::Unknown)
    }

    fn set(self, window: (u64, u64), value: &'static str) -> Self {
        self.done(window, Action::set("k", value), Answer::Done)
    }

    fn reads(self, window: (u64, u64), value: &'static str) -> Self {
        self.done(window, Action::get("k"), Answer::value(value))
    }

    fn reads_nothing(self, window: (u64, u64)) -> Self {
        self.done(window, Action::get("k"), Answer::nil())
    }

    fn push(mut self, invoked: u64, action: Action, outcome: Outcome) -> Self {
        let client = u32::try_from(self.history.len()).unwrap();
        self.history.push(Operation { client, action, invoked, outcome });
        self
    }

    #[track_caller]
    fn assert_linearizable(self) {
        let verdict = check(&self.history);
        assert!(verdict.is_linearizable(), "{verdict}");
        assert!(brute::is_linearizable(&Rules::default(), &self.history));
    }

    /// Asserts that the history is not linearizable, and that the answer at this position is the first that
    /// shows it.
    #[track_caller]
    fn assert_violation_at(self, culprit: usize) -> String {
        assert!(!brute::is_linearizable(&Rules::default(), &self.history));
        match check(&self.history) {
            Verdict::Violation(violation) => {
                assert_eq!(violation.culprit, culprit, "{}", violation.explanation);
                violation.explanation
            }
            verdict => panic!("{verdict}"),
        }
    }
}

fn builder() -> HistoryBuilder {
    HistoryBuilder::default()
}

#[test]
fn an_empty_history_is_linearizable() {
    builder().assert_linearizable();
}

#[test]
fn concurrent_operations_may_take_effect_in_any_order() {
    builder()
        .set((0, 6), "a")
        .set((5, 15), "b")
        .reads((7, 8), "b")
        .reads((12, 20), "a")
        .assert_violation_at(3);
    builder()
        .set((0, 14), "a")
        .set((5, 15), "b")
        .reads((6, 7), "b")
        .reads((12, 20), "a")
        .assert_linearizable();
    builder().set((0, 10), "a").reads_nothing((1, 2)).reads((3, 4), "a").assert_linearizable();
    builder().set((0, 10), "a").reads((3, 4), "a").reads_nothing((2, 5)).assert_linearizable();
}

#[test]
fn operations_that_touch_are_concurrent() {
    builder().set((0, 5), "a").reads_nothing((5, 6)).assert_linearizable();
    builder().set((0, 5), "a").reads_nothing((6, 7)).assert_violation_at(1);
}

#[test]
fn a_write_in_doubt_may_take_effect_later_or_never() {
    builder()
        .set((0, 1), "a")
        .doubtful(2, Action::set("k", "b"))
        .reads((3, 4), "a")
        .assert_linearizable();
    let late = || builder().doubtful(0, Action::set("k", "b")).set((1, 2), "a").reads((3, 4), "a");
    late().reads((5, 6), "b").assert_linearizable();
    late().reads((5, 6), "b").reads((7, 8), "a").assert_violation_at(4);
}

#[test]
fn a_write_in_doubt_does_not_take_effect_before_it_was_sent() {
    builder().reads((0, 1), "a").doubtful(2, Action::set("k", "a")).assert_violation_at(0);
}

#[test]
fn a_stale_read_is_detected() {
    let text =
        builder().set((0, 1), "old").set((2, 3), "new").reads((4, 5), "old").assert_violation_at(2);
    assert!(text.contains("operation 2 fits no order"), "{text}");
    assert!(text.contains("old was set by operation 0"), "{text}");
    assert!(text.contains('├'), "{text}");
}

#[test]
fn a_read_does_not_return_an_older_value_than_the_last_one() {
    builder()
        .set((0, 1), "a")
        .set((2, 20), "b")
        .reads((3, 4), "b")
        .reads((5, 6), "a")
        .assert_violation_at(3);
}

#[test]
fn a_lost_acknowledged_write_is_detected() {
    builder().set((0, 1), "a").reads_nothing((2, 3)).assert_violation_at(1);
}

#[test]
fn a_refused_write_never_takes_effect() {
    let refused = || builder().set((0, 1), "a").refused((2, 3), Action::set("k", "b"));
    refused().reads((4, 5), "a").assert_linearizable();
    let text = refused().reads((4, 5), "b").assert_violation_at(2);
    assert!(text.contains("REFUSED"), "{text}");
}

#[test]
fn refused_operations_change_nothing() {
    let start = |action| builder().set((0, 1), "7").refused((2, 3), action);
    start(Action::incr("k", 1)).reads((4, 5), "7").assert_linearizable();
    start(Action::incr("k", 1)).reads((4, 5), "8").assert_violation_at(2);
    start(Action::delete("k")).reads((4, 5), "7").assert_linearizable();
    start(Action::delete("k")).reads_nothing((4, 5)).assert_violation_at(2);
    start(Action::append("k", "8")).reads((4, 5), "78").assert_violation_at(2);
    start(Action::swap("k", "8")).reads((4, 5), "8").assert_violation_at(2);
}

#[test]
fn operations_in_doubt_take_effect_at_most_once() {
    let deleted = || builder().set((0, 1), "a").doubtful(2, Action::delete("k"));
    deleted().reads((3, 4), "a").reads_nothing((5, 6)).assert_linearizable();
    let again = || deleted().reads_nothing((3, 4)).set((5, 6), "b");
    again().reads((7, 8), "b").assert_linearizable();
    again().reads_nothing((7, 8)).assert_violation_at(4);
    let appended = || builder().doubtful(0, Action::append("k", "a"));
    appended().reads((1, 2), "a").assert_linearizable();
    appended().reads((1, 2), "a").reads((3, 4), "aa").assert_violation_at(2);
    let swapped = || builder().set((0, 1), "a").doubtful(2, Action::swap("k", "b"));
    swapped().set((3, 4), "c").reads((5, 6), "b").assert_linearizable();
    swapped().reads((3, 4), "b").set((5, 6), "c").reads((7, 8), "b").assert_violation_at(4);
}

#[test]
fn a_value_that_was_never_written_is_detected() {
    let text = builder().set((0, 1), "a").reads((2, 3), "z").assert_violation_at(1);
    assert!(text.contains("z was set by no operation"), "{text}");
}

#[test]
fn an_increment_is_applied_once() {
    let incr = |at, after| builder().done(at, Action::incr("k", 1), Answer::Number(after));
    incr((0, 1), 1).done((2, 3), Action::incr("k", 1), Answer::Number(3)).assert_violation_at(1);
    incr((0, 1), 1).done((2, 3), Action::incr("k", 1), Answer::Number(1)).assert_violation_at(1);
    incr((0, 9), 2).done((2, 3), Action::incr("k", 1), Answer::Number(1)).assert_linearizable();
    let doubt = || incr((0, 1), 1).doubtful(2, Action::incr("k", 1)).reads((3, 4), "1");
    doubt().reads((5, 6), "2").assert_linearizable();
    doubt().reads((5, 6), "3").assert_violation_at(3);
}

#[test]
fn an_increment_of_text_fails() {
    let failed =
        |value| builder().set((0, 1), value).done((2, 3), Action::incr("k", 1), Answer::Failed);
    failed("text").assert_linearizable();
    failed("9223372036854775807").assert_linearizable();
    failed("7").assert_violation_at(1);
}

#[test]
fn one_of_two_concurrent_conditional_sets_succeeds() {
    let claim = |value| Action::set_if_absent("k", value);
    let (yes, no) = (Answer::Bool(true), Answer::Bool(false));
    let first = || builder().done((0, 9), claim("a"), yes.clone());
    first().done((1, 8), claim("b"), no.clone()).assert_linearizable();
    first().done((1, 8), claim("b"), yes.clone()).assert_violation_at(0);
    builder().done((0, 9), claim("a"), no).assert_violation_at(0);
    first()
        .done((10, 11), Action::set_if_present("k", "b"), yes)
        .reads((12, 13), "b")
        .assert_linearizable();
}

#[test]
fn one_of_two_concurrent_compare_and_sets_succeeds() {
    let cas = |value| Action::compare_and_set("k", "a", value);
    let start = || builder().set((0, 1), "a").done((2, 9), cas("b"), Answer::Bool(true));
    start().done((3, 8), cas("c"), Answer::Bool(false)).reads((10, 11), "b").assert_linearizable();
    start().done((3, 8), cas("c"), Answer::Bool(true)).assert_violation_at(1);
}

#[test]
fn a_deleted_value_is_not_read_again() {
    let deleted =
        || builder().set((0, 1), "a").done((2, 3), Action::delete("k"), Answer::Bool(true));
    deleted().reads_nothing((4, 5)).assert_linearizable();
    deleted().reads((4, 5), "a").assert_violation_at(2);
    deleted().done((4, 5), Action::get_delete("k"), Answer::value("a")).assert_violation_at(2);
}

#[test]
fn appends_and_swaps_reveal_the_previous_value() {
    let append = |value| Action::append("k", value);
    builder()
        .done((0, 1), append("ab"), Answer::Number(2))
        .doubtful(2, append("cd"))
        .done((3, 4), append("ef"), Answer::Number(6))
        .done((5, 6), Action::swap("k", "x"), Answer::value("abcdef"))
        .reads((7, 8), "x")
        .assert_linearizable();
    builder()
        .done((0, 1), append("ab"), Answer::Number(2))
        .done((2, 3), append("cd"), Answer::Number(4))
        .reads((4, 5), "cdab")
        .assert_violation_at(2);
}

#[test]
fn a_key_exists_until_its_deadline() {
    let lease = || builder().done((10, 20), Action::set_for("k", "a", 100), Answer::Done);
    lease().reads((100, 105), "a").reads_nothing((110, 111)).assert_linearizable();
    lease().reads_nothing((90, 110)).assert_linearizable();
    lease().reads_nothing((90, 109)).assert_violation_at(1);
    lease().reads_nothing((111, 112)).reads((113, 114), "a").assert_violation_at(2);
    lease().reads((200, 201), "a").assert_linearizable();
    lease().set((30, 31), "b").reads_nothing((200, 201)).assert_violation_at(2);
}

#[test]
fn updates_keep_the_deadline_and_sets_replace_it() {
    let lease = || builder().done((10, 20), Action::set_for("k", "1", 100), Answer::Done);
    // The deadline is kept by commands that change the value, and removed by those that set it.
    let counted = || lease().done((30, 31), Action::incr("k", 1), Answer::Number(2));
    counted().reads_nothing((110, 111)).assert_linearizable();
    counted().reads_nothing((108, 109)).assert_violation_at(2);
    let added = || lease().done((30, 31), Action::append("k", "2"), Answer::Number(2));
    added().reads_nothing((110, 111)).assert_linearizable();
    added().reads_nothing((108, 109)).assert_violation_at(2);
    let swapped = || lease().done((30, 31), Action::swap("k", "2"), Answer::value("1"));
    swapped().reads_nothing((500, 501)).assert_violation_at(2);
    let longer = || lease().done((30, 31), Action::set_for("k", "2", 200), Answer::Done);
    longer().reads_nothing((200, 229)).assert_violation_at(2);
    longer().reads_nothing((200, 230)).assert_linearizable();
}

#[test]
fn expired_values_do_not_reappear() {
    let lease = || builder().done((10, 20), Action::set_for("k", "1", 100), Answer::Done);
    let claim = Action::set_if_absent("k", "2");
    lease().done((90, 105), claim.clone(), Answer::Bool(true)).assert_violation_at(1);
    let claimed = || lease().done((111, 115), claim.clone(), Answer::Bool(true));
    claimed().reads((116, 117), "2").assert_linearizable();
    claimed().reads((116, 117), "1").assert_violation_at(2);
    lease()
        .done((111, 112), Action::incr("k", 1), Answer::Number(1))
        .reads((113, 114), "1")
        .assert_linearizable();
    lease()
        .done((111, 112), Action::incr("k", 1), Answer::Number(1))
        .reads((113, 114), "2")
        .assert_violation_at(2);
}

#[test]
fn a_write_in_doubt_with_a_deadline_may_have_expired() {
    let maybe = || builder().set((0, 1), "a").doubtful(10, Action::set_for("k", "b", 100));
    maybe().reads((11, 12), "a").assert_linearizable();
    maybe().reads((11, 12), "b").reads_nothing((110, 111)).assert_linearizable();
    maybe().reads_nothing((110, 111)).assert_linearizable();
    maybe().reads_nothing((108, 109)).assert_violation_at(2);
    maybe().reads_nothing((110, 111)).reads((112, 113), "a").assert_violation_at(3);
}

#[test]
fn the_rules_define_the_tolerance_for_early_and_late_expiry() {
    let lease = || builder().done((10, 20), Action::set_for("k", "a", 100), Answer::Done);
    let rules = Rules { expiry_early: 5, expiry_late: Some(7), ..Rules::default() };
    let is_linearizable =
        |builder: HistoryBuilder| check_with_rules(&rules, &builder.history).is_linearizable();
    assert!(is_linearizable(lease().reads_nothing((104, 105))));
    assert!(!is_linearizable(lease().reads_nothing((103, 104))));
    assert!(is_linearizable(lease().reads((127, 130), "a")));
    assert!(!is_linearizable(lease().reads((128, 130), "a")));
}

#[test]
fn a_multi_key_write_is_atomic() {
    let pairs = |value| Action::set_many([("{t}a", value), ("{t}b", value)]);
    let both = |a, b| Answer::Values(vec![a, b]);
    let get = || Action::get_many(["{t}a", "{t}b"]);
    let (one, two) = (Some("1".into()), Some("2".into()));
    let start =
        || builder().done((0, 1), pairs("1"), Answer::Done).done((2, 9), pairs("2"), Answer::Done);
    start().done((3, 4), get(), both(one.clone(), one.clone())).assert_linearizable();
    start().done((3, 4), get(), both(two.clone(), two)).assert_linearizable();
    start().done((3, 4), get(), both(one, Some("2".into()))).assert_violation_at(2);
}

#[test]
fn single_key_reads_detect_a_partial_multi_key_write() {
    let pairs = |value| Action::set_many([("{t}a", value), ("{t}b", value)]);
    let read = |builder: HistoryBuilder, at, key, value| {
        builder.done((at, at + 1), Action::get(key), Answer::value(value))
    };
    let start =
        || builder().done((0, 1), pairs("1"), Answer::Done).done((2, 19), pairs("2"), Answer::Done);
    read(read(start(), 3, "{t}a", "1"), 5, "{t}b", "2").assert_linearizable();
    read(read(start(), 3, "{t}a", "2"), 5, "{t}b", "1").assert_violation_at(3);
}

#[test]
fn a_multi_key_write_in_doubt_is_atomic() {
    let pairs = |value| Action::set_many([("{t}a", value), ("{t}b", value)]);
    let values =
        |a: &'static str, b: &'static str| Answer::Values(vec![Some(a.into()), Some(b.into())]);
    let get = || Action::get_many(["{t}a", "{t}b"]);
    let start = || builder().done((0, 1), pairs("1"), Answer::Done).doubtful(2, pairs("2"));
    start()
        .done((3, 4), get(), values("1", "1"))
        .done((5, 6), get(), values("2", "2"))
        .assert_linearizable();
    start().done((3, 4), get(), values("1", "2")).assert_violation_at(2);
    start()
        .done((3, 4), get(), values("2", "2"))
        .done((5, 6), get(), values("1", "1"))
        .assert_violation_at(3);
}

#[test]
fn a_refused_multi_key_write_changes_no_key() {
    let pairs = |value| Action::set_many([("{t}a", value), ("{t}b", value)]);
    let start = || builder().done((0, 1), pairs("1"), Answer::Done).refused((2, 3), pairs("2"));
    let read = |value| start().done((4, 5), Action::get("{t}b"), Answer::value(value));
    read("1").assert_linearizable();
    read("2").assert_violation_at(2);
}

#[test]
fn unrelated_keys_are_checked_separately() {
    let other = Action::set("other", "x");
    let history = builder().set((0, 1), "a").done((0, 1), other, Answer::Done).history;
    assert!(matches!(check(&history), Verdict::Linearizable { operations: 2, objects: 2 }));
}

#[test]
fn flush_rename_and_copy_are_checked() {
    let (one, other) = (|| builder().set((0, 1), "a"), || Action::get("l"));
    one()
        .done((2, 3), Action::flush("k"), Answer::Done)
        .reads_nothing((4, 5))
        .assert_linearizable();
    one().done((2, 3), Action::flush("k"), Answer::Done).reads((4, 5), "a").assert_violation_at(2);
    let renamed = || one().done((2, 3), Action::rename("k", "l"), Answer::Done);
    renamed().reads_nothing((4, 5)).done((4, 5), other(), Answer::value("a")).assert_linearizable();
    renamed().reads((4, 5), "a").assert_violation_at(2);
    let copied = || one().done((2, 3), Action::copy("k", "l"), Answer::Bool(true));
    copied().reads((4, 5), "a").done((4, 5), other(), Answer::value("a")).assert_linearizable();
    copied().done((4, 5), other(), Answer::nil()).assert_violation_at(2);
}

#[test]
fn many_appends_in_doubt_between_flushes_are_checked() {
    let history = |seen| {
        let flushed = builder().done((0, 1), Action::flush("k"), Answer::Done);
        let append = |it: HistoryBuilder, letter: char| {
            it.doubtful(2, Action::append("k", letter.to_string()))
        };
        let appended = ('a'..='p').fold(flushed, append);
        appended
            .done((3, 4), Action::append("k", "z"), Answer::Number(13))
            .reads((5, 6), seen)
            .history
    };
    assert!(check(&history("lkjihgfedcbaz")).is_linearizable());
    assert!(matches!(check(&history("lkjihgfedcblz")), Verdict::Violation(_)));
}

#[test]
fn many_appends_in_doubt_are_checked_beside_a_flush_in_doubt() {
    let history = |length| {
        let append = |it: HistoryBuilder, letter: char| {
            it.doubtful(2, Action::append("k", letter.to_string()))
        };
        let appended = ('a'..='p').fold(builder().doubtful(0, Action::flush("k")), append);
        let ended = appended.done((3, 4), Action::append("k", "z"), Answer::Number(length));
        ended.reads_nothing((5, 6)).history
    };
    assert!(check(&history(13)).is_linearizable());
    assert!(matches!(check(&history(18)), Verdict::Violation(_)));
}

#[test]
fn an_answer_of_the_wrong_type_is_detected() {
    builder().done((0, 1), Action::set("k", "a"), Answer::Number(1)).assert_violation_at(0);
}

#[test]
fn a_check_that_exceeds_its_work_limit_gives_no_verdict() {
    let history = builder().set((0, 1), "a").set((0, 1), "b").reads((2, 3), "a").history;
    let rules = Rules { work_max: 1, ..Rules::default() };
    assert!(matches!(check_with_rules(&rules, &history), Verdict::TooHard { .. }));
}

#[test]
fn a_recorded_operation_is_in_doubt_until_it_is_completed() {
    let recorder = Recorder::new();
    let set = recorder.begin(1, Action::set("k", "a"), 0);
    drop(recorder.begin(2, Action::set("k", "b"), 1));
    recorder.begin(3, Action::get("k"), 2).refused(3);
    set.done(Answer::Done, 4);
    let outcomes: Vec<Outcome> = recorder.history().into_iter().map(|op| op.outcome).collect();
    let done = Outcome::Done { answer: Answer::Done, at: 4 };
    assert_eq!(outcomes, [done, Outcome::Unknown, Outcome::Refused { at: 3 }]);
}

/// Specification of a generated operation.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    action: Action,
    /// Duration before and after the time at which the operation takes effect.
    before: u64,
    after: u64,
    /// From 0 to 99: determines the outcome.
    roll: u8,
}

/// Executes the operations sequentially, 10 ticks apart, then hides the order in overlapping windows.
pub(super) fn run(plans: &[Plan], keys: &[&'static str], doubt: u8) -> Vec<Operation> {
    let mut state: model::State = vec![None; keys.len()];
    let mut history = Vec::new();
    for (index, plan) in (0u32..).zip(plans) {
        let moment = 1000 + u64::from(index) * 10;
        let slots: Vec<usize> = plan
            .action
            .keys()
            .iter()
            .map(|key| keys.iter().position(|known| known.as_bytes() == key.as_ref()).unwrap())
            .collect();
        let (answer, next) = model::apply(&state, &plan.action, &slots, index);
        let at = moment + plan.after;
        let (outcome, takes_effect) = match plan.roll {
            roll if roll < doubt => (Outcome::Unknown, roll % 2 == 0),
            roll if roll < doubt + 5 => (Outcome::Refused { at }, false),
            _ => (Outcome::Done { answer, at }, true),
        };
        if takes_effect && let Some(next) = next {
            state = next;
        }
        let (client, invoked) = (index % 16, moment - plan.before);
        history.push(Operation { client, action: plan.action.clone(), invoked, outcome });
    }
    history
}

pub(super) const KEYS: [&str; 2] = ["a", "b"];

fn a_key() -> impl Strategy<Value = &'static str> {
    prop_oneof![4 => Just("a"), 1 => Just("b")]
}

/// Few values, so that some are set twice; some are numbers, so that they can be incremented.
pub(super) fn a_value() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec!["1", "2", "x", "y"])
}

fn an_action(ttl: bool) -> impl Strategy<Value = Action> {
    let one = (0..14u8, a_key(), a_value(), a_value(), 1..60u64);
    one.prop_map(move |(kind, key, value, other, time)| match kind {
        0..=3 => Action::get(key),
        4 => Action::set(key, value),
        5 if ttl => Action::set_for(key, value, time),
        5 => Action::set(key, value),
        6 => Action::set_if_absent(key, value),
        7 => Action::set_if_present(key, value),
        8 => Action::compare_and_set(key, other, value),
        9 => Action::swap(key, value),
        10 if time < 30 => Action::incr(key, i64::try_from(time % 3).unwrap()),
        10 => Action::append(key, value),
        11 => Action::delete(key),
        12 if time < 30 => Action::get_delete(key),
        12 => Action::flush(key),
        _ if time < 30 => Action::set_many([("a", value), ("b", other)]),
        _ => Action::get_many(KEYS),
    })
}

pub(super) fn plans(
    actions: impl Strategy<Value = Action>,
    count: usize,
) -> impl Strategy<Value = Vec<Plan>> {
    let plan = (actions, 0..40u64, 0..40u64, 0..100u8);
    let plan = plan.prop_map(|(action, before, after, roll)| Plan { action, before, after, roll });
    prop::collection::vec(plan, 1..=count)
}

/// Small histories with one type of object each, so that the optimizations for each type are tested often.
pub(super) fn some_plans(count: usize) -> impl Strategy<Value = Vec<Plan>> {
    let plain = (0..5u8, a_value()).prop_map(|(kind, value)| match kind {
        0 | 1 => Action::get("a"),
        2 => Action::swap("a", value),
        _ => Action::set("a", value),
    });
    let counter = (0..3u8, 1..3i64).prop_map(|(kind, by)| match kind {
        0 => Action::get("a"),
        _ => Action::incr("a", by),
    });
    let list = (0..3u8, a_value()).prop_map(|(kind, value)| match kind {
        0 => Action::get("a"),
        _ => Action::append("a", value),
    });
    let flushed_list = (0..6u8, a_value()).prop_map(|(kind, value)| match kind {
        0 | 1 => Action::get("a"),
        2 => Action::flush("a"),
        _ => Action::append("a", value),
    });
    // Without deadlines: the expiry events for stateright do not follow a moved value.
    let moved = (an_action(false), 0..4u8, any::<bool>()).prop_map(|(action, kind, swapped)| {
        let (source, target) = if swapped { ("b", "a") } else { ("a", "b") };
        match kind {
            0 => Action::rename(source, target),
            1 => Action::copy(source, target),
            _ => action,
        }
    });
    let register = an_action(true).prop_filter("only compared values", |action| {
        !matches!(action, Action::Incr { .. } | Action::Append { .. })
    });
    prop_oneof![
        plans(an_action(true), count),
        plans(moved, count),
        plans(register, count),
        plans(plain, count),
        plans(counter, count),
        plans(list, count),
        plans(flushed_list, count),
    ]
}

/// Replaces one answer with another possible answer to its action.
pub(super) fn mutate(history: &mut [Operation], index: usize, value: &str, number: i64) {
    let index = index % history.len();
    let Outcome::Done { answer, .. } = &mut history[index].outcome else { return };
    match answer {
        Answer::Done => {}
        Answer::Bool(yes) => *yes = !*yes,
        Answer::Value(read) => {
            *read = if number == 0 { None } else { Some(value.to_owned().into()) };
        }
        Answer::Values(read) if read.is_empty() => read.push(Some(value.to_owned().into())),
        Answer::Values(read) => {
            read[0] = if number == 0 { None } else { Some(value.to_owned().into()) };
        }
        Answer::Number(read) => *read = number,
        Answer::Failed => *answer = Answer::Number(number),
    }
}

fn check_agreement(rules: &Rules, history: &[Operation]) -> Result<(), TestCaseError> {
    let verdict = check_with_rules(rules, history);
    let expected = brute::is_linearizable(rules, history);
    prop_assert_eq!(verdict.is_linearizable(), expected, "{}\n{:#?}", verdict, history);
    if let Verdict::Violation(violation) = verdict {
        // The history up to the culprit is not linearizable. Without the culprit and later answers it is.
        let Some(now) = history[violation.culprit].completed() else { panic!("not answered") };
        prop_assert!(!brute::is_linearizable(rules, &prefix(history, now + 1)));
        prop_assert!(brute::is_linearizable(rules, &prefix(history, now)));
    }
    Ok(())
}

/// Returns the history as known just before `now`. All objects are cut at the same time.
fn prefix(history: &[Operation], now: u64) -> Vec<Operation> {
    let mut prefix = history.to_vec();
    for operation in &mut prefix {
        if operation.completed().is_some_and(|at| at >= now)
            && !matches!(operation.outcome, Outcome::Refused { .. })
        {
            operation.outcome = Outcome::Unknown;
        }
    }
    prefix.retain(|operation| operation.invoked < now);
    prefix
}

/// Joins all keys into one object, so that the culprit is the first one in the whole history.
pub(super) fn join(mut history: Vec<Operation>) -> Vec<Operation> {
    let action = Action::get_many(KEYS);
    let answer = Answer::Values(vec![None, None]);
    history.push(Operation {
        client: 99,
        action,
        invoked: 0,
        outcome: Outcome::Done { answer, at: 0 },
    });
    history
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(1500) })]

    #[test]
    fn sequentially_executed_operations_are_linearizable(plans in some_plans(60)) {
        // Without deadlines: `run` does not simulate expiry.
        let plans: Vec<Plan> = plans
            .into_iter()
            .filter(|plan| !matches!(plan.action, Action::Set { ttl: Some(_), .. }))
            .collect();
        let verdict = check(&run(&plans, &KEYS, 15));
        prop_assert!(verdict.is_linearizable(), "{}", verdict);
    }

    #[test]
    fn the_search_agrees_with_brute_force(
        plans in some_plans(7),
        which in 0..7usize,
        value in a_value(),
        number in 0..6i64,
        late in prop::option::of(0..20u64),
        early in 0..10u64,
    ) {
        let rules = Rules { expiry_early: early, expiry_late: late, ..Rules::default() };
        let mut history = join(run(&plans, &KEYS, 25));
        check_agreement(&rules, &history)?;
        mutate(&mut history, which, value, number);
        check_agreement(&rules, &history)?;
    }
}

/// A history of 100,000 operations of 32 clients on 200 keys: 10% on one key, 1% in doubt, which may or may
/// not take effect.
fn long_history() -> Vec<Operation> {
    let mut seed = 7u64;
    let mut random = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    };
    let mut names: Vec<&'static str> = Vec::new();
    for key in 0..200 {
        names.push(Box::leak(format!("key{key}").into_boxed_str()));
    }
    let mut plans = Vec::new();
    for index in 0..100_000 {
        let key = if random(10) == 0 { 0 } else { random(200) };
        let name = names[usize::try_from(key).unwrap()];
        let value = format!("v{index}");
        let action = match (key % 4, random(10)) {
            (1, 0..5) => Action::incr(name, 1),
            (2, 0..2) => Action::set_if_absent(name, value),
            (2, 2..4) => Action::delete(name),
            (0 | 2, 4) => Action::swap(name, value),
            (3, 0..2) => Action::append(name, value),
            (0, 0..4) | (2, 5) => Action::set(name, value),
            (_, _) => Action::get(name),
        };
        let roll = if random(100) == 0 { u8::try_from(random(2)).unwrap() } else { 99 };
        plans.push(Plan { action, before: random(160), after: random(160), roll });
    }
    run(&plans, &names, 2)
}

#[test]
fn one_stale_read_in_a_long_history_is_detected() {
    let mut history = long_history();
    let verdict = check(&history);
    assert!(matches!(verdict, Verdict::Linearizable { objects: 200, .. }), "{verdict}");

    let stale = history
        .iter()
        .rposition(|operation| {
            let key = operation.action.keys()[0].as_ref();
            key == b"key0"
                && matches!(&operation.outcome, Outcome::Done { answer: Answer::Value(_), .. })
        })
        .unwrap();
    let first = history
        .iter()
        .find_map(|operation| match (&operation.action, &operation.outcome) {
            (Action::Set { key, value, .. }, Outcome::Done { .. }) if key == "key0" => {
                Some(value.clone())
            }
            _ => None,
        })
        .unwrap();
    let at = history[stale].completed().unwrap();
    history[stale].outcome = Outcome::Done { answer: Answer::Value(Some(first)), at };
    let verdict = check(&history);
    assert!(
        matches!(&verdict, Verdict::Violation(violation) if violation.culprit == stale),
        "{verdict}"
    );
}

/// 3,000 operations on one key. Each lasts up to twice `width`, and one in `doubt_interval` is in doubt. They start 10
/// ticks apart, so `width / 10` overlap on average.
fn hot_history(width: u64, doubt_interval: u64, of: impl Fn(u64, u64) -> Action) -> Vec<Operation> {
    let mut seed = 11u64;
    let mut random = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    };
    let plans: Vec<Plan> = (0..3_000)
        .map(|index| {
            let action = of(index, random(10));
            let roll =
                if random(doubt_interval) == 0 { u8::try_from(random(2)).unwrap() } else { 99 };
            Plan { action, before: random(width), after: random(width), roll }
        })
        .collect();
    run(&plans, &["k"], 2)
}

#[test]
fn a_frequently_used_key_with_many_operations_in_doubt_is_checked() {
    let kinds: [fn(u64, u64) -> Action; 3] = [
        |index, kind| match kind {
            0..5 => Action::set("k", format!("v{index}")),
            _ => Action::get("k"),
        },
        |_, kind| match kind {
            0..5 => Action::incr("k", 1),
            _ => Action::get("k"),
        },
        |index, kind| match kind {
            0..2 => Action::set_if_absent("k", format!("v{index}")),
            2..4 => Action::set("k", format!("v{index}")),
            4 => Action::swap("k", format!("v{index}")),
            5 => Action::delete("k"),
            _ => Action::get("k"),
        },
    ];
    let shapes = [(160, 10), (40, 10), (80, 10)];
    for (kind, (of, (width, doubt_interval))) in kinds.into_iter().zip(shapes).enumerate() {
        let mut history = hot_history(width, doubt_interval, of);
        let verdict = check(&history);
        assert!(verdict.is_linearizable(), "kind {kind}: {verdict}");

        // A value from the first half is read again near the end.
        let read = |operation: &Operation| match (&operation.action, &operation.outcome) {
            (Action::Get { .. }, Outcome::Done { answer, .. }) if *answer != Answer::nil() => {
                Some(answer.clone())
            }
            _ => None,
        };
        let old = history[1_200..].iter().find_map(read).unwrap();
        let stale = history.iter().rposition(|operation| read(operation).is_some()).unwrap();
        let at = history[stale].completed().unwrap();
        history[stale].outcome = Outcome::Done { answer: old, at };
        let verdict = check(&history);
        let found = matches!(&verdict, Verdict::Violation(violation) if history[violation.culprit].completed() == Some(at));
        assert!(found, "kind {kind}: {verdict}");
    }
}
