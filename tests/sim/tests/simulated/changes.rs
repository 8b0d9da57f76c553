//! Dozens of changes of members and replicas, with crashes at their events.
//!
//! `CHANGE_SEEDS=100` sets the number of runs, `FROM=50` the first seed, and `SEED=7` selects a single run.

use scatterhoard_sim::{getrandom, random_run};

use crate::random::{run_campaign, seeds, single_seed};

#[test]
fn crashes_during_changes_lose_no_write() {
    let (from, count) = seeds("CHANGE_SEEDS", 4);
    let planned = ["leaves", "changes of replicas", "outages at events", "recoveries tried"];
    run_campaign("changes", from..from + count, &planned);
}

/// The test above runs this in separate processes.
#[test]
fn the_run_of_one_seed_passes() {
    let seed = single_seed();
    getrandom::run_seeded(seed, move || {
        println!("seed {seed}\ncounts: {}", random_run::run_changes(seed));
    });
}
