//! Logs the last uses of keys before a leader stops, so that the next one evicts in the same order.
//!
//! The log carries them to followers and files alike. To log each read instead would make it a write.

use std::time::Duration;

use futures_util::future::join_all;
use scatterhoard_ring::Feature;
use scatterhoard_store::{Cursor, UsesPage, Write};
use tokio::time::{Instant, timeout};

use super::admission::AdmittedSteps;
use super::context::PartitionContext;
use super::{Partition, PendingWrite, Source};

/// Maximum delay of a stop. Container runtimes allow 10 s for all of it.
const TIME_MAX: Duration = Duration::from_secs(3);

/// Number of keys that are examined while a store is locked: a few hundred microseconds.
const PAGE_KEYS_COUNT: usize = 2048;

/// Number of pages that share a round. Replicas apply them in a few milliseconds.
const ROUND_PAGES_COUNT: usize = 4;

/// Logs the uses in all partitions that this node leads, within a part of the time for its stop. Keys that are left out then
/// count as last used by their last write.
pub(crate) async fn log_all(core: &PartitionContext, stop_timeout: Duration) {
    let shared = &core.shared;
    // The last changes of the data are worth more than these.
    let lacks_space =
        shared.storage.as_ref().is_some_and(|it| it.folder.statistics().is_low_on_space);
    if !shared.allows(Feature::LoggedUses) || lacks_space {
        return;
    }
    let mut partitions = core.routing.load().all_led();
    partitions.retain(|it| {
        shared.reported_policy(it.id.database()).ranks_by_reads()
            && (shared.is_persistent() || it.group.voters_count() > 1)
    });
    let time = TIME_MAX.min(stop_timeout / 4);
    let deadline = Instant::now() + time;
    let all = join_all(partitions.iter().map(|it| it.log_uses(deadline)));
    let _incomplete = timeout(time, all).await;
}

impl Partition {
    /// `None`: the partition accepts no further writes.
    async fn log_uses(&self, deadline: Instant) -> Option<()> {
        let mut cursor = Cursor::START;
        let mut round = Vec::new();
        loop {
            let page =
                self.store.lock().recent_uses(cursor, PAGE_KEYS_COUNT, self.time(Instant::now()));
            cursor = page.next;
            if !page.slots.is_empty() {
                round.push(self.submit_uses(&page)?);
            }
            if cursor == Cursor::START || round.len() == ROUND_PAGES_COUNT {
                for pending in round.drain(..) {
                    pending.outcome_by(deadline).await.ok()?;
                }
            }
            if cursor == Cursor::START {
                return Some(());
            }
            tokio::task::yield_now().await;
        }
    }

    fn submit_uses(&self, page: &UsesPage) -> Option<PendingWrite> {
        let mut steps = AdmittedSteps::default();
        for (slot, uses) in &page.slots {
            let write = Write::RecordUses { uses };
            steps.push(*slot, self.admit(&write, &mut Vec::new()).ok()?, uses.len());
        }
        Some(self.submit(steps, Source::default()))
    }
}
