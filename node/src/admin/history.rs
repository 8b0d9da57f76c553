//! History: statistics of this node over the last 15 minutes.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_api::Sample;
use scatterhoard_store::UnixMillis;
use tokio::time::Instant;

use crate::stats::{BUCKETS_COUNT, ErrorCode, Stats, percentile_usec_max};

/// Time between two samples.
const INTERVAL: Duration = Duration::from_secs(5);

/// 15 minutes.
const SAMPLES_COUNT: usize = 180;

#[derive(Default)]
pub(crate) struct History(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    /// Oldest first.
    taken: VecDeque<Sample>,
    last: Option<(Instant, Counters)>,
}

/// Counters since the start of the node.
#[derive(Clone, Copy, Debug, Default)]
struct Counters {
    operations: u64,
    forwarded: u64,
    replica_reads: u64,
    forwarded_replica_reads: u64,
    hits: u64,
    misses: u64,
    evictions: u64,
    errors: u64,
    in_doubt: u64,
    /// Durations of all commands.
    durations: [u64; BUCKETS_COUNT],
}

impl History {
    /// Takes a sample if the last one is old enough.
    pub(crate) fn sample(&self, stats: &Stats, memory_bytes: u64, now: Instant, wall: UnixMillis) {
        let mut samples = self.0.lock();
        let Some((since, before)) = samples.last else {
            samples.last = Some((now, Counters::read(stats)));
            return;
        };
        let elapsed = now.saturating_duration_since(since);
        if elapsed < INTERVAL {
            return;
        }
        let counters = Counters::read(stats);
        samples.last = Some((now, counters));
        // After `CONFIG RESETSTAT`, the counts of this interval are unknown, and a rate of 0 would look like an outage.
        if counters.operations < before.operations {
            return;
        }
        if samples.taken.len() == SAMPLES_COUNT {
            samples.taken.pop_front();
        }
        samples.taken.push_back(counters.since(&before, elapsed, memory_bytes, wall));
    }

    /// The samples after this time, oldest first.
    pub(crate) fn after(&self, time_ms: u64) -> Vec<Sample> {
        let samples = self.0.lock();
        samples.taken.iter().filter(|sample| sample.time_ms > time_ms).copied().collect()
    }
}

impl Counters {
    fn read(stats: &Stats) -> Self {
        let mut counters = Self {
            operations: stats.commands_count(),
            forwarded: stats.forwarded_count(),
            replica_reads: stats.replica_reads_count(),
            forwarded_replica_reads: stats.forwarded_replica_reads().iter().map(|it| it.1).sum(),
            hits: stats.hits(),
            misses: stats.misses(),
            evictions: stats.evicted_count(),
            durations: stats.durations(),
            ..Self::default()
        };
        for (code, count) in stats.errors() {
            match code {
                ErrorCode::Moved => {}
                ErrorCode::InDoubt => counters.in_doubt += count,
                _ => counters.errors += count,
            }
        }
        counters
    }

    fn since(
        &self,
        before: &Self,
        elapsed: Duration,
        memory_bytes: u64,
        wall: UnixMillis,
    ) -> Sample {
        // Counters may have been reset in between.
        let rate = |counter: fn(&Self) -> u64| {
            counter(self).saturating_sub(counter(before)) as f32 / elapsed.as_secs_f32()
        };
        let durations: [u64; BUCKETS_COUNT] =
            std::array::from_fn(|at| self.durations[at].saturating_sub(before.durations[at]));
        Sample {
            time_ms: wall.millis(),
            operations: rate(|it| it.operations),
            forwarded: rate(|it| it.forwarded),
            replica_reads: rate(|it| it.replica_reads),
            forwarded_replica_reads: rate(|it| it.forwarded_replica_reads),
            p99_usec: durations
                .iter()
                .any(|&it| it > 0)
                .then(|| percentile_usec_max(&durations, 990)),
            hits: rate(|it| it.hits),
            misses: rate(|it| it.misses),
            memory_bytes,
            evictions: rate(|it| it.evictions),
            errors: rate(|it| it.errors),
            in_doubt: rate(|it| it.in_doubt),
        }
    }
}

#[cfg(test)]
mod tests {
    use scatterhoard_command::commands;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sample_contains_only_its_interval() {
        let (history, stats) = (History::default(), Stats::default());
        let get = stats.number(commands().find(|spec| spec.name == "get").unwrap());
        let sample = |time_ms| history.sample(&stats, 7, Instant::now(), UnixMillis::new(time_ms));
        stats.count_calls(get, 1000, Duration::from_secs(1));
        sample(0);
        stats.count_calls(get, 100, Duration::from_micros(100));
        stats.count_forwarded(50);
        stats.count_error(ErrorCode::Moved);
        stats.count_error(ErrorCode::InDoubt);
        tokio::time::advance(INTERVAL / 2).await;
        sample(2500);
        assert!(history.after(0).is_empty());
        tokio::time::advance(INTERVAL / 2).await;
        sample(5000);
        tokio::time::advance(INTERVAL).await;
        sample(10_000);
        let samples = history.after(0);
        assert_eq!(samples.len(), 2);
        assert_eq!((samples[0].operations, samples[0].p99_usec), (20.0, Some(128)));
        assert_eq!((samples[0].forwarded, samples[1].forwarded), (10.0, 0.0));
        assert_eq!((samples[0].errors, samples[0].in_doubt), (0.0, 0.2));
        assert_eq!((samples[1].operations, samples[1].p99_usec), (0.0, None));
        assert_eq!(history.after(5000), samples[1..]);

        stats.reset();
        for time_ms in [15_000, 20_000] {
            stats.count_calls(get, 50, Duration::from_micros(100));
            tokio::time::advance(INTERVAL).await;
            sample(time_ms);
        }
        let rates = history.after(10_000).into_iter().map(|it| (it.time_ms, it.operations));
        assert_eq!(Vec::from_iter(rates), [(20_000, 10.0)]);
    }
}
