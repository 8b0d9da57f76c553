//! A queue of keys that are plain for a while. Each key is in it once. It may have been removed from its store since.

use std::collections::{HashMap, VecDeque};

use crate::table::key_hash::KeyHash;

/// A key by its hash, and the index of its slot.
#[derive(Clone, Copy)]
pub(super) struct KeyRef {
    pub(super) at: usize,
    pub(super) hash: KeyHash,
}

#[derive(Default)]
pub(super) struct Queue {
    /// With the time of their arrival in milliseconds.
    order: VecDeque<(KeyRef, u64)>,
    keys: HashMap<u64, Queued>,
    bytes: usize,
}

struct Queued {
    bytes: usize,
    /// True if it was pushed again. It then starts over, as in the CLOCK algorithm.
    is_renewed: bool,
}

impl Queue {
    /// The memory that its keys may free.
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn contains(&self, hash: KeyHash) -> bool {
        self.keys.contains_key(&hash.0)
    }

    pub(super) fn push(&mut self, key: KeyRef, bytes: usize, now_ms: u64) {
        let is_renewed = self.remove(key.hash);
        if !is_renewed {
            self.order.push_back((key, now_ms));
        }
        self.keys.insert(key.hash.0, Queued { bytes, is_renewed });
        self.bytes += bytes;
    }

    /// Returns true if the queue had the key.
    pub(super) fn remove(&mut self, hash: KeyHash) -> bool {
        self.take(hash).is_some()
    }

    /// Time for which the first key has waited.
    pub(super) fn age_ms(&self, now_ms: u64) -> Option<u64> {
        self.order.front().map(|(_, since_ms)| now_ms.saturating_sub(*since_ms))
    }

    /// Advances by one key. Returns it, unless it was removed or renewed.
    pub(super) fn pop(&mut self, now_ms: u64) -> Option<KeyRef> {
        let (key, _) = self.order.pop_front()?;
        let Queued { bytes, is_renewed } = self.take(key.hash)?;
        if is_renewed {
            self.push(key, bytes, now_ms);
        } else if self.order.is_empty() {
            *self = Self::default();
        }
        (!is_renewed).then_some(key)
    }

    fn take(&mut self, hash: KeyHash) -> Option<Queued> {
        self.keys.remove(&hash.0).inspect(|it| self.bytes -= it.bytes)
    }
}
