//! In-flight reads: prevents a read from caching a stale value after a change by this process.
//!
//! A read whose result may be cached takes a [`ReadTicket`] first. A change of the key by this process
//! invalidates all tickets of the key and removes its cached value, both under one lock. A value is cached
//! under the same lock, and only if its ticket is still valid. So no value read before a change is cached
//! after it. Changes by other processes are not covered here; the validators of the cluster level handle
//! them.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;

use super::Key;

/// Number of locks; enough to make contention between threads rare.
const SHARDS: usize = 64;

#[derive(Debug)]
pub(crate) struct InflightReads<K> {
    shards: Box<[Mutex<HashMap<K, Reads>>]>,
    hasher: RandomState,
}

/// In-flight reads of a key. The entry exists only while there are any.
#[derive(Debug, Default)]
struct Reads {
    count: usize,
    /// Number of changes since the first of these reads began.
    changes: u64,
}

/// Permission to cache the result of a read that begins now.
#[derive(Debug)]
pub(crate) struct ReadTicket<K: Key> {
    inflight: Arc<InflightReads<K>>,
    key: K,
    changes: u64,
}

impl<K: Key> InflightReads<K> {
    pub(crate) fn new() -> Arc<Self> {
        let shards = (0..SHARDS).map(|_| Mutex::default()).collect();
        Arc::new(Self { shards, hasher: RandomState::new() })
    }

    pub(crate) fn begin(self: &Arc<Self>, key: &K) -> ReadTicket<K> {
        let mut shard = self.shard(key).lock();
        let reads = shard.entry(key.clone()).or_default();
        reads.count += 1;
        ReadTicket { inflight: Arc::clone(self), key: key.clone(), changes: reads.changes }
    }

    /// Changes a key under the lock. Invalidates the tickets of the key if `action` returns true.
    pub(crate) fn change(&self, key: &K, action: impl FnOnce() -> bool) -> bool {
        let mut shard = self.shard(key).lock();
        let is_changed = action();
        if let (true, Some(reads)) = (is_changed, shard.get_mut(key)) {
            reads.changes += 1;
        }
        is_changed
    }

    /// Invalidates the tickets of all keys.
    pub(crate) fn invalidate_all(&self) {
        self.change_all(|| ());
    }

    /// Changes all keys under their locks, and invalidates their tickets.
    pub(crate) fn change_all(&self, action: impl FnOnce()) {
        let mut shards: Vec<_> = self.shards.iter().map(Mutex::lock).collect();
        for reads in shards.iter_mut().flat_map(|shard| shard.values_mut()) {
            reads.changes += 1;
        }
        action();
    }

    fn shard(&self, key: &K) -> &Mutex<HashMap<K, Reads>> {
        let hash = self.hasher.hash_one(key);
        &self.shards[usize::try_from(hash % SHARDS as u64).expect("less than SHARDS")]
    }
}

impl<K: Key> ReadTicket<K> {
    pub(crate) fn key(&self) -> &K {
        &self.key
    }

    /// Runs `action` under the lock if the key has not changed since the ticket was created. Returns true if it
    /// ran.
    pub(crate) fn if_unchanged(&self, action: impl FnOnce()) -> bool {
        let shard = self.inflight.shard(&self.key).lock();
        let unchanged = shard.get(&self.key).is_some_and(|reads| reads.changes == self.changes);
        if unchanged {
            action();
        }
        unchanged
    }
}

impl<K: Key> Drop for ReadTicket<K> {
    fn drop(&mut self) {
        let mut shard = self.inflight.shard(&self.key).lock();
        if let Some(reads) = shard.get_mut(&self.key) {
            reads.count -= 1;
            if reads.count == 0 {
                shard.remove(&self.key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_invalidates_the_reads_that_began_before() {
        let inflight = InflightReads::new();
        let (before, other) = (inflight.begin(&1), inflight.begin(&2));
        inflight.change(&1, || true);
        let after = inflight.begin(&1);
        assert!(!before.if_unchanged(|| unreachable!("it changed")));
        assert!(after.if_unchanged(|| {}));
        assert!(other.if_unchanged(|| {}));
        inflight.invalidate_all();
        assert!(!after.if_unchanged(|| ()));
        assert!(!other.if_unchanged(|| ()));
    }

    #[test]
    fn a_change_without_effect_invalidates_nothing() {
        let inflight = InflightReads::new();
        let ticket = inflight.begin(&1);
        assert!(!inflight.change(&1, || false));
        assert!(ticket.if_unchanged(|| {}));
    }

    #[test]
    fn no_entry_remains_without_reads_in_flight() {
        let inflight = InflightReads::new();
        let tickets = [inflight.begin(&1), inflight.begin(&1), inflight.begin(&2)];
        drop(tickets);
        assert!(inflight.shards.iter().all(|shard| shard.lock().is_empty()));
    }
}
