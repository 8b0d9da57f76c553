//! Compression: the entries of a full cache, also after restarts; resident memory; the CPU time of reads and writes.

mod requests;
mod values;

use std::thread;
use std::time::Duration;

use anyhow::ensure;
use scatterhoard_launch::retry;
use scatterhoard_load::Command;

use self::requests::{Access, Requests, entries_count, fill};
use self::values::Values;
use super::full_cache::{LRU, limit_memory};
use crate::measure::{Setup, print_progress, sample_of};
use crate::process::{join, terminate, total_cpu};
use crate::report::{Case, Metric, Row, Sample, Section, format_thousands};
use crate::system::{Kind, System};

const MODES: [&str; 3] = ["dictionary", "zstd", "no"];

/// `maxmemory` of a full cache.
const FULL_BYTES: u64 = 16 << 20;

/// The values whose resident memory is measured.
const RESIDENT_BYTES: u64 = 200_000_000;

/// The keys whose CPU time is measured.
const KEYS_COUNT: u64 = 100_000;

/// A cache whose size has not changed for this time evicts no more.
const STABLE_TIME: Duration = Duration::from_millis(500);
const SETTLE_TIMEOUT: Duration = Duration::from_mins(2);

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = format!(
        "A full cache has {:.1} MB for entries, and {LRU}. Entries and memory are measured once. CPU: {} keys \
         with 1 to 2 kB, without a pipeline, after a warm-up; it includes the compression after the last reply. {}",
        setup.amount(FULL_BYTES) as f64 / 1e6,
        format_thousands(setup.amount(KEYS_COUNT) as f64),
        setup.pins.description()
    );
    let mut sets: Vec<_> =
        setup.values.iter().map(|it| Values::read(it)).collect::<Result<_, _>>()?;
    if sets.is_empty() {
        sets.push(Values::generate());
    }
    let medium = sets[0].medium()?;
    for values in &sets {
        section.cases.push(full_node(setup, values)?);
    }
    section.cases.extend(restarts(setup, &sets[0], None)?);
    section.cases.extend(restarts(setup, &sets[0], Some("everysec"))?);
    for values in &sets {
        section.cases.push(resident(setup, values, "one node", single_servers(setup)?)?);
        let title = "three nodes, Redis with one replica";
        section.cases.push(resident(setup, values, title, replicated_servers(setup)?)?);
    }
    // In this order, because hot keys stay plain for a while.
    cpu_times(setup, section, &medium, &[Access::UniformGet, Access::ZipfGet, Access::Set])?;
    cpu_times(setup, section, &Values::random(), &[Access::Set])
}

/// One node in each mode, with the name of the mode.
fn nodes(setup: &Setup) -> anyhow::Result<Vec<System>> {
    let mut systems = Vec::new();
    for mode in MODES {
        let node = setup.launcher.hoard_node(setup.pins.server, &["--compression", mode])?;
        systems.extend(node.map(|it| it.named(mode.into())));
    }
    Ok(systems)
}

fn single_servers(setup: &Setup) -> anyhow::Result<Vec<System>> {
    // The histograms of commands would take the memory of entries.
    let redis = setup.launcher.redis_with(&["--latency-tracking", "no"])?;
    Ok(nodes(setup)?.into_iter().chain([redis]).collect())
}

fn replicated_servers(setup: &Setup) -> anyhow::Result<Vec<System>> {
    let mut systems = Vec::new();
    for mode in ["dictionary", "no"] {
        let cluster = setup.launcher.hoard_cluster_with(&["--compression", mode])?;
        systems.extend(cluster.map(|it| it.named(mode.into())));
    }
    systems.push(setup.launcher.redis_with_one_replica()?);
    Ok(systems)
}

fn full_node(setup: &Setup, values: &Values) -> anyhow::Result<Case> {
    let (title, mut rows) = (format!("{}, full node", values.name), Vec::new());
    print_progress(&title);
    for system in single_servers(setup)? {
        let name = system.name.clone();
        let system = limit_memory(system, setup.amount(FULL_BYTES), LRU)?;
        let count = overfill(setup, &system, values)?;
        let sample = [(Metric::Entries, count as f64), (Metric::RssMb, resident_mb(&system)?)];
        rows.push(Row::new(&name, vec![sample.into()]));
    }
    Ok(Case::new(title, rows).relative_to_redis(Metric::Entries))
}

/// Restarts three full nodes in turn and, if they have files with this `--fsync`, then all at once.
fn restarts(setup: &Setup, values: &Values, fsync: Option<&str>) -> anyhow::Result<Option<Case>> {
    let title = format!("{}, three full nodes, {}", values.name, fsync.unwrap_or("no files"));
    print_progress(&title);
    let limit = format!("{}kb", setup.amount(FULL_BYTES) >> 10);
    let mut flags =
        vec!["--compression", "dictionary", "--maxmemory", &limit, "--maxmemory-policy", LRU];
    flags.extend(fsync.into_iter().flat_map(|mode| ["--data-dir", "data", "--fsync", mode]));
    let Some(mut cluster) = setup.launcher.hoard_cluster_with(&flags)? else { return Ok(None) };
    let full_count = overfill(setup, &cluster, values)?;
    let row = |name, count: usize| {
        let left_percent = 100.0 * count as f64 / full_count as f64;
        Row::new(
            name,
            vec![[(Metric::Entries, count as f64), (Metric::LeftPercent, left_percent)].into()],
        )
    };
    let mut rows = vec![row("dictionary", full_count)];
    for node in 0..cluster.servers.len() {
        terminate(&mut cluster.servers[node])?;
        cluster.servers[node].restart()?;
        cluster.wait_until_ready()?;
    }
    rows.push(row("restarted in turn", stable_count(&cluster)?));
    if fsync.is_some() {
        thread::scope(|scope| {
            let stops =
                Vec::from_iter(cluster.servers.iter_mut().map(|it| scope.spawn(|| terminate(it))));
            stops.into_iter().try_for_each(join)
        })?;
        cluster.servers.iter_mut().try_for_each(|it| it.restart())?;
        cluster.wait_until_ready()?;
        rows.push(row("then all at once", stable_count(&cluster)?));
    }
    Ok(Some(Case::new(title, rows).without_ratios()))
}

fn resident(
    setup: &Setup,
    values: &Values,
    title: &str,
    mut systems: Vec<System>,
) -> anyhow::Result<Case> {
    let bytes = setup.amount(RESIDENT_BYTES);
    let title = format!("{} MB of {}, {title}", bytes / 1_000_000, values.name);
    print_progress(&title);
    let count = values.count_for(bytes);
    for system in &mut systems {
        fill(system.any_key_address(), values, 0..count)?;
        system.wait_until_ready()?;
        await_compression(system)?;
        ensure!(
            entries_count(system.any_key_address())? >= count,
            "{} has evicted keys",
            system.name
        );
    }
    // Allocators return free pages with a delay.
    thread::sleep(setup.seconds(5));
    let row =
        |it: &System| Ok(Row::new(&it.name, vec![[(Metric::RssMb, resident_mb(it)?)].into()]));
    let rows = systems.iter().map(row).collect::<anyhow::Result<_>>()?;
    Ok(Case::new(title, rows).relative_to_redis(Metric::RssMb))
}

fn cpu_times(
    setup: &Setup,
    section: &mut Section,
    values: &Values,
    accesses: &[Access],
) -> anyhow::Result<()> {
    let (systems, keys_count) = (nodes(setup)?, setup.amount(KEYS_COUNT) as usize);
    if systems.is_empty() {
        return Ok(());
    }
    for system in &systems {
        fill(system.any_key_address(), values, 0..keys_count)?;
        await_compression(system)?;
    }
    for &access in accesses {
        let requests = Requests { values, keys_count, access };
        let measure = |system: &System| measure_requests(setup, system, &requests);
        let (name, warm_up_rounds) = match access {
            Access::UniformGet => ("GET, uniform", 1),
            Access::ZipfGet => ("GET, Zipf", 3),
            Access::Set => ("SET", 1),
        };
        for system in (0..warm_up_rounds).flat_map(|_| &systems) {
            measure(system)?;
        }
        let case = setup.interleave(format!("{}, {name}", values.name), &systems, measure)?;
        section.cases.push(case.relative_to("no", Metric::ServerCpuUs, Metric::RelativeToPlain));
    }
    Ok(())
}

fn measure_requests(
    setup: &Setup,
    system: &System,
    requests: &Requests<'_>,
) -> anyhow::Result<Sample> {
    let (address, time) = (system.any_key_address(), setup.seconds(1));
    // The thread of a training may end during the round.
    let before = total_cpu(&system.servers[0])?;
    let outcome = setup.pins.generator.run(|| requests.run(address, time))?;
    await_compression(system)?;
    let cpu = total_cpu(&system.servers[0])?.saturating_sub(before);
    Ok(sample_of(&setup.load(Command::Get), &outcome, cpu.as_secs_f64() / outcome.requests as f64))
}

/// Writes new keys until a third of them are evicted. Returns the number of the others.
fn overfill(setup: &Setup, system: &System, values: &Values) -> anyhow::Result<usize> {
    let mut numbers = 0..values.count_for(4 * setup.amount(FULL_BYTES));
    loop {
        fill(system.any_key_address(), values, numbers.clone())?;
        let count = stable_count(system)?;
        if 3 * count <= 2 * numbers.end {
            return Ok(count);
        }
        // Each entry takes more than its key of 16 bytes.
        ensure!(count as u64 <= FULL_BYTES / 16, "{} evicts too little", system.name);
        numbers = numbers.end..2 * count;
    }
}

/// The number of entries after compression, and after the evictions that have waited for it.
fn stable_count(system: &System) -> anyhow::Result<usize> {
    await_compression(system)?;
    retry(SETTLE_TIMEOUT, || {
        let count = entries_count(system.any_key_address())?;
        thread::sleep(STABLE_TIME);
        ensure!(entries_count(system.any_key_address())? == count, "{} still evicts", system.name);
        Ok(count)
    })
}

fn await_compression(system: &System) -> anyhow::Result<()> {
    retry(SETTLE_TIMEOUT, || {
        let is_running = system.kind == Kind::Hoard
            && system.metrics()?.contains("\nhoard_compression_running 1");
        ensure!(!is_running, "{} still compresses", system.name);
        Ok(())
    })
}

fn resident_mb(system: &System) -> anyhow::Result<f64> {
    Ok(system.usage()?.rss_bytes as f64 / 1e6)
}
