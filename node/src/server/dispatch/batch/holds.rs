//! Commands that must not overtake blocked clients: the batch ends before them, and then waits for these clients.

use std::ops::Range;
use std::sync::Arc;

use tokio::time::Instant;

use super::{Batch, PartKind, Queued};
use crate::partition::Partition;
use crate::partition::wait_queue::Hold;
use crate::server::execute::job_request::Request;
use crate::server::execute::order::Order;
use crate::server::request::Effect;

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
    /// Ends the batch before a command that has to wait for blocked clients. Among the commands of other clients, declines
    /// it instead, and also a write that would wait for a long job. `None`: it may be executed.
    #[inline(never)]
    pub(super) fn hold_if_needed(
        &mut self,
        run: usize,
        request: Request<'_>,
        position: Range<usize>,
    ) -> Option<Queued> {
        let hold = self.runs[run]
            .partition
            .may_have_waiters()
            .then(|| self.hold_for(run, request))
            .flatten();
        let partition = &self.runs[run].partition;
        if !self.round.context.is_combined() {
            self.holds.next = Some(Box::new((Arc::clone(partition), hold?)));
            return Some(Queued::FinishFirst);
        }
        match request.effect() {
            // The sender itself drops the later reads of that client.
            Effect::Reads => hold.map(|_| self.push(position, PartKind::Postponed)),
            Effect::Writes if hold.is_none() && partition.background.period().is_none() => None,
            Effect::Writes => Some(self.postpone(partition.id, position)),
        }
    }

    fn hold_for(&mut self, run: usize, request: Request<'_>) -> Option<Hold> {
        let run = &self.runs[run];
        let Order { hold, may_wake } = Order::of_request(&run.partition, request);
        let began = self.holds.began.unwrap_or(self.round.now);
        let is_held = match self.holds.may_wake && run.has_work() {
            _ if hold.is_empty() || self.round.tries_count > 1 => false,
            true => run.partition.may_be_held(&hold, began),
            false => run.partition.is_held(&hold, began),
        };
        self.holds.may_wake |= may_wake;
        is_held.then_some(hold)
    }

    /// Holds the next command, after the writes of the batch.
    pub(super) async fn hold_next(&mut self) {
        let Some((partition, hold)) = self.holds.next.take().map(|next| *next) else { return };
        let began = self.holds.began.unwrap_or(self.round.now);
        partition.hold(&hold, (began, self.round.now), self.round.context.deadline()).await;
        self.holds.next_began = Some(began);
    }
}
