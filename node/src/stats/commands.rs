//! Number and duration of the calls of each command.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use scatterhoard_command::{CommandSpec, commands};

/// Buckets of a command's latency histogram: up to 1 µs, 2 µs, 4 µs … The last one contains all calls above 2
/// s.
pub(crate) const BUCKETS_COUNT: usize = 23;

/// Upper bound of a bucket in microseconds.
pub(crate) const fn bucket_usec_max(bucket: usize) -> u64 {
    1 << bucket
}

/// Counters of one command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommandCount {
    pub(crate) name: &'static str,
    /// Calls that were executed.
    pub(crate) calls: u64,
    /// Calls by scripts. They are not part of `calls`, and their time is that of the script.
    pub(crate) script_calls: u64,
    pub(crate) usec: u64,
    /// Calls that were rejected before they were executed.
    pub(crate) rejected: u64,
    /// Calls that were executed and returned an error.
    pub(crate) failed: u64,
    /// Number of calls in each bucket.
    pub(crate) buckets: [u64; BUCKETS_COUNT],
}

impl CommandCount {
    /// A percentile of the duration, see [`percentile_usec_max`].
    pub(crate) fn usec_max(&self, per_mille: u64) -> u64 {
        percentile_usec_max(&self.buckets, per_mille)
    }
}

/// A percentile of the durations in a histogram, as the upper bound of its bucket in microseconds.
pub(crate) fn percentile_usec_max(buckets: &[u64; BUCKETS_COUNT], per_mille: u64) -> u64 {
    let all: u64 = buckets.iter().sum();
    let rank = (all * per_mille).div_ceil(1000);
    let mut below = 0;
    let bucket = buckets.iter().position(|count| {
        below += count;
        below >= rank
    });
    bucket_usec_max(bucket.unwrap_or(BUCKETS_COUNT - 1))
}

pub(super) struct CommandStats {
    counters: Box<[CommandCounters]>,
    /// Maps the address of a command's entry in the command table to its number. Open addressing: the size is
    /// a power of two, and at most half of it is used.
    index: Box<[IndexEntry]>,
}

#[derive(Clone, Copy)]
struct IndexEntry {
    /// 0: empty.
    address: usize,
    number: u16,
}

struct CommandCounters {
    name: &'static str,
    calls: AtomicU64,
    script_calls: AtomicU64,
    usec: AtomicU64,
    rejected: AtomicU64,
    /// Rejected calls that are also included in `calls`.
    rejected_late: AtomicU64,
    failed: AtomicU64,
    buckets: [AtomicU64; BUCKETS_COUNT],
}

impl CommandStats {
    pub(super) fn new() -> Self {
        let all = commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        let all: Vec<&'static CommandSpec> = all.collect();
        let empty = IndexEntry { address: 0, number: 0 };
        let mut index = vec![empty; (2 * all.len()).next_power_of_two()].into_boxed_slice();
        for (number, spec) in all.iter().enumerate() {
            let mut at = hash(address(spec), index.len());
            while index[at].address != 0 {
                at = (at + 1) % index.len();
            }
            let number = u16::try_from(number).expect("there are fewer than 65,536 commands");
            index[at] = IndexEntry { address: address(spec), number };
        }
        let counters = |spec: &&'static CommandSpec| CommandCounters {
            name: spec.name,
            calls: AtomicU64::new(0),
            script_calls: AtomicU64::new(0),
            usec: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            rejected_late: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            buckets: Default::default(),
        };
        Self { counters: all.iter().map(counters).collect(), index }
    }

    pub(super) fn number(&self, spec: &'static CommandSpec) -> u16 {
        let mut at = hash(address(spec), self.index.len());
        loop {
            let entry = self.index[at];
            if entry.address == address(spec) {
                return entry.number;
            }
            assert!(entry.address != 0, "every command must have a number");
            at = (at + 1) % self.index.len();
        }
    }

    pub(super) fn name_of(&self, number: u16) -> &'static str {
        self.counters[usize::from(number)].name
    }

    pub(super) fn count_calls(&self, number: u16, count: u64, each: Duration) {
        let counters = &self.counters[usize::from(number)];
        let each = u64::try_from(each.as_micros()).unwrap_or(u64::MAX);
        counters.calls.fetch_add(count, Ordering::Relaxed);
        counters.usec.fetch_add(each.saturating_mul(count), Ordering::Relaxed);
        counters.buckets[bucket(each)].fetch_add(count, Ordering::Relaxed);
    }

    pub(super) fn count_script_call(&self, number: u16) {
        self.counters[usize::from(number)].script_calls.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call that was rejected before it was counted as called.
    pub(super) fn count_rejected(&self, number: u16) {
        self.counters[usize::from(number)].rejected.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a rejected call that is, or will be, included in `calls`.
    pub(super) fn count_rejected_late(&self, number: u16) {
        self.count_rejected(number);
        self.counters[usize::from(number)].rejected_late.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts a call that returned an error.
    pub(super) fn count_failed(&self, number: u16) {
        self.counters[usize::from(number)].failed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn calls(&self) -> u64 {
        self.counters.iter().map(CommandCounters::calls).sum()
    }

    /// Number of calls of all commands in each bucket.
    pub(super) fn durations(&self) -> [u64; BUCKETS_COUNT] {
        std::array::from_fn(|at| {
            self.counters.iter().map(|it| it.buckets[at].load(Ordering::Relaxed)).sum()
        })
    }

    pub(super) fn called_commands(&self) -> Vec<CommandCount> {
        let count = |counters: &CommandCounters| CommandCount {
            name: counters.name,
            calls: counters.calls(),
            script_calls: counters.script_calls.load(Ordering::Relaxed),
            rejected: counters.rejected.load(Ordering::Relaxed),
            failed: counters.failed.load(Ordering::Relaxed),
            usec: counters.usec.load(Ordering::Relaxed),
            buckets: std::array::from_fn(|at| counters.buckets[at].load(Ordering::Relaxed)),
        };
        let is_called = |it: &&CommandCounters| {
            let others = [&it.script_calls, &it.rejected, &it.failed];
            it.calls() > 0 || others.iter().any(|count| count.load(Ordering::Relaxed) > 0)
        };
        self.counters.iter().filter(is_called).map(count).collect()
    }

    pub(super) fn reset(&self) {
        for counters in &self.counters {
            let all = [
                &counters.calls,
                &counters.script_calls,
                &counters.usec,
                &counters.rejected,
                &counters.rejected_late,
                &counters.failed,
            ];
            all.into_iter()
                .chain(&counters.buckets)
                .for_each(|counter| counter.store(0, Ordering::Relaxed));
        }
    }
}

impl CommandCounters {
    /// The subtraction saturates, because a rejection may be counted before its call.
    fn calls(&self) -> u64 {
        let rejected = self.rejected_late.load(Ordering::Relaxed);
        self.calls.load(Ordering::Relaxed).saturating_sub(rejected)
    }
}

fn address(spec: &'static CommandSpec) -> usize {
    std::ptr::from_ref(spec).addr()
}

/// Returns an index in `[0, places_count)`; `places_count` is a power of two. Fibonacci hashing: the top bits
/// of a product with an odd number near 2^64/φ.
fn hash(address: usize, places_count: usize) -> usize {
    let product = (address as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (product >> (u64::BITS - places_count.ilog2())) as usize
}

fn bucket(usec: u64) -> usize {
    let usec = usec.clamp(1, bucket_usec_max(BUCKETS_COUNT - 1));
    usec.next_power_of_two().ilog2() as usize
}

#[cfg(test)]
mod tests {
    use scatterhoard_command::resolve_name;
    use scatterhoard_resp::Args;

    use super::*;

    #[test]
    fn every_command_and_subcommand_is_counted_under_its_name() {
        let counted = CommandStats::new();
        for spec in commands().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands)) {
            let words: Vec<_> = spec.name.split('|').map(str::as_bytes).collect();
            let requested = resolve_name(Args::from(&words)).unwrap();
            let number = counted.number(requested);
            assert_eq!(counted.name_of(number), spec.name);
            counted.count_calls(number, 2, Duration::from_micros(3));
        }
        let counts = counted.called_commands();
        assert!(counts.iter().all(|count| (count.calls, count.usec) == (2, 6)));
        assert_eq!(counted.calls(), 2 * counts.len() as u64);
        counted.reset();
        assert_eq!(counted.called_commands(), []);
    }

    #[test]
    fn rejected_commands_do_not_count_as_calls() {
        let counted = CommandStats::new();
        let get = counted.number(commands().find(|spec| spec.name == "get").unwrap());
        counted.count_rejected(get);
        counted.count_rejected_late(get);
        counted.count_failed(get);
        let only = |calls| {
            let [count] = &counted.called_commands()[..] else { panic!("expected one command") };
            assert_eq!((count.calls, count.rejected, count.failed), (calls, 2, 1));
        };
        only(0);
        counted.count_calls(get, 3, Duration::ZERO);
        only(2);
        assert_eq!(counted.calls(), 2);
        counted.reset();
        assert_eq!(counted.called_commands(), []);
    }

    #[test]
    fn buckets_double() {
        for (usec, expected) in [(0, 0), (1, 0), (2, 1), (3, 2), (4, 2), (5, 3), (1024, 10)] {
            assert_eq!(bucket(usec), expected, "{usec}");
            assert!(usec <= bucket_usec_max(bucket(usec)));
        }
        assert_eq!(bucket(u64::MAX), BUCKETS_COUNT - 1);
    }
}
