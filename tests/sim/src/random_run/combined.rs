//! The outages of a random run. Between its other faults, disks fail, and many nodes end while others join or leave. A
//! [lasting fault](super::lasting) follows.
//!
//! The history must be linearizable in every mode. In `always`, its clients work through all outages. In the other modes
//! they pause until their writes are saved, and only the [`Appenders`] and the [`Mover`] work through an outage. Without
//! disks, all pause.

use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use scatterhoard_ring::PersistenceMode::{self, Always, EverySecond, Snapshot};

use super::RandomRun;
use super::load::LIMIT_BYTES_AMPLE;
use super::schedule::{Fault, NODES_COUNT_MAX, random_duration};
use crate::movers::Mover;
use crate::{Appenders, DiskFault, Outage, ProcessState};

/// The promise of `everysec`.
const LOSS_MAX: Duration = Duration::from_secs(2);

const FAULTS: [DiskFault; 7] = [
    DiskFault::Stalled,
    DiskFault::SyncsStalled,
    DiskFault::ReadOnly,
    DiskFault::Writes,
    DiskFault::Syncs,
    DiskFault::OneSync,
    DiskFault::NewPartitionFiles,
];

/// The clients whose results are checked apart from the history.
#[derive(Default)]
pub(super) struct OutageClients {
    appenders: Option<Appenders>,
    mover: Option<Mover>,
}

impl OutageClients {
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.appenders.iter().for_each(|it| it.set_paused(is_paused));
        self.mover.iter().for_each(|it| it.set_paused(is_paused));
    }

    fn allow_loss_before_wait(&self, outage: Duration) {
        self.appenders.iter().for_each(|it| it.allow_loss_of_last(LOSS_MAX, outage));
    }

    /// Permits an outage at the end of this period to lose its last writes.
    pub(super) fn allow_loss(&self, from: Duration, to: Duration) {
        self.appenders.iter().for_each(|it| it.allow_loss(from..=to));
    }
}

impl RandomRun {
    /// Executes a fault of disks, an outage, or both.
    pub(super) fn inject_outage_or_disk_fault(&mut self) {
        match self.plan.persistence() {
            Some(_) if self.rng.random_range(0..4) == 0 => {
                self.disturb_disks();
                self.repair_disks();
            }
            Some(mode) => self.inject_outage(mode),
            None if self.copies_count() < 3 => self.end_process_with_few_copies(Fault::Crash),
            None => self.kill_majority_during_change(),
        }
    }

    pub(super) fn start_outage_clients(&mut self) {
        if self.plan.has_outages {
            self.repair_all();
            self.outage_clients.appenders = Some(Appenders::start(&mut self.cluster));
        }
        if self.plan.workloads.has_moves {
            self.repair_all();
            self.outage_clients.mover = Some(Mover::start(&mut self.cluster));
        }
    }

    /// Ends these clients, and checks their keys in a healthy cluster. The other clients have ended.
    pub(super) fn check_outage_clients(&mut self) {
        let OutageClients { appenders, mover } = std::mem::take(&mut self.outage_clients);
        if self.plan.workloads.load.evicts_all() {
            self.cluster.wait_until("eviction has ended", |it| it.limit_memory(LIMIT_BYTES_AMPLE));
            self.cluster.wait(Duration::from_secs(1));
        }
        let removals = self.removals();
        let is_removed = |database, key: &str| removals.first(database, key).is_some();
        mover.into_iter().for_each(|it| it.verify(&mut self.cluster, is_removed));
        if appenders.is_some_and(|it| !it.verify_except(&mut self.cluster, is_removed).is_zero()) {
            self.cluster.count("runs with a permitted loss");
        }
    }

    /// Pauses the clients of the history until an outage can lose none of their writes.
    pub(super) fn make_history_durable(&mut self, mode: PersistenceMode) {
        if mode != Always {
            self.pause_clients();
            self.wait_until_saved();
            self.reshaper.iter().for_each(|reshaper| reshaper.set_active(true));
            self.outage_clients.set_paused(false);
        }
    }

    /// Waits until a crash of the majority may lose none of the earlier writes.
    pub(super) fn wait_until_saved(&mut self) {
        match self.plan.persistence() {
            Some(Snapshot) => self.cluster.save_all(),
            Some(EverySecond) => self.cluster.wait(LOSS_MAX),
            _ => {}
        }
    }

    /// Lets a node join or leave, or neither, and may change the replicas. Returns the node that leaves, and the changes in progress.
    fn begin_change(&mut self, may_leave: bool) -> (Option<usize>, Vec<&'static str>) {
        let mut changes = Vec::from_iter(self.reshaper.as_ref().map(|_| "reshapes"));
        changes.extend(self.outage_clients.mover.as_ref().map(|_| "moves"));
        // Without disks, two nodes are about to lose their data.
        let replicas_min = if self.plan.persistence().is_some() { 1 } else { 3 };
        changes.extend(self.request_replicas(replicas_min).then_some("a change of replicas"));
        let node = self.random_node();
        let leaving = match self.rng.random_range(0..4) {
            0 if self.cluster.nodes_count() < NODES_COUNT_MAX => {
                self.join();
                changes.push("a join");
                None
            }
            1 | 2 if may_leave && self.cluster.process_state(node) == ProcessState::Member => {
                match self.plan.persistence() {
                    Some(_) => self.cluster.leave(node),
                    // It may be left with the only copy, which a signal would end at `--leave-timeout`.
                    None => drop(self.cluster.request_leave_by_http(node)),
                }
                changes.push("a leave");
                Some(node)
            }
            _ => None,
        };
        (leaving, changes)
    }

    fn count_overlaps(&mut self, event: &str, changes: &[&str]) {
        changes.iter().for_each(|change| self.cluster.count(&format!("{event} during {change}")));
    }

    /// Without disks, one replica of each partition must remain.
    fn kill_majority_during_change(&mut self) {
        self.restore_replicas();
        self.pause_clients();
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(true));
        let (_, changes) = self.begin_change(self.cluster.nodes_count() > 3);
        self.wait_random(300);
        self.count_overlaps("a lost majority", &changes);
        self.kill_two();
    }

    fn inject_outage(&mut self, mode: PersistenceMode) {
        self.make_history_durable(mode);
        let saved_at = self.cluster.elapsed();
        let has_faults = self.rng.random_range(0..3) == 0;
        let is_slow = !has_faults && self.rng.random();
        if has_faults {
            self.disturb_disks()
        } else if is_slow {
            self.begin_back_pressure()
        } else {
            self.wait_random(4000)
        }
        let (leaving, mut changes) = self.begin_change(true);
        changes.extend(has_faults.then_some("faults of disks"));
        changes.extend(is_slow.then_some("back pressure"));
        let mut has_cut = false;
        for round in 0..self.rng.random_range(1..=3) {
            let mut nodes = if round == 0 && mode != Always || self.rng.random() {
                self.cluster.nodes()
            } else {
                self.random_nodes()
            };
            if nodes.len() > 1 && self.rng.random_range(0..4) > 0 {
                nodes.retain(|&node| Some(node) != leaving);
            }
            let operations_count_max = if round == 0 && leaving.is_some() { 10 } else { 200 };
            let outage = if self.rng.random_ratio(1, 3) { Outage::Kill } else { Outage::PowerCut };
            let at = self.end_at_random_operation(&nodes, outage, operations_count_max);
            has_cut |= outage == Outage::PowerCut;
            self.count_overlaps("an outage", &std::mem::replace(&mut changes, vec!["a recovery"]));
            match mode {
                EverySecond if !has_cut && !has_faults => {}
                EverySecond if is_slow => self.outage_clients.allow_loss_before_wait(at),
                // A failed disk loses the last writes before the rejections, however long these have lasted. A later
                // round can lose the writes that a kill has left in the page cache, but these are in its period.
                EverySecond if !has_faults => self.outage_clients.allow_loss(at - LOSS_MAX, at),
                EverySecond | Snapshot => self.outage_clients.allow_loss(saved_at, at),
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
    fn end_at_random_operation(
        &mut self,
        nodes: &[usize],
        outage: Outage,
        operations_count_max: u64,
    ) -> Duration {
        self.cluster.plan_outage(
            nodes,
            outage,
            self.rng.random_range(0..operations_count_max) * nodes.len() as u64,
        );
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

    pub(super) fn repair_disks(&mut self) {
        self.cluster.record_event("all disks work".to_owned());
        self.cluster.nodes().into_iter().for_each(|node| self.cluster.disk(node).repair());
    }

    fn random_nodes(&mut self) -> Vec<usize> {
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(&mut self.rng);
        nodes.split_off(self.rng.random_range(0..nodes.len()))
    }
}
