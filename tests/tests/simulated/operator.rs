//! The acts of an operator on random clusters, without the faults that precede them in a random run.
//!
//! `OPERATOR_SEEDS=100` sets the number of runs, `FROM=50` the first seed, and `SEED=7` selects a single run.

use scatterhoard_ring::ClusterVersion;
use scatterhoard_sim::{Act, getrandom, random_run};

use crate::random::{run_campaign, seeds, single_seed};

#[test]
fn histories_never_mix_and_status_is_true() {
    let (from, count) = seeds("OPERATOR_SEEDS", Act::ALL.len() as u64);
    let planned = Act::ALL.map(|act| format!("operator: {act:?}"));
    run_campaign("operator", from..from + count, &planned.each_ref().map(String::as_str));
}

/// The test above runs this in separate processes.
#[test]
fn the_run_of_one_seed_passes() {
    let seed = single_seed();
    let act = Act::ALL[seed as usize % Act::ALL.len()];
    let mode = ["always", "everysecond", "snapshot"][seed as usize / Act::ALL.len() % 3];
    let latest = ClusterVersion::LATEST;
    let needs = match act {
        Act::Returning | Act::Isolated => format!("version={latest} fsync={mode}"),
        Act::Copies | Act::SetBack => format!("fsync={mode}"),
        Act::Alive => format!("version={latest}"),
        Act::NoJoin => String::new(),
    };
    let preset = format!("full=false operator={act:?} {needs}").to_lowercase();
    getrandom::run_seeded(seed, move || {
        println!("seed {seed}: {act:?}\ncounts: {}", random_run::run_ending(seed, &preset));
    });
}
