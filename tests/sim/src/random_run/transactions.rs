//! The transaction workload of a random run, and its own faults: proposers that are suspended between the evaluation of
//! requests and their proposal.

use std::rc::Rc;
use std::time::Duration;

use rand::RngExt;
use scatterhoard_chaos::transactions::{
    DATABASES_COUNT, TransactionClient, TransactionReport, TransactionWorkload, list_key,
};
use scatterhoard_replication::failpoints::Failpoint;

use super::schedule::random_duration;
use super::workload::{Phase, WorkloadState};
use super::{CLIENTS_FIRST, RandomRun};
use crate::transaction_transport::SimTransport;
use crate::{Port, Task};

/// Number of clients: about two per database. They share one host.
const CLIENTS_COUNT: u32 = 6;

/// Maximum pause of a client between two rounds.
const PAUSE_MS_MAX: u64 = 150;

/// Latest first use of databases 1 and 2, in milliseconds after the start of the first fault.
const FIRST_USES_MS_MAX: [u64; 2] = [1000, 8000];

/// Longer than the write timeout, after which queued requests are cancelled.
const CANCELLATION_WAIT: Duration = Duration::from_secs(3);

/// The longest time for which a proposer is suspended while its node leads.
pub(super) const PROPOSER_HOLD_MAX: Duration =
    CANCELLATION_WAIT.saturating_add(Duration::from_millis(4 * PAUSE_MS_MAX));

/// Timeout for an election and the writes after it. Shorter than the time after which a member is removed.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of elections until a former leader leads again. It is one of two candidates in each.
const ELECTIONS_COUNT_MAX: usize = 4;

/// Number of writes after which most lists in use have changed.
const WRITES_COUNT: u64 = 4;

async fn run_client(
    workload: Rc<TransactionWorkload>,
    number: u32,
    transport: SimTransport,
    shared: WorkloadState,
) {
    let mut client = TransactionClient::new(&workload, number, transport);
    while shared.phase.get() != Phase::Stopped {
        if shared.phase.get() == Phase::Running {
            shared.active_count.set(shared.active_count.get() + 1);
            client.run_round().await;
            shared.active_count.set(shared.active_count.get() - 1);
        }
        client.pause(PAUSE_MS_MAX).await;
    }
}

impl RandomRun {
    /// Starts the clients, and adds their tasks to `running`.
    pub(super) fn start_transactions(
        &mut self,
        running: &mut Vec<Task<()>>,
    ) -> Rc<TransactionWorkload> {
        let now = self.cluster.elapsed();
        let first_uses = FIRST_USES_MS_MAX.map(|ms| now + random_duration(&mut self.rng, ms));
        let workload = TransactionWorkload::new(self.rng.random(), first_uses);
        let workload = Rc::new(match self.cluster.main_port() {
            Port::AnyKey => workload.with_unsharded_database_0(),
            Port::Cluster => workload,
        });
        for number in 0..CLIENTS_COUNT {
            let transport = SimTransport::new(&self.cluster, Port::AnyKey);
            let client = run_client(Rc::clone(&workload), number, transport, self.shared.clone());
            running.push(self.cluster.spawn(CLIENTS_FIRST, client));
        }
        self.cluster.count("runs with transactions");
        workload
    }

    /// Begins and ends with a stable cluster.
    pub(super) fn hold_proposers(&mut self, workload: &TransactionWorkload) {
        self.hold_proposer_past_deadlines(workload);
        self.hold_proposer_across_terms(workload);
        self.repair_all();
    }

    /// Reads all lists, and checks the history. The clients have ended.
    pub(super) fn check_transactions(
        &mut self,
        workload: Rc<TransactionWorkload>,
    ) -> TransactionReport {
        let transport = SimTransport::new(&self.cluster, Port::AnyKey);
        let workload = self.cluster.run(CLIENTS_FIRST, async move {
            TransactionClient::new(&workload, CLIENTS_COUNT, transport).read_all().await;
            workload
        });
        let removals = self.removals();
        workload.forget_reads(|key| removals.first(key.database, &key.name));
        workload.finish()
    }

    /// Suspends a proposer until the requests in its queue are cancelled. Its node still leads afterwards.
    fn hold_proposer_past_deadlines(&mut self, workload: &TransactionWorkload) {
        let Some((_, node)) = self.hold_proposer(workload) else { return };
        self.cluster.wait(CANCELLATION_WAIT);
        self.cluster.resume(node);
        self.cluster.count("proposers held past deadlines");
    }

    /// Suspends a proposer while another node leads and accepts writes, until its own node leads again. Effects
    /// that it has evaluated before would overwrite these writes.
    fn hold_proposer_across_terms(&mut self, workload: &TransactionWorkload) {
        let Some((database, node)) = self.hold_proposer(workload) else { return };
        let writes_count = workload.writes_count(database);
        self.cluster.hold(node);
        self.await_election(|_| workload.writes_count(database) >= writes_count + WRITES_COUNT);
        self.cluster.heal();
        if self.return_leadership(database, node) && workload.writes_count(database) > writes_count
        {
            self.cluster.count("proposers held across terms");
        }
        self.cluster.resume(node);
        self.cluster.wait(Duration::from_secs(1));
    }

    /// Suspends the proposers of the leader of a random database, while clients write to it. Returns the
    /// database and the node.
    fn hold_proposer(&mut self, workload: &TransactionWorkload) -> Option<(u8, usize)> {
        for database in 0..DATABASES_COUNT {
            self.await_writes(workload, database);
        }
        let database = self.rng.random_range(0..DATABASES_COUNT);
        self.cluster.wait_stable();
        self.await_writes(workload, database);
        let node = self.leader_of_lists(database)?;
        self.cluster.hold_tasks_at(node, Failpoint::BeforePropose);
        self.cluster.wait(Duration::from_millis(4 * PAUSE_MS_MAX));
        Some((database, node))
    }

    fn await_writes(&mut self, workload: &TransactionWorkload, database: u8) {
        let before = workload.writes_count(database);
        let what = format!("database {database} accepts transactions");
        self.cluster.wait_until(&what, |_| workload.writes_count(database) > before);
    }

    /// Waits until the controller returns a leadership to this node, or else causes elections. Returns true if
    /// the node leads.
    fn return_leadership(&mut self, database: u8, node: usize) -> bool {
        let leads = |run: &mut Self| run.leader_of_lists(database) == Some(node);
        for _ in 0..ELECTIONS_COUNT_MAX {
            if self.await_election(leads) {
                return true;
            }
            let Some(other) = self.leader_of_lists(database) else { continue };
            self.cluster.hold(other);
            self.await_election(|run| run.leader_of_lists(database).is_some_and(|it| it != other));
            self.cluster.heal();
        }
        leads(self)
    }

    /// Waits for a result of an election. Returns false after the timeout.
    fn await_election(&mut self, condition: impl Fn(&mut Self) -> bool) -> bool {
        let deadline = self.cluster.elapsed() + ELECTION_TIMEOUT;
        while self.cluster.elapsed() < deadline {
            if condition(self) {
                return true;
            }
            self.cluster.wait(Duration::from_millis(100));
        }
        false
    }

    fn leader_of_lists(&mut self, database: u8) -> Option<usize> {
        let leaders = self.cluster.leaders_in(database, &list_key(database, 0).name);
        leaders.into_iter().max_by_key(|&(_, term)| term).map(|(node, _)| node)
    }
}
