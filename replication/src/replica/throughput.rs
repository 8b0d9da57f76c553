//! Measures whether a follower could replicate faster than a leader whose commits are stalled: see [`crate::stall`].

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver;
use scatterhoard_cluster::ConnectionClass;
use tokio::time::Instant;
use tracing::info;

use super::RaftReplica;
use crate::message_kind::RaftMessageKind;
use crate::stall::{MEASUREMENT_PAUSE, SAMPLE_BYTES, StallMonitor, sample_time};

/// A running measurement. Completes with the commit index of its stall, if a follower was fast enough.
pub(super) type Measurement = BoxFuture<'static, Option<u64>>;

impl RaftReplica {
    /// Observes the commit index. If this leader is stalled, asks its followers for a measurement.
    pub(super) fn observe_commits(&self, monitor: &mut StallMonitor) -> Option<Measurement> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let commit_index = metrics.local_committed.map(|log_id| log_id.index);
        let commit_index = commit_index.filter(|&index| {
            self.leadership.borrow().ready && Some(index) < metrics.last_log_index
        });
        let (traffic, timers) = (&self.transport.bulk_traffic, self.spec.timers);
        let bytes_per_s = monitor.observe(Instant::now(), commit_index, traffic, timers)?;
        let (commit_index, config) = (commit_index?, metrics.membership_config.clone());
        drop(metrics);
        let followers = || config.voter_ids().filter(|&id| id != self.spec.replica);
        let time = sample_time(bytes_per_s, followers().count(), timers)?;
        let request = |id| {
            let mut body = BytesMut::new();
            self.spec.header(id).encode(&mut body);
            body.put_u32(u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
            let (node, kind) = (config.membership().get_node(&id)?.node, RaftMessageKind::Measure);
            Some(self.transport.call(node, ConnectionClass::Control, kind, body.freeze()))
        };
        let responses: FuturesUnordered<_> = followers().filter_map(request).collect();
        let is_faster =
            responses.any(|it| std::future::ready(it.is_ok_and(|body| body[..] == [1])));
        Some(is_faster.map(move |is_faster| is_faster.then_some(commit_index)).boxed())
    }

    /// Returns true if this follower sends [`SAMPLE_BYTES`] to enough voters for an election within this time.
    pub(crate) async fn measure_throughput(&self, time: Duration) -> bool {
        let is_paused =
            self.measured_faster_at.lock().is_some_and(|at| at.elapsed() < MEASUREMENT_PAUSE);
        // Held across the measurement: several at once would only compete for the link.
        let (Ok(_exclusive), false) = (self.transport.measurement.try_lock(), is_paused) else {
            return false;
        };
        let metrics = self.raft.server_metrics().borrow_watched().clone();
        let (start, time) = (Instant::now(), time.min(self.spec.timers.heartbeat()));
        let measurement = async {
            for bytes in SAMPLE_BYTES {
                if start.elapsed() > time / 2 {
                    return false;
                }
                let sent = self.reach_electorate(&metrics, |node, header| {
                    let mut body = BytesMut::with_capacity(bytes);
                    header.encode(&mut body);
                    body.resize(bytes, 0);
                    let kind = RaftMessageKind::Sample;
                    self.transport.call(node, ConnectionClass::Bulk, kind, body.freeze())
                });
                if !sent.await {
                    return false;
                }
            }
            true
        };
        // The timeout alone would accept a late result if this node was not running at the deadline.
        let is_faster =
            tokio::time::timeout(time, measurement).await == Ok(true) && start.elapsed() <= time;
        if is_faster {
            info!(group = %self.spec.group, "the leader is stalled, and this node has a faster link");
            *self.measured_faster_at.lock() = Some(Instant::now());
        }
        is_faster
    }
}
