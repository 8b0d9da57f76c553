//! Method of measurement for all parts: interleaved rounds, CPU affinity, and the figures of one round.

use std::fs::File;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context;
use rustix::thread::{CpuSet, sched_getaffinity};
use scatterhoard_chaos::net::netem::Netem;
use scatterhoard_chaos::net::netns::NetNamespace;
use scatterhoard_chaos::net::switch::Switch;
use scatterhoard_load::{
    Command, Control, KeyOrder, Load, Outcome, Pacing, StopWhen, Topology, Workload,
};

use crate::process::CpuPin;
use crate::report::{Case, Metric, Row, Sample};
use crate::system::{Launcher, NODES, System, check_outcome};

/// Settings of a run.
pub(crate) struct Setup {
    pub(crate) launcher: Launcher,
    pub(crate) pins: Pins,
    /// The network between nodes, if this process runs in its own network namespace.
    pub(crate) switch: Option<Arc<Switch>>,
    pub(crate) rounds: u32,
    /// Divides all times and amounts.
    pub(crate) divisor: u32,
    /// The files with the values of the part `compression`.
    pub(crate) values: Vec<PathBuf>,
    /// The files that the part `full-cache` replays.
    pub(crate) traces: Vec<PathBuf>,
}

/// Creates a switch whose endpoint 0 is this process.
pub(crate) fn switch_with_client(device: File) -> Arc<Switch> {
    let switch = Switch::new(1 + NODES, 0);
    switch.attach(0, device);
    switch
}

impl Setup {
    /// Ends all faults of the switch, and connects a new namespace for each node to it.
    pub(crate) fn connect_namespaces(&self) -> anyhow::Result<(&Switch, Vec<NetNamespace>)> {
        let switch = self.switch.as_ref().context("this part runs only if it is named")?;
        switch.set_netem(|_, _| Netem::default());
        switch.set_firewall(|_| false);
        let mut namespaces = Vec::new();
        for endpoint in 1..=NODES {
            let (namespace, device) = NetNamespace::create(endpoint)?;
            switch.attach(endpoint, device);
            namespaces.push(namespace);
        }
        Ok((switch, namespaces))
    }

    pub(crate) fn amount(&self, full: u64) -> u64 {
        full / u64::from(self.divisor)
    }

    pub(crate) fn seconds(&self, full: u64) -> Duration {
        Duration::from_secs(full) / self.divisor
    }

    /// The standard load of one round.
    pub(crate) fn load(&self, command: Command) -> Load {
        let workload = Workload {
            command,
            key_prefix: "key:".into(),
            keys: self.amount(1_000_000),
            order: KeyOrder::Random,
            value_bytes: 100,
            seed: 1,
        };
        let until = StopWhen::Elapsed(self.seconds(1));
        Load { workload, clients: 50, pipeline: 1, pacing: Pacing::ClosedLoop, until }
    }

    /// Starts one server each of Scatterhoard, Valkey and Redis, on the CPU for servers.
    pub(crate) fn single_servers(&self) -> anyhow::Result<Vec<System>> {
        let hoard = self.launcher.hoard_node(self.pins.server, &[])?;
        Ok(hoard.into_iter().chain(self.launcher.single_peers(self.pins.server)?).collect())
    }

    /// Starts three Scatterhoard nodes, and a Valkey Cluster.
    pub(crate) fn replicated_servers(&self) -> anyhow::Result<Vec<System>> {
        let hoard = self.launcher.hoard_cluster()?;
        Ok(hoard.into_iter().chain([self.launcher.valkey_cluster()?]).collect())
    }

    /// Writes every key of a workload once.
    pub(crate) fn fill(&self, system: &System, workload: &Workload) -> anyhow::Result<()> {
        self.fill_with(system, Command::Set, workload)
    }

    /// Sends a command once for every key of a workload.
    pub(crate) fn fill_with(
        &self,
        system: &System,
        command: Command,
        workload: &Workload,
    ) -> anyhow::Result<()> {
        let run = system.prepare(&Load::for_each_key(command, workload), system.topology()?)?;
        self.pins.generator.run(run).map(drop).with_context(|| format!("filling {}", system.name))
    }

    /// Measures the systems in turn, so that disturbances of the machine affect all of them. Each round starts
    /// with another system.
    pub(crate) fn interleave(
        &self,
        title: String,
        systems: &[System],
        mut measure: impl FnMut(&System) -> anyhow::Result<Sample>,
    ) -> anyhow::Result<Case> {
        let names: Vec<_> = systems.iter().map(|system| system.name.as_str()).collect();
        self.interleave_rows(title, &names, |index| measure(&systems[index]))
    }

    /// The same for rows with these names. `measure` gets the index of one.
    pub(crate) fn interleave_rows(
        &self,
        title: String,
        names: &[&str],
        mut measure: impl FnMut(usize) -> anyhow::Result<Sample>,
    ) -> anyhow::Result<Case> {
        let mut samples = vec![Vec::new(); names.len()];
        for round in 0..self.rounds as usize {
            print_progress(&format!("{title}: round {} of {}", round + 1, self.rounds));
            for index in (0..names.len()).map(|turn| (turn + round) % names.len()) {
                let sample = measure(index).with_context(|| format!("{title}, {}", names[index]));
                samples[index].push(sample?);
            }
        }
        let rows = names.iter().zip(samples).map(|(name, rounds)| Row::new(name, rounds));
        Ok(Case::new(title, rows.collect()))
    }
}

/// A new seed for each round: a repeated sequence of keys would still be in the CPU caches.
pub(crate) fn next_seed() -> u64 {
    static NEXT_SEED: AtomicU64 = AtomicU64::new(1);
    NEXT_SEED.fetch_add(1, Ordering::Relaxed)
}

/// Runs a load once, with the generator on `pin`.
pub(crate) fn measure_load(system: &System, load: &Load, pin: CpuPin) -> anyhow::Result<Sample> {
    measure_load_at(system, system.topology()?, load, pin)
}

/// The same, with clients that connect to these addresses.
pub(crate) fn measure_load_at(
    system: &System,
    topology: Topology,
    load: &Load,
    pin: CpuPin,
) -> anyhow::Result<Sample> {
    let mut load = load.clone();
    load.workload.seed = next_seed();
    let run = system.prepare(&load, topology)?;
    let before = system.usage()?;
    let outcome = pin.run(run)?;
    let cpu = system.usage()?.cpu.checked_sub(before.cpu).context("a server thread has exited")?;
    Ok(sample_of(&load, &outcome, cpu.as_secs_f64() / outcome.requests as f64))
}

/// The same, without the CPU time for new connections: it counts from the first progress report of the generator.
pub(crate) fn measure_load_when_connected(
    system: &System,
    topology: &Topology,
    load: &Load,
    pin: CpuPin,
) -> anyhow::Result<Sample> {
    let mut start = None;
    let outcome = pin.run(|| {
        check_outcome(scatterhoard_load::run(load, topology, |tally| {
            start.get_or_insert_with(|| (tally.outcome().requests, system.usage()));
            Control::Continue
        })?)
    })?;
    let start = start.filter(|(requests, _)| *requests < outcome.requests);
    let (requests, before) = start.context("the round was too short")?;
    let cpu = system.usage()?.cpu.checked_sub(before?.cpu).context("a server thread has exited")?;
    Ok(sample_of(load, &outcome, cpu.as_secs_f64() / (outcome.requests - requests) as f64))
}

pub(crate) fn sample_of(load: &Load, outcome: &Outcome, cpu_seconds_per_request: f64) -> Sample {
    let us_per_request = |seconds: f64| seconds * 1e6 / outcome.requests as f64;
    let mut sample = Sample::from([
        (Metric::RequestsPerSecond, outcome.requests_per_second),
        (Metric::ServerCpuUs, cpu_seconds_per_request * 1e6),
        (Metric::P50Us, outcome.p50_us),
        (Metric::P99Us, outcome.p99_us),
    ]);
    match load.pacing {
        Pacing::ClosedLoop => {
            sample.extend([(Metric::GeneratorCpuUs, us_per_request(outcome.generator_cpu_seconds))])
        }
        Pacing::OpenLoop(_) => sample
            .extend([(Metric::P999Us, outcome.p999_us), (Metric::Unsent, outcome.unsent as f64)]),
    }
    sample
}

/// Prints the current step: overwrites the previous one on a terminal, and prints a separate line otherwise.
pub(crate) fn print_progress(step: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[Kbench: {step}");
    } else {
        eprintln!("bench: {step}");
    }
}

/// CPU affinity for single servers. With two or more CPUs, server and load generator have separate ones, so that
/// they do not distort each other's measurements.
pub(crate) struct Pins {
    pub(crate) server: CpuPin,
    pub(crate) generator: CpuPin,
}

impl Pins {
    pub(crate) fn detect() -> anyhow::Result<Self> {
        let allowed = sched_getaffinity(None)?;
        let mut cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)).map(CpuPin::Cpu);
        let (server, generator) =
            cpus.next().zip(cpus.next_back()).unwrap_or((CpuPin::Anywhere, CpuPin::Anywhere));
        Ok(Self { server, generator })
    }

    pub(crate) fn description(&self) -> &'static str {
        match self.server {
            CpuPin::Cpu(_) => "Server and load generator have one CPU each.",
            CpuPin::Anywhere => "Server and load generator share the only CPU.",
        }
    }
}
