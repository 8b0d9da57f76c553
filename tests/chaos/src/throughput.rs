//! Throughput in equal time steps, and write outages of partitions. Pure.

use scatterhoard_check::history::{Operation, Outcome};
use scatterhoard_ring::SlotRange;

use crate::keyspace::partition_index;
use crate::run_result::{Outage, TimeBucket};

const NS_PER_MS: u64 = 1_000_000;

/// Minimum time without writes that counts as an outage, in milliseconds. A single probe may take as long if
/// its node fails.
pub const OUTAGE_MS_MIN: u64 = 500;

/// Counts the operations in each step, up to `ended_ms`. Operations in doubt are counted at their start.
#[must_use]
pub fn steps(history: &[Operation], step_ms: u64, ended_ms: u64) -> Vec<TimeBucket> {
    let count = usize::try_from(ended_ms.div_ceil(step_ms)).unwrap_or(0);
    let mut steps = vec![TimeBucket::default(); count];
    let mut latencies: Vec<Vec<u64>> = vec![Vec::new(); count];
    for operation in history {
        let at = operation.completed().unwrap_or(operation.invoked);
        let index = usize::try_from(at / NS_PER_MS / step_ms).unwrap_or(usize::MAX);
        let Some(step) = steps.get_mut(index) else { continue };
        match operation.outcome {
            Outcome::Done { .. } => {
                step.done += 1;
                latencies[index].push(at.saturating_sub(operation.invoked) / 1000);
            }
            Outcome::Refused { .. } => step.refused += 1,
            Outcome::Unknown => step.in_doubt += 1,
        }
    }
    for (step, latencies) in steps.iter_mut().zip(&mut latencies) {
        latencies.sort_unstable();
        let at = |share: usize| latencies.get(latencies.len() * share / 100).copied();
        (step.median_us, step.p99_us) = (at(50).unwrap_or(0), at(99).unwrap_or(0));
    }
    steps
}

/// Returns the write outages of partitions up to `ended_ms`, ordered by start time.
///
/// Requires continuous writes to each partition: a partition without write requests counts as unavailable.
#[must_use]
pub fn outages(
    history: &[Operation],
    partitions: &[(u16, SlotRange)],
    ended_ms: u64,
) -> Vec<Outage> {
    let mut written: Vec<Vec<u64>> = vec![Vec::new(); partitions.len()];
    for operation in history.iter().filter(|operation| !operation.action.is_read()) {
        let Outcome::Done { at, .. } = operation.outcome else { continue };
        for key in operation.action.keys() {
            if let Some(index) = partition_index(partitions, key) {
                written[index].push(at / NS_PER_MS);
            }
        }
    }
    let mut outages: Vec<Outage> = partitions
        .iter()
        .zip(&mut written)
        .flat_map(|(&(partition, _), written)| {
            written.retain(|&at| at < ended_ms);
            written.sort_unstable();
            written.push(ended_ms);
            let starts = std::iter::once(0).chain(written.iter().copied());
            let gaps: Vec<_> = starts.zip(written.iter().copied()).collect();
            gaps.into_iter()
                .filter(|(from, until)| until - from >= OUTAGE_MS_MIN)
                .map(move |(from, until)| Outage { partition, from, until })
        })
        .collect();
    outages.sort_by_key(|outage| (outage.from, outage.partition));
    outages
}

#[cfg(test)]
mod tests {
    use scatterhoard_check::history::{Action, Answer};
    use scatterhoard_ring::Slot;

    use super::*;

    fn done(action: Action, invoked_ms: u64, at_ms: u64) -> Operation {
        let outcome = Outcome::Done { answer: Answer::Done, at: at_ms * NS_PER_MS };
        Operation { client: 0, action, invoked: invoked_ms * NS_PER_MS, outcome }
    }

    fn halves() -> [(u16, SlotRange); 2] {
        let middle = Slot::COUNT / 2;
        let half = |lo, hi| SlotRange::new(lo, hi).unwrap();
        [(0, half(0, middle)), (1, half(middle, Slot::COUNT))]
    }

    #[test]
    fn steps_contain_operation_counts_and_latencies() {
        let refused = Outcome::Refused { at: 1300 * NS_PER_MS };
        let history = [
            done(Action::set("a", "1"), 100, 101),
            done(Action::get("a"), 200, 203),
            Operation { outcome: refused, ..done(Action::get("a"), 1200, 0) },
            Operation { outcome: Outcome::Unknown, ..done(Action::set("a", "2"), 600, 0) },
        ];
        let steps = steps(&history, 500, 1400);
        let quick = TimeBucket { done: 2, median_us: 3000, p99_us: 3000, ..TimeBucket::default() };
        let doubt = TimeBucket { in_doubt: 1, ..TimeBucket::default() };
        let refused = TimeBucket { refused: 1, ..TimeBucket::default() };
        assert_eq!(steps, [quick, doubt, refused]);
    }

    #[test]
    fn an_outage_lasts_from_one_write_to_the_next_of_its_partition() {
        // Slots by the Redis Cluster specification: `foo` has 12182, `bar` 5061.
        let (high, low) = ("foo", "bar");
        let mut history: Vec<Operation> =
            (0..30).map(|i| done(Action::set(low, "v"), i * 100, i * 100)).collect();
        history.extend([300, 1700, 2100, 2600, 2900].map(|at| done(Action::set(high, "v"), 0, at)));
        // Reads do not end an outage.
        history.push(done(Action::get(high), 900, 901));
        let found = outages(&history, &halves(), 3000);
        let outage = |from, until| Outage { partition: 1, from, until };
        assert_eq!(found, [outage(300, 1700), outage(2100, 2600)]);
    }

    #[test]
    fn a_partition_that_never_recovers_has_an_outage_until_the_end() {
        let history =
            [done(Action::set("foo", "v"), 0, 100), done(Action::set("bar", "v"), 0, 2800)];
        let found = outages(&history, &halves(), 3000);
        let outage = |partition, from, until| Outage { partition, from, until };
        assert_eq!(found, [outage(0, 0, 2800), outage(1, 100, 3000)]);
    }
}
