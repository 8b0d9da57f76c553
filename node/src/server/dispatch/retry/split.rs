//! Commands with keys in several slots of the sharded database, on the any-key port. Each part is atomic, the whole
//! command is not.

use futures_util::future::join_all;
use scatterhoard_command::{
    CrossSlot, Merge, Split, keys_of_read, keys_of_write, split_read, split_write,
};
use scatterhoard_ring::Slot;
use scatterhoard_store::{Division, LookupMode, MANY_KEYS_COUNT, Read};

use super::{Op, OpOutcome, RetryingExecutor};
use crate::outcome::{ErrorKind, ReplyKind};
use crate::partition::long_work::{off_loop, pause_between_slices};
use crate::peer::forward;
use crate::server::errors::ErrorReply;
use crate::server::request::Effect;

/// To route a part takes about as long as to read this many keys.
const PART_COST: usize = 7;

/// Cost of the parts that are started at once: a few milliseconds, and 1,024 keys in any slots.
const SLICE_COST_MAX: usize = 1024 * (PART_COST + 1);

impl RetryingExecutor {
    pub(super) async fn serve_split(&self, op: Op<'_>) -> OpOutcome {
        let effect = op.effect();
        let split = match op {
            Op::Read(Read::GetMany { keys })
                if self.context.requester.near && keys.len() < MANY_KEYS_COUNT =>
            {
                return self.serve_near(&keys).await;
            }
            Op::Read(read) => split_read(read).map(|split| split.map(Op::Read)),
            Op::Write(write) => split_write(write).map(|split| split.map(Op::Write)),
            Op::Evaluated(_) => Err(CrossSlot),
        };
        let Ok(Split::Parts { parts, merge }) = split else {
            return OpOutcome::Refused(ErrorReply::CrossSlot);
        };
        self.serve_parts(parts, effect, merge).await
    }

    /// Serves the parts of a command concurrently, a slice at a time, and merges their results.
    pub(super) async fn serve_parts(
        &self,
        parts: Vec<(Slot, Op<'_>)>,
        effect: Effect,
        merge: Merge,
    ) -> OpOutcome {
        let mut served = Vec::with_capacity(parts.len());
        let (mut rest, mut total_cost) = (&parts[..], 0);
        loop {
            let cost_max = total_cost + SLICE_COST_MAX;
            let last = rest.iter().position(|(_, op)| {
                total_cost += PART_COST + keys_count(op);
                total_cost >= cost_max
            });
            let slice;
            (slice, rest) = rest.split_at(last.map_or(rest.len(), |last| last + 1));
            let outcomes =
                join_all(slice.iter().map(|(slot, op)| self.serve_one(*slot, op, None))).await;
            let has_failed = outcomes
                .iter()
                .any(|it| matches!(it, OpOutcome::Refused(_) | OpOutcome::Cancelled));
            served.extend(outcomes);
            if rest.is_empty() || has_failed {
                break;
            }
            pause_between_slices().await;
            self.renew_deadlines();
        }
        // After a failure, the result does not depend on the parts that were not started.
        if total_cost <= SLICE_COST_MAX {
            return merge_outcomes(served, effect, merge);
        }
        Box::pin(off_loop(move || merge_outcomes(served, effect, merge))).await
    }
}

fn keys_count(op: &Op<'_>) -> usize {
    match op {
        Op::Read(read) => keys_of_read(read).count(),
        Op::Write(write) => keys_of_write(write).count(),
        Op::Evaluated(_) => 0,
    }
}

/// Merges the results of a command over several slots. It is done if all parts are done, and not done if no
/// part is. Otherwise its outcome is unknown. Only a read may return the error of one part.
pub(super) fn merge_outcomes(parts: Vec<OpOutcome>, effect: Effect, merge: Merge) -> OpOutcome {
    let mut replies = Vec::with_capacity(parts.len());
    let mut in_doubt = false;
    let mut rejected = None;
    for part in parts {
        match (part.kind(), part) {
            (ReplyKind::Error(ErrorKind::InDoubt), _) => in_doubt = true,
            (ReplyKind::Error(_), part) => {
                rejected.get_or_insert(part);
            }
            (_, OpOutcome::Reply(reply)) => replies.push(reply),
            (_, OpOutcome::Encoded(_, bytes)) if let Some(reply) = forward::reply_of(&bytes) => {
                replies.push(reply);
            }
            // Without a valid reply or an error, the outcome is unknown.
            _ => in_doubt = true,
        }
    }
    match (effect, rejected) {
        (Effect::Writes, _) if in_doubt => OpOutcome::Refused(ErrorReply::InDoubt),
        (Effect::Reads, None) if in_doubt => OpOutcome::Refused(ErrorReply::ClusterDown),
        (_, None) => OpOutcome::Reply(merge.merge(replies)),
        (Effect::Writes, Some(_)) if !replies.is_empty() => OpOutcome::Refused(ErrorReply::InDoubt),
        (Effect::Reads | Effect::Writes, Some(rejected)) => rejected,
    }
}

/// The command for one part of a split command, or for a lookup by `HOARD.WAIT`.
pub(super) fn command_words<'a>(op: &Op<'a>) -> Vec<&'a [u8]> {
    let words = match op {
        Op::Read(Read::Lookup { key, mode: LookupMode::Wait }) => {
            return vec![b"HOARD.WAIT", key, b"0"];
        }
        Op::Read(read) => read.division().map(Division::words),
        Op::Write(write) => write.division().map(Division::words),
        Op::Evaluated(..) => None,
    };
    words.expect("no other commands are created here")
}
