//! Refresh-ahead: reloads registered keys periodically, before a caller has to wait for them.
//!
//! A reader registers a key with [`Cache::get_or_load_refreshed`]; it stays registered as long as it is read.
//! Each process that has registered the key checks it once per period. The period is the value's soft
//! deadline, and the cluster level grants the refresh to one of the processes. So the source gets one request
//! per period, for any number of processes, and also if some of them fail.
//!
//! A value from `set` or a plain load lacks that deadline, and the cluster grants no lease for a fresh value. So a check takes the
//! lease of a sibling key, loads, and replaces the value by compare-and-set. Rejected: removing it, because callers would wait; and
//! storing it again with a deadline, because it would lose its tags.

use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::{LoadError, Reason};
use super::key::{LookupBy, key_for};
use super::levels::{ClusterTier, FillRight};
use super::options::{LoadOptions, Ttl};
use super::single_flight::{Loader, SingleFlight};
use super::spans::CallSpan;
use super::{Cache, Cached, Key, SourceEntry};
use crate::background::{OwnedTask, RestartHandle};
use crate::level::{CachedRef, LookupMode, LookupOutcome, MonotonicNanos};
use crate::{Clock, Error};

/// Default idle time of a key in addition to its period, after which its refreshes stop.
const IDLE_EXTRA: Duration = Duration::from_secs(1);

/// Number of checks per period while another process refreshes the value.
const CHECKS_PER_PERIOD: u32 = 4;

/// Minimum pause between two checks of one key.
const PAUSE_MIN: Duration = Duration::from_millis(1);

/// Appended to a name, for the lease to replace a fresh value. All libraries use it.
const SIBLING_SUFFIX: &[u8] = b"\0refresh";

/// Period and idle timeout of a refreshed key.
///
/// ```
/// use std::time::Duration;
/// use scatterhoard_client::cache::Refresh;
///
/// let refresh = Refresh::every(Duration::from_secs(30)).idle(Duration::from_secs(300));
/// # let _ = refresh;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refresh {
    every: Duration,
    idle: Duration,
}

impl Refresh {
    /// Refreshes once per period in the whole cluster. Minimum: 1 ms. The refreshes stop when the key has not
    /// been read in this process for one period plus 1 s.
    #[must_use]
    pub fn every(period: Duration) -> Self {
        let every = period.max(PAUSE_MIN);
        Self { every, idle: every + IDLE_EXTRA }
    }

    /// Stops the refreshes when the key has not been read in this process for this time.
    #[must_use]
    pub fn idle(self, idle: Duration) -> Self {
        Self { idle, ..self }
    }
}

/// Creates a loader for each refresh of a key.
type LoaderFactory<K, V> = Arc<dyn Fn(K, CallSpan) -> Loader<V> + Send + Sync>;

/// Registered keys of one cache, with the time of the last read.
pub(crate) struct RefreshRegistry<K> {
    registered: RwLock<HashMap<K, Registration>>,
    /// Total number of registrations so far.
    next_number: AtomicU64,
    /// Current number of registrations. Readers skip the lock while it is 0.
    count: AtomicUsize,
    /// Limits the number of concurrent refreshes.
    permits: Arc<Semaphore>,
    /// Reports of statistics, which also end with the last handle of the cache.
    _reports: Vec<OwnedTask>,
    ended: CancellationToken,
    _cancel_on_drop: DropGuard,
}

/// Registration of a key. A refresh task runs as long as its own registration exists: while the task slept,
/// the registration may have been replaced by another one, with its own loader and task.
struct Registration {
    number: u64,
    last_read_at: AtomicU64,
    _task: RestartHandle,
}

impl<K: Key> RefreshRegistry<K> {
    pub(crate) fn new(refreshes_max: usize, reports: Vec<OwnedTask>) -> Arc<Self> {
        let cancelled = CancellationToken::new();
        Arc::new(Self {
            registered: RwLock::default(),
            next_number: AtomicU64::new(0),
            count: AtomicUsize::new(0),
            permits: Arc::new(Semaphore::new(refreshes_max)),
            _cancel_on_drop: cancelled.clone().drop_guard(),
            ended: cancelled,
            _reports: reports,
        })
    }

    /// Updates the time of the last read.
    pub(crate) fn touch<Q: ?Sized>(&self, key: &Q)
    where
        K: LookupBy<Q>,
    {
        if self.count.load(Ordering::Relaxed) == 0 {
            return;
        }
        if let Some(registration) = self.registered.read().get(&*key_for::<K, Q>(key)) {
            registration.last_read_at.store(Clock::new().now().nanos(), Ordering::Relaxed);
        }
    }

    /// Registers a key and starts its task with the registration number. If the key is registered already, it
    /// only updates the time of the last read.
    fn register(&self, key: &K, start: impl FnOnce(u64) -> RestartHandle) {
        let mut registered = self.registered.write();
        let now = Clock::new().now().nanos();
        if let Some(registration) = registered.get(key) {
            registration.last_read_at.store(now, Ordering::Relaxed);
            return;
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        registered.insert(
            key.clone(),
            Registration { number, last_read_at: AtomicU64::new(now), _task: start(number) },
        );
        self.count.store(registered.len(), Ordering::Relaxed);
    }

    /// Returns true if the registration no longer exists. Removes it first if the key was not read for this
    /// time.
    fn expire_if_idle(&self, key: &K, number: u64, idle: Duration) -> bool {
        let mut registered = self.registered.write();
        let Some(registration) =
            registered.get(key).filter(|registration| registration.number == number)
        else {
            return true;
        };
        let last_read_at =
            MonotonicNanos::from_nanos(registration.last_read_at.load(Ordering::Relaxed));
        let is_idle = Clock::new().now() >= last_read_at.after(idle);
        if is_idle {
            registered.remove(key);
            self.count.store(registered.len(), Ordering::Relaxed);
        }
        is_idle
    }

    fn unregister(&self, key: &K) {
        let mut registered = self.registered.write();
        registered.remove(key);
        self.count.store(registered.len(), Ordering::Relaxed);
    }
}

impl<K: Key, V: Send + Sync + 'static> Cache<K, V> {
    /// As [`Self::get_or_load`], and from now on reloads the key once per period, as long as it is read. If
    /// the key is registered already, the loader and the period of the first call remain in use.
    ///
    /// Refreshes run in a separate task: the loader must not need task-locals of the caller. A failed refresh
    /// is logged, and retried in the next period. Values live for at least two periods, unless the options
    /// set a time to live, which should then be longer than one period.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use scatterhoard_client::cache::{Cache, Refresh};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cache = Cache::<u64, f64>::builder("rate").near_bytes(1 << 20).build()?;
    /// let often = Refresh::every(Duration::from_secs(5));
    /// let load = async || Ok::<_, String>(Some(1.08));
    /// let rate = cache.get_or_load_refreshed(&840, often, load).await?;
    /// assert_eq!(rate.as_deref(), Some(&1.08));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Self::get_or_load`].
    pub async fn get_or_load_refreshed<Q, F, Fut, E>(
        &self,
        key: &Q,
        refresh: Refresh,
        loader: F,
    ) -> Result<Option<Cached<V>>, LoadError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Option<V>, E>> + Send + 'static,
        E: Into<Reason>,
    {
        self.get_or_load_refreshed_with(key, refresh, LoadOptions::new(), loader).await
    }

    /// As [`Self::get_or_load_refreshed`], with options for this key.
    ///
    /// # Errors
    /// As [`Self::get_or_load`].
    pub async fn get_or_load_refreshed_with<Q, F, Fut, E>(
        &self,
        key: &Q,
        refresh: Refresh,
        mut options: LoadOptions,
        loader: F,
    ) -> Result<Option<Cached<V>>, LoadError>
    where
        K: LookupBy<Q>,
        Q: Sync + ?Sized,
        F: Fn() -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<Option<V>, E>> + Send + 'static,
        E: Into<Reason>,
    {
        let key = &*key_for::<K, Q>(key);
        let Refresh { every, idle } = refresh;
        options.lifetime.refresh_interval = Some(every);
        let is_short = |ttl: &Duration| *ttl < every * 2;
        if options.lifetime.ttl.is_none()
            && self.levels().settings.ttl.as_ref().is_some_and(is_short)
        {
            options.lifetime.ttl = Some(Ttl::For(every * 2));
        }
        let (options, loader, span) =
            (Arc::new(options), Arc::new(loader), self.levels().call_span());
        let new_loader: LoaderFactory<K, V> = Arc::new(move |key, span| {
            let loader = Arc::clone(&loader);
            Box::new(move || span.load(&[key], async move { loader().await.map(SourceEntry::new) }))
        });
        let cached = self.get_near::<K>(key);
        self.levels().background.resume();
        self.refreshes.register(key, |registration| {
            let task = Arc::new(RefreshTask {
                registration,
                single_flight: Arc::downgrade(&self.single_flight),
                refreshes: Arc::downgrade(&self.refreshes),
                key: key.clone(),
                every,
                idle,
                options: Arc::clone(&options),
                new_loader: Arc::clone(&new_loader),
                span: span.for_refreshes(),
            });
            let (ended, permits) =
                (self.refreshes.ended.clone(), Arc::clone(&self.refreshes.permits));
            self.levels()
                .background
                .spawn(move || Arc::clone(&task).run(ended.clone(), Arc::clone(&permits)))
        });
        match cached {
            Some(cached) if self.needs_no_loader(&cached) => Ok(Cached::of(cached)),
            stale => self.load(key, options, new_loader(key.clone(), span), stale).await,
        }
    }

    /// Stops the refreshes of a key by this process. Other processes may continue. A running refresh is still
    /// stored. A later registration uses its own loader and period.
    pub fn stop_refreshing<Q: ?Sized>(&self, key: &Q)
    where
        K: LookupBy<Q>,
    {
        self.refreshes.unregister(&key_for::<K, Q>(key));
    }
}

/// Refresh task of one registered key.
struct RefreshTask<K: Key, V: Send + Sync + 'static> {
    registration: u64,
    single_flight: Weak<SingleFlight<K, V>>,
    refreshes: Weak<RefreshRegistry<K>>,
    key: K,
    every: Duration,
    idle: Duration,
    options: Arc<LoadOptions>,
    new_loader: LoaderFactory<K, V>,
    span: CallSpan,
}

impl<K: Key, V: Send + Sync + 'static> RefreshTask<K, V> {
    async fn run(self: Arc<Self>, cancelled: CancellationToken, permits: Arc<Semaphore>) {
        // The first check follows the call, which may have found a value that was just set.
        let mut has_waited = false;
        loop {
            let step = async {
                let pause = {
                    let _permit = permits.acquire().await;
                    self.refresh_if_due(has_waited).await
                };
                sleep(pause?).await;
                Some(())
            };
            tokio::select! {
                biased;
                () = cancelled.cancelled() => return,
                next = step => if next.is_none() {
                    return;
                }
            }
            has_waited = true;
        }
    }

    /// Checks the value, and refreshes it if it is due. Returns the pause until the next check; `None` if the
    /// registration has ended.
    async fn refresh_if_due(&self, has_waited: bool) -> Option<Duration> {
        let (single_flight, refreshes) = (self.single_flight.upgrade()?, self.refreshes.upgrade()?);
        if refreshes.expire_if_idle(&self.key, self.registration, self.idle) {
            return None;
        }
        let cache = Cache { single_flight, refreshes };
        let pending_read = cache.join_for_refresh(&self.key, self.loader(), &self.options);
        match pending_read.answer().await {
            Ok(cached) if has_waited && self.lacks_period(&cached) => {
                Some(self.adopt(&cache, &cached).await)
            }
            Ok(cached) => Some(self.next_pause(&cached)),
            Err(error) => {
                tracing::warn!(cache = cache.name(), %error, "refresh failed");
                Some(self.every)
            }
        }
    }

    fn loader(&self) -> Loader<V> {
        (self.new_loader)(self.key.clone(), self.span.clone())
    }

    /// Returns true if the value stays fresh for longer than a period. The margin is for rounding, and for the clock of the cluster.
    fn lacks_period(&self, cached: &CachedRef<V>) -> bool {
        time_until_due(cached) > self.every + self.every / CHECKS_PER_PERIOD + PAUSE_MIN
    }

    /// Refreshes an entry that lacks the period. Returns the pause until the next check.
    async fn adopt(&self, cache: &Cache<K, V>, cached: &CachedRef<V>) -> Duration {
        let levels = cache.levels();
        let pause = match &levels.cluster {
            None => Ok(self.reload(cache, levels.local_fill_right(&self.key)).await),
            // No condition tells a negative entry from a key that was deleted meanwhile.
            Some(_) if cached.value.is_none() => levels.remove(&self.key).await.map(|_| PAUSE_MIN),
            Some(cluster) => self.replace(cache, cluster).await,
        };
        pause.unwrap_or_else(|error| {
            tracing::warn!(cache = cache.name(), %error, "refresh failed");
            self.every
        })
    }

    async fn reload(&self, cache: &Cache<K, V>, fill_right: FillRight<K>) -> Duration {
        let (single_flight, options) =
            (Arc::clone(&cache.single_flight), Arc::clone(&self.options));
        single_flight
            .refresh(self.key.clone(), fill_right, Vec::new(), self.loader(), options)
            .await;
        self.every
    }

    /// Replaces a fresh value, unless another process does so. Returns the pause until the next check.
    async fn replace(
        &self,
        cache: &Cache<K, V>,
        cluster: &ClusterTier<V>,
    ) -> Result<Duration, Error> {
        let (levels, soon) = (cache.levels(), (self.every / CHECKS_PER_PERIOD).max(PAUSE_MIN));
        let sibling = [&levels.prefix.name(&self.key)[..], SIBLING_SUFFIX].concat();
        let mode = LookupMode::Lease { lasts: levels.settings.lease(), stale: false };
        let lookup = levels.write_cluster(cluster.level.lookup(&sibling, mode)).await?;
        let LookupOutcome::Load(lease) = lookup.found else { return Ok(soon) };
        let pause = match levels.peek_stored(cluster, &self.key).await {
            Ok(Some(stored)) if stored.fresh_for.is_none_or(|time| time > self.every) => {
                Ok(self.reload(cache, FillRight::Unchanged(stored.bytes)).await)
            }
            // It was refreshed or removed meanwhile.
            other => other.map(|_| soon),
        };
        levels.write_cluster(cluster.level.release(&sibling, lease.token)).await?;
        pause
    }

    /// Time until the value is due; if it is overdue, another process is loading it.
    fn next_pause(&self, cached: &CachedRef<V>) -> Duration {
        let remaining = time_until_due(cached);
        if remaining.is_zero() {
            return (self.every / CHECKS_PER_PERIOD).max(PAUSE_MIN);
        }
        remaining.clamp(PAUSE_MIN, self.every)
    }
}

fn time_until_due<V>(cached: &CachedRef<V>) -> Duration {
    let due_at = cached.soft.min(cached.valid.expires());
    Duration::from_nanos(due_at.nanos().saturating_sub(Clock::new().now().nanos()))
}

impl<K: fmt::Debug> fmt::Debug for RefreshRegistry<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RefreshRegistry").field("count", &self.count).finish_non_exhaustive()
    }
}
