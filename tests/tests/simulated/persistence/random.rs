//! Random runs with disks, their faults, and outages of many nodes.
//!
//! `DISK_SEEDS=100` sets the number of runs, `FROM=50` the first seed, and `SEED=7` selects a single run.

use scatterhoard_tests::sim::random_run;

use crate::random::{check_run, run_campaign, seeds};

/// Default number of runs: enough for each mode. `scripts/test --long` executes more.
const SEEDS_COUNT: u64 = 4;

/// Events that must occur, unless there are fewer runs than the default.
const PLANNED: [&str; 15] = [
    "power cuts with unsynced writes",
    "controller generations created",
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
    let planned: &[&str] = if count < SEEDS_COUNT { &[] } else { &PLANNED };
    run_campaign("persistence::random", from..from + count, planned);
}

/// The test above runs this in separate processes.
#[test]
fn the_run_of_one_seed_passes() {
    check_run(random_run::run_with_disks);
}
