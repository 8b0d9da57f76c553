//! The reply to the retry of a write that an earlier leader may have logged, but did not commit.
//!
//! A recovery after quorum loss may continue from that leader's log, and apply all of it. The retry is then lost, so the
//! write still takes effect at most once. But a reply that denies any effect would be wrong: it becomes `INDOUBT`.
//!
//! The recovery cannot skip the first attempt instead. The replica may have been cut off ever since, and then cannot
//! tell it from a write that a later leader has acknowledged.

use scatterhoard_command::{AtomicCommand, Command};
use scatterhoard_store::{CollectionWrite, HashWrite, Reply, SetCondition, SetReply, Write};

use super::{Op, OpOutcome};

/// Returns true if a client concludes from this outcome that its write has no effect, now or later.
pub(super) fn denies_effect(op: &Op<'_>, outcome: &OpOutcome) -> bool {
    let is_null = match outcome {
        OpOutcome::Refused(_)
        | OpOutcome::Cancelled
        | OpOutcome::Reply(Reply::Error(_) | Reply::ErrorText(_)) => return true,
        OpOutcome::Encoded(reply) if reply.starts_with(b"-") => return true,
        OpOutcome::Encoded(reply) => matches!(&reply[..], b"$-1\r\n" | b"*-1\r\n" | b"_\r\n"),
        OpOutcome::Reply(reply) => matches!(reply, Reply::Nil | Reply::NilArray),
    };
    let is_zero = match outcome {
        OpOutcome::Encoded(reply) => &reply[..] == b":0\r\n",
        other => *other == OpOutcome::Reply(Reply::Int(0)),
    };
    match op {
        Op::Write(write) | Op::Evaluated(_, Command::Write(write)) if is_zero => {
            is_conditional(write)
        }
        // The reply is the previous value.
        Op::Write(
            Write::Set { when, reply: SetReply::OldValue, .. }
            | Write::SetWithOptions { when, reply: SetReply::OldValue, .. },
        ) => match when {
            SetCondition::Always => false,
            SetCondition::Absent => !is_null,
            _ => is_null,
        },
        // Null is the result of every script that returns nothing.
        Op::Evaluated(_, Command::Atomic(AtomicCommand::Script(_))) => false,
        _ => is_null,
    }
}

/// Returns true if the reply 0 means that the condition of a write has failed. Otherwise it is a count or a value.
fn is_conditional(write: &Write<'_>) -> bool {
    matches!(
        write,
        Write::Set { .. }
            | Write::SetWithOptions { .. }
            | Write::SetManyIfAbsent { .. }
            | Write::SetManyWithExpiry { .. }
            | Write::DeleteIf { .. }
            | Write::DeleteIfEqual { .. }
            | Write::Rename { .. }
            | Write::Copy { .. }
            | Write::Collection {
                op: CollectionWrite::Hash {
                    op: HashWrite::SetIfAbsent { .. } | HashWrite::SetWithExpiry { .. }
                },
                ..
            }
    )
}
