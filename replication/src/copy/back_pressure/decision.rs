//! The decision whether a leader accepts, delays or rejects writes because of the disks of its group. Pure.

use std::time::Duration;

use scatterhoard_ring::PersistenceMode;

use crate::copy::durability::{DiskProblem, DiskReport};
use crate::copy::stalls::HANG_TIME;

/// No write is proposed at this lag.
pub(super) const PROPOSAL_LAG_MAX: Duration = Duration::from_millis(1700);

/// A voter, as its leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Voter {
    pub(super) report: DiskReport,
    /// The age of the oldest entry that the mode requires in its file, and that it has not synced.
    pub(super) lag: Option<Duration>,
    /// True if an entry has not reached the stage in its file that the mode requires for a write.
    pub(super) lacks_stage: bool,
    /// True if the report is recent.
    pub(super) responds: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Decision {
    pub(super) problem: Option<DiskProblem>,
    /// That of the fastest majority.
    pub(super) lag: Option<Duration>,
    /// True if no write may be proposed.
    pub(super) is_behind: bool,
    /// True if proposals or commits wait for disks, and not for absent nodes.
    pub(super) waits_for_disks: bool,
    /// In the mode `everysec`: true if no majority has written the whole log.
    pub(super) lacks_writes: bool,
    pub(super) has_quorum: bool,
}

/// `halves`: the voters of each half of the membership. `behind_for`: the time for which no write could be proposed.
pub(super) fn decide(
    halves: &[Vec<Voter>],
    mode: PersistenceMode,
    behind_for: Duration,
) -> Decision {
    let has_majority = |is_good: &dyn Fn(&Voter) -> bool| {
        halves.iter().all(|half| 2 * half.iter().filter(|it| is_good(it)).count() > half.len())
    };
    let lags = halves.iter().flatten().map(|it| it.lag);
    let lag = lags.filter(|&lag| has_majority(&|it| it.lag <= lag)).min().flatten();
    let works = |it: &Voter| !it.report.has_failed || mode.has_log() && it.report.is_appending;
    let is_congested = halves.iter().flatten().any(|it| it.report.is_congested)
        && !has_majority(&|it| it.responds && works(it) && !it.report.is_congested);
    let is_behind = is_congested || lag >= Some(PROPOSAL_LAG_MAX);
    let has_quorum = has_majority(&|it| it.responds);
    let may_catch_up = |it: &Voter| {
        let is_current = it.lag < Some(PROPOSAL_LAG_MAX) && !it.report.is_congested;
        it.responds && works(it) && (is_current || it.report.is_busy || behind_for < HANG_TIME)
    };
    let problem =
        if !has_majority(&works) || is_behind && has_quorum && !has_majority(&may_catch_up) {
            Some(DiskProblem::Behind)
        } else {
            (!has_majority(&|it| !it.report.is_low_on_space)).then_some(DiskProblem::LowOnSpace)
        };
    let delays_commits = !has_majority(&|it| !it.lacks_stage);
    Decision {
        problem,
        lag,
        is_behind,
        waits_for_disks: has_quorum && (is_behind || delays_commits),
        lacks_writes: delays_commits && mode == PersistenceMode::EverySecond,
        has_quorum,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(name: &str) -> Voter {
        let report = DiskReport {
            has_failed: name == "failed",
            is_congested: name == "congested",
            is_busy: matches!(name, "slow" | "congested"),
            ..DiskReport::default()
        };
        let is_late = matches!(name, "slow" | "hanging" | "failed" | "absent");
        let lag = is_late.then_some(PROPOSAL_LAG_MAX);
        Voter { report, lag, lacks_stage: false, responds: name != "absent" }
    }

    #[test]
    fn writes_wait_for_a_working_majority_of_each_half() {
        let cases = [
            ("slow", ["wait", "wait"]),
            ("congested", ["wait", "wait"]),
            ("hanging", ["wait", "reject"]),
            ("failed", ["reject", "reject"]),
            ("good slow", ["wait", "wait"]),
            ("good good hanging", ["accept", "accept"]),
            ("good good congested", ["accept", "accept"]),
            ("good slow hanging", ["wait", "wait"]),
            ("good congested failed", ["wait", "wait"]),
            ("good congested absent", ["wait", "wait"]),
            ("good hanging absent", ["wait", "reject"]),
            ("good failed absent", ["reject", "reject"]),
            ("good absent absent", ["time out", "time out"]),
            ("good good slow|good slow slow", ["wait", "wait"]),
        ];
        for (voters, expected) in cases {
            let halves =
                Vec::from_iter(voters.split('|').map(|it| it.split(' ').map(voter).collect()));
            let action =
                |behind_for| match decide(&halves, PersistenceMode::EverySecond, behind_for) {
                    Decision { problem: Some(_), .. } => "reject",
                    Decision { waits_for_disks: true, .. } => "wait",
                    Decision { is_behind: true, .. } => "time out",
                    Decision { .. } => "accept",
                };
            assert_eq!([Duration::ZERO, HANG_TIME].map(action), expected, "{voters}");
        }
    }
}
