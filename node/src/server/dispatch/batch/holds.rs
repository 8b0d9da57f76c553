//! Commands that must not overtake blocked clients: the batch ends before them, and then waits for these clients.

use std::ops::Range;
use std::sync::Arc;

use scatterhoard_command::Command;
use scatterhoard_ring::PartitionId;
use tokio::time::Instant;

use super::{Batch, BatchRequest, PartKind, Queued};
use crate::partition::Partition;
use crate::partition::wait_queue::Hold;
use crate::server::execute::order::Order;

/// The state of a batch for partitions with blocked clients.
#[derive(Default)]
pub(super) struct BatchHolds {
    /// True if a write of the batch may wake a client.
    may_wake: bool,
    /// The hold of the command after the batch.
    next: Option<Box<(Arc<Partition>, Hold)>>,
    /// The start of the first batch, if this one follows a hold. All holds of a pipeline wait for the same clients, and
    /// share one time limit.
    began: Option<Instant>,
    /// The same for the next batch.
    next_began: Option<Instant>,
}

impl BatchHolds {
    pub(super) fn begin_batch(&mut self) {
        (self.may_wake, self.began) = (false, self.next_began.take());
    }

    pub(super) fn is_pending(&self) -> bool {
        self.next.is_some()
    }
}

impl Batch {
    /// Returns true if the batch has to be finished before a command, which is held then. Among the commands of other
    /// clients, it has to be declined instead.
    #[inline(never)]
    pub(super) fn request_hold(
        &mut self,
        partition: &Arc<Partition>,
        request: BatchRequest<'_>,
    ) -> bool {
        let Order { hold, may_wake } = match request {
            BatchRequest::Command(args, command) => Order::of(partition, Some(args), command),
            BatchRequest::Atomic(atomic) => Order::of_job(partition, atomic),
        };
        let began = self.holds.began.unwrap_or(self.now);
        let follows_waking_write = self.holds.may_wake
            && self.writes.iter().any(|writes| writes.partition.id == partition.id);
        let is_held = match follows_waking_write {
            _ if hold.is_empty() || self.attempts_count > 1 => false,
            true => partition.may_be_held(&hold, began),
            false => partition.is_held(&hold, began),
        };
        self.holds.may_wake |= may_wake;
        if is_held && !self.context.is_combined() {
            self.holds.next = Some(Box::new((Arc::clone(partition), hold)));
        }
        is_held
    }

    /// Leaves a command to its sender, and after a write all later ones. The sender itself drops the later reads of that client.
    pub(super) fn decline(
        &mut self,
        partition: PartitionId,
        command: Option<&Command<'_>>,
        request: Range<usize>,
    ) -> Queued {
        match command {
            Some(Command::Read(_)) => self.push(request, PartKind::Slow),
            Some(_) | None => self.postpone(partition, request),
        }
        Queued::Added
    }

    /// Holds the next command, after the writes of the batch.
    pub(super) async fn hold_next(&mut self) {
        let Some((partition, hold)) = self.holds.next.take().map(|next| *next) else { return };
        let began = self.holds.began.unwrap_or(self.now);
        partition.hold(&hold, (began, self.now), self.context.deadline()).await;
        self.holds.next_began = Some(began);
    }
}

/// Returns true for a write that would be queued behind a long script or transaction.
pub(super) fn waits_for_job(partition: &Partition, command: Option<&Command<'_>>) -> bool {
    matches!(command, Some(Command::Write(_))) && partition.background.elapsed().is_some()
}
