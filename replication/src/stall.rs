//! Detects a leader whose link is fast enough for its lease, but too slow for its log: all writes wait behind a large
//! entry.
//!
//! The duration of a stall alone says nothing, because a large value takes long on any link. If that caused an election,
//! such a value could never be written. So the followers measure the throughput between themselves, and the leader asks
//! to be replaced ([`crate::impairment`]) only if one of them would be at least twice as fast. Rejected: a comparison of
//! round trip times, which the large entry itself increases.
//!
//! A measurement can be wrong, for example on links that allow short bursts. So each replica reports a success
//! at most once a minute.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::RaftTimers;
use crate::impairment::hold_duration;
use crate::network::CONTROL_BYTES_MAX;

/// Sizes of the successive messages of a measurement. Each is at least twice as large as all earlier ones together. A
/// measurement ends after half of its time, unless the last one has started. This limits the load on a slow link.
pub(crate) const SAMPLE_BYTES: [usize; 4] = [16 << 10, 64 << 10, 256 << 10, 688 << 10];

/// Time after a successful measurement in which a replica makes no other. So wrong measurements cause at most
/// one election per replica in this time.
pub(crate) const MEASUREMENT_PAUSE: Duration = Duration::from_mins(1);

/// Minimum ratio of a follower's throughput to that of the leader.
const SPEEDUP_MIN: f64 = 2.0;

/// Shorter measurements are not made, so a leader with a high throughput stays: its CPU may be the limit, not its link.
const SAMPLE_TIME_MIN: Duration = Duration::from_millis(25);

/// Bytes of the requests that all Raft groups of a node have sent on bulk connections. They share its link.
#[derive(Debug, Default)]
pub(crate) struct BulkTraffic {
    started_bytes: AtomicU64,
    ended_bytes: AtomicU64,
}

/// A request in flight. It has ended when this is dropped.
pub(crate) struct BulkRequest(Arc<BulkTraffic>, u64);

impl BulkTraffic {
    pub(crate) fn start(self: &Arc<Self>, bytes: usize) -> BulkRequest {
        self.started_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        BulkRequest(Arc::clone(self), bytes as u64)
    }
}

impl Drop for BulkRequest {
    fn drop(&mut self) {
        self.0.ended_bytes.fetch_add(self.1, Ordering::Relaxed);
    }
}

/// Observations of one leader's commit index.
#[derive(Debug, Default)]
pub(crate) struct StallMonitor {
    stall: Option<Stall>,
    /// End of the time in which the leader asks its followers to replace it.
    confirmed_until: Option<Instant>,
}

/// A period in which entries wait, and none is committed.
#[derive(Clone, Copy, Debug)]
struct Stall {
    commit_index: u64,
    since: Instant,
    /// The bytes of the [`BulkTraffic`] that had ended before the stall.
    ended_bytes: u64,
    next_measurement: Instant,
}

impl StallMonitor {
    /// Adds an observation: the commit index, if later entries exist. If a measurement is due, returns an
    /// upper bound of the [`BulkTraffic`] during the stall, in bytes per second.
    pub(crate) fn observe(
        &mut self,
        now: Instant,
        commit_index: Option<u64>,
        traffic: &BulkTraffic,
        timers: RaftTimers,
    ) -> Option<f64> {
        let ended_bytes = traffic.ended_bytes.load(Ordering::Relaxed);
        let next_measurement = now + Duration::from_millis(timers.election_ms_max.into());
        let new = |commit_index| Stall { commit_index, since: now, ended_bytes, next_measurement };
        let continued = self.stall.filter(|stall| Some(stall.commit_index) == commit_index);
        self.stall = continued.or(commit_index.map(new));
        let stall = self.stall.as_mut().filter(|stall| stall.next_measurement <= now)?;
        let duration = now - stall.since;
        stall.next_measurement = now + timers.heartbeat().max(duration / 8);
        let bytes = traffic.started_bytes.load(Ordering::Relaxed).saturating_sub(stall.ended_bytes);
        // Smaller appends share their connection with the heartbeats, so the lease shows their delay.
        (bytes > CONTROL_BYTES_MAX as u64).then(|| bytes as f64 / duration.as_secs_f64())
    }

    /// Records that a follower was faster during the stall at this commit index. Ignored if that stall has ended.
    pub(crate) fn confirm(&mut self, now: Instant, commit_index: u64, timers: RaftTimers) {
        if self.stall.is_some_and(|stall| stall.commit_index == commit_index) {
            self.confirmed_until = Some(now + hold_duration(timers));
        }
    }

    /// Returns true if a stall was confirmed recently. This lasts as long as a follower holds appends back, so that every
    /// follower receives a marked one.
    pub(crate) fn is_confirmed(&self, now: Instant) -> bool {
        self.confirmed_until.is_some_and(|until| now < until)
    }
}

/// Time in which a follower must send [`SAMPLE_BYTES`] to each other follower, to be better than a leader with this
/// throughput. `None`: no measurement is needed.
pub(crate) fn sample_time(
    bytes_per_s: f64,
    followers_count: usize,
    timers: RaftTimers,
) -> Option<Duration> {
    let bytes = SAMPLE_BYTES.iter().sum::<usize>() * followers_count.saturating_sub(1);
    let time = Duration::try_from_secs_f64(bytes as f64 / (bytes_per_s * SPEEDUP_MIN)).ok()?;
    (time >= SAMPLE_TIME_MIN).then(|| time.min(timers.heartbeat()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);
    const TIMERS: RaftTimers =
        RaftTimers { heartbeat_ms: 100, election_ms_min: 300, election_ms_max: 450 };

    #[test]
    fn only_a_commit_index_that_stays_while_entries_wait_is_a_stall() {
        let (mut monitor, start) = (StallMonitor::default(), Instant::now());
        let traffic = Arc::<BulkTraffic>::default();
        let _request = traffic.start(1 << 20);
        let mut is_due =
            |ms, index| monitor.observe(start + ms * MS, index, &traffic, TIMERS).is_some();
        assert!(!is_due(0, Some(1)) && !is_due(500, Some(2)) && !is_due(1000, None));
        assert!(!is_due(2000, Some(2)) && !is_due(2400, Some(2)));
        assert!(is_due(2500, Some(2)) && !is_due(2550, Some(2)) && is_due(2600, Some(2)));
    }

    #[test]
    fn the_throughput_includes_all_requests_that_were_in_flight_during_the_stall() {
        let (mut monitor, start) = (StallMonitor::default(), Instant::now());
        let traffic = Arc::<BulkTraffic>::default();
        drop(traffic.start(1_000_000));
        let earlier = traffic.start(200_000);
        monitor.observe(start, Some(1), &traffic, TIMERS);
        drop(earlier);
        let _later = traffic.start(300_000);
        assert_eq!(monitor.observe(start + 500 * MS, Some(1), &traffic, TIMERS), Some(1e6));
    }

    #[test]
    fn a_measurement_counts_only_during_its_stall() {
        let (mut monitor, now) = (StallMonitor::default(), Instant::now());
        monitor.observe(now, Some(2), &BulkTraffic::default(), TIMERS);
        monitor.confirm(now, 1, TIMERS);
        assert!(!monitor.is_confirmed(now));
        monitor.confirm(now, 2, TIMERS);
        assert!(monitor.is_confirmed(now + 899 * MS) && !monitor.is_confirmed(now + 900 * MS));
    }

    #[test]
    fn a_follower_must_be_twice_as_fast_as_the_leader() {
        let time_ms = |rate, count| sample_time(rate, count, TIMERS).map(|it| it.as_millis());
        assert_eq!([time_ms(8e6, 2), time_ms(24e6, 4)], [Some(65); 2]);
        assert_eq!(time_ms(1e5, 2), Some(100));
        assert_eq!([time_ms(1e8, 2), time_ms(1e5, 1)], [None; 2]);
    }
}
