//! Benchmark of Scatterhoard, Redis and etcd: starts each system, measures them in alternating rounds, and
//! writes a report.
//!
//! Normally started by `scripts/bench`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, ValueEnum};
use scatterhoard_bench::comparison::{self, Setup, Suite};
use scatterhoard_bench::report::{HostInfo, Report};
use scatterhoard_bench::system::Workspace;

/// Compares Scatterhoard with Redis and etcd.
#[derive(Parser)]
#[command(version)]
struct Args {
    /// Path of the hoard binary. Without it, only the other systems are measured.
    #[arg(long)]
    hoard: Option<PathBuf>,
    /// Path of valkey-server. Without it, scripts are compared with redis-server.
    #[arg(long)]
    valkey: Option<PathBuf>,
    /// Script that starts and stops a Scatterhoard cluster.
    #[arg(long, default_value = "scripts/cluster")]
    cluster_script: PathBuf,
    /// Directory for data and logs, preferably on tmpfs.
    #[arg(long)]
    work: PathBuf,
    /// Path of the report, without the extensions .md and .json.
    #[arg(long)]
    out: PathBuf,
    /// Date in the report.
    #[arg(long)]
    date: String,
    /// Source revision in the report.
    #[arg(long, default_value = "unknown")]
    revision: String,
    /// Runs only one suite.
    #[arg(long, value_enum)]
    only: Option<Suite>,
    /// Reduces the load by a factor of ten.
    #[arg(long)]
    quick: bool,
    /// First port on loopback.
    #[arg(long, default_value_t = 21_000, value_parser = clap::value_parser!(u16).range(1024..=22_000))]
    port: u16,
}

fn main() -> ExitCode {
    match run(Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> anyhow::Result<()> {
    let programs = [
        args.hoard.as_ref().and_then(|hoard| hoard.to_str()),
        Some("redis-server"),
        args.valkey.as_ref().and_then(|valkey| valkey.to_str()),
        Some("etcd"),
    ];
    let versions = programs.into_iter().flatten().filter_map(comparison::version_of).collect();
    let mut report = Report {
        date: args.date,
        revision: args.revision,
        machine: HostInfo::detect(),
        versions,
        quick: args.quick,
        sections: Vec::new(),
        memory: Vec::new(),
    };
    let less = if args.quick { 10 } else { 1 };
    let setup = Setup {
        generator: std::env::current_exe()?.with_file_name("hoard-load"),
        with_scatterhoard: args.hoard.is_some(),
        valkey: args.valkey,
        with_etcd: comparison::version_of("etcd").is_some(),
        keys: 1_000_000 / less,
        round_duration: Duration::from_secs(4) / u32::try_from(less)?,
        workspace: Workspace {
            work_dir: args.work,
            port: args.port,
            hoard: args.hoard.unwrap_or_default(),
            cluster_script: args.cluster_script,
        },
    };
    let parts = args.only.map_or_else(|| Suite::value_variants().to_vec(), |part| vec![part]);
    let ended = comparison::run(&setup, &parts, &mut report);
    // Ends the progress line.
    eprintln!();
    // Writes the report even after a failure, to keep the completed measurements.
    report.write(&args.out).with_context(|| format!("writing {}", args.out.display()))?;
    println!("{}", report.markdown());
    eprintln!("bench: report written to {}", args.out.with_extension("md").display());
    ended
}
