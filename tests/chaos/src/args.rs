//! Command line of a chaos campaign, and the summary of its result.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;

use crate::fault::FaultKind;
use crate::net::netns;
use crate::persistence::Mode;
use crate::run::{self, RunOptions, RunOutput};
use crate::target::Target;
use crate::target::hoard::Hoard;

/// Maximum duration of a campaign in minutes: a week.
const MINUTES_MAX: f64 = 10_080.0;

/// Default memory limit of a node: small, so that it is reached within seconds.
const MEMORY_MIB: u64 = 32;

/// Default of `--outage-max`, in seconds.
const OUTAGE_S_MAX: f64 = 10.0;

/// Maximum number of lost writes in the summary; the report has all.
const LOST_SHOWN_MAX: usize = 10;

/// Options of a chaos campaign.
#[derive(Args, Clone, Debug)]
pub struct ChaosArgs {
    /// Duration of the faults in minutes. It is at most doubled, until each kind has happened
    #[arg(long, value_name = "M", default_value = "2", value_parser = parse_minutes)]
    pub minutes: Duration,

    /// Seed of all random choices: faults, their targets, and client operations [default: a new one each
    /// time]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,

    /// Only these faults: kill, crash, pause, cut, island, one-way, loss, delay, reorder, bandwidth, clock,
    /// memory, descriptors, leave, restart-all, join, slow, memory-limit, expiry, reshape; kill-all, disk-full and overlap,
    /// which imply --data [default: all that this machine supports]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub faults: Vec<FaultKind>,

    /// Give the nodes data folders, and add the faults kill-all, disk-full and overlap
    #[arg(long)]
    pub data: bool,

    /// Mode of the data folders; implies --data [default: always]
    #[arg(long, value_name = "MODE")]
    pub fsync: Option<Mode>,

    /// Start hoard with --standalone. Most clients then use the unsharded database 0 of the any-key ports
    #[arg(long)]
    pub standalone: bool,

    /// Number of threads of each node of hoard, 1 to 256
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: u16,

    /// Number of initial nodes, 3 to 9
    #[arg(long, value_name = "N", default_value = "3", value_parser = clap::value_parser!(u8).range(3..=9))]
    pub nodes: u8,

    /// Memory limit of each node in MiB. Evictable keys always fill it. 0: no limit, and no evictions
    #[arg(long, value_name = "MIB", default_value_t = MEMORY_MIB)]
    pub memory: u64,

    /// Limit the last node to 5 % of a core for the whole campaign. It gets no other faults, and is not
    /// waited for
    #[arg(long)]
    pub slow_node: bool,

    /// Delay of each packet between nodes in milliseconds, 1 to 50, for the whole campaign. Faults add to it
    #[arg(long, value_name = "MS", conflicts_with = "loopback", value_parser = clap::value_parser!(u8).range(1..=50))]
    pub link_delay: Option<u8>,

    /// Maximum time in seconds for which a partition may reject writes while a majority of its replicas is
    /// running, connected and not slow
    #[arg(long, value_name = "S", default_value_t = OUTAGE_S_MAX)]
    pub outage_max: f64,

    /// Directory for the report, the history and, after a failure, the logs of the nodes
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,

    /// Run all nodes in the network of this machine, without the faults that need separate networks
    #[arg(long)]
    pub loopback: bool,
}

/// Parameters from the program that runs a campaign.
#[derive(Clone, Debug)]
pub struct Invocation {
    /// First words of the command that repeats the campaign.
    pub command: String,
    /// The program of the nodes.
    pub program: PathBuf,
    /// Its version.
    pub version: String,
    /// Default output directory; the seed is appended.
    pub out: String,
}

impl ChaosArgs {
    /// Runs the campaign and prints a summary. Returns exit code 0 if no error was found, else 1.
    ///
    /// May restart this process with the same arguments in a separate network, so call it first in a program.
    ///
    /// # Errors
    /// The cluster could not be created, or a file could not be written.
    pub fn run(&self, invocation: &Invocation) -> anyhow::Result<ExitCode> {
        let nodes_count = self.nodes.into();
        let target = Hoard {
            program: invocation.program.clone(),
            version: invocation.version.clone(),
            nodes_count,
            memory_mib: self.memory,
            mode: self.mode(),
            is_standalone: self.standalone,
            threads_count: self.threads,
        };
        self.run_on(&target, nodes_count, invocation)
    }

    /// Runs the campaign on any target, with `nodes_count` nodes.
    ///
    /// # Errors
    /// The cluster could not be created, or a file could not be written.
    pub fn run_on(
        &self,
        target: &dyn Target,
        nodes_count: usize,
        invocation: &Invocation,
    ) -> anyhow::Result<ExitCode> {
        let clients = if self.loopback {
            Err("nodes share the host network, as requested".to_owned())
        } else {
            netns::isolate()
        };
        let options = RunOptions { nodes_count, ..self.run_options(invocation) };
        std::fs::create_dir_all(&options.dir)?;
        let output = run::run(target, &options, clients)?;
        run::write_report(&options, &output)?;
        print!("{}", summary(&options, &output));
        let good = output.result.verdict.is_good();
        Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn mode(&self) -> Option<Mode> {
        let has_data = self.data || self.faults.iter().any(|kind| kind.needs_data());
        self.fsync.or(has_data.then_some(Mode::Always))
    }

    fn run_options(&self, invocation: &Invocation) -> RunOptions {
        let seed = self.seed.unwrap_or_else(random_seed);
        let explicit = !self.faults.is_empty();
        let usual =
            FaultKind::ALL.into_iter().filter(|kind| self.mode().is_some() || !kind.needs_data());
        let kinds = if explicit { self.faults.clone() } else { usual.collect() };
        let out = || PathBuf::from(format!("{}{seed}", invocation.out));
        RunOptions {
            seed,
            duration: self.minutes,
            kinds,
            kinds_explicit: explicit,
            nodes_count: self.nodes.into(),
            memory_mib: self.memory,
            mode: self.mode(),
            slow_node: self.slow_node.then_some(self.nodes.into()),
            link_delay_ms: self.link_delay,
            outage_max: Duration::try_from_secs_f64(self.outage_max).unwrap_or(Duration::MAX),
            dir: self.out.clone().unwrap_or_else(out),
            replay: self.replay_command(&invocation.command, seed),
        }
    }

    fn replay_command(&self, command: &str, seed: u64) -> String {
        format!("{command} {}", self.flags(seed))
    }

    /// Returns the flags that repeat the campaign with this seed, separated by spaces.
    #[must_use]
    pub fn flags(&self, seed: u64) -> String {
        let minutes = self.minutes.as_secs_f64() / 60.0;
        let mut words = format!("--seed {seed} --minutes {minutes}");
        if !self.faults.is_empty() {
            let names: Vec<&str> = self.faults.iter().map(|kind| kind.name()).collect();
            words += &format!(" --faults {}", names.join(","));
        }
        if self.data {
            words += " --data";
        }
        if let Some(mode) = self.fsync {
            words += &format!(" --fsync {}", mode.name());
        }
        if self.standalone {
            words += " --standalone";
        }
        if self.threads != 1 {
            words += &format!(" --threads {}", self.threads);
        }
        if self.nodes != 3 {
            words += &format!(" --nodes {}", self.nodes);
        }
        if self.memory != MEMORY_MIB {
            words += &format!(" --memory {}", self.memory);
        }
        if self.slow_node {
            words += " --slow-node";
        }
        if let Some(delay_ms) = self.link_delay {
            words += &format!(" --link-delay {delay_ms}");
        }
        if self.outage_max != OUTAGE_S_MAX {
            words += &format!(" --outage-max {}", self.outage_max);
        }
        if self.loopback {
            words += " --loopback";
        }
        words
    }
}

/// Summary of the result, for a terminal.
fn summary(options: &RunOptions, output: &RunOutput) -> String {
    let (campaign, verdict) = (&output.result, &output.result.verdict);
    let mut text = String::new();
    let mut line = |line: String| {
        text += &line;
        text.push('\n');
    };
    let planned = campaign.planned.iter();
    let happened: Vec<String> = planned
        .clone()
        .filter(|it| it.unable.is_none())
        .map(|it| format!("{} {}", it.kind, it.happened))
        .collect();
    line(format!("faults: {}", happened.join(", ")));
    let skipped: Vec<&str> =
        planned.filter(|it| it.unable.is_some()).map(|it| it.kind.as_str()).collect();
    if !skipped.is_empty() {
        line(format!("skipped, not possible on this machine: {}", skipped.join(", ")));
    }
    for port in &campaign.port_stats {
        line(format!("{}: {} of {} operations done", port.name, port.done, port.requested));
    }
    line("effects of the faults:".to_owned());
    for (name, count) in &campaign.fault_effects {
        line(format!("  {name}: {count}"));
    }
    for (name, count) in &campaign.other_counters {
        line(format!("{name}: {count}"));
    }
    let longest = campaign.outages.iter().max_by_key(|outage| outage.until - outage.from);
    line(longest.map_or("no partition was unavailable for long".to_owned(), |outage| {
        let (from, length) = (seconds(outage.from), seconds(outage.until - outage.from));
        format!("longest outage: partition {}, {length} s, starting at {from} s", outage.partition)
    }));
    line(format!("{} operations on {} objects", verdict.operations, verdict.objects));
    if verdict.undone_writes > 0 {
        line(format!("writes undone by crashes, as the mode permits: {}", verdict.undone_writes));
    }
    line(format!("lost writes: {}", verdict.lost_writes.len()));
    for lost in verdict.lost_writes.iter().take(LOST_SHOWN_MAX) {
        line(format!("  {lost}"));
    }
    if verdict.lost_writes.len() > LOST_SHOWN_MAX {
        line("  more in the report".to_owned());
    }
    line(match &verdict.violation {
        Some(violation) => violation.clone(),
        None if verdict.too_hard.is_empty() => "linearizable".to_owned(),
        None => format!("too complex to check: {}", verdict.too_hard.join("; ")),
    });
    for complaint in &verdict.complaints {
        line(format!("complaint: {complaint}"));
    }
    line(format!("report: {}", options.dir.join("report.html").display()));
    line(format!("replay: {}", options.replay));
    line(if verdict.is_good() { "PROVEN: no violation found" } else { "FAILED" }.to_owned());
    text
}

fn seconds(ms: u64) -> String {
    format!("{}.{}", ms / 1000, ms % 1000 / 100)
}

fn parse_minutes(text: &str) -> Result<Duration, String> {
    match text.parse::<f64>() {
        Ok(minutes) if minutes > 0.0 && minutes <= MINUTES_MAX => {
            Ok(Duration::from_secs_f64(minutes * 60.0))
        }
        Ok(_) | Err(_) => Err(format!("expected minutes, more than 0 and up to {MINUTES_MAX}")),
    }
}

/// Returns a new random seed, short enough to be copied by hand.
#[must_use]
pub fn random_seed() -> u64 {
    use std::hash::{BuildHasher, Hasher, RandomState};
    RandomState::new().build_hasher().finish() % 1_000_000
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        chaos: ChaosArgs,
    }

    fn parse(line: &str) -> Result<ChaosArgs, String> {
        let words = std::iter::once("hoard-chaos").chain(line.split_whitespace());
        Cli::try_parse_from(words).map(|cli| cli.chaos).map_err(|error| error.to_string())
    }

    #[test]
    fn the_replay_command_repeats_all_options() {
        for line in [
            "--seed 7 --minutes 2",
            "--seed 7 --minutes 2 --data --link-delay 2 --outage-max 2.5",
            "--seed 7 --minutes 2 --fsync snapshot --standalone --threads 2",
            "--seed 8 --minutes 0.5 --faults kill,one-way --nodes 5 --memory 64 --slow-node --loopback",
        ] {
            let args = parse(line).unwrap();
            assert_eq!(args.replay_command("x", args.seed.unwrap()), format!("x {line}"));
        }
    }

    #[test]
    fn the_help_names_every_fault() {
        let help = Cli::command().render_long_help().to_string();
        let help = help.split_whitespace().collect::<Vec<_>>().join(" ");
        for kind in FaultKind::ALL {
            assert!(help.contains(kind.name()), "{kind}");
        }
    }

    #[test]
    fn all_faults_are_selected_by_default_but_not_explicitly() {
        let invocation = Invocation {
            command: "x".to_owned(),
            program: PathBuf::from("hoard"),
            version: "0".to_owned(),
            out: "run-".to_owned(),
        };
        let options = parse("--seed 7").unwrap().run_options(&invocation);
        assert_eq!(options.kinds, FaultKind::ALL[..20]);
        let options = parse("--fsync everysec").unwrap().run_options(&invocation);
        assert_eq!((options.kinds, options.mode), (FaultKind::ALL.to_vec(), Some(Mode::Everysec)));
        let options = parse("--seed 7 --data").unwrap().run_options(&invocation);
        assert_eq!(
            (options.kinds.as_slice(), options.kinds_explicit),
            (FaultKind::ALL.as_slice(), false)
        );
        assert_eq!((options.duration, options.dir), (Duration::from_secs(120), "run-7".into()));
        let options = parse("--seed 7 --faults cut,kill").unwrap().run_options(&invocation);
        assert_eq!(
            (options.kinds, options.kinds_explicit),
            (vec![FaultKind::Cut, FaultKind::Kill], true)
        );
    }

    #[test]
    fn invalid_arguments_are_explained() {
        let error = parse("--faults kil").unwrap_err();
        let names = FaultKind::ALL.map(FaultKind::name).join(", ");
        assert!(error.contains(&format!("unknown fault `kil`; available: {names}")), "{error}");
        assert!(parse("--minutes 0").is_err_and(|error| error.contains("more than 0")));
        assert!(parse("--nodes 2").is_err());
        assert!(parse("--link-delay 2 --loopback").is_err());
    }
}
