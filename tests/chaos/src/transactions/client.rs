//! A client of the transaction workload: draws requests, sends them, and records their outcomes.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_check::failure::Failure::{Liveness, WrongReply};
use scatterhoard_check::serializable::{Completion, Step, Transaction};

use super::request::{Form, Request, SCRIPT, aborted, command, keys_command, parse_error};
use super::{Command, DATABASES_COUNT, TransactionWorkload, Transport};
use crate::resp::Value;

/// Average number of rounds after which a client selects a database again, and a node.
const SELECT_AFTER: u32 = 8;
const RECONNECT_AFTER: u32 = 40;

/// Maximum number of random steps of a transaction.
const STEPS_COUNT_MAX: usize = 4;

/// Number of transactions in a pipeline.
const PIPELINED_COUNT: usize = 4;

/// Maximum pause between the reads of watched lists and `MULTI`. Without it, a fast network has hardly any conflicts.
const CONFLICT_MS_MAX: u64 = 20;

/// TTL of a watched key in milliseconds: enough to watch and read it in a healthy cluster.
const TTL_MS: Range<u64> = 150..300;

/// Reply of `PTTL` for a missing key.
const MISSING: Value = Value::Integer(-2);

/// Number of lists in one final read.
const FINAL_LISTS_COUNT: usize = 16;

/// Timeout for the attempts of one final read, and the pause between them.
const FINAL_TIMEOUT: Duration = Duration::from_secs(30);
const FINAL_PAUSE: Duration = Duration::from_millis(100);

/// A client with one connection at a time. It never repeats a write.
pub struct TransactionClient<'a, T> {
    workload: &'a TransactionWorkload,
    number: u32,
    transport: T,
    rng: StdRng,
    /// False if the next round needs a new connection.
    is_connected: bool,
    /// The selected database.
    database: u8,
    /// The digest of the script, once a node has returned it. Also used on other nodes.
    digest: Option<String>,
}

impl<'a, T: Transport> TransactionClient<'a, T> {
    /// Creates a client. Its number and the seed of the workload determine its random numbers.
    pub fn new(workload: &'a TransactionWorkload, number: u32, transport: T) -> Self {
        let rng = StdRng::seed_from_u64(!workload.seed ^ (u64::from(number) << 32));
        Self { workload, number, transport, rng, is_connected: false, database: 0, digest: None }
    }

    /// Executes a random transaction, or a pipeline of them.
    pub async fn run_round(&mut self) {
        self.is_connected &= !self.rng.random_ratio(1, RECONNECT_AFTER);
        if !self.is_connected || self.rng.random_ratio(1, SELECT_AFTER) {
            let database = self.rng.random_range(0..DATABASES_COUNT);
            let is_in_use = self.workload.is_in_use(database, self.transport.now());
            if !self.select(if is_in_use { database } else { 0 }).await {
                return;
            }
        }
        let completed = match self.rng.random_range(0..20) {
            0 => self.watch_expiring_key().await,
            1..6 => self.check_and_set().await,
            6..9 => self.execute_random(PIPELINED_COUNT).await,
            _ => self.execute_random(1).await,
        };
        // Sometimes the connection is kept after a failure, which must not affect later requests.
        if completed.is_none() && self.is_connected {
            self.is_connected =
                self.rng.random() && self.call(command(&["UNWATCH"])).await.is_some();
        }
    }

    /// Waits for a random time up to this limit.
    pub async fn pause(&mut self, ms_max: u64) {
        let time = Duration::from_millis(self.rng.random_range(0..=ms_max));
        self.transport.sleep(time).await;
    }

    /// Reads all lists that were ever used. Records a problem if that fails in spite of retries.
    pub async fn read_all(&mut self) {
        for database in 0..DATABASES_COUNT {
            let numbers = 0..self.workload.active_lists(database).end;
            let reads: Vec<_> =
                numbers.map(|it| Step::Read(self.workload.list_key(database, it))).collect();
            for reads in reads.chunks(FINAL_LISTS_COUNT) {
                if !self.read_with_retries(database, reads).await {
                    let problem =
                        format!("{Liveness} the lists of database {database} cannot be read");
                    self.workload.record_problem(problem);
                    break;
                }
            }
        }
    }

    async fn read_with_retries(&mut self, database: u8, reads: &[Step]) -> bool {
        let deadline = self.transport.now() + FINAL_TIMEOUT;
        while self.transport.now() < deadline {
            let request = Request::get_many(reads.to_vec());
            if self.select(database).await && is_done(&self.execute_one(request).await) {
                return true;
            }
            self.is_connected = false;
            self.transport.sleep(FINAL_PAUSE).await;
        }
        false
    }

    /// Selects a database, on a new connection if necessary. Returns true if it succeeded.
    async fn select(&mut self, database: u8) -> bool {
        let node = self.rng.random::<u16>().into();
        self.database = database;
        self.is_connected = (self.is_connected || self.transport.connect(node).await)
            && self.call(command(&["SELECT", &database.to_string()])).await.is_some();
        self.is_connected
    }

    /// Executes transactions without `WATCH` as one pipeline. Returns `None` if one failed.
    async fn execute_random(&mut self, count: usize) -> Option<()> {
        if self.digest.is_none()
            && let Value::Bulk(Some(digest)) =
                self.call(command(&["SCRIPT", "LOAD", SCRIPT])).await?
        {
            self.digest = Some(String::from_utf8_lossy(&digest).into_owned());
        }
        let requests = (0..count).map(|_| self.draw_request()).collect();
        self.execute(requests).await.iter().all(is_done).then_some(())
    }

    /// Watches and reads some lists, and overwrites some of these. Returns `None` if it failed before `EXEC`.
    async fn check_and_set(&mut self) -> Option<()> {
        let reads = self.draw_reads();
        self.call(keys_command("WATCH", &reads)).await?;
        let mut values = Vec::new();
        for outcome in self.execute(reads.iter().cloned().map(Request::single).collect()).await {
            let Completion::Done { lists, .. } = outcome else { return None };
            values.extend(lists);
        }
        self.pause(CONFLICT_MS_MAX).await;
        let writes_count = self.rng.random_range(1..=reads.len());
        let tokens: Vec<_> = (0..writes_count).map(|_| self.workload.next_token()).collect();
        self.execute_one(Request::check_and_set(&reads, values, &tokens)).await;
        Some(())
    }

    /// Checks that `EXEC` fails if a key existed after `WATCH`, and was missing before `MULTI`. This depends on
    /// no clock, and also holds if the key is evicted. Returns `None` if it ended before `EXEC`.
    async fn watch_expiring_key(&mut self) -> Option<()> {
        let mut key = self.workload.list_key(self.database, self.workload.next_token());
        key.name += ":expiring";
        let ttl_ms = self.rng.random_range(TTL_MS);
        self.call(command(&["SET", &key.name, "v", "PX", &ttl_ms.to_string()])).await?;
        self.call(command(&["WATCH", &key.name])).await?;
        let read_ttl = command(&["PTTL", &key.name]);
        let Value::Integer(left_ms @ 0..) = self.call(read_ttl.clone()).await? else { return None };
        // No longer, so that the expired key is often still stored.
        self.transport.sleep(Duration::from_millis(left_ms.unsigned_abs().min(ttl_ms) + 2)).await;
        self.call(read_ttl).await.filter(|reply| *reply == MISSING)?;
        let request = Request::multi_after_watch(self.draw_steps());
        match self.execute_one(request).await {
            Completion::Done { at, .. } => self.workload.record_problem(format!(
                "{WrongReply} EXEC succeeded after a watched key had expired: {key}, at {at}"
            )),
            outcome => {
                self.workload.state.lock().expired_watches_count += u64::from(outcome == aborted());
            }
        }
        Some(())
    }

    fn draw_request(&mut self) -> Request {
        let (form, steps) = match self.rng.random_range(0..14) {
            0..2 => return Request::single(self.draw_step()),
            2 => return Request::get_many(self.draw_reads()),
            3..6 => return Request::multi(self.draw_steps()),
            6 => (Form::EvalReadOnly, self.draw_reads()),
            7..10 if self.digest.is_some() => (Form::EvalSha, self.draw_steps()),
            _ => (Form::Eval, self.draw_steps()),
        };
        let script = self.digest.as_deref().filter(|_| form == Form::EvalSha).unwrap_or(SCRIPT);
        // In the sharded database, a declared key selects the partition.
        let declared_count_min = usize::from(self.workload.is_sharded(self.database));
        let declared_count = self.rng.random_range(declared_count_min..=steps.len());
        Request::script(form, script, steps, declared_count)
    }

    fn draw_step(&mut self) -> Step {
        let number = self.rng.random_range(self.workload.active_lists(self.database));
        let key = self.workload.list_key(self.database, number);
        match self.rng.random() {
            true => Step::Read(key),
            false => Step::Append(key, self.workload.next_token()),
        }
    }

    fn draw_steps(&mut self) -> Vec<Step> {
        (0..self.rng.random_range(1..=STEPS_COUNT_MAX)).map(|_| self.draw_step()).collect()
    }

    /// Returns reads of distinct lists.
    fn draw_reads(&mut self) -> Vec<Step> {
        let numbers = self.workload.active_lists(self.database);
        let mut reads: Vec<_> =
            numbers.map(|it| Step::Read(self.workload.list_key(self.database, it))).collect();
        reads.shuffle(&mut self.rng);
        reads.truncate(self.rng.random_range(1..reads.len()));
        reads
    }

    async fn execute_one(&mut self, request: Request) -> Completion {
        self.execute(vec![request]).await.pop().expect("each request has an outcome")
    }

    /// Sends requests as one pipeline, and records them with their outcomes.
    async fn execute(&mut self, requests: Vec<Request>) -> Vec<Completion> {
        let commands: Vec<_> = requests.iter().flat_map(|it| it.commands.clone()).collect();
        let invoked = self.now_us();
        let mut replies = self.exchange(&commands).await;
        let (at, client, mut pipeline) = (self.now_us(), self.number, Vec::new());
        for request in requests {
            let mut outcome = Completion::Unknown;
            if let Some(replies) = &mut replies {
                let own: Vec<_> = replies.drain(..request.commands.len()).collect();
                match request.parse_outcome(&own, at) {
                    Some(parsed) => outcome = parsed,
                    None => self.record_unexpected(&request.commands, &own),
                }
            }
            let (label, steps) = (request.label(), request.steps);
            pipeline.push(Transaction { client, label, steps, invoked, outcome });
        }
        let outcomes = pipeline.iter().map(|it| it.outcome.clone()).collect();
        self.workload.record(pipeline);
        outcomes
    }

    /// Sends a command that is not part of the history. Returns its reply, unless it failed.
    async fn call(&mut self, command: Command) -> Option<Value> {
        let commands = [command];
        let mut replies = self.exchange(&commands).await?;
        let [Value::Error(text)] = replies.as_slice() else { return replies.pop() };
        if parse_error(text).is_none() {
            self.record_unexpected(&commands, &replies);
        }
        None
    }

    async fn exchange(&mut self, commands: &[Command]) -> Option<Vec<Value>> {
        let replies = self.transport.exchange(commands).await;
        self.is_connected &= replies.is_some();
        replies
    }

    fn record_unexpected(&self, commands: &[Command], replies: &[Value]) {
        let (database, at) = (self.database, self.now_us());
        self.workload.record_problem(format!(
            "{WrongReply} unexpected reply in database {database} at {at}: {replies:?} to {commands:?}"
        ));
    }

    fn now_us(&self) -> u64 {
        u64::try_from(self.transport.now().as_micros()).expect("the elapsed time fits into u64")
    }
}

const fn is_done(outcome: &Completion) -> bool {
    matches!(outcome, Completion::Done { .. })
}
