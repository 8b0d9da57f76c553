//! Cache statistics: hits and misses of each level, loads, evictions, bytes.
//!
//! A cache counts into its [`Stats`], and reports them periodically to [`StatsHandler`]s: [`LogTable`] writes
//! a table through `tracing`, [`Metrics`] exports them through the `metrics` crate, and you can add your own.
//!
//! ```
//! use std::sync::Arc;
//! use std::time::Duration;
//! use scatterhoard_client::level::near::Usage;
//! use scatterhoard_client::stats::{StatsReport, Stats, StatsHandler};
//!
//! /// Warns about a low hit ratio.
//! struct Complain;
//!
//! impl StatsHandler for Complain {
//!     fn period(&self) -> Duration {
//!         Duration::from_secs(10)
//!     }
//!
//!     fn report(&self, report: &StatsReport<'_>) {
//!         if report.recent.total().hit_ratio().is_some_and(|ratio| ratio < 0.5) {
//!             eprintln!("{}: {:?}", report.cache, report.recent);
//!         }
//!     }
//! }
//!
//! let stats = Stats::of("article");
//! stats.hit_near();
//! stats.miss_near();
//! stats.miss();
//! stats.loaded();
//! let counts = stats.counts();
//! assert_eq!(counts.total().hit_ratio(), Some(0.5));
//! assert_eq!(counts.loads, 1);
//!
//! # async fn run(stats: Stats) {
//! // Runs until it is dropped; a cache does this for each of its handlers.
//! stats.report_to(&Complain, &Usage::default).await;
//! # }
//! ```
//!
//! An increment writes to thread-local memory: about 2 ns. With [`Stats::off`] there is no such cost.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use thread_local::ThreadLocal;
use tokio::time::{Instant, sleep_until};

use crate::level::near::Usage;

#[cfg(feature = "metrics")]
mod metrics;
mod table;

#[cfg(feature = "metrics")]
pub use metrics::Metrics;
pub use table::LogTable;

/// Counters of one cache.
pub struct Stats {
    cache: Arc<str>,
    counters: Option<ThreadLocal<Counted>>,
    /// They get the durations of calls. Without the wrapper, `Stats` would not be `UnwindSafe`.
    handlers: Vec<AssertUnwindSafe<Arc<dyn StatsHandler>>>,
}

/// Counters of one thread. Only that thread writes them, so a load and a store are sufficient. Aligned so
/// that two threads never share a CPU cache line.
#[derive(Default)]
#[repr(align(128))]
struct Counted {
    near_hits: AtomicU64,
    near_misses: AtomicU64,
    cluster_hits: AtomicU64,
    cluster_misses: AtomicU64,
    misses: AtomicU64,
    loads: AtomicU64,
    load_failures: AtomicU64,
    degraded_loads: AtomicU64,
    verifications: AtomicU64,
    mismatches: AtomicU64,
}

/// Counts of a cache, in total or since the previous report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Reads of the near level.
    pub near: ReadCounts,
    /// Reads of the cluster level.
    pub cluster: ReadCounts,
    /// Reads that no level could answer.
    pub misses: u64,
    /// Started loads.
    pub loads: u64,
    /// Failed loads: by an error, a panic or a timeout.
    pub load_failures: u64,
    /// Loads while the cluster level was unavailable, so other processes may have loaded the same keys. They
    /// are included in [`Self::loads`], and their values were not stored.
    pub degraded_loads: u64,
    /// Values evicted from the near level because it was full.
    pub evictions: u64,
}

/// Results of [`verify`](crate::cache::Builder::verify) since the cache was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VerifyCounts {
    /// Cached values that were compared with the result of their loader. These loads are not in [`Counts`].
    pub verifications: u64,
    /// Those that differed, and were still cached after the delay.
    pub mismatches: u64,
}

/// Results of reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCounts {
    /// Answered.
    pub hits: u64,
    /// Not answered.
    pub misses: u64,
}

/// Report to a handler.
#[derive(Clone, Copy, Debug)]
pub struct StatsReport<'a> {
    /// The name of the cache.
    pub cache: &'a str,
    /// Counts since the previous report, or since the start of the reports.
    pub recent: Counts,
    /// Duration covered by `recent`.
    pub period: Duration,
    /// Counts since the cache was created.
    pub ever: Counts,
    /// Usage of the near level.
    pub near: Usage,
}

/// Receives the statistics of a cache periodically.
pub trait StatsHandler: Send + Sync + 'static {
    /// Interval between two reports. Default: one minute; minimum: 10 ms.
    fn period(&self) -> Duration {
        Duration::from_secs(60)
    }

    /// Processes a report. Should be fast: it runs on the runtime of the cache.
    fn report(&self, report: &StatsReport<'_>);

    /// Processes the results of verifications, after each report.
    fn report_verifications(&self, cache: &str, ever: VerifyCounts) {
        let _ = (cache, ever);
    }

    /// Processes the duration of one call of the source, as soon as it has succeeded or failed. Must be fast: the
    /// callers of the cache wait for it.
    fn record(&self, cache: &str, call: SourceCall, duration: Duration) {
        let _ = (cache, call, duration);
    }
}

/// A call of the source of a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SourceCall {
    /// A loader, for one key or several.
    Load,
    /// `store` or `remove` of a [`DataSource`](crate::cache::DataSource).
    Write,
}

const PERIOD_MIN: Duration = Duration::from_millis(10);

impl Stats {
    /// Statistics of the cache with this name.
    #[must_use]
    pub fn of(cache: impl Into<Arc<str>>) -> Self {
        Self { cache: cache.into(), counters: Some(ThreadLocal::new()), handlers: Vec::new() }
    }

    /// Disabled statistics: no counts and no reports.
    #[must_use]
    pub fn off() -> Self {
        Self { cache: "".into(), counters: None, handlers: Vec::new() }
    }

    pub(crate) fn with_handlers(self, handlers: Vec<Arc<dyn StatsHandler>>) -> Self {
        Self { handlers: handlers.into_iter().map(AssertUnwindSafe).collect(), ..self }
    }

    /// Runs a call of the source, and passes its duration to the handlers.
    pub(crate) async fn timed<F: Future>(&self, call: SourceCall, future: F) -> F::Output {
        let started_at = Instant::now();
        let output = future.await;
        for handler in &self.handlers {
            handler.record(&self.cache, call, started_at.elapsed());
        }
        output
    }

    /// Returns true if the statistics are enabled.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.counters.is_some()
    }

    /// Counts a read that the near level answered.
    #[inline]
    pub fn hit_near(&self) {
        self.increment(|counters| &counters.near_hits);
    }

    /// Counts a read that the near level could not answer.
    #[inline]
    pub fn miss_near(&self) {
        self.increment(|counters| &counters.near_misses);
    }

    /// Counts a read that the cluster level answered.
    #[inline]
    pub fn hit_cluster(&self) {
        self.increment(|counters| &counters.cluster_hits);
    }

    /// Counts a read that the cluster level could not answer.
    #[inline]
    pub fn miss_cluster(&self) {
        self.increment(|counters| &counters.cluster_misses);
    }

    /// Counts a read that no level could answer.
    #[inline]
    pub fn miss(&self) {
        self.increment(|counters| &counters.misses);
    }

    /// Counts the start of a load.
    #[inline]
    pub fn loaded(&self) {
        self.increment(|counters| &counters.loads);
    }

    /// Counts the failure of a load, in addition to its start.
    #[inline]
    pub fn load_failed(&self) {
        self.increment(|counters| &counters.load_failures);
    }

    /// Counts a load without the cluster level, in addition to its start.
    #[inline]
    pub fn loaded_without_cluster(&self) {
        self.increment(|counters| &counters.degraded_loads);
    }

    pub(crate) fn verified(&self) {
        self.increment(|counters| &counters.verifications);
    }

    pub(crate) fn mismatched(&self) {
        self.increment(|counters| &counters.mismatches);
    }

    /// Current results of verifications.
    #[must_use]
    pub fn verify_counts(&self) -> VerifyCounts {
        let mut counts = VerifyCounts::default();
        for counters in self.counters.iter().flat_map(ThreadLocal::iter) {
            counts.verifications += counters.verifications.load(Ordering::Relaxed);
            counts.mismatches += counters.mismatches.load(Ordering::Relaxed);
        }
        counts
    }

    /// Current counts, without evictions, which the near level counts.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut counts = Counts::default();
        for counters in self.counters.iter().flat_map(ThreadLocal::iter) {
            counts.near.hits += counters.near_hits.load(Ordering::Relaxed);
            counts.near.misses += counters.near_misses.load(Ordering::Relaxed);
            counts.cluster.hits += counters.cluster_hits.load(Ordering::Relaxed);
            counts.cluster.misses += counters.cluster_misses.load(Ordering::Relaxed);
            counts.misses += counters.misses.load(Ordering::Relaxed);
            counts.loads += counters.loads.load(Ordering::Relaxed);
            counts.load_failures += counters.load_failures.load(Ordering::Relaxed);
            counts.degraded_loads += counters.degraded_loads.load(Ordering::Relaxed);
        }
        counts
    }

    /// Reports to a handler at each [period](StatsHandler::period), until it is dropped. `near` returns the
    /// usage of the near level. If the statistics are disabled, it does nothing and does not return.
    pub async fn report_to(&self, handler: &dyn StatsHandler, near: &(dyn Fn() -> Usage + Sync)) {
        if !self.is_on() {
            return std::future::pending().await;
        }
        let mut last_report_at = Instant::now();
        let mut previous = self.counts_with(near());
        loop {
            sleep_until(last_report_at + handler.period().max(PERIOD_MIN)).await;
            let (now, near) = (Instant::now(), near());
            let total = self.counts_with(near);
            let (recent, period) = (total.since(&previous), now - last_report_at);
            handler.report(&StatsReport { cache: &self.cache, recent, period, ever: total, near });
            handler.report_verifications(&self.cache, self.verify_counts());
            (last_report_at, previous) = (now, total);
        }
    }

    fn counts_with(&self, near: Usage) -> Counts {
        Counts { evictions: near.evicted_count, ..self.counts() }
    }

    #[inline]
    fn increment(&self, which: impl Fn(&Counted) -> &AtomicU64) {
        if let Some(counters) = &self.counters {
            let counter = which(counters.get_or_default());
            counter.store(counter.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        }
    }
}

impl Counts {
    /// Reads of the cache: answered by either level, or by none.
    #[must_use]
    pub fn total(&self) -> ReadCounts {
        ReadCounts { hits: self.near.hits + self.cluster.hits, misses: self.misses }
    }

    /// The difference to earlier counts.
    #[must_use]
    pub fn since(&self, previous: &Self) -> Self {
        Self {
            near: self.near.since(previous.near),
            cluster: self.cluster.since(previous.cluster),
            misses: self.misses.saturating_sub(previous.misses),
            loads: self.loads.saturating_sub(previous.loads),
            load_failures: self.load_failures.saturating_sub(previous.load_failures),
            degraded_loads: self.degraded_loads.saturating_sub(previous.degraded_loads),
            evictions: self.evictions.saturating_sub(previous.evictions),
        }
    }
}

impl ReadCounts {
    /// Total number of reads.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.hits + self.misses
    }

    /// Hit ratio in `[0, 1]`; `None` if there were no reads.
    #[must_use]
    pub fn hit_ratio(&self) -> Option<f64> {
        let count = self.count();
        (count > 0).then(|| self.hits as f64 / count as f64)
    }

    fn since(self, previous: Self) -> Self {
        Self {
            hits: self.hits.saturating_sub(previous.hits),
            misses: self.misses.saturating_sub(previous.misses),
        }
    }
}

impl fmt::Debug for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stats")
            .field("cache", &self.cache)
            .field("is_on", &self.is_on())
            .field("counts", &self.counts())
            .finish()
    }
}
