//! Transaction workload: clients read lists and append to them with transactions, scripts and single commands,
//! in database 0 and in two unsharded ones. The history must be strictly serializable, and keep the
//! order of each pipeline.
//!
//! Chaos runs and the simulation share this code: sockets and time are behind [`Transport`]. A list is a string
//! of tokens. Lists have no TTL, so `volatile-*` policies never evict them; other policies need
//! [`TransactionWorkload::forget_reads`].
//!
//! After `-INDOUBT`, a timeout or a lost connection, a transaction may take effect as a whole at any later time. After a
//! rejection, or nil after `WATCH`, it must never take effect. An unexpected error fails the run. Clients also watch keys
//! with a short TTL: if such a key existed after `WATCH` and was missing before `MULTI`, `EXEC` must fail.

pub(crate) mod blocking;
mod client;
mod request;
mod rollback;

use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_check::failure::Failure::Inconclusive;
use scatterhoard_check::serializable::{Completion, Key, Token, Transaction};

use crate::persistence::Crash;
use crate::resp::Value;
pub use client::TransactionClient;
use request::Form;
pub use request::Request;

/// Number of databases in use, from 0.
pub const DATABASES_COUNT: u8 = 3;

/// Number of lists of a database that are in use at a time: few, so that transactions conflict.
const ACTIVE_LISTS_COUNT: u64 = 4;

/// Acknowledged writes to a database after which a new list replaces the oldest one, so that reads stay short.
/// Not a time: writes after an outage must conflict with those that it has delayed.
const WRITES_PER_LIST: u64 = 32;

/// Maximum number of recorded problems. More add no information.
const PROBLEMS_COUNT_MAX: usize = 10;

/// The name and the arguments of a command.
pub type Command = Vec<String>;

/// A client's clock, and its connection to an any-key port.
pub trait Transport {
    /// The time, on the same clock for all clients.
    fn now(&self) -> Duration;

    /// Waits for this time.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// Replaces the connection by one to this node, modulo the number of nodes. Returns true if it succeeded.
    fn connect(&mut self, node: usize) -> impl Future<Output = bool>;

    /// Sends a pipeline, and returns one reply per command; `None` after a timeout or a connection error.
    fn exchange(&mut self, commands: &[Command]) -> impl Future<Output = Option<Vec<Value>>>;
}

/// State shared by the clients of a run.
#[derive(Debug)]
pub struct TransactionWorkload {
    seed: u64,
    first_uses: [Duration; 2],
    is_database_0_sharded: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    pipelines: Vec<Vec<Transaction>>,
    last_token: Token,
    writes_counts: [u64; DATABASES_COUNT as usize],
    /// Number of times that `EXEC` returned nil after a watched key had expired.
    expired_watches_count: u64,
    problems: Vec<String>,
}

/// Result of the workload. The default is that of a run without it.
#[derive(Debug, Default)]
pub struct TransactionReport {
    /// All transactions, with times in microseconds.
    pub history: Vec<Transaction>,
    /// Explanation of a violation of strict serializability, if there is one.
    pub violation: Option<String>,
    /// Number of acknowledged writes that crashes have undone, as the mode of persistence permits.
    pub undone_count: u64,
    /// Unexpected replies, lists that could not be read, and parts of the workload that never succeeded.
    pub complaints: Vec<String>,
    /// Counters with their display names.
    pub counters: Vec<(String, u64)>,
}

impl TransactionWorkload {
    /// Creates a workload that uses databases 1 and 2 from these times on, so that they can be created during
    /// faults.
    #[must_use]
    pub fn new(seed: u64, first_uses: [Duration; 2]) -> Self {
        Self { seed, first_uses, is_database_0_sharded: true, state: Mutex::default() }
    }

    /// Uses several slots and undeclared keys in database 0, too.
    #[must_use]
    pub fn with_unsharded_database_0(self) -> Self {
        Self { is_database_0_sharded: false, ..self }
    }

    /// Number of acknowledged transactions that changed a database, which is below [`DATABASES_COUNT`].
    #[must_use]
    pub fn writes_count(&self, database: u8) -> u64 {
        self.state.lock().writes_counts[usize::from(database)]
    }

    /// Leaves out the reads of each list that ended after the time at which it may have been evicted or flushed.
    pub fn forget_reads(&self, removed_at: impl Fn(&Key) -> Option<Duration>) {
        let is_void =
            |key: &Key, at| removed_at(key).is_some_and(|it| it <= Duration::from_micros(at));
        for Transaction { steps, outcome, .. } in self.state.lock().pipelines.iter_mut().flatten() {
            let Completion::Done { lists, at } = outcome else { continue };
            let mut reads = steps.iter().filter(|step| step.is_read());
            lists.retain(|_| reads.next().is_some_and(|read| !is_void(read.key(), *at)));
            steps.retain(|step| !step.is_read() || !is_void(step.key(), *at));
        }
    }

    /// Removes the history and checks it. All clients must have stopped, and one must have
    /// [read all lists](TransactionClient::read_all).
    #[must_use]
    pub fn finish(&self) -> TransactionReport {
        self.finish_after(&[])
    }

    /// As [`Self::finish`], after crashes that may undo transactions.
    #[must_use]
    pub fn finish_after(&self, crashes: &[Crash]) -> TransactionReport {
        let State { pipelines, writes_counts, expired_watches_count, mut problems, .. } =
            std::mem::take(&mut *self.state.lock());
        let rollback::Checked { violation, undone_count } = rollback::check(&pipelines, crashes);
        let history: Vec<_> = pipelines.into_iter().flatten().collect();
        let count = |matches: &dyn Fn(&Transaction) -> bool| {
            history.iter().filter(|it| matches(it)).count() as u64
        };
        let mut counters = Vec::new();
        for label in Form::ALL.map(Form::label) {
            let done_count = count(&|it| it.label == label && it.done_at().is_some());
            counters.push((format!("transactions done with {label}"), done_count));
        }
        for (database, count) in writes_counts.into_iter().enumerate() {
            counters.push((format!("transactions that changed database {database}"), count));
        }
        counters.push(("transactions aborted by an expired key".to_owned(), expired_watches_count));
        let untested = counters.iter().filter(|(_, count)| *count == 0);
        problems.extend(untested.map(|(name, _)| format!("{Inconclusive} not tested: no {name}")));
        let others = [
            ("transactions refused", count(&|it| matches!(it.outcome, Completion::Refused(_)))),
            ("transactions in doubt", count(&|it| it.outcome == Completion::Unknown)),
            ("violations of strict serializability", violation.is_some().into()),
        ];
        counters.extend(others.map(|(name, count)| (name.to_owned(), count)));
        TransactionReport { history, violation, undone_count, complaints: problems, counters }
    }

    fn is_sharded(&self, database: u8) -> bool {
        database == 0 && self.is_database_0_sharded
    }

    fn list_key(&self, database: u8, number: u64) -> Key {
        let named_like = if self.is_sharded(database) { 0 } else { 1 };
        Key { database, ..list_key(named_like, number) }
    }

    fn is_in_use(&self, database: u8, now: Duration) -> bool {
        database == 0 || now >= self.first_uses[usize::from(database) - 1]
    }

    /// Numbers of the lists that are in use. Lists with higher numbers have never been used.
    fn active_lists(&self, database: u8) -> Range<u64> {
        let first = self.writes_count(database) / WRITES_PER_LIST;
        first..first + ACTIVE_LISTS_COUNT
    }

    fn next_token(&self) -> Token {
        let mut state = self.state.lock();
        state.last_token += 1;
        state.last_token
    }

    /// Records a pipeline. All lists of a database are in one partition.
    fn record(&self, pipeline: Vec<Transaction>) {
        let mut state = self.state.lock();
        for transaction in pipeline.iter().filter(|it| it.done_at().is_some()) {
            if let Some(append) = transaction.steps.iter().find(|step| !step.is_read()) {
                state.writes_counts[usize::from(append.key().database)] += 1;
            }
        }
        state.pipelines.push(pipeline);
    }

    fn record_problem(&self, problem: String) {
        let problems = &mut self.state.lock().problems;
        if problems.len() < PROBLEMS_COUNT_MAX {
            problems.push(problem);
        }
    }
}

/// Returns the key of a list. The keys of database 0 are in one slot. The other databases have the same names,
/// in different slots.
#[must_use]
pub fn list_key(database: u8, number: u64) -> Key {
    let prefix = if database == 0 { "{list}" } else { "list" };
    Key { database, name: format!("{prefix}:{number}") }
}
