//! Nested loads: a loader that calls a cache must not wait for a load that waits for it.
//!
//! Even without a cycle in the data, this can happen in two ways:
//! - A batch holds several keys, and its loader needs one of them, or a key of a batch that needs one of them.
//!   That batch may be in another process, so only a timeout detects it. The time does not count while the
//!   [wait-for graph](super::wait_graph) shows that the load is only slow, for up to half the hard timeout.
//! - During an outage, the outer loads hold all permits.
//!
//! Then the nested call withdraws its requests from the load tasks, and *bypasses* them: it runs its own loader,
//! and the result is not cached. That loader starts after the call, so its result is fresh. All other nested
//! calls share loads as usual.
//!
//! A task-local identifies nested calls, so calls from a task that a loader spawns are not recognized.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

use super::Key;
use super::batch::{BatchLoader, take_outcome};
use super::options::LoadOptions;
use super::settings::EntryTimes;
use super::single_flight::{Request, SingleFlight};
use super::wait_graph::{Registration, RunningLoads, Wait, Waits};

/// Time for which the loader of a batch may be deadlocked; at most a quarter of the hard timeout.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Pause before a check for a stall; doubled each time. The first one lets a usual lookup finish.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(80);

/// Depth from which nothing is bypassed: nested loaders share one stack.
const DEPTH_MAX: usize = 64;

tokio::task_local! {
    static CURRENT: Arc<LoadScope>;
}

/// The permission with which a loader runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadKind {
    Normal,
    /// With a permit, while the cluster level is unavailable.
    Degraded,
    /// In place of the loader that waits for it.
    Bypass,
}

/// A running loader.
pub(crate) struct LoadScope {
    /// Hashes of its keys, which differ between caches.
    keys: HashSet<u64>,
    kind: LoadKind,
    /// The loader whose call has started this one.
    outer: OnceLock<Arc<Self>>,
    /// A call within it has waited in vain, so further ones do not wait as long.
    has_stalled: AtomicBool,
    /// Limits its concurrent bypasses.
    bypasses: Semaphore,
    waits: Arc<Waits>,
}

/// A key that a call waits for.
pub(crate) type Requested<K, V> = (K, Weak<Mutex<Request<V>>>);

impl LoadScope {
    /// The loader that is being polled.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    pub(crate) fn set_outer(&self, outer: &Arc<Self>) {
        self.outer.get_or_init(|| Arc::clone(outer));
    }

    pub(crate) fn enter<F: Future>(self: Arc<Self>, loader: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, loader)
    }

    /// Adds it to the wait-for graph, if other calls can wait for it.
    pub(crate) fn register<'a>(&'a self, cache: &'a RunningLoads) -> Option<Registration<'a>> {
        (self.kind != LoadKind::Bypass).then(|| cache.register(&self.keys, &self.waits))
    }

    /// This loader, and those that wait for it.
    fn chain(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |scope| scope.outer.get().map(|outer| &**outer))
    }

    /// Returns true if a bypass depends on all of its own keys: a cycle in the data. It ends with a timeout.
    fn is_endless(&self, keys: &HashSet<u64>) -> bool {
        self.chain().count() >= DEPTH_MAX
            || self
                .chain()
                .any(|scope| scope.kind == LoadKind::Bypass && scope.keys.is_subset(keys))
    }
}

impl<K: Key, V: Send + Sync + 'static> SingleFlight<K, V> {
    pub(crate) fn new_scope(&self, keys: &[K], kind: LoadKind) -> Arc<LoadScope> {
        let bypasses_max = match kind {
            LoadKind::Normal => self.levels.settings.degraded_loads_max,
            LoadKind::Degraded | LoadKind::Bypass => 1,
        };
        Arc::new(LoadScope {
            keys: keys.iter().map(|key| self.hash(key)).collect(),
            kind,
            outer: OnceLock::new(),
            has_stalled: AtomicBool::new(false),
            bypasses: Semaphore::new(bypasses_max),
            waits: Arc::default(),
        })
    }

    /// Waits for the answers to the requests of a call. A nested call that stalls answers them itself.
    pub(crate) async fn await_or_bypass<T>(
        &self,
        answers: impl Future<Output = T>,
        requests: Vec<Requested<K, V>>,
        batch_loader: Option<BatchLoader<K, V>>,
        options: &LoadOptions,
    ) -> T {
        let Some(scope) = LoadScope::current() else { return answers.await };
        let bypass = Box::pin(async {
            let wait = self.begin_wait(&scope, &requests);
            if self.wait_for_stall(&scope, &wait).await {
                let _permit = scope.bypasses.acquire().await;
                self.bypass(&scope, requests, batch_loader, options).await;
            }
            std::future::pending::<Infallible>().await
        });
        tokio::select! {
            biased;
            answers = answers => answers,
            never = bypass => match never {},
        }
    }

    fn begin_wait(&self, scope: &LoadScope, requests: &[Requested<K, V>]) -> Arc<Wait> {
        let requests = requests.iter().map(|(key, it)| (self.hash(key), Weak::clone(it) as _));
        let wait =
            Arc::new(Wait { cache: Arc::clone(&self.running), requests: requests.collect() });
        scope.chain().for_each(|it| it.waits.add(&wait));
        wait
    }

    /// Returns true as soon as a call may be waiting for itself; false if it must keep waiting.
    async fn wait_for_stall(&self, scope: &LoadScope, wait: &Arc<Wait>) -> bool {
        let keys: HashSet<_> = wait.requests.iter().map(|(key, _)| *key).collect();
        if scope.is_endless(&keys) {
            return false;
        }
        let held_count =
            keys.iter().filter(|key| scope.chain().any(|it| it.keys.contains(key))).count();
        if held_count == keys.len() {
            return true;
        }
        let is_in_batch = scope.chain().any(|it| it.keys.len() > 1);
        let has_permit = scope.chain().any(|it| it.kind == LoadKind::Degraded);
        if held_count == 0 && !is_in_batch && !has_permit {
            return false;
        }
        let wait_max = WAIT_MAX.min(self.levels.settings.timeout_hard / 4);
        // The graph does not show a load that waits for a connection which this batch holds.
        let deadline = Instant::now() + self.levels.settings.timeout_hard / 2;
        let mut suspected_since = Instant::now();
        let mut pause = PAUSE_MIN;
        loop {
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
            let has_stalled = scope.chain().any(|it| it.has_stalled.load(Ordering::Relaxed));
            let is_suspected = is_in_batch && wait.may_be_deadlocked();
            if !is_suspected {
                suspected_since = Instant::now();
            }
            if held_count > 0
                || has_permit && self.degraded_loads.available_permits() == 0
                || is_suspected && (has_stalled || suspected_since.elapsed() >= wait_max)
                || is_in_batch && Instant::now() >= deadline
            {
                return true;
            }
        }
    }

    /// Loads the keys whose requests have no answer yet, and whose own loader has not started.
    async fn bypass(
        &self,
        scope: &LoadScope,
        requests: Vec<Requested<K, V>>,
        batch_loader: Option<BatchLoader<K, V>>,
        options: &LoadOptions,
    ) {
        let withdraw =
            |(key, request): Requested<K, V>| Some((key, request.upgrade()?.lock().withdraw()?));
        let (keys, (senders, mut loaders)): (Vec<_>, (Vec<_>, Vec<_>)) =
            requests.into_iter().filter_map(withdraw).unzip();
        let Some(loader) = loaders.pop() else { return };
        scope.chain().for_each(|it| it.has_stalled.store(true, Ordering::Relaxed));
        let inner = self.new_scope(&keys, LoadKind::Bypass);
        let outcomes = match batch_loader {
            None => vec![self.run_loader(loader, options, inner).await],
            Some(loader) => {
                let ids = keys.clone();
                let mut batch = self.run_loader(move || loader(ids), options, inner).await;
                keys.iter().map(|key| take_outcome(&mut batch, key)).collect()
            }
        };
        let times = EntryTimes { soft: None, hard: None };
        for ((key, sender), outcome) in keys.iter().zip(senders).zip(outcomes) {
            self.levels.count_miss();
            // Fails only if the caller has returned a stale value.
            let _ =
                sender.send(outcome.map(|entry| self.levels.new_cached(key, entry.value, times)));
        }
    }
}
