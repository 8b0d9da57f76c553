//! Runs the same sequences of an operator on real processes of two builds, and fails if the new one does worse.
#![expect(clippy::disallowed_methods, reason = "runs real processes in real time")]

mod client;
mod comparison;
mod network;
mod outcome;
mod sandbox;
mod site;
mod volumes;

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Parser;
use scatterhoard_operator::{Sequence, Site as _, stories};

use crate::comparison::Comparison;
use crate::outcome::Outcome;
use crate::sandbox::Sandbox;
use crate::site::RealSite;

/// The file in the folder of a run that receives its [`Outcome`].
const OUTCOME_FILE: &str = "outcome.json";

/// Runs the same sequences of an operator on real processes of two builds of hoard.
///
/// Compares lost and foreign keys, refusing nodes, dead members, sets of files, kinds of warnings, and interventions. If the
/// candidate does worse, both builds run that sequence again. Exits with 1 if the difference repeats, or a run has no result.
///
/// Needs root, ip, nft and bindfs. The variable ACTS=0,2 keeps only these acts of a generated sequence.
#[derive(Parser)]
struct Args {
    /// The new hoard
    candidate: PathBuf,
    /// The hoard to compare it with
    #[arg(required_unless_present = "within")]
    baseline: Option<PathBuf>,
    /// The first seed. The lowest ones are the fixed sequences
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    from: u64,
    /// The number of sequences
    #[arg(long, value_name = "N", default_value = "40")]
    count: NonZeroUsize,
    /// The number of runs at a time
    #[arg(long, value_name = "N", default_value = "4")]
    jobs: NonZeroUsize,
    /// Accept the differences in the table COMMIT.operators of tests/released-differences.toml
    #[arg(long, value_name = "COMMIT")]
    release: Option<String>,
    /// The folder for logs, and for the cached results of baselines
    #[arg(long, value_name = "DIR", default_value = "target/operators")]
    out: PathBuf,
    /// Run only the first seed on the candidate, as the first process of new namespaces
    #[arg(long, hide = true, conflicts_with = "baseline")]
    within: bool,
}

fn main() -> Result<()> {
    let args = Args::parse();
    match &args.baseline {
        Some(baseline) => Comparison::new(&args, baseline)?.run(),
        None => run_sequence(&args.candidate, args.from, &args.out),
    }
}

/// The title and the sequence of a seed, which has the same acts in the simulation.
fn sequence_of(seed: u64) -> (String, Sequence) {
    match stories(seed).into_iter().nth(seed as usize) {
        Some((title, story)) => (title.to_owned(), story),
        None => (format!("seed {seed}"), Sequence::draw(seed)),
    }
}

fn run_sequence(hoard: &Path, seed: u64, out: &Path) -> Result<()> {
    let (title, sequence) = sequence_of(seed);
    println!("{title}: {sequence}");
    let mut site = RealSite::new(Sandbox::enter()?, hoard, &sequence, out)?;
    let report = sequence.run(&mut site);
    site.note(format!("the run ends: {:?}", report.counts));
    report.violations.iter().for_each(|(check, text)| println!("{check:?}: {text}"));
    // Nothing would be worse than a baseline that cannot start.
    ensure!(site.has_answered(), "no node of {} has ever answered", hoard.display());
    Ok(fs::write(out.join(OUTCOME_FILE), serde_json::to_vec(&Outcome::new(&report))?)?)
}
