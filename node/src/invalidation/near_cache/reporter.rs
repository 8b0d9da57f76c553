//! Reports the keys of near hits to their leaders, so that eviction counts them as uses. Reports that fail are not repeated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use scatterhoard_near::{HitLog, Validator};
use scatterhoard_ring::{GroupId, NodeId, Slot};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::message::LoadRequest;
use crate::invalidation::context::InvalidationContext;
use crate::peer::forward::target_of;
use crate::peer::request::Request as _;

/// A leader reads the keys of a report under one lock, which then takes less than a millisecond.
const KEYS_COUNT_MAX: usize = 2048;

/// The next report waits for the responses, so slow leaders get fewer reports. But a failed one must not stop them.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The hits that have not been reported yet.
pub(super) struct HitReporter {
    log: HitLog,
    round_started: Notify,
}

impl HitReporter {
    /// Starts the task that sends the reports. It ends with the node.
    pub(super) fn start(core: &Arc<InvalidationContext>) -> Arc<Self> {
        let reporter =
            Arc::new(Self { log: HitLog::new(KEYS_COUNT_MAX), round_started: Notify::new() });
        let (context, shared) = (Arc::clone(core), Arc::clone(&reporter));
        core.shared.tasks.spawn(async move {
            context.shared.shutdown.run_until_cancelled(shared.run(&context)).await;
        });
        reporter
    }

    #[inline]
    pub(super) fn record(&self, validator: &Validator, key: &[u8]) {
        if self.log.record(validator, |bytes| bytes.extend_from_slice(key)) {
            self.round_started.notify_one();
        }
    }

    async fn run(&self, core: &InvalidationContext) {
        loop {
            sleep(HitLog::REPORT_INTERVAL).await;
            let Some(keys) = self.log.take(Bytes::copy_from_slice) else {
                self.round_started.notified().await;
                continue;
            };
            let deadline = Instant::now() + TIMEOUT;
            let calls = by_leader(core, keys).into_iter().filter_map(|(leader, keys)| {
                let target = target_of(&core.shared, leader)?;
                Some(LoadRequest::report(keys).call(&core.shared.peers, target, deadline))
            });
            join_all(calls).await;
        }
    }
}

/// Omits keys without a known leader, and those that this node leads by now.
fn by_leader(core: &InvalidationContext, keys: Vec<Bytes>) -> BTreeMap<NodeId, Vec<Bytes>> {
    let routes = core.partitions.routing.load();
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for key in keys {
        let partition = routes.cluster_map().map(|map| map.partition_of(Slot::for_key(&key)));
        let leader = partition.and_then(|id| routes.leader_of(GroupId::Partition(id)));
        if let Some(leader) = leader.filter(|&leader| leader != core.shared.node) {
            groups.entry(leader).or_default().push(key);
        }
    }
    groups
}
