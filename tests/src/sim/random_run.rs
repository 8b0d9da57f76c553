//! Random runs: clients access a few keys while hosts, processes, links and clocks fail at random. Then all
//! faults end, the cluster must become stable, and the history is returned for checking.
//!
//! Faults stay within the product's guarantees: a host may lose its memory only while every voter of every
//! group is alive. All other faults occur without this condition, and concurrently. [`run_combined`] adds outages of many
//! nodes, and the other features. [`run_random`] and [`run_transactions`] are presets with one workload each, and more faults.

mod combined;
mod lasting;
mod load;
mod pipelines;
mod replica_changes;
mod schedule;
mod transactions;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use scatterhoard_chaos::transactions::TransactionReport;
use scatterhoard_check::failure::Failure::{History, Invariant, Liveness};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_store::Policy;

use super::client::{CommandResult, Port};
use super::cluster::{Cluster, Reshaper};
use super::host::ProcessState;
use super::{Coverage, Task};
use combined::OutageClients;
pub use combined::run_combined;
use load::{LIMIT_BYTES, LIMIT_BYTES_AMPLE, Load};
use replica_changes::ReplicaChanges;
use scatterhoard_check::history::{Action, Answer, Operation, Outcome};
use scatterhoard_check::linear::Rules;
use schedule::{FREQUENT, Fault, NODES_COUNT_MAX, Plan, Reshapes, Workloads, random_duration};
use transactions::PROPOSER_HOLD_MAX;
pub use transactions::run_transactions;
use workload::{
    APPEND_KEY, COUNTER_KEY, EVICTABLE_TTL_NS, KEYS, Phase, WorkloadState, run_client, run_observer,
};

/// Number of clients that send requests continuously.
const CLIENTS_COUNT: usize = 4;

/// The first client host for them; the earlier ones are the monitor's and the test client's.
const CLIENTS_FIRST: usize = 2;

/// The client host of the observers.
const OBSERVERS_HOST: usize = CLIENTS_FIRST + CLIENTS_COUNT;

/// Maximum number of core failures in one run: a third one on one node would not be replaced before the run
/// times out.
const FAILED_CORES_COUNT_MAX: u64 = 2;

/// Maximum time for which a connection stalls after a lost message: until the peer detects missing replies,
/// and a write that waits for it has timed out.
const STALL_MAX: Duration = Duration::from_secs(6);

/// Maximum deviation of a deadline, in nanoseconds: a new leader's clock starts 250 ms ahead, and members'
/// clocks are synchronized to the same accuracy.
const EXPIRY_TOLERANCE_NS: u64 = 1_500_000_000;

/// Maximum time between two changes of the number of partitions.
const RESHAPE_PAUSE_MAX: Duration = Duration::from_secs(3);

/// Result of a run.
pub struct RandomRunResult {
    /// All requests and their results, including those of the observers.
    pub history: Vec<Operation>,
    /// Rules for checking the history.
    pub rules: Rules,
    /// The checked history of the transactions, if the run has them.
    pub transactions: Option<TransactionReport>,
    /// Actions on the cluster.
    pub events: Vec<String>,
    /// Counts of the events that really occurred.
    pub counts: Coverage,
    /// Simulated duration.
    pub elapsed: Duration,
}

struct RandomRun {
    cluster: Cluster,
    rng: StdRng,
    plan: Plan,
    shared: WorkloadState,
    /// Time of the last message loss: all network faults had ended then.
    faults_ended_at: Duration,
    /// Exists while faults are injected, if the plan has reshapes.
    reshaper: Option<Reshaper>,
    replica_changes: Option<ReplicaChanges>,
    outage_clients: OutageClients,
}

impl RandomRunResult {
    /// Returns true if at least a third of the clients' requests succeeded. Rejected requests do not count:
    /// without a leader, nodes reject at once, and clients retry continuously. Observers do not count: most
    /// nodes cannot answer them.
    #[must_use]
    pub fn was_served(&self) -> bool {
        let client_operations =
            self.history.iter().filter(|it| it.client as usize != OBSERVERS_HOST);
        let (mut done_count, mut in_doubt_count) = (0, 0);
        for operation in client_operations {
            match operation.outcome {
                Outcome::Done { .. } => done_count += 1,
                Outcome::Unknown => in_doubt_count += 1,
                Outcome::Refused { .. } => {}
            }
        }
        2 * done_count > in_doubt_count
    }
}

/// Executes a random run.
///
/// # Panics
/// If an invariant is violated, if the cluster does not become stable after the last fault, or if a node or a
/// client panics.
#[must_use]
pub fn run_random(seed: u64) -> RandomRunResult {
    let mut rng = StdRng::seed_from_u64(seed);
    run_plan(Plan::draw(&mut rng, seed), rng, seed)
}

fn run_plan(plan: Plan, mut rng: StdRng, seed: u64) -> RandomRunResult {
    let cluster = plan.create_cluster(CLIENTS_COUNT + 1, seed, &mut rng);
    let mut run = RandomRun::new(cluster, rng, plan);
    if run.plan.starts_with_one {
        run.add_nodes();
    }
    let mut running = Vec::new();
    if run.plan.workloads != Workloads::Transactions {
        run.start_key_clients(seed, &mut running);
    }
    let pipelines = (run.plan.workloads != Workloads::Transactions)
        .then(|| run.start_pipelines(seed, &mut running));
    let transactions =
        (run.plan.workloads != Workloads::Keys).then(|| run.start_transactions(&mut running));
    if run.plan.starts_with_one {
        run.isolate_bootstrap_node();
    }
    match run.plan.combination {
        Some(combination) => run.inject_combined_faults(combination),
        None => run.inject_faults(),
    }
    run.repair_all();
    transactions.iter().for_each(|workload| run.hold_proposers(workload));
    run.shared.phase.set(Phase::Stopped);
    for client in &running {
        run.cluster.wait_task(client);
    }
    if run.shared.pushes_count.get() > 0 {
        run.cluster.count("runs with invalidations pushed to clients");
    }
    if run.shared.oom_count.get() > 0 {
        run.cluster.count("runs with writes refused by the memory limit");
    }
    pipelines.iter().for_each(|workload| run.check_pipelines(workload));
    let report = transactions.map(|workload| run.check_transactions(workload));
    run.finish(report)
}

impl RandomRun {
    fn new(cluster: Cluster, rng: StdRng, plan: Plan) -> Self {
        Self {
            shared: WorkloadState::new(&plan),
            replica_changes: ReplicaChanges::draw(&plan, cluster.seed),
            cluster,
            rng,
            plan,
            faults_ended_at: Duration::ZERO,
            reshaper: None,
            outage_clients: OutageClients::default(),
        }
    }

    /// Starts the clients of the linearizable history and the background load, and adds their tasks to `running`.
    fn start_key_clients(&mut self, seed: u64, running: &mut Vec<Task<()>>) {
        for number in CLIENTS_FIRST..CLIENTS_FIRST + CLIENTS_COUNT {
            let port = if number % 2 == 0 { Port::Cluster } else { Port::AnyKey };
            let client = self.cluster.client(number, port);
            // Every second client of the cluster port uses tracking.
            let client = if number % 4 == 0 { client.with_tracking() } else { client };
            let rng = StdRng::seed_from_u64(self.rng.random());
            running.push(self.cluster.spawn(number, run_client(client, rng, self.shared.clone())));
        }
        for node in 1..=self.cluster.nodes_count() {
            let client = self.cluster.client_for_node(OBSERVERS_HOST, node, Port::Cluster);
            let rng = StdRng::seed_from_u64(self.rng.random());
            let looks = run_observer(client, rng, self.shared.clone());
            running.push(self.cluster.spawn(OBSERVERS_HOST, looks));
        }
        if self.plan.load != Load::Light {
            let client = self.cluster.client(OBSERVERS_HOST, Port::AnyKey);
            let fills = load::fill(client, StdRng::seed_from_u64(!seed), self.shared.clone());
            running.push(self.cluster.spawn(OBSERVERS_HOST, fills));
        }
    }

    fn begin_pauses_and_reshapes(&mut self) {
        if let Some(point) = self.plan.pause_point {
            let seed = self.rng.random();
            self.cluster.arm_pauses(point, seed);
        }
        if let Some(Reshapes { seed, pause_point }) = self.plan.reshapes {
            self.reshaper = Some(self.cluster.reshape_continuously(seed, RESHAPE_PAUSE_MAX));
            pause_point.into_iter().for_each(|point| self.cluster.arm_pauses(point, seed));
        }
    }

    /// Executes the faults of the plan.
    fn inject_faults(&mut self) {
        self.begin_pauses_and_reshapes();
        for fault in self.plan.faults.clone() {
            self.change_memory_limit();
            self.inject_fault(fault);
            self.restart_exited_nodes();
            self.wait_random(2000);
        }
        self.reshaper = None;
    }

    /// Adds the other nodes while the bootstrap node renews its leases late: as the sole voter, it had a
    /// lease without a deadline.
    fn add_nodes(&mut self) {
        self.cluster.hold_tasks_at(1, Failpoint::BeforeLeaseRenewal);
        self.wait_random(500);
        for _ in 1..self.plan.nodes_count {
            self.cluster.join();
        }
        self.cluster.update_join_lists();
        self.cluster.wait_until("all partitions have more voters", |cluster| {
            let mut known = KEYS.into_iter().map(|key| cluster.voters_of(key));
            known.all(|known| known.iter().any(|(_, voters)| voters.len() > 2))
        });
        self.cluster.count("clusters that grew from one node");
    }

    /// Isolates the bootstrap node until others lead its groups, before it renews any lease.
    fn isolate_bootstrap_node(&mut self) {
        self.wait_random(500);
        self.cluster.isolate(1);
        self.cluster.wait(Duration::from_secs(4));
        self.cluster.resume(1);
        self.cluster.heal();
    }

    /// Changes the memory limit. With `noeviction`, only for a moment, because replicas are placed only on
    /// nodes with free memory.
    fn change_memory_limit(&mut self) {
        let Load::Full(policy) = self.plan.load else { return };
        let share = *[1, 2, 4].choose(&mut self.rng).expect("there are some");
        self.cluster.limit_memory(LIMIT_BYTES / share);
        self.cluster.count("memory limits that changed");
        self.wait_random(3000);
        if policy == Policy::NoEviction {
            self.raise_memory_limit();
        }
    }

    /// With `noeviction`, raises the memory limit of all reachable nodes again, so that they have room for
    /// replicas.
    fn raise_memory_limit(&mut self) {
        if self.plan.load != Load::Full(Policy::NoEviction) {
            return;
        }
        for _ in 0..10 {
            if self.cluster.limit_memory(LIMIT_BYTES_AMPLE) {
                return;
            }
        }
    }

    /// Ends all faults, and waits until the cluster is stable.
    fn repair_all(&mut self) {
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.cluster.disarm_pauses();
        for node in 1..=self.cluster.nodes_count() {
            self.cluster.resume(node);
        }
        self.cluster.wait_until("all processes run", |cluster| {
            !restart_exited(cluster) && cluster.is_stable() && !cluster.has_leaving_node()
        });
        self.write_all("mended");
        self.raise_memory_limit();
        let cluster = &mut self.cluster;
        let died_count = cluster.counts().get("Raft cores that died");
        assert!(died_count <= cluster.killed_cores_count(), "{Invariant} no core dies by itself");
    }

    /// Checks that every partition of a healthy cluster accepts writes, and that none has an unknown outcome.
    /// An unknown outcome is allowed while processes are suspended, and shortly after messages were lost: turmoil's TCP does not retransmit, so
    /// connections between peers may stall undetected for a while.
    fn write_all(&mut self, value: &str) {
        let certain_from = self.faults_ended_at + STALL_MAX;
        for key in KEYS {
            let key = format!("{{{key}}} {value}");
            self.cluster.wait_until("every partition accepts writes", |cluster| {
                let result = cluster.execute(Action::set(key.clone(), value.to_owned()));
                if let CommandResult::InDoubt(reason) = &result {
                    let certain = cluster.elapsed() >= certain_from && !cluster.has_pauses();
                    let doubted = reason.starts_with("INDOUBT") && certain;
                    assert!(!doubted, "{Liveness} the cluster is whole, and yet {reason}");
                }
                // A node that leaves may have been the only one that the client knows.
                if !result.is_acked() {
                    restart_exited(cluster);
                }
                result.is_acked()
            });
        }
    }

    /// Reads the final elements of every list, set and sorted set.
    fn read_collections(&mut self) {
        let history = self.cluster.history();
        let actions = history.iter().map(|operation| &operation.action);
        let actions = actions.filter(|action| matches!(action, Action::Collection { .. }));
        for read in actions.flat_map(Action::full_reads).collect::<BTreeMap<_, _>>().into_values() {
            self.cluster.wait_until("every collection is readable", |cluster| {
                cluster.execute(read.clone()).is_acked()
            });
        }
    }

    /// Reads the final value of every key, and checks that all replicas agree.
    fn finish(mut self, transactions: Option<TransactionReport>) -> RandomRunResult {
        self.read_collections();
        let cluster = &mut self.cluster;
        for key in KEYS.into_iter().chain([COUNTER_KEY, APPEND_KEY]) {
            // Retries, because turmoil's TCP does not retransmit: a connection that lost a segment before the
            // faults ended is detected and replaced only after a few seconds.
            let mut result = None;
            cluster.wait_until("the final value of every key is readable", |cluster| {
                let answer = cluster.execute(Action::get(key));
                result = answer.is_acked().then_some(answer);
                result.is_some()
            });
            if key == APPEND_KEY
                && let Some(Answer::Value(Some(log))) = result.map(CommandResult::acked)
                && let Err(reason) = workload::check_order(&String::from_utf8_lossy(&log))
            {
                panic!("{History} the order of a pipeline was not kept: {reason}");
            }
        }
        for node in 1..=cluster.nodes_count() {
            cluster.wait_until("the any-key port of every node answers", |cluster| {
                cluster.execute_on(node, Port::AnyKey, Action::get(KEYS[0])).is_acked()
            });
        }
        if self.plan.has_one_master() {
            cluster.wait_until("exactly one node is the master", |cluster| {
                let roles = (1..=cluster.nodes_count()).map(|node| cluster.send_once(node, "ROLE"));
                roles.filter(|role| role.starts_with("[master")).count() == 1
            });
        }
        if self.plan.load == Load::Expiring {
            let client = cluster.client_for_node(OBSERVERS_HOST, 1, Port::AnyKey);
            cluster.run(OBSERVERS_HOST, load::write_expiring_keys(client));
            cluster.count("keys that expire at once");
        }
        cluster.wait_stable();
        cluster.wait_converged();
        cluster.wait_reclaimed();
        let tolerance = EXPIRY_TOLERANCE_NS;
        let early = if self.plan.load.evicts() { EVICTABLE_TTL_NS } else { tolerance };
        // The time of reads stands still while a proposer evaluates requests, as during a long script.
        let held = transactions.as_ref().map_or(Duration::ZERO, |_| PROPOSER_HOLD_MAX);
        let late = tolerance + held.as_nanos() as u64;
        let mut counts = cluster.counts();
        for node in 1..=cluster.nodes_count() {
            counts.add_many("allocations moved", cluster.metric(node, "hoard_defrag_moved_total"));
        }
        for (name, count) in transactions.iter().flat_map(|it| &it.counters) {
            counts.add_many(name, *count);
        }
        RandomRunResult {
            transactions,
            history: cluster.history(),
            rules: Rules { expiry_early: early, expiry_late: Some(late), ..Rules::default() },
            events: cluster.events().to_vec(),
            counts,
            elapsed: cluster.elapsed(),
        }
    }

    /// Executes one fault. Some faults continue afterwards.
    fn inject_fault(&mut self, fault: Fault) {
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
            Fault::Join => {
                self.cluster.join();
            }
            Fault::JoinWhileSplit => {
                self.split();
                self.cluster.join();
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

    fn kill_two(&mut self) {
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
            self.cluster.join();
        }
        self.pause_clients();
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

    /// Pauses the clients, and waits until all acknowledged writes are fully replicated.
    fn pause_clients(&mut self) {
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.shared.phase.set(Phase::Paused);
        self.outage_clients.set_paused(true);
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(false));
        let busy = std::rc::Rc::clone(&self.shared.active_count);
        self.cluster.wait_until("no request is open", |_| busy.get() == 0);
        self.raise_memory_limit();
        self.cluster.wait_through_pauses("the cluster is stable", Cluster::is_stable);
        self.cluster.wait_converged();
    }

    fn await_recovery(&mut self) {
        self.shared.phase.set(Phase::Running);
        self.outage_clients.set_paused(false);
        self.cluster.wait_through_pauses("the cluster has recovered", |cluster| {
            restart_exited(cluster);
            cluster.is_stable()
        });
        self.write_all("recovered");
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(true));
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

    fn leave(&mut self, node: usize) {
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
        let rest = nodes.split_off(self.rng.random_range(1..nodes.len()));
        self.cluster.split(&nodes, &rest);
    }

    /// Restarts processes that the cluster has ended, as a supervisor would.
    fn restart_exited_nodes(&mut self) {
        for node in 1..=self.cluster.nodes_count() {
            if has_exited(&self.cluster.process_state(node)) {
                self.wait_random(1000);
                self.cluster.restart(node);
            }
        }
    }

    /// Returns the leader of a random key, as reported by any node; a random node if none is reported.
    fn random_leader(&mut self) -> usize {
        let key = *KEYS.choose(&mut self.rng).expect("there are some");
        let leaders = self.cluster.leaders_of(key);
        leaders.first().map_or_else(|| self.random_node(), |&(node, _)| node)
    }

    fn random_node(&mut self) -> usize {
        self.rng.random_range(1..=self.cluster.nodes_count())
    }

    fn random_other_node(&mut self, node: usize) -> usize {
        let count = self.cluster.nodes_count();
        1 + (node + self.rng.random_range(0..count - 1)) % count
    }

    fn wait_random(&mut self, ms_max: u64) {
        let time = random_duration(&mut self.rng, ms_max);
        self.cluster.wait(time);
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

/// Restarts one process that has exited. Returns false if there is none.
fn restart_exited(cluster: &mut Cluster) -> bool {
    let ended = cluster.nodes().into_iter().find(|&node| has_exited(&cluster.process_state(node)));
    ended.inspect(|&node| cluster.restart(node)).is_some()
}

fn has_exited(state: &ProcessState) -> bool {
    match state {
        ProcessState::None | ProcessState::Joining | ProcessState::Member => false,
        ProcessState::Refused(_) | ProcessState::Removed | ProcessState::Left => true,
    }
}
