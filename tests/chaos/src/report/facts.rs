//! Summary of a run: key figures and sentences.

use std::collections::{BTreeMap, BTreeSet};

use super::format::{format_count, format_duration, format_number};
use crate::run_result::{FaultCoverage, Outage, RunResult};

/// Result of a run, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    /// A guarantee was violated: writes were lost, or the history is not linearizable.
    Violation,
    /// No operation was recorded, so nothing was tested.
    NoOperations,
    /// A planned fault never happened.
    Untested,
    /// Another problem.
    OtherProblem,
    /// Part of the history was too complex to check.
    Undecided,
    /// All guarantees were kept.
    Passed,
}

/// Values derived from a run.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) severity: Severity,
    /// Number of operations answered as done, as not done, and in doubt.
    pub(super) done: u64,
    pub(super) refused: u64,
    pub(super) in_doubt: u64,
    /// Maximum of the 99th percentiles of all steps, in microseconds.
    pub(super) p99_us_max: u64,
    pub(super) longest_outage: Option<Outage>,
    /// Total outage time of all partitions, in milliseconds.
    pub(super) outage_ms: u64,
    /// Summary of each known partition.
    pub(super) partitions: BTreeMap<u16, Partition>,
    /// Planned kinds of faults that never happened and were not skipped.
    pub(super) untested: Vec<String>,
}

/// Summary of one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Partition {
    pub(super) outages: u64,
    pub(super) longest_outage: Option<Outage>,
    /// Total outage time in milliseconds.
    pub(super) outage_ms: u64,
    /// Number of observed changes of the leader or its term.
    pub(super) leader_changes: u64,
}

/// Length of an outage in milliseconds.
pub(super) const fn outage_length_ms(outage: &Outage) -> u64 {
    outage.until.saturating_sub(outage.from)
}

/// Returns true if a kind of fault was planned and possible, but never happened.
pub(super) const fn is_untested(planned: &FaultCoverage) -> bool {
    planned.happened == 0 && planned.unable.is_none()
}

impl Facts {
    pub(super) fn new(campaign: &RunResult) -> Self {
        let partitions = partitions(campaign);
        let sum = |number: fn(&crate::run_result::TimeBucket) -> u64| {
            campaign.throughput.iter().map(number).fold(0, u64::saturating_add)
        };
        let untested: Vec<_> = campaign
            .planned
            .iter()
            .filter(|kind| is_untested(kind))
            .map(|kind| kind.kind.clone())
            .collect();
        Self {
            severity: severity(campaign, untested.len()),
            done: sum(|step| step.done),
            refused: sum(|step| step.refused),
            in_doubt: sum(|step| step.in_doubt),
            p99_us_max: campaign.throughput.iter().map(|step| step.p99_us).max().unwrap_or(0),
            longest_outage: longest_outage(
                partitions.values().filter_map(|partition| partition.longest_outage.as_ref()),
            ),
            outage_ms: partitions
                .values()
                .map(|partition| partition.outage_ms)
                .fold(0, u64::saturating_add),
            partitions,
            untested,
        }
    }

    /// Returns the longest outage of any partition, in milliseconds.
    pub(super) fn longest_outage_ms(&self) -> u64 {
        self.longest_outage.as_ref().map_or(0, outage_length_ms)
    }
}

fn severity(campaign: &RunResult, untested: usize) -> Severity {
    let verdict = &campaign.verdict;
    if !verdict.lost_writes.is_empty() || verdict.violation.is_some() {
        Severity::Violation
    } else if verdict.operations == 0 {
        Severity::NoOperations
    } else if untested > 0 && verdict.complaints.len() <= untested {
        // All complaints are about untested faults, and `Untested` is more specific.
        Severity::Untested
    } else if !verdict.complaints.is_empty() {
        Severity::OtherProblem
    } else if !verdict.too_hard.is_empty() {
        Severity::Undecided
    } else {
        Severity::Passed
    }
}

fn partitions(campaign: &RunResult) -> BTreeMap<u16, Partition> {
    let mut partitions: BTreeMap<u16, Partition> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for leadership in &campaign.leaderships {
        let partition = partitions.entry(leadership.partition).or_default();
        if seen.insert((leadership.partition, leadership.node, leadership.term)) {
            partition.leader_changes += 1;
        }
    }
    for outage in &campaign.outages {
        let partition = partitions.entry(outage.partition).or_default();
        partition.outages += 1;
        partition.outage_ms = partition.outage_ms.saturating_add(outage_length_ms(outage));
        partition.longest_outage = longest_outage(partition.longest_outage.iter().chain([outage]));
    }
    for partition in partitions.values_mut() {
        // The first observed leader is not a change.
        partition.leader_changes = partition.leader_changes.saturating_sub(1);
    }
    partitions
}

/// Returns the longest outage, the first if several are equally long.
fn longest_outage<'a>(outages: impl Iterator<Item = &'a Outage>) -> Option<Outage> {
    outages
        .fold(None, |longest: Option<&Outage>, outage| match longest {
            Some(longest) if outage_length_ms(longest) >= outage_length_ms(outage) => Some(longest),
            Some(_) | None => Some(outage),
        })
        .cloned()
}

/// Words that follow "lost" if crashes have undone writes.
pub(super) fn loss_qualifier(campaign: &RunResult) -> String {
    match campaign.verdict.undone_writes {
        0 => String::new(),
        count => {
            format!(" beyond {} that the mode may lose", format_count(count, "write", "writes"))
        }
    }
}

/// Headline of the result.
pub(super) fn headline(campaign: &RunResult, facts: &Facts) -> String {
    let verdict = &campaign.verdict;
    let beyond = loss_qualifier(campaign);
    match facts.severity {
        Severity::Violation if verdict.lost_writes.is_empty() => {
            "The history is not linearizable.".to_owned()
        }
        Severity::Violation => {
            let lost = verdict.lost_writes.len() as u64;
            let were = if lost == 1 { "was" } else { "were" };
            format!(
                "{} {were} lost.",
                format_count(lost, "acknowledged write", "acknowledged writes")
            )
        }
        Severity::Untested => "Not all planned faults happened.".to_owned(),
        Severity::OtherProblem => format!("Nothing was lost{beyond}, but there are complaints."),
        Severity::Undecided => {
            "No loss was found, but the history was not fully checked.".to_owned()
        }
        Severity::NoOperations => "No operation was recorded.".to_owned(),
        Severity::Passed => format!("Nothing was lost{beyond}."),
    }
}

/// Summary of the result in one or two sentences.
pub(super) fn summary(campaign: &RunResult, facts: &Facts) -> String {
    let verdict = &campaign.verdict;
    let beyond = loss_qualifier(campaign);
    let faults = format_count(campaign.faults.len() as u64, "fault", "faults");
    let operations = format_count(verdict.operations, "operation", "operations");
    let setting = match campaign.ended {
        0 => campaign.target.clone(),
        ms => format!("{} under {faults} in {}", campaign.target, format_duration(ms)),
    };
    let longest = match facts.longest_outage_ms() {
        0 => "no partition was unavailable".to_owned(),
        ms => format!("no partition was unavailable for longer than {}", format_duration(ms)),
    };
    let lost = verdict.lost_writes.len() as u64;
    let linearizability =
        if verdict.violation.is_some() { "not linearizable" } else { "linearizable" };
    match facts.severity {
        Severity::NoOperations => {
            format!("{setting}: no operation was recorded, so the campaign has no result.")
        }
        Severity::Passed => format!(
            "{setting}: of {operations}, no acknowledged write was lost{beyond}; the history is linearizable, \
             and {longest}."
        ),
        Severity::Violation => format!(
            "{setting}: of {operations}, {} lost after acknowledgement; the history is \
             {linearizability}; {longest}.",
            if lost == 1 {
                "1 write was".to_owned()
            } else {
                format!("{} writes were", format_number(lost))
            },
        ),
        Severity::Untested => format!(
            "{setting}: no write of {operations} was lost{beyond}, and {longest}, but these planned faults did not \
             happen: {}.",
            facts.untested.join(", ")
        ),
        Severity::OtherProblem => format!(
            "{setting}: no write of {operations} was lost{beyond}, and {longest}, but there {}.",
            match verdict.complaints.len() as u64 {
                1 => "is 1 complaint".to_owned(),
                more => format!("are {} complaints", format_number(more)),
            }
        ),
        Severity::Undecided => format!(
            "{setting}: no lost write was found in {operations}, but the history of {} was too complex to \
             check.",
            format_count(verdict.too_hard.len() as u64, "object", "objects")
        ),
    }
}
