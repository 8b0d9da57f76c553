//! Subscribers of one partition, at its leader: the keys registered for each one, and its queued
//! invalidations.

use std::collections::{BTreeMap, BTreeSet};

use scatterhoard_slots::Slot;

use crate::{Invalidated, InvalidationBatch, LeaderTerm, LogIndex, StreamId};

/// A subscriber: a node, or a client's connection. The leader assigns the numbers; no two subscribers share
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriberId(u64);

impl SubscriberId {
    const FIRST: Self = Self(0);
    const LAST: Self = Self(u64::MAX);

    /// The subscriber with this number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }
}

/// Memory limits of a leader for its subscribers.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of subscribers with a stream. Further ones get no stream.
    pub subscribers_max: usize,
    /// Maximum number of keys registered for one subscriber. Above it, whole slots are registered, so any
    /// change in them causes an invalidation.
    pub keys_max: usize,
    /// Maximum number of queued changes of one subscriber. Above it, everything is invalidated.
    pub queue_max: usize,
}

/// The kind of registration for a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Registered {
    /// The next change of the key is reported.
    Key,
    /// The next change in the slot is reported.
    Slot,
    /// Nothing: the subscriber has no stream, so invalidations would not reach it. The loaded value is not
    /// served later, because the next stream begins with a reset.
    Nothing,
}

/// Reason why a poll was rejected. No queue was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PollError {
    /// This replica is not the leader. Reset, then poll the leader.
    #[error("not the leader of the partition")]
    NotLeader,
    /// The stream was closed or never existed. Reset, then request a new one.
    #[error("unknown or closed stream")]
    NoStream,
    /// The subscriber has not processed all batches that were sent. If it has no other poll pending, a
    /// response was lost: reset, then request a new stream.
    #[error("{received} invalidation batches received, but {sent} sent")]
    Behind {
        /// Number of batches that the subscriber processed.
        received: u64,
        /// Number of batches that were sent.
        sent: u64,
    },
}

/// Registered keys and queued invalidations of all subscribers of one partition.
///
/// Exists once per replica, for the whole lifetime of the replica. Its owner serializes the calls with the
/// partition's writes: [`Self::register`] before the read of a load; [`Self::key_changed`] and then
/// [`Self::applied`] after an entry was applied and before any write in it is acknowledged. To answer a poll,
/// the owner first checks that the lease is valid, and this check must be made after the poll arrived.
///
/// A change costs one search in a tree of the registered keys. Memory is bounded by [`Limits`].
#[derive(Debug)]
pub struct Subscribers<K> {
    limits: Limits,
    next_stream: u64,
    leader_term: Option<LeaderTerm>,
    log_index: LogIndex,
    subscribers: BTreeMap<SubscriberId, Subscriber<K>>,
    by_key: BTreeSet<(K, SubscriberId)>,
    by_slot: BTreeSet<(Slot, SubscriberId)>,
}

/// The stream of one subscriber.
#[derive(Debug)]
struct Subscriber<K> {
    stream: StreamId,
    sent: u64,
    keys: BTreeSet<K>,
    slots: BTreeSet<Slot>,
    queue: PendingChanges<K>,
}

/// Changes since the last batch.
#[derive(Debug)]
enum PendingChanges<K> {
    Changed { keys: BTreeSet<K>, slots: BTreeSet<Slot> },
    Everything,
}

impl<K: Ord + Clone> Subscribers<K> {
    /// Creates the state of a replica that does not lead, without subscribers.
    ///
    /// Streams are numbered from `first_stream`: a random number, so that a subscriber does not confuse the
    /// streams of two processes.
    #[must_use]
    pub fn new(limits: Limits, first_stream: u64) -> Self {
        Self {
            limits,
            next_stream: first_stream,
            leader_term: None,
            log_index: LogIndex::default(),
            subscribers: BTreeMap::new(),
            by_key: BTreeSet::new(),
            by_slot: BTreeSet::new(),
        }
    }

    /// This replica became leader, with everything up to `log_index` applied. Closes all streams. Must be
    /// called before the first lease of this leadership.
    pub fn become_leader(&mut self, leader_term: LeaderTerm, log_index: LogIndex) {
        self.step_down();
        (self.leader_term, self.log_index) = (Some(leader_term), log_index);
    }

    /// This replica lost leadership. Closes all streams.
    pub fn step_down(&mut self) {
        self.leader_term = None;
        self.subscribers.clear();
        self.by_key.clear();
        self.by_slot.clear();
    }

    /// Opens a stream for a subscriber and closes its previous one; `None` if this replica does not lead, or
    /// there are too many subscribers.
    pub fn open_stream(&mut self, subscriber_id: SubscriberId) -> Option<StreamId> {
        self.leader_term?;
        self.close_stream(subscriber_id);
        if self.subscribers.len() >= self.limits.subscribers_max {
            return None;
        }
        let stream = StreamId::new(self.next_stream);
        self.next_stream = self.next_stream.wrapping_add(1);
        let (keys, slots) = (BTreeSet::new(), BTreeSet::new());
        self.subscribers.insert(
            subscriber_id,
            Subscriber { stream, sent: 0, keys, slots, queue: PendingChanges::empty() },
        );
        Some(stream)
    }

    /// Closes a subscriber's stream, if it has one, and removes its registrations.
    pub fn close_stream(&mut self, subscriber_id: SubscriberId) {
        if let Some(closed) = self.subscribers.remove(&subscriber_id) {
            remove_from_index(subscriber_id, closed.keys, &mut self.by_key);
            remove_from_index(subscriber_id, closed.slots, &mut self.by_slot);
        }
    }

    /// Registers a key for a subscriber that is about to load it. Must be called before the read.
    pub fn register(&mut self, subscriber_id: SubscriberId, slot: Slot, key: &K) -> Registered {
        let Some(subscriber) = self.subscribers.get_mut(&subscriber_id) else {
            return Registered::Nothing;
        };
        if subscriber.slots.contains(&slot) {
            return Registered::Slot;
        }
        if subscriber.keys.contains(key) {
            return Registered::Key;
        }
        if subscriber.keys.len() >= self.limits.keys_max {
            subscriber.slots.insert(slot);
            self.by_slot.insert((slot, subscriber_id));
            return Registered::Slot;
        }
        subscriber.keys.insert(key.clone());
        self.by_key.insert((key.clone(), subscriber_id));
        Registered::Key
    }

    /// Reports that the value of the key has changed. Returns the subscribers to wake: those whose queue was
    /// empty before.
    pub fn key_changed(&mut self, slot: Slot, key: &K) -> Vec<SubscriberId> {
        let by_key = (key.clone(), SubscriberId::FIRST)..=(key.clone(), SubscriberId::LAST);
        let of_key: Vec<_> =
            self.by_key.range(by_key).map(|&(_, subscriber_id)| subscriber_id).collect();
        let by_slot = (slot, SubscriberId::FIRST)..=(slot, SubscriberId::LAST);
        let of_slot: Vec<_> =
            self.by_slot.range(by_slot).map(|&(_, subscriber_id)| subscriber_id).collect();
        let mut woken = Vec::new();
        for subscriber_id in of_slot {
            self.by_slot.remove(&(slot, subscriber_id));
            self.enqueue(subscriber_id, &mut woken, |subscriber| {
                subscriber.slots.remove(&slot);
                subscriber.queue.add_slot(slot);
            });
        }
        for subscriber_id in of_key {
            self.by_key.remove(&(key.clone(), subscriber_id));
            self.enqueue(subscriber_id, &mut woken, |subscriber| {
                subscriber.keys.remove(key);
                subscriber.queue.add_key(slot, key);
            });
        }
        woken
    }

    /// Reports that any value of the partition may have changed. Returns the subscribers to wake: those whose
    /// queue was empty before.
    pub fn everything_changed(&mut self) -> Vec<SubscriberId> {
        self.by_key.clear();
        self.by_slot.clear();
        let mut woken = Vec::new();
        for (&subscriber_id, subscriber) in &mut self.subscribers {
            if subscriber.queue.is_empty() {
                woken.push(subscriber_id);
            }
            subscriber.keys.clear();
            subscriber.slots.clear();
            subscriber.queue = PendingChanges::Everything;
        }
        woken
    }

    /// Reports that all changes up to this log index have been reported here. A lower index than before has no effect:
    /// when a Raft group is lost, its log is applied once more.
    pub fn applied(&mut self, log_index: LogIndex) {
        self.log_index = self.log_index.max(log_index);
    }

    /// Returns true if the subscriber has queued invalidations.
    #[must_use]
    pub fn has_invalidations(&self, subscriber_id: SubscriberId) -> bool {
        self.subscribers.get(&subscriber_id).is_some_and(|subscriber| !subscriber.queue.is_empty())
    }

    /// Answers the poll of a subscriber that has processed `received` batches of its stream: with all queued
    /// invalidations, or only with the log index if there are none.
    ///
    /// # Errors
    /// The subscriber must reset, as described in [`PollError`].
    pub fn answer_poll(
        &mut self,
        subscriber_id: SubscriberId,
        stream: StreamId,
        received: u64,
    ) -> Result<InvalidationBatch<K>, PollError> {
        let leader_term = self.leader_term.ok_or(PollError::NotLeader)?;
        let subscriber = self
            .subscribers
            .get_mut(&subscriber_id)
            .filter(|subscriber| subscriber.stream == stream);
        let subscriber = subscriber.ok_or(PollError::NoStream)?;
        if subscriber.sent != received {
            return Err(PollError::Behind { received, sent: subscriber.sent });
        }
        subscriber.sent += 1;
        let invalidations = subscriber.queue.take();
        Ok(InvalidationBatch {
            stream,
            number: subscriber.sent,
            leader_term,
            log_index: self.log_index,
            invalidations,
        })
    }

    /// Adds to a subscriber's queue. If the queue becomes too long, everything is invalidated instead.
    fn enqueue(
        &mut self,
        subscriber_id: SubscriberId,
        woken: &mut Vec<SubscriberId>,
        add: impl FnOnce(&mut Subscriber<K>),
    ) {
        let subscriber = self
            .subscribers
            .get_mut(&subscriber_id)
            .expect("only readers with a stream are registered");
        if subscriber.queue.is_empty() {
            woken.push(subscriber_id);
        }
        add(subscriber);
        if subscriber.queue.len() > self.limits.queue_max {
            subscriber.queue = PendingChanges::Everything;
            remove_from_index(
                subscriber_id,
                std::mem::take(&mut subscriber.keys),
                &mut self.by_key,
            );
            remove_from_index(
                subscriber_id,
                std::mem::take(&mut subscriber.slots),
                &mut self.by_slot,
            );
        }
    }
}

impl<K: Ord + Clone> PendingChanges<K> {
    fn empty() -> Self {
        Self::Changed { keys: BTreeSet::new(), slots: BTreeSet::new() }
    }

    fn is_empty(&self) -> bool {
        match self {
            Self::Changed { keys, slots } => keys.is_empty() && slots.is_empty(),
            Self::Everything => false,
        }
    }

    /// Number of queued changes; 0 if everything is invalidated.
    fn len(&self) -> usize {
        match self {
            Self::Changed { keys, slots } => keys.len() + slots.len(),
            Self::Everything => 0,
        }
    }

    fn add_key(&mut self, slot: Slot, key: &K) {
        match self {
            Self::Changed { keys, slots } => {
                if !slots.contains(&slot) {
                    keys.insert(key.clone());
                }
            }
            Self::Everything => {}
        }
    }

    fn add_slot(&mut self, slot: Slot) {
        match self {
            Self::Changed { slots, .. } => {
                slots.insert(slot);
            }
            Self::Everything => {}
        }
    }

    fn take(&mut self) -> Invalidated<K> {
        match std::mem::replace(self, Self::empty()) {
            Self::Changed { keys, slots } => Invalidated::Changed {
                keys: keys.into_iter().collect(),
                slots: slots.into_iter().collect(),
            },
            Self::Everything => Invalidated::Everything,
        }
    }
}

/// Removes a subscriber from an index.
fn remove_from_index<T: Ord>(
    subscriber_id: SubscriberId,
    items: BTreeSet<T>,
    index: &mut BTreeSet<(T, SubscriberId)>,
) {
    for item in items {
        index.remove(&(item, subscriber_id));
    }
}
