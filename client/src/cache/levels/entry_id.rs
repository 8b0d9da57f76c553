//! Identity of a cached entry: distinguishes it from a later one, also if that has an equal value.

use std::hash::BuildHasher as _;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use foldhash::quality::FixedState;

use super::{CacheLookup, Levels};
use crate::Clock;
use crate::cache::Key;
use crate::level::{CachedCopy, CachedRef, LookupMode, LookupOutcome, MonotonicNanos, Validator};

/// Covers the rounding of times to live, and the drift between two clocks.
const EXPIRY_TOLERANCE: Duration = Duration::from_millis(20);

pub(crate) enum EntryId<V> {
    /// Without a cluster level.
    Local(Weak<CachedCopy<V>>),
    /// A lookup returns no version, but a later entry has another expiry. It is known up to the round trip.
    Expiring { hash: u64, expiry: Range<MonotonicNanos> },
    /// A validator is the second choice, because changes of other keys can end it, too.
    Permanent { hash: u64, validator: Option<Validator> },
}

impl<K: Key, V: Send + Sync + 'static> Levels<K, V> {
    /// Returns the entries of the authoritative level in the order of the keys, and counts no read. `None` also
    /// after an error.
    pub(crate) async fn identify(&self, keys: &[K]) -> Vec<Option<(CachedRef<V>, EntryId<V>)>> {
        let Some(cluster) = &self.cluster else {
            let with_id =
                |it: CachedRef<V>| (it.clone(), EntryId::Local(Arc::downgrade(it.copy())));
            return keys.iter().map(|key| self.get_near(key).map(with_id)).collect();
        };
        let results = self.lookup_cluster(cluster, keys, LookupMode::Peek).await;
        let received = Clock::new().now().after(EXPIRY_TOLERANCE);
        let entries = results.into_iter().map(|(ticket, result, sent)| {
            // A pending invalidation may concern the entry.
            let result = result.ok().filter(|_| self.pending.count() == 0)?;
            let (bytes, lives_for) = match &result.found {
                LookupOutcome::Value(stored) => (Some(&stored.bytes), stored.lives_for),
                LookupOutcome::Negative { lives_for } => (None, *lives_for),
                LookupOutcome::Absent | LookupOutcome::Load(_) | LookupOutcome::Wait { .. } => {
                    return None;
                }
            };
            let hash = FixedState::default().hash_one(bytes);
            let id = match lives_for {
                Some(ttl) => {
                    EntryId::Expiring { hash, expiry: sent.after(ttl)..received.after(ttl) }
                }
                None => EntryId::Permanent { hash, validator: result.validator },
            };
            let (CacheLookup::Fresh(cached) | CacheLookup::Stale { cached, .. }) =
                self.process_lookup(cluster, &ticket, result, sent)
            else {
                return None;
            };
            Some((cached, id))
        });
        entries.collect()
    }

    pub(crate) fn is_same_entry(&self, earlier: &EntryId<V>, later: &EntryId<V>) -> bool {
        use EntryId::{Expiring, Local, Permanent};
        match (earlier, later) {
            (Local(earlier), Local(later)) => earlier.ptr_eq(later),
            (Expiring { hash, expiry }, Expiring { hash: later_hash, expiry: later }) => {
                hash == later_hash && expiry.start <= later.end && later.start <= expiry.end
            }
            (Permanent { hash, validator }, Permanent { hash: later_hash, .. }) => {
                let tracked = self.cluster.as_ref().zip(validator.as_ref());
                hash == later_hash
                    && tracked.is_none_or(|(tier, it)| !tier.level.is_dead(it, Clock::new().now()))
            }
            (Local(_) | Expiring { .. } | Permanent { .. }, _) => false,
        }
    }
}
