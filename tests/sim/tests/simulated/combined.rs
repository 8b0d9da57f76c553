//! Random runs that all have outages of many nodes and lasting faults.
//!
//! `COMBINED_SEEDS=100` sets the number of runs, `FROM=50` the first seed, and `SEED=7` selects a single run.

use crate::random::{OVERLAPS, check_run, run_campaign, seeds};

/// Default number of runs. `scripts/test --long` executes more.
const SEEDS_COUNT: u64 = 10;

/// Number of runs of `scripts/test --full`.
const FIRST_SEEDS_COUNT: u64 = 6;

/// Events that must occur, unless there are fewer runs than the default.
const PLANNED: [&str; 28] = [
    "pipelines done on the Cluster port",
    "pipelines done on the AnyKey port",
    "runs with transactions",
    "overlap: seals",
    "power cuts with unsynced writes",
    "controller generations created",
    "PowerCut of all nodes",
    "PowerCut of some nodes",
    "Kill of all nodes",
    "Kill of some nodes",
    "runs with a permitted loss",
    "an outage during a change of replicas",
    "an outage during a join",
    "an outage during a leave",
    "an outage during a recovery",
    "an outage during back pressure",
    "an outage during faults of disks",
    "an outage during moves",
    "an outage during reshapes",
    "a lost majority during a leave",
    "disk: Slow",
    "disk: Full",
    "disk: Stalled",
    "disk: ReadOnly",
    "disk: Writes",
    "disk: Syncs",
    "disk: OneSync",
    "disk: NewPartitionFiles",
];

#[test]
fn runs_of_all_features_lose_no_write_and_a_healthy_majority_serves() {
    let (from, count) = seeds("COMBINED_SEEDS", SEEDS_COUNT);
    let planned: &[&str] = match count {
        SEEDS_COUNT.. => &[&PLANNED[..], &OVERLAPS].concat(),
        FIRST_SEEDS_COUNT.. => &OVERLAPS,
        _ => &[],
    };
    run_campaign("combined", from..from + count, planned);
}

/// The test above runs this in separate processes.
#[test]
fn the_run_of_one_seed_passes() {
    check_run("outages=true");
}
