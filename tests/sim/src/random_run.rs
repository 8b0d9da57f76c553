//! Random runs: clients access a few keys while hosts, processes, links and clocks fail at random. Then all
//! faults end, the cluster must become stable, and the history is returned for checking.
//!
//! The seed selects each setting independently. Faults stay within the product's guarantees: a host may lose its
//! memory only while other copies have its data. All other faults occur without this condition, and concurrently.
//!
//! - Some clients read only after the node has received their whole pipeline. With `divide=true`, pipelines also have
//!   divided transactions, and scripts that must be rolled back.
//! - Protected databases are checked strictly while the others evict.
//! - With `forced-compression`, each replica compresses other strings, and dictionaries change often.
//! - Half of the seeds have `slow-links=true`: the nodes treat their links as slow, so log entries overlap. Other runs, and
//!   scenarios without `.slow_links(true)`, have overlap only while a fault delays messages. The counts `overlap: …` show
//!   which work met entries in flight. The leader asserts that drafted and applied replies agree.
//! - `links=single`, `oneway`, `udp`, `inbound` or `outbound` selects the lasting fault of the network at the end.
//! - With `replica-reads=true`, clients of all nodes read from followers. `bound-ms` is the staleness that they accept.
//! - With `new-addresses=true`, nodes return at other peer addresses.
//! - In a third of the runs, unequal nodes are filled until `-OOM` at the end, and restart. A client must be able to delete
//!   afterwards.
//! - A quarter of the runs end with the generated operator of `tests/operator`.

mod broken_links;
mod busy_reshape;
mod changes;
mod combined;
mod delays;
mod divided;
mod faults;
mod few_copies;
mod lasting;
mod load;
mod long_values;
mod pipelines;
mod plan;
mod removals;
mod renewals;
mod replica_changes;
mod replica_reads;
mod rows;
mod schedule;
mod settings;
mod sharding;
mod transactions;
mod workload;

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_chaos::transactions::TransactionReport;
use scatterhoard_check::failure::Failure::{History, Invariant, Liveness};
use scatterhoard_operator::{Mode, Names, Sequence, Setup};
use scatterhoard_replication::failpoints::Failpoint;
use scatterhoard_store::Policy;

use super::client::{CommandResult, Port};
use super::cluster::{Cluster, Reshaper};
use super::host::ProcessState;
use super::{Coverage, Task};
pub use changes::run_changes;
use combined::OutageClients;
use load::{Data, LIMIT_BYTES, LIMIT_BYTES_AMPLE};
use plan::Plan;
use replica_changes::ReplicaChanges;
use scatterhoard_check::history::{Action, Answer, Operation, Outcome};
use scatterhoard_check::linear::Rules;
use schedule::{Fault, random_duration};
use settings::Settings;
pub use settings::{has_slow_links, pairs_never_met};
use transactions::PROPOSER_HOLD_MAX;
use workload::{
    APPEND_KEY, COUNTER_KEY, EVICTABLE_TTL_NS, KEYS, Phase, WorkloadState, run_client,
    run_near_reader, run_observer,
};

/// Number of clients that send requests continuously.
const CLIENTS_COUNT: usize = 4;

/// The first client host for them; the earlier ones are the monitor's and the test client's.
const CLIENTS_FIRST: usize = 2;

/// The client host of the observers.
const OBSERVERS_HOST: usize = CLIENTS_FIRST + CLIENTS_COUNT;

/// The number of the readers of near caches and followers in the history. They run on the host of the observers.
const NEAR_READERS: usize = OBSERVERS_HOST + 1;

/// Maximum time for which a connection stalls after a lost message: until the peer detects missing replies,
/// and a write that waits for it has timed out.
const STALL_MAX: Duration = Duration::from_secs(6);

/// Maximum deviation of a deadline, in nanoseconds: a new leader's clock starts 250 ms ahead, and members'
/// clocks are synchronized to the same accuracy.
const EXPIRY_TOLERANCE_NS: u64 = 1_500_000_000;

/// Maximum time between two changes of the number of partitions.
const RESHAPE_PAUSE_MAX: Duration = Duration::from_secs(3);

/// Time for which a cluster must try to settle by itself, before the steps that the manual leaves to an operator.
const OPERATOR_DELAY: Duration = Duration::from_secs(20);

/// Maximum wait for the replicas on the nodes that join a single one.
const GROWTH_WAIT_MAX: Duration = Duration::from_secs(10);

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
        let client_operations = self.history.iter().filter(|it| {
            (it.client as usize) < OBSERVERS_HOST && !matches!(it.action, Action::Flush { .. })
        });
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

/// Executes a random run. `preset` fixes some settings, such as `nodes=1 outages=true`.
///
/// # Panics
/// If an invariant is violated, if the cluster does not become stable after the last fault, or if a node or a
/// client panics.
#[must_use]
pub fn run_random(seed: u64, preset: &str) -> RandomRunResult {
    let mut rng = StdRng::seed_from_u64(seed);
    let plan = Plan::draw(Settings::new(seed, preset), &mut rng);
    let cluster = plan.start_cluster(CLIENTS_COUNT + 1, seed, &mut rng);
    let workloads = plan.workloads;
    let mut run = RandomRun::new(cluster, rng, plan);
    run.form_cluster();
    let mut running = Vec::new();
    run.start_load(seed, &mut running);
    if workloads.has_keys {
        run.start_key_clients(&mut running);
    }
    let pipelines = workloads.has_keys.then(|| run.start_pipelines(seed, &mut running));
    let transactions = workloads.has_transactions.then(|| run.start_transactions(&mut running));
    let rows = workloads.has_rows.then(|| run.start_row_clients(seed));
    let renewals = workloads.has_renewals.then(|| run.start_renewals(seed));
    let replica_readers = workloads.has_replica_reads.then(|| run.start_replica_readers(seed));
    let long_values = workloads.has_long_values.then(|| run.start_long_values(seed));
    if run.plan.starts_with_one {
        run.isolate_bootstrap_node();
    }
    run.start_outage_clients();
    if run.plan.has_sharding {
        run.start_sharding(seed, &mut running);
    }
    run.inject_faults();
    transactions.iter().for_each(|workload| run.hold_proposers(workload));
    if run.plan.has_new_addresses {
        run.change_addresses();
    }
    run.plan.broken_links.into_iter().for_each(|fault| run.break_links(fault));
    run.shared.phase.set(Phase::Stopped);
    for client in &running {
        run.cluster.wait_task(client);
    }
    let mut counts = Coverage::default();
    for task in renewals.into_iter().chain(replica_readers) {
        counts.merge(&run.cluster.wait_task(&task));
    }
    if let Some(task) = long_values {
        counts.add_many("long values edited", run.cluster.wait_task(&task));
    }
    if run.shared.pushes_count.get() > 0 {
        run.cluster.count("runs with invalidations pushed to clients");
    }
    if run.shared.oom_count.get() > 0 {
        run.cluster.count("runs with writes refused by the memory limit");
    }
    rows.iter().flatten().for_each(|client| run.finish_row_client(client));
    run.check_outage_clients();
    if run.plan.has_sharding {
        run.finish_sharding();
    }
    pipelines.iter().for_each(|workload| run.check_pipelines(workload));
    let report = transactions.map(|workload| run.check_transactions(workload));
    run.finish(report, counts)
}

/// Executes only the end of a random run: full memory, and the operator. Returns the counts of the events.
///
/// # Panics
/// If one of their rules is broken.
#[must_use]
pub fn run_ending(seed: u64, preset: &str) -> Coverage {
    let mut rng = StdRng::seed_from_u64(seed);
    let plan = Plan::draw(Settings::new(seed, &format!("growth=false {preset}")), &mut rng);
    let mut cluster = plan.start_cluster(0, seed, &mut rng);
    cluster.wait_stable();
    plan.end(&mut cluster);
    cluster.counts()
}

/// Runs a sequence of an operator. The settings that neither it nor `preset` has are random. Returns the counts of the events.
///
/// # Panics
/// If one of its checks fails.
#[must_use]
pub fn run_operator(sequence: Sequence, preset: &str) -> Coverage {
    let Sequence { seed, setup: Setup { nodes_count, replicas, mode, names, .. }, .. } = sequence;
    let fsync = if mode == Mode::Off { "none".to_owned() } else { format!("{mode:?}") };
    let preset = format!(
        "growth=false nodes={nodes_count} replicas={replicas} fsync={} exclusive-names={} {preset}",
        fsync.to_lowercase(),
        names == Names::Exclusive
    );
    let mut rng = StdRng::seed_from_u64(seed);
    let mut plan = Plan::draw(Settings::new(seed, &preset), &mut rng);
    plan.config.replace_after = sequence.setup.replace_after;
    let mut cluster = plan.start_cluster(0, seed, &mut rng);
    cluster.create_and_operate(sequence);
    cluster.counts()
}

impl RandomRun {
    fn new(cluster: Cluster, rng: StdRng, plan: Plan) -> Self {
        Self {
            shared: WorkloadState::new(&plan),
            replica_changes: ReplicaChanges::new(&plan, cluster.seed),
            cluster,
            rng,
            plan,
            faults_ended_at: Duration::ZERO,
            reshaper: None,
            outage_clients: OutageClients::default(),
        }
    }

    /// Starts the clients of the linearizable history, and adds their tasks to `running`.
    fn start_key_clients(&mut self, running: &mut Vec<Task<()>>) {
        let (main_port, workloads) = (self.cluster.main_port(), self.plan.workloads);
        for number in CLIENTS_FIRST..CLIENTS_FIRST + CLIENTS_COUNT {
            let port = if number % 2 == 0 { main_port } else { Port::AnyKey };
            let client = self.cluster.client(number, port);
            let tracks = workloads.has_tracking && number % 4 == 0;
            let client = if tracks { client.with_tracking() } else { client };
            let rng = StdRng::seed_from_u64(self.rng.random());
            running.push(self.cluster.spawn(number, run_client(client, rng, self.shared.clone())));
        }
        for node in 1..=self.cluster.nodes_count() {
            let client = self.cluster.client_for_node(OBSERVERS_HOST, node, main_port);
            let rng = StdRng::seed_from_u64(self.rng.random());
            let looks = run_observer(client, rng, self.shared.clone());
            running.push(self.cluster.spawn(OBSERVERS_HOST, looks));
            let client = || self.cluster.client_for_node(NEAR_READERS, node, Port::AnyKey);
            let near = workloads.has_near_reads.then(|| client().with_near_reads());
            let replica = workloads.has_replica_reads.then(|| client().with_replica_reads());
            for client in near.into_iter().chain(replica) {
                let rng = StdRng::seed_from_u64(self.rng.random());
                let reads = run_near_reader(client, rng, self.shared.clone());
                running.push(self.cluster.spawn(OBSERVERS_HOST, reads));
            }
        }
    }

    /// The same for the background data.
    fn start_load(&mut self, seed: u64, running: &mut Vec<Task<()>>) {
        let load = self.plan.workloads.load;
        if load.data != Data::Light || load.policy.is_some() {
            let client = self.cluster.client(OBSERVERS_HOST, Port::AnyKey);
            let fills = load::fill(client, StdRng::seed_from_u64(!seed), self.shared.clone());
            running.push(self.cluster.spawn(OBSERVERS_HOST, fills));
        }
    }

    fn begin_pauses_and_reshapes(&mut self) {
        let seed = self.rng.random();
        let mut pause_point = self.plan.schedule.pause_point;
        if self.plan.has_reshapes {
            self.reshaper = Some(self.cluster.reshape_continuously(seed, RESHAPE_PAUSE_MAX));
            self.write_until_seal();
            pause_point = self.plan.reshape_pause_point.or(pause_point);
        }
        pause_point.into_iter().for_each(|point| self.cluster.arm_pauses(point, seed));
    }

    /// Executes the faults of the plan, and ends them.
    fn inject_faults(&mut self) {
        if self.plan.has_upgrades {
            self.cluster.install_latest();
        }
        self.begin_pauses_and_reshapes();
        for fault in self.plan.schedule.faults.clone() {
            self.change_memory_limit();
            self.inject_fault(fault);
            self.restart_exited_nodes();
            match self.plan.has_outages {
                true => self.inject_outage_or_disk_fault(),
                false => self.wait_random(2000),
            }
        }
        self.reshaper = None;
        self.repair_all();
        if self.plan.has_outages {
            self.restore_replicas();
            self.inject_lasting_fault();
            self.repair_all();
        }
    }

    /// Waits for the first nodes and database 0. Further nodes join while the bootstrap node renews its leases late: as the
    /// sole voter, it had a lease without a deadline.
    fn form_cluster(&mut self) {
        if self.cluster.nodes_count() < self.plan.config.replicas_min.into() {
            self.cluster.controller_leader();
        } else {
            self.cluster.wait_stable();
            self.write_all("first");
            self.cluster.wait_stable();
        }
        if !self.plan.starts_with_one {
            return;
        }
        self.cluster.hold_tasks_at(1, Failpoint::BeforeLeaseRenewal);
        self.wait_random(500);
        (1..self.plan.nodes_count).for_each(|_| self.join());
        // A partition that is created meanwhile waits for the held task.
        let (wanted, latest) = (self.copies_count(), self.cluster.elapsed() + GROWTH_WAIT_MAX);
        self.cluster.wait_until("all partitions have more voters", |cluster| {
            let mut known = KEYS.into_iter().map(|key| cluster.voters_of(key));
            known.all(|known| known.iter().any(|(_, voters)| voters.len() >= wanted))
                || cluster.elapsed() > latest
        });
        self.cluster.count("clusters that grew from one node");
    }

    /// Adds a node. All nodes get its address, as the manual demands.
    fn join(&mut self) {
        self.cluster.join();
        self.cluster.update_join_lists();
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
        let Some(policy) = self.plan.workloads.load.policy else { return };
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
        if self.plan.workloads.load.policy != Some(Policy::NoEviction) {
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
    fn finish(
        mut self,
        transactions: Option<TransactionReport>,
        mut counts: Coverage,
    ) -> RandomRunResult {
        self.read_collections();
        if self.plan.workloads.has_replica_reads {
            counts.add_many("reads from followers", self.await_local_reads());
        }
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
        if self.plan.workloads.load.data == Data::Expiring {
            let client = cluster.client_for_node(OBSERVERS_HOST, 1, Port::AnyKey);
            cluster.run(OBSERVERS_HOST, load::write_expiring_keys(client));
            cluster.count("keys that expire at once");
        }
        cluster.wait_stable();
        cluster.wait_converged();
        cluster.wait_reclaimed();
        if self.plan.persistence().is_some() {
            cluster.wait_for_old_files_deleted();
        }
        for node in 1..=cluster.nodes_count() {
            counts.add_many("allocations moved", cluster.metric(node, "hoard_defrag_moved_total"));
            counts.add_many("dictionaries", cluster.metric(node, "hoard_compression_dictionaries"));
            counts.add_many("near hits", cluster.metric(node, "hoard_near_hits_total"));
        }
        self.plan.end(cluster);
        counts.merge(&cluster.counts());
        counts.merge(&self.plan.settings);
        for (name, count) in transactions.iter().flat_map(|it| &it.counters) {
            counts.add_many(name, *count);
        }
        RandomRunResult {
            transactions,
            history: self.history(),
            rules: self.rules(),
            events: self.cluster.events().to_vec(),
            counts,
            elapsed: self.cluster.elapsed(),
        }
    }

    /// The history, which must be linearizable.
    fn history(&self) -> Vec<Operation> {
        let mut history = self.cluster.history();
        self.removals().add_to(&mut history);
        // A near read is correct if an ordinary read that was sent earlier by the bound could have its result.
        let bound = self.plan.config.near_staleness_max.as_nanos() as u64;
        for read in history.iter_mut().filter(|it| it.client as usize == NEAR_READERS) {
            read.invoked = read.invoked.saturating_sub(bound);
        }
        history.sort_by_key(|it| it.invoked);
        history
    }

    fn rules(&self) -> Rules {
        let Plan { workloads, schedule, nodes_count, .. } = &self.plan;
        // Fewer than three clocks have no median, so a wrong one changes the lifetime of keys.
        let has_wrong_time = *nodes_count < 3 && schedule.faults.contains(&Fault::ClockJump);
        let is_early = workloads.load.evicts() || has_wrong_time;
        // The time of reads stands still while a proposer evaluates requests, as during a long script.
        let held = if workloads.has_transactions { PROPOSER_HOLD_MAX } else { Duration::ZERO };
        Rules {
            expiry_early: if is_early { EVICTABLE_TTL_NS } else { EXPIRY_TOLERANCE_NS },
            expiry_late: (!has_wrong_time).then_some(EXPIRY_TOLERANCE_NS + held.as_nanos() as u64),
            ..Rules::default()
        }
    }

    /// Pauses the clients, and waits until all acknowledged writes are fully replicated.
    fn pause_clients(&mut self) {
        self.cluster.heal();
        self.shared.phase.set(Phase::Paused);
        self.outage_clients.set_paused(true);
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(false));
        let busy = std::rc::Rc::clone(&self.shared.active_count);
        self.cluster.wait_until("no request is open", |_| busy.get() == 0);
        self.settle();
        self.cluster.wait_converged();
    }

    /// Ends network faults and pauses reshapes, and waits until the cluster is stable.
    fn settle(&mut self) {
        self.cluster.heal();
        self.faults_ended_at = self.cluster.elapsed();
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(false));
        self.raise_memory_limit();
        let late = self.cluster.elapsed() + OPERATOR_DELAY;
        self.cluster.wait_through_pauses("the cluster is stable", |cluster| {
            if cluster.elapsed() > late {
                cluster.restart_outdated();
            }
            !restart_exited(cluster) && cluster.is_stable() && !cluster.has_leaving_node()
        });
    }

    fn await_recovery(&mut self) {
        self.shared.phase.set(Phase::Running);
        self.outage_clients.set_paused(false);
        let has_folders = self.plan.persistence().is_some();
        let late = self.cluster.elapsed() + OPERATOR_DELAY;
        self.cluster.wait_through_pauses("the cluster has recovered", |cluster| {
            if cluster.elapsed() > late {
                cluster.restart_outdated();
                if !has_folders {
                    few_copies::give_up_lost_decisions(cluster);
                }
            }
            restart_exited(cluster);
            cluster.is_stable()
        });
        self.write_all("recovered");
        self.reshaper.iter().for_each(|reshaper| reshaper.set_active(true));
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

    fn random_node(&mut self) -> usize {
        self.rng.random_range(1..=self.cluster.nodes_count())
    }

    /// Returns the same node if it is the only one.
    fn random_other_node(&mut self, node: usize) -> usize {
        let count = self.cluster.nodes_count();
        1 + (node + self.rng.random_range(0..count.max(2) - 1)) % count
    }

    fn wait_random(&mut self, ms_max: u64) {
        let time = random_duration(&mut self.rng, ms_max);
        self.cluster.wait(time);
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
