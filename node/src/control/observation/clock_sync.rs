//! Clock synchronization: measures the wall clocks of the other members, to correct the clock of this node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_cluster::Target;
use scatterhoard_ring::{ClusterMap, Feature, NodeId};
use scatterhoard_store::UnixMillis;
use tokio::time::Instant;
use tracing::warn;

use crate::clock::ClockReading;
use crate::control::context::ControlContext;
use crate::control::messages::{ClockRequest, ClockResponse};
use crate::control::observation::clock_step;
use crate::peer::request::{Request as _, member_target};

/// Interval between measurements. Clocks whose rates differ by up to 10 % drift less than the allowed skew in
/// this time.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);

/// The interval while the time is unknown, because replicas wait for it.
const MEASURE_INTERVAL_INITIAL: Duration = Duration::from_millis(50);

/// Timeout of a response. A later one is too inaccurate.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

/// The timeout while the time is unknown: an error of half of it is better than a clock with an unlimited
/// error.
const RESPONSE_TIMEOUT_INITIAL: Duration = Duration::from_secs(1);

/// Time after which the node logs why it opens no partition.
const LOG_DELAY: Duration = Duration::from_secs(10);

/// The clock readings and the health of this node, for a member that requests them.
pub(crate) fn handle_request(core: &ControlContext) -> ClockResponse {
    let reading = core.shared.wall.reading(Instant::now());
    ClockResponse {
        own_ms: reading.own.millis(),
        cluster_time_ms: reading.cluster_time.map(UnixMillis::millis),
        is_degraded: core.observation.health.is_degraded(),
    }
}

/// Sets the time of a cluster that this node starts: from the nodes that will join it, if there are enough to outvote a
/// wrong clock. Otherwise a new cluster gets the time of this node, and one with data the first time after `past`.
pub(crate) async fn set_initial_time(
    core: &ControlContext,
    others: &BTreeSet<SocketAddr>,
    past: Option<UnixMillis>,
) {
    let targets = others.iter().map(|&addr| Target { node: NodeId::new(0), addr });
    let readings = query_all(core, targets, RESPONSE_TIMEOUT_INITIAL).await;
    let (wall, now) = (&core.shared.wall, Instant::now());
    // With this number of members, the answers never count as complete, so the time is set only if there are
    // enough clocks.
    match (wall.sync(now, &readings, usize::MAX), past) {
        (Some(_), _) => {}
        (None, Some(past)) => wall.use_first_clock_after(now, &readings, past),
        (None, None) => wall.use_own_clock(now),
    }
}

/// Runs measurements until shutdown.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    let started_at = Instant::now();
    let (mut is_skew_logged, mut is_wait_logged) = (false, false);
    loop {
        if let Some(map) = core.shared.cluster_map.newest() {
            if let Some(median_ms) = measure(&core, &map).await {
                let allowed_ms = u64::from(map.settings.clock_skew_ms_max);
                let will_follow = clock_step::has_only_clock(&core)
                    && (median_ms < 0 || core.shared.allows(Feature::StepBack));
                let is_skewed = median_ms.unsigned_abs() > allowed_ms && !will_follow;
                if is_skewed && !is_skew_logged {
                    warn!(
                        median_ms,
                        "this node's wall clock is wrong; using the time of the cluster"
                    );
                }
                is_skew_logged = is_skewed;
            } else if !is_wait_logged && started_at.elapsed() > LOG_DELAY {
                is_wait_logged = true;
                warn!(
                    "clock not synchronized: no member has replied with a valid time, so this node opens no partition"
                );
            }
        }
        let pause =
            if core.shared.wall.is_synced() { MEASURE_INTERVAL } else { MEASURE_INTERVAL_INITIAL };
        tokio::select! {
            biased;
            () = core.shared.shutdown.cancelled() => return,
            () = core.shared.tick(pause) => {}
        }
    }
}

/// The clock readings of another node, with their time on the monotonic clock of this node.
struct PeerReading {
    at: Instant,
    /// Maximum error of this time, in both directions.
    error_ms: u64,
    reading: ClockReading,
}

impl PeerReading {
    /// The expected readings at `now`, if the clocks have neither jumped nor drifted since. A clock that
    /// differs from that of this node by no more than the error counts as equal. Otherwise the accuracy of
    /// the time would depend on the network latency.
    fn at(&self, now: Instant, ours: UnixMillis) -> ClockReading {
        let since = now.saturating_duration_since(self.at).as_millis();
        let since = u64::try_from(since).unwrap_or(u64::MAX);
        let ClockReading { own, cluster_time } = self.reading;
        let own = own.plus(since);
        let is_same = own.millis().abs_diff(ours.millis()) <= self.error_ms;
        let own = if is_same { ours } else { own };
        ClockReading { own, cluster_time: cluster_time.map(|time| time.plus(since)) }
    }
}

/// Queries all members. Returns the difference between the agreed time and the clock of this node in
/// milliseconds, if the time is known. It is positive if the agreed time is ahead.
async fn measure(core: &ControlContext, map: &ClusterMap) -> Option<i64> {
    let others = map.members.values().filter(|member| member.node != core.shared.node);
    let targets: Vec<_> = others.map(member_target).collect();
    for timeout in [RESPONSE_TIMEOUT, RESPONSE_TIMEOUT_INITIAL] {
        let readings = query_all(core, targets.iter().copied(), timeout).await;
        let median_ms = core.shared.wall.sync(Instant::now(), &readings, targets.len() + 1);
        if median_ms.is_some() {
            return median_ms;
        }
    }
    None
}

/// Current clock readings of the nodes that answer in time.
async fn query_all(
    core: &ControlContext,
    targets: impl Iterator<Item = Target>,
    timeout: Duration,
) -> Vec<ClockReading> {
    let readings = join_all(targets.map(|to| query(core, to, timeout))).await;
    let now = Instant::now();
    let ours = core.shared.wall.reading(now).own;
    readings.into_iter().flatten().map(|reading| reading.at(now, ours)).collect()
}

/// Queries one node. The readings count for the middle of the round trip.
async fn query(core: &ControlContext, to: Target, timeout: Duration) -> Option<PeerReading> {
    let sent_at = Instant::now();
    let by = sent_at + timeout;
    let response = ClockRequest.call(&core.shared.peers, to, by).await.ok()?;
    // The response may have arrived in time, but while this process was suspended. Then it is as inaccurate
    // as a late one.
    if Instant::now() > by {
        return None;
    }
    let ClockResponse { own_ms, cluster_time_ms, .. } = response;
    let one_way = sent_at.elapsed() / 2;
    // Both clocks and the elapsed time are rounded to milliseconds.
    let error_ms = u64::try_from(one_way.as_millis()).unwrap_or(0) + 2;
    let own = UnixMillis::new(own_ms);
    let reading = ClockReading { own, cluster_time: cluster_time_ms.map(UnixMillis::new) };
    Some(PeerReading { at: sent_at + one_way, error_ms, reading })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clocks_are_equal_if_they_differ_by_no_more_than_the_error() {
        let (now, ms) = (Instant::now(), UnixMillis::new);
        let reading = ClockReading { own: ms(1_000), cluster_time: Some(ms(1_003)) };
        let peer = PeerReading { at: now, error_ms: 4, reading };
        let later = now + Duration::from_millis(500);
        assert_eq!(
            peer.at(later, ms(1_504)),
            ClockReading { own: ms(1_504), cluster_time: Some(ms(1_503)) }
        );
        assert_eq!(peer.at(later, ms(1_496)).own, ms(1_496));
        assert_eq!(peer.at(later, ms(1_505)).own, ms(1_500));
    }
}
