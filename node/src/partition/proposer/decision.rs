//! Decides whether the next entry may start. Pure.
//!
//! A consensus round costs the same CPU for any number of writes, so on fast links they wait for the entry in flight. On slow
//! links that would cost most of them a second round trip, so small entries overlap. Anything unusual runs alone.

use std::time::Duration;

use scatterhoard_replication::SlowLinks;
use scatterhoard_store::ReplayBudget;
use tokio::time::Instant;

use super::ENTRY_BYTES_MAX;

/// Maximum number of entries that overlap.
const ENTRIES_COUNT_MAX: usize = 8;

/// Entries in one round trip to a majority. A write waits for the next one for a twelfth of it, on average.
const MAJORITY_GAPS_COUNT: u32 = 6;

/// Entries in one round trip to any follower. With many more, a far one could not keep up, and would not count as caught up.
const FARTHEST_GAPS_COUNT: u32 = 16;

/// Several times the CPU time of a consensus round.
const GAP_MIN: Duration = Duration::from_micros(200);

/// The gap as a multiple of the time in which the writes of an entry were collected. So a busy node keeps large batches.
const COLLECTIONS_COUNT: u32 = 4;

/// The resolution of timers.
const TICK: Duration = Duration::from_millis(1);

/// A replay of this many steps takes a few milliseconds.
const REPLAYED_STEPS_MAX: u128 = 4096;

/// The state of a proposer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// No entry is in flight.
    #[default]
    Idle,
    /// The last entry is proposed in this term, and not in the log yet. Raft may reject it and accept the next one, which
    /// would be computed from it.
    Appending { term: u64 },
    /// All entries in flight are in the log of this term, and others may follow.
    Open { term: u64 },
    /// No entry starts until all have their outcome. So work that runs alone is not starved.
    Draining,
}

/// The circumstances of a proposer that has work.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) now: Instant,
    /// The end of the [`gap`] after the last start.
    pub(super) gap_end: Instant,
    /// The term of a valid lease.
    pub(super) term: Option<u64>,
    /// Number of entries in flight.
    pub(super) entries_count: usize,
    /// Size and weight of these entries and of the waiting writes.
    pub(super) bytes: usize,
    /// A write after a seal that is not applied yet would be lost.
    pub(super) has_seal: bool,
    /// Victims are selected from the store, and an entry in flight may give them a new value.
    pub(super) must_evict: bool,
    /// TTLs would elapse while their entry waits for a long one.
    pub(super) has_long_write: bool,
    pub(super) are_disks_ready: bool,
}

/// When the next entry may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Now,
    At(Instant),
    /// After an entry in flight has reached the log, or has its outcome.
    AfterProgress,
    /// After all have their outcome: the next state is [`State::Draining`].
    AfterAll,
}

/// The facts are only needed on slow links.
pub(super) fn decide(state: State, facts: impl FnOnce() -> Facts) -> Start {
    let term = match state {
        State::Idle => return Start::Now,
        State::Appending { .. } => return Start::AfterProgress,
        State::Draining => return Start::AfterAll,
        State::Open { term } => term,
    };
    match facts() {
        facts if facts.term != Some(term) => Start::AfterAll,
        Facts { has_seal: true, .. } => Start::AfterAll,
        Facts { must_evict: true, .. } => Start::AfterAll,
        Facts { has_long_write: true, .. } => Start::AfterAll,
        Facts { are_disks_ready: false, .. } => Start::AfterAll,
        Facts { bytes: ENTRY_BYTES_MAX.., .. } => Start::AfterAll,
        Facts { entries_count: ENTRIES_COUNT_MAX.., .. } => Start::AfterProgress,
        Facts { now, gap_end, .. } if now < gap_end => Start::At(gap_end),
        Facts { .. } => Start::Now,
    }
}

/// The mean time between the starts of entries that overlap.
pub(super) fn gap(links: SlowLinks, collection_time: Duration) -> Duration {
    (links.majority / MAJORITY_GAPS_COUNT)
        .max(links.farthest / FARTHEST_GAPS_COUNT)
        .max(collection_time * COLLECTIONS_COUNT)
        .max(GAP_MIN)
}

/// The start of the gap after an entry that starts now. It makes up for a tick of unused time. Otherwise the first write of
/// a burst would leave alone, and the others would wait for a timer that is much longer than the gap.
pub(super) fn gap_start(last_end: Instant, now: Instant) -> Instant {
    now - now.saturating_duration_since(last_end).min(TICK)
}

/// A replay takes less than the gap: a step needs under a microsecond.
pub(super) fn replay_budget(gap: Duration) -> ReplayBudget {
    ReplayBudget::of_steps(gap.as_micros().min(REPLAYED_STEPS_MAX) as usize)
}

#[cfg(test)]
mod tests {
    use super::Start::{AfterAll, AfterProgress, At, Now};
    use super::*;

    #[test]
    fn only_usual_entries_overlap() {
        let now = Instant::now();
        let open = State::Open { term: 3 };
        let later = now + GAP_MIN;
        let usual = Facts {
            now,
            gap_end: now,
            term: Some(3),
            entries_count: 7,
            bytes: ENTRY_BYTES_MAX - 1,
            has_seal: false,
            must_evict: false,
            has_long_write: false,
            are_disks_ready: true,
        };
        let early = Facts { gap_end: later, ..usual };
        for (facts, expected) in [
            (usual, Now),
            (early, At(later)),
            (Facts { entries_count: 8, ..early }, AfterProgress),
            (Facts { term: None, ..usual }, AfterAll),
            (Facts { term: Some(4), ..usual }, AfterAll),
            (Facts { bytes: ENTRY_BYTES_MAX, ..usual }, AfterAll),
            (Facts { has_seal: true, entries_count: 8, ..early }, AfterAll),
            (Facts { must_evict: true, ..usual }, AfterAll),
            (Facts { has_long_write: true, ..usual }, AfterAll),
            (Facts { are_disks_ready: false, ..usual }, AfterAll),
        ] {
            let states = [State::Idle, State::Appending { term: 3 }, open, State::Draining];
            let starts = states.map(|state| decide(state, || facts));
            assert_eq!(starts, [Now, AfterProgress, expected, AfterAll], "{facts:?}");
        }
    }

    #[test]
    fn a_gap_makes_up_for_at_most_one_tick() {
        let now = Instant::now() + 5 * TICK;
        let starts = [now + TICK, now - GAP_MIN, now - 5 * TICK].map(|end| gap_start(end, now));
        assert_eq!(starts, [now, now - GAP_MIN, now - TICK]);
    }

    #[test]
    fn the_gap_grows_with_the_round_trips_and_the_load() {
        for (times_us, gap_us) in [
            ([600, 600, 10], 200),
            ([2400, 3000, 10], 400),
            ([2400, 32_000, 10], 2000),
            ([2400, 3000, 300], 1200),
        ] {
            let [majority, farthest, collection_time] = times_us.map(Duration::from_micros);
            assert_eq!(gap(SlowLinks { majority, farthest }, collection_time).as_micros(), gap_us);
        }
    }
}
