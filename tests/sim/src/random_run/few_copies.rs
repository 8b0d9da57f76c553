//! The end of a process in a cluster with fewer than three copies of its data: one or two nodes, or `--replicas` 1 or 2.
//!
//! Such a cluster need not serve until the node is back. But it must then recover, and lose nothing that a disk or the second
//! copy has. Only [lost decisions](give_up_lost_decisions) may need an operator.

use rand::RngExt;
use rand::seq::IndexedRandom;
use scatterhoard_ring::PersistenceMode::Always;

use super::RandomRun;
use super::schedule::Fault;
use crate::{Cluster, Outage};

/// Acts as the operator if a decision of the controller has ended with all processes that had it.
pub(super) fn give_up_lost_decisions(cluster: &mut Cluster) {
    for node in cluster.nodes() {
        let text = cluster.lost_groups(node);
        let rest = text.split_once("has the last decisions of ").map(|it| it.1);
        if let Some((name, _)) = rest.and_then(|it| it.split_once(' '))
            && cluster.confirm_ended(node, name).is_ok()
        {
            cluster.count("recoveries that needed an operator");
        }
    }
}

impl RandomRun {
    /// The number of replicas that each partition has in a stable cluster.
    pub(super) fn copies_count(&self) -> usize {
        self.cluster.nodes_count().min(self.plan.config.replicas.into())
    }

    /// Executes a fault that removes a replica, or the most similar one that loses no data.
    pub(super) fn end_process_with_few_copies(&mut self, fault: Fault) {
        self.restore_replicas();
        self.settle();
        let node = self.random_node();
        let is_only_copy = self.copies_count() == 1 && self.plan.persistence().is_none();
        if is_only_copy || matches!(fault, Fault::Leave | Fault::LeaveUnheard | Fault::Drain) {
            self.hand_over(node);
        } else {
            self.stop_for_a_while(node);
        }
        self.cluster.restart(node);
        self.faults_ended_at = self.cluster.elapsed();
        self.await_recovery();
    }

    pub(super) fn hand_over(&mut self, node: usize) {
        if self.cluster.nodes_count() == 1 {
            self.join();
            self.settle();
        }
        self.leave(node);
        self.cluster.count(&format!("leaves with {} copies", self.copies_count()));
    }

    fn stop_for_a_while(&mut self, node: usize) {
        let outages = [Outage::Stop, Outage::Kill, Outage::PowerCut];
        let outage = *outages.choose(&mut self.rng).expect("there are some");
        let may_lose = self.copies_count() == 1 && outage != Outage::Stop;
        if let Some(mode) = self.plan.persistence().filter(|&mode| may_lose && mode != Always) {
            self.make_history_durable(mode);
        }
        self.cluster.end_processes(&[node], outage);
        self.cluster.count(&format!("{outage:?} with {} copies", self.copies_count()));
        // Sometimes for longer than `--replace-after`.
        let ms_max = if self.rng.random_ratio(1, 3) { 15_000 } else { 2000 };
        self.wait_random(ms_max);
    }
}
