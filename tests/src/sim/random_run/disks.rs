//! Random runs with persistence: the usual workload and faults, and between these, faults of disks and outages of many
//! nodes.
//!
//! The history must be linearizable in every mode. In `always`, its clients work through all outages. In the other modes
//! they pause until their writes are saved, and only the [`Appenders`] work through an outage.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond, Snapshot};

use super::schedule::{Plan, random_duration};
use super::{RandomRun, RandomRunResult, run_plan};
use crate::sim::{Appenders, DiskFault, Outage};

/// The promise of `everysec`.
const LOSS_MAX: Duration = Duration::from_secs(2);

const FAULTS: [DiskFault; 6] = [
    DiskFault::Stalled,
    DiskFault::ReadOnly,
    DiskFault::Writes,
    DiskFault::Syncs,
    DiskFault::OneSync,
    DiskFault::NewPartitionFiles,
];

/// Executes a random run with disks.
///
/// # Panics
/// As [`super::run_random`], and if a write is lost against the promise of the mode, or a file is damaged or never deleted.
#[must_use]
pub fn run_with_disks(seed: u64) -> RandomRunResult {
    let mut rng = StdRng::seed_from_u64(seed);
    let mode = [Always, EverySecond, Always, Snapshot][seed as usize % 4];
    run_plan(Plan::draw(&mut rng, seed).with_disks(mode), rng, seed)
}

impl RandomRun {
    /// Executes the faults of the plan, each followed by a fault of disks, an outage, or both.
    pub(super) fn inject_faults_with_disks(&mut self, mode: PersistenceMode) {
        self.repair_all();
        let appenders = Appenders::start(&mut self.cluster);
        self.begin_pauses_and_reshapes();
        for fault in self.plan.faults.clone() {
            // Some faults wait until the replicas are equal.
            appenders.set_paused(true);
            self.inject_fault(fault);
            self.restart_exited_nodes();
            if self.rng.random_range(0..3) == 0 {
                appenders.set_paused(false);
                self.disturb_disks();
                self.repair_disks();
            } else {
                self.inject_outage(mode, &appenders);
            }
        }
        self.reshaper = None;
        self.repair_all();
        if !appenders.verify(&mut self.cluster).is_zero() {
            self.cluster.count("runs with a permitted loss");
        }
        self.cluster.wait_for_old_files_deleted();
    }

    fn inject_outage(&mut self, mode: PersistenceMode, appenders: &Appenders) {
        if mode != Always {
            self.pause_clients();
            if mode == Snapshot {
                self.cluster.save_all()
            } else {
                self.cluster.wait(LOSS_MAX)
            }
            self.reshaper.iter().for_each(|reshaper| reshaper.set_active(true));
        }
        let saved_at = self.cluster.elapsed();
        appenders.set_paused(false);
        let has_faults = self.rng.random_range(0..3) == 0;
        if has_faults {
            self.disturb_disks()
        } else {
            self.wait_random(4000)
        }
        for round in 0..self.rng.random_range(1..=3) {
            let mut nodes = if round == 0 && mode != Always || self.rng.random() {
                self.cluster.nodes()
            } else {
                self.random_nodes()
            };
            let at = self.end_at_random_operation(&nodes);
            match mode {
                // A failed disk loses the last writes before the rejections, however long these have lasted. A later
                // round can lose the writes that a kill has left in the page cache, but these are in its period.
                EverySecond if !has_faults => appenders.allow_loss(at - LOSS_MAX..=at),
                EverySecond | Snapshot => appenders.allow_loss(saved_at..=at),
                _ => {}
            }
            self.cluster.assert_intact_folders();
            self.repair_disks();
            nodes.shuffle(&mut self.rng);
            for node in nodes {
                // Sometimes so late that a majority of the folders continues without it.
                let ms_max = if self.rng.random_range(0..8) == 0 { 15_000 } else { 500 };
                self.wait_random(ms_max);
                self.cluster.restart(node);
            }
        }
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(false));
        self.await_recovery();
    }

    /// Returns the time of the outage.
    fn end_at_random_operation(&mut self, nodes: &[usize]) -> Duration {
        let outage = if self.rng.random_range(0..4) == 0 { Outage::Kill } else { Outage::PowerCut };
        self.cluster.plan_outage(nodes, outage, self.rng.random_range(0..200) * nodes.len() as u64);
        let latest = self.cluster.elapsed() + Duration::from_secs(6);
        self.cluster.wait_for_outage(|cluster| cluster.elapsed() >= latest);
        let part = if nodes.len() == self.cluster.nodes_count() { "all" } else { "some" };
        self.cluster.count(&format!("{outage:?} of {part} nodes"));
        self.cluster.outage_time()
    }

    /// Begins faults on some disks, and keeps them for a while.
    fn disturb_disks(&mut self) {
        for node in self.random_nodes() {
            let disk = self.cluster.disk(node);
            let name = match self.rng.random_range(0..5) {
                0 => {
                    disk.slow_down(random_duration(&mut self.rng, 1000));
                    "Slow".to_owned()
                }
                1 => {
                    disk.set_free_bytes(self.rng.random_range(0..20_000));
                    "Full".to_owned()
                }
                _ => {
                    let fault = *FAULTS.choose(&mut self.rng).expect("there are some");
                    disk.fail(fault);
                    format!("{fault:?}")
                }
            };
            self.cluster.record_event(format!("disk of n{node}: {name}"));
            self.cluster.count(&format!("disk: {name}"));
        }
        self.wait_random(5000);
    }

    fn repair_disks(&mut self) {
        self.cluster.record_event("all disks work".to_owned());
        self.cluster.nodes().into_iter().for_each(|node| self.cluster.disk(node).repair());
    }

    fn random_nodes(&mut self) -> Vec<usize> {
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        nodes.split_off(self.rng.random_range(0..nodes.len()))
    }
}
