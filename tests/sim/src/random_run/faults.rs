//! Executes the faults of a [schedule](super::schedule).

use std::time::Duration;

use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};

use super::schedule::{FREQUENT, Fault, NODES_COUNT_MAX, random_duration};
use super::workload::KEYS;
use super::{RandomRun, has_exited};

/// Maximum number of core failures in one run: a third one on one node would not be replaced before the run
/// times out.
const FAILED_CORES_COUNT_MAX: u64 = 2;

impl RandomRun {
    /// Executes one fault. Some faults continue afterwards.
    pub(super) fn inject_fault(&mut self, fault: Fault) {
        if fault.removes_replica() && self.copies_count() < 3 {
            return self.end_process_with_few_copies(fault);
        }
        self.change_replicas_before(fault);
        if fault.removes_replica() {
            // Replicas may be in transfer, handovers in progress and links cut: only replicas lost earlier
            // must have been restored.
            let tolerates_loss = self.cluster.tolerates_one_loss();
            let ready = match fault {
                Fault::Majority | Fault::LastHolder | Fault::CoreDies => {
                    tolerates_loss && self.cluster.is_stable()
                }
                _ => tolerates_loss,
            };
            if !ready {
                self.cluster
                    .record_event(format!("no {fault:?}: not every group has three live voters"));
                return;
            }
            if !self.cluster.is_stable() {
                self.cluster.count("memory lost during a membership change");
            }
            self.inject_replica_loss(fault);
        } else {
            self.inject_disturbance(fault);
        }
    }

    /// Executes a fault that removes a replica.
    fn inject_replica_loss(&mut self, fault: Fault) {
        let node = self.random_node();
        match fault {
            Fault::CoreDies if self.cluster.killed_cores_count() >= FAILED_CORES_COUNT_MAX => {
                return;
            }
            Fault::CoreDies => self.kill_random_core(),
            Fault::CrashLoop => {
                for _ in 0..3 {
                    // It may have got the first replica of a new database.
                    if self.plan.config.replicas_min == 1 && self.cluster.is_sole_voter(node) {
                        break;
                    }
                    self.cluster.crash(node);
                    self.wait_random(500);
                    self.cluster.restart(node);
                    self.wait_random(1000);
                }
            }
            Fault::Kill => {
                self.cluster.kill(node);
                self.wait_random(2000);
                self.cluster.restart(node);
            }
            Fault::LongAway => {
                self.cluster.crash(node);
                self.cluster.wait(Duration::from_secs(9));
                self.cluster.restart(node);
            }
            Fault::Majority => self.kill_majority(),
            Fault::LastHolder => self.leave_one_replica(),
            Fault::RollingRestart => self.restart_all(),
            Fault::Leave => self.leave(node),
            Fault::Drain => {
                let other = self.random_other_node(node);
                if !self.cluster.drain(other, node) {
                    return;
                }
                self.await_exit(node);
            }
            Fault::LeaveUnheard => {
                let (node, other) = (self.random_leader(), self.random_other_node(node));
                self.cluster.leave(node);
                // During the handover, the node becomes unreachable, or its messages do not reach all others.
                if self.rng.random() {
                    self.cluster.wait_for_hand_over(Duration::from_secs(2));
                } else {
                    self.wait_random(200);
                }
                match self.rng.random_range(0..3) {
                    0 => self.cluster.cut(node, other),
                    1 => self.cluster.cut(other, node),
                    _ => self.cut_incoming(node),
                }
                self.await_exit(node);
            }
            _ => {
                self.cluster.crash(node);
                self.wait_random(6000);
                self.cluster.restart(node);
            }
        }
        self.count_fault(fault);
    }

    /// Executes a fault that removes no replica.
    fn inject_disturbance(&mut self, fault: Fault) {
        let node = self.random_node();
        match fault {
            Fault::Join | Fault::JoinWhileSplit
                if self.cluster.nodes_count() >= NODES_COUNT_MAX =>
            {
                return;
            }
            Fault::Join => self.join(),
            Fault::JoinWhileSplit => {
                self.split();
                self.join();
                self.wait_and_heal(4000);
            }
            Fault::Pause => {
                self.cluster.pause(node);
                self.wait_random(4000);
                self.cluster.resume(node);
            }
            Fault::PauseAt => self.pause_at(),
            Fault::PauseAfterAck => self.pause_after_ack(),
            Fault::CutAfterAck => self.cut_after_ack(),
            Fault::PauseTwo => self.pause_two(node),
            Fault::Freeze => self.freeze_all(),
            Fault::SlowDisks if self.plan.persistence().is_none() => return,
            Fault::SlowDisks => self.slow_down_disks_for_a_while(),
            Fault::ClockJump => {
                let (by, wrong_node) = (self.rng.random_range(1..7200), self.plan.wrong_clock_node);
                self.cluster.record_event(format!("the clock of n{wrong_node} jumps by {by} s"));
                self.cluster.clock(wrong_node).jump(Duration::from_secs(by), self.rng.random());
            }
            Fault::Starve => {
                let every = Duration::from_millis(self.rng.random_range(20..250));
                self.cluster.starve(node, every);
                self.wait_and_maybe_heal(5000);
            }
            Fault::StarveForLong => {
                let every = Duration::from_millis(self.rng.random_range(300..1200));
                self.cluster.starve(node, every);
                self.cluster.wait(Duration::from_secs(20));
                self.wait_and_maybe_heal(10_000);
            }
            _ if self.cluster.nodes_count() == 1 && fault != Fault::Lose => return,
            _ => self.inject_network_fault(fault, node),
        }
        self.count_fault(fault);
    }

    /// Executes a network fault.
    fn inject_network_fault(&mut self, fault: Fault, node: usize) {
        let other = self.random_other_node(node);
        match fault {
            Fault::Isolate => {
                self.cluster.isolate(node);
                self.wait_and_heal(6000);
            }
            Fault::Split => {
                self.split();
                // Sometimes long enough for nodes on the other side to be considered failed.
                let ms_max = if self.rng.random_range(0..4) == 0 { 18_000 } else { 4000 };
                self.wait_and_heal(ms_max);
            }
            Fault::Bridge => {
                self.cluster.split(&[node], &[other]);
                self.wait_and_heal(6000);
            }
            Fault::OneWay => {
                self.cluster.cut(node, other);
                self.wait_and_maybe_heal(6000);
            }
            Fault::Hold => {
                self.cluster.hold(node);
                self.wait_and_heal(3000);
            }
            Fault::SlowDown => {
                let latency = Duration::from_millis(self.rng.random_range(20..400));
                self.cluster.slow_down(node, latency);
                self.wait_and_maybe_heal(4000);
            }
            Fault::Lose => {
                let share = self.rng.random_range(0.0..0.05);
                self.cluster.set_message_loss(share);
                self.wait_and_heal(4000);
            }
            Fault::Shuffle => {
                let (twice, late) = (self.rng.random_range(0..300), self.rng.random_range(0..300));
                self.cluster.shuffle_datagrams(node, twice, late);
                self.wait_and_maybe_heal(4000);
            }
            _ => unreachable!("all other faults are handled elsewhere"),
        }
    }

    /// Suspends two processes, and resumes them one after the other.
    fn pause_two(&mut self, node: usize) {
        let other = self.random_other_node(node);
        self.cluster.pause(node);
        self.wait_random(1500);
        self.cluster.pause(other);
        self.wait_random(1500);
        self.cluster.resume(node);
        self.wait_random(1500);
        self.cluster.resume(other);
    }

    fn count_fault(&mut self, fault: Fault) {
        self.cluster.count(&format!("{fault:?}"));
    }

    /// Suspends a process at a failpoint after a check, until the result of the check is outdated.
    fn pause_at(&mut self) {
        let node = self.random_leader();
        let point = *FREQUENT.choose(&mut self.rng).expect("there are some");
        self.cluster.pause_at(node, point);
        self.wait_random(5000);
        self.cluster.resume(node);
    }

    /// Suspends a process as soon as it acknowledges a write, before it can inform its followers; the reply
    /// to the client still arrives.
    fn pause_after_ack(&mut self) {
        for _ in 0..3 {
            let Some(node) = self.cluster.wait_for_ack(Duration::from_secs(2)) else { continue };
            self.cluster.pause(node);
            self.wait_random(3000);
            self.cluster.resume(node);
            self.wait_random(1500);
        }
    }

    fn cut_after_ack(&mut self) {
        let latency = Duration::from_millis(self.rng.random_range(10..80));
        for _ in 0..2 {
            for node in 1..=self.cluster.nodes_count() {
                self.cluster.slow_down(node, latency);
            }
            self.wait_random(1000);
            if let Some(node) = self.cluster.wait_for_ack(Duration::from_secs(2)) {
                self.cluster.isolate(node);
            }
            self.wait_and_heal(3000);
        }
    }

    /// Kills two nodes at the same time while clients are idle and all acknowledged writes are fully
    /// replicated: the surviving nodes have all data, and the cluster recovers from it.
    fn kill_majority(&mut self) {
        self.pause_clients();
        self.kill_two();
    }

    pub(super) fn kill_two(&mut self) {
        let one = self.random_node();
        let other = self.random_other_node(one);
        self.cluster.kill(one);
        self.cluster.kill(other);
        self.wait_random(1500);
        self.cluster.restart(one);
        self.wait_random(500);
        self.cluster.restart(other);
        self.await_recovery();
    }

    /// Restarts all but one of a partition's replicas, one after the other, so that the controller always has
    /// a majority. Then only the last one, which is unreachable for a long time, has the data.
    fn leave_one_replica(&mut self) {
        while self.cluster.nodes_count() < NODES_COUNT_MAX {
            self.join();
        }
        self.pause_clients();
        // With folders, the restarted majority continues without the last one.
        self.wait_until_saved();
        let key = *KEYS.choose(&mut self.rng).expect("there are some");
        let mut holders: Vec<_> =
            self.cluster.voters_of(key).into_iter().map(|(node, _)| node).collect();
        holders.shuffle(&mut self.rng);
        if let Some(last) = holders.pop() {
            self.cluster.isolate(last);
        }
        for node in holders {
            self.cluster.kill(node);
            self.cluster.restart(node);
            self.cluster.wait(Duration::from_secs(5));
        }
        self.cluster.wait(Duration::from_secs(8));
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.await_recovery();
    }

    /// Restarts all nodes in sequence, each after the previous one is ready, as an operator would. So all
    /// nodes must be able to reach each other.
    fn restart_all(&mut self) {
        self.cluster.heal();
        self.cluster.disarm_pauses();
        self.raise_memory_limit();
        let mut order: Vec<_> = (1..=self.cluster.nodes_count()).collect();
        order.shuffle(&mut self.rng);
        for node in order {
            self.leave(node);
            self.cluster.restart(node);
            self.cluster.wait_stable();
        }
    }

    pub(super) fn leave(&mut self, node: usize) {
        self.cluster.leave(node);
        self.await_exit(node);
    }

    /// Waits until a node has left. Ends the network faults after a while: leaving is not guaranteed if some
    /// nodes can never reach others.
    fn await_exit(&mut self, node: usize) {
        let links_repaired_at = self.cluster.elapsed() + random_duration(&mut self.rng, 4000);
        let mut repaired = false;
        self.cluster.wait_until("the node has left", |cluster| {
            if !repaired && cluster.elapsed() >= links_repaired_at {
                repaired = true;
                cluster.heal();
            }
            has_exited(&cluster.process_state(node))
        });
        self.cluster.heal();
    }

    /// Causes the core of a replica to fail. It is replaced while other faults occur.
    fn kill_random_core(&mut self) {
        let key = *KEYS.choose(&mut self.rng).expect("there are some");
        let holders: Vec<_> =
            self.cluster.voters_of(key).into_iter().map(|(node, _)| node).collect();
        let victim = *holders.choose(&mut self.rng).expect("a settled cluster has voters");
        self.cluster.kill_core(victim, key);
        self.wait_random(9000);
    }

    /// Drops all traffic to a node, but not from it.
    fn cut_incoming(&mut self, node: usize) {
        for other in (1..=self.cluster.nodes_count()).filter(|&other| other != node) {
            self.cluster.cut(other, node);
        }
    }

    fn split(&mut self) {
        let mut nodes: Vec<_> = (1..=self.cluster.nodes_count()).collect();
        nodes.shuffle(&mut self.rng);
        let rest = nodes.split_off(self.rng.random_range(1..nodes.len().max(2)));
        self.cluster.split(&nodes, &rest);
    }

    /// Returns the leader of a random key, as reported by any node; a random node if none is reported.
    fn random_leader(&mut self) -> usize {
        let key = *KEYS.choose(&mut self.rng).expect("there are some");
        let leaders = self.cluster.leaders_of(key);
        leaders.first().map_or_else(|| self.random_node(), |&(node, _)| node)
    }

    /// Keeps the network faults for a while, then ends them.
    fn wait_and_heal(&mut self, ms_max: u64) {
        self.wait_random(ms_max);
        self.cluster.heal();
    }

    /// The same, but sometimes the faults continue during the next one.
    fn wait_and_maybe_heal(&mut self, ms_max: u64) {
        self.wait_random(ms_max);
        if self.rng.random() {
            self.cluster.heal();
        }
    }
}
