//! Failover: the time from `kill -9` of a leader until all slots accept writes, and the loss of acknowledged writes.
//!
//! Writers for a sample of the slots run before, during and after each kill. Every write has a new key, so that a
//! later write cannot hide a lost one.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use scatterhoard_load::{Connection, LoadError, Session, Topology};
use scatterhoard_resp::Value;
use scatterhoard_slots::{Slot, SlotRange};

use crate::measure::{Setup, print_progress};
use crate::process::join;
use crate::report::{Case, Metric, Row, Sample, Section, median};
use crate::system::{Kind, System};

/// Distance between the slots with a writer. A partition of a small cluster has at least this many slots.
const SLOT_STEP: usize = 1024;

/// Pause after each write, or after an attempt at every node. This is the resolution of the measurement.
const WRITE_PAUSE: Duration = Duration::from_millis(5);

/// Time with writes before a kill.
const WARM_UP: Duration = Duration::from_millis(500);

const OUTAGE_MAX: Duration = Duration::from_secs(30);

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    let (kills, mut rows) = (usize::try_from(setup.amount(20))?, Vec::new());
    section.note = format!(
        "Time from `kill -9` of a leader or primary until the writers of {} evenly spaced slots have all completed a \
         new write. They try every {WRITE_PAUSE:?}. The server is restarted after each kill, and all acknowledged \
         writes are read at the end. Valkey Cluster has a node timeout of one second, and gets SET + WAIT 1.",
        SlotRange::ALL.iter().step_by(SLOT_STEP).count()
    );
    let mut lost = 0.0;
    // One after the other: the failure detector of an idle cluster would use the CPUs, too.
    for is_ours in [true, false] {
        let launcher = &setup.launcher;
        let cluster =
            if is_ours { launcher.hoard_cluster()? } else { Some(launcher.valkey_cluster()?) };
        let Some(mut cluster) = cluster else { continue };
        let sample = kill_leaders(&mut cluster, kills)?;
        if is_ours {
            lost = sample[&Metric::LostWrites];
        }
        rows.push(Row::new(&cluster.name, vec![sample]));
    }
    section.cases.push(Case::new(format!("{kills} kills"), rows));
    ensure!(lost == 0.0, "{lost} acknowledged writes were lost");
    Ok(())
}

fn kill_leaders(cluster: &mut System, kills: usize) -> anyhow::Result<Sample> {
    let slots = SlotRange::ALL.iter().step_by(SLOT_STEP);
    let mut writers: Vec<_> = slots.map(|slot| Writer::new(slot, cluster.kind)).collect();
    let mut outages_ms = Vec::new();
    for kill in 0..kills {
        print_progress(&format!("{}: failover {} of {kills}", cluster.name, kill + 1));
        let leader = cluster.topology()?.owner(writers[kill % writers.len()].slot);
        let node = cluster
            .nodes
            .iter()
            .position(|node| Some(*node) == leader)
            .context("unknown leader")?;
        outages_ms.push(kill_and_measure(cluster, node, &mut writers)?.as_secs_f64() * 1e3);
        cluster.servers[node].restart()?;
        cluster.wait_until_ready()?;
    }
    let topology = cluster.topology()?;
    let lost: usize =
        writers.iter().map(|writer| writer.count_lost(&topology)).sum::<Result<_, _>>()?;
    Ok(Sample::from([
        (Metric::WorstMs, outages_ms.iter().copied().fold(0.0, f64::max)),
        (Metric::MedianMs, median(outages_ms)),
        (Metric::AcknowledgedWrites, writers.iter().map(|writer| writer.acknowledged as f64).sum()),
        (Metric::LostWrites, lost as f64),
    ]))
}

fn kill_and_measure(
    cluster: &mut System,
    node: usize,
    writers: &mut [Writer],
) -> anyhow::Result<Duration> {
    let (killed, nodes) = (&OnceLock::new(), &cluster.nodes);
    thread::scope(|scope| {
        let writers = writers.iter_mut().map(|writer| scope.spawn(|| writer.run(nodes, killed)));
        let writers: Vec<_> = writers.collect();
        thread::sleep(WARM_UP);
        let signalled = Instant::now();
        cluster.servers[node].kill();
        // Only after the exit, so that a reply of the killed node never counts as recovery.
        killed.get_or_init(|| signalled);
        writers.into_iter().try_fold(Duration::ZERO, |worst, writer| Ok(worst.max(join(writer)?)))
    })
}

/// A hash tag for keys of this slot.
pub(super) fn tag_of(slot: Slot) -> String {
    let mut tags = (0..u32::MAX).map(|number| format!("{{{number}}}"));
    tags.find(|tag| Slot::for_key(tag.as_bytes()) == slot).expect("every slot has a numeric tag")
}

/// A client that writes numbered keys of one slot. It repeats a write until it is acknowledged.
struct Writer {
    slot: Slot,
    tag: String,
    kind: Kind,
    acknowledged: usize,
}

impl Writer {
    fn new(slot: Slot, kind: Kind) -> Self {
        Self { slot, tag: tag_of(slot), kind, acknowledged: 0 }
    }

    fn key(&self, number: usize) -> String {
        format!("{}:{number}", self.tag)
    }

    /// Writes until a write that started after the kill is acknowledged. Returns the time since the kill.
    fn run(
        &mut self,
        nodes: &[SocketAddr],
        killed: &OnceLock<Instant>,
    ) -> anyhow::Result<Duration> {
        let mut links: Vec<_> = nodes.iter().map(|node| (*node, None)).collect();
        loop {
            let (killed, key) = (killed.get(), self.key(self.acknowledged));
            if let Some(leader) =
                links.iter_mut().position(|(node, link)| write((*node, self.kind), link, &key))
            {
                links.swap(0, leader);
                self.acknowledged += 1;
                if let Some(killed) = killed {
                    return Ok(killed.elapsed());
                }
            }
            ensure!(
                killed.is_none_or(|at| at.elapsed() < OUTAGE_MAX),
                "no failover within {OUTAGE_MAX:?}"
            );
            thread::sleep(WRITE_PAUSE);
        }
    }

    fn count_lost(&self, topology: &Topology) -> anyhow::Result<usize> {
        let leader = topology.owner(self.slot).context("not a cluster")?;
        let keys: Vec<_> = (0..self.acknowledged).map(|number| self.key(number)).collect();
        let mut words = vec![&b"EXISTS"[..]];
        words.extend(keys.iter().map(String::as_bytes));
        match Connection::open(leader, &Session::default())?.call(&words)? {
            Value::Integer(present) => Ok(keys.len().abs_diff(present.try_into()?)),
            other => bail!("unexpected reply to EXISTS: {other:?}"),
        }
    }
}

/// Returns true if the node acknowledged the write. Connects if necessary.
fn write((node, kind): (SocketAddr, Kind), link: &mut Option<Connection>, key: &str) -> bool {
    let connection = link.take().or_else(|| Connection::open(node, &Session::default()).ok());
    let Some(mut connection) = connection else { return false };
    let mut reply = connection.call(&[b"SET", key.as_bytes(), b"1"]);
    if reply.is_ok() && kind == Kind::RedisCluster {
        reply = connection.call(&[b"WAIT", b"1", b"1000"]);
    }
    if matches!(reply, Ok(_) | Err(LoadError::Rejected { .. })) {
        *link = Some(connection);
    }
    reply.is_ok_and(|reply| reply != Value::Integer(0))
}
