//! An operation of one partition, and its result.

use std::sync::Arc;

use bytes::Bytes;
use scatterhoard_command::Command;
use scatterhoard_resp::Args;
use scatterhoard_ring::Slot;
use scatterhoard_store::{Read, Reply, Write};

use crate::outcome::ReplyKind;
use crate::partition::{Partition, WriteError};
use crate::server::errors::ErrorReply;
use crate::server::execute::job_request::JobRequest;
use crate::server::execute::order::Order;
use crate::server::request::Effect;

/// An operation of one partition.
pub(super) enum Op<'a> {
    Read(Read<'a>),
    Write(Write<'a>),
    /// A request that the leader evaluates.
    Evaluated(Arc<JobRequest>),
}

impl Op<'_> {
    /// Its relation to the blocked clients of a partition. `args` is missing for a part of a command.
    pub(super) fn order(&self, partition: &Partition, args: Option<Args<'_>>) -> Order {
        match self {
            Self::Read(read) => Order::of(partition, args, &Command::Read(read.clone())),
            Self::Write(write) => Order::of(partition, args, &Command::Write(write.clone())),
            Self::Evaluated(request) => Order::of_job(partition, request),
        }
    }

    pub(super) fn effect(&self) -> Effect {
        match self {
            Self::Read(_) => Effect::Reads,
            Self::Write(_) => Effect::Writes,
            Self::Evaluated(request) => request.effect(),
        }
    }

    pub(super) fn has_many_keys(&self) -> bool {
        match self {
            Self::Read(read) => read.has_many_keys(),
            Self::Write(write) => write.has_many_keys(),
            Self::Evaluated(_) => false,
        }
    }

    /// The outcome after an error. `None`: the operation is retried, because it is a read or had no effect.
    pub(super) fn failure(&self, error: WriteError) -> Option<OpOutcome> {
        match (error, self.effect()) {
            (WriteError::NotDone, _) | (WriteError::InDoubt, Effect::Reads) => None,
            (WriteError::InDoubt, Effect::Writes) => Some(OpOutcome::Refused(ErrorReply::InDoubt)),
            (WriteError::Cancelled, _) => Some(OpOutcome::Cancelled),
            (WriteError::Busy, _) => Some(OpOutcome::Refused(ErrorReply::Busy)),
        }
    }
}

/// Result of one operation.
#[derive(Debug, PartialEq)]
pub(super) enum OpOutcome {
    /// The reply of the store.
    Reply(Reply<'static>),
    /// The encoded reply of another node, a job or a long read.
    Encoded(ReplyKind, Bytes),
    /// No effect. It has to be evaluated in this slot.
    Redirect(Slot),
    /// Rejected, without effect unless the error says otherwise.
    Refused(ErrorReply),
    /// Cancelled at its deadline, before it was started. No effect.
    Cancelled,
}

impl OpOutcome {
    /// The kind of the reply that a client gets.
    pub(super) fn kind(&self) -> ReplyKind {
        match self {
            Self::Reply(reply) => ReplyKind::of(reply),
            Self::Encoded(kind, _) => *kind,
            Self::Redirect(_) => ErrorReply::CrossSlot.kind(),
            Self::Refused(error) => error.kind(),
            Self::Cancelled => ErrorReply::ClusterDown.kind(),
        }
    }
}
