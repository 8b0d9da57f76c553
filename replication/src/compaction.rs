//! Log compaction: limits the memory of a log by marking a snapshot and purging the entries before it.

use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use scatterhoard_ring::ReplicaId;

use crate::failpoints::{self, TraceEvent};
use crate::raft::Raft;
use crate::replica::RaftReplica;

/// Interval between checks of a log's size.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A purge keeps the maximum log size divided by this, so that a follower that was offline for a moment needs
/// no snapshot.
const KEPT_LOG_DIVISOR: usize = 2;

/// A log that no follower needs is purged completely above this size.
const SOLE_LOG_BYTES_MAX: usize = 128 << 10;

/// Maximum log size while followers lag, as a multiple of the normal maximum. Partitions with much data keep
/// more, see [`RETAINED_DATA_DIVISOR`].
const RETAINED_LOG_FACTOR: usize = 4;

/// The log for lagging followers may reach the size of the data divided by this. Sending that much log takes
/// an eighth of the time of sending the data.
const RETAINED_DATA_DIVISOR: u64 = 8;

/// A follower without acknowledgements for this long will need a snapshot.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Purges the log as needed until the replica stops.
pub(crate) async fn run_compaction(group: Arc<RaftReplica>) {
    loop {
        tokio::select! {
            biased;
            () = group.stop_token().cancelled() => return,
            () = group.ticker.tick(CHECK_INTERVAL) => {}
        }
        let (bytes, bytes_max) = (group.log().size().bytes, group.spec().log_bytes_max);
        let is_held = group.log().held_after().is_some();
        if group.is_sole_replica() && !is_held && bytes > SOLE_LOG_BYTES_MAX.min(bytes_max) {
            purge_all(group.raft()).await;
        } else if bytes > bytes_max {
            purge_excess(&group).await;
        }
    }
}

async fn purge_excess(group: &RaftReplica) {
    let Some(preferred) =
        group.log().purge_index_for(group.spec().log_bytes_max / KEPT_LOG_DIVISOR)
    else {
        return;
    };
    let log = group.log();
    let needed = acked_index_min(group.raft(), log.size().first_index)
        .min(log.held_after().unwrap_or(u64::MAX));
    let forced = log.purge_index_for(retained_bytes(group)).unwrap_or(0);
    let purge_index = preferred.min(needed).max(forced).min(group.applied_index());
    if purge_index >= log.size().first_index {
        failpoints::emit(|| TraceEvent::Purged { group: group.spec().incarnation() });
        let is_begun = snapshot_and_purge(group.raft(), purge_index).await;
        if is_begun && purge_index > needed {
            log.release(purge_index);
        }
    }
}

/// Maximum log size while followers lag. Above it the log is purged, and a follower that still needs the
/// entries receives a snapshot. Writers never wait for a follower.
fn retained_bytes(group: &RaftReplica) -> usize {
    let data_part = group.state_machine().bytes() / RETAINED_DATA_DIVISOR;
    let minimum = RETAINED_LOG_FACTOR * group.spec().log_bytes_max;
    usize::try_from(data_part).unwrap_or(usize::MAX).max(minimum)
}

/// The lowest acknowledged index of the live followers that can still catch up from the log.
fn acked_index_min(raft: &Raft, first: u64) -> u64 {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let Some(followers) = &metrics.replication else { return u64::MAX };
    let heartbeats = metrics.heartbeat.as_ref();
    let alive = |id: &ReplicaId| {
        let at = heartbeats.and_then(|heartbeats| heartbeats.get(id).copied().flatten());
        at.is_some_and(|at| at.elapsed() < FOLLOWER_TIMEOUT)
    };
    let matched = followers.iter().filter(|(id, _)| alive(id));
    let matched = matched.map(|(_, matched)| matched.map_or(0, |log_id| log_id.index));
    matched.filter(|&index| index + 1 >= first).min().unwrap_or(u64::MAX)
}

/// Purges all applied entries.
pub(crate) async fn purge_all(raft: &Raft) {
    let applied = raft.metrics().borrow_watched().last_applied;
    if let Some(applied) = applied {
        snapshot_and_purge(raft, applied.index).await;
    }
}

/// Returns true if openraft has accepted the purge up to this index. It purges the entries when no follower
/// is receiving them. Returns false if the replica has stopped, which then needs no purge.
async fn snapshot_and_purge(raft: &Raft, index: u64) -> bool {
    if raft.trigger().snapshot().await.is_err() {
        return false;
    }
    let marked = raft
        .wait(Some(Duration::from_secs(5)))
        .metrics(
            |metrics| metrics.snapshot.is_some_and(|snapshot| snapshot.index >= index),
            "marked",
        )
        .await;
    marked.is_ok() && raft.trigger().purge_log(index).await.is_ok()
}
