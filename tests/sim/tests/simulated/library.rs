//! Caches of the client library in applications of simulated clusters: under all faults, no read exceeds the
//! staleness bound, and every call returns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use scatterhoard_check::history::{Action, Answer, Operation, Pending};
use scatterhoard_check::staleness::values_read;
use scatterhoard_client::Error;
use scatterhoard_client::cache::{Cache, WriteError};
use scatterhoard_client::level::{HoardLevel, LevelConfig};
use scatterhoard_sim::random_run::has_slow_links;
use scatterhoard_sim::{App, AppContext, Appenders, Cluster, Port, ProcessState, Task};
use tokio::time::{Instant, sleep};

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// Maximum staleness of a cached value.
const BOUND: Duration = Duration::from_millis(200);

/// Consecutive reads of one key before other tasks run.
const BURST: usize = 20;

type Strings = Cache<String, String>;

/// Number of reads by an application.
#[derive(Clone, Copy, Debug, Default)]
struct Reads {
    /// All successful reads.
    count: u64,
    /// Reads from the near cache in the process.
    near: u64,
}

/// The source behind the caches; `None`: the cluster itself is authoritative.
type Source = Option<Arc<Mutex<BTreeMap<String, String>>>>;

/// A function that an application runs.
type Work<T> = Box<dyn FnOnce(AppContext) -> BoxFuture<'static, T>>;

/// Creates three nodes with one partition, and two applications. Also returns the leader.
fn create_cluster(seed: u64) -> (Cluster, usize, App, App) {
    let mut cluster = Cluster::builder(3).partitions(1).replace_after(60 * SECOND).build(seed);
    let leader = cluster.leader_of("k");
    let (reader, writer) = (cluster.add_app_host(), cluster.add_app_host());
    (cluster, leader, reader, writer)
}

/// Creates a cache with a near cache and the cluster.
async fn cache(context: &AppContext) -> Strings {
    let level = loop {
        let mut level = LevelConfig::new([""; 0]).max_staleness(BOUND);
        level.connections = context.config();
        match HoardLevel::connect(level).await {
            Ok(level) => break level,
            Err(_) => sleep(100 * MS).await,
        }
    };
    let cache = Cache::builder("c").near_bytes(1 << 20).cluster(Arc::new(level)).seed(1).forever();
    cache.build().expect("it has both levels")
}

/// Reads keys continuously for this time, each in its own task.
fn read_continuously(keys: &'static [&'static str], source: Source, time: Duration) -> Work<Reads> {
    let work = move |context: AppContext| async move {
        let until = Instant::now() + time;
        let cache = cache(&context).await;
        let (context, count) = (Arc::new(context), Arc::new(AtomicU64::new(0)));
        let tasks = keys.iter().map(|key| Reader {
            context: Arc::clone(&context),
            cache: cache.clone(),
            key: (*key).to_owned(),
            source: source.clone(),
            count: Arc::clone(&count),
            last: None,
        });
        let tasks: Vec<_> = tasks.map(|reader| tokio::spawn(reader.run(until))).collect();
        for ended in join_all(tasks).await {
            ended.expect("no read panics");
        }
        Reads { count: count.load(Ordering::Relaxed), near: cache.stats().counts().near.hits }
    };
    Box::new(move |context| work(context).boxed())
}

/// Reads one key.
struct Reader {
    context: Arc<AppContext>,
    cache: Strings,
    key: String,
    source: Source,
    count: Arc<AtomicU64>,
    /// Time and value of the last recorded read.
    last: Option<(u64, Option<Bytes>)>,
}

impl Reader {
    async fn run(mut self, until: Instant) {
        while Instant::now() < until {
            for _ in 0..BURST {
                let invoked = self.context.now();
                if let Some(found) = self.read().await {
                    self.count.fetch_add(1, Ordering::Relaxed);
                    self.note(invoked, found);
                }
            }
            sleep(MS).await;
        }
    }

    async fn read(&self) -> Option<Option<Bytes>> {
        let found = match &self.source {
            None => self.cache.get(&self.key).await.ok()?,
            Some(source) => {
                let (source, key) = (Arc::clone(source), self.key.clone());
                let loader = async move || {
                    let found = source.lock().get(&key).cloned();
                    // Leaves time for a write and its invalidation in between.
                    let duration = MS * rand::rng().random_range(1..40);
                    sleep(duration).await;
                    Ok::<_, Error>(found)
                };
                self.cache.get_or_load(&self.key, loader).await.ok()?
            }
        };
        Some(found.map(|value| Bytes::from((*value).clone())))
    }

    /// Records a read, unless an identical one was recorded at the same simulated time.
    fn note(&mut self, invoked: u64, found: Option<Bytes>) {
        let now = self.context.now();
        let read = Some((now, found.clone()));
        if invoked < now || self.last != read {
            let pending = self.context.begin(Action::get(self.key.clone()), invoked);
            pending.done(Answer::Value(found), now);
            self.last = read;
        }
    }
}

/// Writes keys continuously for this time, always with new values, and sometimes deletes them. Returns the
/// number of acknowledged writes.
fn write_continuously(
    keys: &'static [&'static str],
    source: Source,
    time: Duration,
) -> Work<usize> {
    let work = move |context: AppContext| async move {
        let until = Instant::now() + time;
        let cache = cache(&context).await;
        let mut acked = 0;
        for (count, key) in keys.iter().cycle().enumerate() {
            if Instant::now() >= until {
                break;
            }
            let value = (count % 7 != 6).then(|| format!("w{count}"));
            acked += usize::from(write(&context, &cache, key, value, &source).await);
            sleep(30 * MS).await;
        }
        acked
    };
    Box::new(move |context| work(context).boxed())
}

/// Writes or deletes one key. Returns true if it was acknowledged.
async fn write(
    context: &AppContext,
    cache: &Strings,
    key: &str,
    value: Option<String>,
    source: &Source,
) -> bool {
    let key = key.to_owned();
    let action = match &value {
        Some(value) => Action::set(key.clone(), value.clone()),
        None => Action::Delete { key: key.clone().into() },
    };
    let pending = context.begin(action, context.now());
    let result = match (source, value) {
        (None, Some(value)) => match cache.set(&key, value).await {
            Ok(()) => Ok(()),
            Err(WriteError::Cluster(error)) => Err(error),
            Err(other) => panic!("{other}"),
        },
        (None, None) => cache.remove(&key).await.map(drop),
        (Some(source), value) => {
            match value {
                Some(value) => source.lock().insert(key.clone(), value),
                None => source.lock().remove(&key),
            };
            cache.remove(&key).await.map(drop)
        }
    };
    record_write(pending, result, source.is_some(), context.now())
}

/// Records the outcome of a write. A value in the source counts as written, even if the invalidation failed.
fn record_write(pending: Pending, result: Result<(), Error>, is_in_source: bool, now: u64) -> bool {
    match result {
        Ok(()) => pending.done(Answer::Done, now),
        Err(Error::NotDone(_) | Error::Refused { .. }) if !is_in_source => pending.refused(now),
        Err(_) => return false,
    }
    true
}

/// Sets a key from a new application. The write must be acknowledged.
#[track_caller]
fn set(cluster: &mut Cluster, writer: App, key: &'static str, value: &'static str) {
    let work = async move |context: AppContext| {
        let cache = cache(&context).await;
        write(&context, &cache, key, Some(value.to_owned()), &None).await
    };
    let written = cluster.launch(writer, work);
    assert!(cluster.wait_task(&written), "it was acknowledged");
}

/// Starts to read, and waits until the near cache serves the reads.
fn start_reading(
    cluster: &mut Cluster,
    reader: App,
    keys: &'static [&'static str],
    time: Duration,
) -> Task<Reads> {
    let running = cluster.launch(reader, read_continuously(keys, None, time));
    cluster.wait(SECOND);
    running
}

/// Waits until the reads end, and checks all of them. Returns their number.
#[track_caller]
fn check_reads(cluster: &mut Cluster, running: &Task<Reads>) -> Reads {
    let reads = cluster.wait_task(running);
    cluster.assert_fresh(BOUND);
    assert!(reads.near > reads.count / 4, "{reads:?}: it was about copies");
    reads
}

/// Reads a key from the cluster in a new application.
fn read_from_cluster(cluster: &mut Cluster, app: App, key: &'static str) -> Option<String> {
    let work = async move |context: AppContext| {
        let found = cache(&context).await.get(&key.to_owned()).await.expect("the cluster answers");
        found.map(|value| (*value).clone())
    };
    let running = cluster.launch(app, work);
    cluster.wait_task(&running)
}

#[test]
fn a_write_by_another_application_invalidates_cached_values() {
    let (mut cluster, _, reader, writer) = create_cluster(71);
    set(&mut cluster, writer, "k", "old");
    let reads = start_reading(&mut cluster, reader, &["k"], 3 * SECOND);
    set(&mut cluster, writer, "k", "new");
    let acked = cluster.elapsed();
    let reads = check_reads(&mut cluster, &reads);
    assert!(reads.near > reads.count * 9 / 10, "{reads:?}: nearly all were copies");
    let history = cluster.history();
    let late = |read: &&Operation| u128::from(read.invoked) > (acked + 50 * MS).as_nanos();
    let old = history.iter().filter(late).flat_map(values_read);
    assert_eq!(
        old.filter(|(_, value)| *value != Some(&Bytes::from("new"))).count(),
        0,
        "it was told at once"
    );
}

#[test]
fn an_application_isolated_from_the_leader_stops_serving_cached_values_within_the_bound() {
    for one_way in [true, false] {
        let (mut cluster, leader, reader, writer) = create_cluster(72);
        set(&mut cluster, writer, "k", "old");
        let reads = start_reading(&mut cluster, reader, &["k"], 12 * SECOND);
        match one_way {
            true => cluster.cut_to_app(leader, reader),
            false => cluster.split_app(leader, reader),
        }
        set(&mut cluster, writer, "k", "new");
        cluster.wait(2 * SECOND);
        cluster.heal();
        check_reads(&mut cluster, &reads);
        assert_eq!(read_from_cluster(&mut cluster, reader, "k"), Some("new".to_owned()));
    }
}

#[test]
fn a_leader_crash_before_an_invalidation_causes_no_stale_reads() {
    let (mut cluster, leader, reader, writer) = create_cluster(73);
    set(&mut cluster, writer, "k", "old");
    let reads = start_reading(&mut cluster, reader, &["k"], 12 * SECOND);
    // The leader's acknowledgement reaches the writer, but its invalidation does not reach the reader.
    cluster.cut_to_app(leader, reader);
    set(&mut cluster, writer, "k", "new");
    cluster.crash(leader);
    cluster.heal();
    cluster.wait_until("another leads", |cluster| cluster.leader_of("k") != leader);
    check_reads(&mut cluster, &reads);
    assert_eq!(read_from_cluster(&mut cluster, reader, "k"), Some("new".to_owned()));
}

#[test]
fn delayed_and_reordered_invalidations_cause_no_stale_reads() {
    let (mut cluster, leader, reader, writer) = create_cluster(74);
    let time = 16 * SECOND;
    let reads = start_reading(&mut cluster, reader, &["k", "j"], time);
    let writes = cluster.launch(writer, write_continuously(&["k", "j"], None, time));
    cluster.wait(SECOND);
    // One longer than the staleness bound, and one shorter.
    for latency in [150 * MS, 60 * MS] {
        cluster.slow_down_app(reader, latency);
        cluster.wait(2 * SECOND);
        cluster.heal();
        cluster.wait(SECOND);
    }
    for _ in 0..3 {
        cluster.hold_app(leader, reader);
        cluster.wait(300 * MS);
        cluster.heal();
        cluster.wait(300 * MS);
    }
    assert!(cluster.wait_task(&writes) > 100);
    check_reads(&mut cluster, &reads);
}

#[test]
fn a_resumed_application_serves_no_stale_values() {
    let (mut cluster, _, reader, writer) = create_cluster(75);
    set(&mut cluster, writer, "k", "old");
    let reads = start_reading(&mut cluster, reader, &["k"], 6 * SECOND);
    cluster.pause_app(reader);
    set(&mut cluster, writer, "k", "new");
    cluster.wait(2 * SECOND);
    cluster.resume_app(reader);
    check_reads(&mut cluster, &reads);
}

#[test]
fn leader_changes_cause_no_stale_reads() {
    let (mut cluster, leader, reader, writer) = create_cluster(76);
    let reads = start_reading(&mut cluster, reader, &["k"], 12 * SECOND);
    let writes = cluster.launch(writer, write_continuously(&["k"], None, 10 * SECOND));
    cluster.wait(SECOND);
    cluster.leave(leader);
    cluster.wait_until("another leads", |cluster| cluster.leader_of("k") != leader);
    assert!(cluster.wait_task(&writes) > 100);
    check_reads(&mut cluster, &reads);
}

#[test]
fn a_cache_on_the_any_key_port_fails_over_to_the_next_address() {
    let faults: [fn(&mut Cluster, usize); 4] =
        [Cluster::kill, Cluster::crash, Cluster::pause, Cluster::isolate];
    let targets = [(Port::AnyKey, 0), (Port::AnyKey, 1), (Port::Cluster, 2)];
    for (fault, (port, database)) in faults.into_iter().zip(targets.into_iter().cycle()) {
        let (mut cluster, _, reader, writer) = create_cluster(78);
        [reader, writer].iter().for_each(|&app| cluster.set_app_target(app, port, database));
        set(&mut cluster, writer, "k", "old");
        cluster.wait_stable();
        let reading = cluster.launch(reader, async |context: AppContext| {
            let cache = cache(&context).await;
            wait_for_near_hit(&cache, "old").await;
            wait_for_near_hit(&cache, "new").await;
        });
        cluster.wait(SECOND);
        fault(&mut cluster, 1);
        cluster.wait(5 * SECOND);
        assert!(!reading.is_done());
        set(&mut cluster, writer, "k", "new");
        cluster.wait_task(&reading);
        assert_eq!(super::databases::send(&mut cluster, (2, database), "EXISTS c:k"), "1");
    }
}

#[test]
fn caches_that_prefer_the_leader_follow_it_without_an_error_or_a_stale_read() {
    let (mut cluster, _, reader, writer) = create_cluster(79);
    for app in [reader, writer] {
        cluster.set_app_target(app, Port::AnyKey, 1);
        cluster.prefer_leader(app);
    }
    set(&mut cluster, writer, "k", "old");
    let first_leader = super::databases::leader_of(&mut cluster, 1);
    let time = 110 * SECOND;
    let reads = start_reading(&mut cluster, reader, &["k"], time);
    let writes = cluster.launch(writer, async move |context: AppContext| {
        let until = Instant::now() + time;
        let cache = cache(&context).await;
        for count in (0..).take_while(|_| Instant::now() < until) {
            assert!(write(&context, &cache, "k", Some(format!("w{count}")), &None).await);
            sleep(30 * MS).await;
        }
    });
    let assert_direct_after = |cluster: &mut Cluster, time| {
        cluster.wait(time);
        let before = super::leader_hints::forwarded_count(cluster);
        cluster.wait(2 * SECOND);
        assert_eq!(super::leader_hints::forwarded_count(cluster), before);
    };
    assert_direct_after(&mut cluster, SECOND);
    let before = super::leader_hints::forwarded_count(&mut cluster);
    cluster.http(first_leader, "POST", "/api/release-leaderships");
    assert_direct_after(&mut cluster, 100 * SECOND);
    assert!(super::leader_hints::forwarded_count(&mut cluster) > before, "the leader has changed");
    cluster.wait_task(&writes);
    check_reads(&mut cluster, &reads);
}

#[test]
fn caches_on_both_ports_share_the_database_of_hoard_shard() {
    let mut cluster = Cluster::builder(3).config(super::sharded_database::standalone()).build(6910);
    assert_eq!(cluster.shard(1, 1), Ok(()));
    let writer = cluster.add_app_host();
    cluster.set_app_target(writer, Port::AnyKey, 1);
    set(&mut cluster, writer, "k", "old");
    let readers =
        [(Port::AnyKey, 1), (Port::Cluster, 1), (Port::Cluster, 0)].map(|(port, database)| {
            let reader = cluster.add_app_host();
            cluster.set_app_target(reader, port, database);
            cluster.launch(reader, async |context: AppContext| {
                let cache = cache(&context).await;
                wait_for_near_hit(&cache, "old").await;
                wait_for_near_hit(&cache, "new").await;
            })
        });
    cluster.wait(SECOND);
    set(&mut cluster, writer, "k", "new");
    readers.iter().for_each(|reading| cluster.wait_task(reading));
}

async fn wait_for_near_hit(cache: &Strings, expected: &str) {
    loop {
        let hits = cache.stats().counts().near.hits;
        let found = cache.get("k").await.ok().flatten();
        if found.is_some_and(|it| *it == expected) && cache.stats().counts().near.hits > hits {
            return;
        }
        sleep(10 * MS).await;
    }
}

#[test]
fn another_application_loads_after_the_lease_holder_is_killed() {
    const CALLERS: usize = 50;
    let (mut cluster, _, lease_holder, one) = create_cluster(77);
    let other = cluster.add_app_host();
    let loads = Arc::new(AtomicU64::new(0));
    let load_forever = {
        let loads = Arc::clone(&loads);
        async move |context: AppContext| {
            let cache = cache(&context).await;
            let loader = async move || {
                loads.fetch_add(1, Ordering::Relaxed);
                std::future::pending::<Result<Option<String>, Error>>().await
            };
            let _never = cache.get_or_load("cold", loader).await;
        }
    };
    let _never = cluster.launch(lease_holder, load_forever);
    cluster.wait_until("it loads", |_| loads.load(Ordering::Relaxed) == 1);
    let callers = [one, other].map(|app| {
        let loads = Arc::clone(&loads);
        cluster.launch(app, async move |context: AppContext| {
            let cache = cache(&context).await;
            let calls = (0..CALLERS).map(|_| {
                let (cache, loads) = (cache.clone(), Arc::clone(&loads));
                tokio::spawn(async move {
                    let loader = async move || {
                        loads.fetch_add(1, Ordering::Relaxed);
                        sleep(50 * MS).await;
                        Ok::<_, Error>(Some("loaded".to_owned()))
                    };
                    cache.get_or_load("cold", loader).await
                })
            });
            let results = join_all(calls).await.into_iter();
            let results = results.map(|call| call.expect("no call panics").expect("it was loaded"));
            results.map(|value| value.map(|value| (*value).clone())).collect::<Vec<_>>()
        })
    });
    cluster.wait(SECOND);
    cluster.kill_app(lease_holder);
    for callers in callers {
        assert_eq!(cluster.wait_task(&callers), vec![Some("loaded".to_owned()); CALLERS]);
    }
    assert_eq!(loads.load(Ordering::Relaxed), 2, "one more");
}

/// Runs a single seed, for `scripts/mutants` and for debugging.
#[test]
fn the_run_of_one_seed_passes() {
    run_seed(super::random::single_seed());
}

/// With even seeds, the cluster is authoritative; with odd ones, a source. Every four seeds, the port or the database changes.
fn run_seed(seed: u64) -> Reads {
    const KEYS: &[&str] = &["a", "b", "{a}c", "d"];
    println!("replay: SEED={seed} cargo test --test simulated library::the_run");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::builder(3)
        .partitions(2)
        .replace_after(60 * SECOND)
        .slow_links(has_slow_links(seed))
        .build(2000 + seed);
    // The entries of a single writer would not overlap.
    let _writers = cluster.has_slow_links().then(|| Appenders::start(&mut cluster));
    let apps = [cluster.add_app_host(), cluster.add_app_host(), cluster.add_app_host()];
    let (port, database) =
        [(Port::Cluster, 0), (Port::AnyKey, 0), (Port::AnyKey, 1)][(seed / 4 % 3) as usize];
    apps.iter().for_each(|&app| cluster.set_app_target(app, port, database));
    apps[1..].iter().for_each(|&app| cluster.prefer_leader(app));
    let source: Source = (seed % 2 == 1).then(Arc::default);
    let time = 30 * SECOND;
    let reads =
        [0, 1].map(|at| cluster.launch(apps[at], read_continuously(KEYS, source.clone(), time)));
    let writes = cluster.launch(apps[2], write_continuously(KEYS, source, time));
    let until = cluster.elapsed() + time - 6 * SECOND;
    let _reshaper = (seed % 4 >= 2).then(|| cluster.reshape_continuously(seed, 2 * SECOND));
    while cluster.elapsed() < until {
        let (node, app) = (rng.random_range(1..=3), apps[rng.random_range(0..2)]);
        let duration = Duration::from_millis(rng.random_range(50..1500));
        match rng.random_range(0..9) {
            0 => cluster.cut_to_app(node, app),
            1 => cluster.split_app(node, app),
            2 => cluster.hold_app(node, app),
            3 => cluster.slow_down_app(app, 120 * MS),
            4 => cluster.pause_app(app),
            5 => cluster.isolate(node),
            6 => cluster.pause(node),
            7 => cluster.starve(node, 60 * MS),
            // A crash loses memory, so all other replicas must be complete.
            _ if cluster.is_stable() => cluster.crash(node),
            _ => {}
        }
        cluster.wait(duration);
        cluster.heal();
        cluster.resume(node);
        cluster.resume_app(app);
        if cluster.process_state(node) == ProcessState::None {
            cluster.restart(node);
            cluster.wait_stable();
        }
        cluster.wait(Duration::from_millis(rng.random_range(100..2000)));
    }
    let acked = cluster.wait_task(&writes);
    let reads = reads.map(|reads| cluster.wait_task(&reads));
    cluster.assert_fresh(BOUND);
    println!("seed {seed}: {acked} writes, {reads:?}");
    assert!(acked > 100, "too few writes were acknowledged");
    crate::random::assert_overlap(&cluster);
    Reads { count: reads[0].count + reads[1].count, near: reads[0].near + reads[1].near }
}

/// Repeats the run of one seed with further ones.
mod long {
    use super::*;

    #[test]
    fn random_faults_cause_no_read_beyond_the_staleness_bound() {
        let mut all = Reads::default();
        for reads in [0, 1, 2, 3, 4, 7, 9, 10].map(run_seed) {
            all = Reads { count: all.count + reads.count, near: all.near + reads.near };
        }
        assert!(all.near > 1_000_000, "{all:?}: it was about copies");
    }
}
