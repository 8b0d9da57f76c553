//! `HOARD.WAIT`: waits until no client is loading a key.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_ring::Slot;
use tokio::time::Instant;

use crate::server::context::ServerContext;
use crate::server::dispatch::retry::RetryingExecutor;

/// Maximum wait: the duration of the longest load lease.
const TIMEOUT_MAX: Duration = Duration::from_mins(10);

/// Interval between lookups without a notification, because another node may have become the leader.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

/// The same interval if another node is the leader, which sends no notifications. Only the any-key port waits
/// for such keys.
const LOOKUP_INTERVAL_REMOTE: Duration = Duration::from_millis(20);

/// A wait for the end of a load.
pub(crate) struct Wait<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) timeout: Duration,
}

impl Wait<'_> {
    /// Waits, and appends the reply. Each lookup is a separate linearizable read with its own retries.
    pub(crate) async fn serve(
        self,
        core: &Arc<ServerContext>,
        executor: impl Fn() -> RetryingExecutor,
        out: &mut Vec<u8>,
    ) {
        let deadline = Instant::now() + self.timeout.min(TIMEOUT_MAX);
        let slot = Slot::for_key(self.key);
        let location = executor().locate(slot);
        loop {
            // Registered before the lookup, so that no later change is missed.
            let changed = core.invalidation.tracking.wait_for(self.key);
            let start = out.len();
            let left = executor().serve_wait(slot, self.key, out).await;
            let now = Instant::now();
            let Some(left) = left.filter(|_| now < deadline) else { return };
            out.truncate(start);
            let is_local = core.partitions.routing.load().led_partition_of(location).is_some();
            let interval = if is_local { LOOKUP_INTERVAL } else { LOOKUP_INTERVAL_REMOTE };
            let until = deadline.min(now + left.min(interval));
            let _changed_or_timeout = tokio::time::timeout_at(until, changed.wait()).await;
        }
    }
}
