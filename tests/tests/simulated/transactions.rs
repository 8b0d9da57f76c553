//! Random runs with transactions and scripts in several databases: the history is strictly serializable, and
//! `EXEC` fails after a watched key has expired.
//!
//! `TRANSACTION_SEEDS=100` sets the number of runs, `FROM=50` the first seed, and `SEED=7` selects a single run.

use scatterhoard_check::failure::Failure::History;
use scatterhoard_tests::sim::{getrandom, random_run};

use super::random::{run_campaign, seeds, single_seed};

/// Default number of runs. `scripts/test --long` executes more.
const SEEDS_COUNT: u64 = 6;

/// Events that must occur, unless there are fewer runs than the default.
const PLANNED: [&str; 4] = [
    "proposers held past deadlines",
    "proposers held across terms",
    "transactions refused",
    "transactions in doubt",
];

#[test]
fn random_runs_are_strictly_serializable() {
    let (from, count) = seeds("TRANSACTION_SEEDS", SEEDS_COUNT);
    let planned: &[&str] = if count < SEEDS_COUNT { &[] } else { &PLANNED };
    run_campaign("transactions", from..from + count, planned);
}

/// The test above and `scripts/mutants` run this in separate processes.
#[test]
fn the_run_of_one_seed_passes() {
    let seed = single_seed();
    getrandom::run_seeded(seed, move || {
        let (mut result, report) = random_run::run_transactions(seed);
        println!("seed {seed}: {} transactions in {:?}", report.history.len(), result.elapsed);
        println!("{}", result.events.join("\n"));
        for (name, count) in &report.counters {
            result.counts.add_many(name, *count);
        }
        println!("counts: {}", result.counts);
        let violation = report.violation.map(|it| format!("{History} {it}"));
        let problems: Vec<_> = violation.into_iter().chain(report.complaints).collect();
        assert!(problems.is_empty(), "seed {seed}: {}", problems.join("\n"));
    });
}
