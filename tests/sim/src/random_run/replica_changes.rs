//! Changes of the number of replicas, each requested just before a fault, so that the two overlap.
//!
//! With fewer than three replicas, the loss of a node's memory may lose writes. So only faults that keep memory or disks
//! meet such a number.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::load::LIMIT_BYTES_AMPLE;
use super::plan::Plan;
use super::schedule::{Fault, NODES_COUNT_MAX};
use super::{RandomRun, restart_exited};
use crate::ProcessState;

/// The lowest number that survives the loss of a node.
const USUAL: u8 = 3;

/// The state of the changes in one run.
pub(super) struct ReplicaChanges {
    /// Its own random numbers, so that the plan does not depend on the changes.
    rng: StdRng,
    /// The last accepted number.
    count: u8,
    /// The lowest number that was requested since the cluster was last stable with that of the plan. A request that has
    /// failed may still take effect.
    lowest: Option<u8>,
}

impl ReplicaChanges {
    pub(super) fn new(plan: &Plan, seed: u64) -> Option<Self> {
        let rng = StdRng::seed_from_u64(seed.rotate_left(16));
        plan.has_replica_changes.then_some(Self { rng, count: plan.config.replicas, lowest: None })
    }
}

impl RandomRun {
    /// Requests a number with which the fault is within the guarantees.
    pub(super) fn change_replicas_before(&mut self, fault: Fault) {
        match fault {
            // These need a stable cluster.
            Fault::Majority | Fault::LastHolder | Fault::CoreDies => self.restore_replicas(),
            _ if fault.removes_replica() => {
                self.restore_redundancy();
                self.request_replicas(USUAL);
            }
            _ => {
                self.request_replicas(1);
            }
        }
    }

    /// Requests another number of at least `count_min`, and any minimum. Returns true if it was accepted.
    pub(super) fn request_replicas(&mut self, count_min: u8) -> bool {
        let Some(changes) = &mut self.replica_changes else { return false };
        let counts = (count_min..=NODES_COUNT_MAX as u8).filter(|&it| it != changes.count);
        let count = *Vec::from_iter(counts).choose(&mut changes.rng).expect("there are some");
        // A higher minimum would reject writes while one of three nodes is away.
        let min = changes.rng.random_range(self.plan.config.replicas_min..=2);
        let min = min.min(count).min(self.cluster.nodes_count() as u8);
        let mut members = self.cluster.nodes();
        members.retain(|&node| self.cluster.process_state(node) == ProcessState::Member);
        let Some(&node) = members.choose(&mut changes.rng) else { return false };
        changes.lowest = Some(changes.lowest.unwrap_or(count).min(count));
        if self.cluster.set_replicas(node, count, min).is_err() {
            return false;
        }
        self.cluster.count(if count > changes.count { "more replicas" } else { "fewer replicas" });
        changes.count = count;
        true
    }

    /// Ensures that no partition has fewer than the usual replicas, or will have because of a late map.
    pub(super) fn restore_redundancy(&mut self) {
        if self.replica_changes.as_ref().and_then(|it| it.lowest).is_some_and(|it| it < USUAL) {
            self.restore_replicas();
        }
    }

    /// Returns to the numbers of the plan, and waits until the cluster is stable, unless they were never changed.
    pub(super) fn restore_replicas(&mut self) {
        let Some(changes) = &mut self.replica_changes else { return };
        if changes.lowest.take().is_none() {
            return;
        }
        let (count, min) = (self.plan.config.replicas, self.plan.config.replicas_min);
        changes.count = count;
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(false));
        let is_full = self.plan.workloads.load.policy.is_some();
        self.cluster.wait_through_pauses("the planned number of replicas is set", |cluster| {
            restart_exited(cluster);
            // A higher number is refused unless the present keys fit.
            if is_full {
                cluster.limit_memory(LIMIT_BYTES_AMPLE);
            }
            cluster.nodes().into_iter().any(|node| cluster.set_replicas(node, count, min).is_ok())
        });
        self.cluster.wait_through_pauses("the planned replicas exist", |cluster| {
            !restart_exited(cluster) && cluster.is_stable()
        });
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(true));
    }
}
