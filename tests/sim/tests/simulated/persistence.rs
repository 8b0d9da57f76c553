//! Persistence on simulated disks. `SEED=7` gives every scenario another course. Most scenarios run with one of their
//! modes or sizes, which depends on the seed; `SCALE=100` runs them all.

mod absent_nodes;
mod changed_voters;
mod contents;
mod every_operation;
mod faults;
mod folders;
mod forks;
mod full_disks;
mod modes;
mod moved_keys;
mod outages;
mod overlapping;
mod save_rules;
mod slow_disks;

use std::time::Duration;

use scatterhoard_check::failure::Failure::Durability;
use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond, Off, Snapshot};
use scatterhoard_sim::{Appenders, Cluster, ClusterBuilder, Outage, ProcessState};

use crate::random::number;

const SECOND: Duration = Duration::from_secs(1);
const MODES: [PersistenceMode; 3] = [Always, EverySecond, Snapshot];
const ALL: [usize; 3] = [1, 2, 3];

/// Number of the keys of [`fill`].
const FILL_COUNT: usize = 100;

fn seed() -> u64 {
    number("SEED").unwrap_or(0)
}

/// One of the variants of the running test, or all with `SCALE=100`. The choice differs between tests.
fn sample<T>(variants: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut variants = Vec::from_iter(variants);
    if scatterhoard_scale::is_long() {
        return variants;
    }
    let choice = seed() as usize + std::thread::current().name().map_or(0, str::len);
    vec![variants.swap_remove(choice % variants.len())]
}

/// A [`sample`] of the modes for one node, and another for three.
fn sizes_and_modes() -> Vec<(usize, PersistenceMode)> {
    let cluster = [EverySecond, Snapshot, Always].map(|mode| (3, mode));
    [sample(MODES.map(|mode| (1, mode))), sample(cluster)].concat()
}

fn builder(count: usize, mode: PersistenceMode) -> ClusterBuilder {
    println!("{count} nodes in the mode {mode}");
    Cluster::builder(count).partitions(2).persistence(mode)
}

/// A cluster with clients that write all the time, and the losses that its mode permits.
struct Scenario {
    cluster: Cluster,
    appenders: Appenders,
    mode: PersistenceMode,
    /// All earlier writes are in a snapshot.
    saved_at: Duration,
}

impl Scenario {
    fn new(count: usize, mode: PersistenceMode) -> Self {
        Self::with(builder(count, mode).build(seed()), mode)
    }

    /// Returns when there are writes that the mode must keep.
    fn with(mut cluster: Cluster, mode: PersistenceMode) -> Self {
        let appenders = Appenders::start(&mut cluster);
        let mut this = Self { cluster, appenders, mode, saved_at: Duration::ZERO };
        this.make_durable();
        this
    }

    fn make_durable(&mut self) {
        self.make_durable_on(&self.cluster.nodes());
    }

    fn make_durable_on(&mut self, nodes: &[usize]) {
        self.appenders.wait_for_progress(&mut self.cluster);
        let start = self.cluster.elapsed();
        match self.mode {
            EverySecond => self.cluster.wait(2 * SECOND),
            Snapshot => {
                // Followers apply the last writes meanwhile.
                self.cluster.wait(SECOND / 2);
                self.cluster.save_on(nodes);
                self.saved_at = start;
            }
            _ => {}
        }
    }

    /// Permits the loss that the mode allows for an outage at this time.
    fn allow_loss(&self, at: Duration) {
        match self.mode {
            EverySecond => self.appenders.allow_loss(at - 2 * SECOND..=at),
            Snapshot | Off => self.appenders.allow_loss(self.saved_at..=at),
            _ => {}
        }
    }

    fn end(&mut self, nodes: &[usize], outage: Outage) {
        self.cluster.end_processes(nodes, outage);
        if outage == Outage::PowerCut || outage == Outage::Kill && self.mode != EverySecond {
            self.allow_loss(self.cluster.elapsed());
        }
    }

    fn start(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|&node| self.cluster.restart(node));
    }

    #[track_caller]
    fn verify(&mut self) -> Duration {
        self.cluster.wait_stable();
        self.appenders.verify(&mut self.cluster)
    }

    /// Checks that no write succeeds for twice the default `--replace-after`, and that a node states this reason.
    #[track_caller]
    fn assert_waits(&mut self, node: usize, reason: &str) {
        let start = self.cluster.elapsed();
        self.cluster.wait(10 * SECOND);
        assert_eq!(self.appenders.served_since(start), 0, "{Durability} the cluster does not wait");
        assert!(!self.cluster.is_node_ready(node));
        let reasons = self.cluster.unready_reasons(node) + &self.cluster.lost_groups(node);
        assert!(reasons.contains(reason), "{reasons}");
    }

    /// Checks that the start of a node fails with a message that has these parts.
    #[track_caller]
    fn assert_refused(&mut self, node: usize, parts: &[&str]) {
        self.cluster
            .wait_until("the start ends", |it| it.process_state(node) != ProcessState::Joining);
        match self.cluster.process_state(node) {
            ProcessState::Refused(text) if parts.iter().all(|part| text.contains(part)) => {}
            other => panic!("n{node} is {other:?}"),
        }
    }

    /// Cuts the power of all nodes, and starts them with working disks.
    #[track_caller]
    fn verify_after_power_cut(&mut self) -> Duration {
        let nodes = self.cluster.nodes();
        self.end(&nodes, Outage::PowerCut);
        nodes.iter().for_each(|&node| self.cluster.disk(node).repair());
        self.cluster.assert_intact_folders();
        self.start(&nodes);
        self.verify()
    }
}

/// Writes 800 kB to a database: enough for several pieces of a snapshot.
fn fill(cluster: &mut Cluster, database: u8) {
    let lines = (0..FILL_COUNT).map(|key| format!("\nSET fill{key} {}", "v".repeat(8000)));
    let replies = send(cluster, 1, &format!("SELECT {database}{}", String::from_iter(lines)));
    assert!(replies.lines().all(|reply| reply == "OK"), "{replies}");
}

/// Sends commands, one in each line, on a new connection.
fn send(cluster: &mut Cluster, node: usize, lines: &str) -> String {
    cluster.send_once(node, lines)
}
