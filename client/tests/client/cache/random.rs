//! Random interleavings of loads, writes and removals by several processes, with a check that no read is too
//! stale.
//!
//! Each seed is one random run in simulated time: some processes have a near level and some do not, over one
//! store, with delays, lost replies, failures, broken streams and cancelled callers. Each result is compared
//! with the writes that were acknowledged before the read began. Calls are dropped at random `await` points; an
//! invalidation that has begun counts as acknowledged as soon as its cache reports none as pending.
//! Each change of the source is invalidated, so `verify` must report no mismatch.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use parking_lot::Mutex;
use scatterhoard_client::cache::{AfterStore, BreakerSettings, LoadError, SourcedCache};
use scatterhoard_client::{Cache, LoadOptions};
use tokio::runtime::{Builder, RngSeed};
use tokio::time::{Instant, sleep, timeout};

use super::double::{BOUND, Link, Store, TestRng};
use super::near::Map;
use super::source::{Row, Source, Table, Version};
use super::world::drop_after;

const MS: Duration = Duration::from_millis(1);
const KEYS: u64 = 2;
const PROCESSES: usize = 3;
const TASKS: usize = 6;
const ACTIONS_COUNT: usize = 10;
const TAG: &str = "all";
/// Longer than the retries of an invalidation, unless a request hangs.
const VERIFY_DELAY: Duration = Duration::from_secs(4);

/// Acknowledged writes of each key.
#[derive(Default)]
struct Acknowledged(Mutex<HashMap<u64, Vec<Write>>>);

/// Time of the acknowledgement, process, and version.
type Write = (Instant, usize, Version);

impl Acknowledged {
    fn add(&self, key: u64, process: usize, version: Version) {
        self.0.lock().entry(key).or_default().push((Instant::now(), process, version));
    }

    /// Minimum version that a read which begins now may return. Writes of other processes may be missing for
    /// as long as the staleness bound of the near level.
    fn version_min(&self, key: u64, process: usize, behind: Duration) -> Version {
        let (all, now) = (self.0.lock(), Instant::now());
        let of_key = all.get(&key).map_or(&[][..], Vec::as_slice);
        let visible =
            of_key.iter().filter(|(at, writer, _)| *writer == process || *at + behind <= now);
        visible.map(|(_, _, version)| *version).max().unwrap_or(0)
    }
}

struct Process {
    number: usize,
    link: Option<Arc<Link>>,
    cache: SourcedCache<u64, Version, Table>,
    /// Maximum delay after which it sees writes of other processes.
    behind: Duration,
}

impl Process {
    async fn wait_for_invalidations(&self) {
        while self.cache.cache().pending_invalidations() > 0 {
            sleep(20 * MS).await;
        }
    }
}

struct World {
    /// All loaded values have the tag.
    is_tagged: bool,
    has_hung: AtomicBool,
    /// The next key that only one action uses.
    private_key: AtomicU64,
    rng: Arc<TestRng>,
    source: Arc<Source>,
    acknowledged: Acknowledged,
    processes: Vec<Process>,
    reads_count: Mutex<u64>,
}

impl World {
    fn new(seed: u64) -> Self {
        let rng = TestRng::new(seed);
        let (store, source) = (Store::new(&rng), Source::new(&rng));
        *source.duration_max.lock() = rng.time(30 * MS);
        if rng.percent(20) {
            source.fails_percent.store(10, Ordering::Relaxed);
        }
        let ttl = if rng.percent(50) { 300 * MS } else { 600_000 * MS };
        let alone = rng.percent(10);
        let verified_share = if rng.percent(30) { 0.8 } else { 0.0 };
        let count = if alone { 1 } else { PROCESSES };
        let processes = (0..count).map(|number| {
            let link = (!alone).then(|| store.link());
            let near = alone || rng.percent(60);
            let mut cache = Cache::<u64, Version>::builder("version")
                .seed(seed)
                .ttl(ttl)
                .verify(verified_share)
                .verify_delay(VERIFY_DELAY)
                .pending_invalidations_max(if seed.is_multiple_of(3) { 1 } else { 1000 })
                .degraded_loads_max(1 + rng.below(3) as usize)
                .not_found_ttl(100 * MS)
                .timeout_hard(200 * MS)
                .lease(250 * MS)
                .lookup_timeout(50 * MS)
                .breaker(BreakerSettings { failures: 3, pause: 30 * MS });
            if rng.percent(50) {
                cache = cache.soft_ttl(30 * MS).timeout_soft(rng.time(10 * MS));
            }
            if near {
                cache = cache.near(Map::new());
            }
            if let Some(link) = &link {
                link.set_delay(rng.time(6 * MS));
                link.faults.lost_percent.store(rng.below(2) * rng.below(10), Ordering::Relaxed);
                cache = cache.cluster(Arc::clone(link));
            }
            let cache =
                cache.build().expect("settings that hold").with_source(Table(Arc::clone(&source)));
            let behind = if near && !alone { BOUND } else { Duration::ZERO };
            Process { number, link, cache, behind }
        });
        let processes = processes.collect();
        let acknowledged = Acknowledged::default();
        Self {
            is_tagged: rng.percent(50),
            has_hung: AtomicBool::new(false),
            private_key: AtomicU64::new(KEYS),
            source,
            acknowledged,
            processes,
            reads_count: Mutex::new(0),
            rng,
        }
    }

    async fn task(&self, seed: u64) {
        for _ in 0..ACTIONS_COUNT {
            sleep(self.rng.time(20 * MS)).await;
            let process = &self.processes[self.rng.below(self.processes.len() as u64) as usize];
            let key = self.rng.below(KEYS);
            match self.rng.below(125) {
                0..50 => self.load(process, key, seed).await,
                50..58 => self.read(process, key, seed).await,
                58..64 => self.load_many(process, seed).await,
                64..78 => self.store(process, key).await,
                78..88 => self.remove(process, key).await,
                88..96 => self.trouble(process).await,
                96..108 => self.invalidate(process, key).await,
                108..115 => self.overwrite(process, seed).await,
                115..121 => self.load_nested(process, seed).await,
                _ => process.cache.cache().remove_from_near(&key),
            }
        }
    }

    /// Runs a call, or drops it at a random `await` point.
    async fn maybe_drop<T>(&self, percent: u64, call: impl Future<Output = T>) -> Option<T> {
        let polls_count = if self.rng.percent(percent) { 1 + self.rng.below(4) } else { u64::MAX };
        drop_after(polls_count, call).await
    }

    fn options(&self) -> LoadOptions {
        LoadOptions::new().tags(self.is_tagged.then_some(TAG))
    }

    /// Writes to the source, and invalidates the key as an application does.
    async fn invalidate(&self, process: &Process, key: u64) {
        let cache = process.cache.cache();
        let version = self.source.write(key, Row::Stored);
        let call = async {
            match self.rng.below(5) {
                0 if self.is_tagged => drop(cache.invalidate_tag(TAG).await),
                1 => drop(cache.remove_many(&[u64::MAX, key]).await),
                2 if self.is_tagged => drop(cache.invalidate_tags(["other", TAG]).await),
                3 => drop(cache.clear().await),
                _ => drop(cache.remove(&key).await),
            }
        };
        self.maybe_drop(70, call).await;
        process.wait_for_invalidations().await;
        // The own near level may lag, too.
        self.acknowledged.add(key, PROCESSES, version);
    }

    /// A dropped write leaves no older value, is executed at most once, and overtakes no later write.
    async fn overwrite(&self, process: &Process, seed: u64) {
        let cache = process.cache.cache();
        let key = self.private_key.fetch_add(1, Ordering::Relaxed);
        if cache.set(&key, 1).await.is_err() {
            return;
        }
        let kind = self.rng.below(4);
        let call = async {
            match kind {
                0 => cache.set(&key, 2).await.is_ok(),
                1 => cache.set_many(vec![(key, 2)]).await[0].is_ok(),
                2 => cache.compare_and_set(&key, &1, 2).await.is_ok(),
                _ => cache.update(&key, |old| Some(old? + 1)).await.is_ok(),
            }
        };
        let may_remain = self.maybe_drop(80, call).await.map_or(kind >= 2, |is_ok| !is_ok);
        let mut allowed = if may_remain { 1..=2 } else { 2..=2 };
        if self.rng.percent(40) {
            let Ok(()) = cache.set(&key, 9).await else { return };
            allowed = 9..=9;
        }
        process.wait_for_invalidations().await;
        if let Ok(Some(found)) = cache.get(&key).await {
            assert!(allowed.contains(&*found), "seed {seed}: {found:?} after a dropped write");
        }
    }

    /// Loads a key whose loader needs another one.
    async fn load_nested(&self, process: &Process, seed: u64) {
        let key = self.private_key.fetch_add(2, Ordering::Relaxed);
        let cache = process.cache.cache().clone();
        let loader = move || async move {
            let parent = cache.get_or_load(&(key + 1), async || Ok::<_, String>(Some(1))).await;
            parent.map(|parent| parent.as_deref().copied())
        };
        let loaded = self.maybe_drop(15, process.cache.cache().get_or_load(&key, loader)).await;
        let is_stalled = matches!(loaded, Some(Err(LoadError::TimedOut(_))));
        assert!(!is_stalled, "seed {seed}: a nested load stalls");
    }

    /// In the end, each write to the source is visible, also that of a dropped call.
    async fn check_end(&self, seed: u64) {
        sleep(if self.has_hung.load(Ordering::Relaxed) { 15_100 * MS } else { 100 * MS }).await;
        join_all(self.processes.iter().map(Process::wait_for_invalidations)).await;
        for key in 0..KEYS {
            self.acknowledged.add(key, PROCESSES, self.source.newest(key));
            sleep(BOUND).await;
            join_all(self.processes.iter().map(|process| self.read(process, key, seed))).await;
        }
    }

    async fn check_verifications(&self, seed: u64) {
        let counts = || self.processes.iter().map(|it| it.cache.cache().stats().verify_counts());
        if counts().any(|it| it.verifications > 0) && !self.has_hung.load(Ordering::Relaxed) {
            sleep(VERIFY_DELAY).await;
            assert!(counts().all(|it| it.mismatches == 0), "seed {seed}: a false mismatch");
        }
    }

    async fn load(&self, process: &Process, key: u64, seed: u64) {
        let version_min = self.acknowledged.version_min(key, process.number, process.behind);
        let wait_max = if self.rng.percent(15) { self.rng.time(20 * MS) } else { 10_000 * MS };
        let load = self.maybe_drop(10, process.cache.load_with(&key, self.options()));
        let Ok(loaded) = timeout(wait_max, load).await else {
            assert!(wait_max < 10_000 * MS, "seed {seed}: a load hangs");
            return;
        };
        if let Some(Ok(found)) = loaded {
            self.judge(key, version_min, found.as_deref().copied(), process, seed);
        }
    }

    async fn read(&self, process: &Process, key: u64, seed: u64) {
        let version_min = self.acknowledged.version_min(key, process.number, process.behind);
        let got = self.maybe_drop(10, process.cache.cache().get(&key)).await;
        if let Some(Ok(Some(found))) = got {
            self.judge(key, version_min, Some(*found), process, seed);
        }
    }

    async fn load_many(&self, process: &Process, seed: u64) {
        let floors: Vec<_> = (0..KEYS)
            .map(|key| self.acknowledged.version_min(key, process.number, process.behind))
            .collect();
        let (ids, source): (Vec<_>, _) = ((0..KEYS).collect(), Arc::clone(&self.source));
        let load = process.cache.cache().get_or_load_many_with(&ids, self.options(), move |ids| {
            let source = Arc::clone(&source);
            async move {
                let mut rows = HashMap::new();
                for id in ids {
                    if let Some(row) = source.read(id).await.transpose() {
                        rows.insert(id, row);
                    }
                }
                Ok(rows)
            }
        });
        let load = match process.number % 2 {
            0 => load.left_future(),
            _ => process.cache.load_many_with(&ids, self.options()).right_future(),
        };
        let found = timeout(10_000 * MS, self.maybe_drop(15, load))
            .await
            .unwrap_or_else(|_| panic!("seed {seed}: a load hangs"));
        for (key, found) in (0..KEYS).zip(found.unwrap_or_default()) {
            if let Ok(found) = found {
                self.judge(key, floors[key as usize], found.as_deref().copied(), process, seed);
            }
        }
    }

    fn judge(
        &self,
        key: u64,
        version_min: Version,
        found: Option<Version>,
        process: &Process,
        seed: u64,
    ) {
        *self.reads_count.lock() += 1;
        let fresh = match found {
            Some(version) => version >= version_min,
            None => self.source.had_nothing_since(key, version_min),
        };
        let (number, newest) = (process.number, self.source.newest(key));
        assert!(
            fresh,
            "seed {seed}: process {number} read {found:?} of key {key}; {version_min} was acknowledged before, {newest} is newest",
        );
    }

    async fn store(&self, process: &Process, key: u64) {
        let after = if !self.is_tagged && self.rng.percent(50) {
            AfterStore::Load
        } else {
            AfterStore::Remove
        };
        let before = self.source.newest(key);
        if let Some(Ok(())) = self.maybe_drop(25, process.cache.store(&key, 0, after)).await {
            // At least its own write; other writers record later ones.
            self.acknowledged.add(key, process.number, before + 1);
        }
    }

    async fn remove(&self, process: &Process, key: u64) {
        let before = self.source.newest(key);
        if let Some(Ok(())) = self.maybe_drop(25, process.cache.remove(&key)).await {
            self.acknowledged.add(key, process.number, before + 1);
        }
    }

    async fn trouble(&self, process: &Process) {
        let Some(link) = &process.link else { return };
        match self.rng.below(5) {
            0 => link.cut(),
            1 => {
                link.faults.invalidations_paused.store(true, Ordering::Relaxed);
                sleep(self.rng.time(300 * MS)).await;
                link.faults.invalidations_paused.store(false, Ordering::Relaxed);
            }
            2 => {
                link.set_down(true);
                sleep(self.rng.time(100 * MS)).await;
                link.set_down(false);
            }
            3 => {
                self.has_hung.store(true, Ordering::Relaxed);
                link.faults.hangs.store(true, Ordering::Relaxed);
                sleep(self.rng.time(100 * MS)).await;
                link.faults.hangs.store(false, Ordering::Relaxed);
            }
            _ => drop(link.faults.fill_replies_lost.fetch_add(1, Ordering::Relaxed)),
        }
    }
}

/// Executes one random run. Returns the number of checked reads.
fn run(seed: u64) -> u64 {
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let world = World::new(seed);
        join_all((0..TASKS).map(|_| world.task(seed))).await;
        world.check_end(seed).await;
        world.check_verifications(seed).await;
        *world.reads_count.lock()
    })
}

/// `SEED=7 cargo test` repeats one random run.
fn check(first: u64) {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let courses = scatterhoard_scale::runs(150, 5000);
    let seeds = match number("SEED") {
        Some(seed) if seed % 2 == first => seed..seed + 1,
        Some(_) => return,
        None => 0..courses,
    };
    let count = seeds.end - seeds.start;
    let alone = number("SEED").is_some();
    let reads = seeds.map(|at| run(if alone { at } else { 2 * at + first }));
    let reads_count = reads.sum::<u64>();
    assert!(alone || reads_count > 15 * count, "only {reads_count} reads were judged");
}

// Two tests, so that they can run in parallel.

#[test]
fn no_read_is_too_old_in_random_runs_with_even_seeds() {
    check(0);
}

#[test]
fn no_read_is_too_old_in_random_runs_with_odd_seeds() {
    check(1);
}
