//! The reply to the retry of a write that an earlier leader may have logged, but did not commit.
//!
//! A recovery after quorum loss may continue from that leader's log, and apply all of it. The retry is then lost, so the
//! write still takes effect at most once. But a reply that denies any effect would be wrong: it becomes `INDOUBT`.
//!
//! The recovery cannot skip the first attempt instead. The replica may have been cut off ever since, and then cannot
//! tell it from a write that a later leader has acknowledged.

use scatterhoard_command::{AtomicCommand, Command};
use scatterhoard_store::{SetCondition, SetReply, Write};

use crate::outcome::ReplyKind;
use crate::server::execute::job_request::Request;

/// Returns true if a client concludes from this reply that its write has no effect, now or later.
pub(super) fn denies_effect(request: Request<'_>, kind: ReplyKind) -> bool {
    let command = match request {
        Request::Command(_, command) => Some(command),
        Request::Atomic(job) => job.single().map(|(_, command)| command),
    };
    let is_null = kind == ReplyKind::Null;
    match command {
        _ if kind.is_error() => true,
        Some(Command::Write(write)) if kind == ReplyKind::Zero => write.is_conditional(),
        // The reply is the previous value.
        Some(Command::Write(
            Write::Set { when, reply: SetReply::OldValue, .. }
            | Write::SetWithOptions { when, reply: SetReply::OldValue, .. },
        )) => match when {
            SetCondition::Always => false,
            SetCondition::Absent => !is_null,
            _ => is_null,
        },
        // Null is the result of every script that returns nothing.
        Some(Command::Atomic(AtomicCommand::Script(_))) => false,
        Some(_) | None => is_null,
    }
}
