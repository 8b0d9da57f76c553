//! Parts that measure resources without load: the cost of an idle node, and the memory per entry.

use std::thread;
use std::time::Instant;

use scatterhoard_load::{Command, Workload};

use crate::measure::{Setup, print_progress};
use crate::process::{CpuPin, Usage};
use crate::report::{Case, Metric, Row, Sample, Section};
use crate::system::System;

/// Time for background work after the start, such as returning freed memory.
const IDLE_SETTLE_SECONDS: u64 = 6;

/// Time for background work after the last write, such as truncating logs.
const FILL_SETTLE_SECONDS: u64 = 2;

/// Length of an idle round. It contains several periods of the usual timers.
const IDLE_SECONDS: u64 = 2;

pub(super) fn idle(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "Without keys and clients. Scatterhoard: the mean of the three nodes of a cluster. The other \
                    server runs alone. Wake-ups are the voluntary context switches of all threads.".into();
    let mut systems = Vec::from_iter(setup.launcher.hoard_cluster()?);
    systems.push(setup.launcher.valkey(CpuPin::Anywhere)?);
    thread::sleep(setup.seconds(IDLE_SETTLE_SECONDS));
    section.cases.push(setup.interleave("idle node".into(), &systems, |system| {
        let (started, before) = (Instant::now(), system.usage()?);
        thread::sleep(setup.seconds(IDLE_SECONDS));
        let (after, nodes) = (system.usage()?, system.nodes.len() as f64);
        let node_seconds = started.elapsed().as_secs_f64() * nodes;
        Ok(Sample::from([
            (
                Metric::CpuPercent,
                after.cpu.saturating_sub(before.cpu).as_secs_f64() * 100.0 / node_seconds,
            ),
            (
                Metric::WakeupsPerSecond,
                after.wakeups.saturating_sub(before.wakeups) as f64 / node_seconds,
            ),
            (Metric::RssMb, after.rss_bytes as f64 / 1e6 / nodes),
        ]))
    })?);
    Ok(())
}

pub(super) fn memory(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "Growth of the resident memory of a new server, divided by the number of entries; it includes \
                    the key.".into();
    for value_bytes in [100, 32] {
        let title = format!("{value_bytes}-byte values");
        let workload = Workload { value_bytes, ..setup.load(Command::Set).workload };
        section.cases.push(memory_case(setup, title, &workload)?);
    }
    Ok(())
}

/// Measures the memory per key after the command of a workload.
pub(super) fn memory_case(
    setup: &Setup,
    title: String,
    workload: &Workload,
) -> anyhow::Result<Case> {
    let mut rounds = Vec::new();
    for round in 1..=setup.rounds {
        print_progress(&format!("{title}: round {round} of {}", setup.rounds));
        rounds.push(memory_round(setup, workload)?);
    }
    let rows = rounds[0].iter().enumerate().map(|(index, (name, _))| {
        Row::new(name, rounds.iter().map(|round| round[index].1.clone()).collect())
    });
    Ok(Case::new(title, rows.collect()))
}

/// Fills new servers. Returns their names and results.
fn memory_round(setup: &Setup, workload: &Workload) -> anyhow::Result<Vec<(String, Sample)>> {
    let systems = setup.single_servers()?;
    let empty: Vec<Usage> = systems.iter().map(System::usage).collect::<Result<_, _>>()?;
    systems.iter().try_for_each(|system| setup.fill_with(system, workload.command, workload))?;
    thread::sleep(setup.seconds(FILL_SETTLE_SECONDS));
    let results = systems.into_iter().zip(empty).map(|(system, empty)| {
        let growth = system.usage()?.rss_bytes.saturating_sub(empty.rss_bytes);
        Ok((
            system.name,
            Sample::from([(Metric::BytesPerEntry, growth as f64 / workload.keys as f64)]),
        ))
    });
    results.collect()
}
