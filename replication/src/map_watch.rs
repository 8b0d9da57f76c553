//! Holds the newest cluster map that this node has received from any source.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use scatterhoard_ring::{ClusterMap, Generation};
use tokio::sync::watch;

use crate::failpoints::{self, TraceEvent};

/// The newest cluster map. Its epoch never decreases. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ClusterMapWatch {
    maps: Arc<watch::Sender<Option<Arc<ClusterMap>>>>,
    /// The highest generation of the controller whose recovery this node has supported.
    promised_generation: Arc<AtomicU32>,
}

impl ClusterMapWatch {
    /// Stores a cluster map if it is newer than the current one and of the same cluster. Returns true if it
    /// was stored.
    pub fn adopt(&self, map: Arc<ClusterMap>) -> bool {
        self.maps.send_if_modified(|current| {
            let is_newer = current
                .as_ref()
                .is_none_or(|current| current.cluster == map.cluster && current.epoch < map.epoch);
            if is_newer {
                failpoints::emit(|| TraceEvent::MapAdopted { cluster_map: &map });
                *current = Some(map);
            }
            is_newer
        })
    }

    /// Records that this node is about to support the recovery of the controller as this generation. Call it before
    /// the newest map is compared with the one from which it is recovered.
    pub fn record_promise(&self, generation: Generation) {
        self.promised_generation.fetch_max(generation.number(), Ordering::SeqCst);
    }

    /// Returns true if the controller is being recovered, perhaps from an earlier map than this one: a message of the
    /// lost controller may have arrived after the promise. Nothing irreversible may be done because of such a map.
    #[must_use]
    pub fn may_be_revoked(&self, map: &ClusterMap) -> bool {
        map.epoch.generation.number() < self.promised_generation.load(Ordering::SeqCst)
    }

    /// The newest cluster map; `None` before the first one.
    #[must_use]
    pub fn newest(&self) -> Option<Arc<ClusterMap>> {
        self.maps.borrow().clone()
    }

    /// Watches for newer cluster maps.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Option<Arc<ClusterMap>>> {
        self.maps.subscribe()
    }
}
