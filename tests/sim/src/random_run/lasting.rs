//! Progress with a lasting fault: one node stays dead, cut off, or with a failed disk, and something else happens to the
//! others. The rule: if the nodes of a majority of a group's replicas run and reach each other, it serves.
//!
//! [`Situation::exception`] lists the exceptions, and does not ask the product. TigerBeetle, "Simulation Testing For Liveness", 2023.

use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use scatterhoard_check::history::Action;
use scatterhoard_ring::PersistenceMode::{self, Always};

use super::RandomRun;
use super::workload::{KEYS, Phase};
use crate::{Cluster, DiskFault, Outage, Port, ProcessState, SimDisk};

/// Time for a working disk to save the map with which its node is ready.
const MAP_SAVE_TIME: Duration = Duration::from_millis(50);

/// The fault that stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lasting {
    Dead,
    CutOff,
    HangingDisk,
    FullDisk,
    /// The disk has room only for its small files.
    NearlyFullDisk,
}

/// The event that follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Nothing,
    RestartOfOne,
    RestartOfOthers,
    /// Also the node with the fault, if it can start.
    RestartOfAll,
}

#[derive(Clone, Copy)]
struct Situation {
    lasting: Lasting,
    next: Next,
    outage: Outage,
    mode: Option<PersistenceMode>,
    version: u64,
    copies_count: usize,
    /// `lost-majority continue`.
    continues: bool,
}

impl Situation {
    /// The reason why the healthy nodes may reject writes until the fault ends.
    fn exception(self) -> Option<&'static str> {
        let Self { lasting, next, outage, mode, version, copies_count, continues } = self;
        let is_absent = matches!(lasting, Lasting::Dead | Lasting::CutOff);
        let may_lack_writes = is_absent && mode != Some(Always) && outage != Outage::Stop;
        let is_in_version = match version {
            ..3 => is_absent && mode == Some(Always) && next != Next::RestartOfOne,
            3 => !may_lack_writes,
            4.. => true,
        };
        if copies_count < 3 {
            Some("the healthy replicas are no majority")
        } else if next == Next::Nothing {
            None
        } else if !is_in_version {
            Some("the cluster version lacks the recovery")
        } else if may_lack_writes && next == Next::RestartOfOne && !continues {
            Some("the absent node may be alive, with the only copy of a write")
        } else {
            None
        }
    }
}

impl RandomRun {
    /// Begins and ends with a stable cluster.
    pub(super) fn inject_lasting_fault(&mut self) {
        let has_spare_node = self.cluster.nodes_count() > 3;
        match self.plan.persistence() {
            mode if self.copies_count() < 3 => self.break_one_and_restart_others(mode),
            Some(Always) if self.rng.random_range(0..4) == 0 => self.lose_disk_after_start(),
            Some(mode) if has_spare_node && self.rng.random_range(0..3) == 0 => {
                self.restart_all_after_removal(mode);
            }
            mode => self.break_one_and_restart_others(mode),
        }
    }

    fn break_one_and_restart_others(&mut self, mode: Option<PersistenceMode>) {
        use Lasting::{CutOff, Dead, FullDisk, HangingDisk, NearlyFullDisk};
        use Next::{Nothing, RestartOfAll, RestartOfOne, RestartOfOthers};
        let (faults, events): (&[_], &[_]) = match mode {
            Some(_) => (
                &[Dead, Dead, CutOff, HangingDisk, FullDisk, NearlyFullDisk],
                &[Nothing, RestartOfOne, RestartOfOne, RestartOfOthers, RestartOfAll],
            ),
            None if self.copies_count() == 1 => (&[CutOff], &[Nothing]),
            None if self.copies_count() > 2 => (&[Dead, CutOff], &[Nothing, RestartOfOne]),
            // A restart would be the loss of a second replica.
            None => (&[Dead, CutOff], &[Nothing]),
        };
        let lasting = *faults.choose(&mut self.rng).expect("there are some");
        let next = *events.choose(&mut self.rng).expect("there are some");
        let outage = *[Outage::Stop, Outage::Kill, Outage::PowerCut]
            .choose(&mut self.rng)
            .expect("there are some");
        match mode {
            Some(mode) => self.make_history_durable(mode),
            None if next == Nothing => {}
            None if outage == Outage::Stop => self.restore_replicas(),
            None => {
                self.restore_replicas();
                self.pause_clients();
            }
        }
        let (saved_at, (_, version)) = (self.cluster.elapsed(), self.cluster.versions(1));

        let continues = version >= 4 && self.rng.random_ratio(1, 3);
        if continues {
            self.set_lost_majority("continue");
        }
        let copies_count = self.copies_count();
        let situation = Situation { lasting, next, outage, mode, version, copies_count, continues };
        self.check_progress(situation, saved_at);
        if continues {
            self.set_lost_majority("wait");
        }
    }

    fn set_lost_majority(&mut self, value: &str) {
        let command = format!("CONFIG SET lost-majority {value}");
        self.cluster.wait_until("the setting is changed", |it| it.send_once(1, &command) == "OK");
    }

    fn check_progress(&mut self, situation: Situation, saved_at: Duration) {
        use Lasting::{Dead, NearlyFullDisk};
        use Next::{Nothing, RestartOfAll, RestartOfOne, RestartOfOthers};
        let Situation { lasting, next, outage, mode, version, .. } = situation;
        let broken = self.random_node();
        self.begin_lasting_fault(broken, lasting);
        let ms_max = if self.rng.random() { 1000 } else { 8000 };
        self.wait_random(ms_max);
        let healthy = self.random_other_node(broken);
        let mut restarted = self.cluster.nodes();
        restarted.retain(|&node| match next {
            Nothing => false,
            RestartOfOne => node == healthy && node != broken,
            RestartOfOthers | RestartOfAll => {
                node != broken || next == RestartOfAll && lasting == NearlyFullDisk
            }
        });
        self.cluster.end_processes(&restarted, outage);
        let is_unclean = next != Nothing && (outage != Outage::Stop || restarted.contains(&broken));
        let only_copy_crashed = lasting == Dead && situation.copies_count == 1;
        if mode != Some(Always) && (is_unclean || only_copy_crashed) {
            self.outage_clients.allow_loss(saved_at, self.cluster.elapsed());
        }
        for node in restarted {
            self.wait_random(500);
            self.cluster.restart(node);
        }

        if situation.exception().is_none() {
            self.write_through(healthy, version);
            self.check_ready_nodes();
            self.cluster.count(&format!("served with {lasting:?} and {next:?}"));
        } else {
            self.wait_random(10_000);
            self.cluster.count("lasting faults that may wait");
        }
        if mode.is_some() {
            self.repair_disks();
        }
        if lasting == Dead {
            self.cluster.restart(broken);
        }
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.await_recovery();
    }

    fn begin_lasting_fault(&mut self, broken: usize, lasting: Lasting) {
        use Lasting::{CutOff, Dead, FullDisk, HangingDisk, NearlyFullDisk};
        self.cluster.record_event(format!("n{broken} stays {lasting:?}"));
        match lasting {
            Dead => self.cluster.crash(broken),
            CutOff => self.cluster.isolate(broken),
            HangingDisk => self.cluster.disk(broken).fail(DiskFault::Stalled),
            FullDisk => self.cluster.disk(broken).set_free_bytes(0),
            NearlyFullDisk => self.cluster.disk(broken).fail(DiskFault::NewPartitionFiles),
        }
    }

    /// Checks that a node accepts writes to all partitions, and to a new database.
    fn write_through(&mut self, node: usize, version: u64) {
        self.cluster.wait_until("a healthy node joins", |it| {
            it.process_state(node) == ProcessState::Member
        });
        for key in KEYS {
            let action = Action::set(format!("{{{key}}} lasting"), "served".to_owned());
            self.cluster.wait_until("a healthy majority accepts writes", |cluster| {
                cluster.execute_on(node, Port::AnyKey, action.clone()).is_acked()
            });
        }
        // The controller of an earlier version does not know of failed disks.
        if version >= 3 {
            self.cluster.wait_until("a healthy majority creates a database", |cluster| {
                cluster.send_once(node, "SELECT 5\nSET new 1") == "OK\nOK"
            });
        }
    }

    fn check_ready_nodes(&mut self) {
        self.cluster.wait_until("each node that is ready accepts writes", |cluster| {
            cluster.nodes().into_iter().all(|node| {
                let write = |key| Action::set(format!("{{{key}}} lasting"), "ready".to_owned());
                cluster.process_state(node) != ProcessState::Member
                    || !cluster.is_node_ready(node)
                    || KEYS
                        .into_iter()
                        .all(|key| cluster.execute_on(node, Port::AnyKey, write(key)).is_acked())
            })
        });
    }

    /// Stops all nodes cleanly, and starts some or all of them at new addresses. Without folders, or in an earlier cluster
    /// version, one node leaves, and joins at a new address. No write may be lost.
    pub(super) fn change_addresses(&mut self) {
        self.restore_replicas();
        self.settle();
        let first = self.random_node();
        let mut nodes = vec![first];
        if self.plan.persistence().is_some() && self.cluster.versions(first).1 >= 4 {
            nodes = self.cluster.nodes();
            self.cluster.end_processes(&nodes, Outage::Stop);
            self.cluster.count("starts at new addresses");
        } else {
            self.hand_over(first);
        }
        for &node in &nodes {
            if node == first || self.rng.random_ratio(3, 4) {
                self.cluster.change_peer_address(node);
            }
        }
        nodes.shuffle(&mut self.rng);
        for node in nodes {
            self.wait_random(2000);
            self.cluster.restart(node);
        }
        self.faults_ended_at = self.cluster.elapsed();
        self.await_recovery();
    }

    /// Lets the cluster replace a dead node. As soon as it is ready, the others crash, and again during their recovery.
    /// The dead node no longer counts as absent, so they must serve in every mode.
    fn restart_all_after_removal(&mut self, mode: PersistenceMode) {
        self.make_history_durable(mode);
        let (saved_at, (_, version)) = (self.cluster.elapsed(), self.cluster.versions(1));
        let dead = self.random_node();
        self.begin_lasting_fault(dead, Lasting::Dead);
        self.cluster.wait_until("the dead node is replaced", Cluster::is_stable);
        self.cluster.wait(MAP_SAVE_TIME);
        let mut others = self.cluster.nodes();
        others.retain(|&node| node != dead);
        for _ in 0..2 {
            self.cluster.end_processes(&others, Outage::PowerCut);
            if mode != Always {
                self.outage_clients.allow_loss(saved_at, self.cluster.elapsed());
            }
            others.iter().for_each(|&node| self.cluster.restart(node));
            self.wait_random(3000);
        }
        self.write_through(others[0], version);
        self.cluster.count("served after a removal and two outages");
        self.cluster.restart(dead);
        self.faults_ended_at = self.cluster.elapsed();
        self.await_recovery();
    }

    /// Restarts all nodes, and destroys the disk of the first that acknowledges a write. `always` must keep that write.
    fn lose_disk_after_start(&mut self) {
        let nodes = self.cluster.nodes();
        self.cluster.end_processes(&nodes, Outage::PowerCut);
        nodes.iter().for_each(|&node| self.cluster.restart(node));
        self.shared.phase.set(Phase::Running);
        let mut writer = None;
        self.cluster.wait_until("a write is acknowledged", |cluster| {
            let key = KEYS[0];
            let is_acked =
                cluster.execute(Action::set(key, format!("{:?}", cluster.elapsed()))).is_acked();
            writer = is_acked.then(|| cluster.leader_of(key));
            is_acked
        });
        let lost = writer.expect("it has acknowledged");
        self.cluster.crash(lost);
        self.cluster.mount(lost, Some(SimDisk::new(self.rng.random())));
        self.cluster.count("disks lost soon after a start");
        self.cluster.wait(Duration::from_secs(10));
        let other = self.random_other_node(lost);
        // It is rejected if the cluster has removed that node by itself.
        let _optional = self.cluster.confirm_ended(other, &format!("n{lost}"));
        let (_, version) = self.cluster.versions(other);
        self.write_through(other, version);
        self.cluster.restart(lost);
        self.faults_ended_at = self.cluster.elapsed();
        self.await_recovery();
    }
}
