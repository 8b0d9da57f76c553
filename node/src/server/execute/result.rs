//! The result of one command.

use bytes::Bytes;
use scatterhoard_command::{ChannelKind, encode_reply};
use scatterhoard_resp::{Encoder, Protocol};
use scatterhoard_store::{Reply, reply_bytes};

use super::long_replies;
use crate::outcome::{Outcome, ReplyKind};
use crate::server::errors::{ErrorReply, put_error_reply};

/// The result of one attempt of a command.
#[derive(Debug, PartialEq)]
pub(crate) enum CommandResult {
    Plain(Reply<'static>),
    Encoded(ReplyKind, Bytes),
    Failed(ErrorReply),
    /// Any outcome but [`Outcome::Done`].
    WithoutReply(Outcome),
    /// The reply is known after the message is published.
    Unsent(Box<Message>),
}

#[derive(Debug, PartialEq)]
pub(crate) struct Message {
    pub(crate) kind: ChannelKind,
    pub(crate) channel: Vec<u8>,
    pub(crate) payload: Vec<u8>,
}

impl CommandResult {
    pub(crate) const NOT_DONE: Self = Self::WithoutReply(Outcome::NotDone);

    #[inline]
    pub(crate) fn outcome(&self) -> Outcome {
        match self {
            Self::Plain(reply) => Outcome::Done(ReplyKind::of(reply)),
            Self::Encoded(kind, _) => Outcome::Done(*kind),
            Self::Failed(error) => Outcome::Done(error.kind()),
            Self::WithoutReply(outcome) => *outcome,
            Self::Unsent(_) => Outcome::Done(ReplyKind::Value),
        }
    }

    /// The result for a client, if the command is not retried.
    pub(crate) fn with_reply(self) -> Self {
        match self {
            Self::WithoutReply(Outcome::InDoubt) => Self::Failed(ErrorReply::InDoubt),
            // Its declared keys are in another slot than the first one that it has used.
            Self::WithoutReply(Outcome::Redirect(_)) => Self::Failed(ErrorReply::CrossSlot),
            Self::WithoutReply(_) => Self::Failed(ErrorReply::ClusterDown),
            Self::Plain(_) | Self::Encoded(..) | Self::Failed(_) | Self::Unsent(_) => self,
        }
    }

    /// Upper bound of the size of a large reply.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Plain(reply) => reply_bytes(reply),
            Self::Encoded(_, reply) => reply.len(),
            Self::Failed(_) | Self::WithoutReply(_) | Self::Unsent(_) => 0,
        }
    }

    /// Returns true if only [`Self::put_large`] may append the reply.
    #[inline]
    pub(crate) fn is_large(&self) -> bool {
        self.bytes() > long_replies::INLINE_BYTES_MAX
    }

    /// Appends the reply at once.
    #[inline]
    pub(crate) fn put(&self, out: &mut Vec<u8>, protocol: Protocol) {
        match self {
            Self::Plain(reply) => encode_reply(&mut Encoder::new(out, protocol), reply),
            Self::Encoded(_, reply) => out.extend_from_slice(reply),
            Self::Failed(error) => put_error_reply(&mut Encoder::new(out, protocol), error),
            Self::WithoutReply(_) | Self::Unsent(_) => {}
        }
    }

    /// Appends a reply of any size, without blocking the event loop.
    pub(crate) async fn put_large(self, out: &mut Vec<u8>, protocol: Protocol) {
        match self {
            Self::Plain(reply) => long_replies::encode(out, protocol, reply).await,
            Self::Encoded(_, reply) => long_replies::append(out, reply).await,
            Self::Failed(_) | Self::WithoutReply(_) | Self::Unsent(_) => self.put(out, protocol),
        }
    }
}
