//! Memory shortage on the followers' nodes, reported in each response to an append.
//!
//! The leader evicts that much, a slice with each entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use scatterhoard_ring::ReplicaId;
use tokio::time::Instant;

use crate::codec::Parsed;

/// A follower's report expires after this time: the follower has failed, or is receiving a snapshot.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Memory shortage of a replica's node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryPressure {
    /// Bytes by which this replica's state should shrink; 0 if there is no shortage.
    pub excess_bytes: u64,
    /// True if writes that need more memory must be rejected, because nothing can be evicted.
    pub is_full: bool,
}

/// A follower's report of its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PressureReport {
    pub(crate) pressure: MemoryPressure,
    /// The last entry that the follower had applied at that time.
    pub(crate) applied_index: u64,
}

impl PressureReport {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        out.put_u64(self.pressure.excess_bytes);
        out.put_u8(self.pressure.is_full.into());
        out.put_u64(self.applied_index);
    }

    pub(crate) fn decode(input: &mut Bytes) -> Parsed<Self> {
        let (excess_bytes, is_full) = (input.try_get_u64()?, input.try_get_u8()? != 0);
        let pressure = MemoryPressure { excess_bytes, is_full };
        Ok(Self { pressure, applied_index: input.try_get_u64()? })
    }
}

/// The newest report of each follower. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct FollowerPressure(Arc<Inner>);

#[derive(Default)]
struct Inner {
    reports: Mutex<BTreeMap<ReplicaId, (Instant, PressureReport)>>,
    /// The last entry that evicted keys.
    evicted_index: AtomicU64,
    /// True if a follower is full. Cached, because each write checks it.
    is_full: AtomicBool,
}

impl FollowerPressure {
    pub(crate) fn record_report(&self, follower: ReplicaId, report: PressureReport) {
        let now = Instant::now();
        self.0.reports.lock().insert(follower, (now, report));
        self.remove_expired_reports(now);
    }

    /// The entry at this index evicted keys. Reports from followers that have not applied it yet are out of
    /// date.
    pub(crate) fn record_eviction(&self, index: u64) {
        self.0.evicted_index.fetch_max(index, Ordering::Relaxed);
    }

    /// Removes expired reports.
    pub(crate) fn remove_expired_reports(&self, now: Instant) {
        let mut reports = self.0.reports.lock();
        reports.retain(|_, (at, _)| now.saturating_duration_since(*at) < REPORT_TIMEOUT);
        let is_full = reports.values().any(|(_, report)| report.pressure.is_full);
        self.0.is_full.store(is_full, Ordering::Relaxed);
    }

    /// The applied index of each follower that has reported recently.
    pub(crate) fn applied_indexes(&self) -> BTreeMap<ReplicaId, u64> {
        self.0.reports.lock().iter().map(|(&id, (_, report))| (id, report.applied_index)).collect()
    }

    pub(crate) fn is_any_full(&self) -> bool {
        self.0.is_full.load(Ordering::Relaxed)
    }

    pub(crate) fn full_followers(&self) -> Vec<ReplicaId> {
        let reports = self.0.reports.lock();
        reports.iter().filter(|(_, (_, it))| it.pressure.is_full).map(|(&id, _)| id).collect()
    }

    /// The largest shortage of all followers.
    pub(crate) fn excess_bytes(&self) -> u64 {
        let evicted_at = self.0.evicted_index.load(Ordering::Relaxed);
        let reports = self.0.reports.lock();
        let current = reports.values().filter(|(_, report)| report.applied_index >= evicted_at);
        current.map(|(_, report)| report.pressure.excess_bytes).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const NEED: MemoryPressure = MemoryPressure { excess_bytes: 100, is_full: true };

    fn report(pressure: MemoryPressure, applied: u64) -> PressureReport {
        PressureReport { pressure, applied_index: applied }
    }

    #[tokio::test(start_paused = true)]
    async fn the_report_of_a_silent_follower_expires() {
        let followers = FollowerPressure::default();
        followers.record_report(ReplicaId::new(1), report(NEED, 5));
        followers.record_report(ReplicaId::new(2), report(MemoryPressure::default(), 5));
        assert_eq!((followers.excess_bytes(), followers.is_any_full()), (100, true));
        advance(REPORT_TIMEOUT).await;
        followers.remove_expired_reports(Instant::now());
        assert_eq!((followers.excess_bytes(), followers.is_any_full()), (0, false));
    }

    #[tokio::test(start_paused = true)]
    async fn a_report_from_before_the_last_eviction_is_ignored() {
        let followers = FollowerPressure::default();
        followers.record_report(ReplicaId::new(1), report(NEED, 5));
        followers.record_eviction(6);
        assert_eq!(followers.excess_bytes(), 0);
        followers.record_report(ReplicaId::new(1), report(NEED, 6));
        assert_eq!(followers.excess_bytes(), 100);
    }

    #[test]
    fn decoding_returns_the_encoded_report() {
        for original in [report(MemoryPressure::default(), 0), report(NEED, 1 << 40)] {
            let mut out = BytesMut::new();
            original.encode(&mut out);
            assert_eq!(PressureReport::decode(&mut out.freeze()).expect("encoded above"), original);
        }
    }
}
