//! Availability of partitions over time: tells an election or a reshape, which commands wait for, from an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_ring::{ClusterMap, Epoch, PartitionId, SlotRange};
use tokio::time::Instant;

/// Maximum time that a partition may have no leader, or be sealed, while it counts as available. Elections and
/// reshapes take less.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The history of each open partition in the last observed cluster map.
#[derive(Default)]
pub(crate) struct AvailabilityLog(Mutex<BTreeMap<PartitionId, Record>>);

#[derive(Clone, Copy)]
struct Record {
    slots: SlotRange,
    /// Last time with a known leader. `None`: never.
    led_at: Option<Instant>,
    /// Time at which it replaced partitions that were available.
    created_at: Option<Instant>,
    /// The reshape of which it is a parent, and the time at which that was first seen.
    attempt: Option<(Epoch, Instant)>,
}

/// The partitions that are in a special state.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Availability {
    /// Without a leader for longer than an election takes, or always.
    pub(crate) leaderless: BTreeSet<PartitionId>,
    /// Sealed for longer than a reshape takes, for example because the controller has no leader.
    pub(crate) stalled: BTreeSet<PartitionId>,
    /// Created by a reshape a moment ago: their replicas may not be open, and their leaders not known here.
    pub(crate) starting: BTreeSet<PartitionId>,
}

impl Record {
    fn is_leaderless(&self, now: Instant) -> bool {
        self.led_at.is_none_or(|at| now - at >= PAUSE_MAX)
    }

    fn is_stalled(&self, now: Instant) -> bool {
        self.attempt.is_some_and(|(_, since)| now - since >= PAUSE_MAX)
    }
}

impl AvailabilityLog {
    /// Records the current state, and forgets the partitions that no longer exist.
    pub(super) fn observe(
        &self,
        map: &ClusterMap,
        now: Instant,
        has_leader: impl Fn(PartitionId) -> bool,
    ) -> Availability {
        let mut records = self.0.lock();
        let replaced = records.extract_if(.., |id, _| !map.partitions.contains_key(id));
        let replaced: Vec<_> = replaced.filter(|(id, _)| id.database().is_sharded()).collect();
        let mut availability = Availability::default();
        for (&id, partition) in map.partitions.iter().filter(|(_, it)| it.is_open) {
            let first = || first_record(id, partition.slots, &replaced, now);
            let record = records.entry(id).or_insert_with(first);
            if has_leader(id) {
                record.led_at = Some(now);
            }
            let attempt = map.partitioning.reshape_of(id).map(|reshape| reshape.attempt);
            let continued = record.attempt.filter(|&(known, _)| Some(known) == attempt);
            record.attempt = continued.or(attempt.map(|attempt| (attempt, now)));
            let origin = map.partitioning.origins.get(&id);
            let is_unmoved = origin.is_some_and(|it| it.attempt == partition.placement.epoch);
            if record.is_leaderless(now) {
                availability.leaderless.insert(id);
            } else if record.is_stalled(now) {
                availability.stalled.insert(id);
            } else if is_unmoved && record.created_at.is_some_and(|at| now - at < PAUSE_MAX) {
                availability.starting.insert(id);
            }
        }
        availability
    }

    /// Returns true if a partition has had a leader, but none for longer than an election takes.
    pub(super) fn has_lost_leader(&self, id: PartitionId, now: Instant) -> bool {
        self.0.lock().get(&id).is_some_and(|it| it.led_at.is_some() && it.is_leaderless(now))
    }
}

/// A new database, and a child of available partitions, get the time of an election until their leader is known here.
/// Parents are found by their slots, because this node may have missed some cluster maps.
fn first_record(
    id: PartitionId,
    slots: SlotRange,
    replaced: &[(PartitionId, Record)],
    now: Instant,
) -> Record {
    let record = Record { slots, led_at: Some(now), created_at: None, attempt: None };
    if !id.database().is_sharded() {
        return record;
    }
    let parents = replaced.iter().map(|(_, it)| it).filter(|it| it.slots.overlaps(slots));
    match parents.min_by_key(|parent| parent.led_at) {
        Some(worst) if !worst.is_leaderless(now) => Record { created_at: Some(now), ..record },
        worst => Record { led_at: worst.and_then(|it| it.led_at), ..record },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::fixture::{begin_split, finish_reshape, map};
    use crate::admin::monitor::INTERVAL;

    fn ids(numbers: &[u16]) -> BTreeSet<PartitionId> {
        numbers.iter().copied().map(PartitionId::new).collect()
    }

    /// Observes a map at a time after the start, with leaders for some partitions.
    fn observer() -> impl Fn(&ClusterMap, Duration, &[u16]) -> Availability {
        let (log, start) = (AvailabilityLog::default(), Instant::now());
        move |map, after, led| {
            let availability = log.observe(map, start + after, |id| led.contains(&id.number()));
            assert!(log.0.lock().keys().eq(map.partitions.keys()), "nothing else is kept");
            availability
        }
    }

    #[test]
    fn an_election_is_no_outage() {
        let (observe, map) = (observer(), map(&[100], 2));
        let leaderless = |after, led: &[u16]| observe(&map, after, led).leaderless;
        assert_eq!(leaderless(Duration::ZERO, &[0]), ids(&[1]), "1 never had a leader");
        assert!(leaderless(INTERVAL, &[0, 1]).is_empty());
        assert!(leaderless(2 * INTERVAL, &[0]).is_empty());
        assert_eq!(leaderless(INTERVAL + PAUSE_MAX, &[0]), ids(&[1]));
        assert!(leaderless(2 * INTERVAL + PAUSE_MAX, &[0, 1]).is_empty());
    }

    #[test]
    fn children_get_the_time_of_an_election() {
        let (observe, mut map) = (observer(), map(&[100], 1));
        observe(&map, Duration::ZERO, &[0]);
        begin_split(&mut map, 0);
        finish_reshape(&mut map);
        begin_split(&mut map, 2);
        finish_reshape(&mut map);
        let starting = Availability { starting: ids(&[1, 3, 4]), ..Availability::default() };
        assert_eq!(observe(&map, INTERVAL, &[]), starting);
        let failed = Availability { leaderless: ids(&[4]), ..Availability::default() };
        assert_eq!(observe(&map, INTERVAL + PAUSE_MAX, &[1, 3]), failed);

        let joined = observer()(&map, Duration::ZERO, &[1, 3]);
        assert_eq!(joined, failed, "a new node has not seen the parents");
    }

    #[test]
    fn a_reshape_that_does_not_end_is_an_outage() {
        let (observe, mut map) = (observer(), map(&[100], 2));
        begin_split(&mut map, 1);
        assert_eq!(observe(&map, Duration::ZERO, &[0, 1]), Availability::default());
        assert_eq!(observe(&map, PAUSE_MAX, &[0, 1]).stalled, ids(&[1]));
        finish_reshape(&mut map);
        let starting = Availability { starting: ids(&[2, 3]), ..Availability::default() };
        assert_eq!(observe(&map, PAUSE_MAX + INTERVAL, &[0]), starting);
    }
}
