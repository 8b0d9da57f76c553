//! Writes through a cluster to a database, in simulated time: each acknowledged operation is written exactly once, and each
//! with an unknown outcome at most once, while producers, workers, nodes and connections fail.
//!
//! `SCALE=10` adds runs, and `FROM=50` sets the first seed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, join_all, ready};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use scatterhoard_client::{Cluster as Client, Error};
use scatterhoard_pending::{Answer, BucketNumber, DeadLetterSelection, Query, Reply, Request};
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{App, AppContext, Cluster, Port, ProcessState, getrandom};
use scatterhoard_writes::{Transport, Worker, Writes};
use tokio::time::sleep;

use database::{Database, DatabaseCounts, DatabaseFaults};
use operations::{BUCKETS_COUNT, OperationCounts, Operations};

use super::random::number;

mod database;
mod operations;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Default number of runs.
const SEEDS_COUNT: u64 = 4;
/// Minimum number of runs for the coverage check.
const SEEDS_COUNT_FOR_COVERAGE: u64 = 60;

const NODES_COUNT: usize = 3;

/// The client host of the database.
const DATABASE_HOST: usize = 2;

/// Concurrent calls of a producer.
const CALLS_COUNT: usize = 4;

/// Faults until the totals are checked.
const FAULTS_COUNT: usize = 6;

/// Longer than the timeouts of all calls of a producer.
const CALL_MAX: Duration = Duration::from_secs(5);

struct Run {
    cluster: Cluster,
    seed: u64,
    rng: StdRng,
    database: Database,
    operations: Operations,
    is_producing: Arc<AtomicBool>,
    /// Replicas of a partition.
    replicas: u8,
    processes: Vec<Process>,
    processes_count: u64,
    /// Confirms that everything is written.
    monitor: App,
}

/// A producer or a worker.
struct Process {
    app: App,
    role: Role,
    /// Differs after a restart. 0 while it does not run.
    number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Producer,
    Worker,
}

/// Connects to the cluster, with any timeout: a request that is repeated on another connection may arrive twice.
async fn connect(context: &AppContext) -> Client {
    loop {
        let mut config = context.config();
        config.request_timeout = MS * rand::rng().random_range(500..4000);
        match Client::connect_with(config).await {
            Ok(client) => return client,
            Err(_) => sleep(100 * MS).await,
        }
    }
}

/// The state of a producer.
struct Producer {
    /// Number of the process.
    process: u64,
    operations: Operations,
    database: Database,
    is_producing: Arc<AtomicBool>,
}

impl Producer {
    /// Main function.
    async fn run(self, context: AppContext) {
        let transport = StaleRequests { client: connect(&context).await, last: Mutex::default() };
        let builder = Writes::builder(transport).timeout(CALL_MAX);
        let builder = match self.process % 2 {
            0 => builder.wait_when_full(),
            _ => builder.write_directly_when_full(Arc::new(self.database.clone())),
        };
        let (writes, producer, context) = (builder.build(), Arc::new(self), Arc::new(context));
        for _ in 0..CALLS_COUNT {
            let (producer, context) = (Arc::clone(&producer), Arc::clone(&context));
            tokio::spawn(producer.write_continuously(writes.clone(), context));
        }
        std::future::pending().await
    }

    async fn write_continuously(self: Arc<Self>, writes: Writes, context: Arc<AppContext>) {
        loop {
            if self.is_producing.load(Ordering::Relaxed) {
                let now = || context.now();
                let number = self.operations.execute(&writes, self.process, now).await;
                if number % 8 == 1 {
                    self.operations.check_load(number, &writes, &self.database).await;
                }
            }
            let pause = MS * rand::rng().random_range(5..100);
            sleep(pause).await;
        }
    }
}

/// A producer's access to the cluster, which also sends requests that are out of sequence. Buckets must refuse them. The
/// simulated network delays a request for so long too rarely.
struct StaleRequests {
    client: Client,
    /// The last applied write of each bucket.
    last: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl StaleRequests {
    /// Sends an applied request again, with its old sequence number or after a gap. Ignores the reply.
    fn resend(&self, bucket: &str, request: &[u8]) {
        let mut request = Request::decode(request).expect("encoded by the library");
        if let Request::Write { sequence, .. } = &mut request
            && rand::rng().random()
        {
            *sequence += 1_000_000;
        }
        let (client, bucket, mut encoded) = (self.client.clone(), bucket.to_owned(), Vec::new());
        request.encode(&mut encoded);
        tokio::spawn(async move { client.request(&bucket, &encoded).await });
    }
}

impl Transport for StaleRequests {
    fn request<'a>(
        &'a self,
        bucket: &'a str,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        Box::pin(async move {
            let reply = self.client.request(bucket, request).await?;
            if let Ok(Reply::Written(_)) = Reply::decode(&reply) {
                let older = self.last.lock().insert(bucket.to_owned(), request.to_vec());
                if let Some(older) = older.filter(|_| rand::rng().random_ratio(1, 20)) {
                    self.resend(bucket, &older);
                }
            }
            Ok(reply)
        })
    }

    fn query<'a>(
        &'a self,
        bucket: &'a str,
        query: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        self.client.query(bucket, query)
    }
}

/// A worker's access to the buckets that are used. The requests to all others would take most of the time.
struct UsedBuckets(Client);

impl Transport for UsedBuckets {
    fn request<'a>(
        &'a self,
        bucket: &'a str,
        request: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        let mut used = BucketNumber::all().take(BUCKETS_COUNT.into());
        if used.any(|number| bucket_name(number) == bucket) {
            return self.0.request(bucket, request);
        }
        let mut reply = Vec::new();
        Reply::Busy { until_ms: u64::MAX }.encode(&mut reply);
        ready(Ok(reply.into())).boxed()
    }

    fn query<'a>(
        &'a self,
        bucket: &'a str,
        query: &'a [u8],
    ) -> BoxFuture<'a, Result<Bytes, Error>> {
        self.0.query(bucket, query)
    }
}

fn bucket_name(number: BucketNumber) -> String {
    format!("default:{}", number.number())
}

/// Main function of a worker.
async fn work(context: AppContext, database: Database) {
    let writes = Writes::builder(UsedBuckets(connect(&context).await)).build();
    let worker = Worker::builder(&writes, database).table("posts").table("feeds");
    let _worker = worker.period(500 * MS).lease(2 * SECOND).rows_max(5).concurrency(16).start();
    std::future::pending().await
}

/// Returns after all operations are written, also those that the database had rejected.
async fn wait_until_written(context: AppContext) {
    let client = connect(&context).await;
    loop {
        let buckets = BucketNumber::all()
            .take(BUCKETS_COUNT.into())
            .map(|number| is_written(&client, number));
        if join_all(buckets).await.into_iter().all(|is_written| is_written == Some(true)) {
            return;
        }
        sleep(200 * MS).await;
    }
}

/// Retries the dead letters of a bucket. Returns true if there is nothing to write; `None` if there was no answer.
async fn is_written(client: &Client, number: BucketNumber) -> Option<bool> {
    let (bucket, mut query, mut retry) = (bucket_name(number), vec![], vec![]);
    Query::Statistics.encode(&mut query);
    let answer = client.query(&bucket, &query).await.ok()?;
    let Ok(Answer::Statistics(statistics)) = Answer::decode(&answer) else {
        panic!("no statistics: {answer:?}")
    };
    if statistics.dead_letters_count > 0 {
        Request::Retry(DeadLetterSelection::All).encode(&mut retry);
        client.request(&bucket, &retry).await.ok()?;
        return Some(false);
    }
    Some(statistics.rows_count == 0)
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        // With one replica, a restart loses partitions.
        let replicas = if rng.random_range(0..4) == 0 { 1 } else { 3 };
        let builder = Cluster::builder(NODES_COUNT).partitions(2).replicas(replicas).clients(1);
        let mut cluster =
            builder.replace_after(60 * SECOND).slow_links(has_slow_links(seed)).build(3000 + seed);
        let database = Database::start(&mut cluster, DATABASE_HOST, rng.random());
        let roles = [Role::Producer, Role::Producer, Role::Worker, Role::Worker];
        let processes = roles.map(|role| Process { app: cluster.add_app_host(), role, number: 0 });
        let monitor = cluster.add_app_host();
        Self {
            cluster,
            seed,
            rng,
            database,
            operations: Operations::default(),
            is_producing: Arc::default(),
            replicas,
            processes: processes.into(),
            processes_count: 0,
            monitor,
        }
    }

    /// Executes operations during faults, then ends all faults, and checks the totals.
    fn run_round(&mut self) {
        self.is_producing.store(true, Ordering::Relaxed);
        if self.rng.random_range(0..4) == 0 {
            self.limit_pending("10kb");
        }
        self.database.set_rejected(if self.rng.random() { 100 } else { 0 });
        let reshaper =
            (self.seed % 2 == 1).then(|| self.cluster.reshape_continuously(self.seed, 2 * SECOND));
        for _ in 0..FAULTS_COUNT {
            self.inject_fault();
            let duration = MS * self.rng.random_range(10..3000);
            self.cluster.wait(duration);
            // Otherwise, the fault continues during the next one.
            if self.rng.random_range(0..3) > 0 {
                self.repair();
            }
        }
        drop(reshaper);
        self.repair();
        self.cluster.wait_stable();
        self.limit_pending("64mb");
        self.database.set_rejected(0);
        self.is_producing.store(false, Ordering::Relaxed);
        let processes: Vec<_> = self.processes.iter().map(|process| process.number).collect();
        let operations = self.operations.clone();
        self.cluster.wait_until("all calls return", |_| operations.open_count(&processes) == 0);
        let written = self.cluster.launch(self.monitor, wait_until_written);
        self.cluster.wait_task(&written);
        self.operations.check(&self.database);
    }

    fn inject_fault(&mut self) {
        let node = self.rng.random_range(1..=NODES_COUNT);
        let at = self.rng.random_range(0..self.processes.len());
        let app = self.processes[at].app;
        match self.rng.random_range(0..20) {
            0 => self.cluster.split_app(node, app),
            1 => self.cluster.cut_to_app(node, app),
            2 => self.cluster.hold_app(node, app),
            3 | 4 => {
                let latency = MS * self.rng.random_range(100..4000);
                self.cluster.slow_down_app(app, latency);
            }
            5 => self.cluster.pause_app(app),
            6 | 7 => self.kill(at),
            8 | 9 => self.stop_after_commit(),
            10 => self.cluster.isolate(node),
            11 => self.cluster.hold(node),
            12 => self.cluster.pause(node),
            13 => self.cluster.starve(node, 100 * MS),
            14 => {
                if let Some(node) = self.cluster.wait_for_ack(SECOND) {
                    self.cluster.pause(node);
                }
            }
            15..=17 if self.replicas > 1 && self.cluster.tolerates_one_loss() => {
                match self.rng.random() {
                    true => self.cluster.crash(node),
                    false => self.cluster.kill(node),
                }
            }
            _ => {
                let faults = DatabaseFaults {
                    latency_ms_max: *[5, 50, 3000].choose(&mut self.rng).expect("there are some"),
                    lost_permille: *[0, 100, 1000].choose(&mut self.rng).expect("there are some"),
                };
                self.cluster.record_event(format!("{faults:?}"));
                self.database.set_faults(faults);
            }
        }
    }

    /// Kills or suspends a worker directly after a commit, before it has the reply.
    fn stop_after_commit(&mut self) {
        let until = self.cluster.elapsed() + SECOND;
        let before = self.database.counts().commits;
        while self.database.counts().commits == before && self.cluster.elapsed() < until {
            self.cluster.wait(MS);
        }
        let is_killed = self.rng.random();
        for at in 0..self.processes.len() {
            if self.processes[at].role == Role::Worker {
                match is_killed {
                    true => self.kill(at),
                    false => self.cluster.pause_app(self.processes[at].app),
                }
            }
        }
    }

    fn kill(&mut self, at: usize) {
        self.processes[at].number = 0;
        self.cluster.kill_app(self.processes[at].app);
    }

    /// Ends all faults, and starts the processes that do not run.
    fn repair(&mut self) {
        self.cluster.heal();
        self.database.set_faults(DatabaseFaults::NONE);
        for node in 1..=NODES_COUNT {
            self.cluster.resume(node);
            match self.cluster.process_state(node) {
                ProcessState::Joining | ProcessState::Member => {}
                _ => self.cluster.restart(node),
            }
        }
        for at in 0..self.processes.len() {
            self.cluster.resume_app(self.processes[at].app);
            if self.processes[at].number == 0 {
                self.start(at);
            }
        }
    }

    fn start(&mut self, at: usize) {
        self.processes_count += 1;
        let (number, database) = (self.processes_count, self.database.clone());
        let Process { app, role, .. } = self.processes[at];
        self.processes[at].number = number;
        match role {
            Role::Producer => {
                let producer = Producer {
                    process: number,
                    operations: self.operations.clone(),
                    database,
                    is_producing: Arc::clone(&self.is_producing),
                };
                self.cluster.launch(app, move |context| producer.run(context));
            }
            Role::Worker => {
                self.cluster.launch(app, move |context| work(context, database));
            }
        }
    }

    /// Sets the memory limit for pending operations on all nodes.
    fn limit_pending(&mut self, limit: &str) {
        for node in 1..=NODES_COUNT {
            let connection = self.cluster.open_connection(node, Port::AnyKey);
            let command = format!("CONFIG SET pending-max {limit}");
            assert_eq!(self.cluster.send_command(&connection, &command), "OK");
        }
    }

    /// Loses the majority of the replicas of each partition, or all of them, while nothing is pending.
    fn lose_quorum(&mut self) {
        self.cluster.wait_stable();
        self.cluster.wait_converged();
        let node = self.rng.random_range(1..=NODES_COUNT);
        let other = 1 + node % NODES_COUNT;
        let lost = if self.replicas == 1 { vec![node] } else { vec![node, other] };
        lost.iter().for_each(|&node| self.cluster.kill(node));
        self.cluster.wait(SECOND);
        lost.iter().for_each(|&node| self.cluster.restart(node));
        self.cluster.wait_stable();
    }
}

type PlannedEvent = (&'static str, fn(&OperationCounts, &DatabaseCounts) -> bool);

/// The effects of the faults. Further seeds are run until all have occurred.
const PLANNED: [PlannedEvent; 6] = [
    ("an operation in doubt is not written", |it, _| it.in_doubt > it.in_doubt_written),
    ("an operation in doubt is written", |it, _| it.in_doubt_written > 0),
    ("a worker repeats a batch", |_, it| it.unknown_commits > 0),
    ("a worker loses its lease", |_, it| it.fenced > 0),
    ("a row becomes a dead letter", |_, it| it.rejected_rows > 0),
    ("the queue is full", |_, it| it.direct_writes > 0),
];

/// Runs a single seed, for `scripts/mutants` and for debugging.
#[test]
fn the_run_of_one_seed_passes() {
    run_seed(super::random::single_seed());
}

fn run_seed(seed: u64) -> (OperationCounts, DatabaseCounts) {
    println!("replay: SEED={seed} cargo test --test simulated write_behind::the_run");
    getrandom::run_seeded(seed, move || {
        let mut run = Run::new(seed);
        run.repair();
        run.run_round();
        run.lose_quorum();
        run.run_round();
        let counts = run.operations.check(&run.database);
        let elapsed = run.cluster.elapsed();
        println!("seed {seed}: {counts:?}, {:?}, {elapsed:?}", run.database.counts());
        assert!(counts.acknowledged > 100, "too few operations were acknowledged");
        if run.replicas > 1 {
            crate::random::assert_overlap(&run.cluster);
        }
        (counts, run.database.counts())
    })
}

/// Repeats the run of one seed with further ones.
mod long {
    use super::*;

    #[test]
    fn random_faults_cause_no_lost_and_no_repeated_write() {
        let from = number("FROM").unwrap_or(0);
        let count = scatterhoard_scale::runs(SEEDS_COUNT, 200);
        let mut untested = PLANNED.to_vec();
        for seed in from..from + count.max(SEEDS_COUNT_FOR_COVERAGE) {
            if seed >= from + count && untested.is_empty() {
                break;
            }
            let (operations, database) = run_seed(seed);
            untested.retain(|(_, has_occurred)| !has_occurred(&operations, &database));
        }
        let untested: Vec<_> = untested.iter().map(|(event, _)| event).collect();
        assert!(untested.is_empty(), "not tested: {untested:?}");
    }
}
