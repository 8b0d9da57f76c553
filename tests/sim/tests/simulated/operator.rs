//! The generated operators of `tests/operator`, on clusters with random settings.
//!
//! `SCALE=10` adds runs, `FROM=50` sets the first seed, and `SEED=7` selects a single run. The lowest seeds
//! are the fixed sequences. `ACTS=0,2` keeps only some acts of a generated one.

use scatterhoard_operator::{Sequence, stories};
use scatterhoard_ring::ClusterVersion;
use scatterhoard_sim::{getrandom, random_run};

use crate::random::{run_campaign, seeds, single_seed};

const PLANNED: [&str; 5] = [
    "operator: promised writes",
    "operator: checks of removal",
    "operator: checks of service",
    "operator: survivors that served",
    "operator: keys in a newer folder only",
];

#[test]
fn clusters_keep_their_promises_to_operators() {
    let (from, count) = seeds(stories(0).len() as u64 + 4, 1000);
    run_campaign("operator", from..from + count, if from == 0 { &PLANNED } else { &[] });
}

/// Repeats a run of the campaign with another seed.
mod long {
    use super::*;

    /// The campaign runs this in separate processes.
    #[test]
    fn the_run_of_one_seed_passes() {
        let seed = single_seed();
        getrandom::run_seeded(seed, move || {
            let latest = format!("version={}", ClusterVersion::LATEST);
            let (title, sequence, preset) = match stories(seed).into_iter().nth(seed as usize) {
                Some((title, story)) => (title, story, latest + " standalone=false partitions=3"),
                // The latest version promises most, and one partition is simulated fastest. So most runs have these.
                None if seed.is_multiple_of(3) => {
                    ("generated", Sequence::draw(seed), String::new())
                }
                None => {
                    ("generated", Sequence::draw(seed), latest + " standalone=false partitions=1")
                }
            };
            println!("seed {seed}: {title}");
            println!("counts: {}", random_run::run_operator(sequence, &preset));
        });
    }
}
