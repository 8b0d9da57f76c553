//! Benchmark suites: the compared systems, the test cases, and the measurement of each round.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::process::{Command as Process, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::outcome::Outcome;
use crate::process::{self, CpuPin};
use crate::report::{Measured, MemoryRow, Report, Row, Section};
use crate::system::{RunningSystem, System, Workspace};

/// Number of rounds for each system and case. Odd, so that the median is one of the measured values.
const ROUNDS: usize = 3;

/// Time to wait after the last write, so that a system can finish background work (truncating logs, releasing
/// memory).
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// Value sizes of the memory measurement.
const VALUE_BYTES_IN_MEMORY: [usize; 2] = [32, 100];

/// A benchmark suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Suite {
    /// One node compared with one `redis-server`.
    Unreplicated,
    /// Three nodes compared with three nodes of each other system.
    Replicated,
    /// A compare-and-delete script in database 1: one node compared with Valkey, and three nodes.
    Scripts,
    /// Bytes per entry, one node compared with one `redis-server`.
    Memory,
}

/// Amount of load, and the systems to measure.
#[derive(Clone, Debug)]
pub struct Setup {
    /// Directories, ports and programs of the systems.
    pub workspace: Workspace,
    /// Path of the `hoard-load` binary.
    pub generator: PathBuf,
    /// Measures Scatterhoard too; otherwise only the other systems.
    pub with_scatterhoard: bool,
    /// Path of `valkey-server`; `None`: scripts are compared with `redis-server`.
    pub valkey: Option<PathBuf>,
    /// Measures etcd too.
    pub with_etcd: bool,
    /// Number of different keys.
    pub keys: u64,
    /// Duration of each round.
    pub round_duration: Duration,
}

/// A test case: command and concurrency.
#[derive(Clone, Copy, Debug)]
struct Case {
    command: &'static str,
    connections: usize,
    pipeline: usize,
}

const UNREPLICATED: [Case; 6] = [
    Case { command: "get", connections: 50, pipeline: 1 },
    Case { command: "get", connections: 50, pipeline: 16 },
    Case { command: "get", connections: 50, pipeline: 64 },
    Case { command: "set", connections: 50, pipeline: 1 },
    Case { command: "set", connections: 50, pipeline: 16 },
    Case { command: "set", connections: 50, pipeline: 64 },
];

const REPLICATED: [Case; 4] = [
    Case { command: "set", connections: 1, pipeline: 1 },
    Case { command: "set", connections: 16, pipeline: 1 },
    Case { command: "set", connections: 64, pipeline: 1 },
    Case { command: "set", connections: 256, pipeline: 1 },
];

const UNLOCK: &str = "unlock";

const SCRIPTS: [Case; 2] = [
    Case { command: UNLOCK, connections: 50, pipeline: 1 },
    Case { command: UNLOCK, connections: 50, pipeline: 16 },
];

/// Runs these suites and adds their measurements to the report, case by case.
///
/// # Errors
/// If a system does not start, exits, or returns an error. The report keeps the previous measurements.
pub fn run(setup: &Setup, parts: &[Suite], report: &mut Report) -> anyhow::Result<()> {
    for part in parts {
        match part {
            Suite::Unreplicated => run_unreplicated(setup, report)?,
            Suite::Replicated => run_replicated(setup, report)?,
            Suite::Scripts => {
                run_unreplicated_scripts(setup, report)?;
                run_replicated_scripts(setup, report)?;
            }
            Suite::Memory => run_memory(setup, report)?,
        }
    }
    Ok(())
}

fn run_unreplicated(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let pins = Pins::new();
    let mut systems = Vec::new();
    if setup.with_scatterhoard {
        systems.push(RunningSystem::start_hoard_node(&setup.workspace, pins.server)?);
    }
    systems.push(RunningSystem::start_redis_single(&setup.workspace, pins.server)?);
    for system in &systems {
        print_progress(&format!("filling {}", system.kind().name()));
        run_load(setup, system, &fill_args(setup.keys, 100), "set", pins.generator)?;
    }
    report.sections.push(Section::new(
        "Unreplicated",
        format!("One node against redis-server. 50 connections; {}.", pins.description()),
    ));
    run_cases(setup, &systems, &UNREPLICATED, pins.generator, report)
}

fn run_replicated(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let mut systems = Vec::new();
    if setup.with_scatterhoard {
        systems.push(RunningSystem::start_hoard_cluster(&setup.workspace)?);
    }
    systems.push(RunningSystem::start_redis_replicated(&setup.workspace)?);
    if setup.with_etcd {
        systems.push(RunningSystem::start_etcd_cluster(&setup.workspace)?);
    }
    report.sections.push(Section::new(
        "Replicated",
        "Writes acknowledged by two of three nodes, one in flight per client: Scatterhoard's SET, \
         Redis's SET + WAIT 1, etcd's put (to the leader). All processes share all CPUs."
            .into(),
    ));
    run_cases(setup, &systems, &REPLICATED, CpuPin::Anywhere, report)
}

fn run_unreplicated_scripts(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (pins, workspace) = (Pins::new(), &setup.workspace);
    let mut systems = Vec::new();
    if setup.with_scatterhoard {
        systems.push(RunningSystem::start_hoard_node(workspace, pins.server)?.in_database_1());
    }
    let (other, name) = match &setup.valkey {
        Some(program) => (RunningSystem::start_valkey(workspace, program, pins.server)?, "Valkey"),
        None => (
            RunningSystem::start_redis_single(workspace, pins.server)?,
            "redis-server (Valkey is not available)",
        ),
    };
    systems.push(other.in_database_1());
    let note = format!(
        "EVALSHA of a compare-and-delete script in database 1. Every call finds its token and deletes the key; \
         the keys are written before each round. One node against {name}. 50 connections; {}.",
        pins.description()
    );
    report.sections.push(Section::new("Scripts, unreplicated", note));
    run_cases(setup, &systems, &SCRIPTS, pins.generator, report)
}

fn run_replicated_scripts(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    if !setup.with_scatterhoard {
        return Ok(());
    }
    let systems = [RunningSystem::start_hoard_cluster(&setup.workspace)?.in_database_1()];
    let note = "The same script on three nodes. 50 connections are spread over their any-key ports, so two \
                thirds of the calls are forwarded. All processes share all CPUs.";
    report.sections.push(Section::new("Scripts, replicated", note.into()));
    run_cases(setup, &systems, &SCRIPTS, CpuPin::Anywhere, report)
}

/// Measures all systems in alternating rounds, so that disturbances of the machine affect all of them.
fn run_cases(
    setup: &Setup,
    systems: &[RunningSystem],
    cases: &[Case],
    pin: CpuPin,
    report: &mut Report,
) -> anyhow::Result<()> {
    let (mut step, steps) = (0, cases.len() * ROUNDS * systems.len());
    for case in cases {
        let mut turns: Vec<Vec<Measured>> = vec![Vec::new(); systems.len()];
        for turn in 1..=ROUNDS {
            for (system, turns) in systems.iter().zip(&mut turns) {
                let name = system.kind().name();
                step += 1;
                print_progress(&format!("{step}/{steps} {}: {name}, turn {turn}", case.title()));
                turns.push(measure(setup, system, case, pin)?);
            }
        }
        let section = report.sections.last_mut().context("the report has a section")?;
        for (system, turns) in systems.iter().zip(turns) {
            section.rows.push(Row::new(case.title(), system.kind(), turns));
        }
    }
    Ok(())
}

fn run_memory(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let pins = Pins::new();
    let kinds: &[System] = if setup.with_scatterhoard {
        &[System::Scatterhoard, System::Redis]
    } else {
        &[System::Redis]
    };
    let (mut step, steps) = (0, VALUE_BYTES_IN_MEMORY.len() * ROUNDS * kinds.len());
    for value_bytes in VALUE_BYTES_IN_MEMORY {
        let mut turns: Vec<Vec<f64>> = vec![Vec::new(); kinds.len()];
        for turn in 1..=ROUNDS {
            for (kind, turns) in kinds.iter().zip(&mut turns) {
                let name = kind.name();
                step += 1;
                print_progress(&format!(
                    "{step}/{steps} memory, {value_bytes} B: {name}, turn {turn}"
                ));
                turns.push(bytes_per_entry(setup, *kind, value_bytes, &pins)?);
            }
        }
        for (kind, turns) in kinds.iter().zip(turns) {
            report.memory.push(MemoryRow::new(value_bytes, setup.keys, *kind, turns));
        }
    }
    Ok(())
}

fn bytes_per_entry(
    setup: &Setup,
    kind: System,
    value_bytes: usize,
    pins: &Pins,
) -> anyhow::Result<f64> {
    let system = match kind {
        System::Scatterhoard => RunningSystem::start_hoard_node(&setup.workspace, pins.server)?,
        System::Redis | System::Valkey | System::Etcd => {
            RunningSystem::start_redis_single(&setup.workspace, pins.server)?
        }
    };
    let before = system.rss_bytes()?;
    run_load(setup, &system, &fill_args(setup.keys, value_bytes), "set", pins.generator)?;
    thread::sleep(SETTLE_TIME);
    let grown = system.rss_bytes()?.saturating_sub(before);
    Ok(grown as f64 / setup.keys as f64)
}

fn measure(
    setup: &Setup,
    system: &RunningSystem,
    case: &Case,
    pin: CpuPin,
) -> anyhow::Result<Measured> {
    let amount = if case.command == UNLOCK {
        // Each key is deleted once. With a fifth of the keys, a round takes about as long as the others.
        let keys = setup.keys / 5;
        run_load(setup, system, &fill_args(keys, 100), "set", pin)?;
        format!("--order sequential --requests {keys} --keys {keys}")
    } else {
        format!("--seconds {} --keys {}", setup.round_duration.as_secs_f64(), setup.keys)
    };
    let words = format!("--connections {} {amount} --value-bytes 100", case.connections);
    let mut words: Vec<_> = words.split(' ').map(str::to_owned).collect();
    if case.pipeline > 1 {
        words.extend(["--pipeline".into(), case.pipeline.to_string()]);
    }
    let before = system.cpu_time()?;
    let outcome = run_load(setup, system, &words, case.command, pin)?;
    let cpu = system.cpu_time()?.saturating_sub(before);
    ensure!(outcome.requests > 0, "no request was answered");
    Ok(Measured::new(&outcome, cpu))
}

/// Runs the load generator once.
fn run_load(
    setup: &Setup,
    system: &RunningSystem,
    load_words: &[String],
    command: &str,
    pin: CpuPin,
) -> anyhow::Result<Outcome> {
    let mut words = vec![setup.generator.display().to_string()];
    words.extend(system.load_args(command));
    words.extend_from_slice(load_words);
    let output = process::command(&words, pin).stderr(Stdio::inherit()).output()?;
    let name = system.kind().name();
    ensure!(output.status.success(), "load generator for {name} failed: {}", words.join(" "));
    serde_json::from_slice(&output.stdout).context("parsing the output of the load generator")
}

/// Arguments for writing every key once. Uses few connections, so that their buffers do not distort the
/// memory per entry.
fn fill_args(keys: u64, value_bytes: usize) -> Vec<String> {
    let words = format!(
        "--connections 8 --pipeline 64 --order sequential --requests {keys} --keys {keys} --value-bytes {value_bytes}"
    );
    words.split(' ').map(str::to_owned).collect()
}

/// Prints the current step: overwrites the previous one on a terminal, and prints a separate line otherwise.
fn print_progress(step: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[Kbench: {step}");
    } else {
        eprintln!("bench: {step}");
    }
}

impl Case {
    fn title(&self) -> String {
        let command = self.command.to_ascii_uppercase();
        match (self.connections, self.pipeline) {
            (50, pipeline) => format!("{command}, pipeline {pipeline}"),
            (1, _) => format!("{command}, 1 client"),
            (clients, _) => format!("{command}, {clients} clients"),
        }
    }
}

/// CPU affinity. With two or more CPUs, server and load generator have separate ones, so that they do not
/// distort each other's measurements.
struct Pins {
    server: CpuPin,
    generator: CpuPin,
}

impl Pins {
    fn new() -> Self {
        if thread::available_parallelism().is_ok_and(|cpus| cpus.get() > 1) {
            Self { server: CpuPin::Cpu(0), generator: CpuPin::Cpu(1) }
        } else {
            Self { server: CpuPin::Anywhere, generator: CpuPin::Anywhere }
        }
    }

    fn description(&self) -> &'static str {
        match self.server {
            CpuPin::Cpu(_) => "the server on CPU 0, the load generator on CPU 1",
            CpuPin::Anywhere => "server and load generator share the only CPU",
        }
    }
}

/// Returns the version output of a program, for the report.
#[must_use]
pub fn version_of(program: &str) -> Option<String> {
    let output = Process::new(program).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    output.status.success().then(|| text.lines().next().unwrap_or_default().trim().to_owned())
}
