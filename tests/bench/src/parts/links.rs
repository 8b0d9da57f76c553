//! Broken links: the longest time without a successful write at any node, from a fault at a leader that stays.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use scatterhoard_chaos::net::switch::{Packet, Switch};
use scatterhoard_load::{Connection, Session};

use crate::measure::Setup;
use crate::process::join;
use crate::report::{Metric, Sample, Section};
use crate::system::{NODES, System};

const DATABASE: u32 = 1;

/// Pause after each write. This is the resolution of the measurement.
const WRITE_PAUSE: Duration = Duration::from_millis(10);

/// Minimum duration of a fault. Some show only after the timeouts of gossip and of the connections.
const FAULT_MIN: Duration = Duration::from_secs(6);

const OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The endpoints that a fault affects.
#[derive(Clone, Copy)]
struct Victims {
    leader: usize,
    follower: usize,
    peer_port: u16,
}

/// Returns true if a packet is dropped.
type Rule = fn(Packet, Victims) -> bool;

const FAULTS: [(&str, Rule); 5] = [
    ("one link", |it, at| {
        [it.source, it.target].iter().all(|end| [at.leader, at.follower].contains(end))
    }),
    ("one direction, to the leader", |it, at| it.source == at.follower && it.target == at.leader),
    ("one direction, from the leader", |it, at| it.source == at.leader && it.target == at.follower),
    ("peer port of the leader", |it, at| it.target == at.leader && it.port == at.peer_port),
    ("UDP of all nodes", |it, _| it.is_udp),
];

pub(super) fn run(setup: &Setup, section: &mut Section) -> anyhow::Result<()> {
    section.note = format!(
        "Three nodes, each with a client that writes to an unsharded database every {WRITE_PAUSE:?}. The longest time \
         without a successful write at any of them, after packets have begun to vanish. The target is 5 s."
    );
    if setup.launcher.hoard_tool().is_err() {
        return Ok(());
    }
    let case = setup.interleave_rows("Lasting faults".into(), &FAULTS.map(|it| it.0), |row| {
        // A new cluster each time: leaders avoid a link that has failed before.
        let (switch, namespaces) = setup.connect_namespaces()?;
        let mut cluster = setup.launcher.hoard_in(&namespaces)?.context("no hoard binary")?;
        let outage = measure(&mut cluster, switch, FAULTS[row].1)?;
        Ok(Sample::from([(Metric::WorstMs, outage.as_secs_f64() * 1e3)]))
    });
    section.cases.push(case?.without_ratios());
    Ok(())
}

fn measure(cluster: &mut System, switch: &Switch, rule: Rule) -> anyhow::Result<Duration> {
    // The first write creates the database.
    longest_outage(cluster.any_key_address(), Duration::ZERO)?;
    cluster.wait_until_ready()?;
    let nodes: Vec<_> = cluster.servers.iter().map(|it| it.ports.any_key()).collect();
    let leader = cluster.leader_of(DATABASE)?;
    let leader = 1 + nodes.iter().position(|&it| it == leader).context("unknown leader")?;
    let peer_port = cluster.servers[0].ports.peer().port();
    let victims = Victims { leader, follower: leader % NODES + 1, peer_port };
    thread::scope(|scope| {
        let start = |&node| scope.spawn(move || longest_outage(node, FAULT_MIN));
        let writers: Vec<_> = nodes.iter().map(start).collect();
        thread::sleep(20 * WRITE_PAUSE);
        switch.set_firewall(move |packet| rule(packet, victims));
        writers.into_iter().try_fold(Duration::ZERO, |worst, writer| Ok(worst.max(join(writer)?)))
    })
}

/// Writes until the first success after `time`. Returns the longest time between two successes.
fn longest_outage(node: SocketAddr, time: Duration) -> anyhow::Result<Duration> {
    let session = Session { database: DATABASE, ..Session::default() };
    let mut connection = Connection::open(node, &session)?;
    let start = Instant::now();
    let (mut last, mut longest) = (start, Duration::ZERO);
    while last <= start + time {
        match connection.call(&[b"SET", b"key", b"1"]) {
            Ok(_) => {
                longest = longest.max(last.elapsed());
                last = Instant::now();
            }
            Err(error) => {
                ensure!(last.elapsed() < OUTAGE_MAX, "{node} fails for {OUTAGE_MAX:?}: {error}");
                connection = Connection::open(node, &session)?;
            }
        }
        thread::sleep(WRITE_PAUSE);
    }
    Ok(longest)
}
