//! Random runs that all have outages of many nodes and lasting faults.
//!
//! `SCALE=10` adds runs, `FROM=50` sets the first seed, and `SEED=7` selects a single run.

use crate::random::{OVERLAPS, check_run, run_campaign, seeds};

/// Number of runs from which all planned events must occur.
const SEEDS_COUNT: u64 = 10;

/// Default number of runs.
const FIRST_SEEDS_COUNT: u64 = 6;

/// Events that must occur, unless there are fewer than [`SEEDS_COUNT`] runs.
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
    let (from, count) = seeds(FIRST_SEEDS_COUNT, 2000);
    let planned: &[&str] = match count {
        SEEDS_COUNT.. => &[&PLANNED[..], &OVERLAPS].concat(),
        FIRST_SEEDS_COUNT.. => &OVERLAPS,
        _ => &[],
    };
    run_campaign("combined", from..from + count, planned);
}

/// Repeats a run of the campaign with another seed.
mod long {
    use super::*;

    /// The campaign runs this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        check_run("outages=true");
    }
}
