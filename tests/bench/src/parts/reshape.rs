//! Reshapes and moves under a checked load: the pause that clients see, and their latency while a cluster grows and
//! shrinks.
//!
//! Clients for a sample of the slots follow redirections. Each writes numbered keys, and reads an earlier one after each
//! write. An error reply fails the part: nothing is faulty here.

use std::collections::btree_map::{BTreeMap, Entry};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use scatterhoard_load::{Command, Connection, LoadError, Session};
use scatterhoard_resp::Value;
use scatterhoard_slots::{Slot, SlotRange};

use super::failover::tag_of;
use crate::measure::{Setup, print_progress};
use crate::process::{CpuPin, join};
use crate::report::{Case, Metric, Row, Sample, Section, median};
use crate::system::System;

/// Distance between the slots with a client.
const SLOT_STEP: usize = 1024;

/// Pause after each write and read. This is the resolution of the measurement.
const REQUEST_PAUSE: Duration = Duration::from_millis(10);

/// Time for which the latency is measured before and after a change of the cluster.
const STEADY_TIME: Duration = Duration::from_secs(5);

/// Maximum time of one request, with its redirections.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

type Period = Range<Instant>;

pub(super) fn pauses(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let Some(cluster) = setup.launcher.hoard_cluster()? else { return Ok(()) };
    let workload = setup.load(Command::Set).workload;
    setup.fill(&cluster, &workload)?;
    let (mut periods, changes) = (Vec::new(), setup.amount(20));
    let requests = with_clients(cluster.nodes[0], || {
        for change in 0..changes {
            print_progress(&format!("reshape {} of {changes}", change + 1));
            let start = Instant::now();
            // These numbers have no common boundary, so all slots are affected.
            let count = if change % 2 == 0 { "4" } else { "3" };
            setup.launcher.operate(&cluster, &["partitions", count])?;
            thread::sleep(Duration::from_secs(1));
            periods.push(start..Instant::now());
        }
        Ok(())
    })?;
    let pauses_ms: Vec<_> =
        periods.iter().map(|period| requests.latency_us(period, 1.0) / 1e3).collect();
    section.note = format!(
        "Three nodes with {} keys change between three and four partitions. The pause is the longest request of any \
         client, until a second after the change. Pauses in ms: {pauses_ms:.0?}.",
        workload.keys
    );
    let sample = Sample::from([
        (Metric::WorstMs, pauses_ms.iter().copied().fold(0.0, f64::max)),
        (Metric::MedianMs, median(pauses_ms)),
    ]);
    section.cases.push(Case::new(
        format!("{changes} reshapes"),
        vec![Row::new(&cluster.name, vec![sample])],
    ));
    Ok(())
}

pub(super) fn scaling(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let Some(mut cluster) = setup.launcher.hoard_node(CpuPin::Anywhere, &[])? else {
        return Ok(());
    };
    let workload = setup.load(Command::Set).workload;
    setup.fill(&cluster, &workload)?;
    let (mut steps, mut balance) = (Vec::new(), Vec::new());
    let steady = || {
        let start = Instant::now();
        thread::sleep(STEADY_TIME);
        start..Instant::now()
    };
    let requests = with_clients(cluster.nodes[0], || {
        let mut before = steady();
        for count in [3, 12, 3] {
            let title = format!("{} → {count} nodes", cluster.nodes.len());
            print_progress(&title);
            let start = Instant::now();
            setup.launcher.resize(&mut cluster, count)?;
            setup.launcher.operate(&cluster, &["rebalance", "--wait", "10m"])?;
            let (meanwhile, after) = (start..Instant::now(), steady());
            balance.push(format!("{:.2} with {count} nodes", largest_share(&cluster)?));
            let title = format!("{title}, in {:.0} s", (meanwhile.end - start).as_secs_f64());
            steps.push((
                title,
                [("meanwhile", meanwhile), ("before", before), ("after", after.clone())],
            ));
            before = after;
        }
        Ok(())
    })?;
    // Fails if a key is missing.
    setup.fill_with(&cluster, Command::Get, &workload)?;
    for (title, periods) in steps {
        let row = |(name, period): &(&str, Period)| {
            let [p50, p99, worst] = [0.5, 0.99, 1.0].map(|rank| requests.latency_us(period, rank));
            Row::new(
                name,
                vec![Sample::from([
                    (Metric::P50Us, p50),
                    (Metric::P99Us, p99),
                    (Metric::WorstMs, worst / 1e3),
                ])],
            )
        };
        section.cases.push(Case::new(title, periods.iter().map(row).collect()));
    }
    section.note = format!(
        "A node with {} keys grows and shrinks, until `hoard rebalance` has nothing left to do; this includes the time \
         for which reshapes wait after a join. All {} requests succeeded, and all keys were read at the end. The data \
         of the fullest node, relative to the mean: {}.",
        workload.keys,
        requests.0.len(),
        balance.join(", ")
    );
    Ok(())
}

/// The memory for keys and values of the fullest node, relative to the mean.
fn largest_share(cluster: &System) -> anyhow::Result<f64> {
    let bytes_of = |&node: &SocketAddr| -> anyhow::Result<f64> {
        let Value::Bulk(info) =
            Connection::open(node, &Session::default())?.call(&[b"INFO", b"memory"])?
        else {
            bail!("unexpected reply to INFO");
        };
        let info = String::from_utf8(info)?;
        Ok(info
            .lines()
            .find_map(|line| line.strip_prefix("used_memory_dataset:"))
            .context("no size")?
            .parse()?)
    };
    let bytes = cluster.nodes.iter().map(bytes_of).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(bytes.iter().copied().fold(0.0, f64::max) * bytes.len() as f64 / bytes.iter().sum::<f64>())
}

/// The start and the duration of all requests.
struct Requests(Vec<(Instant, Duration)>);

impl Requests {
    /// The latency that this share of the requests in a period does not exceed.
    fn latency_us(&self, period: &Period, rank: f64) -> f64 {
        let inside = self.0.iter().filter(|(start, _)| period.contains(start));
        let mut latencies: Vec<_> = inside.map(|(_, latency)| *latency).collect();
        latencies.sort_unstable();
        let at = (latencies.len().saturating_sub(1) as f64 * rank) as usize;
        latencies.get(at).map_or(f64::NAN, |latency| latency.as_secs_f64() * 1e6)
    }
}

/// Runs the clients during `work`. They start at `seed`, which must keep running.
fn with_clients(
    seed: SocketAddr,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Requests> {
    let (is_done, requests) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        let start = |slot| {
            let (is_done, requests) = (&is_done, &requests);
            let mut client =
                Client { seed, leader: seed, links: BTreeMap::new(), requests: Vec::new() };
            scope.spawn(move || {
                client.run(slot, is_done)?;
                requests.lock().expect("no client has panicked").append(&mut client.requests);
                anyhow::Ok(())
            })
        };
        let clients: Vec<_> = SlotRange::ALL.iter().step_by(SLOT_STEP).map(start).collect();
        thread::sleep(Duration::from_millis(500));
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        clients.into_iter().try_for_each(join).and(result)
    })?;
    Ok(Requests(requests.into_inner()?))
}

/// A client of one slot.
struct Client {
    seed: SocketAddr,
    leader: SocketAddr,
    links: BTreeMap<SocketAddr, Connection>,
    requests: Vec<(Instant, Duration)>,
}

impl Client {
    fn run(&mut self, slot: Slot, is_done: &AtomicBool) -> anyhow::Result<()> {
        let tag = tag_of(slot);
        let keys: &dyn Fn(usize) -> String = &|number| format!("{tag}:{number}");
        let mut count = 0;
        while !is_done.load(Ordering::Relaxed) {
            self.call(&[b"SET", keys(count).as_bytes(), b"1"])?;
            let earlier = keys(if count % 2 == 0 { count } else { count / 2 });
            ensure!(
                self.call(&[b"GET", earlier.as_bytes()])? != Value::Null,
                "{earlier} is missing"
            );
            count += 1;
            thread::sleep(REQUEST_PAUSE);
        }
        let keys: Vec<_> = (0..count).map(keys).collect();
        let words: Vec<_> =
            [&b"EXISTS"[..]].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
        ensure!(
            self.call(&words)? == Value::Integer(count.try_into()?),
            "acknowledged writes to {slot} were lost"
        );
        Ok(())
    }

    /// Follows redirections, and returns to the seed if a node has left.
    fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        let start = Instant::now();
        while start.elapsed() < REQUEST_TIMEOUT {
            let connection = match self.links.entry(self.leader) {
                Entry::Occupied(link) => Ok(link.into_mut()),
                Entry::Vacant(link) => {
                    Connection::open(self.leader, &Session::default()).map(|it| link.insert(it))
                }
            };
            match connection.and_then(|connection| connection.call(words)) {
                Ok(reply) => {
                    self.requests.push((start, start.elapsed()));
                    return Ok(reply);
                }
                Err(LoadError::Rejected { reply, .. }) if reply.starts_with("MOVED ") => {
                    self.leader = reply.rsplit(' ').next().unwrap_or_default().parse()?;
                }
                Err(LoadError::Connection(..)) if self.leader != self.seed => {
                    self.links.remove(&self.leader);
                    self.leader = self.seed;
                }
                Err(error) => return Err(error.into()),
            }
        }
        bail!("no reply within {REQUEST_TIMEOUT:?}")
    }
}
