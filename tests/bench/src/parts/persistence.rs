//! The cost of data folders: for writes, at a start, and during a rewrite or backup.
//!
//! No process is pinned to a CPU, because all of them use further threads or processes for their files.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use scatterhoard_load::{Command, Connection, Control, Load, Pacing, Session, StopWhen, Workload};
use scatterhoard_resp::Value;
use tempfile::TempDir;

use crate::measure::{Setup, sample_of};
use crate::process::{CpuPin, join, read_usage, take_peak_bytes, terminate, total_cpu};
use crate::report::{Metric, Sample, Section, format_thousands};
use crate::system::{Build, Kind, NODES, System, check_outcome};

/// Each server has its own working directory.
const EVERYSEC: &[&str] = &["--data-dir", "data", "--fsync", "everysec", "--maxmemory", "8gb"];
const ALWAYS: &[&str] = &["--data-dir", "data", "--fsync", "always"];
const APPEND_ONLY: &[&str] = &["--appendonly", "yes", "--appendfsync", "everysec"];

/// Requests per second during a rewrite or backup.
const PROBE_RATE: u32 = 1000;

/// Timeout of a start or a rewrite.
const TIMEOUT: Duration = Duration::from_mins(5);

pub(super) fn always(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note =
        "Writes to 100,000 keys that two of three nodes have synced, on one disk.".into();
    let mut systems = Vec::from_iter(setup.launcher.hoard_cluster_with(ALWAYS)?);
    systems.extend(setup.launcher.etcd_cluster()?);
    let load = Load { clients: 64, ..writes(setup, 100_000) };
    section
        .cases
        .push(setup.interleave("64 clients".into(), &systems, |it| measure_writes(it, &load))?);
    Ok(())
}

pub(super) fn one_node(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "Redis has appendonly yes. The CPU time includes automatic rewrites.".into();
    compare_writes(setup, section, &single_servers(setup, APPEND_ONLY)?, &writes(setup, 1_000_000))
}

pub(super) fn three_nodes(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "100,000 keys. The CPU time includes automatic rewrites.".into();
    let mut systems = Vec::new();
    for (name, flags) in [("everysec", EVERYSEC), ("no disk", &[])] {
        systems.extend(setup.launcher.hoard_cluster_with(flags)?.map(|it| it.named(name.into())));
        let baseline = setup.launcher.build(Build::Baseline, NODES, CpuPin::Anywhere, flags)?;
        systems.extend(baseline.map(|it| it.named(format!("baseline, {name}"))));
    }
    compare_writes(setup, section, &systems, &writes(setup, 100_000))
}

pub(super) fn start(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = "From the start of one process until it has all keys and accepts a write, after BGSAVE and a clean \
                    stop. Redis loads an RDB file. The files are in the page cache.".into();
    let label = |keys| format!("{} keys", format_thousands(setup.amount(keys) as f64));
    let save = |system: &System, keys| {
        setup.fill(system, &writes(setup, keys).workload)?;
        await_files(system)?;
        call(system, &[b"SET", b"ready", b"yes"])?;
        write_files(system, b"BGSAVE")
    };
    let mut compare = |title, systems: &mut [System]| {
        let names = Vec::from_iter(systems.iter().map(|it| it.name.clone()));
        let names = Vec::from_iter(names.iter().map(String::as_str));
        section
            .cases
            .push(setup.interleave_rows(title, &names, |row| measure_start(&mut systems[row]))?);
        anyhow::Ok(())
    };
    let mut systems = single_servers(setup, &[])?;
    systems.iter().try_for_each(|it| save(it, 1_000_000))?;
    compare(label(1_000_000), &mut systems)?;
    let Some(large) = setup.launcher.hoard_node(CpuPin::Anywhere, EVERYSEC)? else { return Ok(()) };
    save(&large, 10_000_000)?;
    compare(
        "growth".into(),
        &mut [large.named(label(10_000_000)), systems.remove(0).named(label(1_000_000))],
    )
}

pub(super) fn rewrite(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let workload = Workload { value_bytes: 1000, ..writes(setup, 2_000_000).workload };
    section.note = format!(
        "One node with {} values of 1,000 bytes. Worst latency of SET, at {PROBE_RATE} requests per second in an open \
         loop, and the peak of the resident memory. That of Redis lacks its child process; its backup is BGSAVE.",
        format_thousands(workload.keys as f64)
    );
    let systems = single_servers(setup, APPEND_ONLY)?;
    for system in &systems {
        let set_mode = |mode| match system.kind == Kind::Hoard {
            true => setup.launcher.operate(system, &["persistence", mode]),
            false => Ok(()),
        };
        // The filling can be faster than the disk, and `everysec` would reject its writes.
        set_mode("snapshot")?;
        setup.fill(system, &workload)?;
        set_mode("everysec")?;
        await_files(system)?;
    }
    let (pacing, until) =
        (Pacing::OpenLoop(PROBE_RATE.try_into()?), StopWhen::Elapsed(Duration::MAX));
    let probe = Load { workload, clients: 8, pipeline: 1, pacing, until };
    section.cases.push(setup.interleave("rewrite".into(), &systems, |system| {
        measure_during(system, &probe, || write_files(system, b"BGREWRITEAOF"))
    })?);
    section.cases.push(setup.interleave("backup".into(), &systems, |system| {
        let dir = TempDir::with_prefix_in("hoard-bench.", &setup.launcher.work_dir)?;
        measure_during(system, &probe, || match system.kind == Kind::Hoard {
            true => setup.launcher.operate(system, &["backup", &dir.path().to_string_lossy()]),
            false => write_files(system, b"BGSAVE"),
        })
    })?);
    Ok(())
}

fn single_servers(setup: &Setup, redis_flags: &[&str]) -> anyhow::Result<Vec<System>> {
    let hoard = setup.launcher.hoard_node(CpuPin::Anywhere, EVERYSEC)?;
    Ok(hoard.into_iter().chain([setup.launcher.redis_with(redis_flags)?]).collect())
}

/// A round that is long enough for more than one sync.
fn writes(setup: &Setup, keys: u64) -> Load {
    let mut load = Load { until: StopWhen::Elapsed(setup.seconds(2)), ..setup.load(Command::Set) };
    load.workload.keys = setup.amount(keys);
    load
}

fn compare_writes(
    setup: &Setup,
    section: &mut Section,
    systems: &[System],
    load: &Load,
) -> anyhow::Result<()> {
    systems
        .iter()
        .try_for_each(|it| setup.fill(it, &load.workload).and_then(|()| await_files(it)))?;
    for (title, clients, pipeline) in
        [("1 client", 1, 1), ("50 clients", 50, 1), ("50 clients, pipeline 16", 50, 16)]
    {
        let mut load = Load { clients, pipeline, ..load.clone() };
        section.cases.push(setup.interleave(format!("SET, {title}"), systems, |system| {
            load.workload.seed += 1;
            measure_writes(system, &load)
        })?);
    }
    Ok(())
}

fn measure_writes(system: &System, load: &Load) -> anyhow::Result<Sample> {
    let cpu = || system.servers.iter().map(total_cpu).sum::<anyhow::Result<Duration>>();
    let (run, before) = (system.prepare(load, system.topology()?)?, cpu()?);
    let outcome = CpuPin::Anywhere.run(run)?;
    if system.kind != Kind::Etcd {
        await_files(system)?;
    }
    Ok(sample_of(
        load,
        &outcome,
        cpu()?.saturating_sub(before).as_secs_f64() / outcome.requests as f64,
    ))
}

fn measure_start(system: &mut System) -> anyhow::Result<Sample> {
    let size = call(system, &[b"DBSIZE"])?;
    terminate(&mut system.servers[0])?;
    let started = Instant::now();
    system.servers[0].restart()?;
    let loaded = loop {
        match call(system, &[b"SET", b"ready", b"yes"]).and_then(|_| call(system, &[b"DBSIZE"])) {
            Ok(loaded) => break loaded,
            Err(error) if started.elapsed() > TIMEOUT => return Err(error),
            Err(_) => system.servers[0].check_alive()?,
        }
        thread::sleep(Duration::from_millis(2));
    };
    let elapsed = started.elapsed();
    ensure!(loaded == size, "{loaded:?} keys after the start, {size:?} before");
    await_files(system)?;
    Ok(Sample::from([(Metric::StartMs, elapsed.as_secs_f64() * 1e3)]))
}

fn measure_during(
    system: &System,
    probe: &Load,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Sample> {
    let (topology, server, is_done) =
        (system.topology()?, &system.servers[0], AtomicBool::new(false));
    take_peak_bytes(server)?;
    let before = read_usage(server.process()?.id())?.rss_bytes;
    thread::scope(|scope| {
        let clients = scope.spawn(|| {
            scatterhoard_load::run_with_timeout(probe, &topology, TIMEOUT, |_| {
                if is_done.load(Ordering::Relaxed) { Control::Finish } else { Control::Continue }
            })
        });
        // The clients connect first.
        thread::sleep(Duration::from_millis(200));
        let started = Instant::now();
        let elapsed = work().map(|()| started.elapsed());
        is_done.store(true, Ordering::Relaxed);
        let growth = take_peak_bytes(server)?.saturating_sub(before);
        Ok(Sample::from([
            (Metric::CommandMs, elapsed?.as_secs_f64() * 1e3),
            (Metric::WorstMs, check_outcome(join(clients)?)?.max_us / 1e3),
            (Metric::ExtraMemoryPercent, 100.0 * growth as f64 / before as f64),
        ]))
    })
}

fn call(system: &System, words: &[&[u8]]) -> anyhow::Result<Value> {
    Ok(Connection::open(system.any_key_address(), &Session::default())?.call(words)?)
}

fn write_files(system: &System, command: &[u8]) -> anyhow::Result<()> {
    call(system, &[command])?;
    await_files(system).context("writing new files")
}

/// Waits until no server writes a new file.
fn await_files(system: &System) -> anyhow::Result<()> {
    let started = Instant::now();
    for &node in &system.nodes {
        let mut connection = Connection::open(node, &Session::default())?;
        loop {
            let Value::Bulk(info) = connection.call(&[b"INFO", b"persistence"])? else {
                bail!("invalid INFO")
            };
            let info = String::from_utf8_lossy(&info);
            ensure!(!info.contains("_status:err") && started.elapsed() < TIMEOUT, "{info}");
            if !info.contains("_in_progress:1") && !info.contains("_scheduled:1") {
                break;
            }
            thread::sleep(Duration::from_millis(20));
        }
    }
    Ok(())
}
