//! Invalidation batches that a leader sends to one subscriber for one partition.

use scatterhoard_slots::{Generation, Slot};

/// Identifies a leader of a partition: its generation and the leader's term. No two leaders have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderTerm {
    /// Generation of the partition's Raft group.
    pub generation: Generation,
    /// Raft term in that group.
    pub term: u64,
}

/// Log index up to which a leader had applied its log. Indexes of the same leader can be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogIndex(u64);

impl LogIndex {
    /// The position of the entry with this index.
    #[must_use]
    pub const fn new(index: u64) -> Self {
        Self(index)
    }

    /// Index in the log.
    #[must_use]
    pub const fn index(self) -> u64 {
        self.0
    }
}

/// One gapless sequence of invalidation batches from one leader to one subscriber. Never reused by the same
/// [`crate::Subscribers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(u64);

impl StreamId {
    /// The stream with this number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// The plain number, for encoding.
    #[must_use]
    pub const fn number(self) -> u64 {
        self.0
    }
}

/// Response to one poll of one partition: all invalidations for the subscriber up to a log index.
///
/// `K` identifies a key: [`crate::KeyHash`] between nodes, the key itself for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidationBatch<K> {
    /// The stream of this batch.
    pub stream: StreamId,
    /// Number of the batch in the stream, without gaps. The first is 1.
    pub number: u64,
    /// The leader that created the batch.
    pub leader_term: LeaderTerm,
    /// Log index up to which the stream is complete: each change up to here is in this batch or an earlier
    /// one.
    pub log_index: LogIndex,
    /// Changes since the previous batch.
    pub invalidations: Invalidated<K>,
}

/// Changes that affect the subscriber's registered keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invalidated<K> {
    /// These keys and slots, each once, in no particular order.
    Changed {
        /// Changed keys.
        keys: Vec<K>,
        /// Slots in which any key may have changed.
        slots: Vec<Slot>,
    },
    /// Any key may have changed.
    Everything,
}
