//! Statistics for monitoring systems.

use std::time::Duration;

use scatterhoard_metrics::Series;

use super::{ReadCounts, SourceCall, StatsHandler, StatsReport, VerifyCounts};

/// Exports the statistics through the installed recorder of the `metrics` crate (0.24 or 0.25), such as one for
/// Prometheus:
///
/// | name | labels | content |
/// |---|---|---|
/// | `scatterhoard_cache_hits_total`, `scatterhoard_cache_misses_total` | `cache`, `level`: `total`, `near`, `cluster` | reads |
/// | `scatterhoard_cache_loads_total`, `scatterhoard_cache_load_failures_total` | `cache` | loads from the source |
/// | `scatterhoard_cache_degraded_loads_total` | `cache` | loads while the cluster was unavailable |
/// | `scatterhoard_cache_verifications_total`, `scatterhoard_cache_mismatches_total` | `cache` | see [`VerifyCounts`] |
/// | `scatterhoard_cache_evictions_total` | `cache` | values evicted because the near level was full |
/// | `scatterhoard_cache_near_count`, `scatterhoard_cache_near_bytes` | `cache` | usage of the near level |
/// | `scatterhoard_cache_load_duration_seconds`, `scatterhoard_cache_write_duration_seconds` | `cache` | histograms: see [`SourceCall`] |
///
/// The crate `metrics-exporter-prometheus` 0.18 or 0.19 has such a recorder. It shows histograms as quantiles, unless
/// you call its `set_buckets`.
#[derive(Clone, Copy, Debug)]
pub struct Metrics {
    period: Duration,
}

impl Metrics {
    /// Exports at this interval.
    #[must_use]
    pub const fn every(period: Duration) -> Self {
        Self { period }
    }
}

impl Default for Metrics {
    /// Every five seconds: more often than usual scrape intervals.
    fn default() -> Self {
        Self::every(Duration::from_secs(5))
    }
}

impl StatsHandler for Metrics {
    fn period(&self) -> Duration {
        self.period
    }

    fn report(&self, report: &StatsReport<'_>) {
        let StatsReport { cache, ever, near, .. } = report;
        let reads = |level, reads: ReadCounts| {
            let labels = [("cache", *cache), ("level", level)];
            Series("scatterhoard_cache_hits_total", &labels).set_total(reads.hits);
            Series("scatterhoard_cache_misses_total", &labels).set_total(reads.misses);
        };
        reads("total", ever.total());
        reads("near", ever.near);
        reads("cluster", ever.cluster);
        let labels = [("cache", *cache)];
        Series("scatterhoard_cache_loads_total", &labels).set_total(ever.loads);
        Series("scatterhoard_cache_load_failures_total", &labels).set_total(ever.load_failures);
        Series("scatterhoard_cache_degraded_loads_total", &labels).set_total(ever.degraded_loads);
        Series("scatterhoard_cache_evictions_total", &labels).set_total(ever.evictions);
        Series("scatterhoard_cache_near_count", &labels).set(near.count as f64);
        Series("scatterhoard_cache_near_bytes", &labels).set(near.bytes as f64);
    }

    fn report_verifications(&self, cache: &str, ever: VerifyCounts) {
        let labels = [("cache", cache)];
        Series("scatterhoard_cache_verifications_total", &labels).set_total(ever.verifications);
        Series("scatterhoard_cache_mismatches_total", &labels).set_total(ever.mismatches);
    }

    fn record(&self, cache: &str, call: SourceCall, duration: Duration) {
        let name = match call {
            SourceCall::Load => "scatterhoard_cache_load_duration_seconds",
            SourceCall::Write => "scatterhoard_cache_write_duration_seconds",
        };
        Series(name, &[("cache", cache)]).record(duration);
    }
}
