//! Single requests that a leader evaluates.

use std::collections::BTreeMap;
use std::sync::Arc;

use scatterhoard_command::{AtomicCommand, Command, ProgramName};
use scatterhoard_resp::Encoder;
use scatterhoard_ring::Slot;

use super::{Op, OpOutcome, RetryingExecutor};
use crate::partition::Partition;
use crate::server::errors::ErrorReply;
use crate::server::execute::evaluation::{self, JobResult};
use crate::server::execute::job_request::JobRequest;

/// Maximum number of partitions that are tried for a script without declared keys. More than two are needed only if
/// it chooses its first key by chance or by the time.
const ATTEMPTS_COUNT_MAX: usize = 4;

impl RetryingExecutor {
    /// Evaluates a request without declared keys: first in any partition, then in that of the first key it uses.
    pub(super) async fn serve_anywhere(&self, op: &Op<'_>) -> OpOutcome {
        let led = self.core.partitions.routing.load().led_shards();
        let mut slot = led.first().map_or(Slot::FIRST, |partition| partition.slots.first());
        for _ in 0..ATTEMPTS_COUNT_MAX {
            match self.serve_one(slot, op, None).await {
                OpOutcome::Redirect(needed) => slot = needed,
                served => return served,
            }
        }
        OpOutcome::Refused(ErrorReply::CrossSlot)
    }

    /// `None`: not executed, and may be retried.
    pub(super) async fn evaluate_locally(
        &self,
        partition: &Arc<Partition>,
        op: &Op<'_>,
        request: Arc<JobRequest>,
    ) -> Option<OpOutcome> {
        if let Err(rejection) = partition.check_queue() {
            return Some(OpOutcome::Refused(rejection.into()));
        }
        if !self.has_room(0) {
            return Some(OpOutcome::Refused(ErrorReply::ReplyTooBig));
        }
        let caller = self.context.clone();
        let forwarded = self.forwarded_write(partition);
        let (pending, results) =
            evaluation::submit(&self.core, partition, caller, vec![request], forwarded);
        match results.after(&pending.outcome_by(self.write_deadline()).await) {
            Ok(mut results) => Some(match results.pop()? {
                JobResult::Reply(kind, reply) => {
                    self.add_held_bytes(reply.len());
                    OpOutcome::Encoded(kind, reply.into())
                }
                JobResult::Redirect(slot) => OpOutcome::Redirect(slot),
            }),
            Err(error) => op.failure(error),
        }
    }

    /// Encodes a request for its leader: a script or a transaction with the slot, and the scripts that it may lack.
    pub(super) fn encode_routed(&self, slot: Slot, request: &JobRequest, out: &mut Encoder<'_>) {
        let may_call_scripts = match request.single() {
            Some((_, command)) => matches!(command, Command::Atomic(AtomicCommand::Script(_))),
            None => request.routing.is_none(),
        };
        if !may_call_scripts {
            return request.encode(out);
        }
        self.core.scripts.load_sources(request);
        let cached = request.programs().filter_map(|program| match program {
            ProgramName::Sha(sha) => self.core.scripts.get(sha).map(|script| (script.id(), script)),
            ProgramName::Source(_) | ProgramName::Function(_) => None,
        });
        let scripts: BTreeMap<_, _> = cached.collect();
        request.encode_routed(slot, scripts.values().map(|script| script.source()), out);
    }
}
