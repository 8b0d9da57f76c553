//! Linearizable reads of a partition that this node leads. A batch checks each lease once for all its reads instead.

use std::time::Duration;

use scatterhoard_replication::failpoints::{self, Failpoint, TraceEvent};
use scatterhoard_store::Store;
use tokio::time::Instant;

use super::Partition;

/// Pause between two checks whether an entry with many keys is applied.
const SLICES_CHECK_INTERVAL: Duration = Duration::from_millis(1);

impl Partition {
    /// Runs a query under the lease, or else after a majority has confirmed this leader by the deadline. The query gets
    /// the current time, and may run twice. `None`: the read may be retried.
    pub(crate) async fn read<T>(
        &self,
        deadline: Instant,
        query: impl Fn(&Store, Instant) -> T,
    ) -> Option<T> {
        let deadline = deadline + self.wait_for_slices().await;
        let (group, stats) = (self.group.spec().incarnation(), &self.state_machine.stats);
        let run = || {
            let store = self.store.lock();
            (!store.is_between_slices()).then(|| query(&store, Instant::now()))
        };
        if let Some(lease) = self.lease(Instant::now()) {
            let result = run()?;
            failpoints::failpoint(Failpoint::AfterRead).await;
            if self.group.is_lease_valid(lease, Instant::now()) {
                failpoints::emit(|| TraceEvent::ServedRead { group, by_lease: true });
                return Some(result);
            }
            failpoints::emit(|| TraceEvent::LeaseLost { group });
            stats.count_lost_lease();
        }
        self.read_index(deadline).await.ok()?;
        stats.count_confirmed_read();
        failpoints::failpoint(Failpoint::AfterReadIndex).await;
        failpoints::emit(|| TraceEvent::ServedRead { group, by_lease: false });
        run()
    }

    /// Waits until no entry is applied in part. Returns the duration of the wait.
    async fn wait_for_slices(&self) -> Duration {
        let start = Instant::now();
        while self.leads() && self.state_machine.is_applying_slices() {
            tokio::time::sleep(SLICES_CHECK_INTERVAL).await;
        }
        start.elapsed()
    }
}
