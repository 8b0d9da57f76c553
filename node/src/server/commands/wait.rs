//! `HOARD.WAIT`: waits until no client is loading a key.

use std::sync::Arc;
use std::time::Duration;

use scatterhoard_resp::Args;
use scatterhoard_ring::{DatabaseSlot, Slot};
use scatterhoard_store::Lookup;
use tokio::time::Instant;

use crate::peer::forward::reply_of;
use crate::server::context::ServerContext;
use crate::server::dispatch;
use crate::server::request::RequestContext;

/// Maximum wait: the duration of the longest load lease.
const TIMEOUT_MAX: Duration = Duration::from_mins(10);

/// Interval between lookups without a notification, because another node may have become the leader.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

/// The same interval if another node is the leader, which sends no notifications. Only the any-key port waits
/// for such keys.
const LOOKUP_INTERVAL_REMOTE: Duration = Duration::from_millis(20);

/// A longer reply to a lookup contains a value, and is not decoded.
const WAIT_REPLY_BYTES_MAX: usize = 64;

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
        context: impl Fn() -> RequestContext,
        out: &mut Vec<u8>,
    ) {
        let deadline = Instant::now() + self.timeout.min(TIMEOUT_MAX);
        loop {
            // Registered before the lookup, so that no later change is missed.
            let changed = core.invalidation.tracking.wait_for(self.key);
            let start = out.len();
            let context = context();
            let database = context.database(&core.partitions.routing.load());
            let location = DatabaseSlot { database, slot: Slot::for_key(self.key) };
            dispatch::call(core, context, Args::from(&[b"HOARD.WAIT", self.key, b"0"]), out).await;
            let reply =
                (out.len() - start <= WAIT_REPLY_BYTES_MAX).then(|| reply_of(&out[start..]));
            let left =
                reply.flatten().as_ref().and_then(Lookup::wait_ms).map(Duration::from_millis);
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
