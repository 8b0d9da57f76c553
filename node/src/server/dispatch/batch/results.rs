//! The results of the writes, jobs and forwarded commands of a batch.

use std::collections::BTreeMap;

use bytes::Bytes;
use scatterhoard_command::encode_reply;
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::Reply;

use super::PartKind;
use crate::outcome::{Outcome, ReplyKind};
use crate::partition::WriteError;
use crate::peer::forward::Replies;
use crate::server::errors::{ErrorReply, put_error_reply};
use crate::server::execute::evaluation::{JobResult, PendingResults};
use crate::server::execute::long_replies;
use crate::server::execute::reply_size::reply_bytes;

/// The results, by the indexes in [`PartKind`].
pub(super) struct Results {
    written: Vec<Result<Vec<Reply<'static>>, WriteError>>,
    /// For each job that has completed, by its index in `written`.
    evaluated: BTreeMap<usize, Vec<JobResult>>,
    forwarded: Vec<Replies>,
}

/// The result of one command.
pub(super) enum PartResult {
    Plain(Reply<'static>),
    Encoded(ReplyKind, Bytes),
    /// It was cancelled while it waited for a long script.
    Busy,
    WithoutReply(Outcome),
}

impl Results {
    pub(super) fn new(
        mut written: Vec<Result<Vec<Reply<'static>>, WriteError>>,
        jobs: Vec<(usize, PendingResults)>,
        forwarded: Vec<Replies>,
    ) -> Self {
        let mut evaluated = BTreeMap::new();
        for (batch, pending) in jobs {
            match pending.after(&written[batch]) {
                Ok(results) => drop(evaluated.insert(batch, results)),
                Err(error) => written[batch] = Err(error),
            }
        }
        Self { written, evaluated, forwarded }
    }

    /// The size of all replies.
    pub(super) fn bytes(&self) -> usize {
        self.written.iter().flatten().flatten().map(reply_bytes).sum::<usize>()
            + self.evaluated.values().flatten().map(JobResult::bytes).sum::<usize>()
            + self.forwarded.iter().flatten().map(|(_, reply)| reply.len()).sum::<usize>()
    }

    /// Takes the result of a part. One that has none here is not done.
    #[inline]
    pub(super) fn take(&mut self, part: &PartKind) -> PartResult {
        match *part {
            PartKind::Write { batch, index } => match &mut self.written[batch] {
                Ok(replies) => {
                    PartResult::Plain(std::mem::replace(&mut replies[index], Reply::Nil))
                }
                Err(error) => PartResult::failed(*error),
            },
            PartKind::Evaluated { batch, index } => {
                if let Err(error) = self.written[batch] {
                    return PartResult::failed(error);
                }
                match self.evaluated.get_mut(&batch).and_then(|results| results.get_mut(index)) {
                    Some(JobResult::Reply(kind, reply)) => {
                        PartResult::Encoded(*kind, std::mem::take(reply).into())
                    }
                    Some(JobResult::Redirect(slot)) => {
                        PartResult::WithoutReply(Outcome::Redirect(*slot))
                    }
                    None => PartResult::WithoutReply(Outcome::NotDone),
                }
            }
            PartKind::Remote { batch, index } => match &mut self.forwarded[batch][index] {
                (Outcome::Done(kind), reply) => PartResult::Encoded(*kind, std::mem::take(reply)),
                (outcome, _) => PartResult::WithoutReply(*outcome),
            },
            PartKind::Ready | PartKind::Read { .. } | PartKind::Near { .. } | PartKind::Slow => {
                PartResult::WithoutReply(Outcome::NotDone)
            }
        }
    }
}

impl PartResult {
    fn failed(error: WriteError) -> Self {
        match error {
            WriteError::NotDone => Self::WithoutReply(Outcome::NotDone),
            WriteError::Cancelled => Self::WithoutReply(Outcome::Cancelled),
            WriteError::InDoubt => Self::WithoutReply(Outcome::InDoubt),
            WriteError::Busy => Self::Busy,
        }
    }

    #[inline]
    pub(super) fn outcome(&self) -> Outcome {
        match self {
            Self::Plain(reply) => Outcome::Done(ReplyKind::of(reply)),
            Self::Encoded(kind, _) => Outcome::Done(*kind),
            Self::Busy => Outcome::Done(ErrorReply::Busy.kind()),
            Self::WithoutReply(outcome) => *outcome,
        }
    }

    /// Appends a small reply.
    #[inline]
    pub(super) fn put(&self, out: &mut Vec<u8>, protocol: Protocol) {
        match self {
            Self::Plain(reply) => encode_reply(&mut Encoder::new(out, protocol), reply),
            Self::Encoded(_, reply) => out.extend_from_slice(reply),
            Self::Busy => put_error_reply(&mut Encoder::new(out, protocol), &ErrorReply::Busy),
            Self::WithoutReply(_) => {}
        }
    }

    /// Appends a reply of any size, without blocking the event loop.
    pub(super) async fn put_large(self, out: &mut Vec<u8>, protocol: Protocol) {
        match self {
            Self::Plain(reply) => long_replies::encode(out, protocol, reply).await,
            Self::Encoded(_, reply) => long_replies::append(out, reply).await,
            Self::Busy | Self::WithoutReply(_) => self.put(out, protocol),
        }
    }
}
