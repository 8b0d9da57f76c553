//! Latency of other clients while one client writes and reads a large value.

use std::thread;
use std::time::Duration;

use scatterhoard_load::{Command, Control, Load, Pacing, StopWhen, Workload};

use super::GET_AND_SET;
use crate::measure::Setup;
use crate::process::{CpuPin, join};
use crate::report::{Metric, Sample, Section};
use crate::system::{System, check_outcome};

/// Requests per second of the other clients: little load, but every partition gets one every few milliseconds.
const PROBE_RATE: u32 = 2000;

/// Time in which the other clients run before the write, and after the read, when replicas may still be busy.
const MARGIN: Duration = Duration::from_millis(100);

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let megabytes = setup.amount(50);
    section.note = format!(
        "Worst latency of other clients in a round in which one client writes a value of {megabytes} MB and reads \
         it. They send {PROBE_RATE} requests per second in an open loop, for keys of all partitions."
    );
    let small = Workload { keys: 1000, ..setup.load(Command::Set).workload };
    let value_bytes = usize::try_from(megabytes * 1_000_000)?;
    let large = Workload { key_prefix: "large:".into(), keys: 1, value_bytes, ..small.clone() };
    let mut add_cases = |title: &str, systems: Vec<System>, pin: CpuPin| {
        systems.iter().try_for_each(|system| setup.fill(system, &small))?;
        for (name, command) in GET_AND_SET {
            let probe = Load {
                workload: Workload { command, ..small.clone() },
                clients: 8,
                pipeline: 1,
                pacing: Pacing::OpenLoop(PROBE_RATE.try_into()?),
                until: StopWhen::Elapsed(Duration::MAX),
            };
            let round = |system: &System| pin.run(|| measure(system, &probe, &large));
            section.cases.push(setup.interleave(format!("{title}, {name}"), &systems, round)?);
        }
        Ok::<_, anyhow::Error>(())
    };
    add_cases("one node", setup.single_servers()?, setup.pins.generator)?;
    add_cases("three nodes", Vec::from_iter(setup.launcher.hoard_cluster()?), CpuPin::Anywhere)
}

fn measure(system: &System, probe: &Load, large: &Workload) -> anyhow::Result<Sample> {
    let topology = system.topology()?;
    thread::scope(|scope| {
        let transfer = scope.spawn(|| write_and_read(system, large));
        let outcome = scatterhoard_load::run(probe, &topology, |_| {
            if transfer.is_finished() { Control::Finish } else { Control::Continue }
        });
        let mut sample = join(transfer)?;
        sample.insert(Metric::WorstMs, check_outcome(outcome?)?.max_us / 1e3);
        Ok(sample)
    })
}

fn write_and_read(system: &System, large: &Workload) -> anyhow::Result<Sample> {
    // Lowers the priority of this thread only, so that its copying does not delay the other clients.
    rustix::process::nice(10)?;
    thread::sleep(MARGIN);
    let mut sample = Sample::new();
    for (metric, command) in
        [(Metric::LargeSetMs, Command::Set), (Metric::LargeGetMs, Command::Get)]
    {
        let run = system.prepare(
            &Load { clients: 1, ..Load::for_each_key(command, large) },
            system.topology()?,
        )?;
        sample.insert(metric, run()?.max_us / 1e3);
    }
    thread::sleep(MARGIN);
    Ok(sample)
}
