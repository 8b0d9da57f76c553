//! Error replies to rejected commands, with the error codes that Redis clients know.
//!
//! Clear outcomes (`docs/use/guarantees.md`) depend on the first word: clients automatically retry after MOVED,
//! TRYAGAIN and CLUSTERDOWN, so these are returned only for commands that certainly had no effect.

use scatterhoard_replication::copy::DiskProblem;
use scatterhoard_resp::Encoder;
use scatterhoard_ring::{Feature, Slot};

use crate::outcome::{ErrorKind, ReplyKind};
use crate::partition::admission::{FullMembers, Rejection};
use crate::server::buffer::BudgetExceeded;

const NOT_DIVIDED: &str = "Keys in request don't hash to the same slot. Give them a common {hash tag}, or use an \
    unsharded database (by default, SELECT 1; with --standalone, 0). \
    If the keys need neither atomicity nor order, as in a cache: CONFIG SET divide-plain-multi yes";

const NOT_PLAIN: &str = "Keys in request don't hash to the same slot. Give them a common {hash tag}, or use an \
    unsharded database (by default, SELECT 1; with --standalone, 0). \
    divide-plain-multi covers only transactions without WATCH and conditions that either set, \
    expire and delete keys, or read strings";

/// Reason why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ErrorReply {
    /// Another node leads the slot. No effect.
    Moved {
        slot: Slot,
        /// In the format of [`endpoint_of`](crate::admin::cluster_view::endpoint_of).
        to: String,
    },
    /// The slot has no known leader, or no quorum confirms the leader. No effect.
    ClusterDown,
    /// The keys are in several slots. No effect.
    CrossSlot,
    /// The same for an `MSET` or a transaction that `divide-plain-multi` would divide.
    NotDivided,
    /// The same for a transaction that it does not divide.
    NotPlain,
    /// A long script blocks the writes of the partition. No effect.
    Busy,
    /// The partition has fewer replicas than the cluster requires. No effect.
    TooFewReplicas,
    /// Memory is full and nothing may be evicted. No effect.
    OutOfMemory(FullMembers),
    /// Too few disks of the partition could take the write. No effect.
    Disk(DiskProblem),
    /// The cluster version does not allow the feature yet. No effect.
    NeedsUpgrade(Feature),
    /// The node has gained or lost slots since the scan began. No effect. The same command must not be
    /// retried, so the error code is not one that clients retry.
    ScanOutdated,
    /// The reply would exceed the memory limit for replies. No effect.
    ReplyTooBig,
    /// The write would not fit into a log entry. No effect.
    WriteTooBig,
    /// The requests and replies of all clients together have reached their limit. No effect.
    NoClientMemory,
    /// Unknown outcome: the write may be applied, now or later. The only error that no client retries
    /// automatically.
    InDoubt,
}

impl From<Rejection> for ErrorReply {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Busy => Self::Busy,
            Rejection::TooFewReplicas => Self::TooFewReplicas,
            Rejection::Disk(problem) => Self::Disk(problem),
            Rejection::OutOfMemory(members) => Self::OutOfMemory(members),
            Rejection::NeedsUpgrade(feature) => Self::NeedsUpgrade(feature),
        }
    }
}

impl ErrorReply {
    pub(crate) fn kind(&self) -> ReplyKind {
        ReplyKind::Error(match self {
            Self::Moved { .. } => ErrorKind::Moved,
            Self::ClusterDown => ErrorKind::Unavailable,
            Self::Busy => ErrorKind::Busy,
            Self::TooFewReplicas | Self::Disk(_) => ErrorKind::TooFewReplicas,
            Self::OutOfMemory(_) => ErrorKind::OutOfMemory,
            Self::InDoubt => ErrorKind::InDoubt,
            Self::CrossSlot
            | Self::NotDivided
            | Self::NotPlain
            | Self::NeedsUpgrade(_)
            | Self::ScanOutdated
            | Self::ReplyTooBig
            | Self::WriteTooBig
            | Self::NoClientMemory => ErrorKind::Other,
        })
    }
}

/// Begins with the text of Redis, because clients match it.
fn put_out_of_memory(out: &mut Encoder<'_>, FullMembers(names): &FullMembers) {
    const TEXT: &str = "command not allowed when used memory > 'maxmemory'.";
    match names.is_empty() {
        true => out.error("OOM", TEXT),
        false => out.error("OOM", format_args!("{TEXT} Memory is full on {}.", names.join(", "))),
    }
}

/// Writes the error reply.
pub(crate) fn put_error_reply(out: &mut Encoder<'_>, error: &ErrorReply) {
    match error {
        ErrorReply::Moved { slot, to } => out.error("MOVED", format_args!("{slot} {to}")),
        ErrorReply::ClusterDown => out.error("CLUSTERDOWN", "Hash slot not served"),
        ErrorReply::CrossSlot => {
            out.error("CROSSSLOT", "Keys in request don't hash to the same slot. Give them a common {hash tag}, or use an unsharded database (by default, SELECT 1; with --standalone, 0)");
        }
        ErrorReply::NotDivided => out.error("CROSSSLOT", NOT_DIVIDED),
        ErrorReply::NotPlain => out.error("CROSSSLOT", NOT_PLAIN),
        ErrorReply::Busy => {
            out.error(
                "BUSY",
                "Redis is busy running a script. You can only call SCRIPT KILL or read keys.",
            );
        }
        ErrorReply::TooFewReplicas => {
            out.error("NOREPLICAS", "Not enough good replicas to write.");
        }
        ErrorReply::Disk(problem) => {
            let cause = match problem {
                DiskProblem::Behind => "fail or are too slow, so writes are rejected",
                DiskProblem::LowOnSpace => "are nearly full, so only deletions are accepted",
            };
            out.error(
                "MISCONF",
                format_args!("the disks of this partition {cause}. See `hoard status`"),
            );
        }
        ErrorReply::OutOfMemory(members) => put_out_of_memory(out, members),
        ErrorReply::NeedsUpgrade(feature) => {
            let (name, version) = (feature.name(), feature.version());
            out.error(
                "UPGRADE",
                format_args!("{name} needs cluster version {version}: upgrade all nodes, then run `hoard upgrade`"),
            );
        }
        ErrorReply::ScanOutdated => {
            out.error(
                "ERR",
                "invalid cursor: this node has gained or lost slots since the scan began. Restart the scan on all nodes",
            );
        }
        ErrorReply::ReplyTooBig => {
            out.error("ERR", "the reply would be too large, request less data at once");
        }
        ErrorReply::WriteTooBig => {
            out.error(
                "ERR",
                "the write exceeds --max-value plus 8 MiB in the log, send it in parts",
            );
        }
        ErrorReply::NoClientMemory => out.error("ERR", BudgetExceeded),
        ErrorReply::InDoubt => {
            out.error("INDOUBT", "unknown outcome: the write may or may not have been executed");
        }
    }
}
