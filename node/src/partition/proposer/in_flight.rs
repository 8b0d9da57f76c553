//! The entries that a proposer waits for, and their effect on reads.
//!
//! The time of reads stands still while an entry is in flight, because it may extend a deadline. If disks hang, that lasts
//! without limit under a valid lease. Then the time goes on, and only reads of the slots in doubt wait.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use tokio::time::Instant;

use crate::partition::Partition;

/// The longest time for which a commit keeps expired keys readable.
const HOLD_TIME_MAX: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct InFlight {
    /// They send the results.
    pub(super) completions: FuturesOrdered<BoxFuture<'static, ()>>,
    /// All entries since none was in flight.
    pub(super) entries: Vec<Bytes>,
}

impl InFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.completions.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.iter().map(Bytes::len).sum()
    }

    /// Lets the time and all reads go on. No entry is in flight.
    pub(super) fn finish(&mut self, partition: &Partition) {
        self.entries.clear();
        if !partition.clock.release() {
            partition.store.lock().clear_undecided();
        }
    }
}

/// Lets the time go on if these entries take too long, unless a long command is the cause.
pub(super) async fn release_clock_late(partition: &Partition, entries: &[Bytes]) {
    tokio::time::sleep(HOLD_TIME_MAX).await;
    if !partition.long_writes().delay_others() {
        let time = partition.time(Instant::now());
        partition.store.lock().set_undecided(time, entries.iter().map(|entry| &entry[..]));
        partition.clock.release();
    }
}
