//! Message kinds of the Raft protocol. The numbers are part of the wire format; this crate uses 0x10 to
//! 0x1f. 0x1a and 0x1b are reserved: release 0.1.0 has used them.

/// The kind of a Raft message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RaftMessageKind {
    /// Raft's AppendEntries, heartbeats included.
    Append = 0x10,
    /// Raft's RequestVote.
    Vote = 0x11,
    /// Ongaro's Pre-Vote (thesis, 9.6).
    PreVote = 0x12,
    /// Requests an immediate election by the target, for a leadership transfer (thesis, 3.10).
    Transfer = 0x13,
    /// Starts a snapshot. The response has a session number.
    SnapshotOpen = 0x14,
    /// The next piece of a snapshot.
    SnapshotPiece = 0x15,
    /// The snapshot is complete.
    SnapshotClose = 0x16,
    /// Requests the committed membership, as proof of which replicas belong to a Raft group.
    Membership = 0x17,
    /// Entries that were applied while a snapshot was sent.
    SnapshotEntries = 0x18,
    /// An append from a leader that asks to be replaced: see [`crate::leader_health`].
    MarkedAppend = 0x19,
    /// As `Membership`, but answered only when a file has the log up to that membership, and up to a given entry.
    Sync = 0x1c,
}

impl RaftMessageKind {
    pub(crate) const fn number(self) -> u8 {
        self as u8
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        const ALL: [RaftMessageKind; 11] = [
            RaftMessageKind::Append,
            RaftMessageKind::Vote,
            RaftMessageKind::PreVote,
            RaftMessageKind::Transfer,
            RaftMessageKind::SnapshotOpen,
            RaftMessageKind::SnapshotPiece,
            RaftMessageKind::SnapshotClose,
            RaftMessageKind::Membership,
            RaftMessageKind::SnapshotEntries,
            RaftMessageKind::MarkedAppend,
            RaftMessageKind::Sync,
        ];
        ALL.into_iter().find(|kind| kind.number() == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_kinds_agree() {
        for number in 0..=u8::MAX {
            if let Some(kind) = RaftMessageKind::from_number(number) {
                assert_eq!(kind.number(), number);
            }
        }
        assert_eq!(RaftMessageKind::from_number(0x10), Some(RaftMessageKind::Append));
    }
}
