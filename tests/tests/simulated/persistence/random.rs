//! Random runs with disks, their faults, and outages of many nodes.
//!
//! `DISK_SEEDS=100` sets the number of runs, `FROM=50` the first seed, and `SEED=7` selects a single run.

use scatterhoard_tests::sim::random_run;

use crate::random::{check_run, run_seeds, seeds};

/// Default number of runs: one in `always`, one in `everysec`. `scripts/test --long` executes more.
const SEEDS_COUNT: u64 = 2;

/// Number of runs after which every planned event must have occurred.
const SEEDS_COUNT_FOR_COVERAGE: u64 = 100;

/// Events that occur within the default number of runs.
const FREQUENT: [&str; 2] = ["power cuts with unsynced writes", "controller generations created"];

const PLANNED: [&str; 13] = [
    "PowerCut of all nodes",
    "PowerCut of some nodes",
    "Kill of all nodes",
    "Kill of some nodes",
    "runs with a permitted loss",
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
fn random_runs_with_disks_keep_the_promise_of_their_mode() {
    let (from, count) = seeds("DISK_SEEDS", SEEDS_COUNT);
    let counts = run_seeds("persistence::random", from, count);
    for (events, count_min) in [(&FREQUENT[..], SEEDS_COUNT), (&PLANNED, SEEDS_COUNT_FOR_COVERAGE)]
    {
        let untested = Vec::from_iter(events.iter().filter(|what| counts.get(what) == 0));
        assert!(count < count_min || untested.is_empty(), "not tested: {untested:?}");
    }
}

/// The test above runs this in separate processes.
#[test]
fn the_run_of_one_seed_passes() {
    check_run(random_run::run_with_disks);
}
