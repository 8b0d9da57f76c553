//! A queue of keys that are plain for a while. Each key is in it once. It may have been removed from its store since.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use super::codec::Codec;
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
    /// The codec that the key had. No item may be left to keep it.
    earlier: Option<Arc<Codec>>,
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

    pub(super) fn push(
        &mut self,
        key: KeyRef,
        bytes: usize,
        earlier: Option<Arc<Codec>>,
        now_ms: u64,
    ) {
        let before = self.take(key.hash);
        let is_renewed = before.is_some();
        let earlier = earlier.or_else(|| before?.earlier);
        if !is_renewed {
            self.order.push_back((key, now_ms));
        }
        self.keys.insert(key.hash.0, Queued { bytes, earlier, is_renewed });
        self.bytes += bytes;
    }

    /// Returns the earlier codec of the key.
    pub(super) fn remove(&mut self, hash: KeyHash) -> Option<Arc<Codec>> {
        self.take(hash)?.earlier
    }

    /// Time for which the first key has waited.
    pub(super) fn age_ms(&self, now_ms: u64) -> Option<u64> {
        self.order.front().map(|(_, since_ms)| now_ms.saturating_sub(*since_ms))
    }

    /// Advances by one key. Returns it with its earlier codec, unless it was removed or renewed.
    pub(super) fn pop(&mut self, now_ms: u64) -> Option<(KeyRef, Option<Arc<Codec>>)> {
        let (key, _) = self.order.pop_front()?;
        let Queued { bytes, earlier, is_renewed } = self.take(key.hash)?;
        if is_renewed {
            self.push(key, bytes, earlier, now_ms);
            return None;
        }
        if self.order.is_empty() {
            *self = Self::default();
        }
        Some((key, earlier))
    }

    fn take(&mut self, hash: KeyHash) -> Option<Queued> {
        self.keys.remove(&hash.0).inspect(|it| self.bytes -= it.bytes)
    }
}
