//! A power cut at every operation of the disks. Each activity runs once to count its operations, and then again with the
//! same seed for each of a sample of them.
//!
//! `SCALE=500` makes samples of 100, and `CUT=57` selects one operation.

use scatterhoard_ring::PersistenceMode::{Always, EverySecond, Off, Snapshot};
use scatterhoard_sim::Outage::{Kill, PowerCut};
use scatterhoard_sim::{Cluster, Port, ProcessState, getrandom};

use super::{ALL, MODES, SECOND, Scenario, builder, fill, sample, seed, sizes_and_modes};
use crate::random::number;

/// Default sizes of the samples. A single node is cheap to simulate, and has no other copy that hides a bug.
const SINGLE_CUTS_COUNT: u64 = 6;
const CLUSTER_CUTS_COUNT: u64 = 2;

/// `run` cuts the power after a number of operations or at the end of its activity, and returns the actual number.
pub(super) fn for_each_cut(default_count: u64, run: impl Fn(u64) -> u64 + Copy + Send + 'static) {
    let run = |cut| {
        println!("SEED={} CUT={cut}", seed());
        getrandom::run_seeded(seed(), move || run(cut))
    };
    if let Some(cut) = number("CUT") {
        run(cut);
        return;
    }
    let total = run(u64::MAX);
    assert!(total > 0, "the activity uses the disks");
    let count = scatterhoard_scale::runs(default_count, 20).min(total);
    for sample in 0..count {
        run((2 * sample + 1) * total / (2 * count));
    }
}

impl Scenario {
    /// Cuts the power of all nodes during the activity that has begun, starts them, and checks the data.
    fn interrupt(&mut self, cut: u64, is_done: impl FnMut(&mut Cluster) -> bool) -> u64 {
        let nodes = self.cluster.nodes();
        self.cluster.plan_outage(&nodes, PowerCut, cut);
        let count = self.cluster.wait_for_outage(is_done);
        self.allow_loss(self.cluster.outage_time());
        self.cluster.assert_intact_folders();
        self.start(&nodes);
        self.verify();
        self.cluster.wait_for_old_files_deleted();
        count
    }

    /// A condition: these nodes have deleted the files of partitions that they have now.
    fn files_are_gone(&self, nodes: &[usize]) -> impl Fn(&mut Cluster) -> bool + use<> {
        let disks = nodes.iter().map(|&node| self.cluster.disk(node));
        let old = Vec::from_iter(disks.map(|disk| (disk.names("partition"), disk)));
        move |_| old.iter().all(|(names, disk)| names.iter().all(|it| disk.names(it).is_empty()))
    }
}

pub(super) fn cuts_count(nodes_count: usize) -> u64 {
    if nodes_count == 1 { SINGLE_CUTS_COUNT } else { CLUSTER_CUTS_COUNT }
}

#[test]
fn during_the_creation_of_a_cluster() {
    for count in [1, 3] {
        for_each_cut(SINGLE_CUTS_COUNT, move |cut| {
            let mut cluster = builder(count, Always).start(seed());
            let nodes = cluster.nodes();
            cluster.plan_outage(&nodes, PowerCut, cut);
            let count = cluster.wait_for_outage(Cluster::is_stable);
            cluster.assert_intact_folders();
            nodes.iter().for_each(|&node| cluster.restart(node));
            cluster.wait_stable();
            cluster.set("key", "value").acked();
            count
        });
    }
}

#[test]
fn during_a_rewrite() {
    for (count, mode) in sizes_and_modes() {
        for_each_cut(cuts_count(count), move |cut| {
            let mut it = Scenario::new(count, mode);
            fill(&mut it.cluster, 1);
            let nodes = it.cluster.nodes();
            let connections = nodes.iter().map(|&at| it.cluster.open_connection(at, Port::Cluster));
            let connections = Vec::from_iter(connections);
            for (&node, connection) in nodes.iter().zip(&connections) {
                // So that transactions fall between the pieces.
                it.cluster.disk(node).slow_down(SECOND / 20);
                it.cluster.spawn_command(connection, "BGSAVE");
            }
            let count = it.interrupt(cut, it.files_are_gone(&nodes));
            connections.iter().for_each(|connection| it.cluster.close_connection(connection));
            count
        });
    }
}

#[test]
fn during_a_clean_stop() {
    for (count, mode) in sizes_and_modes() {
        for_each_cut(CLUSTER_CUTS_COUNT, move |cut| {
            let mut it = Scenario::new(count, mode);
            let nodes = it.cluster.nodes();
            nodes.iter().for_each(|&node| it.cluster.request_stop(node));
            it.interrupt(cut, |it| {
                nodes.iter().all(|&at| it.process_state(at) == ProcessState::Left)
            })
        });
    }
}

#[test]
fn during_a_cold_start_from_files_that_are_not_synced() {
    for (count, mode) in sizes_and_modes() {
        for_each_cut(cuts_count(count), move |cut| {
            let mut it = Scenario::new(count, mode);
            let nodes = it.cluster.nodes();
            it.end(&nodes, Kill);
            it.start(&nodes);
            it.interrupt(cut, it.files_are_gone(&nodes))
        });
    }
}

#[test]
fn during_the_restart_of_one_node() {
    for mode in sample(MODES) {
        for_each_cut(CLUSTER_CUTS_COUNT, move |cut| {
            let mut it = Scenario::new(3, mode);
            it.cluster.kill(2);
            it.start(&[2]);
            it.interrupt(cut, it.files_are_gone(&[2]))
        });
    }
}

#[test]
fn during_a_move_of_the_only_replicas() {
    for mode in sample(MODES) {
        for_each_cut(CLUSTER_CUTS_COUNT, move |cut| {
            let mut it = Scenario::with(builder(2, mode).replicas(1).build(seed()), mode);
            it.cluster.leave(1);
            it.interrupt(cut, |it| it.process_state(1) == ProcessState::Left)
        });
    }
}

#[test]
fn during_the_growth_from_one_node_to_three() {
    for mode in sample(MODES) {
        for_each_cut(CLUSTER_CUTS_COUNT, move |cut| {
            let mut it = Scenario::new(1, mode);
            it.cluster.join();
            it.cluster.join();
            it.interrupt(cut, Cluster::is_stable)
        });
    }
}

#[test]
fn during_splits_and_merges() {
    for (count, mode) in sizes_and_modes() {
        for_each_cut(cuts_count(count), move |cut| {
            let mut it = Scenario::new(count, mode);
            assert!(it.cluster.set_partitions(1, "3"));
            // Database 1 is another partition.
            let has_files = |it: &Cluster| it.disk(1).names("partition").len() == 4;
            it.interrupt(cut, |it| has_files(it) && it.partitions_count() == 3 && it.is_stable())
        });
    }
}

#[test]
fn during_a_change_of_the_mode() {
    for (from, to) in sample([(Snapshot, Always), (EverySecond, Always), (Always, Snapshot)]) {
        for_each_cut(CLUSTER_CUTS_COUNT, move |cut| {
            let mut it = Scenario::new(3, from);
            if to < from {
                (it.mode, it.saved_at) = (to, it.cluster.elapsed());
            }
            it.cluster.request_mode(1, to);
            it.interrupt(cut, |it| ALL.iter().all(|&node| it.has_promised(node, to)))
        });
    }
}

/// No write is promised yet, but the cluster must start without an operator.
#[test]
fn while_persistence_is_turned_on() {
    for_each_cut(CLUSTER_CUTS_COUNT, |cut| {
        let mut it = Scenario::new(3, Off);
        it.cluster.request_mode(1, EverySecond);
        it.cluster.plan_outage(&ALL, PowerCut, cut);
        let count = it.cluster.wait_for_outage(|it| it.has_promised(1, EverySecond));
        it.cluster.reset_invariants();
        it.verify_after_power_cut();
        count
    });
}
