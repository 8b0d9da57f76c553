//! Counts of rows and failures, and their export through the `metrics` crate.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_metrics::Series;

/// Interval of the export: more often than usual scrape intervals.
pub(crate) const EXPORT_PERIOD: Duration = Duration::from_secs(5);

/// Number of rows by their outcome, since the sink was created. Each accepted row is in exactly one of
/// `delivered`, `handed_over`, `written_to_file` and `lost`, or still in the buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Written by the sink.
    pub delivered: u64,
    /// Accepted by `on_failed`, after the sink had failed.
    pub handed_over: u64,
    /// Written to a fallback file.
    pub written_to_file: u64,
    /// Returned to the producer, because the buffer was full.
    pub rejected: u64,
    /// Dropped at the deadline of the shutdown, because there was no fallback file, or it could not be written.
    pub lost: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) rows: Report,
    /// Rows that were accepted.
    pub(crate) enqueued: u64,
    /// Calls of the sink that have ended.
    pub(crate) flushes: u64,
    /// Failed calls.
    pub(crate) flush_failures: u64,
    pub(crate) on_failed_failures: u64,
    pub(crate) fallback_failures: u64,
    /// All steps have failed for the current batch.
    pub(crate) is_stalled: bool,
}

/// The state of a sink for an export.
pub(crate) struct Snapshot {
    pub(crate) counts: Counts,
    pub(crate) buffer_count: usize,
    pub(crate) buffer_bytes: usize,
}

/// Exports the metrics of one sink.
pub(crate) struct Exporter {
    sink: Arc<str>,
    exported: Mutex<Counts>,
}

impl Exporter {
    pub(crate) fn new(sink: Arc<str>) -> Self {
        Self { sink, exported: Mutex::default() }
    }

    /// Adds what has changed since the last export. Differences, so that sinks with the same name add up.
    pub(crate) fn export(&self, snapshot: &Snapshot) {
        let (before, now) = {
            let mut exported = self.exported.lock();
            (std::mem::replace(&mut *exported, snapshot.counts), snapshot.counts)
        };
        let sink = ("sink", &*self.sink);
        let add = |name, labels: &[(&'static str, &str)], count: fn(&Counts) -> u64| {
            Series(name, labels).add(count(&now) - count(&before));
        };
        add("scatterhoard_writes_enqueued_total", &[sink], |counts| counts.enqueued);
        add("scatterhoard_writes_flushes_total", &[sink], |counts| counts.flushes);
        let rows = |outcome, count: fn(&Counts) -> u64| {
            add("scatterhoard_writes_rows_total", &[sink, ("outcome", outcome)], count);
        };
        rows("delivered", |counts| counts.rows.delivered);
        rows("handed_over", |counts| counts.rows.handed_over);
        rows("written_to_file", |counts| counts.rows.written_to_file);
        rows("rejected", |counts| counts.rows.rejected);
        rows("lost", |counts| counts.rows.lost);
        let failures = |step, count: fn(&Counts) -> u64| {
            add("scatterhoard_writes_failures_total", &[sink, ("step", step)], count);
        };
        failures("flush", |counts| counts.flush_failures);
        failures("on_failed", |counts| counts.on_failed_failures);
        failures("fallback_file", |counts| counts.fallback_failures);
        Series("scatterhoard_writes_stalled", &[sink]).set(f64::from(now.is_stalled));
        Series("scatterhoard_writes_buffer_count", &[sink]).set(snapshot.buffer_count as f64);
        Series("scatterhoard_writes_buffer_bytes", &[sink]).set(snapshot.buffer_bytes as f64);
    }

    /// Exports the duration of one call of the sink.
    pub(crate) fn record_flush(&self, duration: Duration) {
        let labels = [("sink", &*self.sink)];
        Series("scatterhoard_writes_flush_duration_seconds", &labels).record(duration);
    }
}
