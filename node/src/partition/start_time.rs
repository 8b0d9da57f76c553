//! The time with which a recovered partition starts. If it is far ahead of the members' clocks, it goes back.
//!
//! Fencing tokens contain the time, so that those of lost writes are not issued again. They cannot go back. While they are
//! ahead of the partition's time, they only count, which is slower than time. So each recovery advances them by the time
//! since the last entry that was not lost.

use scatterhoard_ring::{ClusterMap, Feature};
use scatterhoard_store::{Store, UnixMillis};
use tracing::warn;

/// A time that is further ahead is set back. A nearer one is [slowed down](crate::clock::PartitionClock::correct).
pub(crate) const AHEAD_MS_MAX: u64 = 10_000;

/// Tokens that are ahead by less are overtaken by the time during a recovery.
const TOKENS_AHEAD_MS_MAX: u64 = 1000;

/// The age of the saved time ceiling on the slowest disk that takes writes: several syncs of 30 s. All nodes must add the same
/// margin, so earlier cluster versions keep a smaller one.
const CEILING_LAG_MS_MAX: u64 = 600_000;

/// Items that are examined in one turn of the event loop.
const EXPIRY_ITEMS_COUNT: usize = 4096;

/// Corrects the data for the first replica of a generation. `lost_count`: the generations since that of the data, which
/// have left no copy.
///
/// Returns true if the store has changed.
pub(super) async fn correct(
    store: &mut Store,
    map: &ClusterMap,
    lost_count: u32,
    now: UnixMillis,
) -> bool {
    let (stamp, tokens, far) = (store.stamp(), store.version_time(), now.plus(AHEAD_MS_MAX));
    let ceiling = UnixMillis::new(map.persistence.time_ms_min);
    // The map keeps a ceiling that an earlier recovery has passed.
    let latest = if ceiling > tokens { ceiling.max(stamp) } else { stamp };
    let lag_ms =
        if map.versions.allows(Feature::DiskLoad) { CEILING_LAG_MS_MAX } else { AHEAD_MS_MAX };
    // Each lost generation may have begun with the same data, and added a margin.
    let margin_ms = (u64::from(lost_count) + 1) * lag_ms;
    let are_tokens_ahead = tokens > stamp.plus(TOKENS_AHEAD_MS_MAX);
    let may_have_been_ahead = map.persistence.is_on() && (latest > far || lost_count > 0);
    // Earlier releases would not advance the tokens.
    if !map.versions.allows(Feature::TimeReset) || !(are_tokens_ahead || may_have_been_ahead) {
        return false;
    }
    let counted = tokens.plus(now.millis().saturating_sub(stamp.millis()));
    store.skip_versions(counted.max(latest).plus(margin_ms));
    if stamp > far && map.persistence.is_on() {
        let ahead_ms = latest.millis() - now.millis();
        warn!(ahead_ms, "time of a partition is ahead of the clocks, and goes back");
        store.set_time(latest);
        while !store.run_active_expiry(EXPIRY_ITEMS_COUNT).is_done {
            tokio::task::yield_now().await;
        }
        store.set_time(now);
    } else {
        store.set_time(now.max(if latest > far { stamp } else { latest }));
    }
    true
}
