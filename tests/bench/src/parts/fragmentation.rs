//! Defragmentation: the memory that it returns, and its effect on the clients and the leaders of a cluster.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use scatterhoard_load::{Command, Connection, Control, Load, Pacing, Session, StopWhen, Workload};

use super::long_commands::Client;
use super::tls::sum_of_terms;
use crate::measure::Setup;
use crate::process::{CpuPin, join, take_peak_bytes};
use crate::report::{Metric, Sample, Section};
use crate::system::{SCATTERHOARD, System, check_outcome};

/// Each is in another size class of the allocator, so no batch can use the memory that an earlier one has freed.
const VALUE_SIZES: [u64; 11] = [600, 720, 850, 980, 1200, 1450, 1700, 1950, 2400, 2900, 3400];

/// Even a quick run must wait until the allocator has returned its free pages.
const SETTLE_MIN: Duration = Duration::from_secs(10);

const PIPELINE_COUNT: usize = 500;

/// Requests per second while a cluster defragments.
const PROBE_RATE: u32 = 5000;

const DEFRAG_TIMEOUT: Duration = Duration::from_mins(10);

pub(super) fn memory(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let (batch_bytes, settle) = (setup.amount(45_000_000), setup.seconds(30).max(SETTLE_MIN));
    let settings = format!(
        "maxmemory {} activedefrag yes active-defrag-ignore-bytes {}",
        setup.amount(100 << 20),
        setup.amount(20 << 20)
    );
    section.note = format!(
        "A new server with `{settings}` gets {} batches of {batch_bytes} bytes with growing values. Nine tenths of each \
         are deleted at once. RSS is measured {settle:?} after the last.",
        VALUE_SIZES.len()
    );
    let start = |name: &str| match name {
        SCATTERHOARD => setup.launcher.hoard_node(CpuPin::Anywhere, &[]),
        _ => setup.launcher.redis_with(&[]).map(Some),
    };
    let names = &[SCATTERHOARD, "Redis"][usize::from(start(SCATTERHOARD)?.is_none())..];
    section.cases.push(setup.interleave_rows("changing sizes".into(), names, |index| {
        let system = start(names[index])?.context("no hoard binary")?;
        let mut client = Client::of_database(&system, 0)?;
        client.call(&[format!("CONFIG SET {settings}")])?;
        for bytes in VALUE_SIZES {
            let (numbers, value) = (0..batch_bytes / bytes, "x".repeat(usize::try_from(bytes)?));
            send(&mut client, numbers.clone().map(|at| format!("SET {bytes}:{at} {value}")))?;
            let deleted = numbers.filter(|at| at % 10 > 0);
            send(&mut client, deleted.map(|at| format!("DEL {bytes}:{at}")))?;
        }
        thread::sleep(settle);
        Ok(Sample::from([
            (Metric::RssMb, system.usage()?.rss_bytes as f64 / 1e6),
            (Metric::PeakRssMb, take_peak_bytes(&system.servers[0])? as f64 / 1e6),
        ]))
    })?);
    Ok(())
}

pub(super) fn under_load(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let count = setup.amount(2_000_000);
    section.note = format!(
        "Three nodes have {count} values of 1000 bytes each, a quarter of them in one hash. Every second one is deleted. \
         Then all nodes defragment at once, during {PROBE_RATE} SET per second in an open loop. RSS is the mean of the \
         nodes at the end. Elections are new terms of partitions."
    );
    let probe = Load {
        workload: Workload { keys: 1000, ..setup.load(Command::Set).workload },
        clients: 8,
        pipeline: 1,
        pacing: Pacing::OpenLoop(PROBE_RATE.try_into()?),
        until: StopWhen::Elapsed(Duration::MAX),
    };
    section.cases.push(setup.interleave_rows("three nodes".into(), &[SCATTERHOARD], |_| {
        let cluster = setup.launcher.hoard_cluster_with(&["--activedefrag", "no"])?;
        let cluster = cluster.context("no hoard binary")?;
        fragment(&cluster, count)?;
        measure(&cluster, &probe)
    })?);
    Ok(())
}

fn send(client: &mut Client, mut commands: impl Iterator<Item = String>) -> anyhow::Result<()> {
    loop {
        let pipeline: Vec<_> =
            commands.by_ref().take(PIPELINE_COUNT).map(|it| as_array(&it)).collect();
        if pipeline.is_empty() {
            return Ok(());
        }
        client.call(&pipeline)?;
    }
}

/// Without the last line break. Redis keeps the spare capacity of an inline argument, which doubles the size of a value.
fn as_array(command: &str) -> String {
    let words = Vec::from_iter(command.split(' ').map(|it| format!("${}\r\n{it}", it.len())));
    format!("*{}\r\n{}", words.len(), words.join("\r\n"))
}

fn fragment(cluster: &System, count: u64) -> anyhow::Result<()> {
    let (mut client, value) = (Client::of_database(cluster, 0)?, "x".repeat(1000));
    for (set, delete, count) in [("SET", "DEL", count / 4 * 3), ("HSET h", "HDEL h", count / 4)] {
        send(&mut client, (0..count).map(|at| format!("{set} {at} {value}")))?;
        send(&mut client, (0..count).step_by(2).map(|at| format!("{delete} {at}")))?;
    }
    Ok(())
}

fn measure(cluster: &System, probe: &Load) -> anyhow::Result<Sample> {
    let (topology, terms_before) = (cluster.topology()?, sum_of_terms(&cluster.metrics()?)?);
    thread::scope(|scope| {
        let defragmented = scope.spawn(|| defragment(cluster));
        let outcome = scatterhoard_load::run(probe, &topology, |_| {
            if defragmented.is_finished() { Control::Finish } else { Control::Continue }
        });
        Ok(Sample::from([
            (Metric::DefragMs, join(defragmented)?.as_secs_f64() * 1e3),
            (Metric::WorstMs, check_outcome(outcome?)?.max_us / 1e3),
            (Metric::Elections, sum_of_terms(&cluster.metrics()?)? - terms_before),
            (Metric::RssMb, cluster.usage()?.rss_bytes as f64 / 1e6 / cluster.nodes.len() as f64),
        ]))
    })
}

/// Enables defragmentation, and waits until three quarters of the waste are gone. Returns the time.
fn defragment(cluster: &System) -> anyhow::Result<Duration> {
    // Longer than the interval at which nodes measure their waste.
    thread::sleep(Duration::from_secs(2));
    let (wasted_bytes, started) = (sum(cluster, "hoard_memory_fragmented_bytes")?, Instant::now());
    for &node in &cluster.nodes {
        let words: [&[u8]; 4] = [b"CONFIG", b"SET", b"activedefrag", b"yes"];
        Connection::open(node, &Session::default())?.call(&words)?;
    }
    while sum(cluster, "hoard_memory_fragmented_bytes")? > wasted_bytes / 4
        || sum(cluster, "hoard_defrag_running")? > 0
    {
        ensure!(started.elapsed() < DEFRAG_TIMEOUT, "defragmentation has not ended");
        thread::sleep(Duration::from_millis(250));
    }
    Ok(started.elapsed())
}

/// The sum of a metric over all nodes.
fn sum(cluster: &System, name: &str) -> anyhow::Result<u64> {
    let metrics = cluster.metrics()?;
    let values = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(values.map(str::parse::<u64>).sum::<Result<_, _>>()?)
}
