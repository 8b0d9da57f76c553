//! Cost of a hit in the near cache, including the freshness check, compared with `get` of the underlying
//! caches; and their hit ratios.
//!
//! `cargo bench --features long --bench near` prints ratios of times, times, and hit ratios. Times
//! with two threads are per operation of both: half of the time with one thread, if they do not slow each
//! other down. With `HOARD_BIN` set (see `nodes/mod.rs`), hits with real nodes are measured too.

#[path = "../../../client/tests/client/near/fake_level.rs"]
mod fake_level;
mod nodes;

use std::hint::{self, black_box};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::Duration;

use criterion::Criterion;
use fake_level::FakeLevel;
use futures_util::FutureExt as _;
use nodes::Nodes;
use scatterhoard_client::Clock;
use scatterhoard_client::cache::Cache;
use scatterhoard_client::level::near::{
    CachedCopy, Moka, NearLevel, Quick, ThreadCached, Validity,
};
use scatterhoard_client::level::{ClusterLevel, HoardLevel, LevelConfig, MonotonicNanos};
use tokio::runtime::{Builder, Handle};
use tokio::time::Instant;

const KEY: &str = "article:12345";
const BYTES_MAX: u64 = 64 << 20;

type Value = Vec<u8>;
type Articles = Cache<String, Value>;

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    // Needed by reads that are not hits.
    let _entered = runtime.enter();
    let contest = runtime.block_on(Contest::new());
    let candidates = contest.candidates();
    let is_test = std::env::args().any(|it| it == "--test");
    if !is_test {
        print_ratios(&candidates);
    }
    for (name, once) in candidates {
        measure(&mut criterion, name, &*once);
    }
    criterion.final_summary();
    if !is_test {
        hit_ratios();
    }
    let unproven = contest.unproven.load(Ordering::Relaxed);
    if unproven > 0 {
        println!("{unproven} reads of what the nodes have were no hits: no proof came in time");
    }
}

type Candidate<'a> = (&'static str, Box<dyn Fn() + Sync + 'a>);

struct Contest {
    key: String,
    moka: moka::sync::Cache<String, Arc<Value>>,
    quick: quick_cache::sync::Cache<String, Arc<Value>>,
    near: [CheckedLevel; 4],
    alone: Articles,
    over_cluster: Articles,
    over_nodes: Option<OverNodes>,
    /// Reads with real nodes that found a cached value without a valid proof of freshness.
    unproven: AtomicU64,
}

struct OverNodes {
    cache: Articles,
    _nodes: Nodes,
}

impl Contest {
    async fn new() -> Self {
        let weigher = |_: &String, _: &Arc<Value>| 300;
        let moka = moka::sync::Cache::builder().max_capacity(BYTES_MAX).weigher(weigher).build();
        moka.insert(KEY.to_owned(), Arc::new(value()));
        let quick = quick_cache::sync::Cache::new(200_000);
        quick.insert(KEY.to_owned(), Arc::new(value()));
        let near = [
            CheckedLevel::new(Moka::with_bytes_max(BYTES_MAX)),
            CheckedLevel::new(Quick::with_bytes_max(BYTES_MAX)),
            CheckedLevel::new(ThreadCached::new(Moka::with_bytes_max(BYTES_MAX), BYTES_MAX / 64)),
            CheckedLevel::new(ThreadCached::new(Quick::with_bytes_max(BYTES_MAX), BYTES_MAX / 64)),
        ];
        let cluster = FakeLevel::new(Duration::from_secs(3600));
        cluster.answer_probe();
        let near_only = || Cache::builder("article").near_bytes(BYTES_MAX).forever();
        let alone = filled(near_only().build().expect("a level")).await;
        let over_cluster = filled(near_only().cluster(cluster).build().expect("levels")).await;
        let over_nodes = match Nodes::start() {
            Some(nodes) => Some(OverNodes::new(nodes).await),
            None => {
                println!("without real nodes: {}", nodes::MISSING);
                None
            }
        };
        let unproven = AtomicU64::new(0);
        Self { key: KEY.to_owned(), moka, quick, near, alone, over_cluster, over_nodes, unproven }
    }

    /// The first is the baseline.
    fn candidates(&self) -> Vec<Candidate<'_>> {
        let Self { key, moka, quick, near: [over_moka, over_quick, fronts, quick_fronts], .. } =
            self;
        let mut candidates: Vec<Candidate<'_>> = vec![
            ("a bare get of moka", Box::new(|| drop(black_box(moka.get(black_box(key)))))),
            ("a bare get of quick_cache", Box::new(|| drop(black_box(quick.get(black_box(key)))))),
            (
                "a look at the clock",
                Box::new(|| {
                    black_box(Clock::new().now());
                }),
            ),
            ("a hit over moka", Box::new(|| over_moka.hit(key))),
            ("a hit over quick_cache", Box::new(|| over_quick.hit(key))),
            ("a hit over moka with fronts", Box::new(|| fronts.hit(key))),
            ("a hit over quick_cache with fronts", Box::new(|| quick_fronts.hit(key))),
            ("Cache::get, near only", Box::new(|| assert!(get(&self.alone, key)))),
            ("Cache::get, near over a cluster", Box::new(|| assert!(get(&self.over_cluster, key)))),
        ];
        if let Some(over_nodes) = &self.over_nodes {
            let once = || {
                if !get(&over_nodes.cache, key) {
                    self.unproven.fetch_add(1, Ordering::Relaxed);
                }
            };
            candidates.push(("Cache::get, near over three nodes", Box::new(once)));
        }
        candidates
    }
}

impl OverNodes {
    async fn new(nodes: Nodes) -> Self {
        let level = HoardLevel::connect(LevelConfig::new(nodes.addresses())).await;
        let level: Arc<dyn ClusterLevel> = Arc::new(level.expect("the nodes are ready"));
        let cache = Cache::builder("article").near_bytes(BYTES_MAX).cluster(level);
        Self { cache: filled(cache.build().expect("levels")).await, _nodes: nodes }
    }
}

fn value() -> Value {
    vec![7; 100]
}

/// Writes a value, and reads it until it is cached with a proof of freshness.
async fn filled(cache: Articles) -> Articles {
    let key = KEY.to_owned();
    cache.set(&key, value()).await.expect("it is set");
    while cache.stats().counts().near.hits == 0 {
        assert_eq!(cache.get(&key).await.expect("a value").as_deref(), Some(&value()));
    }
    cache
}

/// Returns true for a hit, which is ready immediately.
fn get(cache: &Articles, key: &String) -> bool {
    match cache.get(black_box(key)).now_or_never() {
        Some(found) => black_box(found).is_ok_and(|found| found.is_some()),
        None => false,
    }
}

/// Operations of each thread in one short run.
const RUN_COUNT: u32 = 500;

/// Measures all candidates in turn, in runs so short that most are not interrupted. So the medians are
/// comparable even on a busy machine.
fn print_ratios(candidates: &[Candidate<'_>]) {
    let alone = medians(candidates, 3000, run_alone);
    let together = medians(candidates, 1000, run_together);
    println!(
        "medians of short runs on one thread, and on two at once for each operation of the two together;"
    );
    println!("in brackets their ratios to the first");
    for (((name, _), alone_ns), together_ns) in candidates.iter().zip(&alone).zip(&together) {
        println!(
            "  {alone_ns:6.1} ns ({:.2}), {together_ns:6.1} ns ({:.2}): {name}",
            alone_ns / alone[0],
            together_ns / together[0]
        );
    }
}

/// In nanoseconds per operation.
fn medians(
    candidates: &[Candidate<'_>],
    runs_count: usize,
    run: fn(&(dyn Fn() + Sync)) -> Duration,
) -> Vec<f64> {
    let mut runs = vec![Vec::with_capacity(runs_count); candidates.len()];
    for _ in 0..runs_count {
        for (runs, (_, once)) in runs.iter_mut().zip(candidates) {
            runs.push(run(&**once));
        }
    }
    let median = |runs: &mut Vec<Duration>| {
        runs.sort();
        runs[runs.len() / 2].as_nanos() as f64
    };
    runs.iter_mut().map(|runs| median(runs) / f64::from(RUN_COUNT)).collect()
}

fn run_alone(once: &(dyn Fn() + Sync)) -> Duration {
    let began = Instant::now();
    (0..RUN_COUNT).for_each(|_| once());
    began.elapsed()
}

/// Half of the time of the slower thread: each did as many operations as one thread alone.
fn run_together(once: &(dyn Fn() + Sync)) -> Duration {
    let ready_count = AtomicU64::new(0);
    let runtime = Handle::current();
    let each = || {
        let _entered = runtime.enter();
        (0..RUN_COUNT).for_each(|_| once());
        // Not a barrier: a wake-up takes as long as the run.
        ready_count.fetch_add(1, Ordering::AcqRel);
        while ready_count.load(Ordering::Acquire) < 2 {
            hint::spin_loop();
        }
        run_alone(once)
    };
    let slower = thread::scope(|scope| {
        let other = scope.spawn(each);
        each().max(other.join().expect("nothing here panics"))
    });
    slower / 2
}

/// A near level without a `Cache`, with a cluster level that checks the freshness of its values.
struct CheckedLevel {
    near: Box<dyn NearLevel<String, Value>>,
    cluster: Arc<FakeLevel>,
}

impl CheckedLevel {
    fn new(near: impl NearLevel<String, Value>) -> Self {
        let cluster = FakeLevel::new(Duration::from_secs(3600));
        cluster.answer_probe();
        let valid = Validity::Validated(cluster.validator(KEY, None));
        let copy =
            CachedCopy { value: Some(value()), weight: 300, soft: MonotonicNanos::NEVER, valid };
        near.insert(KEY.to_owned(), Arc::new(copy));
        Self { near: Box::new(near), cluster }
    }

    fn hit(&self, key: &String) {
        let copy = self.near.get(black_box(key)).expect("it is not evicted");
        let Validity::Validated(validator) = &copy.valid else {
            unreachable!("it has a validator")
        };
        assert!(self.cluster.may_serve(validator, Clock::new().now()), "it is fresh for an hour");
        drop(black_box(copy));
    }
}

/// Measures with one thread, and with two in parallel.
fn measure(criterion: &mut Criterion, name: &str, once: &(dyn Fn() + Sync)) {
    criterion.bench_function(&format!("{name}, 1 thread"), |bencher| bencher.iter(once));
    criterion.bench_function(&format!("{name}, 2 threads"), |bencher| {
        bencher.iter_custom(|count| {
            let ready = Barrier::new(2);
            let runtime = Handle::current();
            let each = || {
                let _entered = runtime.enter();
                ready.wait();
                let began = Instant::now();
                (0..count.div_ceil(2)).for_each(|_| once());
                began.elapsed()
            };
            thread::scope(|scope| {
                let other = scope.spawn(each);
                each().max(other.join().expect("nothing here panics"))
            })
        });
    });
}

/// Reads keys with a Zipf distribution, caches the missing ones, and prints the hit ratios.
fn hit_ratios() {
    const KEYS_COUNT: usize = 200_000;
    println!(
        "hit ratios, of {KEYS_COUNT} keys of 100 to 1500 bytes, 500,000 reads, after as many to warm up"
    );
    for exponent in [0.7, 0.9, 1.1] {
        let keys = Zipf::new(KEYS_COUNT, exponent);
        for bytes_max in [1 << 20, 8 << 20] {
            let ratio = |level: &dyn NearLevel<u64, ()>| hit_ratio(level, &keys);
            println!(
                "  Zipf {exponent}, {:2} MiB: moka {:.4}, quick_cache {:.4}, moka with fronts {:.4}, \
                 quick_cache with fronts {:.4}",
                bytes_max >> 20,
                ratio(&Moka::with_bytes_max(bytes_max)),
                ratio(&Quick::with_bytes_max(bytes_max)),
                ratio(&ThreadCached::new(Moka::with_bytes_max(bytes_max), bytes_max / 64)),
                ratio(&ThreadCached::new(Quick::with_bytes_max(bytes_max), bytes_max / 64)),
            );
        }
    }
}

fn hit_ratio(level: &dyn NearLevel<u64, ()>, keys: &Zipf) -> f64 {
    const READS_COUNT: u64 = 500_000;
    let (mut rng, mut hits_count) = (BenchRng(7), 0);
    for read in 0..2 * READS_COUNT {
        let key = keys.pick(&mut rng);
        match level.get(&key) {
            Some(_) => hits_count += u64::from(read >= READS_COUNT),
            None => {
                let weight = 100 + u32::try_from(key.wrapping_mul(0x9e37) % 1400).unwrap_or(0);
                let valid = Validity::Until(MonotonicNanos::NEVER);
                let copy =
                    CachedCopy { value: Some(()), weight, soft: MonotonicNanos::NEVER, valid };
                level.insert(key, Arc::new(copy));
            }
        }
    }
    hits_count as f64 / READS_COUNT as f64
}

/// Selects the n-th key with a probability proportional to 1/n to the power of an exponent.
struct Zipf {
    sums: Vec<f64>,
}

impl Zipf {
    fn new(count: usize, exponent: f64) -> Self {
        let mut sum = 0.0;
        let add = |rank: usize| {
            sum += (rank as f64).powf(-exponent);
            sum
        };
        Self { sums: (1..=count).map(add).collect() }
    }

    fn pick(&self, rng: &mut BenchRng) -> u64 {
        let end = self.sums.last().copied().unwrap_or(0.0);
        let at = rng.next() as f64 / u64::MAX as f64 * end;
        self.sums.partition_point(|&sum| sum < at) as u64
    }
}

/// Reproducible random numbers: SplitMix64.
struct BenchRng(u64);

impl BenchRng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }
}
