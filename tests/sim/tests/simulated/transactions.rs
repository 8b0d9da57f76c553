//! Random runs with transactions and scripts in several databases: the history is strictly serializable, and
//! `EXEC` fails after a watched key has expired.
//!
//! `SCALE=10` adds runs, `FROM=50` sets the first seed, and `SEED=7` selects a single run.

use super::random::{OVERLAPS, check_run, run_campaign, seeds};

/// Default number of runs. `scripts/test --long` executes more.
const SEEDS_COUNT: u64 = 6;

/// Events that must occur, unless there are fewer runs than the default.
const PLANNED: [&str; 15] = [
    "transactions done with GET or APPEND",
    "transactions done with MGET",
    "transactions done with MULTI",
    "transactions done with WATCH",
    "transactions done with EVAL",
    "transactions done with EVALSHA",
    "transactions done with EVAL_RO",
    "transactions that changed database 0",
    "transactions that changed database 1",
    "transactions that changed database 2",
    "transactions aborted by an expired key",
    "proposers held past deadlines",
    "proposers held across terms",
    "transactions refused",
    "transactions in doubt",
];

#[test]
fn random_runs_are_strictly_serializable() {
    let (from, count) = seeds(SEEDS_COUNT, 500);
    let planned: &[&str] =
        if count < SEEDS_COUNT { &[] } else { &[&PLANNED[..], &OVERLAPS].concat() };
    run_campaign("transactions", from..from + count, planned);
}

/// Repeats a run of the campaign with another seed.
mod long {
    use super::*;

    /// The campaign and `scripts/mutants` run this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        check_run("transactions=true keys=false outages=false");
    }
}
