//! Number of commands for each slot of the sharded database, and their recent rates.
//!
//! The counters belong to the node, so they survive the reshaping of partitions. An increment is a load and a store,
//! because an atomic addition would slow down every command. If two threads count the same slot at once, counts are
//! lost, and a reset can be undone.
//!
//! The leader counts a command, also a forwarded one, in each slot of its keys. A script or a transaction counts as the
//! commands with keys that it executes, and a blocking command counts for each attempt. Reads from near caches are not
//! counted. The counts do not follow a slot to another leader.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::Slot;
use tokio::time::Instant;

const SLOTS_COUNT: usize = Slot::COUNT as usize;

/// Minimum time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// Number of samples that are kept, with 128 KiB each.
const SAMPLES_COUNT_MAX: usize = 3;

/// A sample is dropped at this age, unless it is the only one from which rates can be calculated.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(10);

pub(crate) struct SlotCounters {
    counts: Box<[AtomicU64; SLOTS_COUNT]>,
    /// Earlier values of the counters, oldest first. They are taken only when somebody asks for rates.
    samples: Mutex<VecDeque<(Instant, Vec<u64>)>>,
}

impl Default for SlotCounters {
    fn default() -> Self {
        let counts: Box<[_]> = (0..SLOTS_COUNT).map(|_| AtomicU64::new(0)).collect();
        let counts = counts.try_into().expect("there is a counter for each slot");
        Self { counts, samples: Mutex::default() }
    }
}

impl SlotCounters {
    /// Counts commands with keys in a slot.
    #[inline]
    pub(crate) fn add(&self, slot: Slot, commands_count: u64) {
        let counter = self.counter(slot);
        counter.store(counter.load(Ordering::Relaxed) + commands_count, Ordering::Relaxed);
    }

    /// Starts to load a counter into the processor's caches.
    #[inline]
    pub(crate) fn prefetch(&self, slot: Slot) {
        scatterhoard_store::prefetch(self.counter(slot));
    }

    pub(crate) fn commands_count(&self, slot: Slot) -> u64 {
        self.counter(slot).load(Ordering::Relaxed)
    }

    /// Commands per second, by slot number: the mean since an earlier call, which is a few seconds ago if calls are
    /// regular. All rates are 0 at the first call.
    pub(crate) fn rates(&self, now: Instant) -> Vec<f64> {
        let counts: Vec<_> = self.counts.iter().map(|it| it.load(Ordering::Relaxed)).collect();
        let mut samples = self.samples.lock();
        while samples.get(1).is_some_and(|(next_at, _)| *next_at + SAMPLE_INTERVAL / 4 <= now)
            && samples[0].0 + SAMPLE_AGE_MAX <= now
        {
            samples.pop_front();
        }
        let rates = match samples.front().filter(|(at, _)| *at < now) {
            Some((at, before)) => {
                let secs = (now - *at).as_secs_f64();
                let pairs = counts.iter().zip(before);
                pairs.map(|(after, before)| after.saturating_sub(*before) as f64 / secs).collect()
            }
            None => vec![0.0; SLOTS_COUNT],
        };
        if samples.back().is_none_or(|(at, _)| *at + SAMPLE_INTERVAL <= now) {
            if samples.len() == SAMPLES_COUNT_MAX {
                samples.pop_front();
            }
            samples.push_back((now, counts));
        }
        rates
    }

    pub(super) fn reset(&self) {
        self.counts.iter().for_each(|counter| counter.store(0, Ordering::Relaxed));
        self.samples.lock().clear();
    }

    #[inline]
    fn counter(&self, slot: Slot) -> &AtomicU64 {
        // The remainder replaces the bounds check.
        &self.counts[usize::from(slot.number()) % SLOTS_COUNT]
    }
}

/// The slots of some keys, each once.
pub(crate) fn distinct_slots<'k>(
    keys: impl Iterator<Item = &'k [u8]>,
) -> impl Iterator<Item = Slot> {
    let mut seen = [0_u64; SLOTS_COUNT / 64];
    keys.map(Slot::for_key).filter(move |slot| {
        let (word, bit) = (&mut seen[usize::from(slot.number() / 64)], 1 << (slot.number() % 64));
        std::mem::replace(word, *word | bit) & bit == 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot() -> Slot {
        Slot::new(16_383).unwrap()
    }

    /// The rate of [`slot`] at this second, after it got more commands.
    fn rate_after(counters: &SlotCounters, start: Instant, second: u64, count: u64) -> u64 {
        counters.add(slot(), count);
        counters.rates(start + Duration::from_secs(second))[16_383].round() as u64
    }

    #[test]
    fn rates_follow_the_last_seconds() {
        let (counters, start) = (SlotCounters::default(), Instant::now());
        assert_eq!(rate_after(&counters, start, 0, 5000), 0);
        for second in 1..=20 {
            assert_eq!(rate_after(&counters, start, second, 100), 100);
        }
        let rates: Vec<_> = (21..=26).map(|at| rate_after(&counters, start, at, 0)).collect();
        assert_eq!(rates, [80, 67, 40, 33, 0, 0]);
        assert_eq!(counters.commands_count(slot()), 7000);
    }

    #[test]
    fn a_rare_observer_gets_the_mean_since_its_last_call() {
        let (counters, start) = (SlotCounters::default(), Instant::now());
        let calls = [(0, 0), (60, 600), (120, 6000), (121, 7)];
        let rates = calls.map(|(second, count)| rate_after(&counters, start, second, count));
        assert_eq!(rates, [0, 10, 100, 7]);
    }

    #[test]
    fn a_reset_clears_counts_and_rates() {
        let (counters, start) = (SlotCounters::default(), Instant::now());
        rate_after(&counters, start, 0, 1000);
        counters.reset();
        assert_eq!(counters.commands_count(slot()), 0);
        assert_eq!([1, 2].map(|second| rate_after(&counters, start, second, 10)), [0, 10]);
    }
}
