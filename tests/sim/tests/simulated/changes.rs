//! Dozens of changes of members and replicas, with crashes at their events.
//!
//! `SCALE=10` adds runs, `FROM=50` sets the first seed, and `SEED=7` selects a single run.

use scatterhoard_sim::{getrandom, random_run};

use crate::random::{run_campaign, seeds, single_seed};

#[test]
fn crashes_during_changes_lose_no_write() {
    let (from, count) = seeds(4, 500);
    let planned = ["leaves", "changes of replicas", "outages at events", "recoveries tried"];
    run_campaign("changes", from..from + count, &planned);
}

/// Repeats a run of the campaign with another seed.
mod long {
    use super::*;

    /// The campaign runs this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        let seed = single_seed();
        getrandom::run_seeded(seed, move || {
            println!("seed {seed}\ncounts: {}", random_run::run_changes(seed));
        });
    }
}
