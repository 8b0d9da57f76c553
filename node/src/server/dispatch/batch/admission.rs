//! Admission of writes: errors about resources come before the proposal.

use scatterhoard_ring::Feature;
use scatterhoard_store::{Write, dump};
use tokio::time::Instant;

use crate::partition::Partition;
use crate::server::context::ServerContext;
use crate::server::errors::ErrorReply;

/// Reason why a leader cannot process anything in its queue.
pub(crate) fn unavailability(
    core: &ServerContext,
    partition: &Partition,
    now: Instant,
) -> Option<ErrorReply> {
    if partition.has_lost_quorum(now) {
        return Some(ErrorReply::ClusterDown);
    }
    // As in Redis, clients wait for a long command.
    let script_time =
        partition.background.elapsed().filter(|_| !partition.long_writes().delay_others())?;
    let threshold_ms = core.shared.settings.busy_threshold_ms();
    (threshold_ms > 0 && script_time.as_millis() >= threshold_ms.into()).then_some(ErrorReply::Busy)
}

/// Reason to reject a write before it is proposed. After the proposal, a write is done or has an unknown
/// outcome.
pub(crate) fn rejection_reason(
    core: &ServerContext,
    partition: &Partition,
    write: &Write<'_>,
    now: Instant,
) -> Option<ErrorReply> {
    if let Some(error) = unavailability(core, partition, now) {
        return Some(error);
    }
    if partition.has_too_few_replicas() {
        return Some(ErrorReply::TooFewReplicas);
    }
    if let Some(problem) = partition.disk_problem(|| write.needs_memory()) {
        return Some(ErrorReply::Disk(problem));
    }
    if write.needs_memory() && partition.is_full() {
        return Some(ErrorReply::OutOfMemory);
    }
    upgrade_error(core, write)
}

/// The error for a write that not all members could apply. It is not forwarded either: its leader may not know it.
pub(crate) fn upgrade_error(core: &ServerContext, write: &Write<'_>) -> Option<ErrorReply> {
    let feature = write.feature()?;
    (!core.shared.allows(feature)).then_some(ErrorReply::NeedsUpgrade(feature))
}

/// The write that a leader executes and logs instead of a parsed one, if they differ. It may borrow from `buffer`.
#[inline]
pub(crate) fn rewritten<'a>(
    core: &ServerContext,
    write: &Write<'a>,
    buffer: &'a mut Vec<u8>,
) -> Option<Write<'a>> {
    match *write {
        Write::Restore { key, payload, expiry, replace, access } => {
            *buffer = dump::convert(payload)?;
            Some(Write::Restore { key, payload: buffer, expiry, replace, access })
        }
        _ => write.with_checked_bounds().filter(|_| core.shared.allows(Feature::CheckedLexBounds)),
    }
}
