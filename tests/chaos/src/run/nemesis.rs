//! Fault injection: executes the fault plan, restarts nodes that exited, and repairs everything at the end.

mod restarts;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use scatterhoard_launch::http;
use scatterhoard_ring::Slot;

use super::crashes::Crashes;
use super::impairment::Impairment;
use super::progress::{self, Progress, Snapshot};
use super::{REPLICATION_TIMEOUT, RunOptions, SLOW_PERCENT, WRITE_TIMEOUT, milliseconds};
use crate::availability::{Disturbance, Impaired, Impairments, Voters};
use crate::client::{Client, key_in_slot};
use crate::fault::{Action, FaultKind, FaultTarget};
use crate::filler;
use crate::job_order::JobOrder;
use crate::monitor::Monitor;
use crate::net::switch::PacketStats;
use crate::persistence::{Crash, Mode, Saves};
use crate::plan::{EXPIRE_AFTER_MS, FaultPlan};
use crate::resp::Connection;
use crate::run_result::{self, Leadership};
use crate::schedule::{ActiveFault, Schedule};
use crate::target::NodeAddr;
use crate::testbed::{ExitReason, Testbed};
use crate::transactions::TransactionReport;
use crate::workload::Workload;

/// Polling interval.
const TICK: Duration = Duration::from_millis(10);

/// Timeout for a node to exit. Longer than its own `--leave-timeout`.
const EXIT_TIMEOUT: Duration = Duration::from_secs(40);

/// Timeout for changing a setting of a node.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum deviation of a clock from its configured offset, in seconds.
const CLOCK_ERROR_S_MAX: i64 = 5;

/// Number and size of the large values that are written when a node cannot allocate memory.
const BALLAST_COUNT: u16 = 8;
const BALLAST_BYTES: usize = 4 << 20;

/// Record of the injected faults and their effects.
#[derive(Debug, Default)]
pub(super) struct InjectionLog {
    pub(super) faults: Vec<run_result::FaultRecord>,
    pub(super) fault_counts: BTreeMap<FaultKind, u64>,
    pub(super) complaints: Vec<String>,
    pub(super) leaderships: Vec<Leadership>,
    pub(super) packet_stats: PacketStats,
    /// Counters of the nodes.
    pub(super) counters: Vec<(String, u64)>,
    /// Number of operations sent in pipelines.
    pub(super) pipelined: u64,
    pub(super) crashes: Crashes,
    pub(super) transactions: TransactionReport,
    pub(super) jobs: Option<JobOrder>,
    /// Voters of each partition, periods in which nodes could not serve or open sockets, and network
    /// disturbances.
    pub(super) voters: Vec<Voters>,
    pub(super) impaired: Vec<Impaired>,
    pub(super) no_sockets: Vec<Impaired>,
    pub(super) disturbances: Vec<Disturbance>,
    /// Number of nodes that exited because they could not allocate memory.
    pub(super) oom_exits: u64,
    /// Number of nodes that exited because the others had removed them.
    pub(super) removed_exits: u64,
    /// Time at which everything was repaired.
    pub(super) repaired_ms: u64,
    /// Time until which writes to all partitions were probed.
    pub(super) probed_ms: u64,
    /// Probes that failed or were slow.
    pub(super) probe_log: String,
    /// End of the run.
    pub(super) ended_ms: u64,
}

impl InjectionLog {
    /// Records a complaint, and prints it at once: the run may be stopped before its verdict.
    pub(super) fn add_complaint(&mut self, complaint: String) {
        progress::print_line(&format!("complaint: {complaint}"));
        self.complaints.push(complaint);
    }

    pub(super) fn impairments(&self) -> Impairments<'_> {
        Impairments {
            nodes: &self.impaired,
            no_sockets: &self.no_sockets,
            network: &self.disturbances,
        }
    }
}

pub(super) struct Nemesis<'a, 'b> {
    options: &'a RunOptions,
    testbed: &'a mut Testbed<'b>,
    monitor: &'a Monitor<'b>,
    workload: &'a Workload,
    saves: &'a Saves,
    listen_addrs: Vec<SocketAddr>,
    schedules: [Schedule; 2],
    /// Time since which no environment fault is active.
    fault_free_since: Instant,
    /// Packet counters at the start of a fault, and kinds of faults with failed actions.
    packets_before: BTreeMap<FaultKind, PacketStats>,
    failed: Vec<FaultKind>,
    clocks_checked: u64,
    impairment: Impairment,
    /// The cluster did not become fully replicated, so the run is stopped.
    stuck: bool,
    log: InjectionLog,
}

/// State of an action that takes time.
enum Step {
    Done,
    Waiting,
}

impl<'a, 'b> Nemesis<'a, 'b> {
    pub(super) fn new(
        options: &'a RunOptions,
        kinds: &[FaultKind],
        testbed: &'a mut Testbed<'b>,
        monitor: &'a Monitor<'b>,
        workload: &'a Workload,
        saves: &'a Saves,
    ) -> Self {
        let listen_addrs = testbed.bootstrap_nodes().iter().map(|it| it.ports.listen()).collect();
        let now = Instant::now();
        let schedule = |target| {
            let plan = FaultPlan::new(options.seed, target, kinds, options.nodes_count);
            let has_slow_node = options.slow_node.is_some();
            Schedule::new(
                target,
                if has_slow_node { plan.excluding_last_node() } else { plan },
                now,
            )
        };
        Self {
            options,
            testbed,
            monitor,
            workload,
            saves,
            listen_addrs,
            schedules: [schedule(FaultTarget::Nodes), schedule(FaultTarget::Environment)],
            fault_free_since: now,
            packets_before: BTreeMap::new(),
            failed: Vec::new(),
            clocks_checked: 0,
            impairment: Impairment::default(),
            stuck: false,
            log: InjectionLog::default(),
        }
    }

    pub(super) fn run(mut self) -> InjectionLog {
        let mut progress = Progress::new();
        let until = Instant::now() + self.options.duration;
        if let Some(node) = self.options.slow_node
            && let Err(error) = self.execute(&Action::Throttle(node, SLOW_PERCENT))
        {
            self.add_complaint(format!("cannot limit the CPU share of n{node}: {error:#}"));
        }
        let mut closing = false;
        loop {
            let now = Instant::now();
            self.restart_exited_nodes();
            self.mark_recovered_nodes();
            // Faults wait for the cluster, so on a slow machine some kinds get their turn only in the overtime.
            let is_extended = self.schedules.iter().any(Schedule::has_untested_kinds)
                && now < until + self.options.duration;
            closing |= now >= until && !is_extended || self.stuck;
            for lane in 0..self.schedules.len() {
                self.advance(lane, now, closing);
            }
            if closing && self.schedules.iter().all(|lane| lane.active.is_none()) {
                break;
            }
            progress.show(|| self.snapshot());
            thread::sleep(TICK);
        }
        self.repair_all();
        self.await_recovery(&mut progress);
        if self.log.fault_counts.contains_key(&FaultKind::KillAll)
            && self.syncs_later()
            && self.log.complaints.is_empty()
        {
            self.stop_all(&mut progress);
        }
        if self.options.kinds.contains(&FaultKind::Overlap) && self.log.complaints.is_empty() {
            self.break_minority();
        }
        progress.end();
        self.log.probed_ms = self.now_ms();
        self.log.packet_stats = self.testbed.packet_stats();
        (self.log.impaired, self.log.no_sockets, self.log.disturbances) =
            self.impairment.into_parts();
        self.log.faults.sort_by_key(|fault| fault.from);
        self.log
    }

    /// Executes the actions of a schedule until one has to wait.
    fn advance(&mut self, index: usize, now: Instant, closing: bool) {
        let is_blocked = self.schedules[index].target == FaultTarget::Environment
            && self.schedules[0].awaits_replication();
        if !closing && !is_blocked {
            self.schedules[index].start_due_fault(now);
        }
        while let Some(active) = &self.schedules[index].active {
            let Some(action) = active.remaining.front().cloned() else {
                self.finish_fault(index, now);
                break;
            };
            let (since, began, kind) = (active.since, active.began_ms, active.fault.kind);
            if closing && began.is_none() {
                // The fault has not started, so it is discarded.
                self.schedules[index].finish(now);
                break;
            }
            match self.poll_action(&action, since, closing) {
                Some(Step::Waiting) => break,
                Some(Step::Done) => {}
                None => {
                    if began.is_none() {
                        self.packets_before.insert(kind, self.testbed.packet_stats());
                    }
                    if let Err(error) = self.execute(&action) {
                        self.failed.push(kind);
                        self.add_complaint(format!("{kind}: {error:#}"));
                    }
                }
            }
            if let Some(crash) = self.permitted_loss() {
                self.log.crashes.record(kind, &action, crash);
            }
            let now_ms = self.now_ms();
            if self.stuck && action == Action::AwaitReplication {
                // The next action requires a fully replicated cluster.
                self.failed.push(kind);
                self.finish_fault(index, now);
                break;
            }
            if let Some(active) = &mut self.schedules[index].active {
                active.remaining.pop_front();
                active.since = Instant::now();
                if action != Action::AwaitReplication {
                    active.began_ms.get_or_insert(now_ms);
                }
            }
        }
        if self.schedules[1].active.is_some() {
            self.fault_free_since = Instant::now();
        }
    }

    /// Returns the state of a waiting action; `None` for actions that are executed at once.
    fn poll_action(&mut self, action: &Action, since: Instant, closing: bool) -> Option<Step> {
        let is_done = match *action {
            Action::Wait(ms) => closing || since.elapsed() >= Duration::from_millis(ms),
            Action::AwaitReplication => {
                let issues = self.monitor.replication_issues(&self.testbed.running(), since);
                if !issues.is_empty()
                    && since.max(self.fault_free_since).elapsed() > REPLICATION_TIMEOUT
                {
                    self.add_complaint(format!(
                        "the cluster did not become healthy: {}",
                        issues.join("; ")
                    ));
                    self.stuck = true;
                    return Some(Step::Done);
                }
                issues.is_empty()
            }
            Action::AwaitExit(node) => {
                let is_running = self.testbed.running().contains(&node);
                if is_running && since.elapsed() > EXIT_TIMEOUT {
                    self.add_complaint(format!("n{node} did not stop in time"));
                    self.testbed.kill(node);
                    return Some(Step::Done);
                }
                !is_running
            }
            Action::Start(_)
            | Action::Kill(_)
            | Action::Pause(_)
            | Action::Resume(_)
            | Action::Terminate(_)
            | Action::Disconnect(_)
            | Action::Reboot(_)
            | Action::SetConditions(_)
            | Action::ResetConditions
            | Action::SetClock(..)
            | Action::LimitAddressSpace(_)
            | Action::UnlimitAddressSpace(_)
            | Action::LimitFiles(_)
            | Action::UnlimitFiles(_)
            | Action::Throttle(..)
            | Action::Unthrottle(_)
            | Action::LimitMemory(_)
            | Action::FillDisk(_)
            | Action::FreeDisk(_)
            | Action::SetPartitions(_)
            | Action::WriteExpiringKeys(_) => return None,
        };
        Some(if is_done { Step::Done } else { Step::Waiting })
    }

    fn execute(&mut self, action: &Action) -> anyhow::Result<()> {
        self.impairment.record(action, Instant::now(), self.now_ms());
        let testbed = &mut *self.testbed;
        match action {
            Action::Start(node) => testbed.start(*node),
            Action::Kill(node) => {
                testbed.kill(*node);
                Ok(())
            }
            Action::Pause(node) => testbed.set_paused(*node, true),
            Action::Resume(node) => testbed.set_paused(*node, false),
            Action::Terminate(node) => testbed.terminate(*node),
            Action::Disconnect(node) => testbed.disconnect(*node),
            Action::Reboot(node) => testbed.reboot(*node),
            Action::SetConditions(conditions) => testbed.set_conditions(conditions),
            Action::ResetConditions => {
                testbed.reset_conditions();
                Ok(())
            }
            Action::SetClock(node, 0) => {
                self.check_clock(*node);
                self.testbed.set_clock(*node, 0)
            }
            Action::SetClock(node, offset_s) => testbed.set_clock(*node, *offset_s),
            Action::LimitAddressSpace(node) => {
                testbed.limit_address_space(*node)?;
                self.write_ballast();
                Ok(())
            }
            Action::UnlimitAddressSpace(node) => testbed.unlimit_address_space(*node),
            Action::LimitFiles(node) => testbed.limit_files(*node),
            Action::UnlimitFiles(node) => testbed.unlimit_files(*node),
            Action::FillDisk(node) => testbed.disk(*node)?.fill(),
            Action::FreeDisk(node) => testbed.disk(*node)?.free(),
            Action::Throttle(node, percent) => self.set_cpu_limit(*node, Some(*percent)),
            Action::Unthrottle(node) => self.set_cpu_limit(*node, None),
            Action::LimitMemory(percent) => {
                self.limit_memory(*percent);
                Ok(())
            }
            Action::WriteExpiringKeys(count) => {
                self.write_expiring_keys(*count);
                Ok(())
            }
            Action::SetPartitions(count) => {
                self.set_partitions(*count);
                Ok(())
            }
            // Handled by `poll_action`.
            Action::AwaitReplication | Action::Wait(_) | Action::AwaitExit(_) => Ok(()),
        }
    }

    /// Records a completed fault, and checks that it had an effect.
    fn finish_fault(&mut self, index: usize, now: Instant) {
        let Some(ActiveFault { fault, began_ms, .. }) = self.schedules[index].finish(now) else {
            return;
        };
        let kind = fault.kind;
        let before = self.packets_before.remove(&kind).unwrap_or_default();
        let failed = self.failed.contains(&kind);
        self.failed.retain(|&failed| failed != kind);
        // The fault never started, because its wait timed out.
        let Some(from) = began_ms else { return };
        let after = self.testbed.packet_stats();
        let happened = !failed
            && match kind {
                FaultKind::Cut | FaultKind::Island | FaultKind::OneWay | FaultKind::Loss => {
                    after.dropped > before.dropped
                }
                FaultKind::Delay | FaultKind::Bandwidth => after.delayed > before.delayed,
                FaultKind::Reorder => after.duplicated > before.duplicated,
                FaultKind::Clock => std::mem::take(&mut self.clocks_checked) > 0,
                FaultKind::Kill
                | FaultKind::Crash
                | FaultKind::Pause
                | FaultKind::Memory
                | FaultKind::Descriptors
                | FaultKind::Leave
                | FaultKind::RestartAll
                | FaultKind::Join
                | FaultKind::Slow
                | FaultKind::MemoryLimit
                | FaultKind::KillAll
                | FaultKind::Overlap
                | FaultKind::DiskFull
                | FaultKind::Reshape
                | FaultKind::Expiry => true,
            };
        let count = self.log.fault_counts.entry(kind).or_default();
        *count += u64::from(happened);
        if *count == 0 {
            self.schedules[index].repeat(kind);
        }
        self.log.faults.push(run_result::FaultRecord {
            kind: kind.name().to_owned(),
            from,
            until: Some(self.now_ms()),
            nodes: fault.nodes,
            detail: fault.detail,
        });
    }

    /// Restarts nodes that exited, as an operator would.
    fn restart_exited_nodes(&mut self) {
        for (node, reason) in self.testbed.exited() {
            match reason {
                ExitReason::Terminated => continue,
                // The fault itself restarts the node.
                ExitReason::OutOfMemory => {
                    self.log.oom_exits += 1;
                    self.impairment.record_memory_loss(node, self.now_ms());
                    continue;
                }
                ExitReason::Expected => self.log.removed_exits += 1,
                ExitReason::Unexpected(details) => {
                    self.add_complaint(format!("n{node} exited unexpectedly, {details}"))
                }
            }
            self.impairment.record_memory_loss(node, self.now_ms());
            if let Err(error) = self.execute(&Action::Start(node)) {
                self.add_complaint(format!("n{node} cannot be restarted: {error:#}"));
            }
        }
    }

    /// Marks nodes that lost their memory as healthy once the cluster is fully replicated.
    fn mark_recovered_nodes(&mut self) {
        let Some(since) = self.impairment.recovering_since() else { return };
        let running = self.testbed.running();
        if self.monitor.replication_issues(&running, since).is_empty() {
            self.impairment.end_recovery(&running, &self.monitor.slow_nodes(), self.now_ms());
        }
    }

    /// Limits a node's share of a core. Checks for full replication do not wait for the node meanwhile.
    fn set_cpu_limit(&mut self, node: usize, percent: Option<u8>) -> anyhow::Result<()> {
        self.monitor.set_slow(node, percent.is_some());
        self.testbed.set_cpu_limit(node, percent)
    }

    /// Sets the memory limit of all nodes to this percentage of their initial limit. Nodes that do not answer
    /// keep their limit.
    fn limit_memory(&self, percent: u8) {
        let bytes = (self.options.memory_mib << 20) * u64::from(percent) / 100;
        for &listen in &self.listen_addrs {
            thread::spawn(move || {
                let connection = Connection::open(listen, CONFIG_TIMEOUT);
                let bytes = bytes.to_string();
                let words: [&[u8]; 4] = [b"CONFIG", b"SET", b"maxmemory", bytes.as_bytes()];
                let _unreached = connection.and_then(|mut connection| connection.call(&words));
            });
        }
    }

    /// Asks the nodes in turn, until one accepts. None may, during another fault.
    fn set_partitions(&self, count: Option<u16>) {
        let count = count.map_or_else(|| "auto".to_owned(), |count| count.to_string());
        let (nodes, path) =
            (self.testbed.bootstrap_nodes().to_vec(), format!("/api/partitions?count={count}"));
        thread::spawn(move || {
            let request = |node: &NodeAddr| http::request(node.ports.http(), "POST", &path, "");
            nodes.iter().any(|node| request(node).is_ok_and(|response| response.status == 202))
        });
    }

    fn write_expiring_keys(&self, count: u32) {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let deadline_ms = milliseconds(since) + EXPIRE_AFTER_MS;
        let seeds = self.workload.unsharded_ports().unwrap_or(&self.listen_addrs).to_vec();
        thread::spawn(move || filler::write_expiring_keys(seeds, count, deadline_ms));
    }

    /// Repairs the effects of faults that were interrupted.
    fn repair_all(&mut self) {
        self.testbed.reset_conditions();
        if self.options.memory_mib > 0 {
            self.limit_memory(100);
        }
        let first = 1..=self.testbed.bootstrap_nodes().len();
        for node in first {
            let repaired = self
                .testbed
                .set_clock(node, 0)
                .and_then(|()| self.testbed.unlimit_address_space(node))
                .and_then(|()| self.testbed.unlimit_files(node))
                .and_then(|()| self.set_cpu_limit(node, None))
                .and_then(|()| self.testbed.start(node));
            if let Err(error) = repaired {
                self.add_complaint(format!("n{node} could not be restored: {error:#}"));
            }
        }
        self.log.repaired_ms = self.now_ms();
    }

    /// Waits until the cluster is fully replicated and every partition has accepted a write.
    fn await_recovery(&mut self, progress: &mut Progress) {
        let since = Instant::now();
        loop {
            self.restart_exited_nodes();
            let issues = self.monitor.replication_issues(&self.testbed.running(), since);
            if issues.is_empty() {
                break;
            }
            if since.elapsed() > REPLICATION_TIMEOUT {
                let issues = issues.join("; ");
                self.add_complaint(format!(
                    "all faults have ended, but the cluster is not healthy: {issues}"
                ));
                break;
            }
            progress.show(|| self.snapshot());
            thread::sleep(TICK);
        }
        self.await_writes("all faults have ended");
    }

    /// Returns true if files can lack acknowledged writes after a power cut. A node cannot tell that from a kill.
    fn syncs_later(&self) -> bool {
        self.options.mode.is_some_and(|it| it != Mode::Always)
    }

    /// The loss that the mode permits if a majority has just been killed.
    fn permitted_loss(&self) -> Option<Crash> {
        let durable_until = self.options.mode?.durable_until(self.saves)?;
        Some(Crash { durable_until, at: self.workload.begun().elapsed() })
    }

    /// Waits until every partition has accepted a write.
    fn await_writes(&mut self, situation: &str) {
        let Some(last_writes) = self.workload.last_writes() else { return };
        let replicated = self.workload.begun().elapsed();
        let replicated_at = Instant::now();
        while last_writes.all_written_until() <= replicated {
            self.restart_exited_nodes();
            if replicated_at.elapsed() > WRITE_TIMEOUT {
                self.add_complaint(format!("{situation}, but not every partition accepts writes"));
                return;
            }
            thread::sleep(TICK);
        }
    }

    /// Checks that the node's clock has the configured offset: the preloaded library may not have worked.
    fn check_clock(&mut self, node: usize) {
        let Some(active) = &self.schedules[1].active else { return };
        let expected = active.fault.actions.iter().find_map(|action| match action {
            Action::SetClock(_, offset_s) => Some(*offset_s),
            _ => None,
        });
        // The fault has lasted longer than this, and the clock needs a second to jump.
        let since = Instant::now().checked_sub(Duration::from_secs(1));
        let actual = since.and_then(|since| self.monitor.clock_offset_s(node, since));
        if let (Some(expected), Some(actual)) = (expected, actual)
            && (actual - expected).abs() <= CLOCK_ERROR_S_MAX
        {
            self.clocks_checked += 1;
        }
    }

    /// Writes so much data that a node with limited address space has to allocate memory. The values expire
    /// automatically.
    fn write_ballast(&self) {
        let seeds = self.workload.unsharded_ports().unwrap_or(&self.listen_addrs).to_vec();
        thread::spawn(move || {
            let mut client = Client::new(seeds);
            let value = vec![b'b'; BALLAST_BYTES];
            for number in 0..BALLAST_COUNT {
                let slot = Slot::new(number * (Slot::COUNT / BALLAST_COUNT));
                let key =
                    key_in_slot(slot.expect("the number is less than Slot::COUNT"), "ballast:");
                // Any outcome is accepted.
                let _outcome = client.execute(&[b"SET", key.as_bytes(), &value, b"PX", b"5000"]);
            }
        });
    }

    fn snapshot(&self) -> Snapshot {
        let elapsed = self.workload.begun().elapsed();
        let now_ns = u64::try_from(elapsed.as_nanos()).unwrap_or(u64::MAX);
        let write_gap_ns =
            self.workload.last_writes().map_or(0, |last_writes| last_writes.longest_gap_ns(now_ns));
        let active = self.schedules.iter().filter_map(|schedule| schedule.active.as_ref());
        let faults = active.map(|active| match active.began_ms {
            Some(_) => active.fault.detail.clone(),
            None => format!("({} waits for a healthy cluster)", active.fault.kind),
        });
        Snapshot {
            elapsed,
            duration: self.options.duration,
            done: self.workload.done_count(),
            write_gap: Duration::from_nanos(write_gap_ns),
            faults: faults.collect(),
        }
    }

    fn add_complaint(&mut self, complaint: String) {
        let seconds = self.now_ms() as f64 / 1000.0;
        self.log.add_complaint(format!("at {seconds:.1} s: {complaint}"));
    }

    fn now_ms(&self) -> u64 {
        milliseconds(self.workload.begun().elapsed())
    }
}
