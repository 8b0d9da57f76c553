//! Notifications without a registered key: for `BCAST` clients, and from other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use scatterhoard_ring::ReplicaId;

use super::{Invalidation, Key, Scope, TrackingId, TrackingTable, notify};

/// Maximum number of prefixes that a node sends to the others. With more, it requests all keys.
const RELAYED_PREFIXES_COUNT_MAX: usize = 1000;

/// The same for their total size.
const RELAYED_PREFIXES_BYTES_MAX: usize = 64 << 10;

impl TrackingTable {
    /// Notifies the clients that track a prefix of the key, if the replica leads.
    pub(in crate::invalidation::tracking) fn notify_prefixes(
        &self,
        replica: ReplicaId,
        key: &Key,
        writer: Option<TrackingId>,
    ) {
        let Some(state) = self.led.get(&replica) else { return };
        self.notify_prefixes_in(|scope| scope.includes(state.database), key, writer);
    }

    fn notify_prefixes_in(
        &self,
        scopes: impl Fn(Scope) -> bool,
        key: &Key,
        writer: Option<TrackingId>,
    ) {
        for (&prefix_bytes, prefixes) in self.prefixes.range(..=key.len()) {
            let ids = prefixes.get(&key[..prefix_bytes]).into_iter().flatten();
            for id in ids.filter(|id| self.trackers.get(id).is_some_and(|it| scopes(it.scope))) {
                let invalidation = Invalidation::Prefixed { key: Arc::clone(key), prefix_bytes };
                notify(&self.trackers, *id, writer, &invalidation);
            }
        }
    }

    /// Sends "invalidate all" to the `BCAST` clients of a replica.
    pub(super) fn reset_broadcast(&self, replica: ReplicaId) {
        let Some(state) = self.led.get(&replica) else { return };
        self.reset_broadcast_in(|scope| scope.includes(state.database));
    }

    pub(in crate::invalidation::tracking) fn reset_broadcast_in(
        &self,
        scopes: impl Fn(Scope) -> bool,
    ) {
        let trackers = self.trackers.values().filter(|it| it.is_broadcast() && scopes(it.scope));
        trackers.for_each(|tracker| tracker.notify(&Invalidation::All));
    }

    /// Passes on an invalidation from another node.
    pub(in crate::invalidation::tracking) fn relay(
        &self,
        id: TrackingId,
        invalidation: &Invalidation,
    ) {
        notify(&self.trackers, id, None, invalidation);
    }

    /// The same for all `BCAST` clients that track the keys of other nodes.
    pub(in crate::invalidation::tracking) fn relay_broadcast(
        &self,
        invalidation: &Invalidation,
        writer: Option<TrackingId>,
    ) {
        let is_relayed = |scope| scope == Scope::Cluster;
        match invalidation {
            Invalidation::Key(key) | Invalidation::Prefixed { key, .. } => {
                self.notify_prefixes_in(is_relayed, key, writer)
            }
            Invalidation::All | Invalidation::Broken { .. } => self.reset_broadcast_in(is_relayed),
        }
    }

    /// Prefixes that cover those of these clients. None starts with another.
    pub(in crate::invalidation::tracking) fn relayed_prefixes(&self) -> Vec<&[u8]> {
        let is_relayed = |id| self.trackers.get(id).is_some_and(|it| it.scope == Scope::Cluster);
        let all = self.prefixes.values().flat_map(BTreeMap::iter);
        let relayed =
            all.filter(|(_, ids)| ids.iter().any(is_relayed)).map(|(prefix, _)| &**prefix);
        let mut prefixes: Vec<_> = relayed.take(RELAYED_PREFIXES_COUNT_MAX + 1).collect();
        let bytes: usize = prefixes.iter().map(|prefix| prefix.len()).sum();
        if prefixes.len() > RELAYED_PREFIXES_COUNT_MAX || bytes > RELAYED_PREFIXES_BYTES_MAX {
            return vec![b""];
        }
        prefixes.sort_unstable();
        prefixes.dedup_by(|next, kept| next.starts_with(kept));
        prefixes
    }
}
