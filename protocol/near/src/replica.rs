//! Reads from a follower: decides whether its state is the one that the leader had at its latest response to this node.
//!
//! A node asks for a [`Position`] in each request that it forwards. The leader takes it after the commands, under its lease.
//! So a response proves that no other write was acknowledged before its request was sent. Heartbeats prove nothing, because
//! a follower does not know their age.
//!
//! **Guarantee.** A read that [`Proof::decide`] permits sees each write that was acknowledged more than the bound before
//! it, and the state of each earlier reply through this node.
//!
//! **Conditions.** Each response is [recorded](Proofs::record) before its replies are sent. Whatever reads or changes keys at
//! another node without a position [ends](Proofs::end) the proofs before its reply.

use std::collections::BTreeMap;
use std::time::Duration;

use scatterhoard_slots::{Generation, PartitionId, ReplicaId, Slot};

use crate::MonotonicNanos;

/// The rates of two monotonic clocks differ by at most one part in this number.
const CLOCK_DRIFT_DIVISOR: u64 = 10;

/// The state of a partition at its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The generation of its Raft group.
    pub generation: Generation,
    /// The term of the last applied entry.
    pub term: u64,
    /// The leader that has appended that entry. A term can have several.
    pub leader: ReplicaId,
    /// The index of that entry.
    pub index: u64,
    /// The running time of the partition, in Unix milliseconds.
    pub time_ms: u64,
}

/// The start of a request that asks for positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProofTicket {
    ends_count: u64,
    sent_at: MonotonicNanos,
}

/// The knowledge of a node about the leaders of one database.
#[derive(Debug, Default)]
pub struct Proofs {
    ends_count: u64,
    partitions: BTreeMap<PartitionId, Proof>,
}

/// The knowledge of a node about the leader of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The highest entry and the highest time of all responses.
    pub position: Position,
    /// The start of the latest request that proves freshness.
    sent_at: Option<MonotonicNanos>,
}

/// The state of a follower, while its store is locked for a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    /// The generation of its Raft group.
    pub generation: Generation,
    /// False if it has stopped or is sealed, so that its keys may have left the store.
    pub is_open: bool,
    /// The last entry that the store has applied.
    pub applied_index: u64,
    /// The newest entry that a snapshot has brought into a part of the store.
    pub installed_index: u64,
    /// True if its log has the entry of the position, with the same term and leader.
    pub has_position: bool,
    /// The last entry in its log that changes a slot of the read. `None`: the log was not scanned to its end.
    pub changed_index: Option<u64>,
    /// The first deadline of the keys and their fields after the time of the store.
    pub deadline_ms: Option<u64>,
}

/// The reason why a read goes to the leader, although its client accepts a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forwarded {
    /// Only leaders execute this command, or it takes long.
    Command,
    /// An earlier command of the pipeline was forwarded to the same partition.
    Pipeline,
    /// This node has no complete replica of the partition.
    NoReplica,
    /// No response of the leader is recent enough.
    NoProof,
    /// The replica is behind or ahead of that response.
    Position,
    /// An entry that is not applied yet changes a slot of the read.
    Changed,
    /// A key or a field may have expired.
    Deadline,
}

impl Forwarded {
    /// All reasons, in the order of their declaration.
    pub const ALL: [Self; 7] = [
        Self::Command,
        Self::Pipeline,
        Self::NoReplica,
        Self::NoProof,
        Self::Position,
        Self::Changed,
        Self::Deadline,
    ];

    /// The label in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Command => "command",
            Self::Pipeline => "pipeline",
            Self::NoReplica => "no_replica",
            Self::NoProof => "no_proof",
            Self::Position => "position",
            Self::Changed => "changed",
            Self::Deadline => "deadline",
        }
    }
}

impl Proofs {
    /// Begins a request. `now` must be read before it is sent.
    #[must_use]
    pub const fn begin(&self, now: MonotonicNanos) -> ProofTicket {
        ProofTicket { ends_count: self.ends_count, sent_at: now }
    }

    /// Records a position from the response to a request. Responses may arrive in any order.
    pub fn record(&mut self, ticket: ProofTicket, partition: PartitionId, position: Position) {
        let first = Proof { position, sent_at: None };
        let known = self.partitions.entry(partition).or_insert(first);
        if position.generation < known.position.generation {
            return;
        }
        // A recovery can set back both the index and the time.
        if position.generation > known.position.generation {
            *known = first;
        }
        let time_ms = known.position.time_ms.max(position.time_ms);
        if position.index > known.position.index {
            known.position = position;
        }
        known.position.time_ms = time_ms;
        if ticket.ends_count == self.ends_count {
            known.sent_at = known.sent_at.max(Some(ticket.sent_at));
        }
    }

    /// Ends all proofs. Only a request that begins afterwards proves again, and its positions are at least those so far.
    pub fn end(&mut self) {
        self.ends_count += 1;
        self.partitions.clear();
    }

    /// The knowledge about a partition.
    #[must_use]
    pub fn of(&self, partition: PartitionId) -> Option<Proof> {
        self.partitions.get(&partition).copied()
    }
}

impl Proof {
    /// Permits a read from the store of a follower, at the time of that store. `now` is a moment after its arrival.
    ///
    /// # Errors
    /// The leader has to answer.
    pub fn decide(
        &self,
        follower: &Follower,
        now: MonotonicNanos,
        bound: Duration,
    ) -> Result<(), Forwarded> {
        if !follower.is_open || follower.applied_index < follower.installed_index {
            return Err(Forwarded::NoReplica);
        }
        let age = self.age_max(now).filter(|&age| age < bound).ok_or(Forwarded::NoProof)?;
        if follower.generation != self.position.generation || !follower.has_position {
            return Err(Forwarded::Position);
        }
        // The leader may still be applying the next entry, and would then answer with an older value.
        if follower.applied_index > self.position.index {
            return Err(Forwarded::Position);
        }
        if follower.changed_index.is_none_or(|index| index > follower.applied_index) {
            return Err(Forwarded::Changed);
        }
        // Only the leader declares a key expired: a `PERSIST` may be on its way.
        let latest_ms = self.position.time_ms.saturating_add(age.as_millis() as u64 + 1);
        if follower.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= latest_ms) {
            return Err(Forwarded::Deadline);
        }
        Ok(())
    }

    /// The time since the request, on the fastest clock.
    fn age_max(&self, now: MonotonicNanos) -> Option<Duration> {
        let nanos = now.nanos().saturating_sub(self.sent_at?.nanos());
        Some(Duration::from_nanos(nanos.saturating_add(nanos / CLOCK_DRIFT_DIVISOR)))
    }
}

/// The last log entry that changes each slot. After a truncation, an index may be too high, which only forwards reads.
#[derive(Debug, Default)]
pub struct SlotMarks {
    /// By the number of the slot. Empty until the first entry, since few replicas are read.
    indexes: Vec<u64>,
    all_index: u64,
}

impl SlotMarks {
    /// Records that an entry changes a slot, or without one any slot.
    pub fn add(&mut self, slot: Option<Slot>, index: u64) {
        let mark = match slot {
            Some(slot) => {
                self.indexes.resize(usize::from(Slot::COUNT), 0);
                &mut self.indexes[usize::from(slot.number())]
            }
            None => &mut self.all_index,
        };
        *mark = index.max(*mark);
    }

    /// The index of the last entry that changes a slot, or 0.
    #[must_use]
    pub fn index_of(&self, slot: Slot) -> u64 {
        let own = self.indexes.get(usize::from(slot.number()));
        own.map_or(self.all_index, |&index| index.max(self.all_index))
    }
}
