//! The only member of a cluster follows a step of its wall clock, as after the sleep of its machine, or a correction.
//!
//! - A member that is merely cut off *must not*: other clocks may outvote its own.
//! - An error that the clock had beside other members is no step. Otherwise their departure would expire keys early.
//! - A later time *must* be saved before it is used. Otherwise a crash and a step back would repeat fencing tokens.
//! - A partition follows a step back by a log entry, which first removes the expired keys. Its fencing tokens stay ahead.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_cluster::Ticker;
use scatterhoard_replication::copy::{DiskPace, FileError};
use scatterhoard_ring::Feature;
use scatterhoard_store::UnixMillis;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::clock::WallClock as _;
use crate::control::context::ControlContext;
use crate::partition::persistence::{CEILING_AHEAD, time_ceiling_ms};
use crate::partition::proposer::propose_step_back;

/// Pause after the new time could not be saved, and the timeout of an entry.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A partition that is ahead by less is only [slowed down](crate::clock::PartitionClock::correct).
const AHEAD_MS_MAX: u64 = 1000;

/// Runs until it is dropped. It checks often, because a step changes the TTLs that were set since.
pub(crate) async fn serve(core: Arc<ControlContext>) {
    // The nodes that are about to join may have outvoted this clock. The first reading then lowers these to its error.
    let mut lead_error_ms = if core.shared.wall.was_compared() { u64::MAX } else { 0 };
    let mut lag_error_ms = lead_error_ms;
    loop {
        core.shared.tick(Ticker::BASE_INTERVAL).await;
        let reading = core.shared.wall.reading(Instant::now());
        let Some(time) = reading.cluster_time else { continue };
        let lead_ms = reading.own.millis().saturating_sub(time.millis());
        let lag_ms = time.millis().saturating_sub(reading.own.millis());
        let back_ms = step_of(&core, lag_ms, &mut lag_error_ms);
        if let Some(step_ms) = step_of(&core, lead_ms, &mut lead_error_ms) {
            match follow(&core, time.plus(step_ms)).await {
                Ok(()) => warn!(step_ms, "the wall clock has stepped forward; following it"),
                Err(_logged) => sleep(RETRY_PAUSE).await,
            }
        } else if has_only_clock(&core) && core.shared.allows(Feature::StepBack) {
            if let Some(step_ms) = back_ms {
                core.shared.wall.step_back(Instant::now(), step_ms);
                warn!(step_ms, "the wall clock has stepped back; following it");
            }
            set_partitions_back(&core).await;
        }
    }
}

/// Returns true if the cluster has no other clock than that of this node.
pub(crate) fn has_only_clock(core: &ControlContext) -> bool {
    let map = core.shared.cluster_map.newest().filter(|_| core.shared.is_admitted());
    map.is_some_and(|it| it.members.keys().eq([&core.shared.node]))
}

/// The step in one direction, if this clock is that far from the cluster time. `error_ms` keeps the distance that it has
/// from the time which it shared with other members.
fn step_of(core: &ControlContext, distance_ms: u64, error_ms: &mut u64) -> Option<u64> {
    let map = core.shared.cluster_map.newest().filter(|_| core.shared.is_admitted())?;
    let skew_ms_max = u64::from(map.settings.clock_skew_ms_max);
    if distance_ms <= skew_ms_max {
        *error_ms = 0;
    } else if distance_ms < *error_ms || !has_only_clock(core) {
        *error_ms = distance_ms;
    }
    Some(distance_ms - *error_ms).filter(|&step_ms| step_ms > skew_ms_max)
}

async fn set_partitions_back(core: &ControlContext) {
    let (now, limit) = (Instant::now(), core.shared.wall.now().plus(AHEAD_MS_MAX));
    let routes = core.partitions.routing.load();
    // The time would stand still while the entry waits for a disk.
    let ahead = routes.all_local().filter(|it| {
        it.clock.running_at(now) > limit && it.leads() && it.group.disk_pace() == DiskPace::Ready
    });
    join_all(Vec::from_iter(ahead.map(|it| propose_step_back(it, now + RETRY_PAUSE)))).await;
}

async fn follow(core: &ControlContext, own: UnixMillis) -> Result<(), FileError> {
    let (shared, start) = (&core.shared, Instant::now());
    let ceiling_ms = own.plus(CEILING_AHEAD.as_millis() as u64).millis();
    let folder = shared.storage.as_ref().filter(|_| shared.is_persistent()).map(|it| &it.folder);
    if let Some(folder) = folder {
        folder.announce_time_ceiling(ceiling_ms);
        folder.save().await.inspect_err(|_| folder.announce_time_ceiling(0))?;
    }
    // Meanwhile, a node may have joined, or the clock may have made another step.
    if has_only_clock(core) {
        let now = Instant::now();
        shared.wall.follow_own_clock(now, own.plus((now - start).as_millis() as u64 + 1));
        let (tick, time) = shared.wall.last_tick(now);
        core.partitions.routing.load().all_local().for_each(|it| it.clock.correct(tick, time));
        folder.inspect(|it| it.set_time_ceiling(time_ceiling_ms(&core.partitions)));
    }
    folder.inspect(|it| it.announce_time_ceiling(0));
    Ok(())
}
