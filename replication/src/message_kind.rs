//! Message kinds of the Raft protocol. The numbers are part of the wire format; other crates use other
//! numbers.

/// The kind of a Raft message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RaftMessageKind {
    /// Raft's AppendEntries, heartbeats included.
    Append,
    /// Raft's RequestVote.
    Vote,
    /// Ongaro's Pre-Vote (thesis, 9.6).
    PreVote,
    /// Requests an immediate election by the target, for a leadership transfer (thesis, 3.10).
    Transfer,
    /// Starts a snapshot. The response has a session number.
    SnapshotOpen,
    /// The next piece of a snapshot.
    SnapshotPiece,
    /// The snapshot is complete.
    SnapshotClose,
    /// Requests the committed membership, as proof of which replicas belong to a Raft group.
    Membership,
    /// Entries that were applied while a snapshot was sent.
    SnapshotEntries,
    /// An append from a leader that asks to be replaced: see [`crate::leader_health`].
    MarkedAppend,
    /// Sent only by release 5078941: a leader asks whether a follower has a faster link. The response is 0 for "no", so
    /// that leader stays.
    Measure,
    /// Sent only by release 5078941: padding, with which a follower measures its link. The response is empty.
    Sample,
}

impl RaftMessageKind {
    /// This crate uses the kinds `[FIRST, FIRST + 16)`.
    pub(crate) const FIRST: u8 = 0x10;

    pub(crate) const fn number(self) -> u8 {
        Self::FIRST + self as u8
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        const ALL: [RaftMessageKind; 12] = [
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
            RaftMessageKind::Measure,
            RaftMessageKind::Sample,
        ];
        ALL.get(usize::from(number.checked_sub(Self::FIRST)?)).copied()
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
        assert_eq!(
            RaftMessageKind::from_number(RaftMessageKind::FIRST),
            Some(RaftMessageKind::Append)
        );
    }
}
