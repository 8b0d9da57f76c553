//! Decides how much a leader evicts before its next writes, and if these wait. Pure, and the same with and without a log.

use std::time::Duration;

use scatterhoard_store::{EvictionSlice, Policy};

/// Interval between the demands of a node, and the time for which a sample is reused.
pub(super) const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// A demand applies for this time, so that an entry can evict as soon as a node is full again.
pub(super) const DEMAND_TIMEOUT: Duration = Duration::from_secs(1);

/// The same for scores that grow with time. After a pause, the busy keys of every partition would exceed an old minimum.
pub(super) const AGING_SCORE_TIMEOUT: Duration = ROUND_INTERVAL.saturating_mul(5);

/// Writes are delayed for this time after the last request for it.
const WAIT_TIMEOUT: Duration = ROUND_INTERVAL.saturating_mul(2);

/// Bytes evicted in addition to the excess, so that not every write has to evict.
const MARGIN_BYTES: u64 = 64 << 10;

/// Maximum number of keys in a slice, so that it takes at most a few milliseconds. After `maxmemory` is lowered, memory
/// shrinks slice by slice, and clients and heartbeats are served in between.
pub(crate) const KEYS_COUNT_MAX: usize = 512;

/// An entry evicts at least 1.5 times the bytes that it writes, however small the keys are, up to this limit.
/// So memory shrinks at any write rate.
const ENTRY_BYTES_MAX: u64 = 384 << 10;

/// The last demand of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeDemand {
    /// The policy of the leader when it arrived.
    pub(super) policy: Policy,
    /// `None` for a random policy, and after no key had this score.
    pub(super) score_min: Option<u64>,
    pub(super) must_wait: bool,
    /// True if it is from the node of the leader.
    pub(super) is_own: bool,
}

/// The writes that follow an eviction.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Writes {
    /// An entry that adds this much. Other tasks run after it.
    Entry { bytes: u64 },
    /// Writes without a log, which have added this much since their last slice. Thousands may follow without a pause.
    Unlogged { bytes: u64 },
}

/// The state of a partition at its leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    /// `noeviction` for a protected database.
    pub(super) policy: Policy,
    /// The largest share of an excess that a replica has.
    pub(super) excess_bytes: u64,
    /// The demands with their ages.
    pub(super) demands: &'a [(Duration, NodeDemand)],
    /// Number of keys that have to be evicted, whether or not memory is missing.
    pub(super) ordered_count: usize,
    pub(super) writes: Writes,
}

/// The keys to evict now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Eviction {
    pub(super) score_min: u64,
    pub(super) slice: EvictionSlice,
}

/// Returns the next slice, if any.
pub(super) fn decide(facts: Facts<'_>) -> Option<Eviction> {
    let Facts { policy, excess_bytes, demands, ordered_count, writes } = facts;
    if policy == Policy::NoEviction {
        return None;
    }
    let score_min = score_min(policy, demands);
    let (bytes, keys_count_max) = match (score_min, excess_bytes, ordered_count) {
        (Some(_), 1.., _) => (excess_bytes.saturating_add(MARGIN_BYTES), KEYS_COUNT_MAX),
        (_, _, 0) => return None,
        (_, _, count) => (u64::MAX, count.min(KEYS_COUNT_MAX)),
    };
    let (bytes, bytes_min) = match writes {
        Writes::Entry { .. } if bytes == u64::MAX => (bytes, 0),
        Writes::Entry { bytes: added } => (bytes, (added + added / 2).min(ENTRY_BYTES_MAX)),
        // A large excess is left to the proposer. These writes only evict a multiple of their own size.
        Writes::Unlogged { bytes: added }
            if excess_bytes > MARGIN_BYTES && added < MARGIN_BYTES / 4 =>
        {
            return None;
        }
        Writes::Unlogged { bytes: added } => (bytes.min(2 * added.max(MARGIN_BYTES)), 0),
    };
    let slice = EvictionSlice { bytes, bytes_min, keys_count_max };
    Some(Eviction { score_min: score_min.unwrap_or(0), slice })
}

/// The valid minimum that allows the most keys.
fn score_min(policy: Policy, demands: &[(Duration, NodeDemand)]) -> Option<u64> {
    let timeout = if policy.has_aging_scores() { AGING_SCORE_TIMEOUT } else { DEMAND_TIMEOUT };
    let valid = demands.iter().filter(|(age, it)| it.policy == policy && *age < timeout);
    valid.filter_map(|(_, it)| it.score_min).min()
}

/// Returns true if a demand of this age delays writes. No round follows the end of a shortage, so the demand of the leader's
/// node ends with its excess. Otherwise a burst that is evicted in a millisecond would cost the whole timeout.
pub(super) fn delays_writes(demand: NodeDemand, age: Duration, own_excess_bytes: u64) -> bool {
    demand.must_wait && age < WAIT_TIMEOUT && (!demand.is_own || own_excess_bytes > 0)
}

#[cfg(test)]
mod tests {
    use Policy::{AllKeysAdaptive, AllKeysLru, NoEviction};

    use super::*;

    const KIB: u64 = 1024;

    fn demand(policy: Policy, age_ms: u64, score_min: Option<u64>) -> (Duration, NodeDemand) {
        let demand = NodeDemand { policy, score_min, must_wait: false, is_own: false };
        (Duration::from_millis(age_ms), demand)
    }

    #[test]
    fn table_of_evictions() {
        let cold = [demand(AllKeysLru, 0, Some(9)), demand(AllKeysLru, 900, Some(7))];
        let (expired, random) =
            ([demand(AllKeysLru, 1000, Some(7))], [demand(AllKeysLru, 0, None)]);
        let aging = [demand(AllKeysAdaptive, 99, Some(9)), demand(AllKeysAdaptive, 100, Some(7))];
        let entry = |kib| Writes::Entry { bytes: kib * KIB };
        let unlogged = |kib| Writes::Unlogged { bytes: kib * KIB };
        let full = Facts {
            policy: AllKeysLru,
            excess_bytes: KIB,
            demands: &cold,
            ordered_count: 0,
            writes: entry(2),
        };
        let lowered = Facts { excess_bytes: 9000 * KIB, ..full };
        let ordered = Facts { demands: &random, ordered_count: 600, ..full };
        let any = u64::MAX / KIB;
        // The minimum score, KiB to free, KiB to free in any case, and the number of keys.
        for (facts, expected) in [
            (full, Some((7, 65, 3, 512))),
            (Facts { writes: unlogged(2), ..full }, Some((7, 65, 0, 512))),
            (Facts { excess_bytes: 0, ..full }, None),
            (Facts { demands: &[], ..full }, None),
            (Facts { demands: &expired, ..full }, None),
            (Facts { demands: &aging, ..full }, None),
            (Facts { demands: &aging, policy: AllKeysAdaptive, ..full }, Some((9, 65, 3, 512))),
            (Facts { writes: entry(5000), ..lowered }, Some((7, 9064, 384, 512))),
            (Facts { writes: unlogged(15), ..lowered }, None),
            (Facts { writes: unlogged(16), ..lowered }, Some((7, 128, 0, 512))),
            (Facts { writes: unlogged(500), ..lowered }, Some((7, 1000, 0, 512))),
            (Facts { excess_bytes: 0, ordered_count: 1, ..full }, Some((7, any, 0, 1))),
            (ordered, Some((0, any, 0, 512))),
            (Facts { writes: unlogged(2), ..ordered }, Some((0, 128, 0, 512))),
            (Facts { ordered_count: 0, ..ordered }, None),
        ] {
            let decided = decide(facts).map(|Eviction { score_min, slice }| {
                (score_min, slice.bytes / KIB, slice.bytes_min / KIB, slice.keys_count_max)
            });
            assert_eq!(decided, expected, "{facts:?}");
            assert_eq!(decide(Facts { policy: NoEviction, ..facts }), None, "{facts:?}");
        }
    }

    #[test]
    fn table_of_delays() {
        for (must_wait, is_own, age_ms, own_excess_bytes, expected) in [
            (false, true, 0, 1, false),
            (true, true, 39, 1, true),
            (true, true, 40, 1, false),
            (true, true, 0, 0, false),
            (true, false, 0, 0, true),
        ] {
            let (age, plain) = demand(AllKeysLru, age_ms, None);
            let demand = NodeDemand { must_wait, is_own, ..plain };
            assert_eq!(
                delays_writes(demand, age, own_excess_bytes),
                expected,
                "{demand:?} {age:?}"
            );
        }
    }
}
