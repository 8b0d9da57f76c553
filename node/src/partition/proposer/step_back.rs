//! Logs a step back of the partition's time. Its clock stands still until the entry is applied, however long that takes: a
//! key that expired meanwhile would return.

use bytes::Bytes;
use scatterhoard_store::encode_step_back;
use tokio::time::Instant;

use crate::partition::context::PartitionContext;
use crate::partition::{Partition, Payload, Source, WriteError};

/// Sets the time of a partition that this node leads back to that of the cluster. The caller repeats it after a failure.
pub(crate) async fn propose_step_back(partition: &Partition, deadline: Instant) {
    let pending = partition.enqueue(0, Payload::StepBack, (0, 0), Source::default());
    let _shown_by_clock = pending.outcome_by(deadline).await;
}

/// No entry is in progress.
pub(super) async fn log(
    core: &PartitionContext,
    partition: &Partition,
    term: u64,
) -> Result<(), WriteError> {
    let now = Instant::now();
    let latest = partition.clock.hold(now);
    let time = core.shared.wall.time_at(now).min(latest);
    let mut entry = Vec::new();
    encode_step_back(&mut entry, time, latest);
    let proposed = partition.group.propose_in(Bytes::from(entry), Some(term)).await;
    proposed.map_err(|_| WriteError::InDoubt)?.await.map_err(|_| WriteError::InDoubt)?;
    let (tick, wall) = core.shared.wall.last_tick(Instant::now());
    partition.clock.set_back(tick, wall.max(time));
    Ok(())
}
