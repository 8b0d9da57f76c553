//! Removes the operations that crashes were allowed to undo from a history. Pure.
//!
//! A crash returns an object to one point of its history, not before [`Crash::durable_until`]. This module searches for
//! points with which the history is linearizable, both up to each crash and at its end. To count all recent writes as in
//! doubt would be simpler, but accept holes and stale reads, and be too hard to check for lists.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_check::history::{Operation, Outcome};
use scatterhoard_check::linear::{self, Rules, Verdict};

use super::nanoseconds;
use crate::persistence::Crash;

/// Maximum number of checks of one object: all pairs of points for two crashes, with 200 operations.
const CHECKS_COUNT_MAX: usize = 20_000;

/// A check that is too hard takes seconds, and counts as this many.
const TOO_HARD_COST: usize = CHECKS_COUNT_MAX / 4;

/// Returns the history in which undone operations are refused, or in doubt if they overlap the point. If no points fit
/// an object, it gets those with the latest violation, so that the explanation does not blame a permitted loss.
pub(super) fn surviving(history: &[Operation], rules: &Rules, crashes: &[Crash]) -> Vec<Operation> {
    let mut surviving = history.to_vec();
    for positions in objects(history) {
        let object: Vec<_> = positions.iter().map(|&at| history[at].clone()).collect();
        let crashes = relevant_crashes(&object, crashes);
        let mut search = Search { rules, checks_count: 0, closest: None };
        if !crashes.is_empty()
            && let Some(found) = search.explain(object, &crashes).or(search.closest.map(|it| it.1))
        {
            positions.into_iter().zip(found).for_each(|(at, it)| surviving[at] = it);
        }
    }
    surviving
}

/// Returns the positions of the operations on each object. The workload names the keys of a pair in a fixed order.
fn objects(history: &[Operation]) -> Vec<Vec<usize>> {
    let mut firsts = BTreeMap::new();
    for keys in history.iter().map(|it| it.action.keys()) {
        firsts.extend(keys.iter().skip(1).map(|&key| (key, keys[0])));
    }
    let mut objects = BTreeMap::<_, Vec<_>>::new();
    for (at, operation) in history.iter().enumerate() {
        let key = operation.action.keys()[0];
        objects.entry(firsts.get(key).copied().unwrap_or(key)).or_default().push(at);
    }
    objects.into_values().collect()
}

/// Omits each crash that can undo nothing, or only operations that the previous one can undo.
fn relevant_crashes(object: &[Operation], crashes: &[Crash]) -> Vec<Crash> {
    let mut relevant: Vec<Crash> = Vec::new();
    for &crash in crashes {
        let previous = relevant.last().map_or(0, |it| nanoseconds(it.at));
        if points(object, crash).last().is_some_and(|&point| point > previous) {
            relevant.push(crash);
        }
    }
    relevant
}

/// Returns the times of the answers that a crash may undo.
fn points(object: &[Operation], crash: Crash) -> BTreeSet<u64> {
    let sent = object.iter().filter(|it| it.invoked <= nanoseconds(crash.at));
    sent.filter_map(done_at).filter(|&at| at >= nanoseconds(crash.durable_until)).collect()
}

struct Search<'a> {
    rules: &'a Rules,
    checks_count: usize,
    /// The time of the latest violation so far, and its history.
    closest: Option<(u64, Vec<Operation>)>,
}

impl Search<'_> {
    /// Returns the surviving history of an object. Tries the smallest loss first.
    fn explain(&mut self, object: Vec<Operation>, crashes: &[Crash]) -> Option<Vec<Operation>> {
        if self.checks_count >= CHECKS_COUNT_MAX {
            return None;
        }
        let Some((&crash, later)) = crashes.split_first() else {
            return self.is_linearizable(&object, u64::MAX).then_some(object);
        };
        let crashed = nanoseconds(crash.at);
        if !self.is_linearizable(&object, crashed) {
            return None;
        }
        let mut points = points(&object, crash).into_iter().chain([u64::MAX]).rev();
        points.find_map(|point| self.explain(undo(&object, point, crashed), later))
    }

    fn is_linearizable(&mut self, object: &[Operation], now: u64) -> bool {
        let known = until(object, now);
        self.checks_count += 1;
        match linear::check_with_rules(self.rules, &known) {
            Verdict::Linearizable { .. } => return true,
            Verdict::TooHard { .. } => self.checks_count += TOO_HARD_COST,
            Verdict::Violation(violation) => {
                let at = known[violation.culprit].invoked;
                if self.closest.as_ref().is_none_or(|&(latest, _)| latest < at) {
                    self.closest = Some((at, object.to_vec()));
                }
            }
        }
        false
    }
}

/// Returns the history as clients knew it at this time.
fn until(object: &[Operation], now: u64) -> Vec<Operation> {
    let mut known: Vec<_> = object.iter().filter(|it| it.invoked <= now).cloned().collect();
    for operation in known.iter_mut().filter(|it| done_at(it) > Some(now)) {
        operation.outcome = Outcome::Unknown;
    }
    known
}

/// Returns the history in which the first undone answer is that at `point`.
fn undo(object: &[Operation], point: u64, crashed: u64) -> Vec<Operation> {
    // Of the simultaneous answers to a pipeline, the first ones may remain.
    let is_single = object.iter().filter(|it| done_at(it) == Some(point)).count() == 1;
    let mut object = object.to_vec();
    for operation in object.iter_mut().filter(|it| it.invoked <= crashed) {
        let Some(at) = done_at(operation).filter(|&at| at >= point) else { continue };
        // A node that survives may execute a request after the recovery.
        let is_undone = (operation.invoked > point || at == point && is_single) && at <= crashed;
        operation.outcome = if is_undone { Outcome::Refused { at } } else { Outcome::Unknown };
    }
    object
}

const fn done_at(operation: &Operation) -> Option<u64> {
    match operation.outcome {
        Outcome::Done { at, .. } => Some(at),
        Outcome::Refused { .. } | Outcome::Unknown => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use scatterhoard_check::history::{Action, Answer};

    use super::*;

    /// Checks consecutive operations. Each crash has the positions of the first and last one that it may undo.
    fn passes(steps: Vec<(Action, Answer)>, crashes: &[[u64; 2]]) -> bool {
        let history = Vec::from_iter((0..).zip(steps).map(|(at, (action, answer))| Operation {
            client: 0,
            action,
            invoked: 10 * at,
            outcome: Outcome::Done { answer, at: 10 * at + 1 },
        }));
        let crashes = Vec::from_iter(crashes.iter().map(|[first, last]| Crash {
            durable_until: Duration::from_nanos(10 * first),
            at: Duration::from_nanos(10 * last + 5),
        }));
        linear::check(&surviving(&history, &Rules::default(), &crashes)).is_linearizable()
    }

    /// `b2` appends `b` and gets the length 2; `=ab` reads.
    fn text(steps: &str) -> Vec<(Action, Answer)> {
        let step = |step: &str| match step.split_at(1) {
            ("=", value) => (Action::get("k"), Answer::value(value.to_owned())),
            (tail, length) => {
                (Action::append("k", tail.to_owned()), Answer::Number(length.parse().unwrap()))
            }
        };
        steps.split(' ').map(step).collect()
    }

    #[test]
    fn a_crash_may_undo_only_a_recent_suffix() {
        for end in ["=abcd", "=abc", "=ab", "e3 =abe"] {
            assert!(passes(text(&format!("a1 b2 c3 d4 {end}")), &[[2, 3]]), "{end}");
        }
        for end in ["=a", "=abd", "e3 =ab", "=abcd =abc"] {
            assert!(!passes(text(&format!("a1 b2 c3 d4 {end}")), &[[2, 3]]), "{end}");
        }
        assert!(!passes(text("a1 b2 =a"), &[]));
    }

    #[test]
    fn undone_operations_must_have_been_linearizable() {
        assert!(passes(text("a1 b2 =ab =a"), &[[1, 2]]));
        assert!(!passes(text("a1 b2 =a =a"), &[[1, 2]]));
    }

    #[test]
    fn each_crash_has_its_own_point() {
        assert!(passes(text("a1 b2 c3 d3 =a"), &[[1, 2], [1, 3]]));
        assert!(!passes(text("a1 b2 c3 d3 =a"), &[[1, 2], [3, 3]]));
    }

    #[test]
    fn a_write_of_two_keys_is_undone_as_a_whole() {
        let passes_with = |right| {
            let write = (Action::set_many([("l", "v"), ("r", "v")]), Answer::Done);
            passes(
                vec![write, (Action::get("r"), right), (Action::get("l"), Answer::nil())],
                &[[0, 0]],
            )
        };
        assert!(passes_with(Answer::nil()));
        assert!(!passes_with(Answer::value("v")));
    }
}
