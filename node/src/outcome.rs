//! Outcomes of commands, see "Outcome of a write" in `docs/use/guarantees.md`.
//!
//! They accompany a reply from the leader to the client's connection, so that no decision depends on its text. A script
//! can return any text.

use scatterhoard_ring::Slot;
use scatterhoard_store::{OpError, Reply};

/// Outcome of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Served or rejected, with an encoded reply.
    Done(ReplyKind),
    /// No effect. The request has no declared keys, and has to be evaluated in this slot.
    Redirect(Slot),
    /// No effect. The command may be retried.
    NotDone,
    /// Cancelled at its deadline, before it was started. No effect, and it is not retried.
    Cancelled,
    /// A write that a later leader does not have. It may be retried. If the retry has no effect, the outcome is unknown: a
    /// recovery after quorum loss may use the log of the previous leader.
    NotCommitted,
    /// Unknown outcome.
    InDoubt,
}

/// The meaning of a reply for the node that passes it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyKind {
    /// Any other success.
    Value,
    /// No value or no array.
    Null,
    /// The number 0.
    Zero,
    Error(ErrorKind),
}

/// The errors that a node distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// Any other error, and all errors of scripts.
    Other,
    /// The key has another type.
    WrongType,
    /// `RESTORE` has found a value.
    KeyExists,
    /// Another node leads the slot.
    Moved,
    /// No leader has served the command in time.
    Unavailable,
    /// A long script has delayed the command.
    Busy,
    TooFewReplicas,
    OutOfMemory,
    /// Unknown outcome.
    InDoubt,
}

impl ReplyKind {
    /// The kind of a reply of the store.
    #[inline]
    pub(crate) fn of(reply: &Reply<'_>) -> Self {
        match reply {
            Reply::Nil | Reply::NilArray => Self::Null,
            Reply::Int(0) => Self::Zero,
            Reply::Error(OpError::WrongType) => Self::Error(ErrorKind::WrongType),
            Reply::Error(OpError::BusyKey) => Self::Error(ErrorKind::KeyExists),
            Reply::Error(OpError::InDoubt) => Self::Error(ErrorKind::InDoubt),
            Reply::Error(_) | Reply::ErrorText(_) => Self::Error(ErrorKind::Other),
            _ => Self::Value,
        }
    }

    /// The kind of a reply that exists only in RESP, such as the result of a script. It follows from the RESP type: the
    /// text of an error is not examined.
    pub(crate) fn of_encoded(reply: &[u8]) -> Self {
        match reply {
            [b'-', ..] => Self::Error(ErrorKind::Other),
            b"$-1\r\n" | b"*-1\r\n" | b"_\r\n" => Self::Null,
            b":0\r\n" => Self::Zero,
            _ => Self::Value,
        }
    }

    pub(crate) fn is_error(self) -> bool {
        matches!(self, Self::Error(_))
    }
}
