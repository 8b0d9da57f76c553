//! Result of a load run: counters, latencies and errors.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;

/// Maximum recorded latency, one hour. Higher values are recorded as this one.
const LATENCY_NS_MAX: u64 = 3_600_000_000_000;

/// Counters of an active run.
#[derive(Debug)]
pub struct Tally {
    started: Instant,
    cpu_at_start: Duration,
    latency_ns: Histogram<u64>,
    requests: u64,
    misses: u64,
    moved: u64,
    disconnects: u64,
    errors: BTreeMap<String, u64>,
}

impl Tally {
    /// Creates empty counters, and starts the clocks. The CPU time is that of the calling thread.
    #[must_use]
    pub fn start() -> Self {
        let latency_ns = Histogram::new_with_bounds(1, LATENCY_NS_MAX, 3)
            .expect("three digits and these bounds are valid for the histogram");
        Self {
            started: Instant::now(),
            cpu_at_start: thread_cpu_time(),
            latency_ns,
            requests: 0,
            misses: 0,
            moved: 0,
            disconnects: 0,
            errors: BTreeMap::new(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Records `count` answered requests with this latency.
    pub fn answered(&mut self, count: u64, after: Duration) {
        let ns = u64::try_from(after.as_nanos()).unwrap_or(LATENCY_NS_MAX);
        self.latency_ns.saturating_record_n(ns.clamp(1, LATENCY_NS_MAX), count);
        self.requests += count;
    }

    /// Records a read of a missing key. It also counts as answered.
    pub(crate) fn missed(&mut self) {
        self.misses += 1;
    }

    /// Records a redirected request.
    pub(crate) fn moved(&mut self) {
        self.moved += 1;
    }

    /// Records a failed connection.
    pub(crate) fn disconnected(&mut self) {
        self.disconnects += 1;
    }

    /// Records an error reply. Errors are counted by their first word.
    pub fn refused(&mut self, error: &str) {
        let word = error.split_ascii_whitespace().next().unwrap_or("EMPTY");
        match self.errors.get_mut(word) {
            Some(count) => *count += 1,
            None => drop(self.errors.insert(word.to_owned(), 1)),
        }
    }

    /// Returns the result so far.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        self.summarize(self.elapsed(), thread_cpu_time().saturating_sub(self.cpu_at_start))
    }

    fn summarize(&self, elapsed: Duration, cpu: Duration) -> Outcome {
        let us = |quantile| self.latency_ns.value_at_quantile(quantile) as f64 / 1e3;
        Outcome {
            requests: self.requests,
            seconds: elapsed.as_secs_f64(),
            requests_per_second: self.requests as f64 / elapsed.as_secs_f64().max(1e-9),
            p50_us: us(0.5),
            p99_us: us(0.99),
            p999_us: us(0.999),
            max_us: self.latency_ns.max() as f64 / 1e3,
            misses: self.misses,
            moved: self.moved,
            disconnects: self.disconnects,
            unsent: 0,
            errors: self.errors.clone(),
            generator_cpu_seconds: cpu.as_secs_f64(),
        }
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("CPU time is not negative")
}

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// Number of answered requests, including errors. `SET` + `WAIT` is one request.
    pub requests: u64,
    /// Duration of the run, without the time to connect.
    pub seconds: f64,
    /// Throughput: `requests` divided by `seconds`.
    pub requests_per_second: f64,
    /// Median latency, measured from the time when the batch was sent; in an open loop, when it was due.
    pub p50_us: f64,
    /// 99th percentile of the latency.
    pub p99_us: f64,
    /// 99.9th percentile of the latency.
    pub p999_us: f64,
    /// Maximum latency.
    pub max_us: f64,
    /// Number of reads of missing keys.
    pub misses: u64,
    /// Number of redirections. A redirected request counts once, when it is answered.
    pub moved: u64,
    /// Number of connections to a cluster that failed. Their requests were sent again.
    pub disconnects: u64,
    /// Number of requests of an open loop that were due but not sent at the end. They have no latency.
    pub unsent: u64,
    /// Number of error replies, by their first word.
    pub errors: BTreeMap<String, u64>,
    /// CPU time of the load generator.
    pub generator_cpu_seconds: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_is_summarized_in_rates_and_percentiles() {
        let mut tally = Tally::start();
        tally.answered(98, Duration::from_micros(100));
        tally.answered(2, Duration::from_micros(900));
        tally.refused("OOM command not allowed");
        tally.refused("OOM again");
        let outcome = tally.summarize(Duration::from_millis(500), Duration::from_millis(20));
        assert_eq!(outcome.requests, 100);
        assert_eq!(outcome.requests_per_second, 200.0);
        assert!((99.0..101.0).contains(&outcome.p50_us), "{outcome:?}");
        assert!((899.0..901.0).contains(&outcome.p99_us), "{outcome:?}");
        assert_eq!(outcome.errors["OOM"], 2);
    }
}
