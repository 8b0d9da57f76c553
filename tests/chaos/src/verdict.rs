//! Verdict on a chaos run. Pure.

mod rollback;

use std::ops::Range;
use std::time::Duration;

use scatterhoard_check::history::{Operation, lost_writes};
use scatterhoard_check::linear::{self, Rules};

use crate::persistence::Crash;
use crate::pipeline_order;
use crate::run_result::{FaultCoverage, PortStats, Verdict};

/// Maximum time by which a key may expire too early. After a leader change the clock of a partition may be
/// ahead by the tolerated skew of wall clocks, 250 ms; the rest is the error of clock measurements between
/// members.
const EXPIRY_EARLY: Duration = Duration::from_millis(300);

/// Maximum time by which a key may expire too late: the same skew in the other direction, plus the latency of
/// a reply.
const EXPIRY_LATE: Duration = Duration::from_secs(2);

/// Minimum number of successful operations for a meaningful result.
pub const DONE_MIN: usize = 100;

/// At each group of ports, at least one in this many operations must succeed. With occasional node failures
/// the share is much higher. A lower share means that the ports do not work.
const DONE_AT_PORT_MIN: u64 = 3;

/// Rules for histories without evictions, with times in nanoseconds.
#[must_use]
pub fn rules() -> Rules {
    Rules {
        expiry_early: nanoseconds(EXPIRY_EARLY),
        expiry_late: Some(nanoseconds(EXPIRY_LATE)),
        ..Rules::default()
    }
}

/// Rules for histories with evictions: keys with a TTL may disappear at any time.
#[must_use]
pub fn rules_with_eviction() -> Rules {
    Rules { expiry_early: u64::MAX, ..rules() }
}

/// Checks a history with these rules, and adds problems found elsewhere. Not tested, and therefore a problem:
/// a planned fault that never happened, and ports with too few successful operations. The commands of a
/// pipeline must be executed in order. Only the `crashes` may undo writes.
#[must_use]
pub fn check_run(
    history: &[Operation],
    rules: &Rules,
    crashes: &[Crash],
    planned: &[FaultCoverage],
    port_stats: &[PortStats],
    mut complaints: Vec<String>,
) -> Verdict {
    for FaultCoverage { kind, .. } in
        planned.iter().filter(|planned| planned.happened == 0 && planned.unable.is_none())
    {
        complaints.push(format!("not tested: planned fault {kind} did not happen"));
    }
    complaints.extend(port_stats.iter().filter_map(untested_reason));
    complaints.extend(pipeline_order::order_violations(history));
    let done = history.iter().filter(|it| is_done(it)).count();
    if done < DONE_MIN {
        complaints.push(format!("not tested: only {done} operations were answered"));
    }
    let surviving = rollback::surviving(history, rules, crashes);
    let undone =
        history.iter().zip(&surviving).filter(|(it, kept)| it != kept && !it.action.is_read());
    let writes = lost_writes(&surviving);
    let lost_writes = writes.lost.iter().map(|lost| {
        let read = match &lost.read {
            Some(read) => format!("{:?} was read", read.escape_ascii().to_string()),
            None => "nothing was read".to_owned(),
        };
        let (key, written) = (lost.key.escape_ascii(), lost.written.escape_ascii());
        format!("{key}: \"{written}\" was acknowledged, {read}")
    });
    let mut verdict = Verdict {
        operations: history.len() as u64,
        objects: 0,
        lost_writes: lost_writes.collect(),
        undone_writes: undone.count() as u64,
        violation: None,
        too_hard: Vec::new(),
        complaints,
    };
    match linear::check_with_rules(rules, &surviving) {
        linear::Verdict::Linearizable { objects, .. } => verdict.objects = objects as u64,
        linear::Verdict::Violation(violation) => verdict.violation = Some(violation.explanation),
        linear::Verdict::TooHard { object, operations } => {
            verdict.too_hard.push(format!("{object} ({operations} operations)"));
        }
    }
    verdict
}

/// Counts the operations of these clients, which use the ports with this name.
#[must_use]
pub fn port_stats(name: &str, clients: &Range<u32>, history: &[Operation]) -> PortStats {
    let requested = || history.iter().filter(|it| clients.contains(&it.client));
    let done = requested().filter(|it| is_done(it)).count() as u64;
    PortStats { name: name.to_owned(), requested: requested().count() as u64, done }
}

/// Reason why the operations at these ports are not sufficient.
fn untested_reason(PortStats { name, requested, done }: &PortStats) -> Option<String> {
    match requested {
        0 => Some(format!("not tested: no operations on the {name}")),
        _ if done * DONE_AT_PORT_MIN >= *requested => None,
        _ => {
            Some(format!("not tested: the {name} completed only {done} of {requested} operations"))
        }
    }
}

const fn is_done(operation: &Operation) -> bool {
    matches!(operation.outcome, scatterhoard_check::history::Outcome::Done { .. })
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("the duration of a run fits into u64")
}

#[cfg(test)]
mod tests {
    use scatterhoard_check::history::{Action, Answer, Outcome};

    use super::*;

    fn done(at: u64, action: Action, answer: Answer) -> Operation {
        let outcome = Outcome::Done { answer, at: at + 1 };
        Operation { client: 0, action, invoked: at, outcome }
    }

    /// Two hundred keys, each written once and read back.
    fn correct_history() -> Vec<Operation> {
        let write = |i: u64| done(i * 10, Action::set(format!("k{i}"), "v"), Answer::Done);
        let read = |i: u64| done(9000 + i, Action::get(format!("k{i}")), Answer::value("v"));
        (0..200).map(write).chain((0..200).map(read)).collect()
    }

    fn happened(happened: u64) -> [FaultCoverage; 1] {
        [FaultCoverage { kind: "cut".to_owned(), happened, unable: None }]
    }

    fn check(history: &[Operation]) -> Verdict {
        check_run(history, &rules(), &[], &happened(1), &[], Vec::new())
    }

    #[test]
    fn a_correct_history_passes() {
        let verdict = check(&correct_history());
        assert!(verdict.is_good(), "{verdict:?}");
        assert_eq!((verdict.operations, verdict.objects), (400, 200));
    }

    #[test]
    fn a_missing_acknowledged_write_is_reported_as_lost() {
        let mut history = correct_history();
        history[300] = done(9100, Action::get("k100"), Answer::nil());
        let verdict = check(&history);
        assert_eq!(verdict.lost_writes, ["k100: \"v\" was acknowledged, nothing was read"]);
        assert!(verdict.violation.is_some() && !verdict.is_good());
    }

    #[test]
    fn a_stale_read_is_a_violation_even_if_nothing_is_lost() {
        let mut history = correct_history();
        history.push(done(20_000, Action::set("k0", "new"), Answer::Done));
        history.push(done(20_010, Action::get("k0"), Answer::value("v")));
        history.push(done(20_020, Action::get("k0"), Answer::value("new")));
        let verdict = check(&history);
        assert!(verdict.lost_writes.is_empty());
        assert!(verdict.violation.is_some_and(|why| why.contains("k0")));
    }

    #[test]
    fn a_key_may_not_expire_long_before_its_deadline() {
        let second = 1_000_000_000;
        let may_be_missing_after = |after: u64| {
            let mut history = correct_history();
            history.push(done(second, Action::set_for("lease", "v", 10 * second), Answer::Done));
            history.push(done(second + after, Action::get("lease"), Answer::nil()));
            check(&history).is_good()
        };
        assert!(!may_be_missing_after(9 * second));
        assert!(may_be_missing_after(9 * second + 800_000_000));
    }

    #[test]
    fn an_evictable_key_may_disappear_before_its_deadline() {
        let second = 1_000_000_000;
        let mut history = correct_history();
        history.push(done(second, Action::set_for("lease", "v", 10 * second), Answer::Done));
        history.push(done(2 * second, Action::get("lease"), Answer::nil()));
        let check = |rules: Rules| check_run(&history, &rules, &[], &happened(1), &[], Vec::new());
        assert!(!check(rules()).is_good());
        assert!(check(rules_with_eviction()).is_good());
        // A key without a deadline is never evicted.
        history.push(done(3 * second, Action::get("k0"), Answer::nil()));
        assert!(
            !check_run(&history, &rules_with_eviction(), &[], &happened(1), &[], Vec::new())
                .is_good()
        );
    }

    #[test]
    fn a_planned_fault_that_never_happened_fails_the_campaign() {
        let verdict = check_run(&correct_history(), &rules(), &[], &happened(0), &[], Vec::new());
        assert_eq!(verdict.complaints, ["not tested: planned fault cut did not happen"]);
        let unable =
            FaultCoverage { unable: Some("no network".to_owned()), ..happened(0)[0].clone() };
        assert!(check_run(&correct_history(), &rules(), &[], &[unable], &[], Vec::new()).is_good());
    }

    #[test]
    fn a_campaign_without_operations_fails() {
        assert!(!check(&[]).is_good());
    }

    #[test]
    fn a_pipeline_executed_out_of_order_is_reported() {
        let append = |at, position, length| {
            let append = Action::append("order:0", pipeline_order::word(1, 7, position));
            Operation { invoked: 9000, ..done(at, append, Answer::Number(length)) }
        };
        // The operations are concurrent: only the pipeline determines their order.
        let mut history = correct_history();
        history.extend([append(9010, 1, 6), append(9010, 0, 12)]);
        history.push(done(9020, Action::get("order:0"), Answer::value("1.7.1,1.7.0,")));
        let verdict = check(&history);
        assert_eq!(verdict.violation, None);
        assert_eq!(verdict.complaints, ["out of order: in order:0 1.7.1 comes before 1.7.0"]);
    }

    #[test]
    fn ports_with_too_few_successful_operations_count_as_untested() {
        let complaints = |requested, done| {
            let stats = PortStats { name: "any-key ports".to_owned(), requested, done };
            check_run(&correct_history(), &rules(), &[], &happened(1), &[stats], Vec::new())
                .complaints
        };
        assert!(complaints(300, 100).is_empty());
        assert_eq!(
            complaints(300, 99),
            ["not tested: the any-key ports completed only 99 of 300 operations"]
        );
        assert_eq!(complaints(0, 0), ["not tested: no operations on the any-key ports"]);
    }

    #[test]
    fn port_statistics_count_the_operations_of_their_clients() {
        let by = |client, outcome| Operation { client, outcome, ..correct_history()[0].clone() };
        let answered = Outcome::Done { answer: Answer::Done, at: 1 };
        let history = [
            by(5, answered.clone()),
            by(6, answered),
            by(7, Outcome::Unknown),
            by(7, Outcome::Refused { at: 1 }),
            by(8, Outcome::Unknown),
        ];
        let found = port_stats("any-key ports", &(6..8), &history);
        assert_eq!(found, PortStats { name: "any-key ports".to_owned(), requested: 3, done: 1 });
    }
}
