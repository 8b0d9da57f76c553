//! Kinds of requests between nodes, except those of Raft groups. Their numbers are part of the wire format.

/// Kind of a request between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Requests the cluster id and the bootstrap state of a node. The first request of a node without state.
    Discover,
    /// Requests membership.
    Join,
    /// Requests that a member leaves the cluster.
    Leave,
    /// Pushes a cluster map.
    PushMap,
    /// Requests the cluster map.
    FetchMap,
    /// Sends a leader's reports about its Raft groups.
    Report,
    /// Commands for keys that the target leads.
    Forward,
    /// Requests the wall time and the health of a node.
    Clock,
    /// A keyspace command, for the partitions that the target leads.
    Keyspace,
    /// Requests a node's replica information, and when it last saw each member.
    ReplicaInfo,
    /// Requests a promise, before the controller is recovered.
    Promise,
    /// Requests recovery of the controller, if the target reaches the same decision.
    RecoverController,
    /// Reports that a node has ended.
    NodeEnded,
    /// Requests the replacement of a replica whose Raft core failed.
    ReplaceReplica,
    /// Requests values for the near cache.
    Load,
    /// Requests invalidations of loaded values.
    PollInvalidations,
    /// Requests information that a node has about itself, for the HTTP interface.
    Inspect,
    /// Sends changes of subscriptions, and published messages.
    PubSub,
    /// Reads the cluster map, creates a database, or changes the function libraries.
    Metadata,
    /// Changes the script cache, or kills running scripts.
    Scripts,
    /// Queues a blocked client at a leader, removes it, or wakes it.
    Blocking,
    /// Requests the receipts of forwarded writes whose response was lost.
    Receipts,
    /// Cancels the forwarded commands of a client that has gone, if they are still queued.
    CancelForward,
    /// Requests the next piece of a late or large response to forwarded commands.
    ContinueForward,
    /// Requests evictions from the partitions that the target leads, and samples of their keys.
    Evict = 33,
}

impl RequestKind {
    /// Kinds of this crate are in `[FIRST, FIRST + 48)`.
    const FIRST: u8 = 0x20;

    const ALL: [Self; 25] = [
        Self::Discover,
        Self::Join,
        Self::Leave,
        Self::PushMap,
        Self::FetchMap,
        Self::Report,
        Self::Forward,
        Self::Clock,
        Self::Keyspace,
        Self::ReplicaInfo,
        Self::Promise,
        Self::RecoverController,
        Self::NodeEnded,
        Self::ReplaceReplica,
        Self::Load,
        Self::PollInvalidations,
        Self::Inspect,
        Self::PubSub,
        Self::Metadata,
        Self::Scripts,
        Self::Blocking,
        Self::Receipts,
        Self::CancelForward,
        Self::ContinueForward,
        Self::Evict,
    ];

    pub(crate) const fn number(self) -> u8 {
        Self::FIRST + self as u8
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_kinds_agree() {
        let known = (0..=u8::MAX).filter_map(RequestKind::from_number).collect::<Vec<_>>();
        assert_eq!(known, RequestKind::ALL);
        assert!(
            RequestKind::ALL
                .into_iter()
                .all(|kind| RequestKind::from_number(kind.number()) == Some(kind))
        );
    }
}
