//! Comparison of Scatterhoard with Valkey, Redis and etcd: starts each system, measures them in interleaved rounds,
//! and writes a report. Normally started by `scripts/bench`.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a benchmark outside the cluster: real sockets, real time"
)]

mod certificate;
mod etcd;
mod floor;
mod measure;
mod parts;
mod process;
mod report;
mod system;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};
// Only the benchmarks in benches/ use it, but a dev-dependency cannot be optional.
#[cfg(feature = "long")]
use criterion as _;
use scatterhoard_chaos::net::netns;

use crate::measure::{Pins, Setup};
use crate::parts::Part;
use crate::report::{HostInfo, Report};
use crate::system::{Launcher, Programs};

/// Compares Scatterhoard with Valkey, Redis and etcd.
#[derive(Parser)]
#[command(version)]
struct Args {
    /// Path of the hoard binary. Without it, only the other systems are measured.
    #[arg(long)]
    hoard: Option<PathBuf>,
    /// Path of another hoard binary, with which the parts instructions and beside-writers compare. These are then the default.
    #[arg(long, required_if_eq_any([("only", "instructions"), ("only", "beside-writers")]))]
    baseline: Option<PathBuf>,
    /// Path of hoard-writer, for the parts sql and writer.
    #[arg(long)]
    writer: Option<PathBuf>,
    /// Path of valkey-server. Without it, redis-server replaces Valkey.
    #[arg(long)]
    valkey: Option<PathBuf>,
    /// Path of redis-server.
    #[arg(long, default_value = "redis-server")]
    redis: PathBuf,
    /// Directory for temporary data and logs. On tmpfs, etcd does not wait for a disk.
    #[arg(long, default_value = "/dev/shm")]
    work: PathBuf,
    /// The same for the parts persistence and compression, on the disk to measure.
    #[arg(long, default_value = "/var/tmp")]
    disk: PathBuf,
    /// Path of the report. Its extension is replaced by .md, .json and .svg.
    #[arg(long)]
    out: PathBuf,
    /// Source revision in the report.
    #[arg(long, default_value = "unknown")]
    revision: String,
    /// Runs only these parts.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "PARTS")]
    only: Vec<Part>,
    /// Path of a trace for the part full-cache, with one key per line; may be given several times.
    #[arg(long)]
    trace: Vec<PathBuf>,
    /// Path of a file for the part compression, with one value per line; may be given several times.
    #[arg(long)]
    values: Vec<PathBuf>,
    /// Number of rounds for each case and system.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: u32,
    /// Reduces times, keys, the large value and the number of failovers by a factor of ten.
    #[arg(long)]
    quick: bool,
    /// First port on loopback.
    #[arg(long, default_value_t = 21_000, value_parser = clap::value_parser!(u16).range(1024..=22_000))]
    port: u16,
}

fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().map(|it| it.to_string_lossy().into_owned()).collect();
    let result = match words.get(1) {
        Some(word) if word == floor::COMMAND => floor::run(&words[2..]).map(drop),
        _ => run(Args::parse()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> anyhow::Result<()> {
    let parts = selected_parts(&args);
    // First, because it restarts this process. The other parts then use the loopback of the new namespace.
    let needs_switch =
        parts.iter().any(|it| matches!(it, Part::RoundTrips | Part::BesideWriters | Part::Links));
    let client_device = needs_switch.then(netns::isolate);
    let client_device = client_device.transpose().map_err(anyhow::Error::msg)?;
    let etcd = Some(PathBuf::from("etcd")).filter(|etcd| first_line(etcd, &["--version"]).is_ok());
    let programs = Programs {
        hoard: args.hoard,
        baseline: args.baseline,
        writer: args.writer,
        valkey: args.valkey,
        redis: args.redis,
        etcd,
    };
    let mut report = Report {
        date: first_line(Path::new("date"), &["-u", "+%Y-%m-%d %H:%M UTC"])?,
        revision: args.revision,
        machine: HostInfo::detect(),
        versions: programs.all().map(version_of).collect::<Result<_, _>>()?,
        rounds: args.rounds,
        quick: args.quick,
        sections: Vec::new(),
        failures: Vec::new(),
    };
    let mut setup = Setup {
        launcher: Launcher::new(programs, args.work.clone(), args.port),
        pins: Pins::detect()?,
        switch: client_device.map(measure::switch_with_client),
        rounds: args.rounds,
        divisor: if args.quick { 10 } else { 1 },
        values: args.values,
        traces: args.trace,
    };
    for part in parts {
        let needs_disk =
            matches!(part, Part::Persistence | Part::Compression) || Part::ON_DISK.contains(&part);
        setup.launcher.work_dir.clone_from(if needs_disk { &args.disk } else { &args.work });
        if let Err(error) = part.run(&setup, &mut report.sections) {
            report.failures.push(format!("{part:?}: {error:#}"));
        }
        // After every part, so that an interrupted run keeps its measurements.
        report.write(&args.out).with_context(|| format!("writing {}", args.out.display()))?;
    }
    // Ends the progress line.
    eprintln!();
    println!("{}", report.markdown());
    eprintln!("bench: report written to {}", args.out.with_extension("md").display());
    ensure!(report.failures.is_empty(), "{}", report.failures.join("\n"));
    Ok(())
}

fn selected_parts(args: &Args) -> Vec<Part> {
    let usual = Part::value_variants().iter().filter(|part| !Part::UNUSUAL.contains(part));
    match (&args.only[..], &args.baseline) {
        ([], None) => usual.copied().collect(),
        ([], Some(_)) => Part::WITH_BASELINE.into(),
        (named, _) => named.into(),
    }
}

fn version_of(program: &Path) -> anyhow::Result<String> {
    let line = first_line(program, &["--version"])?;
    let without_build = line.split(" sha=").next().unwrap_or_default();
    let name = without_build.replace("server v=", "").replace("Version: ", "");
    Ok(match line.split(' ').find_map(|word| word.strip_prefix("malloc=")) {
        Some(allocator) => {
            format!("{name} with {}", allocator.split('-').next().unwrap_or_default())
        }
        None => name,
    })
}

fn first_line(program: &Path, args: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program).args(args).output();
    let output = output.with_context(|| format!("running {}", program.display()))?;
    ensure!(output.status.success(), "{} failed", program.display());
    Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
}
