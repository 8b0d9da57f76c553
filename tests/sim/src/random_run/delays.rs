//! The faults of a random run that delay all nodes at once: slow disks and freezes.

use std::time::Duration;

use rand::RngExt;

use super::RandomRun;
use super::schedule::random_duration;

/// Twice the loss that `everysec` permits.
const LATENCY_MS_MAX: u64 = 4000;

impl RandomRun {
    pub(super) fn freeze_all(&mut self) {
        let (nodes, time) = (self.cluster.nodes(), random_duration(&mut self.rng, 5000));
        self.cluster.freeze(&nodes, time);
    }

    /// Slows down all disks, and lets them fall behind. The processes may freeze meanwhile.
    pub(super) fn begin_back_pressure(&mut self) {
        for node in self.cluster.nodes() {
            let latency = Duration::from_millis(self.rng.random_range(800..LATENCY_MS_MAX));
            self.cluster.record_event(format!("the disk of n{node} needs {latency:?}"));
            self.cluster.disk(node).set_latency(latency);
        }
        self.wait_random(6000);
        if self.rng.random_ratio(1, 3) {
            self.freeze_all();
        }
    }

    pub(super) fn slow_down_disks_for_a_while(&mut self) {
        self.begin_back_pressure();
        self.repair_disks();
        // Work in progress keeps its latency.
        self.cluster.wait(Duration::from_millis(LATENCY_MS_MAX));
    }
}
