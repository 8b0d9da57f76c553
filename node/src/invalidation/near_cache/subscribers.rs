//! Subscribers of one replica: the nodes that cache its keys, and the invalidations for each of them.
//!
//! As [`Subscribers`] requires, a key is registered with the store locked, before its value is read. Changes
//! are queued after their entry is applied, and before its writers get their replies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use scatterhoard_near::{
    InvalidationBatch, KeyHash, LeaderTerm, Limits, LogIndex, PollError, StreamId, SubscriberId,
    Subscribers,
};
use scatterhoard_ring::{Generation, NodeId, ReplicaId, Slot};
use scatterhoard_store::LoggedStep;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::partition::listener::{AppliedEntry, NewReplica};

/// Limits for one partition. A key takes about 50 bytes: less than 1 MB for one subscriber, 52 MB for 64.
/// Queued invalidations take a fraction of that.
const LIMITS: Limits = Limits { subscribers_max: 64, keys_max: 16_384, queue_max: 4096 };

/// A subscriber that has not polled for this time is removed: it normally polls 20 times a second.
const SUBSCRIBER_TIMEOUT: Duration = Duration::from_secs(5);

/// Wakes the polls that wait for invalidations.
#[derive(Default)]
pub(crate) struct SubscriberWakers(Mutex<BTreeMap<SubscriberId, Arc<Notify>>>);

/// The subscribers of one replica.
pub(crate) struct PartitionSubscribers {
    /// Subscribers with a stream. While it is 0, changes need no other check.
    subscribers_count: AtomicUsize,
    generation: Generation,
    hash_seed: u64,
    wakers: Arc<SubscriberWakers>,
    state: Mutex<SubscriberState>,
}

struct SubscriberState {
    /// The term in which this replica leads.
    term: Option<u64>,
    subscribers: Subscribers<KeyHash>,
    /// Time of the last poll of each subscriber with a stream.
    last_polls: BTreeMap<SubscriberId, Instant>,
}

impl SubscriberWakers {
    /// The waker of a subscriber. It exists while a poll waits for it.
    pub(super) fn waker(&self, reader: SubscriberId) -> Arc<Notify> {
        let mut wakers = self.0.lock();
        wakers.retain(|_, waker| Arc::strong_count(waker) > 1);
        Arc::clone(wakers.entry(reader).or_default())
    }

    fn wake(&self, readers: impl IntoIterator<Item = SubscriberId>) {
        let wakers = self.0.lock();
        let notified = readers.into_iter().filter_map(|reader| wakers.get(&reader));
        notified.for_each(|waker| waker.notify_waiters());
    }
}

impl PartitionSubscribers {
    pub(crate) fn new(
        wakers: Arc<SubscriberWakers>,
        node: NodeId,
        &NewReplica { replica, generation, hash_seed, .. }: &NewReplica,
    ) -> Self {
        Self::with_wakers(wakers, (node.number(), replica), generation, hash_seed)
    }

    fn with_wakers(
        wakers: Arc<SubscriberWakers>,
        (node, replica): (u64, ReplicaId),
        generation: Generation,
        hash_seed: u64,
    ) -> Self {
        // Replica ids are unique on a node, and node ids are never reused.
        let first_stream = node.wrapping_add(replica.number().rotate_left(32));
        let subscribers = Subscribers::new(LIMITS, first_stream);
        let state =
            Mutex::new(SubscriberState { term: None, subscribers, last_polls: BTreeMap::new() });
        Self { subscribers_count: AtomicUsize::new(0), generation, hash_seed, wakers, state }
    }

    /// Returns true if there are subscribers. Call it with the store locked: a subscriber that registered a
    /// key under that lock has been counted before.
    pub(crate) fn is_active(&self) -> bool {
        self.subscribers_count.load(Ordering::Relaxed) > 0
    }

    /// This replica is about to lead in a term. If it led in the same term before, it has granted no lease
    /// since.
    pub(crate) fn leadership_gained(&self, term: u64) {
        let leader_term = LeaderTerm { generation: self.generation, term };
        // Entries applied before this need no invalidation: a new stream invalidates everything that was
        // loaded before it.
        self.update(|state| {
            state.term = Some(term);
            state.subscribers.become_leader(leader_term, LogIndex::default());
            state.clear_polls()
        });
    }

    /// This replica no longer leads.
    pub(crate) fn leadership_lost(&self) {
        self.update(|state| {
            state.term = None;
            state.subscribers.step_down();
            state.clear_polls()
        });
    }

    /// Registers a key that is about to be read for a subscriber. Call it with the store locked, before the
    /// read.
    pub(super) fn register(&self, reader: SubscriberId, slot: Slot, key: &[u8]) {
        let key = KeyHash::from_key(key, self.hash_seed);
        let _ignored = self.state.lock().subscribers.register(reader, slot, &key);
    }

    /// Queues the invalidations of an applied entry. Call it before its writers get their replies.
    pub(crate) fn entry_applied(&self, entry: &AppliedEntry<'_>) {
        self.update(|state| {
            let mut woken = Vec::new();
            for (step, reply) in entry.results() {
                match step {
                    LoggedStep::Flush { .. }
                    | LoggedStep::InvalidateTag { .. }
                    | LoggedStep::InvalidatePrefix { .. } => {
                        woken.extend(state.subscribers.everything_changed());
                    }
                    LoggedStep::Receipt(_) => {}
                    LoggedStep::Write(step) => {
                        for key in step.write.changed_keys(reply) {
                            let key = KeyHash::from_key(key, self.hash_seed);
                            woken.extend(state.subscribers.key_changed(step.slot, &key));
                        }
                    }
                }
            }
            state.subscribers.applied(LogIndex::new(entry.index));
            woken
        });
    }

    /// A snapshot replaced the state.
    pub(crate) fn everything_changed(&self) {
        self.update(|state| state.subscribers.everything_changed());
    }

    /// Returns true if a poll need not wait: there are invalidations, or the subscriber has no stream here.
    pub(super) fn has_invalidations(&self, reader: SubscriberId) -> bool {
        let state = self.state.lock();
        !state.last_polls.contains_key(&reader) || state.subscribers.has_invalidations(reader)
    }

    /// Answers a poll. The subscriber continues a stream after the given number of received batches, or
    /// requests a new stream. `term` is that of a lease that was valid at `now`, after the request had
    /// arrived.
    ///
    /// # Errors
    /// The subscriber has to be reset, for the reason in [`PollError`].
    pub(super) fn answer_poll(
        &self,
        reader: SubscriberId,
        (stream, received): (Option<StreamId>, u64),
        (term, now): (u64, Instant),
    ) -> Result<InvalidationBatch<KeyHash>, PollError> {
        let mut state = self.state.lock();
        if state.term != Some(term) {
            return Err(PollError::NotLeader);
        }
        let stream = match stream {
            Some(stream) => stream,
            None => {
                let new_stream = state.subscribers.open_stream(reader).ok_or(PollError::NotLeader);
                // Its previous stream has ended, even if no new one was opened.
                state.last_polls.remove(&reader);
                self.update_count(&state);
                new_stream?
            }
        };
        let batch = state.subscribers.answer_poll(reader, stream, received)?;
        state.last_polls.insert(reader, now);
        self.update_count(&state);
        Ok(batch)
    }

    /// Removes subscribers that no longer poll.
    pub(crate) fn remove_inactive(&self, now: Instant) {
        if !self.is_active() {
            return;
        }
        let mut state = self.state.lock();
        let inactive: Vec<_> =
            state.last_polls.iter().filter(|&(_, &at)| now >= at + SUBSCRIBER_TIMEOUT).collect();
        let inactive: Vec<_> = inactive.into_iter().map(|(&reader, _)| reader).collect();
        for reader in inactive {
            state.last_polls.remove(&reader);
            state.subscribers.close_stream(reader);
        }
        self.update_count(&state);
    }

    /// Number of subscribers with a stream.
    pub(crate) fn subscribers_count(&self) -> usize {
        self.subscribers_count.load(Ordering::Relaxed)
    }

    fn update(&self, change: impl FnOnce(&mut SubscriberState) -> Vec<SubscriberId>) {
        let mut state = self.state.lock();
        let woken = change(&mut state);
        self.update_count(&state);
        drop(state);
        if !woken.is_empty() {
            self.wakers.wake(woken);
        }
    }

    fn update_count(&self, state: &SubscriberState) {
        self.subscribers_count.store(state.last_polls.len(), Ordering::Relaxed);
    }
}

impl SubscriberState {
    /// Ends all streams. Returns their subscribers, to wake them.
    fn clear_polls(&mut self) -> Vec<SubscriberId> {
        std::mem::take(&mut self.last_polls).into_keys().collect()
    }
}

#[cfg(test)]
mod tests;
