//! Builder of a cache.

use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Once};
use std::time::Duration;

use super::abandoned::AbandonedLookups;
use super::breaker::{Breaker, BreakerSettings};
use super::cooldown::Cooldowns;
use super::error::BuildError;
use super::event::Events;
use super::filter::AbsenceFilter;
use super::inflight::InflightReads;
use super::invalidation_retry::PendingInvalidations;
use super::jitter::Jitter;
use super::key::Prefix;
use super::levels::{ClusterTier, Levels, Weigher};
use super::refresh_ahead::RefreshRegistry;
use super::settings::CacheSettings;
use super::single_flight::SingleFlight;
use super::spans::{Spans, TracedLevel};
use super::tag_index::TagIndex;
use super::unstorable::UnstorableKeys;
use super::verify::{Equality, Verifier};
use super::{Cache, Key, memory_size};
use crate::background::OwnedTask;
use crate::bloom::{FilterBackend, KeyGuard};
use crate::codec::ValueFormat;
use crate::level::near::{Moka, ThreadCached, Usage};
use crate::level::{IntoClusterLevel, NearLevel};
use crate::stats::{Stats, StatsHandler};

/// Size of the additional cache of each thread, as a divisor of the near level's size.
const THREAD_CACHE_DIVISOR: u64 = 64;

/// Builds a [`Cache`]. At least one level is required; everything else has a default.
///
/// ```
/// use std::time::Duration;
/// use scatterhoard_client::cache::Cache;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), scatterhoard_client::cache::BuildError> {
/// let prices = Cache::<(u32, String), f64>::builder("price")
///     .near_bytes(1 << 20)
///     .ttl(Duration::from_secs(300))
///     .soft_ttl(Duration::from_secs(30))
///     .timeout_hard(Duration::from_secs(2))
///     .build()?;
/// # let _ = prices;
/// # Ok(())
/// # }
/// ```
pub struct Builder<K: Key, V> {
    name: String,
    prefix: Option<String>,
    separator: char,
    near: Option<Arc<dyn NearLevel<K, V>>>,
    cluster: Option<ClusterTier<V>>,
    weigher: Option<Weigher<K, V>>,
    /// Default weigher, for values whose size can be measured.
    default_weigher: Option<Weigher<K, V>>,
    filter: Option<Arc<dyn AbsenceFilter>>,
    pub(super) settings: CacheSettings,
    seed: Option<u64>,
    has_stats: bool,
    has_spans: bool,
    has_span_keys: bool,
    /// Set by `verify`, so that other caches need no `PartialEq`.
    are_equal: Option<Equality<V>>,
    handlers: Vec<Arc<dyn StatsHandler>>,
    key: PhantomData<K>,
}

impl<K: Key, V: Send + Sync + 'static> Builder<K, V> {
    pub(crate) fn new(name: String) -> Self {
        Self {
            name,
            prefix: None,
            separator: ':',
            near: None,
            cluster: None,
            weigher: None,
            default_weigher: None,
            filter: None,
            settings: CacheSettings::default(),
            seed: None,
            has_stats: true,
            has_spans: false,
            has_span_keys: false,
            are_equal: None,
            handlers: Vec::new(),
            key: PhantomData,
        }
    }

    /// Caches values in a custom near level. Without a cluster level, it has the only copy. A near level
    /// belongs to one cache.
    #[must_use]
    pub fn near(mut self, level: Arc<dyn NearLevel<K, V>>) -> Self {
        self.near = Some(level);
        self
    }

    /// Caches values in this process, up to this total size: keys, values and overhead. The memory of a value
    /// is estimated from its serialized form; use [`Self::near_bytes_by`] for values that cannot be
    /// serialized.
    ///
    /// The values are in moka; each thread has an additional cache for the most used ones (a 64th of the size
    /// each).
    #[cfg(feature = "messagepack")]
    #[must_use]
    pub fn near_bytes(mut self, bytes_max: u64) -> Self
    where
        V: serde::Serialize,
    {
        self.default_weigher = Some(Arc::new(|key: &K, value: &V| {
            memory_size::entry_bytes::<K, V>(key, memory_size::heap_bytes(value))
        }));
        self.near_moka(bytes_max)
    }

    /// As [`Self::near_bytes`], for values that cannot be serialized. The function returns the heap size of a
    /// value in bytes.
    ///
    /// ```
    /// use std::sync::Mutex;
    /// use scatterhoard_client::Cache;
    ///
    /// /// Not serializable: it belongs to this process.
    /// struct Session {
    ///     buffer: Mutex<Vec<u8>>,
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let sessions = Cache::<u64, Session>::builder("session")
    ///     .near_bytes_by(64 << 20, |session| session.buffer.lock().map_or(0, |it| it.capacity()))
    ///     .build()?;
    /// sessions.set(&1, Session { buffer: Mutex::new(vec![0; 4096]) }).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn near_bytes_by(
        mut self,
        bytes_max: u64,
        heap_bytes: impl Fn(&V) -> usize + Send + Sync + 'static,
    ) -> Self {
        self.default_weigher = Some(Arc::new(move |key: &K, value: &V| {
            memory_size::entry_bytes::<K, V>(key, heap_bytes(value))
        }));
        self.near_moka(bytes_max)
    }

    fn near_moka(self, bytes_max: u64) -> Self {
        let shared = Moka::with_bytes_max(bytes_max);
        self.near(Arc::new(ThreadCached::new(shared, bytes_max / THREAD_CACHE_DIVISOR)))
    }

    /// Shares values with other processes through a cluster level, such as a
    /// [`HoardLevel`](crate::HoardLevel). Several caches can use clones of one level. Values are stored as
    /// MessagePack, see [`ValueFormat`].
    #[cfg(feature = "messagepack")]
    #[must_use]
    pub fn cluster(self, level: impl IntoClusterLevel) -> Self
    where
        V: serde::Serialize + serde::de::DeserializeOwned,
    {
        self.cluster_with(level, ValueFormat::default())
    }

    /// As [`Self::cluster`], with a format for values: codec, compression, size limit.
    #[must_use]
    pub fn cluster_with(mut self, level: impl IntoClusterLevel, format: ValueFormat<V>) -> Self {
        self.cluster = Some(ClusterTier {
            level: level.into_cluster_level(),
            format,
            has_source: false.into(),
        });
        self
    }

    /// Avoids loads of keys that do not exist in the source according to a Bloom filter: `get_or_load` then
    /// returns `None`, and nothing is stored for the key.
    ///
    /// Fill the filter with [`KeyGuard::ensure`], and add each new key to it; [`SourcedCache::store`](super::SourcedCache::store)
    /// does that itself. If the filter is unavailable, values are loaded as without it.
    #[must_use]
    pub fn key_guard<L: FilterBackend>(mut self, guard: KeyGuard<K, L>) -> Self {
        self.filter = Some(Arc::new(guard.guard));
        self
    }

    /// Prefix of the keys in the cluster level. Default: the name of the cache.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = Some(prefix.into());
        self
    }

    /// Separator between prefix and key. Default: `:`.
    #[must_use]
    pub fn separator(mut self, separator: char) -> Self {
        self.separator = separator;
        self
    }

    /// Weight of a value in the near level in bytes, including key and overhead. Replaces the estimate of
    /// [`Self::near_bytes`]. A custom near level ([`Self::near`]) uses the length of the encoded value by
    /// default.
    #[must_use]
    pub fn weigher(mut self, weigher: impl Fn(&K, &V) -> u32 + Send + Sync + 'static) -> Self {
        self.weigher = Some(Arc::new(weigher));
        self
    }

    /// Time to live of a value, with millisecond precision in a cluster level. Default: 10 minutes.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl = Some(ttl);
        self
    }

    /// Disables expiry: values live until they are removed.
    #[must_use]
    pub fn forever(mut self) -> Self {
        self.settings.ttl = None;
        self
    }

    /// Maximum random reduction of each time to live, as a fraction from 0 to 1, so that values stored
    /// together do not expire together. Default: 0.1.
    #[must_use]
    pub fn jitter(mut self, part: f64) -> Self {
        self.settings.jitter = part;
        self
    }

    /// Age after which a read starts a refresh of the value, while the stale value is served. Default: never.
    #[must_use]
    pub fn soft_ttl(mut self, soft_ttl: Duration) -> Self {
        self.settings.soft_ttl = Some(soft_ttl);
        self
    }

    /// Time to live of the information that the source has no value for a key. Default: that of a value,
    /// but at most 1 minute. It is randomly reduced by up to a tenth, at most 10 s.
    #[must_use]
    pub fn not_found_ttl(mut self, ttl: Duration) -> Self {
        self.settings.not_found_ttl = Some(ttl);
        self
    }

    /// Duration of a load lease: the maximum time that other processes wait for a load whose process has
    /// failed. Default: the hard timeout of a loader plus 2 s.
    #[must_use]
    pub fn lease(mut self, lasts: Duration) -> Self {
        self.settings.lease = Some(lasts);
        self
    }

    /// Time that a caller waits for a fresh value if there is a stale one. Default: 0, which returns the
    /// stale value immediately.
    #[must_use]
    pub fn timeout_soft(mut self, timeout: Duration) -> Self {
        self.settings.timeout_soft = timeout;
        self
    }

    /// Time after which a loader is aborted. Default: 10 s.
    #[must_use]
    pub fn timeout_hard(mut self, timeout: Duration) -> Self {
        self.settings.timeout_hard = timeout;
        self
    }

    /// Timeout of a lookup in the cluster level, after which the value is loaded from the source. Default: 1
    /// s. A lookup that times out continues in the background, to release its load lease if one was granted.
    #[must_use]
    pub fn lookup_timeout(mut self, timeout: Duration) -> Self {
        self.settings.lookup_timeout = timeout;
        self
    }

    /// Circuit breaker for calls to the cluster level (reads and writes), and a second one with the same
    /// settings for loads from the source while the cluster is unavailable. An open breaker rejects calls
    /// immediately. Default: it opens after 5 consecutive failures, for 1 s.
    #[must_use]
    pub fn breaker(mut self, breaker: BreakerSettings) -> Self {
        self.settings.breaker = breaker;
        self
    }

    /// Maximum number of unconfirmed invalidations that are retried in the background; see [`Cache::remove`].
    /// Beyond it, the cache is [cleared](Cache::clear) instead. Default: 65,536, which take about 10 MB. 0 disables the
    /// retries.
    #[must_use]
    pub fn pending_invalidations_max(mut self, count: usize) -> Self {
        self.settings.pending_invalidations_max = count;
        self
    }

    /// Maximum number of concurrent loads while the cluster level is unavailable. Default: 16.
    #[must_use]
    pub fn degraded_loads_max(mut self, count: usize) -> Self {
        self.settings.degraded_loads_max = count;
        self
    }

    /// Maximum number of registered keys that are refreshed concurrently. Default: 4.
    #[must_use]
    pub fn refreshes_max(mut self, count: usize) -> Self {
        self.settings.refreshes_max = count;
        self
    }

    /// Number of events buffered for a slow listener. Default: 1,024.
    #[must_use]
    pub fn events_max(mut self, count: usize) -> Self {
        self.settings.events_max = count;
        self
    }

    /// Adds a handler that receives the statistics periodically, such as [`crate::stats::LogTable`] or
    /// [`crate::stats::Metrics`]. The cache must then be built inside a Tokio runtime.
    #[must_use]
    pub fn report_to(mut self, handler: impl StatsHandler) -> Self {
        self.handlers.push(Arc::new(handler));
        self
    }

    /// Disables statistics.
    #[must_use]
    pub fn stats_off(mut self) -> Self {
        self.has_stats = false;
        self
    }

    /// Creates spans of `tracing` at the level `INFO`: `scatterhoard.load` around each loader, and
    /// `scatterhoard.request` around each request to the cluster level. A near hit has none. Their fields
    /// follow the conventions of OpenTelemetry, and contain no keys, values or messages of errors.
    #[must_use]
    pub fn spans(mut self) -> Self {
        self.has_spans = true;
        self
    }

    /// Adds the field `scatterhoard.key` to the [spans](Self::spans): the first key, with its prefix.
    #[must_use]
    pub fn span_keys(mut self) -> Self {
        self.has_span_keys = true;
        self
    }

    /// Share of the fresh hits, from 0 to 1, that also run their loader and compare its result. A difference
    /// is [counted](Stats::verify_counts) if the same entry is still cached after [`Self::verify_delay`], and
    /// the first one is logged. Nothing is removed, and no call waits or fails. Default: 0.
    ///
    /// The loader runs in a separate task: it must have no side effects, and need no task-locals.
    #[must_use]
    pub fn verify(mut self, share: f64) -> Self
    where
        V: PartialEq,
    {
        self.settings.verify = share;
        self.are_equal = Some(V::eq);
        self
    }

    /// Time that an invalidation may take after a change of the source; see [`Self::verify`]. Default: 5 s.
    #[must_use]
    pub fn verify_delay(mut self, delay: Duration) -> Self {
        self.settings.verify_delay = delay;
        self
    }

    /// Maximum number of concurrent loaders of [`Self::verify`]. Further samples are skipped. Default: 2.
    #[must_use]
    pub fn verify_concurrency(mut self, count: usize) -> Self {
        self.settings.verify_concurrency = count;
        self
    }

    /// Seed of the random numbers for the jitter and for samples, for reproducible tests.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Builds the cache.
    ///
    /// # Errors
    /// See [`BuildError`].
    pub fn build(mut self) -> Result<Cache<K, V>, BuildError> {
        self.check()?;
        let name = self.prefix.take().unwrap_or_else(|| self.name.clone());
        let Some(prefix) = Prefix::parse(&name, self.separator) else {
            return Err(BuildError::Prefix(name));
        };
        let spans = self.has_spans.then(|| self.trace_requests(&prefix));
        let settings = self.settings;
        let new_random = || self.seed.map_or_else(Jitter::new, Jitter::with_seed);
        let verifier =
            Verifier::new(&settings, self.are_equal.unwrap_or(|_, _| true), new_random());
        let background = Arc::default();
        let events = Events::new(settings.events_max);
        self.near.iter().for_each(|near| near.on_eviction(events.eviction_listener()));
        let stats = match self.has_stats {
            true => Stats::of(self.name.as_str()).with_handlers(self.handlers.clone()),
            false => Stats::off(),
        };
        let levels = Levels {
            name: self.name,
            stats: Arc::new(stats),
            spans,
            near: self.near,
            cluster: self.cluster,
            inflight: InflightReads::new(),
            cooldowns: Cooldowns::new(),
            unstorable: UnstorableKeys::default(),
            tag_index: TagIndex::new(),
            denial_warning: Once::new(),
            encoding_warning: Once::new(),
            abandoned: AbandonedLookups::new(),
            weigher: self.weigher.or(self.default_weigher),
            pending: PendingInvalidations::new(
                &prefix,
                self.filter.clone(),
                &settings,
                &background,
            ),
            filter: self.filter,
            prefix,
            background,
            jitter: new_random(),
            breaker: Breaker::new(settings.breaker),
            events,
            settings,
        };
        let reports = self.handlers.into_iter().map(|handler| start_reports(&levels, handler));
        let refreshes = RefreshRegistry::new(levels.settings.refreshes_max, reports.collect());
        Ok(Cache { single_flight: SingleFlight::new(levels, verifier), refreshes })
    }

    fn check(&self) -> Result<(), BuildError> {
        if self.near.is_none() && self.cluster.is_none() {
            return Err(BuildError::NoLevel);
        }
        if self.settings.verify > 0.0 && self.are_equal.is_none() {
            return Err(BuildError::Setting(
                "verify in a configuration needs a call of Builder::verify",
            ));
        }
        self.settings.first_invalid().map_or(Ok(()), |reason| Err(BuildError::Setting(reason)))
    }

    fn trace_requests(&mut self, prefix: &Prefix) -> Arc<Spans> {
        let spans = Arc::new(Spans {
            cache: self.name.clone(),
            prefix: prefix.clone(),
            has_keys: self.has_span_keys,
        });
        if let Some(ClusterTier { level, .. }) = &mut self.cluster {
            *level = Arc::new(TracedLevel { level: Arc::clone(level), spans: Arc::clone(&spans) });
        }
        spans
    }
}

fn start_reports<K: Key, V: Send + Sync + 'static>(
    levels: &Levels<K, V>,
    handler: Arc<dyn StatsHandler>,
) -> OwnedTask {
    let stats = Arc::clone(&levels.stats);
    let near = levels.near.clone();
    let usage = move || near.as_ref().map_or_else(Usage::default, |near| near.usage());
    levels.background.spawn_owned(move || {
        let stats = Arc::clone(&stats);
        let handler = Arc::clone(&handler);
        let usage = usage.clone();
        async move { stats.report_to(&*handler, &usage).await }
    })
}

impl<K: Key, V> fmt::Debug for Builder<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("name", &self.name)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}
